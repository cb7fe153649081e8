//! A counter with a full disk, in a cluster whose other counters have room, and its way out.
//!
//! Invariant: the counter returns deliveries that it cannot store, answers queries, and has
//! everything once there is room. It delays no other node.

use std::os::unix::fs::symlink;

use reqwest::StatusCode;
use serde_json::Value;

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, items, run};
use crate::operations::alerts::Prometheus;
use crate::operations::status::status;
use crate::small_disk::SmallDisk;
use crate::wait;

/// Number of items in a post.
const POST_ITEMS: u64 = 10_000;

/// The `problem` that `/counters` reports for `c1`.
async fn problem_of_c1(cluster: &mut Cluster) -> Result<Option<String>, String> {
    let counters = cluster.counters(0).await?;
    let c1 = counters.get("c1").ok_or("it is not listed")?;
    Ok(c1["problem"].as_str().map(str::to_owned))
}

/// Posts new items and adds their number to `posted`.
async fn post(cluster: &mut Cluster, posted: &mut u64) {
    cluster
        .post_surely(0, &items("full", *posted, POST_ITEMS))
        .await;
    *posted += POST_ITEMS;
}

/// Posts until `c1` reports a problem, and returns it.
async fn post_until_c1_has_a_problem(cluster: &mut Cluster, posted: &mut u64) -> String {
    loop {
        post(cluster, posted).await;
        if let Some(problem) = problem_of_c1(cluster).await.expect("listed") {
            return problem;
        }
        assert!(*posted < 3_000_000, "the disk is larger than it should be");
    }
}

