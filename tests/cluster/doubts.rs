//! A cluster in everyday trouble: a missing counter, an alarm, a silent broker, a full queue.
//!
//! Invariant: a doubt makes a count inexact, never wrong by its own posts or slow, and `status`
//! names the cause. Reads leave nothing in the queue of a counter that is down.

use std::ffi::OsStr;
use std::time::{Duration, Instant};

use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, items};
use crate::operations::status::status;
use crate::tcp_proxy::Forwarding;
use crate::wait;

const COUNT: &str = "/items/asd/count";
/// Less than the default timeout, which a read that waits would use up.
const PROMPT_MAX: Duration = Duration::from_secs(4);

async fn assert_prompt_inexact_count(cluster: &mut Cluster, count: u64) {
    let began = Instant::now();
    let answer = cluster.get(0, COUNT).await;
    assert!(began.elapsed() < PROMPT_MAX, "{:?}", began.elapsed());
    assert_eq!(answer.json["count"], count, "{}", answer.text);
    assert_eq!(answer.json["exact"], false, "{}", answer.text);
}

/// Starts two of the three named counters, and waits until they count without the third.
async fn without_third_counter() -> Cluster {
    let mut cluster = Cluster::prepare(Setup::new().coordinators(1));
    cluster.start_coordinators();
    cluster.post_surely(0, &items("asd", 0, 5)).await;
    for name in ["c1", "c2"] {
        cluster.start_counter(name, &[]);
    }
    for name in ["c1", "c2"] {
        cluster.counter_holds(name, 5).await;
    }
    let named = ["answers exactly: NO", "a new cluster waits for c3"];
    status(&mut cluster, &named, false);
    cluster.post_surely(0, &items("asd", 5, 5)).await;
    wait::until("the count of both posts", async || {
        let answer = cluster.get(0, COUNT).await;
        (answer.json["count"] == 10).ok_or(answer.text)
    })
    .await;
    assert_prompt_inexact_count(&mut cluster, 10).await;
    cluster
}

