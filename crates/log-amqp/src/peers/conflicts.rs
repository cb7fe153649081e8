//! Nodes that conflict with this one: nodes of another cluster with the same prefix, and a process
//! with this node's name.
//!
//! Invariant: of two conflicting nodes, the one that started later exits and reports why. Until
//! then neither uses the other: nodes of another cluster are recorded, but are not peers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::announcement::{Announcement, HeardNode, Nodes, Role};

/// How long another node must keep announcing itself to count as a conflict. This tolerates the old
/// process of a moved counter while it shuts down.
const ANNOUNCED_MIN: Duration = Duration::from_secs(3);
/// A node that has been silent for longer than this no longer conflicts.
const SILENT_MAX: Duration = Duration::from_secs(3);

/// Whether a node of cluster `theirs` belongs to cluster `ours`. A node that announces no
/// cluster belongs to any.
pub(crate) fn belongs(ours: Option<&str>, theirs: &str) -> bool {
    theirs.is_empty() || ours.is_none_or(|ours| ours == theirs)
}

/// Detects conflicting nodes on behalf of one node.
pub struct ConflictDetector {
    node: String,
    own: Announcement,
    /// The times of the first and the last announcement of each conflicting node.
    announced: BTreeMap<String, (Instant, Instant)>,
}

impl ConflictDetector {
    /// Creates the detector for `node`, whose initial announcement is `own`.
    pub fn new(node: String, own: Announcement) -> Self {
        Self {
            node,
            own,
            announced: BTreeMap::new(),
        }
    }

    /// Returns why this node must exit, if it must. `everybody` includes the nodes of other
    /// clusters.
    pub fn look(&mut self, everybody: &Nodes, now: Instant) -> Option<String> {
        let mut why = None;
        for (node, peer) in everybody {
            let Some(conflict) = self.conflict(node, peer, now) else {
                continue;
            };
            let seen_at = peer.seen_at;
            let (since, last) = self
                .announced
                .entry(node.clone())
                .or_insert((seen_at, seen_at));
            *last = seen_at;
            let announced_for = seen_at.duration_since(*since);
            let other = &peer.announcement;
            let is_first = (other.started_at_ms, node) < (self.own.started_at_ms, &self.node);
            if announced_for >= ANNOUNCED_MIN && is_first {
                why.get_or_insert(conflict);
            }
        }
        // Entries expire by time, not when they leave `everybody`. Two incarnations of a counter
        // keep replacing each other in that map.
        self.announced
            .retain(|_, (_, last)| now.duration_since(*last) <= SILENT_MAX);
        why
    }

    /// Why this node conflicts with another; none if it does not.
    fn conflict(&self, node: &str, peer: &HeardNode, now: Instant) -> Option<String> {
        let own = &self.own;
        let other = &peer.announcement;
        let is_silent = now.duration_since(peer.seen_at) > SILENT_MAX;
        if node == self.node || is_silent || other.is_unmet {
            return None;
        }
        let who = format!("{} at {}", other.name, other.url);
        const TWO_CLUSTERS: &str = "Two clusters would become one: give one of them its own \
                                    virtual host or its own --prefix";
        if !own.cluster.is_empty() && !belongs(Some(&own.cluster), &other.cluster) {
            let ours = &own.cluster;
            let theirs = &other.cluster;
            return Some(format!(
                "{who} announces itself on this virtual host with the same prefix for cluster \
                 {theirs:?}, but this node belongs to cluster {ours:?}. {TWO_CLUSTERS}"
            ));
        }
        match (own.role, other.role) {
            (Role::Coordinator, Role::Coordinator) if are_disjoint(&own.named, &other.named) => {
                Some(format!(
                    "{who} names the counters {}, but this coordinator names {}; they have no \
                     counter in common. {TWO_CLUSTERS}, or give all coordinators the same \
                     --counters",
                    other.named.join(","),
                    own.named.join(",")
                ))
            }
            (Role::Counter, Role::Counter) if other.name == own.name => Some(format!(
                "another process runs as counter {who}; two processes can't share a queue. Stop \
                 one of them, or give this one its own --name and an empty data directory"
            )),
            _ => None,
        }
    }
}

