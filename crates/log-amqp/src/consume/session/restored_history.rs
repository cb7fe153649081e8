//! Admits a store whose history did not come through this log, but from a backup, from `serve`, or
//! from a broker that has been replaced.
//!
//! Invariant: before such a store consumes, every queue receives a batch that marks the history as
//! required. From then on, an answer is exact only if it includes that history, even if this
//! counter disappears. Each step is safe to repeat after a crash.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{ConsumerSession, End, refused};
use crate::broker::connection::publish_to_exchanges;
use crate::broker::{Broker, BrokerError, BrokerNames, Dialer, Marker};
use crate::consume::peer_wait;
use crate::consume::startup::StartupFacts;
use crate::identity::generation_queue;
use crate::options::{HistoryCheck, HistoryVerdict};
use crate::peers::ServiceClaim;
use crate::peers::service::{
    Relation, claims, has_complete, has_complete_peer, has_heard_cluster, other_backups, relate,
};
use headcount_log::{Delivered, LossEvidence, StoreStatus, wire};
use headcount_replication::{Epoch, Mark, RESTORED_EPOCH, Restored, history_mark};

/// Timeout for hearing from the other nodes. A broker with an alarm delivers no announcements.
const LISTEN_MAX: Duration = Duration::from_secs(45);
/// How often to poll for a partition that no coordinator has bootstrapped yet.
const FOUNDED_INTERVAL: Duration = Duration::from_millis(500);

const UNHEARD: &str = "this restored counter waits for its cluster, to check that the backup is of \
                       it: start the other nodes, or this one with --adopt to skip the check, \
                       which cannot be undone";

impl ConsumerSession {
    /// The store's status for the startup protocol. A restored store counts as adopted until its
    /// first generation is on the broker.
    pub(super) fn status_to_decide(&self) -> StoreStatus {
        let mut status = (self.store_status)();
        let is_placed = status.generation.is_some_and(|kept| kept.is_placed);
        status.adopted |= self.restored().is_some() && !is_placed;
        status
    }

    fn restored(&self) -> Option<(ServiceClaim, Restored)> {
        let origin = self.options.origin.as_ref()?.borrow();
        Some((
            ServiceClaim::of(&origin, (self.store_status)()),
            origin.restored?,
        ))
    }

    /// Marks the store's history as required if the cluster may lack it. Returns whether the
    /// startup facts must be read again.
    pub(super) async fn arrive(
        &mut self,
        broker: &mut Broker,
        facts: StartupFacts,
    ) -> Result<bool, End> {
        let status = (self.store_status)();
        if !facts.founded || facts.removed || facts.sealed_with_other_secret {
            return Ok(false);
        }
        let epoch = match self.restored().filter(|(own, _)| own.arriving) {
            Some((own, restored)) => {
                if !self
                    .admit(broker, facts, &own, restored.taken_at_ms)
                    .await?
                {
                    return Ok(true);
                }
                self.hold_mark(RESTORED_EPOCH).await?;
                restored.epoch
            }
            None if status.adopted && status.has_history() && !facts.started => {
                if facts.founding && self.options.layout.is_some() {
                    self.hold_mark(RESTORED_EPOCH).await?;
                    require_everywhere(broker).await?;
                }
                Epoch(u128::from_be_bytes(
                    generation_queue::random_generation()?.0,
                ))
            }
            None if status.adopted && !facts.started && facts.founding && !facts.replaced => {
                // This empty store waits for another store's history. Reporting a possible loss
                // makes the reason visible, and does an empty store no harm.
                let why = LossEvidence::NotRestored;
                self.outbox
                    .commit_event(Delivered::PossibleLoss { why })
                    .await?;
                return Ok(true);
            }
            None => return Ok(false),
        };
        self.hold_mark(epoch).await?;
        require(broker, epoch, [&*self.options.prefix].into()).await?;
        tracing::info!(counter = %self.name, "restored history has joined the cluster");
        Ok(true)
    }

    async fn hold_mark(&self, epoch: Epoch) -> Result<(), End> {
        let held = Arc::new(history_mark(epoch, Mark::Held));
        Ok(self
            .outbox
            .commit_event(Delivered::Batches(vec![held]))
            .await?)
    }

