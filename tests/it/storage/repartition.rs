//! `headcount repartition`, `headcount placement`, and `headcount verify` of several partitions.
//!
//! Invariant: a divided directory has every item once, or it does not exist.

use std::fs;
use std::path::Path;

use crate::node::{Node, items, run};
use headcount_testkit::process::Ran;

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

fn repartition(from: &Path, into: &str, to: &Path) -> Ran {
    run(&[
        "repartition",
        "--data-dir",
        text(from),
        "--into",
        into,
        "--to",
        text(to),
    ])
}

fn checksum(ran: &Ran) -> &str {
    assert!(ran.status.success(), "{}{}", ran.stdout, ran.stderr);
    &ran.stdout.split_once("checksum ").expect("a checksum").1[..16]
}

#[tokio::test]
async fn a_killed_service_is_split_and_merged_with_every_item_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(&[]);
    node.post(&items("b", 0, 1)).await;
    let posted = node.post(&items("asd", 0, 1_000)).await;
    let after = format!(
        "/items/b/count?after={}",
        posted.json["token"].as_str().expect("a token")
    );
    for (round, into) in (1..).zip(["4", "3", "1"]) {
        node.kill();
        let to = dir.path().join(into);
        let divided = repartition(node.data_dir(), into, &to);
        let several = if into == "1" { node.data_dir() } else { &to };
        assert_eq!(
            checksum(&divided),
            checksum(&run(&["verify", "--data-dir", text(several)]))
        );
        node = Node::start_in(&to, &["--partitions", "auto"]);
        let read = node.get(&after).await;
        assert!(
            read.json["exact"] == true && read.json["count"] == 1,
            "{}",
            read.text
        );
        let again = node.post(&items("asd", 0, 1_000 + round)).await;
        assert_eq!(again.json["new"], 1);
        assert_eq!(node.count("asd").await, 1_000 + round);
    }
}

#[tokio::test]
async fn a_locked_service_stays_locked() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(&[]);
    node.terminate();
    run(&[
        "key",
        "add",
        "k",
        "--scope",
        "read",
        "--data-dir",
        text(node.data_dir()),
    ]);
    let to = dir.path().join("divided");
    checksum(&repartition(node.data_dir(), "2", &to));
    let divided = Node::start_in(&to, &["--partitions", "2"]);
    assert_eq!(divided.get("/items/asd/count").await.status, 401);
}

#[tokio::test]
async fn a_directory_that_may_lack_items_is_not_repartitioned() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(&["--partitions", "2"]);
    node.post(&items("asd", 0, 100)).await;
    let from = node.data_dir().to_owned();
    let refused = |to: &Path, why: &str| {
        let ran = repartition(&from, "3", to);
        assert!(
            !ran.status.success() && ran.stderr.contains(why),
            "{}",
            ran.stderr
        );
        assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 0);
    };
    let to = dir.path().join("divided");
    refused(&to, "in use");
    node.terminate();
    refused(&from, "exists");
    refused(&from.join("inner"), "inside of the old directory");
    let salvaged = run(&[
        "salvage",
        "--data-dir",
        text(&from.join("p1of2")),
        "--to",
        text(&to),
    ]);
    assert!(
        salvaged.stderr.contains("must keep its name"),
        "{}",
        salvaged.stderr
    );
    std::os::unix::fs::symlink("p1of2", from.join("link")).expect("linked");
    assert!(
        repartition(&from.join("link"), "3", &to)
            .stderr
            .contains("one of 2 partitions")
    );
    let rename = |old, new| fs::rename(from.join(old), from.join(new)).expect("renamed");
    rename("p1of2", "aside");
    refused(&to, "p1of2");
    assert!(!run(&["verify", "--data-dir", text(&from)]).status.success());
    rename("p0of2", "p1of2");
    rename("aside", "p0of2");
    refused(&to, "items of another partition");
    let verified = run(&["verify", "--data-dir", text(&from)]);
    assert!(!verified.status.success());
    assert!(
        verified.stdout.contains("belong to other partitions"),
        "{}",
        verified.stdout
    );
}

#[test]
fn a_plan_shows_the_share_that_a_change_copies() {
    let plan = "placement plan --add c5 --partitions 10 --replicas 2 --counters c1,c2,c3,c4";
    let shown = run(&plan.split(' ').collect::<Vec<_>>()).stdout;
    let end = "c1 4, c2 4, c3 4, c4 4, c5 4.\n+c5 copies 4 of 20 replicas (20 %).\n";
    assert!(shown.ends_with(end), "{shown}");
    assert_eq!(
        run(&["placement", "show", "--partitions", "4"])
            .status
            .code(),
        Some(2)
    );
}

#[test]
fn neighbours_hold_a_partition_if_the_placement_says_so() {
    let show = "placement show --json --placement neighbours --partitions 3 --replicas 2 \
                --counters a,b,c";
    let shown = run(&show.split(' ').collect::<Vec<_>>()).stdout;
    let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
    let replicas = shown["replicas"].as_array().expect("replicas").iter();
    let names: Vec<_> = replicas.map(|replica| &replica["name"]).collect();
    assert_eq!(names, ["a-p0", "b-p0", "b-p1", "c-p1", "a-p2", "c-p2"]);
}
