//! Events through `kill -9`, backups, `repartition`, `verify` and `salvage`.
//!
//! Invariant: no tool changes usage, and each reports items without their events.

use std::fs;
use std::ops::Range;
use std::path::Path;

use reqwest::{Method, RequestBuilder};
use serde_json::json;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::backup::{assert_output, shell};
use crate::node::{ApiResponse, Node, items};
use headcount_store::origin;

/// A post of events on a day of May.
fn events(node: &Node, day: u64, ids: Range<u64>) -> RequestBuilder {
    let time = format!("2025-05-{day:02}T12:00:00Z");
    let body = Vec::from_iter(ids.map(|id| json!({"tenant": "asd", "id": id, "time": time})));
    node.request(Method::POST, "/events").json(&body)
}

async fn post(node: &Node, day: u64, ids: Range<u64>) {
    assert_eq!(ApiResponse::of(events(node, day, ids)).await.status, 200);
}

/// The usage on each of the first three days.
async fn usage(node: &Node, measure: &str) -> [u64; 3] {
    let path = format!("/items/asd/usage?from=2025-05-01&to=2025-05-04&step=day&measure={measure}");
    let answer = node.get(&path).await;
    assert_eq!(answer.json["exact"], true, "{}", answer.text);
    [0, 1, 2].map(|day| {
        answer.json["buckets"][day]["count"]
            .as_u64()
            .expect("a count")
    })
}

/// A copy of the fixture with events.
fn fixture() -> TempDir {
    let dir = TempDir::new().expect("made");
    let root = env!("CARGO_MANIFEST_DIR");
    let script = format!("cp -r '{root}'/tests/fixtures/events/* .; chmod -R go= .");
    shell(dir.path(), &script);
    dir
}

/// Starts a service that must answer as that of the fixture did.
async fn serve_fixture(data_dir: &Path) -> Node {
    let node = Node::start_in(data_dir, &["--partitions", "auto"]);
    assert_eq!(usage(&node, "distinct").await, [400, 300, 20]);
    assert_eq!(usage(&node, "new").await, [400, 100, 10]);
    assert_eq!(node.count("asd").await, 515);
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_backed_up_and_restored() {
    let dir = fixture();
    let dir = dir.path();
    assert_output(
        dir,
        "verify --data-dir folder",
        0,
        "1 tenant, 515 items: all counts agree",
    );
    let node = serve_fixture(&dir.join("folder")).await;
    let back_up = format!("backup --url {} --to new", node.url());
    assert_output(dir, &back_up, 0, ": 515 items of 1 tenant.");
    for (from, to) in [("new", "a"), ("whole.backup", "b")] {
        let restore = format!("restore --from {from} --data-dir {to}");
        assert_output(dir, &restore, 0, "Restored 515 items of 1 tenant to");
        serve_fixture(&dir.join(to)).await;
    }
}

/// Replicas that were restored with one epoch never exchange what only one of them has.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_service_with_one_more_event_of_a_known_id_is_another_history() {
    let dir = fixture();
    let restore = |to: &str| {
        let restore = format!("restore --from folder --data-dir {to}");
        assert_output(dir.path(), &restore, 0, "Restored 515 items");
        let (_, origin) = origin::of_dir(&dir.path().join(to)).expect("read");
        origin
            .and_then(|origin| origin.restored)
            .expect("restored")
            .epoch
    };
    let before = restore("a");
    assert_eq!(restore("b"), before);
    let mut node = serve_fixture(&dir.path().join("folder")).await;
    post(&node, 9, 0..1).await;
    node.kill();
    assert_ne!(restore("c"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_follow_their_ids_into_other_partitions() {
    let dir = fixture();
    for (from, into) in [("folder", "3"), ("3", "2")] {
        let divide = format!("repartition --data-dir {from} --into {into} --to {into}");
        assert_output(dir.path(), &divide, 0, "has all 515 items");
        let mut node = serve_fixture(&dir.path().join(into)).await;
        post(&node, 1, 0..400).await;
        assert_eq!(usage(&node, "distinct").await[0], 400);
        node.kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_restores_items_from_their_events() {
    let dir = fixture();
    let dir = dir.path();
    let run = dir.join("folder/run-0000000000000001");
    let mut bytes = fs::read(&run).expect("read");
    // The fourth block after the header has only ids.
    bytes[4 * 4096 + 20] ^= 1;
    fs::write(run, bytes).expect("written");
    assert_output(
        dir,
        "verify --data-dir folder",
        1,
        " of 500 items cannot be read",
    );
    let told = "from their events.\nnew has 515 items of 1 tenant; nothing is missing. Start";
    assert_output(dir, "salvage --data-dir folder --to new", 0, told);
    assert_output(dir, "verify --data-dir new", 0, "all counts agree");
    serve_fixture(&dir.join("new")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_events_survive_kills_with_their_ids() {
    const POSTS: u64 = 12;
    const IDS: u64 = 500;
    // A small memtable, so that runs are written between the kills.
    let flags = ["--memory-mb", "2"];
    let mut node = Node::start(&flags);
    node.post(&items("plain", 0, 1)).await;
    for day in 1..=3 {
        let ids = |at| (day * POSTS + at) * IDS..(day * POSTS + at + 1) * IDS;
        let mut posts = JoinSet::new();
        for at in 0..POSTS {
            let sent = events(&node, day, ids(at)).send();
            posts.spawn(async move {
                (
                    at,
                    sent.await.is_ok_and(|response| response.status() == 200),
                )
            });
        }
        let first = posts.join_next().await.expect("a post").expect("no panic");
        node.kill();
        assert!(first.1, "acknowledged");
        let others = posts.join_all().await;
        assert_output(
            node.data_dir(),
            "verify --data-dir .",
            0,
            "all counts agree",
        );
        node.kill_and_restart(&flags);
        let dated: u64 = usage(&node, "new").await.iter().sum();
        assert_eq!(dated, node.count("asd").await);
        for (at, _) in others
            .into_iter()
            .filter(|(_, is_acknowledged)| !is_acknowledged)
        {
            post(&node, day, ids(at)).await;
        }
    }
    assert_eq!(usage(&node, "distinct").await, [POSTS * IDS; 3]);
    assert_eq!(node.count("asd").await, 3 * POSTS * IDS);
}
