//! Conflicts of readings in a cluster, which answers before any counter has seen a post.
//!
//! Invariant: a coordinator reports a conflict once, however many replicas have seen it.

use serde_json::{Value, json};

use crate::cluster::{Cluster, Setup};
use crate::node::ApiResponse;

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_show_in_the_report_of_flagged_items() {
    let mut cluster = Cluster::start(Setup::new().partitions(2, 2)).await;
    let url = format!("{}/readings", cluster.coordinator(0).process.url());
    let reading = |&(id, revision, amount): &(&str, u64, u64)| {
        json!({
            "tenant": "a", "id": id, "time": "2025-05-01T12:00:00Z", "revision": revision,
            "values": {"n": amount},
        })
    };
    for post in [
        &[("x", 0, 100), ("y", 2, 700), ("z", 2, 700), ("z", 1, 70)],
        &[("x", 0, 900), ("y", 1, 70), ("y", 0, 999), ("z", 1, 0)],
    ] {
        let body = Value::from_iter(post.iter().map(reading));
        let answer = ApiResponse::of(cluster.http.post(&url).json(&body)).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
        assert_eq!(answer.json.get("conflicts"), None);
    }
    let sum = "/items/a/meters/n?from=2025-05-01&consistency=strong";
    assert_eq!(cluster.get(0, sum).await.json["total"], "1500");
    let flagged = cluster.get(0, "/flagged").await.json;
    let rows = flagged["flagged"].as_array().expect("a list").iter();
    let mut rows =
        Vec::from_iter(rows.map(|it| format!("{} {} {}", it["reason"], it["tenant"], it["items"])));
    rows.sort();
    assert_eq!(rows, [r#""conflicting" "a" 1"#, r#""outranked" "a" 2"#]);
}
