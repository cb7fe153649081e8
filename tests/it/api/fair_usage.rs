//! Reads of usage while somebody else asks for more long scans than a counter has places for.
//!
//! Invariant: whoever asks for one at a time is never refused. No test depends on a duration.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::future::join_all;
use reqwest::Method;

use crate::node::{ApiResponse, Node};
use crate::security::keys::add;
use headcount_testkit::wait;

/// Enough for a long scan in each of two partitions.
const IDS: u32 = 75_000;
/// More than the places of a counter, and than the reads that a share may have in progress.
const CONNECTIONS: usize = 40;
const POLITE_READS: usize = 6;

async fn fill(node: &Node, key: &str, tenant: &str) {
    for day in [1, 2] {
        let time = 1_746_100_800 + 86_400 * day;
        let event = |id| format!("{{\"id\":{id},\"tenant\":\"{tenant}\",\"time\":{time}}}\n");
        let post = node.request(Method::POST, "/events").bearer_auth(key);
        let post = post.header("Content-Type", "application/x-ndjson");
        let answer = ApiResponse::of(post.body(String::from_iter((0..IDS).map(event)))).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
    }
}

/// Reads the usage of `b` while the key `greedy` keeps asking for `targets`, and is refused.
async fn contend(node: &Node, greedy: &str, targets: &[&str], polite: &str) {
    let asked = AtomicU32::new(0);
    let refused = AtomicU32::new(0);
    let read = async |key: &str, target: &str| {
        // Each has another period, or a counter would remember the answer.
        let number = asked.fetch_add(1, Ordering::Relaxed);
        let year = 2026 + number / 12 % 7_000;
        let month = 1 + number % 12;
        let target = format!("{target}&from=2025-01-01&to={year}-{month:02}-01");
        ApiResponse::of(node.request(Method::GET, &target).bearer_auth(key)).await
    };
    let flood = targets
        .iter()
        .cycle()
        .take(CONNECTIONS)
        .map(async |target| {
            loop {
                let answer = read(greedy, target).await;
                if answer.status != 200 {
                    answer.assert_problem(503, "overloaded");
                    refused.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    let one_at_a_time = async {
        for _ in 0..POLITE_READS {
            let before = refused.load(Ordering::Relaxed);
            wait::until("all places taken", async || {
                let now = refused.load(Ordering::Relaxed);
                (now > before).ok_or(now)
            })
            .await;
            let answer = read(polite, "/items/b/usage?measure=distinct").await;
            assert_eq!(answer.json["total"], IDS, "{}", answer.text);
        }
    };
    tokio::select! {
        _ = join_all(flood) => panic!("the flood has no end"),
        () = one_at_a_time => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_spreads_over_tenants_and_pages_leaves_room_for_another() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir: &Path = &dir.path().join("data");
    let [greedy, polite] = ["greedy", "polite"].map(|name| add(data_dir, name, &["--scope=admin"]));
    let node = Node::start_in(data_dir, &["--partitions", "2"]);
    for tenant in ["a", "b"] {
        fill(&node, &greedy, tenant).await;
    }
    // Also `b`, so that shares by tenant would not do.
    let targets = ["/items/a/usage?", "/tenant/usage?tenant=b", "/usage?"];
    contend(&node, &greedy, &targets, &polite).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_keys_a_tenant_and_the_list_leave_room_for_another_tenant() {
    let node = Node::start(&[]);
    for tenant in ["a", "b"] {
        fill(&node, "none", tenant).await;
    }
    contend(&node, "none", &["/items/a/usage?", "/usage?"], "none").await;
}
