//! Decides when a running coordinator switches to the counters in its reloaded settings.
//!
//! Invariant: the timing affects only availability, since strong reads depend on the configured
//! counters. Switching at any time is as safe as restarting with the new settings, because the log
//! reports counters only once it reaches their queues. After a restart, other coordinators remember
//! the previous counters for a minute, but no answer relies on that: a coordinator that starts
//! later never learns of them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use tokio::sync::watch;
use tokio::time::Instant;

use super::layout::Parts;
use super::partition_move::is_heard_complete;
use crate::coordinator::CoordinatorNode;
use headcount_log_amqp::{AmqpOptions, NamedCounters, Nodes, Rename, announce_division};
use headcount_replication::CounterName;
use headcount_runtime::supervisor::Task;

/// Interval at which a coordinator checks whether the new replicas of a change are complete.
const CHANGE_INTERVAL: Duration = Duration::from_millis(500);

/// Applies each membership change to the coordinators of all partitions, once all new replicas are
/// complete. The coordinators switch together: the broker stores a change for the whole cluster,
/// and a coordinator without the change can't repair queues.
///
/// # Panics
/// If `nodes` does not have one coordinator for each of `parts`.
pub async fn follow_changes(
    nodes: &[CoordinatorNode],
    parts: &Parts,
    changes: impl Stream<Item = Parts>,
    amqp: &AmqpOptions,
) -> ! {
    assert_eq!(
        nodes.len(),
        parts.len(),
        "each partition must have one coordinator"
    );
    let mut changes = pin!(changes.fuse());
    // Announce immediately: counters that follow the coordinators wait for this to begin a change.
    let (announced, announcing) = watch::channel(first_partition_options(parts, amqp));
    if parts.len() > 1 {
        let announcing = announce_division(announcing);
        amqp.supervisor.spawn(Task::DivisionAnnouncer, announcing);
    }
    // At startup, a log postpones the latest changes if no counter has begun to apply them.
    let mut next = (parts.len() > 1).then(|| Arc::clone(parts));
    loop {
        tokio::select! {
            Some(parts) = changes.next() => {
                announced.send_replace(first_partition_options(&parts, amqp));
                next = Some(parts);
            }
            () = tokio::time::sleep(CHANGE_INTERVAL), if next.is_some() => {}
            else => std::future::pending().await,
        }
        let Some(parts) = next.take() else { continue };
        let each = || nodes.iter().zip(parts.iter());
        let when = if each().all(|(node, part)| node.is_ready_for(&part.counters())) {
            Rename::Now
        } else {
            Rename::IfNeeded
        };
        each().for_each(|(node, part)| node.rename(part.named(), when));
        next = (when != Rename::Now).then_some(parts);
    }
}

/// The broker options of the first partition.
fn first_partition_options(parts: &Parts, amqp: &AmqpOptions) -> Arc<AmqpOptions> {
    Arc::new(
        parts
            .first()
            .map_or_else(|| amqp.clone(), |part| part.amqp_of_all(amqp)),
    )
}

impl CoordinatorNode {
    /// Asks the log to [switch](headcount_log_amqp::AmqpLog::rename) to other counters. The status
    /// lists the new counters immediately, so operators notice a counter that never starts.
    pub fn rename(&self, next: NamedCounters, when: Rename) {
        let names = next.counters.iter().map(CounterName::to_string);
        self.coordinator.note_planned(names.collect());
        self.log.rename(next, when);
    }

    /// Whether all new counters in `next` are complete, so that the log may
    /// [switch](headcount_log_amqp::AmqpLog::rename) to them.
    pub(crate) fn is_ready_for(&self, next: &[CounterName]) -> bool {
        let named = self.log.status().borrow().named.clone();
        let nodes = self.presence.nodes().borrow().clone();
        named.is_some_and(|named| is_ready(&named, next, &nodes, Instant::now()))
    }
}

fn is_ready(named: &NamedCounters, next: &[CounterName], nodes: &Nodes, now: Instant) -> bool {
    let mut new = next.iter().filter(|name| !named.counters.contains(name));
    new.all(|name| is_heard_complete(nodes, name, now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_log_amqp::{Announcement, HeardNode, Role};

    #[test]
    fn only_new_counters_are_awaited() {
        let [a, b, c] = ["a", "b", "c"].map(|name| CounterName::new(name).expect("valid"));
        let named = NamedCounters {
            counters: vec![a, b.clone()],
            former: Vec::new(),
            layout: None,
        };
        let next = [b, c];
        let now = Instant::now();
        let with_c = |complete| {
            let announcement = Arc::new(Announcement {
                role: Role::Counter,
                name: "c".to_owned(),
                started: Some(true),
                complete,
                ..Announcement::default()
            });
            let seen_at = now;
            let nodes = [(
                "c".to_owned(),
                HeardNode {
                    announcement,
                    seen_at,
                },
            )];
            is_ready(&named, &next, &nodes.into(), now)
        };
        assert_eq!([true, false].map(with_c), [true, false]);
    }
}
