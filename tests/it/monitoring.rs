//! What an operator sees of readings and of free disk space.
//!
//! Invariant: metrics, `status` and the summaries of the tools agree.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::meters::{post, reading};
use crate::node::{Node, items, run};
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
    let (text, prefix) = (
        node.get("/metrics").await.text,
        format!("headcount_{name} "),
    );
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
        let (later_retry, conflict) = (reading("a", 1, 3, 5, "s"), reading("a", 2, 2, 4, "s"));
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
