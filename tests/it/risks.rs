//! The risks of the system that Headcount replaces. Each test has the name of its risk.
//!
//! Invariant: the names do not change. The tests prove the claims of the README.

use reqwest::StatusCode;

use crate::node::Node;
use headcount_testkit::wait::long;

/// In that system, the memory of a counter grew with every item: by 40 bytes or more in a hash set.
#[tokio::test]
async fn risk_1_memory_does_not_grow_with_items() {
    const PER_POST: u64 = 20_000;
    let (warm, total) = if long() {
        (1_000_000, 20_000_000)
    } else {
        (400_000, 2_400_000)
    };
    let node = Node::start_with_many_cores(&["--memory-mb", "8"]);
    let mut posted = 0;
    let mut resident_before = 0;
    while posted < total {
        if posted == warm {
            resident_before = node.resident_bytes();
        }
        let lines: String = (posted..posted + PER_POST)
            .map(|id| format!("{{\"id\":\"{id}\",\"tenant\":\"t{}\"}}\n", id % 100))
            .collect();
        let answer = node.post_as(Some("application/x-ndjson"), lines).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
        posted += PER_POST;
    }
    assert_eq!(node.count("t7").await, total / 100);
    let grown = node.resident_bytes().saturating_sub(resident_before);
    let per_item = grown as f64 / (total - warm) as f64;
    // Filters have 4 MiB. Indexes need about 0.06 bytes an item, and as much again while all runs
    // are compacted into one. The rest of the limit is what an allocator may keep.
    let allowance = 16.0 * 1024.0 * 1024.0 / (total - warm) as f64;
    assert!(
        per_item < 0.2 + allowance,
        "{per_item:.1} bytes an item ({grown} in all)"
    );
}

/// In that system, data was lost when all counters were down. Here, one process is all of them.
#[tokio::test]
async fn risk_3_everything_down_nothing_lost() {
    let mut node = Node::start(&[]);
    for id in 0..50 {
        let answer = node.post(&crate::node::items("a", id, 1)).await;
        assert_eq!(answer.status, StatusCode::OK);
    }
    node.kill_and_restart(&[]);
    assert_eq!(node.count("a").await, 50);
    node.kill_and_restart(&[]);
    node.kill_and_restart(&[]);
    assert_eq!(node.count("a").await, 50);
    let item = node.get("/items/a/ids/49").await;
    assert_eq!(item.json["counted"], serde_json::json!(true));
}
