//! The data directory of a running service is locked, moved, replaced, deleted, or copied and read.
//!
//! Invariant: nothing is acknowledged once the path no longer leads to the open directory, and no
//! process writes into a directory that it has not opened.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use reqwest::Method;

use crate::node::{ApiResponse, Node, headcount, items, run};
use headcount_testkit::Signal;

/// Posts an item of a tenant that no test reads, and returns whether it was acknowledged.
async fn is_acknowledged(node: &Node) -> bool {
    let request = node
        .request(Method::POST, "/items")
        .json(&items("late", 0, 1));
    match ApiResponse::try_of(request).await {
        Ok(answer) if answer.status == 200 => true,
        Ok(answer) => {
            assert_eq!(answer.status, 503, "{}", answer.text);
            false
        }
        Err(_) => false,
    }
}

/// Asserts that a node ends with an error, and that its log names the directory and the reason.
#[track_caller]
fn assert_stops(node: &mut Node) {
    assert_eq!(node.wait().code(), Some(1), "{}", node.log());
    let dir = node.data_dir().display().to_string();
    let log = node.log();
    let told = log
        .lines()
        .any(|line| line.contains(&dir) && line.contains("while this process had it open"));
    assert!(told, "{log}");
}

fn serve(dir: &Path) -> [String; 5] {
    let dir = dir.display().to_string();
    ["serve", "--listen", "127.0.0.1:0", "--data-dir", &dir].map(str::to_owned)
}

/// A running node with five items of the tenant `a`, and the parent of its data directory.
pub async fn node_with_items() -> (Node, tempfile::TempDir) {
    let parent = tempfile::tempdir().expect("a directory");
    let node = Node::start_in(&parent.path().join("data"), &[]);
    node.post(&items("a", 0, 5)).await;
    assert_eq!(node.count("a").await, 5);
    (node, parent)
}

#[tokio::test]
async fn a_removed_lock_lets_no_second_process_in() {
    let (mut node, _parent) = node_with_items().await;
    let data_dir = node.data_dir().to_owned();
    // The stopped process cannot notice the removal before the second one has tried to start.
    node.signal(Signal::STOP);
    fs::remove_file(data_dir.join("LOCK")).expect("removed");
    let args = serve(&data_dir);
    let refused = run(&args.each_ref().map(String::as_str));
    assert_eq!(refused.status.code(), Some(1));
    let told = refused.stderr;
    assert!(told.contains("is in use by another process"), "{told}");
    node.signal(Signal::CONT);
    assert!(!is_acknowledged(&node).await);
    assert_stops(&mut node);
    let node = Node::start_in(&data_dir, &[]);
    assert_eq!(node.count("a").await, 5);
}

/// An earlier release locks only `LOCK`, so it would start on this directory.
#[tokio::test]
async fn a_process_stops_when_its_lock_file_is_replaced() {
    let (mut node, _parent) = node_with_items().await;
    let lock = node.data_dir().join("LOCK");
    fs::rename(&lock, node.data_dir().join("LOCK.old")).expect("renamed");
    fs::write(&lock, b"").expect("written");
    assert!(!is_acknowledged(&node).await);
    assert_stops(&mut node);
}

#[tokio::test]
async fn a_directory_that_was_moved_away_leaves_the_next_one_alone() {
    let (mut node, parent) = node_with_items().await;
    let data_dir = node.data_dir().to_owned();
    let moved = parent.path().join("moved");
    // The process is asked to close its store when another directory is in its place.
    node.signal(Signal::STOP);
    fs::rename(&data_dir, &moved).expect("moved");
    let mut second = Node::start_in(&data_dir, &[]);
    second.post(&items("b", 0, 7)).await;
    let before = contents(&data_dir);
    node.signal(Signal::CONT);
    assert!(!is_acknowledged(&node).await);
    assert_stops(&mut node);
    assert_eq!(contents(&data_dir), before, "it wrote nothing here");
    second.post(&items("b", 7, 1)).await;
    second.kill_and_restart(&[]);
    assert_eq!(second.count("b").await, 8);
    assert_eq!(second.count("a").await, 0);
    let node = Node::start_in(&moved, &[]);
    assert_eq!(node.count("a").await, 5);
}

#[tokio::test]
async fn a_process_whose_directory_has_another_path_now_stops_by_itself() {
    for moved in ["a/b/data", "a/b", "a"] {
        let parent = tempfile::tempdir().expect("a directory");
        let mut node = Node::start_in(&parent.path().join("a/b/data"), &[]);
        fs::rename(parent.path().join(moved), parent.path().join("z")).expect("moved");
        assert_eq!(node.wait().code(), Some(1), "{moved}");
    }
}

#[tokio::test]
async fn nothing_is_acknowledged_once_the_directory_is_deleted() {
    let (mut node, _parent) = node_with_items().await;
    fs::remove_dir_all(node.data_dir()).expect("deleted");
    assert!(!is_acknowledged(&node).await);
    assert_stops(&mut node);
}

