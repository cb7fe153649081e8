//! `expire` on a single node, with backups, repairs, repartitioning and a full disk.
//!
//! Invariant: an expired period is refused, no retry counts, and a finished expiry leaves no text.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::backup::{assert_output, shell};
use crate::api::meters::{post, reading};
use crate::api::reading_list::listed;
use crate::expiring::{HORIZON, KEPT, SUM, TEXTS, late_retries, old_and_kept, sum_paths};
use crate::node::Node;
use crate::texts::texts_in;
use headcount_testkit::small_disk::SmallDisk;

const SHOWN: &str = "Readings before 2025-06-01T00:00:00Z have expired.";

async fn filled(dir: &Path, partitions: &str) -> Node {
    let flags = ["--partitions", partitions, "--memory-mb", "64"];
    let node = Node::start_in(&dir.join("data"), &flags);
    post(&node, "/readings", old_and_kept()).await;
    node
}

fn start(dir: &Path, name: &str) -> Node {
    Node::start_in(&dir.join(name), &["--partitions", "auto"])
}

/// Runs a command beside the node's data directory.
#[track_caller]
fn run(node: &Node, command: &str, code: i32, text: &str) {
    let dir = node.data_dir().parent().expect("a parent");
    assert_output(dir, &format!("{command} --url {}", node.url()), code, text);
}

#[track_caller]
fn expire(node: &Node, code: i32, text: &str) {
    run(
        node,
        &format!("expire --before {HORIZON} --yes"),
        code,
        text,
    );
}

async fn assert_expired(node: &Node) {
    post(node, "/readings", late_retries()).await;
    let [kept, expired] = sum_paths();
    assert_eq!(node.get(&kept).await.json["total"], SUM);
    node.get(&expired).await.assert_problem(410, "expired");
    assert_eq!(node.get("/expire").await.json["expired_before"], HORIZON);
    assert_eq!(listed(node, "metered", "").await.len().to_string(), SUM);
}

async fn assert_purged(node: &Node) {
    assert_expired(node).await;
    assert_eq!(texts_in(node.data_dir(), &TEXTS), KEPT);
}

fn checksum(output: &str) -> &str {
    &output.split_once("checksum ").expect("a checksum").1[..16]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_copy_has_the_horizon_and_the_stubs() {
    let temporary = TempDir::new().expect("made");
    let dir = temporary.path();
    let mut node = filled(dir, "2").await;
    run(&node, "backup --to backup", 0, "");
    assert_eq!(texts_in(&dir.join("backup"), &TEXTS), TEXTS);
    expire(&node, 0, "");
    run(&node, "backup --to backup", 0, "");
    assert_eq!(texts_in(&dir.join("backup"), &TEXTS), KEPT);
    node.kill();
    let original = assert_output(dir, "verify --data-dir backup", 0, SHOWN);
    for (command, name) in [
        ("restore --from backup --data-dir", "restored"),
        ("restore --from data --data-dir", "copied"),
        ("salvage --data-dir backup --to", "salvaged"),
        ("repartition --data-dir data --into 3 --to", "divided"),
    ] {
        let output = assert_output(dir, &format!("{command} {name}"), 0, "");
        assert!(!output.contains("losses"), "{output}");
        assert_purged(&start(dir, name)).await;
        let copy = assert_output(dir, &format!("verify --data-dir {name}"), 0, SHOWN);
        assert_eq!(checksum(&copy), checksum(&original), "{name}");
        assert!(!copy.contains("only some"), "{copy}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_horizon_in_only_some_partitions_holds_and_is_completed() {
    let temporary = TempDir::new().expect("made");
    let dir = temporary.path();
    let node = filled(dir, "3").await;
    run(&node, "backup --to torn", 0, "");
    // The first partition has no horizon, and the last has an earlier one.
    for (before, partition) in [("2025-05-01T00:00:00Z", "p2of3"), (HORIZON, "p1of3")] {
        run(&node, &format!("expire --before {before} --yes"), 0, "");
        run(&node, "backup --to later", 0, "");
        shell(
            dir,
            &format!("rm -r torn/{partition}; cp -a later/{partition} torn"),
        );
    }
    assert_output(dir, "restore --from torn --data-dir mixed", 0, "");
    assert_output(
        dir,
        "verify --data-dir mixed",
        0,
        &format!("expire --before {HORIZON}"),
    );
    let whole = assert_output(dir, "verify --data-dir later", 0, SHOWN);
    for count in [1, 2] {
        let command = format!("repartition --data-dir mixed --into {count} --to in-{count}");
        assert_eq!(
            checksum(&assert_output(dir, &command, 0, SHOWN)),
            checksum(&whole)
        );
        let verified = assert_output(dir, &format!("verify --data-dir in-{count}"), 0, "");
        assert_eq!(verified.matches(SHOWN).count(), count, "{verified}");
        assert_purged(&start(dir, &format!("in-{count}"))).await;
    }
    let mixed = start(dir, "mixed");
    assert_expired(&mixed).await;
    let counters = mixed.get("/counters").await.json;
    for partition in 0..3 {
        assert_eq!(counters["counters"][partition]["expired_before"], HORIZON);
    }
    assert_eq!(texts_in(mixed.data_dir(), &TEXTS), TEXTS);
    expire(&mixed, 0, "");
    assert_purged(&mixed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_that_loses_the_key_of_the_horizon_still_refuses_old_periods() {
    let temporary = TempDir::new().expect("made");
    let dir = temporary.path();
    let mut node = filled(dir, "1").await;
    expire(&node, 0, "");
    node.terminate();
    for file in fs::read_dir(node.data_dir()).expect("listed").flatten() {
        if file.file_name().to_string_lossy().starts_with("run-") {
            let mut bytes = fs::read(file.path()).expect("read");
            let key = b"1748736000000";
            let at = bytes.windows(key.len()).position(|window| window == key);
            bytes[at.expect("the only run has the horizon")] ^= 1;
            fs::write(file.path(), bytes).expect("written");
        }
    }
    assert_output(dir, "verify --data-dir data", 1, "horizon");
    assert_output(
        dir,
        "salvage --data-dir data --to salvaged",
        0,
        "Repeat `headcount expire`",
    );
    assert_output(dir, "verify --data-dir salvaged", 0, SHOWN);
    let mut salvaged = start(dir, "salvaged");
    assert_expired(&salvaged).await;
    expire(&salvaged, 0, "");
    assert_purged(&salvaged).await;
    salvaged.kill();
    assert_output(dir, "verify --data-dir salvaged", 0, SHOWN);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiry_that_lacks_space_holds_and_is_finished_later() {
    let Some(disk) = SmallDisk::mount(64) else {
        return;
    };
    let mut node = filled(disk.path(), "1").await;
    disk.fill();
    disk.free_bytes(4 << 20);
    expire(&node, 1, "it lacks about ");
    assert_expired(&node).await;
    post(&node, "/readings", reading("late", 1, 2, 1, "small")).await;
    node.kill_and_restart(&["--partitions", "1", "--memory-mb", "64"]);
    node.get(&sum_paths()[1])
        .await
        .assert_problem(410, "expired");
    assert_eq!(texts_in(node.data_dir(), &TEXTS), TEXTS);

    disk.free();
    node.kill_and_restart(&["--partitions", "1"]);
    expire(&node, 0, "");
    assert_purged(&node).await;
    node.kill();
    assert_output(disk.path(), "verify --data-dir data", 0, SHOWN);
}
