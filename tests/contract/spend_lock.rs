//! The spend lock on a real broker, with the documented permissions.
//!
//! Invariant: the broker never confirms the lock to two processes.

use std::sync::Arc;

use headcount_log_amqp::{AmqpOptions, Announcement, Presence, Role, SpendLock};
use headcount_testkit::wait;
use lapin::BasicProperties;
use lapin::options::{BasicGetOptions, QueueDeclareOptions};
use lapin::types::FieldTable;

use crate::amqp::Cluster;
use crate::broker::refusal;

const QUEUE: &str = "headcount.spend-lock";

fn announce(options: &AmqpOptions, life: u64) -> Presence {
    let own = move || Announcement {
        role: Role::Coordinator,
        life,
        spend_lock_version: SpendLock::VERSION,
        ..Announcement::default()
    };
    Presence::start(options.clone(), life.to_string(), Arc::new(own))
}

async fn until(what: &str, is_met: impl Fn() -> bool) {
    wait::until(what, async || is_met().ok_or_else(String::new)).await;
}

async fn take(lock: &SpendLock) -> u64 {
    wait::until("the lock", async || {
        lock.request();
        lock.confirm().await.ok_or_else(String::new)
    })
    .await
}

/// The number of batons, or the refusal of the declaration.
async fn declare(cluster: &Cluster, options: QueueDeclareOptions) -> Result<u32, String> {
    let connection = cluster.connection().await;
    let channel = connection.create_channel().await.expect("a channel");
    let declared = channel.queue_declare(QUEUE.into(), options, FieldTable::default());
    let batons = declared.await.map(|queue| queue.message_count());
    batons.map_err(|error| refusal(Err(error)))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_spend_lock_is_taken_on_request_announced_and_handed_over() {
    let cluster = Cluster::new();
    cluster.restrict();
    let nodes = [1, 2].map(|life| announce(&cluster.options, life));
    let [first, second] = nodes.each_ref().map(SpendLock::start);
    until("both nodes", || nodes[1].nodes().borrow().len() == 2).await;
    let unused = declare(&cluster, QueueDeclareOptions::default().passive()).await;
    assert!(unused.unwrap_err().contains("404"));

    let tenure = take(&first).await;
    second.request();
    until("the holder", || {
        second.other_holder().is_some_and(|node| node.life == 1)
    })
    .await;
    let exclusively = declare(&cluster, QueueDeclareOptions::exclusive()).await;
    assert!(exclusively.unwrap_err().contains("405"));
    assert_eq!(
        (first.confirm().await, second.confirm().await),
        (Some(tenure), None)
    );

    first.release().await;
    take(&second).await;
    assert_eq!(first.confirm().await, None);
    until("the end of the claim", || second.other_holder().is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenure_ends_with_its_connection_or_any_foreign_change_of_the_queue() {
    let cluster = Cluster::new();
    let node = announce(&cluster.options, 1);
    let lock = SpendLock::start(&node);
    let first = take(&lock).await;
    cluster.disconnect();
    until("the loss", || lock.tenure() != Some(first)).await;

    let connection = cluster.connection().await;
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(Default::default()).await.unwrap();
    // A foreign baton alone changes the count. With a foreign get, only the batons differ.
    for also_gets in [false, true] {
        let tenure = take(&lock).await;
        let options = Default::default();
        let properties = BasicProperties::default();
        let sent = channel.basic_publish("".into(), QUEUE.into(), options, b"x", properties);
        sent.await.unwrap().await.unwrap();
        if also_gets {
            let no_ack = BasicGetOptions { no_ack: true };
            channel.basic_get(QUEUE.into(), no_ack).await.unwrap();
        }
        assert_ne!(lock.confirm().await, Some(tenure));
    }
}
