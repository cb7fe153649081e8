//! When a running coordinator takes the counters that its changed settings name.
//!
//! Invariant: the moment only matters for availability: strong reads depend on the named counters.
//! Any moment is as safe as a restart with the new settings, because the log reports names only
//! once it reaches them. After a restart, other coordinators remember the earlier names for a
//! minute, but no answer relies on that: one that starts later never hears them.

use std::convert::Infallible;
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
use headcount_model::CounterName;
use headcount_runtime::supervisor::Task;

/// Interval at which a coordinator checks whether the new replicas of a change are complete.
const CHANGE_INTERVAL: Duration = Duration::from_millis(500);

/// Lets the coordinators of all partitions name the counters of each change, once all new replicas
/// are complete. They do it together: the broker keeps a change for the whole cluster, and a
/// coordinator that lacks it can't repair queues.
pub async fn follow_changes(
    nodes: &[CoordinatorNode],
    parts: &Parts,
    changes: impl Stream<Item = Parts>,
    amqp: &AmqpOptions,
) -> Infallible {
    let mut changes = pin!(changes.fuse());
    // At once, because counters that follow begin a change only when they hear of it.
    let (announced, announcing) = watch::channel(of_first(parts, amqp));
    if parts.len() > 1 {
        let announcing = announce_division(announcing);
        amqp.supervisor.spawn(Task::DivisionAnnouncer, announcing);
    }
    // A log postpones the last changes at its start if no counter has begun with them.
    let mut next = (parts.len() > 1).then(|| Arc::clone(parts));
    loop {
        tokio::select! {
            Some(parts) = changes.next() => {
                announced.send_replace(of_first(&parts, amqp));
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

/// The log of the first partition.
fn of_first(parts: &Parts, amqp: &AmqpOptions) -> Arc<AmqpOptions> {
    Arc::new(
        parts
            .first()
            .map_or_else(|| amqp.clone(), |part| part.amqp_of_all(amqp)),
    )
}

impl CoordinatorNode {
    /// Asks the log to [take](headcount_log_amqp::AmqpLog::rename) other names. Their counters are
    /// listed at once, so that one that never starts is seen.
    pub fn rename(&self, next: NamedCounters, when: Rename) {
        let names = next.counters.iter().map(CounterName::to_string);
        self.coordinator.note_planned(names.collect());
        self.log.rename(next, when);
    }

    /// Whether it is time to [name](headcount_log_amqp::AmqpLog::rename) these counters: those that
    /// it does not name yet are complete.
    #[must_use]
    pub fn is_ready_for(&self, next: &[CounterName]) -> bool {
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
    use headcount_log_amqp::{Announcement, Role, Sighting};

    #[test]
    fn only_new_counters_are_awaited() {
        let [a, b, c] = ["a", "b", "c"].map(|name| CounterName::new(name).expect("valid"));
        let named = NamedCounters {
            counters: vec![a, b.clone()],
            former: Vec::new(),
            layout: None,
        };
        let (next, now) = ([b, c], Instant::now());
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
                Sighting {
                    announcement,
                    seen_at,
                },
            )];
            is_ready(&named, &next, &nodes.into(), now)
        };
        assert_eq!([true, false].map(with_c), [true, false]);
    }
}
