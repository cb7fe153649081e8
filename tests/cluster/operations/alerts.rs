//! The alerts of `deploy/prometheus-rules.yml` in a real Prometheus: each one fires while its state
//! lasts, and none in a healthy cluster.
//!
//! Invariant: the rules are the published ones, except that they don't wait before they fire, and
//! that they allow only [`STARTS_MAX`] starts.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

use reqwest::Client;
use serde_json::Value;
use tempfile::TempDir;

use crate::broker::{Broker, PASSWORD, USER};
use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, Node, client_builder, free_address, headcount, items, run};
use crate::process::Process;
use crate::tcp_proxy::Forwarding;
use crate::{amqp, ports, wait};
use headcount_log::wire::encode;
use headcount_model::{ItemHash, TenantItems, TenantName};
use headcount_replication::{Batch, BatchId, Epoch};
use headcount_runtime::clock::now_ms;
use headcount_testkit::certificate::Certificate;

const RULES: &str = include_str!("../../../deploy/prometheus-rules.yml");
/// Replaces the threshold of `HeadcountEpochsMany`, which would take a day of restarts.
const STARTS_MAX: u64 = 10;

/// A Prometheus that watches the nodes of a cluster.
pub(crate) struct Prometheus {
    /// Ends with this value.
    _process: Process,
    url: String,
    http: Client,
    _dir: TempDir,
}

impl Prometheus {
    /// Starts it, and waits until it has seen every node that runs now.
    pub(crate) async fn watch(cluster: &mut Cluster) -> Self {
        let nodes = cluster.members().map(|(_, member)| member.process.url());
        let nodes = nodes.map(|url| url.trim_start_matches("http://").to_owned());
        Self::watch_at(nodes.collect(), cluster.http.clone()).await
    }

    /// The same for a single node.
    async fn watch_node(node: &Node) -> Self {
        let address = node.url().trim_start_matches("http://").to_owned();
        let http = client_builder().build().expect("a client");
        Self::watch_at(vec![address], http).await
    }

    /// The same for the nodes at these addresses.
    async fn watch_at(nodes: Vec<String>, http: Client) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let rules = RULES
            .lines()
            .filter(|line| !line.trim().starts_with("for: "));
        let rules: Vec<&str> = rules.collect();
        let threshold = format!("epochs > {STARTS_MAX}");
        let rules = rules.join("\n").replace("epochs > 450000", &threshold);
        fs::write(dir.path().join("rules.yml"), rules).expect("written");
        let config = format!(
            "global:\n  scrape_interval: 250ms\n  scrape_timeout: 250ms\n  \
             evaluation_interval: 250ms\n\
             rule_files: [rules.yml]\n\
             scrape_configs:\n- job_name: headcount\n  static_configs:\n  - targets: {nodes:?}\n"
        );
        let path = dir.path().join("prometheus.yml");
        fs::write(&path, config).expect("written");
        let address = format!("127.0.0.1:{}", ports::free_port());
        let mut command = Command::new("prometheus");
        command
            .arg(format!("--config.file={}", path.display()))
            .arg(format!(
                "--storage.tsdb.path={}",
                dir.path().join("data").display()
            ))
            .arg(format!("--web.listen-address={address}"))
            .arg("--log.level=error");
        let prometheus = Self {
            _process: Process::start("prometheus", command, dir.path()),
            url: format!("http://{address}/api/v1"),
            http,
            _dir: dir,
        };
        let expected = nodes.len().to_string();
        wait::until("a Prometheus that has seen all nodes", async || {
            let up = prometheus.get("/query?query=sum(up)").await?;
            match &up["result"][0]["value"][1] {
                Value::String(count) if *count == expected => Ok(()),
                other => Err(other.to_string()),
            }
        })
        .await;
        prometheus
    }

    async fn get(&self, path: &str) -> Result<Value, String> {
        let asked = self.http.get(format!("{}{path}", self.url));
        let answer = ApiResponse::try_of(asked).await;
        Ok(answer.map_err(|error| error.to_string())?.json["data"].clone())
    }

    /// The alerts that fire now.
    async fn firing(&self) -> Result<Vec<String>, String> {
        let told = self.get("/alerts").await?;
        let alerts = told["alerts"].as_array().ok_or_else(|| told.to_string())?;
        let names = alerts.iter().map(|alert| &alert["labels"]["alertname"]);
        Ok(names.filter_map(Value::as_str).map(str::to_owned).collect())
    }

    /// Waits until all of `alerts` fire at the same time.
    pub(crate) async fn fires(&self, alerts: &[&str]) {
        for alert in alerts {
            assert!(RULES.contains(&format!("alert: {alert}\n")), "{alert}");
        }
        wait::until(&format!("the alerts {alerts:?}"), async || {
            let firing = self.firing().await?;
            let is_firing = |alert: &&str| firing.iter().any(|name| name == alert);
            if alerts.iter().all(is_firing) {
                Ok(())
            } else {
                Err(format!("{firing:?}"))
            }
        })
        .await;
    }

    async fn is_quiet(&self) {
        wait::until("a Prometheus without alerts", async || {
            match self.firing().await?.as_slice() {
                [] => Ok(()),
                firing => Err(format!("{firing:?}")),
            }
        })
        .await;
    }
}

