//! Moves that a coordinator does not know of.
//!
//! Invariant: what such a coordinator acknowledges is in every later exact answer.

use std::os::unix::fs::symlink;

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, items, run};
use crate::operations::status::status;
use crate::small_disk::SmallDisk;
use crate::wait;

const BEFORE: &str = "c1,c2,c3,c4";
const AFTER: &str = "c1,c2,c3,c4,-c1";

/// Each counter has one replica.
fn setup() -> Setup {
    let counters = Vec::from_iter(BEFORE.split(','));
    Setup::new().counters(&counters).partitions(2, 2)
}

/// Restarts all counters without `c1`, and waits until its successor is complete. Returns the name
/// of the counter that has it.
async fn move_counters(cluster: &mut Cluster) -> &'static str {
    cluster.name_counters(AFTER);
    for name in BEFORE.split(',') {
        let process = &mut cluster.counter(name).process;
        process.terminate();
        process.restart();
        process.url();
    }
    let has_two = |name: &&str| {
        let entries = std::fs::read_dir(cluster.data_dir(name)).expect("listed");
        entries
            .flatten()
            .filter(|entry| entry.path().is_dir())
            .count()
            == 2
    };
    let new = BEFORE.split(',').find(has_two).expect("a successor");
    let process = &cluster.counter(new).process;
    wait::until("a complete successor", async || {
        let log = process.log();
        log.contains("snapshot ingested").ok_or(log)
    })
    .await;
    new
}

/// Waits until the running replicas other than `full` hold `all` items between them.
async fn others_hold(cluster: &mut Cluster, full: &str, all: u64) {
    wait::until("replicas that have read their queues", async || {
        let mut listed = cluster.counters(0).await?;
        listed.remove(full);
        let held: u64 = listed
            .values()
            .filter_map(|replica| replica["items"].as_u64())
            .sum();
        (held == all).ok_or(format!("{listed:?}"))
    })
    .await;
}

/// A coordinator misses a move. The only copy of its batch is in the queue of a full former
/// replica, because the older replica lost its disk and caught up from the new one.
#[tokio::test(flavor = "multi_thread")]
async fn the_unread_queue_of_a_leaving_replica_stays_and_is_waited_for() {
    let Some(disk) = SmallDisk::mount(16) else {
        return;
    };
    let mut cluster = Cluster::prepare(setup());
    symlink(disk.path(), cluster.data_dir("c1")).expect("linked");
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.post_surely(0, &items("asd", 0, 1_000)).await;
    let listed = cluster.replicas_hold(1_000).await;
    let mut names = listed.keys();
    let leaving = names.next().expect("the replica of c1");
    let old = names
        .find(|name| name[2..] == leaving[2..])
        .expect("its peer");
    cluster.coordinator(0).process.kill();
    let new = move_counters(&mut cluster).await;
    cluster.counter(new).process.kill();

    cluster.name_counters(BEFORE);
    cluster.coordinator(0).process.restart();
    disk.fill();
    let mut padded = 0;
    while !cluster.counters(0).await.expect("listed")[leaving]["problem"].is_string() {
        assert!(padded < 3_000_000, "the disk is larger than it should be");
        cluster.post_surely(0, &items("pad", padded, 10_000)).await;
        padded += 10_000;
    }
    cluster.post_surely(0, &items("asd", 1_000, 500)).await;
    // The old replica reads and acknowledges all, so that only the full one's queue has the items.
    others_hold(&mut cluster, leaving, 1_500 + padded).await;
    cluster.coordinator(0).process.kill();
    cluster.counter(&old[..2]).process.terminate();
    cluster.destroy_disk(&old[..2]);

    cluster.name_counters(AFTER);
    cluster.coordinator(0).process.restart();
    for name in [new, &old[..2]] {
        cluster.counter(name).process.restart();
    }
    let why = format!("the queue of {leaving}, which is leaving, may have batches");
    status(&mut cluster, &[&why, "answers exactly: NO"], false);
    for _ in 0..5 {
        let answer = cluster.get(0, "/items/asd/count?timeout_ms=1000").await;
        assert_ne!(answer.json["exact"], true, "{}", answer.text);
    }
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let to = cluster.data_dir("backup").display().to_string();
    let ran = run(&[
        "backup",
        "--url",
        &url,
        "--to",
        &to,
        "--cluster-secret-file",
        &secret,
    ]);
    assert!(
        !ran.status.success() && ran.stderr.contains(&why),
        "{}",
        ran.stderr
    );

    disk.free();
    cluster.shows(0, "asd", 1_500, "consistency=strong").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_was_paused_for_a_whole_move_acknowledges_nothing() {
    let mut cluster = Cluster::start(setup().coordinators(2)).await;
    let url = format!("{}/items", cluster.coordinator(1).process.url());
    cluster.coordinator(1).process.pause();
    // The pause itself is the fault: a former replica stops waiting after this time.
    let away = tokio::time::sleep(headcount_runtime::timers::Timers::USUAL.settled_min);
    move_counters(&mut cluster).await;
    cluster.coordinator(0).process.terminate();
    cluster.coordinator(0).process.restart();
    cluster.post_surely(0, &items("asd", 0, 50)).await;
    away.await;

    cluster.coordinator(1).process.resume();
    let posted = ApiResponse::try_of(cluster.http.post(url).json(&items("asd", 50, 50))).await;
    assert!(!posted.is_ok_and(|response| response.status == 200));
    let process = &mut cluster.coordinator(1).process;
    assert!(!process.wait().success());
    let why = "the counters of this cluster have changed";
    assert!(process.log().contains(why), "{}", process.log_tail());
    cluster.shows(0, "asd", 50, "").await;
}
