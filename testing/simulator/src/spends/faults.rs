//! Faults that aim at the holder of the spend lock, beside the faults that a seed draws.
//!
//! Invariant: every fault ends, and none loses a message that the broker has confirmed.

use std::time::Duration;

use lapin::Direction;
use tokio::time::{sleep, timeout};

use super::duels::{SILENCE, duel, unannounced};
use super::handovers::cut_from_counters;
use super::{JITTER_MS, JOURNAL_QUEUE, LOCK_QUEUE, ROUND_MS, holder};
use crate::cluster::{SimCluster, coordinator_name};
use crate::hardship::BROKEN_MS;
use crate::plan::Plan;

/// The most rounds of spends between two faults.
const ROUNDS_BETWEEN_MAX: u64 = 8;
/// Long enough for another coordinator to take over, while the old holder's callers still wait.
const HANG: Duration = Duration::from_secs(8);
/// The share of faults that wait for an append to be in flight. A random moment rarely hits one.
const DURING_APPEND_PERCENT: u64 = 70;
const APPEND_WAIT: Duration = Duration::from_secs(3);
/// About the length of a takeover.
const TAKEOVER_MS: u64 = 30;

#[derive(Debug, Clone, Copy)]
enum Fault {
    IsKilled,
    /// The holder finishes its turns and releases the lock, as in a rolling restart.
    ShutsDown,
    /// The broker drops the lock's connection, and the holder is not told.
    LosesConnection,
    /// The holder cannot reach the broker. Its appends, tokens and gets may arrive afterwards.
    IsCutOff,
    /// As before, and the successor is killed or cut off during its takeover.
    LosesSuccessor,
    IsPaused,
    /// The broker node with the lock's connection is down.
    LosesBrokerNode,
    /// The lock's queue has no majority. Gets and purges may take effect afterwards.
    LosesMajority,
    LosesCounters,
    /// The holder's announcements are lost between broker nodes, so a live holder is challenged.
    IsChallenged,
    /// The announcements of all coordinators are lost in that way.
    Duels,
    /// The journal has no majority. Records may be stored afterwards.
    JournalLosesMajority,
    /// An operator deletes the lock's queue, and the connection stays open.
    LosesQueue,
    /// The holder's answers to another coordinator are lost.
    IsNotHeard,
}

/// A late append is the most dangerous case, so it is drawn most often.
const FAULTS: [Fault; 17] = [
    Fault::IsKilled,
    Fault::ShutsDown,
    Fault::LosesConnection,
    Fault::IsCutOff,
    Fault::IsCutOff,
    Fault::IsCutOff,
    Fault::LosesSuccessor,
    Fault::LosesSuccessor,
    Fault::IsPaused,
    Fault::LosesBrokerNode,
    Fault::LosesMajority,
    Fault::JournalLosesMajority,
    Fault::LosesCounters,
    Fault::IsChallenged,
    Fault::Duels,
    Fault::LosesQueue,
    Fault::IsNotHeard,
];

/// Injects faults until the run is over, each at a moment when turns are under way.
pub(super) async fn inject(cluster: &SimCluster, plan: &Plan) {
    let world = &cluster.world;
    let mut dice = world.dice();
    while !world.is_over() {
        let rounds_ms = (1 + dice.below(ROUNDS_BETWEEN_MAX)) * ROUND_MS;
        let rest_ms = rounds_ms - world.elapsed().as_millis() as u64 % ROUND_MS;
        sleep(Duration::from_millis(rest_ms + dice.below(2 * JITTER_MS))).await;
        if dice.below(100) < DURING_APPEND_PERCENT {
            let _ = timeout(APPEND_WAIT, cluster.spends_sent.notified()).await;
        }
        let calm = cluster.calm.try_read();
        // An operator's procedure may last for most of a run. This fault disturbs only spends.
        let fault = calm
            .as_ref()
            .map_or(Fault::LosesConnection, |_| dice.of(&FAULTS));
        if !world.is_over() {
            strike(cluster, fault, plan.coordinators).await;
        }
    }
}

