//! What a coordinator announces about its batches, and what it concludes from hearing itself.
//!
//! Invariant: a batch is announced only after the broker has confirmed it, and silence counts as
//! evidence only on a broker of one node (docs/internals/protocol.md#a-lone-coordinator).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use headcount_coordinator::Hearing;
use headcount_log::{AppendError, Log, Recipients};
use headcount_log_amqp::{AmqpLog, Announcement, Confirmed, HeardNode, Nodes, Role};
use headcount_model::NewItems;
use headcount_replication::{Batch, Epoch};

/// The state that a coordinator's announcements and its log share.
pub(crate) struct Announced {
    epoch: Epoch,
    started: Instant,
    /// Whether the broker has several addresses. A link between two of its nodes can then break
    /// unnoticed, so that each coordinator hears only itself, while both still reach the queues.
    has_several_nodes: bool,
    /// The sequence of the last confirmed batch.
    confirmed: AtomicU64,
}

impl Announced {
    pub(crate) fn new(epoch: Epoch, broker_addresses: usize) -> Arc<Self> {
        Arc::new(Self {
            epoch,
            started: Instant::now(),
            has_several_nodes: broker_addresses > 1,
            confirmed: AtomicU64::new(0),
        })
    }

    /// Completes an announcement that is about to be sent.
    pub(crate) fn add_to(&self, own: Announcement) -> Announcement {
        let epoch = Some(self.epoch);
        let sequence = self.confirmed.load(Ordering::Relaxed);
        Announcement {
            confirmed: vec![Confirmed { epoch, sequence }],
            uptime_ms: self.started.elapsed().as_millis() as u64,
            ..own
        }
    }

    /// When this coordinator's latest announcement among `nodes` was sent, and when it came back.
    pub(crate) fn echo(&self, nodes: &Nodes) -> Option<(Instant, Instant)> {
        let echo = coordinators(nodes).find(|node| self.is_own(node))?;
        let uptime = Duration::from_millis(echo.announcement.uptime_ms);
        let sent_at = self.started.checked_add(uptime)?;
        // A clone of this process may have run for longer.
        (sent_at <= echo.seen_at).then_some((sent_at, echo.seen_at))
    }

    /// Takes the announcements of a subscription that has lasted since `listening_since`. Returns
    /// `None` unless silence proves that there is no other coordinator.
    pub(crate) fn hear(&self, nodes: &Nodes, listening_since: Option<Instant>) -> Option<Hearing> {
        let (echo_sent_at, _) = self.echo(nodes).filter(|_| !self.has_several_nodes)?;
        let others = coordinators(nodes).filter(|node| !self.is_own(node));
        let quiet_since = others
            .map(|node| node.seen_at)
            .fold(listening_since?, Instant::max);
        Some(Hearing {
            quiet_since,
            echo_sent_at,
        })
    }

    fn is_own(&self, node: &HeardNode) -> bool {
        node.announcement.epoch == Some(self.epoch)
    }
}

fn coordinators(nodes: &Nodes) -> impl Iterator<Item = &HeardNode> {
    let all = nodes.values();
    all.filter(|node| node.announcement.role == Role::Coordinator)
}

/// A coordinator's log.
#[derive(Clone)]
pub(crate) struct AnnouncedLog {
    pub log: AmqpLog,
    pub announced: Arc<Announced>,
}

impl Log for AnnouncedLog {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        let sequence = batch.id().sequence;
        let new = self.log.append(batch).await?;
        self.announced.confirmed.store(sequence, Ordering::Relaxed);
        Ok(new)
    }

    async fn append_barrier(
        &self,
        barrier: Arc<Batch>,
        recipients: Recipients,
    ) -> Result<(), AppendError> {
        self.log.append_barrier(barrier, recipients).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_evidence_only_on_a_broker_of_one_node() {
        for (addresses, is_evidence) in [(1, true), (2, false)] {
            let announced = Announced::new(Epoch(7), addresses);
            let own = announced.add_to(Announcement {
                role: Role::Coordinator,
                epoch: Some(Epoch(7)),
                ..Announcement::default()
            });
            let announcement = Arc::new(own);
            let seen_at = Instant::now();
            let echo = HeardNode {
                announcement,
                seen_at,
            };
            let nodes = Nodes::from([("k".to_owned(), echo)]);
            let hearing = announced.hear(&nodes, Some(seen_at));
            assert_eq!(hearing.is_some(), is_evidence, "{addresses}");
            // Either way, the echo soon spares posts their wait.
            assert!(announced.echo(&nodes).is_some(), "{addresses}");
        }
    }
}
