//! Generation queues, which show whether an older copy of the broker or of a store was restored.
//!
//! Invariant: every mismatch is reported as a loss, and an interrupted renewal is not a mismatch.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headcount_log::{Delivered, Deliveries, Delivery, StoreStatus, wire};
use headcount_log_amqp::{AmqpLog, QueueType, remove_counter};
use headcount_replication::{Batch, BatchId, Epoch, KeptGeneration};
use lapin::options::{
    BasicGetOptions, BasicNackOptions, BasicPublishOptions, QueueDeclareOptions,
    QueueDeleteOptions, QueuePurgeOptions,
};
use lapin::types::FieldTable;
use lapin::{BasicProperties, Channel};
use parking_lot::Mutex;

use crate::amqp::{Cluster, append, name};
use crate::counter::Counter;
use crate::log::TEST_TIMEOUT;
use headcount_testkit::wait;

pub type Store = Arc<Mutex<StoreStatus>>;

/// Longer than the time in which a mismatch is checked repeatedly.
pub const LOOKED: Duration = Duration::from_secs(4);

/// The store of a counter that has applied a batch, has renewed its generation, and is stopped.
pub async fn with_history(cluster: &Cluster, log: &AmqpLog) -> Store {
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    append(log, 1, 1).await;
    counter.takes(1).await;
    renewed(cluster, &mut counter).await;
    counter.stop().await
}

/// Waits until the queue contains only the generation that the store remembers.
async fn renewed(cluster: &Cluster, counter: &mut Counter) {
    renewed_among(cluster, counter, 1).await;
}

/// Waits until the store's generation is one of at most `messages_max` messages in the queue.
async fn renewed_among(cluster: &Cluster, counter: &mut Counter, messages_max: usize) {
    counter.consumes().await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let messages = messages(cluster).await;
        let kept = counter.store_status.lock().generation;
        let is_queued = |kept| messages.iter().any(|message| holds(message, kept));
        let placed = kept.filter(|kept| kept.is_placed);
        if messages.len() <= messages_max && placed.is_some_and(is_queued) {
            return;
        }
        assert!(Instant::now() < deadline, "{kept:?} in {messages:?}");
        counter.stays_quiet(Duration::from_millis(50)).await;
    }
}

fn holds(message: &[u8], kept: KeptGeneration) -> bool {
    let generation = kept.generation.0;
    message
        .windows(generation.len())
        .any(|window| window == generation)
}

/// The messages in the generation queue of `c1`. No other client can read them at the same time.
async fn messages(cluster: &Cluster) -> Vec<Vec<u8>> {
    let channel = locked(cluster).await;
    let queue = cluster.generation_queue("c1");
    let mut messages = Vec::new();
    loop {
        let options = BasicGetOptions { no_ack: false };
        let got = channel.basic_get(queue.as_str().into(), options).await;
        match got.expect("a queue") {
            Some(message) => messages.push(message.data.clone()),
            None => break,
        }
    }
    let all = BasicNackOptions {
        multiple: true,
        requeue: true,
    };
    if !messages.is_empty() {
        channel.basic_nack(0, all).await.expect("given back");
    }
    let unlocked = channel.queue_delete(lock(cluster).into(), QueueDeleteOptions::default());
    unlocked.await.expect("unlocked");
    messages
}

/// The name of the queue that locks the generation queue.
fn lock(cluster: &Cluster) -> String {
    format!("{}.generation-lock.c1", cluster.options.prefix)
}