async fn strike(cluster: &SimCluster, fault: Fault, coordinators: usize) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    let Some((number, node)) = holder(cluster, coordinators) else {
        return;
    };
    world.tell(format_args!("the holder {}: {fault:?}", node.client));
    match fault {
        Fault::IsKilled => restart(cluster, number).await,
        Fault::ShutsDown => {
            node.run(node.close_spends.clone()).await;
            restart(cluster, number).await;
        }
        Fault::LosesConnection => broker.expire(&node.client, LOCK_QUEUE),
        Fault::IsCutOff => {
            broker.cut(&node.client, &[Direction::ToNode]);
            sleep(HANG).await;
            broker.cut(&node.client, &[]);
        }
        Fault::LosesSuccessor => {
            broker.cut(&node.client, &[Direction::ToNode]);
            lose_successor(cluster, coordinators, number).await;
            broker.cut(&node.client, &[]);
        }
        Fault::IsPaused => {
            node.supervisor.pause().begin();
            sleep(HANG).await;
            node.supervisor.pause().end();
        }
        Fault::LosesBrokerNode => lose_broker_node(cluster, &node.client).await,
        Fault::LosesMajority => lose_majority(cluster, LOCK_QUEUE).await,
        Fault::JournalLosesMajority => lose_majority(cluster, JOURNAL_QUEUE).await,
        Fault::LosesCounters => {
            cut_from_counters(cluster, number);
            world.pause(2 * BROKEN_MS).await;
            cluster.network.heal();
        }
        // A single node routes an announcement to all listeners or to none.
        Fault::IsChallenged | Fault::Duels if cluster.hosts.len() == 1 => {}
        Fault::IsChallenged => {
            let muted = std::slice::from_ref(&node);
            unannounced(cluster, coordinators, muted, sleep(SILENCE)).await;
        }
        Fault::Duels => duel(cluster, coordinators, &node).await,
        Fault::LosesQueue => broker.delete_queue(LOCK_QUEUE),
        Fault::IsNotHeard => {
            let other = coordinator_name((number + 1) % coordinators);
            cluster.network.cut(&coordinator_name(number), &other);
            world.pause(BROKEN_MS).await;
            cluster.network.heal();
        }
    }
    world.tell(format_args!("the fault of {} ends", node.client));
}

async fn lose_majority(cluster: &SimCluster, name: &str) {
    cluster.broker.set_majority(false, |queue| queue == name);
    cluster.world.pause(2 * BROKEN_MS).await;
    cluster.broker.set_majority(true, |queue| queue == name);
}

/// A takeover begins with the declaration of the journal.
async fn lose_successor(cluster: &SimCluster, coordinators: usize, holder: usize) {
    let world = &cluster.world;
    let broker = &cluster.broker;
    let successor = async {
        loop {
            for number in (0..coordinators).filter(|&number| number != holder) {
                if let Some(node) = cluster.coordinator(number)
                    && broker.host_of(&node.client, JOURNAL_QUEUE).is_some()
                {
                    return (number, node.client);
                }
            }
            sleep(Duration::from_millis(TAKEOVER_MS / 6)).await;
        }
    };
    let Ok((number, client)) = timeout(HANG, successor).await else {
        return;
    };
    sleep(Duration::from_millis(world.dice().below(TAKEOVER_MS))).await;
    world.tell(format_args!("the successor {client} is lost"));
    if world.happens(50) {
        tokio::join!(restart(cluster, number), sleep(HANG));
    } else {
        broker.cut(&client, &[Direction::ToNode]);
        sleep(HANG).await;
        broker.cut(&client, &[]);
    }
}

async fn lose_broker_node(cluster: &SimCluster, holder: &str) {
    if cluster.hosts.len() > 1
        && let Ok(_guard) = cluster.apart.try_lock()
        && let Some(host) = cluster.broker.host_of(holder, LOCK_QUEUE)
    {
        cluster.broker.lose_host(&host);
        sleep(HANG).await;
        cluster.broker.return_host(&host);
    }
}

async fn restart(cluster: &SimCluster, coordinator: usize) {
    cluster.kill_coordinator(coordinator, false);
    cluster.world.pause(BROKEN_MS).await;
    cluster.start_coordinator(coordinator);
}
