//! The spend lock on a real broker, with the documented permissions.
//!
//! Invariant: the broker never confirms the lock to two processes.

use std::sync::Arc;

use headcount_log_amqp::{AmqpOptions, Announcement, Presence, Role, SpendLock};
use headcount_testkit::wait;
use lapin::options::QueueDeclareOptions;
use lapin::types::FieldTable;

use crate::amqp::Cluster;
use crate::broker::refusal;

fn announce(options: &AmqpOptions, life: u64, holds_spend_lock: bool) -> Presence {
    let own = move || Announcement {
        role: Role::Coordinator,
        life,
        holds_spend_lock,
        ..Announcement::default()
    };
    Presence::start(options.clone(), life.to_string(), Arc::new(own))
}

async fn until(what: &str, is_met: impl Fn() -> bool) {
    wait::until(what, async || {
        is_met().then_some(()).ok_or_else(String::new)
    })
    .await;
}

async fn take(lock: &SpendLock) -> u64 {
    wait::until("the lock", async || {
        lock.request();
        lock.confirm().await.ok_or_else(String::new)
    })
    .await
}

/// The answer to a confirmation on a connection that does not own the queue.
async fn confirm_elsewhere(cluster: &Cluster) -> String {
    let connection = cluster.connection().await;
    let channel = connection.create_channel().await.expect("a channel");
    let passive = QueueDeclareOptions::default().passive();
    let declared = channel.queue_declare(
        "headcount.spend-lock".into(),
        passive,
        FieldTable::default(),
    );
    refusal(declared.await.map(drop))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_spend_lock_is_taken_on_request_announced_and_handed_over() {
    let cluster = Cluster::new();
    cluster.restrict();
    let nodes = [1, 2].map(|life| announce(&cluster.options, life, false));
    let [first, second] = nodes.each_ref().map(SpendLock::start);
    until("both nodes", || nodes[1].nodes().borrow().len() == 2).await;
    assert!(confirm_elsewhere(&cluster).await.contains("404"));

    let tenure = take(&first).await;
    second.request();
    until("the holder", || {
        second.other_holder().is_some_and(|node| node.life == 1)
    })
    .await;
    assert!(confirm_elsewhere(&cluster).await.contains("405"));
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
async fn the_spend_lock_is_lost_with_its_connection_or_to_a_rival() {
    let cluster = Cluster::new();
    let node = announce(&cluster.options, 1, false);
    let lock = SpendLock::start(&node);
    let first = take(&lock).await;
    cluster.disconnect();
    until("the loss", || lock.tenure().is_none()).await;
    assert_ne!(take(&lock).await, first);

    let _rival = announce(&cluster.options, 2, true);
    until("the holder to give up", || lock.tenure().is_none()).await;
    assert_eq!(lock.confirm().await, None);
}
