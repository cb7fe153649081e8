//! A service whose clock shows a time before its release, by libfaketime.
//!
//! Invariant: nothing gets a time of that clock, and no sender is told that its times are invalid.

use reqwest::Method;
use serde_json::json;

use crate::node::{ApiResponse, Node, headcount, items, run};
use headcount_testkit::faketime;

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_before_the_release_dates_nothing_and_status_says_why() {
    let reading = json!({"tenant": "a", "id": 1, "values": {"n": 1}});
    let event = json!({"tenant": "a", "id": 1, "time": "2025-05-01T12:00:00Z"});
    for (clock, dates_items) in [("1970-01-02", "false"), ("2026-01-01", "true")] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut command = headcount();
        faketime::preload(&mut command, &faketime::library().expect("libfaketime"));
        command.env("FAKETIME", format!("@{clock} 12:00:00"));
        let flag = format!("--date-items={dates_items}");
        let mut node = Node::start_with(command, &dir.path().join("data"), &[&flag]);
        let post = async |node: &Node, path, body| {
            ApiResponse::of(node.request(Method::POST, path).json(body)).await
        };
        for (path, body) in [("/readings", &reading), ("/events?partial=true", &event)] {
            let refused = post(&node, path, body).await;
            refused.assert_problem(503, "wrong-clock");
        }
        let until_now = node.get("/items/a/usage?from=2025-05-01").await;
        until_now.assert_problem(503, "wrong-clock");
        let expected = if dates_items == "true" { 503 } else { 200 };
        assert_eq!(node.post(&items("a", 0, 1)).await.status, expected);
        assert_eq!(node.get("/readyz").await.status, expected);
        let status = run(&["status", "--url", node.url()]);
        let why = format!("NO. The clock of this node shows {clock}");
        assert!(status.stdout.contains(&why), "{}", status.stdout);
        assert_eq!(status.status.code(), Some(1));

        node.kill_and_restart(&[]);
        assert_eq!(post(&node, "/readings", &reading).await.json["new"], 1);
        assert!(run(&["status", "--url", node.url()]).status.success());
    }
}