/// A named counter may never start, so the others must count without it. It may also start late
/// with the items of a lost broker, so the others must not be complete.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_counts_before_its_last_counter_has_started() {
    let mut cluster = without_third_counter().await;
    // A counter that restarts meanwhile catches up from the others in the end.
    cluster.counter("c1").process.kill();
    cluster.counter("c1").process.restart();
    cluster.start_counter("c3", &[]);
    cluster.wait_until_complete().await;
    assert_eq!(cluster.exact_count(0, "asd", "").await, 10);
    status(&mut cluster, &["answers exactly: yes"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_is_exact_once_its_missing_counter_is_not_named() {
    let mut cluster = without_third_counter().await;
    let names = ["--counters", "c1,c2"].map(OsStr::new);
    cluster.replace_flag("coordinator-0", "--counters", &names);
    assert_eq!(cluster.exact_count(0, "asd", "").await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_leave_nothing_in_the_queue_of_a_counter_that_is_down() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    cluster.post_surely(1, &items("asd", 0, 5)).await;
    cluster.counter("c1").process.kill();
    status(&mut cluster, &["c1 reason"], false);
    let depth = |cluster: &Cluster| {
        let node = cluster.broker.node(0);
        let queue = Cluster::queue("c1");
        cluster.vhost.ready(node, &queue).expect("a queue")
    };
    let before = depth(&cluster);
    for consistency in ["consistency=session", "consistency=strong"] {
        for _ in 0..100 {
            assert_eq!(cluster.exact_count(0, "asd", consistency).await, 5);
        }
    }
    // The coordinators take up to a second to notice, and the broker to requeue deliveries.
    assert!(depth(&cluster) < before + 50, "{}", depth(&cluster));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_is_reported_without_posts_and_delays_no_count() {
    let mut cluster = Cluster::start(Setup::on(Broker::private())).await;
    cluster.post_surely(0, &items("asd", 0, 5)).await;
    assert_eq!(cluster.exact_count(0, "asd", "").await, 5);
    cluster.broker.node(0).memory_alarm(true);
    let alarm = "NO. The broker accepts no messages";
    let both = ["accepts posts", "answers exactly"].map(|what| format!("{what}: {alarm}"));
    status(&mut cluster, &[&both[0], &both[1]], false);
    inexact_in_the_end(&mut cluster).await;
    assert_prompt_inexact_count(&mut cluster, 5).await;

    cluster.broker.node(0).memory_alarm(false);
    status(&mut cluster, &["answers exactly: yes"], true);
}

/// A lone coordinator stays exact for a moment without the broker.
async fn inexact_in_the_end(cluster: &mut Cluster) {
    wait::until("an inexact count", async || {
        let answer = cluster.get(0, COUNT).await;
        (answer.json["exact"] == false).ok_or(answer.text)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_broker_is_reported_and_delays_no_count() {
    let mut cluster = Cluster::start(Setup::new().patient()).await;
    cluster.post_surely(0, &items("asd", 0, 5)).await;
    assert_eq!(cluster.exact_count(0, "asd", "").await, 5);
    let links = &cluster.coordinator(0).links;
    links.flow(Forwarding::Stall, Forwarding::Stall);
    let silent = "NO. The broker does not confirm messages";
    let both = ["accepts posts", "answers exactly"].map(|what| format!("{what}: {silent}"));
    status(&mut cluster, &[&both[0], &both[1]], false);
    assert_prompt_inexact_count(&mut cluster, 5).await;

    cluster.coordinator(0).links.up();
    status(&mut cluster, &["answers exactly: yes"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_batches_are_reported_without_reads_and_delay_no_count() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"])).await;
    cluster.post_surely(0, &items("asd", 0, 5)).await;
    cluster.counter_holds("c1", 5).await;
    cluster.counter("c1").process.terminate();
    cluster.post_surely(0, &items("asd", 5, 5)).await;
    (cluster.vhost).purge_backlog(cluster.broker.node(0), &Cluster::queue("c1"));
    cluster.counter("c1").process.restart();
    let lost = "answers exactly: NO. No counter has all acknowledged posts";
    status(&mut cluster, &[lost], false);
    assert_prompt_inexact_count(&mut cluster, 5).await;

    // A client that names a timeout gets all of it.
    let began = Instant::now();
    cluster.get(0, &format!("{COUNT}?timeout_ms=2000")).await;
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_is_not_ready_for_posts_that_would_wait() {
    let mut cluster = Cluster::start(Setup::new()).await;
    cluster.coordinator(0).process.terminate();
    let began = Instant::now();
    cluster.coordinator(0).process.restart();
    let url = cluster.coordinator(0).process.url() + "/readyz?for=writes";
    wait::until("readiness for writes", async || {
        let answer = ApiResponse::of(cluster.http.get(&url)).await;
        (answer.status == 200).ok_or(answer.text)
    })
    .await;
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_is_not_ready_while_it_holds_back_barriers() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    cluster.counter("c1").process.terminate();
    let began = Instant::now();
    cluster.counter("c1").process.restart();
    let url = cluster.counter("c1").process.url() + "/readyz";
    wait::until("a ready counter", async || {
        let answer = ApiResponse::of(cluster.http.get(&url)).await;
        (answer.status == 200).ok_or(answer.text)
    })
    .await;
    assert!(began.elapsed() >= Duration::from_millis(1_500));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_causes_no_errors_in_the_log_of_the_broker() {
    /// Longer than any node's interval between two checks of the broker.
    const WATCHED: Duration = Duration::from_secs(25);
    let mut cluster = Cluster::start(Setup::on(Broker::private()).coordinators(2)).await;
    status(&mut cluster, &["answers exactly: yes"], true);
    let errors = || {
        let log = cluster.broker.node(0).log();
        let last = log.lines().rfind(|line| line.contains("[error]"));
        last.map(str::to_owned)
    };
    // The broker writes its log with a delay.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let before = errors();
    tokio::time::sleep(WATCHED).await;
    assert_eq!(errors(), before);
}
