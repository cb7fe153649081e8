//! Decides when a replica is no longer needed after its partition has moved to other counters.
//!
//! Invariant: a move is settled only once all successors are complete, and every live coordinator
//! lists the successors and not the former replica. Before retiring, the former replica also
//! verifies that the successors have all of its batches
//! ([`Handover`](headcount_counter::Handover)).

use tokio::time::Instant;

use headcount_log_amqp::{Nodes, Role};
use headcount_replication::CounterName;
use headcount_runtime::timers::TIMERS;

/// The move of a partition away from a counter.
pub struct PartitionMove {
    former: CounterName,
    successors: Vec<CounterName>,
    /// Since when the former replica has been continuously unneeded.
    settled_since: Option<Instant>,
    checked_at: Option<Instant>,
}

impl PartitionMove {
    /// The move from `former`, whose partition the counters `successors` hold now.
    pub fn new(former: CounterName, successors: Vec<CounterName>) -> Self {
        Self {
            former,
            successors,
            settled_since: None,
            checked_at: None,
        }
    }

    /// The counters that hold the partition now.
    pub fn successors(&self) -> &[CounterName] {
        &self.successors
    }

    /// Whether the successors have been complete, and known to every coordinator, for a minute.
    /// Call this every second with the announcements that the former replica has received.
    pub fn is_settled(&mut self, nodes: &Nodes, now: Instant) -> bool {
        let before = self.checked_at.replace(now);
        if before.is_none_or(|before| now.duration_since(before) > TIMERS.silent_max) {
            // A gap between checks may hide changes, so restart the settling period.
            self.settled_since = None;
        }
        let is_quiet = self.why_needed(nodes, now).is_none();
        assert!(
            !(is_quiet && self.successors.contains(&self.former)),
            "a current replica must never be considered unneeded"
        );
        self.settled_since = is_quiet.then(|| self.settled_since.unwrap_or(now));
        self.settled_since
            .is_some_and(|since| now.duration_since(since) >= TIMERS.settled_min)
    }

    /// Restarts the settling period, because the former replica is needed for another reason.
    pub(crate) fn unsettle(&mut self) {
        self.settled_since = None;
    }

    /// Why the former replica is still needed according to recent announcements, or `None`.
    pub fn why_needed(&self, nodes: &Nodes, now: Instant) -> Option<String> {
        let heard = nodes.values();
        let heard = heard.filter(|node| now.duration_since(node.seen_at) <= TIMERS.silent_max);
        let heard: Vec<_> = heard.map(|node| &node.announcement).collect();
        let is_complete = |name: &&CounterName| is_heard_complete(nodes, name, now);
        if let Some(name) = self.successors.iter().find(|name| !is_complete(name)) {
            return Some(format!(
                "{name}, which holds the partition now, was not heard to be complete"
            ));
        }
        let mut coordinators = heard.iter().filter(|node| node.role == Role::Coordinator);
        if coordinators.clone().next().is_none() {
            return Some("no coordinator is heard".to_owned());
        }
        let is_behind = coordinators.find(|node| {
            let names = |name: &CounterName| node.named.iter().any(|named| named == name.as_str());
            names(&self.former) || !self.successors.iter().all(names)
        });
        is_behind.map(|node| {
            format!(
                "the settings of the coordinator {} have other counters for the partition",
                node.name
            )
        })
    }
}

/// Whether a counter recently announced on this broker that it is started and complete.
pub(super) fn is_heard_complete(nodes: &Nodes, name: &CounterName, now: Instant) -> bool {
    nodes.values().any(|heard| {
        let node = &heard.announcement;
        let is_it = node.role == Role::Counter && node.name == name.as_str();
        let is_heard = now.duration_since(heard.seen_at) <= TIMERS.silent_max && !node.is_unmet;
        is_it && is_heard && node.complete && node.started == Some(true)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use headcount_log_amqp::{Announcement, HeardNode};

    fn name(text: &str) -> CounterName {
        CounterName::new(text).expect("valid")
    }

    #[test]
    fn a_partition_has_moved_once_nobody_needs_the_former_replica() {
        let start = Instant::now();
        let counter = |name: &str, complete| Announcement {
            role: Role::Counter,
            name: name.into(),
            started: Some(true),
            complete,
            ..Announcement::default()
        };
        let coordinator = |named: &[&str]| Announcement {
            role: Role::Coordinator,
            named: named.iter().map(|&name| name.to_owned()).collect(),
            ..Announcement::default()
        };
        let moved = |announced: &[Announcement], seconds| {
            let heard_nodes = announced.iter().enumerate().map(|(number, announcement)| {
                let heard = HeardNode {
                    announcement: Arc::new(announcement.clone()),
                    seen_at: start,
                };
                (number.to_string(), heard)
            });
            let now = start + Duration::from_secs(seconds);
            let successors = vec![name("b"), name("c")];
            let moving = PartitionMove::new(name("a"), successors);
            moving.why_needed(&heard_nodes.collect(), now).is_none()
        };
        let b = counter("b", true);
        let c = counter("c", true);
        let next = coordinator(&["b", "c"]);
        let all = [b.clone(), c.clone(), next.clone()];
        assert!(moved(&all, 1));
        assert!(!moved(&all, 60), "they are silent");
        assert!(!moved(&[b.clone(), next.clone()], 1));
        assert!(!moved(&[b.clone(), counter("c", false), next.clone()], 1));
        assert!(
            !moved(&[b.clone(), c.clone()], 1),
            "no coordinator is heard"
        );
        for old in [&["a", "b"][..], &["a", "b", "c"], &["b"]] {
            let with_old = [b.clone(), c.clone(), next.clone(), coordinator(old)];
            assert!(!moved(&with_old, 1), "{old:?}");
        }
    }
}
