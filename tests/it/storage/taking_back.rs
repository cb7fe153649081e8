//! Voids and erased tenants through backups, `repartition`, `verify` and `salvage`. A backup has
//! the deletions that were acknowledged before it began, and a restore undoes later ones.
//!
//! Invariant: no tool brings an item back without a warning, and each reports the items that count.

use std::fs;
use std::path::Path;

use reqwest::Method;
use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::node::{ApiResponse, Node, items};
use headcount_store::origin;

/// A copy of the fixture with voids and marks.
fn fixture() -> TempDir {
    let dir = TempDir::new().expect("made");
    let root = env!("CARGO_MANIFEST_DIR");
    let script = format!("cp -r '{root}'/tests/fixtures/voids/* .; chmod -R go= .");
    shell(dir.path(), &script);
    dir
}

fn serve(data_dir: &Path) -> Node {
    Node::start_in(data_dir, &["--partitions", "auto"])
}

async fn ask(node: &Node, method: Method, path: &str) {
    let answer = ApiResponse::of(node.request(method, path)).await;
    assert_eq!(answer.status, 200, "{path}: {}", answer.text);
}

async fn assert_erased(node: &Node, tenant: &str) {
    assert_eq!(node.count(tenant).await, 0);
    assert_eq!(node.post(&items(tenant, 0, 1)).await.status, 422);
}

/// Starts a service that must answer as that of the fixture did, also after a retry.
async fn serve_fixture(data_dir: &Path) -> Node {
    let node = serve(data_dir);
    assert_eq!(node.post(&items("asd", 0, 510)).await.json["new"], 0);
    assert_eq!(node.count("asd").await, 390);
    assert_erased(&node, "gone").await;
    assert_erased(&node, "left").await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn voids_and_marks_are_backed_up_and_restored() {
    let dir = fixture();
    let dir = dir.path();
    let told = "1 tenant, 390 items: all counts agree\nNot counted: 120 voided ids, 2 erased";
    assert_output(dir, "verify --data-dir folder", 0, told);
    let restore = |from: &str| {
        let restore = format!("restore --from {from} --data-dir of-{from}");
        assert_output(dir, &restore, 0, "Restored 390 items of 1 tenant to");
        dir.join(format!("of-{from}"))
    };
    serve_fixture(&restore("whole.backup")).await;
    let node = serve_fixture(&restore("folder")).await;
    // The second backup replaces the first, which has more keys.
    for command in ["backup --to new", "purge", "backup --to new"] {
        assert_output(dir, &format!("{command} --url {}", node.url()), 0, "");
    }
    serve_fixture(&restore("new")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_smaller_store_replaces_the_backup_of_another_only_with_all_its_batches() {
    let dir = TempDir::new().expect("made");
    let dir = dir.path();
    let back_up = |node: &Node, code, told| {
        assert_output(
            dir,
            &format!("backup --url {} --to set", node.url()),
            code,
            told,
        );
    };
    let first = Node::start(&["--partitions", "2"]);
    for (tenant, to) in [("gone", "old"), ("asd", "new")] {
        first.post(&items(tenant, 0, 100)).await;
        back_up(&first, 0, "Backed up");
        assert_output(dir, &format!("restore --from set --data-dir {to}"), 0, "");
    }
    for (from, code, told) in [
        ("old", 1, "changes that the service lacks"),
        ("new", 0, ": 100 items"),
    ] {
        let node = serve(&dir.join(from));
        ask(&node, Method::DELETE, "/tenants/gone").await;
        assert_output(dir, &format!("purge --url {}", node.url()), 0, "");
        back_up(&node, code, told);
    }
}

/// Replicas that were restored with one epoch never exchange what only one of them has.
#[tokio::test(flavor = "multi_thread")]
async fn equally_many_but_different_keys_restore_under_another_epoch() {
    let dir = fixture();
    let restore = |to: &str| {
        let restore = format!("restore --from folder --data-dir {to}");
        assert_output(dir.path(), &restore, 0, "Restored");
        let (_, origin) = origin::of_dir(&dir.path().join(to)).expect("read");
        origin
            .and_then(|origin| origin.restored)
            .expect("restored")
            .epoch
    };
    let before = restore("a");
    assert_eq!(restore("b"), before);
    let mut node = serve(&dir.path().join("folder"));
    ask(&node, Method::POST, "/tenants/gone/reopen").await;
    assert_eq!(node.post(&items("gone", 0, 1)).await.json["new"], 1);
    node.kill();
    assert_ne!(restore("c"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn voids_follow_their_ids_and_a_mark_in_any_partition_reaches_all_new_ones() {
    let dir = fixture();
    let dir = dir.path();
    assert_output(
        dir,
        "repartition --data-dir folder --into 2 --to 2",
        0,
        "has all 390 items",
    );
    let mut node = serve_fixture(&dir.join("2")).await;
    node.post(&items("half", 0, 100)).await;
    node.kill();
    // As if the erasure had reached one partition only.
    shell(dir, "cp -a 2/p0of2 before");
    let mut node = serve(&dir.join("2"));
    ask(&node, Method::DELETE, "/tenants/half").await;
    node.kill();
    shell(dir, "rm -r 2/p0of2; mv before 2/p0of2");
    assert_output(
        dir,
        "repartition --data-dir 2 --into 3 --to 3",
        0,
        "has all 390 items",
    );
    let told = assert_output(dir, "verify --data-dir 3", 0, "intact: 390 items");
    assert_eq!(told.matches(", 3 erased tenants").count(), 3, "{told}");
    assert_erased(&serve_fixture(&dir.join("3")).await, "half").await;
    // A start completes it too.
    assert_erased(&serve_fixture(&dir.join("2")).await, "half").await;
}

#[test]
fn salvage_warns_that_lost_voids_bring_items_back() {
    const WARNING: &str = "their items then count again";
    let dir = fixture();
    let dir = dir.path();
    let told = assert_output(
        dir,
        "salvage --data-dir folder --to a",
        0,
        "a has 390 items",
    );
    assert!(!told.contains(WARNING), "{told}");
    // Its only block has the first mark and 100 voids.
    let run = dir.join("folder/run-0000000000000003");
    let mut bytes = fs::read(&run).expect("read");
    bytes[4096 + 20] ^= 1;
    fs::write(run, bytes).expect("written");
    assert_output(
        dir,
        "verify --data-dir folder",
        1,
        "101 keys, erasures among them",
    );
    assert_output(dir, "salvage --data-dir folder --to b", 0, WARNING);
    assert_output(
        dir,
        "verify --data-dir b",
        0,
        "2 tenants, 540 items: all counts agree",
    );
}
