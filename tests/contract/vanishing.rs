//! Queues and exchanges that disappear between a check and the following declaration, and queues
//! that only seem to be missing.
//!
//! Invariant: no node creates a queue that it has found before. The counter of the queue learns of
//! the loss first.

use std::sync::Arc;
use std::time::Duration;

use headcount_log::{DeliveryError, StoreStatus};
use headcount_log_amqp::depths;
use headcount_testkit::tcp_proxy::TcpProxy;
use parking_lot::Mutex;

use crate::amqp::{Cluster, append, name, reports};
use crate::counter::Counter;
use crate::log::TEST_TIMEOUT;

/// The declaration that follows every check of a counter.
const STARTED: &str = "started.c1";
/// The first declaration that follows a check of a coordinator.
const ITEMS: &str = "items.0";

/// A cluster of `c1` and `c2`. Returns the store of `c1`, which has applied a batch and is stopped.
async fn with_history(cluster: &Cluster) -> Arc<Mutex<StoreStatus>> {
    let log = cluster.coordinator(&["c1", "c2"]);
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    append(&log, 1, 1).await;
    counter.takes(1).await;
    counter.stop().await
}

/// Restarts `c1`, and deletes its queue after it has looked for it. The relay holds what follows.
async fn with_queue_deleted_behind_a_look(cluster: &Cluster) -> (TcpProxy, Counter) {
    let store = with_history(cluster).await;
    let relay = cluster.relay();
    relay.hold_at(&cluster.declaration_of(STARTED));
    let counter = cluster.counter_by(&relay, "c1", store);
    relay.held().await;
    cluster.delete_queue("c1").await;
    (relay, counter)
}

/// Asserts that a counter with a reported loss consumes and is not complete.
async fn consumes_as_incomplete(counter: &mut Counter) {
    counter.consumes().await;
    assert!(!counter.store_status.lock().complete);
}

/// A counter restarts while the broker slowly deletes its queue.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_deleted_just_after_a_counter_checked_it_is_a_loss() {
    let cluster = Cluster::new();
    let (relay, mut counter) = with_queue_deleted_behind_a_look(&cluster).await;
    relay.up();
    counter.is_told_of_loss("counter c1").await;
    consumes_as_incomplete(&mut counter).await;
}

/// A coordinator recreates a deleted queue after the counter has looked for the marker `lost`.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_redeclared_just_after_a_counter_checked_it_is_a_loss() {
    let cluster = Cluster::new();
    let (relay, mut counter) = with_queue_deleted_behind_a_look(&cluster).await;
    let log = cluster.coordinator(&["c1", "c2"]);
    let appended = append(&log, 2, 1).await;
    relay.up();
    counter.is_told_of_loss("declared again").await;
    assert_eq!(counter.takes(1).await, [appended]);
}

/// No marker and no missing queue shows this loss, only the end of the consumer.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_an_operator_replaces_under_its_consumer_is_a_loss() {
    let cluster = Cluster::new();
    let store = with_history(&cluster).await;
    let relay = cluster.relay();
    let mut counter = cluster.counter_by(&relay, "c1", store);
    counter.consumes().await;
    relay.hold_at(&cluster.question_for("founding.c1"));
    cluster.delete_queue("c1").await;
    relay.held().await;
    cluster.create_queue("c1").await;
    relay.up();
    counter.is_told_of_loss("counter c1").await;
    consumes_as_incomplete(&mut counter).await;
}

/// The counter has just reported that its store is complete.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_deleted_during_a_first_start_is_a_loss() {
    let cluster = Cluster::new();
    let _log = cluster.coordinator(&["c1", "c2"]);
    let relay = cluster.relay();
    relay.hold_at(&cluster.declaration_of(STARTED));
    let mut counter = cluster.counter_by(&relay, "c1", Arc::default());
    counter.begins().await;
    relay.held().await;
    cluster.delete_queue("c1").await;
    relay.up();
    counter.is_told_of_loss("counter c1").await;
    consumes_as_incomplete(&mut counter).await;
}

