//! Which replicas are known to have received every batch while their partition moves.
//!
//! Invariant: a coordinator publishes to every replica that its settings know and that has a queue,
//! but may be unaware of newer replicas. New replicas are proven to have caught up only when the
//! move removes the former replicas. Until then, a new replica cannot make an older one complete.

use tokio::time::Instant;

use super::announcement::{Announcement, Nodes, coordinators_alive};
use headcount_replication::{is_senior_replica, is_younger_replica};

/// Returns why `replica`, although complete, may lack batches from a coordinator that missed a
/// membership change. Returns `None` if no live coordinator reports a move.
pub fn may_be_bypassed(nodes: &Nodes, replica: &str, now: Instant) -> Option<String> {
    coordinators_alive(nodes, now).find_map(|node| bypassed_at(&node.announcement, replica))
}

/// Why a snapshot of `peer` can't make counter `own` complete; `None` if it can.
pub fn cannot_complete(nodes: &Nodes, own: &str, peer: &str, now: Instant) -> Option<String> {
    if !is_younger_replica(peer, own) {
        return None;
    }
    match coordinators_alive(nodes, now).next() {
        None => Some(format!(
            "no coordinator tells whether the move to {peer} has ended"
        )),
        Some(_) => may_be_bypassed(nodes, peer, now),
    }
}

fn bypassed_at(coordinator: &Announcement, replica: &str) -> Option<String> {
    let reaches = coordinator.reaches.as_ref()?;
    let Announcement { named, former, .. } = coordinator;
    // Until the coordinator has checked the queues, assume that every former counter still has one.
    let has_looked = named.iter().all(|name| reaches.contains(name));
    let mut leaving = former
        .iter()
        .filter(|name| !has_looked || reaches.contains(name));
    let all = named.iter().chain(leaving.clone());
    if is_senior_replica(replica, all, named.len()) {
        return None;
    }
    let Some(former) = leaving.find(|name| is_younger_replica(replica, name)) else {
        return Some(format!(
            "{replica} is still joining, and may not have got all batches"
        ));
    };
    Some(format!(
        "the queue of {former}, which is leaving, may have batches that {replica} never got. Let \
         {former} read it, or give it up for good with headcount remove-counter"
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::peers::{HeardNode, Role};

    /// A coordinator with these named counters, former ones, and queues that it reaches.
    fn coordinator([named, former, reaches]: [&str; 3], seen_at: Instant) -> Nodes {
        let names = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let announcement = Arc::new(Announcement {
            role: Role::Coordinator,
            named: names(named),
            former: names(former),
            reaches: Some(names(reaches)),
            ..Announcement::default()
        });
        let heard_node = HeardNode {
            announcement,
            seen_at,
        };
        [("k".to_owned(), heard_node)].into()
    }

    #[test]
    fn a_younger_replica_completes_an_older_one_only_after_its_move() {
        let now = Instant::now();
        for (stage, told, completes) in [
            ("copying", ["a-p0 b-p0", "", "a-p0 b-p0 n-p0-1"], false),
            (
                "retiring",
                ["b-p0 n-p0-1", "a-p0", "a-p0 b-p0 n-p0-1"],
                false,
            ),
            ("a start", ["b-p0 n-p0-1", "a-p0", ""], false),
            ("the end", ["b-p0 n-p0-1", "a-p0", "b-p0 n-p0-1"], true),
            (
                "its own move",
                ["b-p0 m-p0-2", "a-p0 n-p0-1", "b-p0 m-p0-2 n-p0-1"],
                true,
            ),
        ] {
            let nodes = coordinator(told, now);
            let why = cannot_complete(&nodes, "b-p0", "n-p0-1", now);
            assert_eq!(why.is_none(), completes, "{stage}: {why:?}");
            for (own, peer) in [("b-p0", "a-p0"), ("n-p0-1", "b-p0"), ("m-p0-2", "n-p0-1")] {
                assert_eq!(cannot_complete(&nodes, own, peer, now), None, "{stage}");
            }
            assert_eq!(may_be_bypassed(&nodes, "b-p0", now), None, "{stage}");
        }
        assert!(cannot_complete(&Nodes::new(), "b-p0", "n-p0-1", now).is_some());
    }
}
