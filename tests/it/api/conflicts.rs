//! Readings that are stored, but do not count as their sender meant.
//!
//! Invariant: a response names exactly the conflicts, and only to a key that may read.

use serde_json::{Value, json};

use super::shippers::{flagged, post};
use crate::node::{ApiResponse, Node};
use crate::security::keys::add;

/// A reading's id, revision, meter and amount.
type Sent = (&'static str, u64, &'static str, i64);

fn readings(all: &[Sent]) -> Value {
    Value::from_iter(all.iter().map(|&(id, revision, meter, amount)| {
        json!({
            "tenant": "a", "id": id, "time": "2025-05-01T12:00:00Z", "revision": revision,
            "values": {meter: amount},
        })
    }))
}

fn conflicts(answer: &ApiResponse) -> String {
    assert_eq!(answer.status, 200, "{}", answer.text);
    let all = answer.json["conflicts"].as_array().into_iter().flatten();
    let all = all.map(|it| format!("{} {}", it["index"], it["code"].as_str().expect("a code")));
    Vec::from_iter(all).join(", ")
}

#[tokio::test]
async fn a_response_names_conflicts_but_no_retries_and_no_sweeps() {
    let posts: &[(&[Sent], &str)] = &[
        (
            &[("x", 0, "n", 100), ("y", 2, "n", 700), ("x", 0, "n", 100)],
            "",
        ),
        (
            &[("new", 0, "n", 1), ("x", 0, "n", 900), ("y", 1, "n", 70)],
            "1 conflicting, 2 outranked",
        ),
        // The estimate's retry, a sweep, and another service's meter.
        (
            &[("y", 0, "n", 999), ("y", 1, "n", 0), ("y", 1, "m", 5)],
            "",
        ),
        // Corrections in their order, and the retry of that post.
        (&[("z", 9, "n", 1), ("z", 10, "n", 2), ("z", 9, "n", 1)], ""),
        (&[("z", 9, "n", 1), ("z", 10, "n", 2)], ""),
        // A greater revision in another meter replaces nothing.
        (&[("z", 5, "n", 1), ("z", 11, "m", 2)], "0 outranked"),
        // A settlement and a correction share a batch.
        (
            &[("w", 2, "n", 700), ("w", 1, "n", 70), ("w", 1, "m", 1)],
            "1 outranked",
        ),
        (
            &[
                ("void", 0, "n", 1),
                ("void", 1, "n", 0),
                ("void", 3, "n", 1),
            ],
            "2 voided",
        ),
    ];
    for flags in [&[][..], &["--partitions=3", "--reading-ids=hash"]] {
        let node = Node::start(flags);
        post(
            &node,
            "",
            "/readings/voids",
            &json!({"tenant": "a", "id": "void"}),
        )
        .await;
        for (sent, expected) in posts {
            let answer = post(&node, "", "/readings", &readings(sent)).await;
            assert_eq!(conflicts(&answer), *expected, "{sent:?} {flags:?}");
        }
        let expected = [
            "warned conflicting a 1",
            "warned outranked a 3",
            "warned voided a 1",
        ];
        assert_eq!(flagged(&node, "").await, expected);
        let metrics = node.get("/metrics").await.text;
        assert!(metrics.contains("\nheadcount_readings_outranked_total 4\n"));
    }
}

#[tokio::test]
async fn the_index_of_a_conflict_counts_invalid_and_blank_lines() {
    let node = Node::start(&[]);
    let lines = readings(&[("x", 0, "n", 1), ("x", 0, "n", 2)]);
    post(&node, "", "/readings", &lines[0]).await;
    let request = node.request(reqwest::Method::POST, "/readings?partial=true");
    let request = request.header("Content-Type", "application/x-ndjson");
    let answer = ApiResponse::of(request.body(format!("{{}}\n\n{}\n", lines[1]))).await;
    assert_eq!(conflicts(&answer), "2 conflicting");
}

#[tokio::test]
async fn only_keys_that_may_read_the_tenant_learn_of_its_conflicts() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = |name, flags: &[&str]| add(dir.path(), name, flags);
    let writer = key("writer", &["--scope=write"]);
    let reader = key("reader", &["--scope=read", "--tenant=a"]);
    let other = key("other", &["--scope=read", "--tenant=b"]);
    let node = Node::start_in(dir.path(), &[]);
    for sent in [
        [("x", 0, "n", 1), ("y", 2, "n", 1)],
        [("x", 0, "n", 2), ("y", 1, "n", 2)],
    ] {
        let answer = post(&node, &writer, "/readings", &readings(&sent)).await;
        assert_eq!(conflicts(&answer), "");
    }
    let expected = ["warned conflicting a 1", "warned outranked a 1"];
    assert_eq!(flagged(&node, &reader).await, expected);
    for blind in [writer, other] {
        assert_eq!(flagged(&node, &blind).await, [""; 0]);
    }
}