/// Otherwise a crash before the marker is declared would look like a broker that was replaced.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_loss_a_store_keeps_a_placed_generation_only_once_it_has_started() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    cluster.delete_queue("c1").await;
    append(&log, 1, 2).await;
    let relay = cluster.relay();
    let store = Arc::default();
    relay.hold_at(&cluster.declaration_of(STARTED));
    let mut counter = cluster.counter_by(&relay, "c1", Arc::clone(&store));
    counter.is_told_of_loss("counter c1").await;
    // It waits for no other commit before the marker.
    relay.held().await;
    relay.up();
    consumes_as_incomplete(&mut counter).await;
    let kept = store.lock().generation;
    assert!(kept.is_some_and(|kept| kept.is_placed), "{kept:?}");
}

/// The only counter's queue is deleted before its first start. The counter consumes while
/// incomplete, and then loses its disk. It must not take itself for new.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_began_with_a_loss_is_told_of_the_next_one() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    cluster.delete_queue("c1").await;
    let appended = append(&log, 1, 2).await;
    let mut counter = cluster.counter("c1");
    counter.is_told_of_loss("declared again").await;
    assert_eq!(counter.takes(1).await, [appended]);
    assert!(cluster.has_marker("started.c1").await);
    counter.stop().await;
    let mut empty = cluster.counter("c1");
    empty.is_told_of_loss("its store is empty").await;
}

/// A counter consumes before it can renew its generation, and then loses its marker `started` and
/// its disk. The generation queue is deleted, so that it shows as little as before a first renewal.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_has_consumed_gets_no_second_first_start() {
    let cluster = Cluster::new();
    append(&cluster.coordinator(&["c1"]), 1, 1).await;
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    counter.takes(1).await;
    counter.stop().await;
    // Not after a second bootstrap either.
    cluster.delete_exchange("founded").await;
    append(&cluster.coordinator(&["c1"]), 2, 1).await;
    cluster.delete_exchange(STARTED).await;
    let channel = cluster.channel().await;
    let queue = cluster.generation_queue("c1");
    let deleted = channel.queue_delete(queue.into(), Default::default());
    deleted.await.expect("deleted");
    let mut empty = cluster.counter("c1");
    empty.is_told_of_loss("already in operation").await;
}

/// Earlier releases create a missing queue without a marker. The queue was found missing, so this
/// is a loss nevertheless.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_vanished_and_came_back_is_a_loss() {
    let cluster = Cluster::new();
    let (relay, mut counter) = with_queue_deleted_behind_a_look(&cluster).await;
    relay.hold_at(&cluster.question_for("founded"));
    relay.up();
    relay.held().await;
    cluster.create_queue("c1").await;
    relay.up();
    counter.is_told_of_loss("counter c1").await;
    consumes_as_incomplete(&mut counter).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_deleted_just_after_a_coordinator_checked_it_is_reported() {
    let cluster = Cluster::new();
    let store = with_history(&cluster).await;
    let relay = cluster.relay();
    relay.hold_at(&cluster.declaration_of(ITEMS));
    let log = cluster.coordinator_by(&relay, &["c1", "c2"]);
    relay.held().await;
    cluster.delete_queue("c1").await;
    relay.up();
    let appended = append(&log, 2, 1).await;
    reports(&log, |status| status.connected).await;
    assert!(cluster.has_marker("lost.c1").await);
    let mut counter = cluster.counter_over("c1", store);
    counter.is_told_of_loss("declared again").await;
    assert_eq!(counter.takes(1).await, [appended]);
}

/// A queue of a removed counter would grow forever.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_removed_just_after_its_check_creates_no_queue() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    let relay = cluster.relay();
    relay.hold_at(&cluster.declaration_of("started.c4"));
    let mut newcomer = cluster.counter_by(&relay, "c4", Arc::default());
    newcomer.is_told_of_loss("does not exist").await;
    tokio::select! {
        // Its store commits that a first generation is about to be placed.
        early = newcomer.next() => panic!("{early:?}"),
        () = relay.held() => {}
    }
    cluster.mark("removed.c4").await;
    relay.up();
    let refused = newcomer.next().await;
    assert!(
        matches!(&refused, Err(DeliveryError::Refused(why)) if why.contains("removed")),
        "{refused:?}"
    );
    let known = depths(cluster.options.clone(), &[name("c4")]).await;
    assert_eq!(known, Ok(vec![(name("c4"), None)]));
}

