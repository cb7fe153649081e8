//! A service that runs alone and has several partitions.
//!
//! Invariant: clients see no difference, and a directory is never read with another number of
//! partitions.

use serde_json::json;

use crate::node::{Node, items, run};
use headcount_testkit::wait::long;

const FLAGS: [&str; 2] = ["--partitions", "3"];

#[tokio::test]
async fn a_partitioned_service_answers_like_an_unpartitioned_one_even_after_a_crash() {
    let mut node = Node::start(&FLAGS);
    for _ in 0..2 {
        node.post(&items("asd", 0, 1_000)).await;
    }
    node.post(&items("b", 0, 1)).await;
    for _ in 0..2 {
        assert_eq!(node.count("asd").await, 1_000);
        for (id, counted) in [("7", true), ("1000", false)] {
            let item = node.get(&format!("/items/asd/ids/{id}")).await;
            assert_eq!(item.json["counted"], json!(counted), "{}", item.text);
        }
        let page = node.get("/tenants?consistency=strong").await;
        let expected = json!([{"tenant": "asd", "count": 1_000}, {"tenant": "b", "count": 1}]);
        assert_eq!(page.json["tenants"], expected, "{}", page.text);
        assert_eq!(page.json["exact"], true);
        node.kill_and_restart(&FLAGS);
    }
    let counters = node.get("/counters").await;
    let counters = counters.json["counters"]
        .as_array()
        .expect("a list")
        .clone();
    let sizes: Vec<u64> = counters
        .iter()
        .filter_map(|counter| counter["items"].as_u64())
        .collect();
    assert_eq!(sizes.iter().sum::<u64>(), 1_001);
    assert!(
        sizes.iter().all(|size| (250..420).contains(size)),
        "{sizes:?}"
    );
}

#[tokio::test]
async fn a_read_counts_once_in_the_metrics_with_any_number_of_partitions() {
    for flags in [&[][..], &FLAGS] {
        let node = Node::start(flags);
        node.post(&items("asd", 0, 100)).await;
        for path in ["/items/asd/count", "/items/asd/ids/7", "/tenants"] {
            node.get(&format!("{path}?consistency=strong")).await;
        }
        let metrics = node.get("/metrics").await.text;
        let reads = r#"headcount_reads_total{consistency="strong",exact="true"} 3"#;
        assert!(metrics.lines().any(|line| line == reads), "{metrics}");
    }
}

/// Posts the ids below `ids`, each for the tenant that `tenant` gives it.
async fn post_all(node: &Node, ids: u64, tenant: fn(u64) -> String) {
    const PER_POST: u64 = 10_000;
    for first in (0..ids).step_by(PER_POST as usize) {
        let line = |id| format!("{{\"id\":\"{id}\",\"tenant\":\"{}\"}}\n", tenant(id));
        let lines: String = (first..first + PER_POST).map(line).collect();
        let answer = node.post_as(Some("application/x-ndjson"), lines).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
    }
}

#[tokio::test]
async fn a_tenant_with_half_of_all_ids_spreads_over_the_partitions() {
    let ids = if long() { 20_000_000 } else { 100_000 };
    let node = Node::start(&["--partitions", "16"]);
    post_all(&node, ids, |_| "large".to_owned()).await;
    let counters = node.get("/counters").await;
    let counters = counters.json["counters"].as_array().expect("a list").iter();
    let sizes: Vec<u64> = counters
        .filter_map(|counter| counter["items"].as_u64())
        .collect();
    eprintln!("items of each partition: {sizes:?}");
    let is_even = sizes.iter().all(|size| size.abs_diff(ids / 16) < ids / 160);
    assert!(sizes.len() == 16 && is_even, "{sizes:?}");
    post_all(&node, ids, |id| format!("small-{}", id % 1_000)).await;
    assert_eq!(node.count("large").await, ids);
    let page = node.get("/tenants?limit=2").await;
    let small = json!({"tenant": "small-0", "count": ids / 1_000});
    let expected = json!([{"tenant": "large", "count": ids}, small]);
    assert_eq!(page.json["tenants"], expected, "{}", page.text);
    for id in (0..2 * ids).step_by(ids as usize / 100) {
        let item = node.get(&format!("/items/large/ids/{id}")).await;
        assert_eq!(item.json["counted"], id < ids, "{}", item.text);
    }
}