#[test]
fn every_alert_is_caused_by_a_test() {
    let tests = [
        include_str!("alerts.rs"),
        include_str!("../copies.rs"),
        include_str!("../rabbitmq/founded_alone.rs"),
        include_str!("../full_disk.rs"),
        include_str!("../spend_outages.rs"),
    ];
    for line in RULES.lines() {
        if let Some((_, alert)) = line.split_once("alert: ") {
            let name = format!("\"{alert}\"");
            assert!(tests.iter().any(|test| test.contains(&name)), "{alert}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_fire_while_their_state_lasts() {
    let mut cluster = Cluster::start(Setup::on(Broker::private())).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    let prometheus = Prometheus::watch(&mut cluster).await;
    prometheus.is_quiet().await;

    // A node that is not connected, and a broker that accepts nothing.
    cluster.counter("c2").links.down();
    prometheus.fires(&["HeadcountBrokerDisconnected"]).await;
    cluster.counter("c2").links.up();
    cluster.broker.node(0).memory_alarm(true);
    // RabbitMQ tells a connection when it publishes.
    let url = format!("{}/items", cluster.coordinator(0).process.url());
    let post = cluster.http.post(url).json(&items("asd", 0, 1)).send();
    let post = tokio::spawn(post);
    let blocked = ["HeadcountBrokerBlocked", "HeadcountNotAcceptingPosts"];
    prometheus.fires(&blocked).await;
    let (_, remedy) = RULES.split_once("alarm is set: ").expect("a remedy");
    let remedy = remedy.split('.').next().expect("a command");
    let (program, command) = remedy.split_once(' ').expect("two words");
    let told = cluster.broker.node(0).try_run(program, &[command]);
    let told = told.expect("the command exists");
    assert!(told.contains("Memory alarm"), "{told}");
    post.abort();
    cluster.broker.node(0).memory_alarm(false);
    prometheus.is_quiet().await;

    // A counter that gets nothing any more: the lag grows while the others fail.
    let links = &cluster.counter("c1").links;
    links.flow(Forwarding::Pass, Forwarding::Stall);
    cluster.post_surely(0, &items("asd", 10, 10)).await;
    let status = format!("{}/internal/v1/status", cluster.counter("c1").process.url());
    let request = cluster.http.get(status).bearer_auth("a wrong secret");
    assert_eq!(ApiResponse::of(request).await.status, 401);
    publish_a_fork(&cluster, "c2");
    let strangers = ["HeadcountSecretRejected", "HeadcountEpochForked"];
    prometheus.fires(&strangers).await;
    let without_id = serde_json::json!({"tenant": "asd"});
    let url = format!("{}/items", cluster.coordinator(0).process.url());
    let refused = ApiResponse::of(cluster.http.post(url).json(&without_id)).await;
    assert_eq!(refused.status, 422);
    prometheus.fires(&["HeadcountItemsNotCounted"]).await;

    cluster.counter("c3").process.kill();
    let gone = ["HeadcountNodeDown", "HeadcountCounterUnreachable"];
    prometheus.fires(&gone).await;
    cluster.counter("c2").process.kill();
    cluster.destroy_disk("c3");
    cluster.counter("c3").process.restart();
    // After a minute the lag is an alarm.
    let behind = ["HeadcountCounterIncomplete", "HeadcountCounterLagging"];
    prometheus.fires(&behind).await;
    cluster.counter("c1").process.kill();
    prometheus.fires(&["HeadcountNotExact"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_raises_an_alert_until_it_is_renewed() {
    let mut certificate = Certificate::new();
    let probes = free_address().to_string();
    certificate.renew_until(now_ms() / 1_000 + 13 * 86_400);
    let flags = certificate.flags();
    let flags = flags.each_ref().map(String::as_str);
    let _node = Node::start(&[&flags[..], &["--probe-listen", &probes]].concat());
    let prometheus = Prometheus::watch_at(vec![probes], certificate.client()).await;
    prometheus.fires(&["HeadcountCertificateExpiring"]).await;
    certificate.renew();
    prometheus.is_quiet().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_backup_raises_an_alert_until_the_next_one() {
    let data = TempDir::new().expect("made");
    let backup = TempDir::new().expect("made");
    let two_days_ago = format!(".last-backup-{}", now_ms() - 2 * 86_400_000);
    fs::write(data.path().join(two_days_ago), "").expect("written");
    let node = Node::start_in(data.path(), &[]);
    let prometheus = Prometheus::watch_node(&node).await;
    prometheus.fires(&["HeadcountBackupOld"]).await;
    let to = backup.path().display().to_string();
    let made = run(&["backup", "--url", node.url(), "--to", &to]);
    assert!(made.status.success(), "{}", made.stderr);
    prometheus.is_quiet().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_stopped_raises_an_alert_until_it_follows_again() {
    let data = TempDir::new().expect("made");
    let backup = TempDir::new().expect("made");
    for marker in ["last", "followed"] {
        let an_hour_ago = format!(".{marker}-backup-{}", now_ms() - 3_600_000);
        fs::write(data.path().join(an_hour_ago), "").expect("written");
    }
    let node = Node::start_in(data.path(), &[]);
    let prometheus = Prometheus::watch_node(&node).await;
    prometheus.fires(&["HeadcountFollowerBehind"]).await;
    let mut follow = headcount();
    follow.args(["backup", "--follow", "--url", node.url(), "--to"]);
    follow.arg(backup.path().join("followed"));
    let _follower = Process::start("follower", follow, backup.path());
    prometheus.is_quiet().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_starts_that_took_a_post_raise_an_alert() {
    let data = TempDir::new().expect("made");
    for start in 0..=STARTS_MAX {
        let node = Node::start_in(data.path(), &[]);
        let post = node.request(reqwest::Method::POST, "/items");
        let answer = ApiResponse::of(post.json(&items("asd", start, 1))).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
    }
    let node = Node::start_in(data.path(), &[]);
    let prometheus = Prometheus::watch_node(&node).await;
    prometheus.fires(&["HeadcountEpochsMany"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_key_and_conflicting_readings_raise_alerts() {
    let data = TempDir::new().expect("made");
    let probes = free_address().to_string();
    let dir = data.path().display().to_string();
    let key = |args: &[&str]| {
        let ran = run(&[&["key"], args, &["--data-dir", &dir]].concat());
        assert!(ran.status.success(), "{}", ran.stderr);
        ran.stdout.trim().to_owned()
    };
    key(&["add", "old", "--scope=write", "--expires=13d"]);
    let lasting = key(&["add", "new", "--scope=write"]);
    let node = Node::start_in(data.path(), &["--probe-listen", &probes]);
    let http = client_builder().build().expect("a client");
    let prometheus = Prometheus::watch_at(vec![probes], http).await;
    prometheus.fires(&["HeadcountKeyExpiring"]).await;
    key(&["revoke", "old"]);
    prometheus.is_quiet().await;
    for seats in [1, 2] {
        let reading = serde_json::json!({"tenant": "a", "id": "1", "values": {"seats": seats}});
        let post = node.request(reqwest::Method::POST, "/readings");
        let answer = ApiResponse::of(post.bearer_auth(&lasting).json(&reading)).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
    }
    prometheus.fires(&["HeadcountReadingsConflicting"]).await;
}

/// Publishes two batches with one id and different items to the queue of a counter.
fn publish_a_fork(cluster: &Cluster, counter: &str) {
    let port = cluster.broker.node(0).port();
    let client = amqp::Client::connect(port, cluster.vhost.name(), USER, PASSWORD);
    let mut client = client.expect("connected");
    for id in ["1", "2"] {
        let batch_id = BatchId {
            epoch: Epoch(7),
            sequence: 1,
        };
        let items = TenantItems {
            tenant: TenantName::new("forked").expect("a name").into(),
            hashes: [ItemHash::of_id(id)].into(),
        };
        let bytes = encode(&Batch::new(batch_id, now_ms(), vec![items]));
        let queue = Cluster::queue(counter);
        client.publish("", &queue, &bytes).expect("confirmed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_give_up_on_their_spends_raise_an_alert() {
    let node = Node::start(&[]);
    let address = node.url().trim_start_matches("http://");
    let prometheus = Prometheus::watch_node(&node).await;
    prometheus.is_quiet().await;
    for _ in 0..60 {
        let mut caller = TcpStream::connect(address).expect("connected");
        let head = "POST /spend HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99\r\n\r\n{";
        caller.write_all(head.as_bytes()).expect("sent");
    }
    prometheus.fires(&["HeadcountSpendsSlow"]).await;
}