/// If a counter created the exchange, it would have a binding to the queue of that counter only,
/// and the broker would confirm what the other queues never get.
#[tokio::test(flavor = "multi_thread")]
async fn an_exchange_that_is_gone_is_left_to_the_coordinators() {
    let cluster = Cluster::new();
    let store = with_history(&cluster).await;
    let relay = cluster.relay();
    let log = cluster.coordinator_by(&relay, &["c1", "c2"]);
    append(&log, 2, 1).await;
    relay.down();
    cluster.delete_exchange("items.0").await;
    let mut counter = cluster.counter_over("c1", store);
    let early = tokio::time::timeout(Duration::from_secs(1), counter.consumes()).await;
    assert!(early.is_err(), "it declared the exchange");
    relay.up();
    // No post is necessary for that.
    counter.takes(1).await;
    append(&log, 2, 2).await;
    counter.takes(1).await;
    let queues = [(name("c1"), 0), (name("c2"), 3)];
    reports(&log, |status| status.depths == queues).await;
}

/// So does a copy of the broker's disk that was made during the bootstrap. Counters wait for the
/// marker at every connect.
#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_whose_marker_is_gone_is_done_again() {
    let cluster = Cluster::new();
    let store = with_history(&cluster).await;
    let log = cluster.coordinator(&["c1"]);
    append(&log, 2, 1).await;
    cluster.delete_exchange("founded").await;
    let mut counter = cluster.counter_over("c1", store);
    // No post is necessary for that.
    counter.takes(1).await;
    assert!(counter.store_status.lock().complete);
}

/// The broker answers "not found" nevertheless.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_cannot_be_reached_for_now_is_no_loss() {
    let cluster = Cluster::new();
    let store = with_history(&cluster).await;
    cluster.set_queue_state("c1", "crashed");
    let log = cluster.coordinator(&["c1", "c2"]);
    let mut counter = cluster.counter_over("c1", store);
    counter.stays_quiet(Duration::from_secs(1)).await;
    assert!(log.status().borrow().missing.is_empty());
    cluster.set_queue_state("c1", "live");
    let appended = append(&log, 2, 1).await;
    assert_eq!(counter.takes(1).await, [appended]);
    assert!(counter.store_status.lock().complete);
    assert!(!cluster.has_marker("lost.c1").await);
}

/// No node is told that its queue is not bound any more.
#[tokio::test(flavor = "multi_thread")]
async fn announcements_are_heard_again_after_their_exchange_was_deleted() {
    let cluster = Cluster::new();
    let (log, presence) = cluster.coordinator_that_hears(&["c1"]);
    append(&log, 1, 1).await;
    cluster.delete_exchange("presence").await;
    let _counter = cluster.counter("c2");
    let mut nodes = presence.nodes();
    let heard = nodes.wait_for(|nodes| {
        let mut announcements = nodes.values().map(|sighting| &sighting.announcement);
        announcements.any(|announcement| announcement.name == "c2")
    });
    let heard = tokio::time::timeout(TEST_TIMEOUT, heard).await;
    heard.expect("in time").expect("it listens");
}

/// The broker may be replaced while no connection exists: then its counters have not started there.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_without_a_connection_does_not_say_that_it_has_started() {
    let cluster = Cluster::new();
    let store = with_history(&cluster).await;
    let relay = cluster.relay();
    let mut counter = cluster.counter_by(&relay, "c1", store);
    counter.consumes().await;
    let mut status = counter.deliveries.status();
    assert_eq!(status.borrow().started, Some(true));
    relay.down();
    for expected in [None, Some(true)] {
        let known = status.wait_for(|status| status.started == expected);
        let known = tokio::time::timeout(TEST_TIMEOUT, known).await;
        known.expect("in time").expect("it goes on");
        relay.up();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_queue_is_not_declared_in_a_cluster_of_another_layout() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    cluster.mark("partitions").await;
    // Without the exchange, each check tries to declare before it reports.
    cluster.delete_exchange(ITEMS).await;
    cluster.delete_queue("c2").await;
    let status = reports(&log, |status| status.missing == [name("c2")]).await;
    assert_eq!(status.fatal, None);
    assert!(!cluster.has_marker("lost.c2").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_queues_are_checked_while_one_cannot_be_reached() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    reports(&log, |status| status.depths.len() == 2).await;
    cluster.set_queue_state("c1", "crashed");
    let status = reports(&log, |status| status.depths == [(name("c2"), 0)]).await;
    cluster.set_queue_state("c1", "live");
    assert!(status.missing.is_empty());
    assert!(!cluster.has_marker("lost.c1").await);
}
