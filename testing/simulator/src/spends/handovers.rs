//! Takes the lock's holder away from a healthy cluster, in one way after the other.
//!
//! Invariant: every running coordinator decides spends again within [`RESUME_MAX`], even if the
//! fault lasts. No operator touches the spend lock.

use std::time::Duration;

use lapin::{Connection, ConnectionProperties};
use tokio::time::{sleep, timeout};

use super::{LOCK_QUEUE, decides, duels, holder};
use crate::broker::{confirming, publish};
use crate::cluster::{BROKER, SimCluster, coordinator_name};
use crate::operator::delete_orphaned_locks;

/// The longest outage of spends that the manual allows.
const RESUME_MAX: Duration = Duration::from_secs(30);
/// The limit after a graceful stop, which is too short to wait for the holder's silence.
const GRACEFUL_RESUME_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(super) enum Handover {
    ShutsDown,
    IsKilled,
    LosesCounters,
    Duels,
    /// A rival's token lands behind the holder's. Duels rarely reach this order.
    MeetsRivalToken,
    /// The broker node with the lock's connection never returns. The holder may die with that node.
    LosesBrokerNode,
}

impl Handover {
    pub(super) const ALL: [Self; 6] = [
        Self::MeetsRivalToken,
        Self::IsKilled,
        Self::LosesCounters,
        Self::ShutsDown,
        Self::Duels,
        Self::LosesBrokerNode,
    ];

    /// Injects the fault, and waits for spends. Then restarts the old holder, and heals its links.
    pub(super) async fn check(self, cluster: &SimCluster, coordinators: usize) {
        let world = &cluster.world;
        let broker = &cluster.broker;
        let Some((number, node)) = holder(cluster, coordinators) else {
            return world.violated("spends are decided without a lock");
        };
        world.tell(format_args!("the holder {}: {self:?}", node.client));
        let mut limit = RESUME_MAX;
        match self {
            Self::ShutsDown => {
                node.run(node.close_spends.clone()).await;
                cluster.kill_coordinator(number, false);
                limit = GRACEFUL_RESUME_MAX;
            }
            Self::IsKilled => cluster.kill_coordinator(number, world.happens(50)),
            Self::LosesCounters => cut_from_counters(cluster, number),
            Self::MeetsRivalToken => {
                publish_rival_token().await.expect("the broker is healthy");
                if let Some(lock) = &node.spend_lock
                    && lock.confirm().await.is_some()
                {
                    world.violated("the spend lock is confirmed beside a rival's baton");
                }
            }
            Self::Duels | Self::LosesBrokerNode if cluster.hosts.len() == 1 => return,
            Self::Duels => duels::duel(cluster, coordinators, &node).await,
            Self::LosesBrokerNode => {
                let Some(host) = broker.host_of(&node.client, LOCK_QUEUE) else {
                    return world.violated("the holder has not declared the lock's queue");
                };
                broker.lose_host(&host);
                delete_orphaned_locks(cluster);
                if world.happens(50) {
                    cluster.kill_coordinator(number, true);
                }
            }
        }
        if timeout(limit, resume(cluster, coordinators)).await.is_err() {
            world.violated(format_args!(
                "spends fail {limit:?} after the holder {self:?}"
            ));
        }
        world.tell(format_args!("the handover {self:?} ends"));
        cluster.network.heal();
        cluster.start_coordinator(number);
    }
}

/// Loses a coordinator's requests to all counters.
pub(super) fn cut_from_counters(cluster: &SimCluster, coordinator: usize) {
    for name in cluster.names_with_former() {
        cluster.network.cut(&coordinator_name(coordinator), &name);
    }
}

async fn publish_rival_token() -> lapin::Result<()> {
    let uri = format!("amqp://{BROKER}").parse().expect("valid");
    let connection = Connection::connect_uri(uri, ConnectionProperties::default()).await?;
    publish(&confirming(&connection).await?, "", LOCK_QUEUE, "rival").await;
    Ok(())
}

async fn resume(cluster: &SimCluster, coordinators: usize) {
    for number in (0..coordinators).filter(|&number| cluster.coordinator(number).is_some()) {
        while decides(cluster, number).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }
}
