//! Makes live coordinators take the lock from each other, and asks all of them for confirmations.
//!
//! Invariant: of the tenures in which coordinators believe at one moment, the broker confirms at
//! most one afterwards. No fault excuses a second holder.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lapin::Direction;
use tokio::time::{sleep, timeout};

use super::{LOCK_QUEUE, running};
use crate::cluster::{RunningCoordinator, SimCluster};

const PRESENCE_EXCHANGE: &str = "headcount.presence";
/// After this silence, a holder has been challenged.
pub(super) const SILENCE: Duration = Duration::from_secs(7);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A killed process never answers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// A little less than the lock's timeout, so that a delayed answer is still accepted.
const DELAY: Duration = Duration::from_secs(4);

/// Runs `fault` while nobody else hears the announcements of the `muted` coordinators.
pub(super) async fn unannounced(
    cluster: &SimCluster,
    coordinators: usize,
    muted: &[RunningCoordinator],
    fault: impl Future<Output = ()>,
) {
    for node in muted {
        cluster.broker.mute(&node.client, Some(PRESENCE_EXCHANGE));
    }
    let probes = async {
        loop {
            probe(cluster, coordinators);
            sleep(PROBE_INTERVAL).await;
        }
    };
    tokio::select! {
        () = fault => {}
        () = probes => {}
    }
    for node in muted {
        cluster.broker.mute(&node.client, None);
    }
}

/// No coordinator hears another. The holder's confirmation is on its way when a rival takes the
/// lock. Then all coordinators take the lock at the same moment.
pub(super) async fn duel(cluster: &SimCluster, coordinators: usize, holder: &RunningCoordinator) {
    let broker = &cluster.broker;
    let nodes = running(cluster, coordinators);
    let faults = async {
        sleep(SILENCE - DELAY).await;
        broker.cut(&holder.client, &[Direction::ToClient]);
        sleep(DELAY).await;
        broker.cut(&holder.client, &[]);
        sleep(DELAY).await;
        // The purges wait for the majority, and are answered together.
        broker.set_majority(false, |queue| queue == LOCK_QUEUE);
        for node in &nodes {
            broker.expire(&node.client, LOCK_QUEUE);
        }
        sleep(DELAY).await;
        broker.set_majority(true, |queue| queue == LOCK_QUEUE);
        sleep(DELAY / 2).await;
    };
    unannounced(cluster, coordinators, &nodes, faults).await;
}

/// Lets every coordinator request the lock or confirm its tenure, and checks the invariant.
fn probe(cluster: &SimCluster, coordinators: usize) {
    let mut confirmations = Vec::new();
    for node in running(cluster, coordinators) {
        let Some(lock) = node.spend_lock else {
            continue;
        };
        match lock.tenure() {
            Some(tenure) => confirmations.push(async move {
                let confirmed = timeout(PROBE_TIMEOUT, lock.confirm()).await;
                (confirmed == Ok(Some(tenure))).then_some(node.client)
            }),
            None => lock.request(),
        }
    }
    cluster.quotas.lock().tally.contests += u64::from(confirmations.len() > 1);
    let world = Arc::clone(&cluster.world);
    tokio::spawn(async move {
        let holders: Vec<_> = join_all(confirmations)
            .await
            .into_iter()
            .flatten()
            .collect();
        if holders.len() > 1 {
            world.violated(format_args!("{holders:?} hold the spend lock at once"));
        }
    });
}
