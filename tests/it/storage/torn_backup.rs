//! Erasures and reopenings while `backup` is between its partitions. The command repeats the
//! partitions that lack a mark, or that are from before a reopening.
//!
//! Invariant: each tenant of a backup is whole or erased.

use std::path::Path;

use reqwest::Method;
use tempfile::TempDir;

use super::backup::assert_output;
use crate::node::{ApiResponse, Node, headcount, items};
use headcount_testkit::process::Process;
use headcount_testkit::wait;

const TWO: [&str; 2] = ["--partitions", "2"];

async fn ask(node: &Node, method: Method, path: &str) {
    let answer = ApiResponse::of(node.request(method, path)).await;
    assert_eq!(answer.status, 200, "{path}: {}", answer.text);
}

/// Erases and reopens `asd`, and gives it 100 items from `first` on.
async fn start_over(node: &Node, first: u64) {
    ask(node, Method::DELETE, "/tenants/asd").await;
    ask(node, Method::POST, "/tenants/asd/reopen").await;
    assert_eq!(node.post(&items("asd", first, 100)).await.status, 200);
}

/// Adds so many items that each partition takes a second to back up.
async fn pad(node: &Node, tenant: &str) {
    for first in (0..150_000).step_by(50_000) {
        assert_eq!(node.post(&items(tenant, first, 50_000)).await.status, 200);
    }
}

/// A service with 10,000 items of `asd`, and a backup that is paused in its first partition.
async fn paused_backup(dir: &Path) -> (Node, Process) {
    let node = Node::start(&TWO);
    node.post(&items("asd", 0, 10_000)).await;
    pad(&node, "pad").await;
    let mut command = headcount();
    command.current_dir(dir);
    command.args([
        "backup",
        "--to",
        "all",
        "--rate",
        "1MiB",
        "--url",
        node.url(),
    ]);
    let backup = Process::start("backup", command, dir);
    wait::until_blocking("a run that is received", || {
        let mut files = std::fs::read_dir(dir.join("all/p0of2"))
            .map_err(drop)?
            .flatten();
        let is_there = files.any(|file| file.file_name().to_string_lossy().starts_with("run-"));
        is_there.ok_or(())
    });
    backup.pause();
    (node, backup)
}

fn finish(mut backup: Process) {
    backup.resume();
    assert!(backup.wait().success(), "{}", backup.log());
}

/// Restores the backup, which must have so many items, and counts those of `asd`.
async fn restored(dir: &Path, told: &str) -> u64 {
    let data = TempDir::new_in(dir).expect("made");
    let restore = format!("restore --from all --data-dir {}", data.path().display());
    assert!(!assert_output(dir, &restore, 0, told).contains("warning"));
    Node::start_in(data.path(), &TWO).count("asd").await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_during_a_backup_is_in_all_its_partitions() {
    let dir = TempDir::new().expect("made");
    let (node, backup) = paused_backup(dir.path()).await;
    ask(&node, Method::DELETE, "/tenants/asd").await;
    ask(&node, Method::POST, "/purge").await;
    finish(backup);
    assert_eq!(restored(dir.path(), "Restored 150000 items").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_never_mixes_data_from_before_and_after_a_reopening() {
    let dir = TempDir::new().expect("made");
    let (node, backup) = paused_backup(dir.path()).await;
    start_over(&node, 50_000).await;
    for from in ["all", "all/p0of2"] {
        let early = format!("restore --from {from} --data-dir early");
        assert_output(dir.path(), &early, 1, "a backup is being made there");
    }
    finish(backup);
    let told = "Later voids, erasures and reopenings are undone";
    assert_eq!(restored(dir.path(), told).await, 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_succeeds_under_a_stream_of_erasures() {
    let dir = TempDir::new().expect("made");
    let (node, mut backup) = paused_backup(dir.path()).await;
    backup.resume();
    let mut erased = 0;
    while backup.ended().is_none() {
        erased += 1;
        ask(&node, Method::DELETE, &format!("/tenants/t{erased}")).await;
    }
    finish(backup);
    assert_eq!(restored(dir.path(), "Restored 160000 items").await, 10_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_killed_before_its_partitions_fit_is_restored_only_on_request() {
    let dir = TempDir::new().expect("made");
    let (dir, torn) = (dir.path(), dir.path().join("all/.torn"));
    let (node, mut backup) = paused_backup(dir).await;
    start_over(&node, 50_000).await;
    // The repeat takes as long as the first pass.
    pad(&node, "more").await;
    backup.resume();
    wait::until_blocking("a repeat", || torn.exists().ok_or(()));
    backup.kill();
    let restore = "restore --from all --data-dir torn";
    let refusal = "was reopened while it ran";
    assert_output(dir, restore, 1, refusal);
    assert_output(dir, &format!("{restore} --accept-torn"), 0, "Restored");
    assert_output(dir, &format!("backup --to all --url {}", node.url()), 0, "");
    assert_eq!(restored(dir, "Restored 300100 items").await, 100);
}