fn are_disjoint(ours: &[String], theirs: &[String]) -> bool {
    let ours: BTreeSet<&String> = ours.iter().collect();
    !ours.is_empty() && !theirs.is_empty() && !theirs.iter().any(|name| ours.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(role: Role, name: &str, cluster: &str, started_at_ms: u64) -> Announcement {
        Announcement {
            role,
            name: name.to_owned(),
            cluster: cluster.to_owned(),
            started_at_ms,
            ..Announcement::default()
        }
    }

    /// The result for a node that started at 5, after it has seen another for long enough.
    fn verdict(own: Announcement, other: Announcement) -> Option<String> {
        let start = Instant::now();
        let mut detector = ConflictDetector::new("own".to_owned(), own.clone());
        let mut why = None;
        for seconds in 0..=ANNOUNCED_MIN.as_secs() {
            let seen_at = start + Duration::from_secs(seconds);
            // Of two incarnations of a counter, the one that announces itself replaces the other.
            for (node, announcement) in [("they", &other), ("own", &own)] {
                let peer = HeardNode {
                    announcement: announcement.clone().into(),
                    seen_at,
                };
                let nodes = Nodes::from([(node.to_owned(), peer)]);
                let seconds_left = ANNOUNCED_MIN.as_secs() - seconds;
                assert!(why.is_none() || seconds_left == 0, "heard for long first");
                why = why.or(detector.look(&nodes, seen_at));
            }
        }
        why
    }

    #[test]
    fn the_later_node_of_another_cluster_ends() {
        let own = || node(Role::Counter, "c1", "a", 5);
        let theirs = |started| node(Role::Counter, "c9", "b", started);
        let why = verdict(own(), theirs(4)).expect("it ends");
        assert!(why.contains("c9") && why.contains("\"b\"") && why.contains("--prefix"));
        assert_eq!(
            verdict(own(), theirs(6)),
            None,
            "the other one started later"
        );
        assert_eq!(verdict(own(), node(Role::Counter, "c9", "a", 4)), None);
        assert_eq!(
            verdict(own(), node(Role::Counter, "c9", "", 4)),
            None,
            "a release without cluster ids"
        );
    }

    #[test]
    fn coordinators_that_name_none_of_each_others_counters_are_of_two_clusters() {
        let names = |names: &[&str], started| Announcement {
            named: names.iter().map(ToString::to_string).collect(),
            ..node(Role::Coordinator, "k", "a", started)
        };
        assert!(verdict(names(&["c1", "c2"], 5), names(&["d1"], 4)).is_some());
        for theirs in [&["c2", "c3"][..], &[]] {
            assert_eq!(verdict(names(&["c1", "c2"], 5), names(theirs, 4)), None);
        }
    }

    #[test]
    fn the_later_of_two_counters_of_one_name_ends() {
        let own = || node(Role::Counter, "c1", "a", 5);
        assert!(verdict(own(), node(Role::Counter, "c1", "a", 4)).is_some());
        assert_eq!(verdict(own(), node(Role::Counter, "c1", "a", 6)), None);
        assert_eq!(verdict(own(), node(Role::Coordinator, "c1", "a", 4)), None);
        let recorded = Announcement {
            is_unmet: true,
            ..node(Role::Counter, "c1", "a", 4)
        };
        assert_eq!(verdict(own(), recorded), None, "it may not run any more");
    }

    /// The detector's own process may have been paused between two checks.
    #[test]
    fn one_that_was_heard_for_long_is_a_conflict_only_until_it_falls_silent() {
        let start = Instant::now();
        let look = |late| {
            let own = node(Role::Counter, "c1", "a", 5);
            let mut detector = ConflictDetector::new("own".to_owned(), own);
            let mut look = |seen_at, now| {
                let peer = HeardNode {
                    announcement: node(Role::Counter, "c1", "a", 4).into(),
                    seen_at,
                };
                detector.look(&Nodes::from([("they".to_owned(), peer)]), now)
            };
            assert_eq!(look(start, start), None);
            let last = start + ANNOUNCED_MIN;
            look(last, last + late)
        };
        assert!(look(SILENT_MAX).is_some());
        assert_eq!(look(SILENT_MAX + Duration::from_millis(1)), None);
    }

    /// A counter that moves may start while its old process sends its last announcement.
    #[test]
    fn a_silent_peer_causes_no_conflict() {
        let start = Instant::now();
        let mut detector =
            ConflictDetector::new("own".to_owned(), node(Role::Counter, "c1", "a", 5));
        let peer = HeardNode {
            announcement: node(Role::Counter, "c1", "a", 4).into(),
            seen_at: start,
        };
        let nodes = Nodes::from([("they".to_owned(), peer)]);
        for seconds in 0..10 {
            assert_eq!(
                detector.look(&nodes, start + Duration::from_secs(seconds)),
                None
            );
        }
    }
}