/// A channel whose connection has the lock.
async fn locked(cluster: &Cluster) -> Channel {
    loop {
        let channel = cluster.channel().await;
        let exclusive = QueueDeclareOptions::exclusive();
        let lock = lock(cluster).into();
        let locked = channel.queue_declare(lock, exclusive, FieldTable::default());
        if locked.await.is_ok() {
            return channel;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Removes all messages, as after an import of exported definitions.
async fn forget_messages(cluster: &Cluster) {
    let queue = cluster.generation_queue("c1");
    let channel = cluster.channel().await;
    let purged = channel.queue_purge(queue.into(), QueuePurgeOptions::default());
    purged.await.expect("purged");
}

async fn put(cluster: &Cluster, message: &[u8]) {
    let channel = cluster.channel().await;
    let confirms = channel.confirm_select(Default::default());
    confirms.await.expect("confirms");
    let queue = cluster.generation_queue("c1");
    let options = BasicPublishOptions::default();
    let properties = BasicProperties::default().with_delivery_mode(2);
    let published = channel.basic_publish("".into(), queue.into(), options, message, properties);
    let published = published.await.expect("published");
    published.await.expect("confirmed");
}

fn copy(store: &Store) -> Store {
    Arc::new(Mutex::new(*store.lock()))
}

/// Starts a counter over `store` and asserts that no loss is reported.
async fn goes_on(cluster: &Cluster, log: &AmqpLog, store: &Store, sequence: u64) {
    let mut counter = cluster.counter_over("c1", Arc::clone(store));
    counter.consumes().await;
    let appended = append(log, 1, sequence).await;
    assert_eq!(counter.takes(1).await, [appended], "and no word of a loss");
    assert!(counter.store_status.lock().complete);
    renewed(cluster, &mut counter).await;
    counter.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_restored_from_definitions_is_noticed() {
    for queue_type in [QueueType::Quorum, QueueType::Classic] {
        restored_from_definitions(queue_type).await;
    }
}

async fn restored_from_definitions(queue_type: QueueType) {
    let mut cluster = Cluster::new();
    cluster.options.queue_type = queue_type;
    let log = cluster.coordinator(&["c1", "c2"]);
    let store = with_history(&cluster, &log).await;
    goes_on(&cluster, &log, &store, 2).await;
    forget_messages(&cluster).await;
    let mut counter = cluster.counter_over("c1", store);
    counter.is_told_of_loss("exported definitions").await;
    renewed(&cluster, &mut counter).await;
    assert!(
        cluster.has_marker("replaced").await,
        "for those who can't know"
    );
    let store = counter.stop().await;
    store.lock().complete = true;
    goes_on(&cluster, &log, &store, 3).await;
}

/// A counter that never ran has no generation that could be missing.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_never_ran_notices_a_broker_restored_from_definitions() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    assert_eq!(cluster.generations("c1").await, Some(1));
    forget_messages(&cluster).await;
    let mut counter = cluster.counter("c1");
    counter.is_told_of_loss("exported definitions").await;
}

/// The broker loses its disk, and a running coordinator bootstraps the cluster again, before `c1`
/// ever ran.
#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_bootstraps_again_reports_a_replaced_broker() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    assert!(!cluster.has_marker("replaced").await);
    let channel = cluster.channel().await;
    for marker in ["founded", "founding.c1"] {
        cluster.delete_exchange(marker).await;
    }
    let queue = cluster.generation_queue("c1");
    let deleted = channel.queue_delete(queue.into(), QueueDeleteOptions::default());
    deleted.await.expect("deleted");
    cluster.delete_queue("c1").await;
    append(&log, 1, 2).await;
    assert!(cluster.has_marker("founded").await);
    let mut counter = cluster.counter("c1");
    counter
        .is_told_of_loss("did not come through this broker")
        .await;
}

/// The data directory was copied while the counter was stopped, and restored after the counter had
/// run again.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_store_is_noticed_even_after_a_short_run() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let older = copy(&store);
    let mut counter = cluster.counter_over("c1", store);
    append(&log, 1, 2).await;
    // The counter acknowledges a batch and ends at once.
    counter.takes(1).await;
    counter.stop().await;
    let mut counter = cluster.counter_over("c1", older);
    counter.is_told_of_loss("an older copy").await;
    renewed(&cluster, &mut counter).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_broker_is_noticed() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let older = messages(&cluster).await;
    goes_on(&cluster, &log, &store, 2).await;
    forget_messages(&cluster).await;
    put(&cluster, &older[0]).await;
    let mut counter = cluster.counter_over("c1", store);
    counter.is_told_of_loss("an older copy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_generation_queue_is_reported_and_recreated() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let queue = cluster.generation_queue("c1");
    let channel = cluster.channel().await;
    let deleted = channel.queue_delete(queue.into(), QueueDeleteOptions::default());
    deleted.await.expect("deleted");
    let mut counter = cluster.counter_over("c1", store);
    counter.is_told_of_loss("no generation queue").await;
    renewed(&cluster, &mut counter).await;
}

/// The next generation event, neither stored nor acknowledged.
async fn next_generation(counter: &mut Counter) -> Delivery {
    let next = tokio::time::timeout(TEST_TIMEOUT, counter.deliveries.next()).await;
    let next = next
        .expect("in time")
        .expect("it goes on")
        .expect("an event");
    assert!(
        matches!(next.delivered, Delivered::Generation(_)),
        "{next:?}"
    );
    next
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_renewal_is_no_loss() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    // The first generation, which replaces the message of the bootstrap.
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    next_generation(&mut counter).await;
    let store = Arc::clone(&counter.store_status);
    drop(counter);
    goes_on(&cluster, &log, &store, 1).await;
    // The broker has the new generation, and the store does not.
    let mut counter = cluster.counter_over("c1", Arc::clone(&store));
    next_generation(&mut counter).await;
    drop(counter);
    goes_on(&cluster, &log, &store, 2).await;
    // Both have the new generation, and the broker still has the old one.
    let mut counter = cluster.counter_over("c1", Arc::clone(&store));
    let Delivered::Generation(kept) = next_generation(&mut counter).await.delivered else {
        unreachable!("just looked at");
    };
    store.lock().generation = Some(kept);
    drop(counter);
    wait::until("two messages", async || {
        match cluster.generations("c1").await {
            Some(2) => Ok(()),
            seen => Err(seen),
        }
    })
    .await;
    goes_on(&cluster, &log, &store, 3).await;
}

/// A cluster of an earlier release has no generation queues.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_upgrade_is_no_loss() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    store.lock().generation = None;
    let queue = cluster.generation_queue("c1");
    let channel = cluster.channel().await;
    let deleted = channel.queue_delete(queue.into(), QueueDeleteOptions::default());
    deleted.await.expect("deleted");
    // The counter is about to place its first generation.
    let mut counter = cluster.counter_over("c1", Arc::clone(&store));
    let announced = next_generation(&mut counter).await;
    drop(counter);
    // The same, but the store remembers it.
    let mut counter = cluster.counter_over("c1", Arc::clone(&store));
    let Delivered::Generation(kept) = next_generation(&mut counter).await.delivered else {
        unreachable!("just looked at");
    };
    assert!(!kept.is_placed);
    assert_ne!(announced.delivered, Delivered::Generation(kept));
    store.lock().generation = Some(kept);
    drop(counter);
    // The queue exists and is empty.
    let relay = cluster.relay();
    relay.hold_at(&cluster.declaration_of("started.c1"));
    let mut counter = cluster.counter_by(&relay, "c1", Arc::clone(&store));
    tokio::select! {
        () = relay.held() => {}
        early = counter.next() => panic!("{early:?}"),
    }
    assert_eq!(cluster.generations("c1").await, Some(0));
    relay.cut();
    drop(counter);
    goes_on(&cluster, &log, &store, 2).await;
}

/// The host of a counter failed while the counter read the messages, and the broker has not noticed
/// it.
#[tokio::test(flavor = "multi_thread")]
async fn a_generation_held_by_a_hung_connection_is_no_loss() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let hanging = locked(&cluster).await;
    let queue = cluster.generation_queue("c1");
    let held = hanging.basic_get(queue.into(), BasicGetOptions { no_ack: false });
    assert!(held.await.expect("a queue").is_some());
    let mut counter = cluster.counter_over("c1", Arc::clone(&store));
    counter.stays_quiet(LOOKED).await;
    assert!(!counter.deliveries.status().borrow().consuming);
    drop(hanging);
    counter.consumes().await;
    assert!(counter.store_status.lock().complete);
    counter.stop().await;
    goes_on(&cluster, &log, &store, 2).await;
}