#[tokio::test]
async fn an_idle_process_stops_when_its_directory_is_deleted() {
    let (mut node, _parent) = node_with_items().await;
    fs::remove_dir_all(node.data_dir()).expect("deleted");
    assert_stops(&mut node);
}

#[tokio::test]
async fn nothing_is_acknowledged_once_the_journal_is_deleted() {
    for is_idle in [false, true] {
        let (mut node, _parent) = node_with_items().await;
        fs::remove_file(journal(node.data_dir())).expect("deleted");
        if !is_idle {
            assert!(!is_acknowledged(&node).await);
        }
        assert_stops(&mut node);
    }
}

/// Another process may use the directory by then.
#[tokio::test]
async fn nothing_is_written_after_the_directory_is_taken_over() {
    for harm in [
        "rm $d/LOCK",
        "cp -al $d $d.links; mv $d $d.moved; mv $d.links $d",
    ] {
        for is_told_to_end in [false, true] {
            let (mut node, _parent) = node_with_items().await;
            node.signal(Signal::STOP);
            shell(node.data_dir(), harm);
            let before = contents(node.data_dir());
            if is_told_to_end {
                node.signal(Signal::TERM);
            }
            node.signal(Signal::CONT);
            if !is_told_to_end {
                assert!(!is_acknowledged(&node).await, "{harm}");
            }
            assert_stops(&mut node);
            assert_eq!(contents(node.data_dir()), before, "{harm}");
        }
    }
}

/// Starts a node in a working directory, with `data_dir` relative to it.
fn start_from(working: &Path, data_dir: &str) -> Node {
    let mut command = headcount();
    command.current_dir(working);
    Node::start_with(command, Path::new(data_dir), &[])
}

/// The working directory may disappear, but not the directory to which the path led.
#[tokio::test]
async fn a_relative_path_is_resolved_once() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().canonicalize().expect("there");
    let working = path.join("working");
    fs::create_dir(&working).expect("made");
    let mut node = start_from(&working, "../data");
    fs::remove_dir(&working).expect("removed");
    assert!(is_acknowledged(&node).await);
    fs::rename(path.join("data"), path.join("moved")).expect("moved");
    assert!(!is_acknowledged(&node).await);
    assert_eq!(node.wait().code(), Some(1));
    let log = node.log();
    let told = format!(
        "{}: the directory, one of its parents",
        path.join("data").display()
    );
    assert!(log.contains(&told), "{log}");
}

/// The link is the last component of the path, or an earlier one.
#[tokio::test]
async fn a_retargeted_symlink_stops_the_process() {
    for (target, data_dir) in [("a/data", "link"), ("a", "link/data")] {
        let parent = tempfile::tempdir().expect("a directory");
        let link = parent.path().join("link");
        fs::create_dir_all(parent.path().join("a/data")).expect("made");
        fs::create_dir_all(parent.path().join("b/data")).expect("made");
        symlink(target, &link).expect("linked");
        let mut node = start_from(parent.path(), data_dir);
        assert!(is_acknowledged(&node).await);
        fs::remove_file(&link).expect("removed");
        symlink(target.replacen('a', "b", 1), &link).expect("linked");
        assert!(!is_acknowledged(&node).await, "{data_dir}");
        assert_eq!(node.wait().code(), Some(1), "{data_dir}");
    }
}

/// The checksum and the modification time of each file in a directory.
pub fn contents(dir: &Path) -> BTreeMap<PathBuf, (u32, SystemTime)> {
    fs::read_dir(dir)
        .expect("read")
        .map(|entry| {
            let path = entry.expect("an entry").path();
            let changed = fs::metadata(&path).and_then(|metadata| metadata.modified());
            let content = fs::read(&path).expect("read");
            (path, (crc32fast::hash(&content), changed.expect("a time")))
        })
        .collect()
}

fn journal(dir: &Path) -> PathBuf {
    fs::read_dir(dir)
        .expect("read")
        .map(|entry| entry.expect("an entry").path())
        .find(|path| path.display().to_string().contains("/journal-0"))
        .expect("a journal")
}

/// Runs a shell command, in which `$j` is the journal and `$d` the data directory.
fn shell(dir: &Path, command: &str) {
    let done = std::process::Command::new("sh")
        .args(["-ec", command])
        .env("j", journal(dir))
        .env("d", dir)
        .status();
    assert!(done.expect("ran").success(), "{command}");
}

/// In each case the open file still has a name, and in two cases the journal's name leads to
/// another file.
#[tokio::test]
async fn nothing_is_acknowledged_once_the_journals_name_leads_elsewhere() {
    for harm in [
        "mv $j $d.journal",
        "mv $j $j.bak",
        "mv $j $d.journal; cp $d.journal $j",
        "cp -al $d $d.backup; cp $j $j.x; mv $j.x $j",
    ] {
        let (mut node, _parent) = node_with_items().await;
        node.signal(Signal::STOP);
        shell(node.data_dir(), harm);
        node.signal(Signal::CONT);
        assert!(!is_acknowledged(&node).await, "{harm}");
        assert_stops(&mut node);
    }
}
