//! `purge --readings` on a single node, with backups, repairs, earlier releases and a full disk.
//!
//! Invariant: after a purge no file has a voided or replaced text, and no answer differs.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::api::meters::{measures, post, reading};
use crate::api::reading_list::listed;
use crate::node::{ApiResponse, Node};
use crate::texts::texts_in;
use headcount_testkit::small_disk::SmallDisk;
use headcount_testkit::wait;

const TEXTS: [&str; 5] = ["KEPT-ID", "KEPT-USER", "OLD-USER", "VOID-ID", "VOID-USER"];
const KEPT: [&str; 2] = ["KEPT-ID", "KEPT-USER"];
const AUTO: [&str; 2] = ["--partitions", "auto"];
/// Enough readings of each kind for compressed columns, and for summaries in two partitions.
const EACH: u64 = 200;

fn readings(id: &str, user: &str, revision: u64) -> Value {
    Value::from_iter((0..EACH).map(|number| {
        let mut one = reading("a", number, 2, 1, &format!("{}-{user}", number % 9));
        one["id"] = json!(format!("{number}-{id}"));
        one["revision"] = json!(revision);
        one
    }))
}

async fn post_people(node: &Node) {
    for (id, user) in [
        ("KEPT-ID", "KEPT-USER"),
        ("renamed", "OLD-USER"),
        ("VOID-ID", "VOID-USER"),
    ] {
        post(node, "/readings", readings(id, user, 0)).await;
    }
}

/// The last void is for an id that was never posted.
async fn forget(node: &Node) {
    post(node, "/readings", readings("renamed", "alias", 1)).await;
    let voids = (0..=EACH).map(|number| json!({"tenant": "a", "id": format!("{number}-VOID-ID")}));
    post(node, "/readings/voids", voids.collect()).await;
}

async fn answers(node: &Node, tenant: &str) -> (Value, Vec<Value>) {
    (
        measures(node, tenant, "").await,
        listed(node, tenant, "").await,
    )
}

fn purge(node: &Node, code: i32, text: &str) -> String {
    let line = format!("purge --readings --url {}", node.url());
    assert_output(node.data_dir(), &line, code, text)
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_texts_are_in_no_file_and_no_later_backup() {
    let temporary = TempDir::new().expect("made");
    let dir = temporary.path();
    let mut node = Node::start_in(&dir.join("data"), &["--partitions", "2"]);
    let run =
        |line: &str, text| assert_output(dir, &format!("{line} --url {}", node.url()), 0, text);
    let found = |name| texts_in(&dir.join(name), &TEXTS);
    post_people(&node).await;
    run("backup --to old", "");
    forget(&node).await;
    run("backup --to old", "");
    run("purge", "may remain on disk");
    assert_eq!([found("data"), found("old")], [TEXTS; 2]);
    assert_output(dir, "restore --from old --data-dir restored", 0, "");
    assert_output(dir, "salvage --data-dir old --to salvaged", 0, "");

    let before = answers(&node, "a").await;
    purge(&node, 0, "voided readings");
    run("backup --to old", "");
    run("backup --to new", "");
    post_people(&node).await;
    assert_eq!(["data", "old", "new"].map(found), [KEPT; 3]);
    node.kill();
    for name in ["data", "restored", "salvaged"] {
        let mut node = Node::start_in(&dir.join(name), &AUTO);
        purge(&node, 0, "Purged");
        assert_eq!(found(name), KEPT, "{name}");
        assert_eq!(answers(&node, "a").await, before, "{name}");
        node.kill();
        assert_output(dir, &format!("verify --data-dir {name}"), 0, "agree");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_route_purges_the_journal() {
    let node = Node::start(&["--partitions", "1"]);
    let path = "/purge?readings=true";
    post_people(&node).await;
    forget(&node).await;
    assert_eq!(texts_in(node.data_dir(), &TEXTS), TEXTS);
    assert!(node.get(path).await.json["counters"][0]["problem"].is_string());
    let begin = |path| ApiResponse::of(node.request(reqwest::Method::POST, path));
    assert_eq!(begin("/purge?readings=maybe").await.status, 400);
    assert_eq!(begin(path).await.status, 200);
    let ended = wait::until("the end of the purge", async || {
        let ApiResponse { json, text, .. } = node.get(path).await;
        (json["running"] == false).then_some(json).ok_or(text)
    })
    .await;
    assert!(ended["counters"][0]["problem"].is_null(), "{ended}");
    assert_eq!(texts_in(node.data_dir(), &TEXTS), KEPT);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readings_of_an_earlier_release_are_purged() {
    let dir = TempDir::new().expect("made");
    let fixture = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/45cdcaf3/folder"
    );
    shell(
        dir.path(),
        &format!("cp -r '{fixture}' data; chmod -R go= ."),
    );
    let node = Node::start_in(&dir.path().join("data"), &AUTO);
    assert_eq!(texts_in(node.data_dir(), &["large"]), ["large"]);
    let large = listed(&node, "acme", "").await.into_iter();
    let large = large.filter(|entry| entry["dimensions"]["model"] == "large");
    let voids = large.map(|entry| json!({"tenant": "acme", "id": entry["id"]}));
    post(&node, "/readings/voids", voids.collect()).await;
    let before = answers(&node, "acme").await;
    purge(&node, 0, "Purged");
    assert_eq!(texts_in(node.data_dir(), &["large", "small"]), ["small"]);
    assert_eq!(answers(&node, "acme").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_names_the_space_that_it_lacks_while_posts_continue() {
    let Some(disk) = SmallDisk::mount(64) else {
        return;
    };
    let flags = ["--partitions", "1", "--memory-mb", "64"];
    let node = Node::start_in(&disk.path().join("data"), &flags);
    post_people(&node).await;
    purge(&node, 0, "Purged");
    forget(&node).await;
    disk.fill();
    disk.free_bytes(4 << 20);
    let refusal = purge(&node, 1, "it lacks about ");
    post(&node, "/readings", reading("b", 1, 2, 1, "small")).await;
    assert_eq!(texts_in(node.data_dir(), &TEXTS), TEXTS);
    assert_output(disk.path(), &format!("purge --url {}", node.url()), 0, "");

    let mut words = refusal.split(' ').skip_while(|word| *word != "about");
    let lacking: u64 = words.nth(1).expect("a word").parse().expect("a number");
    // The post since then becomes a small run.
    disk.free_bytes(lacking + (64 << 10));
    purge(&node, 0, "Purged");
    assert_eq!(texts_in(node.data_dir(), &TEXTS), KEPT);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_hides_the_id_of_a_voided_reading() {
    let dir = TempDir::new().expect("made");
    let audit = dir.path().join("audit").display().to_string();
    let node = Node::start(&["--audit-file", &audit]);
    let void = node.request(reqwest::Method::DELETE, "/items/a/readings/VOID-ID");
    assert_eq!(ApiResponse::of(void).await.status, 200);
    let found = texts_in(dir.path(), &["/readings/(hidden)", "VOID-ID"]);
    assert_eq!(found, ["/readings/(hidden)"]);
}