/// Another client, such as an operator or a connection that is about to end, holds the messages
/// briefly.
#[tokio::test(flavor = "multi_thread")]
async fn a_generation_held_briefly_by_another_client_is_no_loss() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let looking = cluster.channel().await;
    let queue = cluster.generation_queue("c1");
    let held = looking.basic_get(queue.into(), BasicGetOptions { no_ack: false });
    assert!(held.await.expect("a queue").is_some());
    let mut counter = cluster.counter_over("c1", Arc::clone(&store));
    counter.stays_quiet(Duration::from_millis(500)).await;
    drop(looking);
    counter.consumes().await;
    assert!(counter.store_status.lock().complete);
}

/// Without any generation, a broker node with only imported definitions would look like the
/// cluster.
#[tokio::test(flavor = "multi_thread")]
async fn the_counter_with_the_last_generation_is_not_removed() {
    let cluster = Cluster::new();
    append(&cluster.coordinator(&["c1", "c2"]), 1, 1).await;
    forget_messages(&cluster).await;
    let refused = remove_counter(cluster.options.clone(), &name("c2"), &|_| None).await;
    let why = refused.expect_err("the last one").to_string();
    assert!(why.contains("run the command again"), "{why}");
    assert!(!cluster.has_marker("removed.c2").await);
    put(&cluster, b"as if renewed").await;
    let removed = remove_counter(cluster.options.clone(), &name("c2"), &|_| None).await;
    assert_eq!(removed, Ok(Some(1)));
}

/// Each incarnation of a coordinator leaves some for a counter that is down.
#[tokio::test(flavor = "multi_thread")]
async fn more_sentinels_than_a_reader_takes_do_not_end_renewals() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let before = store.lock().generation;
    let channel = cluster.channel().await;
    let queue = cluster.generation_queue("c1");
    let sentinel = |sequence| {
        let epoch = Epoch(7);
        wire::encode(&Batch::sentinel(BatchId { epoch, sequence }))
    };
    channel.confirm_select(<_>::default()).await.expect("on");
    for sequence in 1..=1_100 {
        let options = BasicPublishOptions::default();
        let bytes = sentinel(sequence);
        let to = queue.as_str().into();
        let published = channel.basic_publish("".into(), to, options, &bytes, <_>::default());
        published.await.expect("published");
    }
    channel.wait_for_confirms().await.expect("confirmed");

    let mut counter = cluster.counter_over("c1", Arc::clone(&store));
    let deadline = Instant::now() + TEST_TIMEOUT;
    while store.lock().generation == before {
        assert!(Instant::now() < deadline, "the generation stays");
        counter.stays_quiet(Duration::from_millis(50)).await;
    }
    // The last sentinel stays while its batches are expected. A quorum queue may also requeue
    // others, whose acks were still pending when the reader left. The next renewal removes those.
    renewed_among(&cluster, &mut counter, 999).await;
}