#[tokio::test]
async fn the_number_of_partitions_cannot_change() {
    let mut node = Node::start(&FLAGS);
    node.post(&items("asd", 0, 10)).await;
    node.terminate();
    let dir = node.data_dir().display().to_string();
    let serve = ["serve", "--listen", "127.0.0.1:0", "--data-dir", &dir];
    for flags in [&[][..], &["--partitions", "2"]] {
        let refused = run(&[&serve[..], flags].concat());
        assert_eq!(refused.status.code(), Some(2), "{}", refused.stderr);
        assert!(
            refused.stderr.contains("number of partitions"),
            "{}",
            refused.stderr
        );
    }
    let mut whole = Node::start(&[]);
    whole.terminate();
    let dir = whole.data_dir().display().to_string();
    let serve = ["serve", "--listen", "127.0.0.1:0", "--data-dir", &dir];
    let refused = run(&[&serve[..], &FLAGS].concat());
    assert!(
        refused.stderr.contains("without --partitions"),
        "{}",
        refused.stderr
    );
}

/// A part of the items must not pass for all of them.
#[tokio::test]
async fn a_partition_alone_does_not_start() {
    let mut node = Node::start(&FLAGS);
    node.post(&items("asd", 0, 100)).await;
    node.terminate();
    let part = node.data_dir().join("p1of3");
    let listen = ["serve", "--listen", "127.0.0.1:0", "--data-dir"];
    let refused = run(&[&listen[..], &[&part.display().to_string()]].concat());
    assert!(
        refused.stderr.contains("one of 3 partitions"),
        "{}",
        refused.stderr
    );
    let elsewhere = node.data_dir().with_extension("elsewhere");
    std::fs::rename(&part, &elsewhere).expect("moved");
    let dir = node.data_dir().display().to_string();
    let refused = run(&[&listen[..], &[&dir], &FLAGS].concat());
    assert!(
        refused.stderr.contains("p1of3 is missing"),
        "{}",
        refused.stderr
    );
    std::fs::rename(&elsewhere, &part).expect("moved back");
    node.kill_and_restart(&FLAGS);
    assert_eq!(node.count("asd").await, 100);
    // It is used by a process that runs.
    let refused = run(&[&listen[..], &[&dir]].concat());
    assert!(
        refused.stderr.contains("another number of partitions"),
        "{}",
        refused.stderr
    );
}

#[tokio::test]
async fn each_partition_is_backed_up_and_restored() {
    let mut node = Node::start(&FLAGS);
    node.post(&items("asd", 0, 1_000)).await;
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    for partition in 0..3 {
        let name = format!("local-p{partition}");
        let to = path(&format!("b{partition}"));
        let made = run(&[
            "backup",
            "--url",
            node.url(),
            "--counter",
            &name,
            "--to",
            &to,
        ]);
        assert_eq!(made.status.code(), Some(0), "{}", made.stderr);
        let restored = path(&format!("restored/p{partition}of3"));
        let made = run(&["restore", "--from", &to, "--data-dir", &restored]);
        assert_eq!(made.status.code(), Some(0), "{}", made.stderr);
    }
    let elsewhere = [&path("b0")[..], &path("elsewhere")];
    let made = run(&[
        "restore",
        "--from",
        elsewhere[0],
        "--data-dir",
        elsewhere[1],
    ]);
    assert!(
        made.stderr.contains("one of 3 partitions, not a whole"),
        "{}",
        made.stderr
    );
    assert!(!made.status.success() && !dir.path().join("elsewhere").exists());
    node.terminate();
    let again = Node::start_in(&dir.path().join("restored"), &FLAGS);
    assert_eq!(again.count("asd").await, 1_000);
}
