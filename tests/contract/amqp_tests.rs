//! The log over RabbitMQ: what a counter learns at its start, and what happens to lost queues.
//!
//! Invariant: every possible loss is reported, and every existing batch is delivered. Nothing
//! counts as complete that may not be.

use std::sync::Arc;
use std::time::Duration;

use headcount_log::{Delivered, Deliveries, Delivery, DeliveryError, StoreStatus, wire};
use headcount_log_amqp::{Poison, SkipOutcome, skip_poison};
use headcount_replication::{Mark, history_mark};
use lapin::BasicProperties;
use lapin::types::{AMQPValue, FieldTable};
use parking_lot::Mutex;

use crate::amqp::{Cluster, append, name, reports};
use crate::counter::Counter;
use crate::log::{TEST_TIMEOUT, batch};

#[tokio::test(flavor = "multi_thread")]
async fn batches_appended_before_any_counter_starts_reach_all_counters() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    let appended = append(&log, 1, 1).await;
    for text in ["c1", "c2"] {
        let mut counter = cluster.counter(text);
        counter.begins().await;
        assert_eq!(counter.takes(1).await, [Arc::clone(&appended)]);
        counter.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unacknowledged_batches_are_redelivered() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    append(&log, 1, 1).await;
    let first = counter.next().await.expect("it goes on").expect("batches");
    append(&log, 1, 2).await;
    let second = counter.next().await.expect("it goes on").expect("batches");
    assert_eq!(second.delivered, Delivered::Batches(vec![batch(1, 2)]));
    // Both were returned. This acknowledgement covers only the first.
    counter.deliveries.acknowledge(first.tag).await;
    let store = counter.stop().await;
    let mut again = cluster.counter_over("c1", store);
    assert_eq!(
        again.takes(1).await,
        [batch(1, 2)],
        "and nothing is said of a loss"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_disk_is_reported_to_the_counter() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    append(&log, 1, 1).await;
    counter.takes(1).await;
    counter.stop().await;
    let mut empty = cluster.counter("c1");
    empty.is_told_of_loss("its store is empty").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_counter_learns_that_it_is_incomplete() {
    let cluster = Cluster::new();
    let (log, _presence) = cluster.coordinator_that_hears(&["c1"]);
    append(&log, 1, 1).await;
    assert!(!log.status().borrow().reached.contains(&name("c4")));
    let mut newcomer = cluster.counter("c4");
    newcomer.is_told_of_loss("does not exist").await;
    newcomer.consumes().await;
    reports(&log, |status| status.reached.contains(&name("c4"))).await;
    let appended = append(&log, 1, 2).await;
    assert_eq!(newcomer.takes(1).await, [appended]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_deleted_under_its_counter_is_noticed() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    append(&log, 1, 1).await;
    counter.takes(1).await;
    cluster.delete_queue("c1").await;
    counter.is_told_of_loss("counter c1").await;
    counter.consumes().await;
    let appended = append(&log, 1, 2).await;
    assert_eq!(counter.takes(1).await, [appended]);
}

/// A coordinator recreates a deleted queue before its counter starts. The counter must not be
/// complete with a count of 0.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_redeclared_by_a_coordinator_is_reported_as_a_loss() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    cluster.delete_queue("c1").await;
    reports(&log, |status| status.missing == [name("c1")]).await;
    drop(log);
    let log = cluster.coordinator(&["c1"]);
    let appended = append(&log, 2, 1).await;
    assert!(cluster.has_marker("lost.c1").await);
    let mut counter = cluster.counter("c1");
    counter.is_told_of_loss("declared again").await;
    assert_eq!(counter.takes(1).await, [appended]);
    counter.consumes().await;
    assert!(!cluster.has_marker("lost.c1").await);
    let store = counter.stop().await;
    let mut counter = cluster.counter_over("c1", store);
    counter.consumes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returned_message_is_republished_after_redeclaring_its_queue() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    cluster.delete_queue("c1").await;
    let appended = append(&log, 1, 2).await;
    assert!(cluster.has_marker("lost.c1").await);
    let mut counter = cluster.counter("c1");
    counter.is_told_of_loss("declared again").await;
    assert_eq!(counter.takes(1).await, [appended]);
}

/// The broker is replaced, and a coordinator bootstraps it before any counter connects.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_broker_is_noticed_by_full_and_empty_stores() {
    let cluster = Cluster::new();
    let _log = cluster.coordinator(&["c1", "c2"]);
    let full = StoreStatus {
        holds_position: true,
        complete: true,
        ..StoreStatus::default()
    };
    let mut counter = cluster.counter_over("c1", Arc::new(Mutex::new(full)));
    counter.is_told_of_loss("never consumed from").await;
    counter.consumes().await;
    assert!(cluster.has_marker("replaced").await);
    let mut empty = cluster.counter("c2");
    empty
        .is_told_of_loss("did not come through this broker")
        .await;
}

/// The broker is replaced, and the empty counter starts before the full one has consumed.
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_counter_detects_a_loss_from_a_peer_with_data() {
    let cluster = Cluster::new();
    let full = StoreStatus {
        holds_position: true,
        complete: true,
        ..StoreStatus::default()
    };
    let mut counter = cluster.counter_over("c1", Arc::new(Mutex::new(full)));
    let mut empty = cluster.counter("c2");
    let _log = cluster.coordinator(&["c1", "c2"]);
    let (_, ()) = tokio::join!(
        counter.take(),
        empty.is_told_of_loss("counter c2 began empty")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_store_stays_complete() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    let adopted = StoreStatus {
        holds_position: true,
        complete: true,
        adopted: true,
        ..StoreStatus::default()
    };
    let mut counter = cluster.counter_over("c1", Arc::new(Mutex::new(adopted)));
    let marks = counter.takes(2).await;
    assert_eq!(*marks[0], history_mark(marks[1].id().epoch, Mark::Held));
    let appended = append(&log, 1, 1).await;
    assert_eq!(counter.takes(1).await, [appended]);
    let mut empty = cluster.counter("c2");
    empty
        .is_told_of_loss("did not come through this broker")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adopted_store_that_comes_late_makes_its_history_required() {
    let cluster = Cluster::new();
    let _log = cluster.coordinator(&["c1", "c2"]);
    let mut other = cluster.counter("c2");
    other.begins().await;
    other.consumes().await;
    let adopted = StoreStatus {
        holds_position: true,
        complete: true,
        adopted: true,
        ..StoreStatus::default()
    };
    let mut counter = cluster.counter_over("c1", Arc::new(Mutex::new(adopted)));
    let epoch = counter.takes(2).await[0].id().epoch;
    assert_eq!(
        *other.takes(1).await[0],
        history_mark(epoch, Mark::Required)
    );
    assert!(cluster.has_marker("replaced").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_another_partition_is_not_handed_over() {
    let cluster = Cluster::new();
    let _log = cluster.coordinator(&["c1"]);
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    let mut bytes = wire::encode(&batch(1, 1));
    // The partition follows the magic and the version. The checksum ends the batch.
    bytes[4] = 7;
    bytes.truncate(bytes.len() - 4);
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    cluster.publish(&bytes).await;
    let refused = counter.next().await;
    let Err(DeliveryError::Undecodable { detail, .. }) = &refused else {
        panic!("{refused:?}");
    };
    assert!(detail.contains("partition 7"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_batch_stops_the_consumer_and_stays_queued() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    cluster.publish(b"HCB\x63 from the future").await;
    let behind = append(&log, 1, 2).await;
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    counter.takes(1).await;
    let stopped = counter.next().await;
    assert!(
        matches!(&stopped, Err(DeliveryError::Undecodable { detail, .. }) if detail.contains("99")),
        "{stopped:?}"
    );
    assert_eq!(counter.next().await, stopped, "asked again, the same");
    leaves_two_messages(&cluster, &mut counter).await;
    let store = Arc::clone(&counter.store_status);
    let (asked, answers) = std::sync::mpsc::channel();
    let refuse = move |poison: &Poison| asked.send(poison.clone()).is_err();
    let left = skip_poison(cluster.options.clone(), &name("c1"), refuse).await;
    let poison = answers.recv().expect("asked");
    assert_eq!(left, Ok(SkipOutcome::Left(poison.clone())));
    cluster.is_idle_with("c1", 2).await;
    let skipped = skip_poison(cluster.options.clone(), &name("c1"), |_| true).await;
    assert_eq!(skipped, Ok(SkipOutcome::Skipped(poison)));
    cluster.is_idle_with("c1", 1).await;
    let again = skip_poison(cluster.options.clone(), &name("c1"), |_| true).await;
    assert_eq!(again, Ok(SkipOutcome::NothingToSkip));
    let mut counter = cluster.counter_over("c1", store);
    assert_eq!(counter.takes(1).await, [behind]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intact_batch_of_a_later_release_is_not_skipped() {
    let cluster = Cluster::new();
    append(&cluster.coordinator(&["c1"]), 1, 1).await;
    let mut batch = b"HCB\x63 from the future".to_vec();
    batch.extend(crc32fast::hash(&batch).to_le_bytes());
    cluster.publish(&batch).await;
    let refused = skip_poison(cluster.options.clone(), &name("c1"), |_| true).await;
    assert!(refused.is_err_and(|why| why.to_string().contains("upgrade this counter")));
    cluster.is_idle_with("c1", 2).await;
}

/// Ends the consuming of `c1`, which has stopped at a message, and waits until that message and the
/// batch behind it are back in the queue.
async fn leaves_two_messages(cluster: &Cluster, counter: &mut Counter) {
    // The counter still runs, but neither consumes nor reconnects.
    counter.deliveries.leave();
    assert_eq!(counter.next().await, Ok(None));
    let mut status = counter.deliveries.status();
    let ended = status.wait_for(|status| !status.connected && !status.consuming);
    let ended = tokio::time::timeout(TEST_TIMEOUT, ended).await;
    ended.expect("in time").expect("it says so before it ends");
    cluster.is_idle_with("c1", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_that_almost_fill_a_frame_do_not_block_a_queue() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    let mut headers = FieldTable::default();
    let long = "x".repeat(127 * 1024);
    headers.insert("trace".into(), AMQPValue::LongString(long.into()));
    let properties = BasicProperties::default().with_headers(headers);
    cluster.publish_with(b"of a stranger", properties).await;
    let behind = append(&log, 1, 1).await;
    let stopped = counter.next().await;
    let is_named = matches!(stopped, Err(DeliveryError::Undecodable { .. }));
    assert!(is_named, "{stopped:?}");
    leaves_two_messages(&cluster, &mut counter).await;
    let skipped = skip_poison(cluster.options.clone(), &name("c1"), |_| true).await;
    assert!(
        matches!(skipped, Ok(SkipOutcome::Skipped(_))),
        "{skipped:?}"
    );
    cluster.is_idle_with("c1", 1).await;
    let mut counter = cluster.counter_over("c1", counter.store_status);
    assert_eq!(counter.takes(1).await, [behind]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_knows_how_long_queues_are() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    append(&log, 1, 2).await;
    let expected = [(name("c1"), 2), (name("c2"), 2)];
    let status = reports(&log, |status| status.depths == expected).await;
    assert!(status.connected && !status.blocked && status.missing.is_empty());
}

/// A counter's host dies while its connection holds a delivery, and the counter restarts elsewhere.
/// The second consumer waits until the first is gone, or a barrier would overtake that delivery.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_has_one_consumer_at_a_time() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let mut first = cluster.counter("c1");
    first.begins().await;
    first.consumes().await;
    let store = Arc::clone(&first.store_status);
    let mut second = cluster.counter_over("c1", store);
    second.consumes().await;
    append(&log, 1, 1).await;
    assert!(matches!(
        first.next().await,
        Ok(Some(Delivery {
            delivered: Delivered::Batches(_),
            ..
        }))
    ));
    second.stays_quiet(Duration::from_millis(200)).await;
    first.stop().await;
    assert_eq!(second.takes(1).await, [batch(1, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_appends_once_the_cluster_is_founded() {
    let cluster = Cluster::new();
    let barriers = cluster.barriers_of("c1");
    let append_early = {
        let barriers = barriers.clone();
        tokio::spawn(async move { append(&barriers, 9, 1).await })
    };
    let mut counter = cluster.counter("c1");
    counter.stays_quiet(Duration::from_millis(300)).await;
    assert!(!append_early.is_finished());
    let _log = cluster.coordinator(&["c1"]);
    counter.begins().await;
    assert_eq!(
        counter.takes(1).await,
        [append_early.await.expect("joined")]
    );
}