/// Waits until `c1` no longer consumes and its deliveries are back in its queue.
async fn c1_gives_back(cluster: &Cluster) {
    let queue = Cluster::queue("c1");
    wait::until("deliveries that are back in the queue", async || {
        let node = cluster.broker.node(0);
        let consumers = cluster.vhost.consumers(node, &queue)?;
        let ready = cluster.vhost.ready(node, &queue)?;
        if consumers == 0 && ready >= 3 {
            Ok(())
        } else {
            Err(format!("{consumers} consumers, {ready} messages"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_with_a_full_disk_requeues_batches_and_resumes_by_itself() {
    let Some(disk) = SmallDisk::mount(16) else {
        return;
    };
    let mut cluster = Cluster::prepare(Setup::new());
    let dir = disk.path().join("data");
    std::fs::create_dir(&dir).expect("made");
    symlink(&dir, cluster.data_dir("c1")).expect("linked");
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    disk.fill();
    let mut posted = 0;
    let problem = post_until_c1_has_a_problem(&mut cluster, &mut posted).await;
    assert!(problem.contains("no room"), "{problem}");
    status(&mut cluster, &["c1 problem: ", "no room"], false);
    let prometheus = Prometheus::watch(&mut cluster).await;
    let alerts = [
        "HeadcountDiskLow",
        "HeadcountStoreFull",
        "HeadcountCounterHalted",
    ];
    prometheus.fires(&alerts).await;
    drop(prometheus);
    let held = cluster.counters(0).await.expect("listed")["c1"]["items"].clone();

    // The other counters continue, and so do posts and reads.
    for _ in 0..3 {
        post(&mut cluster, &mut posted).await;
    }
    cluster.shows(0, "full", posted, "").await;
    cluster.shows(0, "full", posted, "consistency=strong").await;
    // The deliveries of `c1` are in its queue, and `c1` still runs.
    c1_gives_back(&cluster).await;
    let ready = format!("{}/readyz", cluster.counter("c1").process.url());
    let ready = ApiResponse::of(cluster.http.get(ready)).await;
    assert_eq!(ready.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(ready.text.contains("no room"), "{}", ready.text);
    let counters = cluster.counters(0).await.expect("listed");
    assert_eq!(counters["c1"]["items"], held, "it answers with what it has");
    assert_eq!(cluster.get(0, "/readyz").await.status, 200);

    disk.free();
    cluster.counter_holds("c1", posted).await;
    wait::until("a counter without a problem", async || {
        problem_of_c1(&mut cluster).await?.map_or(Ok(()), Err)
    })
    .await;
    cluster.wait_for_state("c1", "complete").await;
    let counters = cluster.counters(0).await.expect("listed");
    assert_eq!(counters["c1"]["reason"], Value::Null, "nothing was lost");
    assert_eq!(counters["c1"]["snapshots"], 0, "it all came by its queue");
    cluster.stop_and_verify(1, posted);
}

/// The procedure of docs/cluster/repairs.md.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_counter_starts_over_from_a_peer_that_has_erased() {
    let Some(disk) = SmallDisk::mount(16) else {
        return;
    };
    let mut cluster = Cluster::prepare(Setup::new());
    let dir = disk.path().join("data");
    std::fs::create_dir(&dir).expect("made");
    symlink(&dir, cluster.data_dir("c1")).expect("linked");
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("keep", 0, 100)).await;
    cluster.counter_holds("c1", 100).await;
    disk.fill();
    disk.free_bytes(3 << 20);
    let mut posted = 0;
    post_until_c1_has_a_problem(&mut cluster, &mut posted).await;
    cluster.post_surely(0, &items("keep", 100, 10)).await;

    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let to = cluster.data_dir("backup").display().to_string();
    let back_up = ["backup", "--url", &url, "--to", &to];
    let made = cluster.operate(&[&back_up[..], &["--cluster-secret-file", &secret]].concat());
    let all = format!("{} items", posted + 110);
    assert!(made.stdout.contains(&all), "{}", made.stdout);
    cluster.operate(&["void", "--tenant=keep", "--id=109", "--url", &url]);
    cluster.operate(&["erase", "full", "--yes", "--url", &url]);
    cluster.shows(0, "full", 0, "consistency=strong").await;
    let purge = run(&["purge", "--url", &url]);
    assert_eq!(purge.status.code(), Some(1));
    for told in ["c1 did not purge: it takes nothing", "only 2 of 3"] {
        assert!(purge.stderr.contains(told), "{}", purge.stderr);
    }

    cluster.counter("c1").process.terminate();
    std::fs::remove_dir_all(&dir).expect("removed");
    std::fs::create_dir(&dir).expect("made");
    let amqp_url = cluster.amqp_url();
    let remake = ["remake-queue", "--name", "c1", "--force", "--yes"];
    cluster.operate(&[&remake[..], &["--amqp-url", &amqp_url]].concat());
    cluster.counter("c1").process.restart();
    cluster.counter_holds("c1", 109).await;
    cluster.wait_until_complete().await;
    cluster.operate(&["purge", "--url", &url]);
    for name in ["c2", "c3"] {
        cluster.counter(name).process.kill();
    }
    cluster.post_surely(0, &items("keep", 0, 110)).await;
    cluster.shows(0, "keep", 109, "").await;
    cluster.shows(0, "full", 0, "").await;
}

/// The same procedure begins so if no counter has room.
#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_in_the_queue_of_the_only_counter_until_it_has_room() {
    let Some(disk) = SmallDisk::mount(24) else {
        return;
    };
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]));
    let dir = disk.path().join("data");
    std::fs::create_dir(&dir).expect("made");
    symlink(&dir, cluster.data_dir("c1")).expect("linked");
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("keep", 0, 100)).await;
    let url = cluster.coordinator(0).process.url();
    cluster.operate(&["void", "--tenant=keep", "--id=0", "--url", &url]);
    disk.fill();
    post_until_c1_has_a_problem(&mut cluster, &mut 0).await;
    let erased = ApiResponse::of(cluster.http.delete(format!("{url}/tenants/full"))).await;
    assert_eq!(erased.status, 200, "{}", erased.text);
    let read = cluster.get(0, "/items/full/count?timeout_ms=200").await;
    assert!(
        read.json["exact"] != true || read.json["count"] == 0,
        "{}",
        read.text
    );

    disk.free();
    cluster.counter_holds("c1", 99).await;
    cluster.operate(&["purge", "--url", &url]);
    cluster.shows(0, "full", 0, "consistency=strong").await;
}
