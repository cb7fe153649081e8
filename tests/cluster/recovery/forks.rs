//! A counter is restored from a backup that has more than its cluster, or less.
//!
//! Invariant: without `--adopt`, no backup changes the bill of a cluster, whatever it holds.

use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::json;
use tempfile::TempDir;

use super::harmful_history::{TWO_HISTORIES, backup, is_refused, restore, succeeds, text};
use crate::cluster::{Cluster, Setup};
use crate::kinds::{self, Change, bill};
use crate::node::{Node, client_builder, items, run};
use crate::small_disk::SmallDisk;
use crate::wait;

const COUNTERS: &str = "c1,c2";

fn pair() -> Setup {
    Setup::new().counters(&["c1", "c2"]).partitions(2, 2)
}

/// The backup of a staging copy of `original`, in which somebody has made a change.
async fn staged(original: &Path, change: &Change) -> TempDir {
    let dir = TempDir::new();
    let http = client_builder().build().expect("built");
    let dir = dir.expect("a directory");
    let to = text(dir.path());
    succeeds(&["restore", "--from", text(original), "--data-dir", to]);
    let staging = Node::start_in(dir.path(), &["--partitions", "2"]);
    change.make(&http, staging.url()).await;
    backup(staging.url(), &[])
}

fn restart_c1_from(cluster: &mut Cluster, backup: &Path) {
    cluster.destroy_disk("c1");
    restore(cluster, backup, "c1", COUNTERS);
    let process = &mut cluster.counter("c1").process;
    process.forget_log();
    process.restart();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_staging_copy_with_a_change_of_any_kind_needs_adopt() {
    let mut cluster = Cluster::start(pair()).await;
    let http = cluster.http.clone();
    let url = cluster.coordinator(0).process.url();
    kinds::post_base(&http, &url).await;
    let before = bill(&http, &url).await;
    let own = backup(&url, &["--cluster-secret-file", &cluster.secret()]);
    for change in kinds::changes() {
        eprintln!("staging has {}", change.name);
        restart_c1_from(&mut cluster, staged(own.path(), &change).await.path());
        is_refused(&mut cluster, "c1", &[TWO_HISTORIES]);
    }
    restart_c1_from(&mut cluster, own.path());
    assert_eq!(bill(&http, &url).await, before);

    let change = &kinds::changes()[0];
    cluster.counter("c1").process.command.arg("--adopt");
    restart_c1_from(&mut cluster, staged(own.path(), change).await.path());
    cluster.replicas_hold(101).await;
}

/// The only complete peer lacks a part of the backup, as it would of a fork.
#[tokio::test(flavor = "multi_thread")]
async fn the_own_backup_waits_for_a_peer_that_is_behind_and_undoes_no_change() {
    let Some(disk) = SmallDisk::mount(32) else {
        return;
    };
    let mut cluster = Cluster::prepare(pair());
    symlink(disk.path(), cluster.data_dir("c2")).expect("linked");
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    let http = cluster.http.clone();
    let url = cluster.coordinator(0).process.url();
    // An expiry reads its result, and the coordinator's startup read needs both replicas.
    cluster.exact_count(0, "nobody", "").await;
    disk.fill();
    let mut filler = 0;
    wait::until("replicas of c2 that take nothing", async || {
        cluster
            .post_surely(0, &items("filler", filler, 5_000))
            .await;
        filler += 5_000;
        let replicas = cluster.counters(0).await?;
        let stopped = replicas
            .values()
            .filter(|replica| replica["problem"].is_string());
        (stopped.count() == 2).ok_or(format!("{replicas:?}"))
    })
    .await;
    kinds::post_base(&http, &url).await;
    let from = cluster.counter("c1").process.url();
    let own = backup(&from, &["--cluster-secret-file", &cluster.secret()]);
    let changes = kinds::changes();
    let kept = changes
        .iter()
        .filter(|change| !change.name.starts_with("erased"));
    for change in kept {
        change.make(&http, &url).await;
    }
    restart_c1_from(&mut cluster, own.path());
    wait::until("a comparison that waits", async || {
        let log = cluster.counter("c1").process.log();
        log.contains("\"purpose\":\"barrier").ok_or(log)
    })
    .await;
    disk.free();
    cluster.replicas_hold(filler + 100).await;
    let expected = json!([100, 1, "1015", "2025-05-01T00:00:00Z"]);
    assert_eq!(json!(bill(&http, &url).await), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_from_mondays_backup_needs_adopt_for_tuesdays() {
    let node = Node::start(&["--partitions", "2"]);
    let change = &kinds::changes()[0];
    let mut cluster = Cluster::prepare(pair());
    kinds::post_base(&cluster.http, node.url()).await;
    let monday = backup(node.url(), &[]);
    change.make(&cluster.http, node.url()).await;
    let tuesday = backup(node.url(), &[]);
    for name in ["c1", "c2"] {
        restore(&cluster, monday.path(), name, COUNTERS);
    }
    cluster.start_counters();
    cluster.start_coordinators();
    cluster.replicas_hold(100).await;

    restart_c1_from(&mut cluster, tuesday.path());
    is_refused(&mut cluster, "c1", &[TWO_HISTORIES]);
    cluster.counter("c1").process.command.arg("--adopt");
    restart_c1_from(&mut cluster, tuesday.path());
    cluster.replicas_hold(101).await;
}

/// A later batch in the kept queue shows a hole, so the accepted loss puts the change into the
/// cluster's position.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_keeps_a_change_whose_loss_the_cluster_has_accepted() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"])).await;
    let http = cluster.http.clone();
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let flags = ["--cluster-secret-file", &secret];
    let back_up =
        |to: &Path| run(&[&["backup", "--url", &url, "--to", text(to)], &flags[..]].concat());
    kinds::post_base(&http, &url).await;
    let monday = backup(&url, &flags);
    let mut copies = Vec::new();
    // Each copy differs from the cluster in all changes so far, of which the first adds no key.
    let mut changes = kinds::changes();
    changes.sort_by_key(|change| change.name != "a correction");
    for change in &changes {
        change.make(&http, &url).await;
        copies.push(backup(&url, &flags));
    }
    cluster.destroy_disk("c1");
    cluster.post_surely(0, &items("later", 0, 500)).await;
    let dir = cluster.data_dir("c1");
    succeeds(&[
        "restore",
        "--from",
        text(monday.path()),
        "--data-dir",
        text(&dir),
        "--name",
        "c1",
    ]);
    cluster.counter("c1").process.restart();
    cluster.counter_holds("c1", 600).await;
    cluster.wait_for_state("c1", "incomplete").await;
    cluster.accept_loss();
    cluster.shows(0, "later", 500, "consistency=strong").await;
    for (change, copy) in changes.iter().zip(&copies) {
        let told = back_up(copy.path()).stderr;
        assert!(told.contains("keep this backup"), "{}: {told}", change.name);
    }
    let continued = back_up(monday.path());
    assert!(continued.status.success(), "{}", continued.stderr);
}