    /// Checks that the restored history may join the cluster, refusing history from another
    /// service. Returns false if the broker blocks announcements and `--adopt` lets the counter
    /// drain its queue unchecked. The counter is then incomplete.
    async fn admit(
        &mut self,
        broker: &mut Broker,
        facts: StartupFacts,
        own: &ServiceClaim,
        taken_at_ms: u64,
    ) -> Result<bool, End> {
        let is_founder = facts.founding && !facts.started;
        let is_forced = (self.store_status)().adopted;
        let listened = peer_wait::listen(&self.options, &self.name, &mut self.nodes);
        if timeout(LISTEN_MAX, listened).await.is_err() {
            let why = "this restored counter hears no node, so it can't check its service; \
                       end the broker's alarm, or start with --adopt to empty the queue unchecked, \
                       which cannot be undone";
            return if is_forced && facts.started {
                Ok(false)
            } else {
                Err(BrokerError::undone(why).into())
            };
        }
        let (nodes, may_join) = (Arc::clone(&self.nodes.borrow()), is_founder || is_forced);
        let has_peer = has_complete_peer(&self.name, &nodes);
        if is_founder && !has_peer {
            // Before any refusal, which must not leave an empty cluster that reports exact answers.
            // Beside a complete peer the store may be discarded, and would never supply the
            // history.
            require_everywhere(broker).await?;
        }
        if !may_join && !has_heard_cluster(&self.name, &nodes) {
            return Err(BrokerError::undone(UNHEARD).into());
        }
        let heard: Vec<_> = claims(&nodes).cloned().collect();
        let relation = relate(own, taken_at_ms, &heard);
        let instead = instead_of_backup(has_peer);
        if let Some(why) = refusal(own, &relation, may_join, instead) {
            return Err(refused(broker, format!("counter {}: {why}", self.name)).await);
        }
        // Evaluate this before `await_verdict`, which takes so long that the claims in `nodes`
        // expire.
        let lacks_history = match relation {
            Relation::Precedes => true,
            // A backup without a service id may come from this cluster, to restore one lost
            // partition.
            Relation::Beside(_) => own.backup_ms.is_some(),
            _ => !is_forced && !has_complete(&nodes),
        };
        if !is_forced {
            self.await_verdict(broker, instead).await?;
        }
        if lacks_history || is_founder {
            require_everywhere(broker).await?;
        }
        let others = other_backups(taken_at_ms, &heard);
        if !others.is_empty() {
            tracing::warn!(
                counter = %self.name,
                taken_at_ms,
                others_ms = ?others,
                "stores are restored from different backups; post again what was acknowledged \
                 since the oldest"
            );
        }
        Ok(true)
    }

    /// Returns once the history may join. Refuses to merge it with another history.
    async fn await_verdict(&self, broker: &mut Broker, instead: &str) -> Result<(), End> {
        let Some(HistoryCheck(check)) = &self.options.history_check else {
            return Ok(());
        };
        match check().await {
            HistoryVerdict::Joins => Ok(()),
            // The node stops this counter, and starts it again with an empty store.
            HistoryVerdict::Redundant => std::future::pending().await,
            HistoryVerdict::Unknown(why) => Err(BrokerError::undone(format!(
                "this restored counter waits for its cluster, to compare their histories: {why}. \
                 Start the other nodes, or this one with --adopt to skip the check, which cannot \
                 be undone"
            ))
            .into()),
            HistoryVerdict::Refused { with_data } => {
                let why = format!(
                    "counter {}: no complete peer has all batches of its backup, and {with_data} \
                     has data from another source. Nothing was merged. {instead}. To merge the two \
                     histories, start with --adopt: the backup's items, voids, corrections, \
                     erasures and horizon then apply for good",
                    self.name
                );
                Err(refused(broker, why).await)
            }
        }
    }
}

/// What an operator can do instead of starting from a refused backup.
fn instead_of_backup(has_complete_peer: bool) -> &'static str {
    if has_complete_peer {
        "If each of its partitions has a complete peer, an empty data directory is enough"
    } else {
        "This partition has no complete peer: if one is only stopped, start it first"
    }
}

/// Returns why the history must not be merged. `may_join` permits merging into another service that
/// was already running when the backup was taken.
fn refusal(
    own: &ServiceClaim,
    relation: &Relation,
    may_join: bool,
    instead: &str,
) -> Option<String> {
    let its = match own.backup_ms {
        Some(_) => format!("is restored from the service {}", own.service),
        None => "is restored from a backup that does not name its service".to_owned(),
    };
    match relation {
        Relation::Contradicts(other) => Some(format!(
            "its store {its}, but others from another service, {other}. Nothing was merged; \
             restore all counters from the backup of one service"
        )),
        Relation::Beside(other) if !may_join => Some(format!(
            "its store {its}, but this cluster is the service {other}. Nothing was merged. If it \
             is the right backup, start with --adopt: its items then count here for good. {instead}"
        )),
        _ => None,
    }
}

/// Notifies every partition that it lacks history until a restored store has joined it.
async fn require_everywhere(broker: &mut Broker) -> Result<(), BrokerError> {
    let options = Arc::clone(&broker.options);
    let mut has_notified_all = options.across_partitions.has_notified_all.lock().await;
    if !*has_notified_all {
        let replicas = options
            .layout
            .iter()
            .flat_map(|layout| layout.replicas_now.iter());
        let prefixes = replicas
            .map(|replica| &*replica.prefix)
            .chain([&*options.prefix])
            .collect();
        require(broker, RESTORED_EPOCH, prefixes).await?;
        *has_notified_all = true;
    }
    Ok(())
}

/// Publishes the batch that marks the history `epoch` as required to all queues of the partitions
/// with these prefixes. Uses the fanout exchanges, which also reach offline counters whose names
/// this counter does not know.
async fn require(
    broker: &mut Broker,
    epoch: Epoch,
    prefixes: BTreeSet<&str>,
) -> Result<(), BrokerError> {
    let all: Vec<BrokerNames> = prefixes.into_iter().map(BrokerNames::of_prefix).collect();
    for names in &all {
        while !broker.has_exchange(&names.marker(&Marker::Founded)).await? {
            sleep(FOUNDED_INTERVAL).await;
        }
    }
    // The connection that consumes never publishes: an alarm would block it.
    let mut dialer = Dialer::new(Arc::clone(&broker.options), "restored history");
    let dialed = dialer.dial_once_at(broker.address).await;
    let link = dialed.map_err(|(_, error)| error)?;
    let exchanges = Vec::from_iter(all.iter().map(|names| names.items()));
    let bytes = wire::encode(&history_mark(epoch, Mark::Required));
    let published = publish_to_exchanges(&link.connection, &exchanges, &bytes).await;
    link.close().await;
    published
}
