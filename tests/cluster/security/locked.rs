//! A cluster whose coordinator needs API keys, and whose counters need the secret.
//!
//! Invariant: a stranger gets nothing but probes from any node, and keeps no node from another.

use std::io::Write;
use std::net::TcpStream;

use reqwest::{Client, Method};

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, headcount, items, run};
use crate::wait;
use headcount_testkit::process;

const COUNTERS: [&str; 2] = ["c1", "c2"];

/// The routes between nodes below `/internal/v1/`, and whether a counter or a coordinator has each.
const INTERNAL: [(Method, &str, bool); 21] = [
    (Method::POST, "items", true),
    (Method::POST, "counts", true),
    (Method::POST, "node/counts", true),
    (Method::POST, "node/reports", true),
    (Method::POST, "node/list", true),
    (Method::POST, "node/meters", true),
    (Method::POST, "usage", true),
    (Method::POST, "erasure", true),
    (Method::POST, "contains", true),
    (Method::POST, "list", true),
    (Method::GET, "status", true),
    (Method::GET, "growth", true),
    (Method::GET, "snapshot", true),
    (Method::POST, "backup", true),
    (Method::GET, "backup", false),
    (Method::POST, "backup", false),
    (Method::GET, "backup/plan", true),
    (Method::GET, "backup/plan", false),
    (Method::POST, "erased", false),
    (Method::GET, "loss", false),
    (Method::POST, "loss", false),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_of_partitions_needs_keys_and_no_key_is_the_secret() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = format!("--keys-file={}", dir.path().join("keys").display());
    let add = |args: &[&str]| run(&[&["key", "add", &file], args].concat()).stdout;
    let admin = add(&["admin", "--scope=admin"]);
    let eu = add(&["eu", "--scope=read", "--scope=write", "--prefix=eu-"]);
    let mut cluster = Cluster::prepare(Setup::new().counters(&COUNTERS).partitions(2, 2));
    cluster.start_coordinator_through(&[0], &COUNTERS, &[&file]);
    cluster.start_counters();
    let url = cluster.coordinator(0).process.url();
    let counter = cluster.counter("c1").process.url();
    let http = Client::new();
    let post = async |key: &str, tenant| {
        let request = http.post(format!("{url}/items")).bearer_auth(key.trim());
        ApiResponse::of(request.json(&items(tenant, 0, 50))).await
    };
    assert_eq!(post("hck_0", "eu-1").await.status, 401);
    assert_eq!(post(&eu, "us").await.status, 403);
    let listed = wait::until("an exact listing", async || {
        let posted = [
            post(&admin, "us").await.status,
            post(&eu, "eu-1").await.status,
        ];
        let page = ApiResponse::of(http.get(format!("{url}/tenants")).bearer_auth(eu.trim())).await;
        let is_done = posted == [200, 200] && page.json["exact"] == true;
        is_done.then_some(page.json).ok_or(page.text)
    })
    .await;
    assert_eq!(
        listed["tenants"],
        serde_json::json!([{"tenant": "eu-1", "count": 50}])
    );
    for (method, path, is_of_counter) in INTERNAL {
        let node = if is_of_counter { &counter } else { &url };
        let request = || http.request(method.clone(), format!("{node}/internal/v1/{path}"));
        for request in [request(), request().bearer_auth(admin.trim())] {
            assert_eq!(
                ApiResponse::of(request).await.status,
                401,
                "{method} {path}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_keys_checks_voids_and_is_not_restored_open() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let file = format!("--keys-file={}", path("keys"));
    let key = run(&["key", "add", &file, "admin", "--scope=admin"]).stdout;
    let setup = || Setup::new().counters(&COUNTERS).partitions(2, 2);
    let mut cluster = Cluster::prepare(setup());
    cluster.start_coordinator_through(&[0], &COUNTERS, &[&file]);
    cluster.start_counters();
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let at = |line: &str, input: &str| {
        let mut command = headcount();
        command.args(line.split(' ')).args(["--url", &url]);
        process::run(command.env("HEADCOUNT_KEY", key.trim()), input)
    };
    let flags = "--tenant a --time-column at --tz UTC";
    let may = "id,at\n1,2025-05-10\n2,2025-05-10\n3,2025-05-10\n";
    let all = format!("{may}1,2025-04-10\n");
    assert!(at(&format!("load {flags}"), &all).status.success());
    let refused = at(&format!("void {flags}"), may);
    assert!(refused.stderr.contains("2025-04-10"), "{refused:?}");
    let voided = at(&format!("void {flags}"), &all);
    assert!(voided.stdout.starts_with("Voided 3 items"), "{voided:?}");
    assert_eq!(at("void a 1", "").stdout, "0 voided, 1 voided already\n");

    let backup = path("backup");
    wait::until("a backup", async || {
        let made = at(
            &format!("backup --to {backup} --cluster-secret-file {secret}"),
            "",
        );
        made.status.success().ok_or(made.stderr)
    })
    .await;
    let follow = format!("backup --follow --to {backup} --cluster-secret-file {secret}");
    let refused = at(&follow, "").stderr;
    assert!(refused.contains("A cluster has its replicas"), "{refused}");
    drop(cluster);
    let mut next = Cluster::prepare(setup());
    for name in COUNTERS {
        let to = next.data_dir(name).display().to_string();
        next.operate(&[
            "restore",
            "--from",
            &backup,
            "--data-dir",
            &to,
            "--name",
            name,
        ]);
    }
    next.start_counters();
    next.start_coordinator_through(&[0], &COUNTERS, &[]);
    let open = &mut next.coordinator(0).process;
    assert_eq!(open.wait().code(), Some(2));
    assert!(
        open.log().contains("a service with API keys"),
        "{}",
        open.log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_through_a_counter_is_not_restored_open() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let file = format!("--keys-file={}", path("keys"));
    run(&["key", "add", &file, "admin", "--scope=admin"]);
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]));
    cluster.start_coordinator_through(&[0], &["c1"], &[&file]);
    cluster.start_counters();
    let url = format!("--url={}", cluster.counter("c1").process.url());
    let secret = format!("--cluster-secret-file={}", cluster.secret());
    let [backup, data] = ["backup", "data"].map(path);
    wait::until_blocking("a backup of the new counter", || {
        let made = run(&["backup", &url, &secret, "--to", &backup]);
        made.status.success().ok_or(made.stderr)
    });
    let restored = run(&["restore", "--from", &backup, "--data-dir", &data]);
    assert!(restored.status.success(), "{restored:?}");
    let mut serve = headcount();
    let refused = process::run(
        serve.args(["serve", "--listen=127.0.0.1:0", "--data-dir", &data]),
        "",
    );
    assert!(
        refused.stderr.contains("this service had API keys"),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_evicts_unauthenticated_connections_for_a_coordinator() {
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]));
    let flags = ["--connections-max=8", "--idle-timeout-ms=600s"];
    let url = cluster.start_counter("c1", &flags).process.url();
    let stranger = |_| {
        let mut stream = TcpStream::connect(url.trim_start_matches("http://")).expect("connected");
        let probe = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(probe).expect("sent");
        stream
    };
    let _strangers: Vec<_> = (0..8).map(stranger).collect();
    cluster.start_coordinators();
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    assert_eq!(cluster.exact_count(0, "asd", "").await, 10);
}
