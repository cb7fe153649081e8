//! The log over RabbitMQ: once an append returns, the queue of each named counter has a copy.
//!
//! Invariant: this holds whatever exchanges and bindings exist, and their absence is not reported
//! as a loss.

use std::sync::Arc;
use std::time::Duration;

use headcount_log::Delivered;
use headcount_log_amqp::{AmqpLog, depths};

use crate::amqp::{Cluster, append, name, reports};
use crate::counter::Counter;
use crate::log::batch;

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_not_bound_gets_its_copy() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    cluster.unbind("c2").await;
    append(&log, 1, 2).await;
    for text in ["c1", "c2"] {
        let mut counter = cluster.counter(text);
        counter.begins().await;
        assert_eq!(counter.takes(2).await, [batch(1, 1), batch(1, 2)]);
        counter.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_missing_queue_withholds_the_acknowledgement() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    cluster.delete_queue("c2").await;
    let appended = append(&log, 1, 2).await;
    assert!(
        cluster.has_marker("lost.c2").await,
        "it waited for the word of the loss"
    );
    let mut counter = cluster.counter("c2");
    counter.is_told_of_loss("declared again").await;
    assert_eq!(counter.takes(1).await, [Arc::clone(&appended)]);
    let mut other = cluster.counter("c1");
    other.begins().await;
    // The attempt that was returned for the other queue left a copy here.
    let mut taken = Vec::new();
    while !taken.contains(&appended) {
        match other.take().await {
            Delivered::Batches(batches) => taken.extend(batches),
            told => panic!("{told:?}"),
        }
    }
    assert_eq!(taken[..2], [batch(1, 1), appended]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_exchange_each_named_counter_has_its_copy() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    cluster.delete_exchange("items.0").await;
    append(&log, 1, 2).await;
    for text in ["c1", "c2"] {
        let mut counter = cluster.counter(text);
        counter.begins().await;
        assert_eq!(counter.takes(2).await, [batch(1, 1), batch(1, 2)]);
    }
}

/// The node that finds a queue missing declares the marker. By then the counter may be consuming
/// from the new queue.
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_marker_reaches_a_counter_that_is_already_consuming() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    cluster.delete_queue("c1").await;
    let first = append(&log, 1, 2).await;
    let mut counter = cluster.counter("c1");
    counter.is_told_of_loss("declared again").await;
    counter.consumes().await;
    assert_eq!(counter.takes(1).await, [first]);
    cluster.mark("lost.c1").await;
    counter.is_told_of_loss("declared again").await;
    counter.consumes().await;
    assert!(!cluster.has_marker("lost.c1").await);
    let second = append(&log, 1, 3).await;
    assert_eq!(
        counter.take().await,
        Delivered::Batches(vec![Arc::clone(&second)])
    );
}

/// Starts the counter `c4`, which nobody named, and waits until the coordinator publishes to it.
async fn joins(cluster: &Cluster, log: &AmqpLog) -> Counter {
    let mut newcomer = cluster.counter("c4");
    newcomer.is_told_of_loss("does not exist").await;
    newcomer.consumes().await;
    reports(log, |status| status.reached.contains(&name("c4"))).await;
    newcomer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_fell_silent_is_reached_until_it_is_removed() {
    let cluster = Cluster::new();
    let (log, _presence) = cluster.coordinator_that_hears(&["c1"]);
    joins(&cluster, &log).await.stop().await;
    append(&log, 1, 1).await;
    reports(&log, |status| status.depths.contains(&(name("c4"), 1))).await;
    cluster.mark("removed.c4").await;
    cluster.delete_queue("c4").await;
    append(&log, 1, 2).await;
    reports(&log, |status| !status.reached.contains(&name("c4"))).await;
}

/// A partition has moved away from `c4`. Nobody has heard of `c4` since the coordinator started,
/// and the first batch is published only after several looks at the queues.
#[tokio::test(flavor = "multi_thread")]
async fn a_silent_counter_that_others_replaced_gets_every_batch() {
    let cluster = Cluster::new();
    let before = cluster.coordinator(&["c1", "c4"]);
    append(&before, 1, 1).await;
    cluster.is_idle_with("c4", 1).await;
    let options = cluster.options.clone();
    let log = cluster.coordinator_after(options, &["c1"], &["c4", "never-was"]);
    reports(&log, |status| status.depths.contains(&(name("c4"), 1))).await;
    tokio::time::sleep(3 * cluster.options.depth_interval).await;
    append(&log, 2, 1).await;
    let reached = [name("c1"), name("c4")].into();
    reports(&log, |status| status.reached == reached).await;
    cluster.is_idle_with("c4", 2).await;
}

/// The coordinator still remembers the counter's announcements when the broker loses its disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_lost_everything_does_not_bring_a_removed_counter_back() {
    let cluster = Cluster::new();
    let (log, _presence) = cluster.coordinator_that_hears(&["c1"]);
    joins(&cluster, &log).await.stop().await;
    cluster.mark("removed.c4").await;
    cluster.delete_queue("c4").await;
    reports(&log, |status| status.removed.contains_key(&name("c4"))).await;
    cluster.delete_exchange("removed.c4").await;
    cluster.delete_exchange("founded").await;
    cluster.disconnect();
    append(&log, 1, 1).await;
    while !cluster.has_marker("founded").await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    append(&log, 1, 2).await;
    let known = depths(cluster.options.clone(), &[name("c4")]).await;
    assert_eq!(known, Ok(vec![(name("c4"), None)]));
    // A new counter may have its name.
    joins(&cluster, &log).await;
}

/// A careful operator gives the user no permission for `amq.gen-…` or any other `amq.*`, except for
/// the default exchange.
#[tokio::test(flavor = "multi_thread")]
async fn minimal_broker_permissions_suffice() {
    let cluster = Cluster::new();
    cluster.restrict();
    let (log, presence) = cluster.coordinator_that_hears(&["c1"]);
    append(&log, 1, 1).await;
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    assert_eq!(counter.takes(1).await, [batch(1, 1)]);
    let mut nodes = presence.nodes();
    let heard = nodes.wait_for(|nodes| nodes.len() == 2);
    let heard = tokio::time::timeout(crate::log::TEST_TIMEOUT, heard).await;
    assert!(heard.is_ok(), "both hear each other");
}
