//! The removal of counters from a cluster.
//!
//! Invariant: a counter is removed only while nobody needs it, and a removed one never comes back.

use std::sync::Arc;
use std::time::Duration;

use headcount_log::{AppendError, DeliveryError, Log};
use headcount_log_amqp::{Announcement, OperatorError, Presence, Role, depths, remove_counter};
use lapin::Channel;
use lapin::options::{QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::FieldTable;

use crate::amqp::{Cluster, append, name, reports};
use crate::log::{TEST_TIMEOUT, batch};

fn lock_of(cluster: &Cluster) -> String {
    format!("{}.founding-lock", cluster.options.prefix)
}

/// Takes the lock of those that declare or remove. It ends with the channel's connection.
async fn locked(cluster: &Cluster) -> Channel {
    let channel = cluster.channel().await;
    let exclusive = QueueDeclareOptions::exclusive();
    let locked = channel.queue_declare(lock_of(cluster).into(), exclusive, FieldTable::default());
    locked.await.expect("nobody else declares");
    channel
}

async fn unlock(cluster: &Cluster, holder: &Channel) {
    let unlocked = holder.queue_delete(lock_of(cluster).into(), QueueDeleteOptions::default());
    unlocked.await.expect("unlocked");
}

/// If a coordinator recreated the queue of a removed counter, that queue would grow forever.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_counter_stays_removed() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    let settings = || Announcement {
        role: Role::Coordinator,
        name: "k".to_owned(),
        named: vec!["c1".to_owned(), "c2".to_owned()],
        ..Announcement::default()
    };
    // The node `k` is the cluster's own coordinator, which names no counters.
    let presence = Presence::start(cluster.options.clone(), "k2".to_owned(), Arc::new(settings));
    let mut nodes = presence.nodes();
    let heard = nodes.wait_for(|nodes| nodes.contains_key("k2"));
    assert!(tokio::time::timeout(TEST_TIMEOUT, heard).await.is_ok());
    let refused = remove_counter(cluster.options.clone(), &name("c2"), &|_| None).await;
    assert!(
        refused
            .expect_err("named")
            .to_string()
            .contains("settings of k")
    );
    drop(presence);
    let removed = remove_counter(cluster.options.clone(), &name("c2"), &|_| None).await;
    assert_eq!(removed, Ok(Some(1)));
    append(&log, 1, 2).await;
    reports(&log, |status| status.removed.contains_key(&name("c2"))).await;
    let mut counter = cluster.counter("c2");
    assert!(matches!(
        counter.next().await,
        Err(DeliveryError::Refused(_))
    ));
    let again = cluster.coordinator(&["c1", "c2"]);
    let status = reports(&again, |status| status.fatal.is_some()).await;
    assert!(status.fatal.is_some_and(|why| why.contains("c2")));
    let refused = tokio::time::timeout(TEST_TIMEOUT, again.append(batch(2, 1))).await;
    assert!(matches!(refused, Ok(Err(AppendError::Refused(_)))));
    let known = depths(cluster.options.clone(), &[name("c1"), name("c2")]).await;
    // An attempt that was returned for the missing queue leaves a copy in the other one.
    let known = known.expect("a broker");
    let [(_, Some(2 | 3)), (_, None)] = known[..] else {
        panic!("{known:?}");
    };
    assert_eq!(cluster.generations("c2").await, None);
}

/// A counter is removed while a coordinator has checked the queues and is about to declare them.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_removed_while_a_coordinator_declares() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    let declaring = locked(&cluster).await;
    let c2 = name("c2");
    let mut removing = std::pin::pin!(remove_counter(cluster.options.clone(), &c2, &|_| None));
    let early = tokio::time::timeout(Duration::from_secs(3), &mut removing).await;
    assert!(early.is_err(), "{early:?}");
    assert!(!cluster.has_marker("removed.c2").await);
    unlock(&cluster, &declaring).await;
    assert_eq!(removing.await, Ok(Some(1)));
}

/// The removal waits for the lock, and in the meantime the counter comes back.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_came_back_is_not_removed() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1", "c2"]);
    append(&log, 1, 1).await;
    let mut counter = cluster.counter("c2");
    counter.begins().await;
    let store = counter.stop().await;
    let declaring = locked(&cluster).await;
    let c2 = name("c2");
    let mut removing = std::pin::pin!(remove_counter(cluster.options.clone(), &c2, &|_| None));
    let early = tokio::time::timeout(Duration::from_secs(3), &mut removing).await;
    assert!(early.is_err(), "{early:?}");
    let mut counter = cluster.counter_over("c2", store);
    counter.consumes().await;
    unlock(&cluster, &declaring).await;
    let refused = removing.await;
    assert!(
        matches!(&refused, Err(OperatorError::Refused(why)) if why.contains("running")),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_whose_markers_are_gone_is_still_known() {
    let cluster = Cluster::new();
    append(&cluster.coordinator(&["c1", "c2"]), 1, 1).await;
    cluster.delete_exchange("founding.c2").await;
    let removed = remove_counter(cluster.options.clone(), &name("c2"), &|_| None).await;
    assert_eq!(removed, Ok(Some(1)));
}
