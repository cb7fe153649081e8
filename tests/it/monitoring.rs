//! What an operator sees of readings and of free disk space.
//!
//! Invariant: metrics, `status` and the summaries of the tools agree.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::meters::{post, reading};
use crate::node::{ApiResponse, Node, items, run};
use crate::storage::backup::assert_output;
use headcount_testkit::wait;

/// Posts 31 readings and 7 items. Tenant `a` has only readings, `b` has both, `c` only items.
async fn fill(node: &Node) {
    let readings = (0..30).map(|id| reading("a", id, 2, 5, "s"));
    post(node, "/readings", Value::from_iter(readings)).await;
    post(node, "/readings", reading("b", 0, 2, 5, "s")).await;
    post(node, "/items", items("b", 0, 4)).await;
    post(node, "/items", items("c", 0, 3)).await;
}

async fn metric(node: &Node, name: &str) -> Option<u64> {
    let text = node.get("/metrics").await.text;
    let prefix = format!("headcount_{name} ");
    text.lines()
        .find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_status_count_readings_and_tell_corrections_from_duplicates() {
    for partitions in ["1", "2"] {
        let node = Node::start(&["--partitions", partitions]);
        fill(&node).await;
        let mut corrected = reading("a", 0, 2, 6, "s");
        corrected["revision"] = json!(1);
        let later_retry = reading("a", 1, 3, 5, "s");
        let conflict = reading("a", 2, 2, 4, "s");
        for body in [corrected.clone(), corrected, later_retry, conflict] {
            post(&node, "/readings", body).await;
        }
        post(&node, "/readings/voids", items("a", 3, 1)).await;
        for (name, expected) in [
            ("readings", 31),
            ("items", 7),
            ("readings_corrected_total", 2),
            ("readings_conflicting_total", 1),
            ("items_duplicate_total", 3),
        ] {
            wait::until(name, async || match metric(&node, name).await {
                Some(value) if value == expected => Ok(()),
                other => Err(format!("{other:?}")),
            })
            .await;
        }
        assert!(metric(&node, "store_disk_free_bytes").await > Some(0));
        let status = run(&["status", "--json", "--url", node.url()]).stdout;
        let status: Value = serde_json::from_str(&status).expect("JSON");
        let counters = status["counters"].as_array().expect("counters");
        let sum = |field: &str| -> Option<u64> {
            counters.iter().map(|counter| counter[field].as_u64()).sum()
        };
        assert_eq!([sum("readings"), sum("corrections")], [Some(31), Some(2)]);
        let fastest = [("a", 30), ("b", 5), ("c", 3)];
        let fastest = fastest.map(|(tenant, new)| json!({"tenant": tenant, "new": new}));
        assert_eq!(status["growth"]["tenants"], json!(fastest));
        let text = run(&["status", "--url", node.url()]).stdout;
        let rows = text.lines().filter(|line| line.contains(" complete "));
        let cells = rows.map(|row| {
            let (_, after_release) = row.split_once(env!("CARGO_PKG_VERSION"))?;
            after_release.split_whitespace().next()?.parse::<u64>().ok()
        });
        assert_eq!(cells.sum::<Option<u64>>(), Some(31), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tools_count_each_tenant_once_whether_it_has_items_or_readings() {
    let dir = TempDir::new().expect("made");
    let mut node = Node::start_in(&dir.path().join("data"), &["--partitions", "1"]);
    fill(&node).await;
    let summary = "7 items and 31 readings of 3 tenants";
    let back_up = format!("backup --to backup --url {}", node.url());
    assert_output(dir.path(), &back_up, 0, summary);
    node.kill();
    for (line, said) in [
        ("verify --data-dir data", "3 tenants, 7 items"),
        ("restore --from backup --data-dir restored", summary),
        ("restore --from data --data-dir copied", summary),
        ("salvage --data-dir data --to salvaged", summary),
    ] {
        assert_output(dir.path(), line, 0, said);
    }
}

/// Sends the first bytes of a post, and hangs up.
fn hang_up(node: &Node, path: &str, body: &str, sent_bytes: usize) {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    );
    let mut caller = TcpStream::connect(node.url().replace("http://", "")).expect("connected");
    // The kernel may pace the FIN. With a linger time, the close waits until it is acknowledged.
    rustix::net::sockopt::set_socket_linger(&caller, Some(wait::TEST_TIMEOUT)).expect("set");
    let request = head + &body[..sent_bytes];
    caller.write_all(request.as_bytes()).expect("sent");
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_half_close_and_read_their_answer_have_not_left() {
    let node = Node::start(&[]);
    let mut spend = reading("a", 0, 2, 5, "s");
    spend["limits"] = json!([{"meter": "cost", "max": 1_000}]);
    let body = spend.to_string();
    // The pause makes each half-close arrive before its spend is decided.
    node.pause();
    let callers = ["1.0", "1.1"].repeat(6).into_iter().map(|version| {
        let mut caller = TcpStream::connect(node.url().replace("http://", "")).expect("connected");
        let request = format!(
            "POST /spend HTTP/{version}\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        caller.write_all(request.as_bytes()).expect("sent");
        caller.shutdown(Shutdown::Write).expect("half-closed");
        caller
    });
    let callers = Vec::from_iter(callers);
    node.resume();
    for mut caller in callers {
        let mut answer = String::new();
        caller.read_to_string(&mut answer).expect("read");
        assert_eq!(answer.split(' ').nth(1), Some("200"), "{answer}");
    }
    let ran = run(&["status", "--url", node.url()]);
    assert!(ran.status.success(), "{ran:?}");
    assert_eq!(metric(&node, "spends_abandoned_total").await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_leave_show_as_abandoned_spends_and_not_as_wrong_posts() {
    let node = Node::start(&[]);
    let status = || run(&["status", "--url", node.url()]);
    let abandoned = async |count| {
        wait::until("abandoned spends", async || {
            let seen = metric(&node, "spends_abandoned_total").await;
            (seen == Some(count)).ok_or(seen)
        })
        .await;
    };
    let mut spend = reading("a", 0, 2, 5, "s");
    spend["limits"] = json!([{"meter": "cost", "max": 1_000}]);
    post(&node, "/spend", spend.clone()).await;
    let body = spend.to_string();
    for path in ["/items", "/readings", "/spend"] {
        hang_up(&node, path, &body, 9);
    }
    abandoned(1).await;
    let ran = status();
    assert!(ran.status.success() && !ran.stdout.contains("refused"));

    spend["limits"][0]["meter"] = json!("other");
    let invalid = node.request(reqwest::Method::POST, "/spend").json(&spend);
    assert_eq!(ApiResponse::of(invalid).await.status, 422);
    assert!(status().stdout.contains("posts refused (spend): 1"));

    node.pause();
    (0..9).for_each(|_| hang_up(&node, "/spend", &body, body.len()));
    node.resume();
    abandoned(10).await;
    let ran = status();
    assert_eq!(ran.status.code(), Some(1));
    assert!(ran.stdout.contains("the callers of 10 left"), "{ran:?}");
    assert!(!ran.stdout.contains("Content-Type"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_asks_for_nothing_that_a_key_for_metrics_may_not_read() {
    let dir = TempDir::new().expect("a directory");
    let add = "key add monitor --scope metrics --data-dir .";
    let key = assert_output(dir.path(), add, 0, "");
    let key = key.lines().next().expect("a key");
    let node = Node::start_in(dir.path(), &[]);
    let ran = run(&["status", "--url", node.url(), "--key", key]);
    assert!(ran.status.success(), "{ran:?}");
    let metrics = node.request(reqwest::Method::GET, "/metrics");
    let metrics = ApiResponse::of(metrics.bearer_auth(key)).await.text;
    assert!(metrics.contains(r#"route="/counters""#), "{metrics}");
    assert!(!metrics.contains(r#"status="403""#), "{metrics}");
}
