//! A rolling restart behind a load balancer, as docs/cluster/proxies.md describes it.
//!
//! Invariant: the balancer does not retry, and no request fails.

use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headcount_testkit::docs;
use reqwest::{Client, StatusCode};
use serde_json::json;
use tokio::task::JoinHandle;

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, items};
use crate::ports::free_port;
use crate::wait;

/// A retry would hide a request that failed.
const WITHOUT_RETRIES: &str = "defaults\n    retries 0\n";

/// Without it, HAProxy reserves memory for as many connections as the machine allows.
const FEW_CONNECTIONS: &str = "global\n    maxconn 1000\n";

/// An HAProxy before the coordinators.
struct Proxy {
    process: Child,
    url: String,
}

impl Proxy {
    fn before(cluster: &mut Cluster, dir: &Path) -> Self {
        let heading = "## Restart every node without a failed request";
        let [documented] = &docs::blocks(heading, "haproxy")[..] else {
            panic!("another procedure");
        };
        let address = format!("127.0.0.1:{}", free_port());
        let mut config = documented.replace(":3000\n    use", "PORT\n    use");
        for (number, name) in ["coordinator-a:3000", "coordinator-b:3000"]
            .iter()
            .enumerate()
        {
            let url = cluster.coordinator(number).process.url();
            config = config.replace(name, url.trim_start_matches("http://"));
        }
        let config = (config.replace("bind PORT", &format!("bind {address}")))
            .replace("defaults\n", WITHOUT_RETRIES)
            .replace("global\n", FEW_CONNECTIONS);
        let path = dir.join("haproxy.cfg");
        std::fs::write(&path, config).expect("written");
        let process = Command::new("/usr/sbin/haproxy")
            .arg("-db")
            .arg("-f")
            .arg(path)
            .spawn();
        Self {
            process: process.expect("haproxy runs"),
            url: format!("http://{address}"),
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Clients that send one request after the other. Each ends by a panic if a request fails.
struct Clients {
    tasks: Vec<JoinHandle<()>>,
    requests: Arc<AtomicU64>,
}

impl Clients {
    const EACH: u64 = 4;

    fn start(http: &Client, url: &str) -> Self {
        let requests = Arc::<AtomicU64>::default();
        let client = |number: u64| {
            let http = http.clone();
            let url = url.to_owned();
            let requests = Arc::clone(&requests);
            tokio::spawn(async move {
                for round in 0.. {
                    let tenant = format!("t{number}");
                    let request = match round % 2 {
                        0 => http
                            .post(format!("{url}/items"))
                            .json(&items(&tenant, round, 2)),
                        _ => http.get(format!("{url}/items/{tenant}/count")),
                    };
                    let answer = ApiResponse::try_of(request).await;
                    let answer = answer.unwrap_or_else(|why| panic!("round {round}: {why:?}"));
                    assert_eq!(
                        answer.status,
                        StatusCode::OK,
                        "round {round}: {}",
                        answer.text
                    );
                    assert_ne!(answer.json["exact"], json!(false), "round {round}");
                    requests.fetch_add(1, Ordering::SeqCst);
                }
            })
        };
        Self {
            tasks: (0..Self::EACH).map(client).collect(),
            requests,
        }
    }

    /// Waits until many more requests were answered.
    async fn go_on(&mut self) {
        let enough = self.requests.load(Ordering::SeqCst) + 50 * Self::EACH;
        wait::until("more answers", async || {
            let ended = self.tasks.iter().position(JoinHandle::is_finished);
            if let Some(ended) = ended {
                let why = self.tasks.swap_remove(ended).await;
                panic!("a request failed: {why:?}");
            }
            let answered = self.requests.load(Ordering::SeqCst);
            (answered >= enough).ok_or(answered)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_behind_a_balancer_fails_no_request() {
    restart_each_node(Setup::new()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_partitions_a_rolling_restart_fails_no_request() {
    restart_each_node(Setup::new().partitions(3, 2)).await;
}

async fn restart_each_node(setup: Setup) {
    let flags = ["--shutdown-delay-ms", "3000"];
    let mut cluster = Cluster::start(setup.patient().coordinators(2).flags(&flags)).await;
    let dir = tempfile::tempdir().expect("a directory");
    // Each address is needed again after the restart.
    let urls: Vec<String> = (0..2)
        .map(|number| cluster.coordinator(number).process.url())
        .collect();
    for (number, url) in urls.iter().enumerate() {
        cluster.listen_again(number, url.trim_start_matches("http://"));
    }
    let proxy = Proxy::before(&mut cluster, dir.path());
    let http = cluster.http.clone();
    wait::until("a ready balancer", async || {
        for path in ["/readyz", "/items/t0/count"] {
            let answer = ApiResponse::try_of(http.get(format!("{}{path}", proxy.url))).await;
            let answer = answer.map_err(|why| why.to_string())?;
            if answer.status != StatusCode::OK || answer.json["exact"] == json!(false) {
                return Err(answer.text);
            }
        }
        ApiResponse::try_of(
            http.post(format!("{}/items", proxy.url))
                .json(&items("t0", 0, 1)),
        )
        .await
        .map_err(|why| why.to_string())
        .and_then(|answer| match answer.status {
            StatusCode::OK => Ok(()),
            _ => Err(answer.text),
        })
    })
    .await;
    let mut clients = Clients::start(&http, &proxy.url);
    clients.go_on().await;
    let [is_ready] = &docs::commands("## Restart every node without a failed request")[..] else {
        panic!("another procedure");
    };
    let names: Vec<String> = cluster.members().map(|(name, _)| name).collect();
    let (coordinators, counters): (Vec<_>, Vec<_>) = names
        .into_iter()
        .partition(|name| name.starts_with("coordinator"));
    for name in counters.iter().chain(&coordinators) {
        let (_, member) = cluster
            .members()
            .find(|(other, _)| other == name)
            .expect("a node");
        assert_eq!(member.process.terminate().code(), Some(0), "{name}");
        member.process.restart();
        let url = member.process.url();
        let command = is_ready.replace("http://c1:3000", &url);
        wait::until_blocking(&format!("{name} that is ready"), || docs::try_run(&command));
        clients.go_on().await;
        // The balancer checks it each second.
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    clients.tasks.iter().for_each(JoinHandle::abort);
}
