//! When a running coordinator takes the counters that its changed settings name.
//!
//! Invariant: the moment only matters for availability: strong reads depend on the named counters.
//! Any moment is as safe as a restart with the new settings, because the log reports names only
//! once it reaches them. After a restart, other coordinators remember the earlier names for a
//! minute, but no answer relies on that: one that starts later never hears them.

use tokio::time::Instant;

use crate::CoordinatorNode;
use crate::partition_move::is_heard_complete;
use headcount_log_amqp::{NamedCounters, Nodes, Rename};
use headcount_model::CounterName;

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
    use std::sync::Arc;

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
