//! Events through RabbitMQ.
//!
//! Invariant: the checker accepts every answer about usage.

use std::path::Path;

use headcount_testkit::checker::{METERED, ORIGIN_S, QUARTER_S};
use headcount_testkit::cluster::ending;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::{ApiResponse, run};
use crate::wait;

async fn post_event(cluster: &mut Cluster, id: &str) -> ApiResponse {
    let url = format!("{}/events", cluster.coordinator(0).process.url());
    let event = json!({"tenant": "asd", "id": id, "time": "2025-05-01T12:00:00Z"});
    ApiResponse::of(cluster.http.post(url).json(&event)).await
}

/// Posts an event until the answer contains `wanted`.
async fn post_until(cluster: &mut Cluster, id: &str, wanted: &str) -> ApiResponse {
    wait::until(wanted, async || {
        let answer = post_event(cluster, id).await;
        if answer.text.contains(wanted) {
            Ok(answer)
        } else {
            Err(answer.text)
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_and_readings_survive_a_kill_and_a_lost_disk_in_partitions() {
    let mut cluster = Cluster::start(Setup::new().partitions(2, 2)).await;
    let mut load = Load::start(&cluster).await;
    load.add_events();
    load.add_readings();
    load.flows().await;
    cluster.destroy_disk("c1");
    cluster.counter("c1").process.restart();
    cluster.coordinator(0).process.kill();
    cluster.coordinator(0).process.restart();
    load.flows().await;
    // The load goes on to correct, move and void the readings of the first closing.
    let books = TempDir::new().expect("made");
    let to = ORIGIN_S + 3 * QUARTER_S;
    let flags = format!(
        "--meter a --ignore-other-meters --by model --from {ORIGIN_S} --to {}",
        ORIGIN_S + 1
    );
    let first = close(&mut cluster, books.path(), &flags);
    load.flows().await;
    let ledger = load.settle(&cluster).await;
    let billed = first + close(&mut cluster, books.path(), &format!("--to {to}"));
    let sum = format!("/items/{METERED}/meters/a?from={ORIGIN_S}&to={to}&consistency=strong");
    assert_eq!(cluster.get(0, &sum).await.json["total"], billed.to_string());
    let period = format!("from={ORIGIN_S}&to={to}&consistency=strong");
    let total = format!("/meters/a/total?{period}&prefix={METERED}&by=model&top=1");
    let total = cluster.get(0, &total).await.json;
    let ranked = cluster.get(0, &format!("{sum}&by=model&top=1")).await.json;
    assert_eq!(total["total"], billed.to_string());
    assert_eq!(total["groups"], ranked["groups"]);
    assert_eq!(ending::differences(&mut cluster, &ledger).await, []);
    let attempted = || ledger.tenants().map(|(_, attempted)| attempted);
    a_load_compares_a_sample(&mut cluster);
    cluster.stop_and_verify(attempted().count() + 2, attempted().sum());
}

/// A cluster's responses do not say what became of a reading.
fn a_load_compares_a_sample(cluster: &mut Cluster) {
    let dir = TempDir::new().expect("made");
    let url = cluster.coordinator(0).process.url();
    let path = dir.path().join("a.csv");
    let flags = format!("--url {url} --tenant loaded --value-column cost");
    for (cost, told) in [(1, "rows, all count"), (2, "2 rows: 1 conflicting")] {
        let rows = format!("id,time,cost\n1,{ORIGIN_S},1\n2,{ORIGIN_S},{cost}\n");
        std::fs::write(&path, rows).unwrap();
        let command = format!("load {} {flags}", path.display());
        let ran = run(&Vec::from_iter(command.split(' ')));
        assert!(ran.stdout.contains(told), "{ran:?}");
    }
}

/// Closes a period. Returns the sum of all that it bills.
fn close(cluster: &mut Cluster, books: &Path, flags: &str) -> i64 {
    let books = books.display();
    let url = cluster.coordinator(0).process.url();
    let command = format!("close {books} --url {url} --json --retry-for-s 2min {flags}");
    // At times, the random load leaves a short period without any model.
    let ran = wait::until_blocking("a period with a model", || {
        let ran = run(&Vec::from_iter(command.split(' ')));
        if ran.stderr.contains("no tenant has the dimension") {
            Err(ran.stderr)
        } else {
            Ok(ran)
        }
    });
    assert!(ran.status.success(), "{}", ran.stderr);
    let value = |total: &str| {
        let total: Value = serde_json::from_str(total).unwrap();
        total["value"].as_str().unwrap().parse::<i64>().unwrap()
    };
    ran.stdout.lines().map(value).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_wait_for_their_counters_have_windows_and_cohorts() {
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1", "c2"]).patient());
    cluster.start_coordinators();
    for id in ["ann", "bob", "cy"] {
        post_until(&mut cluster, id, "token").await;
    }
    for name in ["c1", "c2"] {
        cluster.start_counter(name, &[]);
    }
    assert_eq!(cluster.exact_count(0, "asd", "").await, 3);
    let usage = "/items/asd/usage?from=2025-05-01&timeout_ms=30000";
    assert_eq!(cluster.get(0, usage).await.json["total"], 3);
    // These have a path of their own between nodes.
    let days = "from=2025-05-01&to=2025-05-03&step=day&timeout_ms=30000";
    let windows = format!("/items/asd/usage?{days}&window=2");
    assert_eq!(
        cluster.get(0, &windows).await.json["buckets"][1]["count"],
        3
    );
    let cohorts = cluster.get(0, &format!("/items/asd/cohorts?{days}")).await;
    assert_eq!(cohorts.json["cohorts"][0]["active"], json!([3, 0]));
}
