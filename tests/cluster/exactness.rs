//! What `"exact": true` promises across coordinators, and after queues have lost their last
//! batches.
//!
//! Invariant: an exact answer includes everything that any coordinator acknowledged before.

use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, Ran, items, run};
use crate::tcp_proxy::Forwarding;
use crate::wait;

const NAMES: [&str; 3] = ["c1", "c2", "c3"];
/// After this silence of the others, a coordinator reads without barriers.
const ALONE_AFTER: Duration = Duration::from_secs(7);
/// By then, a coordinator has usually seen that a majority holds its last batch.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
const COUNT: &str = "/items/asd/count";

#[tokio::test(flavor = "multi_thread")]
async fn a_default_read_includes_the_posts_of_a_coordinator_that_just_started() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2).patient()).await;
    cluster.coordinator(1).process.terminate();
    let stopped = Instant::now();
    while stopped.elapsed() < ALONE_AFTER {
        assert_eq!(cluster.exact_count(0, "asd", "").await, 0);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    cluster.coordinator(1).process.restart();
    for posted in 1..=30 {
        cluster.post_surely(1, &items("asd", posted, 1)).await;
        assert_eq!(cluster.exact_count(0, "asd", "").await, posted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_without_the_broker_counts_but_is_not_exact() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.coordinator(0).links.down();
    cluster.post_surely(1, &items("asd", 10, 5)).await;
    let answer = cluster.get(0, COUNT).await;
    assert_eq!(answer.json["exact"], false, "{}", answer.text);
    assert!(answer.json["count"].as_u64() >= Some(10), "{}", answer.text);

    cluster.coordinator(0).links.up();
    assert_eq!(cluster.exact_count(0, "asd", "").await, 15);
}

/// The counters hold 10 items, and their queues 100 more, which the last coordinator acknowledged.
async fn with_backlog(coordinators: usize) -> Cluster {
    let mut cluster = Cluster::start(Setup::new().coordinators(coordinators)).await;
    let last = coordinators - 1;
    cluster.post_surely(last, &items("asd", 0, 10)).await;
    for name in NAMES {
        cluster.counter_holds(name, 10).await;
    }
    for name in NAMES {
        cluster.counter(name).process.terminate();
    }
    cluster.post_surely(last, &items("asd", 10, 100)).await;
    cluster
}

fn purge_queues(cluster: &Cluster) {
    for name in NAMES {
        (cluster.vhost).purge_backlog(cluster.broker.node(0), &Cluster::queue(name));
    }
}

async fn assert_loss_is_reported(cluster: &mut Cluster) {
    for name in NAMES {
        cluster.counter(name).process.restart();
    }
    for name in NAMES {
        cluster.counter_holds(name, 10).await;
    }
    cluster.shows_nothing_exactly("asd", 3_000).await;
    let strong = format!("{COUNT}?consistency=strong&timeout_ms=3000");
    let answer = cluster.get(0, &strong).await;
    assert_ne!(answer.json["exact"], true, "{}", answer.text);
}

/// Every queue is purged of a coordinator's last batches, so no later sequence shows the hole.
#[tokio::test(flavor = "multi_thread")]
async fn a_purged_backlog_is_noticed_after_its_coordinator_has_restarted() {
    let mut cluster = with_backlog(1).await;
    cluster.coordinator(0).process.terminate();
    purge_queues(&cluster);
    cluster.coordinator(0).process.restart();
    assert_loss_is_reported(&mut cluster).await;

    cluster.accept_loss();
    assert_eq!(cluster.exact_count(0, "asd", "").await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purged_backlog_is_noticed_by_another_coordinator() {
    let mut cluster = with_backlog(2).await;
    for name in NAMES {
        let node = cluster.broker.node(0);
        let queue = format!("headcount.generation.{name}");
        wait::until("a sentinel beside the generation", async || {
            let ready = cluster.vhost.ready(node, &queue)?;
            (ready >= 2).ok_or(format!("{ready} messages"))
        })
        .await;
    }
    purge_queues(&cluster);
    assert_loss_is_reported(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_outlives_its_coordinator_is_no_loss() {
    let mut cluster = with_backlog(1).await;
    cluster.coordinator(0).process.terminate();
    cluster.coordinator(0).process.restart();
    let url = cluster.coordinator(0).process.url();
    let strong = format!("{url}{COUNT}?consistency=strong&timeout_ms=30000");
    // The read waits for the coordinator's startup, which needs the counters.
    let read = tokio::spawn(ApiResponse::of(cluster.http.get(strong)));
    for name in NAMES {
        cluster.counter(name).process.restart();
    }
    let answer = read.await.expect("no panic");
    assert_eq!(answer.json["count"], 110, "{}", answer.text);
    assert_eq!(answer.json["exact"], true, "{}", answer.text);
}

fn back_up(cluster: &mut Cluster, counter: &str) -> Ran {
    let url = cluster.counter(counter).process.url();
    let secret = cluster.secret();
    let to = cluster.data_dir("backup").display().to_string();
    let source = ["--url", &url, "--cluster-secret-file", &secret];
    run(&[&["backup", "--json", "--to", &to], &source[..]].concat())
}

/// The counter has a hole from its start until the post has come through its slow link.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_a_backlog_that_outlives_its_coordinator() {
    const ITEMS: u64 = 10_000;
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    cluster.counter("c1").process.terminate();
    cluster.post_surely(1, &items("asd", 0, ITEMS)).await;
    cluster.coordinator(1).process.terminate();
    let c1 = cluster.counter("c1");
    c1.links.flow(Forwarding::Pass, Forwarding::Slow);
    c1.process.restart();
    wait::until("a counter that knows of its backlog", async || {
        let c1 = &cluster.counters(0).await?["c1"];
        (c1["position"]["holes"] == 1 || c1["items"] == ITEMS).ok_or(c1.to_string())
    })
    .await;

    let ran = back_up(&mut cluster, "c1");
    let summary: serde_json::Value = serde_json::from_str(&ran.stdout).expect(&ran.stderr);
    assert_eq!(summary["items"], ITEMS, "{summary}");
}

/// A majority had the post, so no sentinel makes a hole.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_whose_backlog_was_purged_makes_no_backup_while_its_peers_are_down() {
    let mut cluster = Cluster::start(Setup::new()).await;
    cluster.counter("c1").process.terminate();
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    (cluster.vhost).purge_backlog(cluster.broker.node(0), &Cluster::queue("c1"));
    for name in ["c2", "c3"] {
        cluster.counter_holds(name, 10).await;
    }
    tokio::time::sleep(SETTLED_AFTER).await;
    for name in ["c2", "c3"] {
        cluster.counter(name).process.terminate();
    }
    cluster.counter("c1").process.restart();
    cluster.counter_holds("c1", 0).await;

    let refused = back_up(&mut cluster, "c1");
    assert!(refused.stderr.contains("may lack items"), "{refused:?}");
    assert!(!refused.status.success(), "{refused:?}");
}
