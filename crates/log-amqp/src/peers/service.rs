//! Which service the counters belong to, and whether restored history may join them.
//!
//! Invariant: restored history is refused only if it cannot be this cluster's own past. A merge is
//! irreversible, so no node adopts the service id of a restored store before that store is
//! admitted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::announcement::{Announcement, Nodes, Role, ServiceClaim};
use headcount_replication::{CounterName, Service};

/// How long a claim stays valid without being announced again.
const CLAIM_AGE_MAX: Duration = Duration::from_secs(3);
/// Maximum claims that a coordinator relays. A single service produces only a few.
const RELAYED_MAX: usize = 16;

fn present(nodes: &Nodes) -> impl Iterator<Item = &Announcement> {
    let fresh = nodes
        .values()
        .filter(|node| node.seen_at.elapsed() < CLAIM_AGE_MAX);
    fresh
        .map(|node| &*node.announcement)
        .filter(|announcement| !announcement.is_unmet)
}

/// Returns the unexpired claims in `nodes`, whether made by counters or relayed by coordinators.
pub(crate) fn claims(nodes: &Nodes) -> impl Iterator<Item = &ServiceClaim> {
    present(nodes).flat_map(|node| &node.services)
}

/// The oldest service among the admitted counters, whose id a counter adopts. `uptime` is that of
/// the counter.
///
/// A counter that has just started ignores relays while it is not `complete`. They may come from
/// lost counters that it replaces, and their id would suggest that it has copied their data.
pub fn oldest_service(nodes: &Nodes, complete: bool, uptime: Duration) -> Option<&Service> {
    // A claim ages once in the coordinator, and again in the relay.
    let takes_relays = complete || uptime >= 2 * CLAIM_AGE_MAX;
    let heard = present(nodes).filter(|node| takes_relays || node.role == Role::Counter);
    heard
        .flat_map(|node| &node.services)
        .filter(|claim| !claim.arriving && claim.service.name().is_some())
        .map(|claim| &claim.service)
        .min_by_key(|service| service.name())
}

/// The ids of the admitted and complete counters, if any is heard. A counter that lost its disk has
/// a new, meaningless id.
pub fn running_service(nodes: &Nodes) -> Option<Service> {
    let running = claims(nodes).filter(|claim| claim.complete && !claim.arriving);
    let ids = Vec::from_iter(running.flat_map(|claim| claim.service.ids()).copied());
    (!ids.is_empty()).then(|| ids.into())
}

/// Whether counter `own` has heard from a peer, or from a coordinator that names no other counter.
pub(crate) fn has_heard_cluster(own: &CounterName, nodes: &Nodes) -> bool {
    present(nodes).any(|node| match node.role {
        Role::Counter => node.name != own.as_str(),
        _ => node.named == [own.as_str()],
    })
}

/// Whether an admitted counter of any partition is complete. A store without an origin, as in the
/// simulator, makes no claim.
pub(crate) fn has_complete(nodes: &Nodes) -> bool {
    claims(nodes).any(|claim| claim.complete && !claim.arriving)
        || present(nodes).any(|node| node.complete && node.services.is_empty())
}

/// Whether another counter of this partition is complete.
pub(crate) fn has_complete_peer(own: &CounterName, nodes: &Nodes) -> bool {
    present(nodes)
        .any(|node| node.role == Role::Counter && node.name != own.as_str() && node.complete)
}

/// State shared by the partitions of one node, which do not receive each other's announcements.
#[derive(Debug, Clone, Default)]
pub struct AcrossPartitions {
    /// The claims that a coordinator has received from counters, each with its latest arrival time.
    heard: Arc<Mutex<BTreeMap<ServiceClaim, Instant>>>,
    /// Whether this node has notified all partitions that the cluster is being restored.
    pub(crate) has_notified_all: Arc<tokio::sync::Mutex<bool>>,
}

impl AcrossPartitions {
    /// Records the claims of the counters among `nodes`.
    pub fn note(&self, nodes: &Nodes) {
        let mut heard = self.heard.lock();
        for node in nodes
            .values()
            .filter(|node| node.announcement.role == Role::Counter)
        {
            let claim = node.announcement.services.first();
            if let Some(claim) = claim.filter(|_| !node.announcement.is_unmet) {
                let mut claim = claim.clone();
                // Keep only the service's name. Each counter's own id would make every claim
                // distinct.
                if claim.backup_ms.is_none() {
                    claim.service = Vec::from_iter(claim.service.name()).into();
                }
                let at = heard.entry(claim).or_insert(node.seen_at);
                *at = node.seen_at.max(*at);
            }
        }
        heard.retain(|_, at| at.elapsed() < CLAIM_AGE_MAX);
    }

    /// Returns the claims to relay, oldest service first.
    pub fn relayed(&self) -> Vec<ServiceClaim> {
        self.heard
            .lock()
            .keys()
            .take(RELAYED_MAX)
            .cloned()
            .collect()
    }
}

/// How restored history relates to the cluster that it is about to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Relation {
    /// The history belongs to this service, or there is no evidence to the contrary.
    Fits,
    /// The cluster was started after the backup was taken, but before it was restored.
    Precedes,
    /// The cluster was already running as this other service when the backup was taken.
    Beside(Service),
    /// Other stores are restored from this other service.
    Contradicts(Service),
}

/// Classifies a store restored from a backup taken at `taken_at_ms`, given the claims in `heard`.
pub(crate) fn relate(own: &ServiceClaim, taken_at_ms: u64, heard: &[ServiceClaim]) -> Relation {
    let is_own = |claim: &ServiceClaim| claim.service.is_same(&own.service);
    let admitted = heard.iter().filter(|claim| !claim.arriving);
    if admitted.clone().any(is_own) {
        return Relation::Fits;
    }
    let restored = heard
        .iter()
        .find(|claim| claim.backup_ms.is_some() && !is_own(claim));
    if let Some(other) = restored.filter(|_| own.backup_ms.is_some()) {
        return Relation::Contradicts(other.service.clone());
    }
    // Ignore incomplete counters: a counter that lost its disk has a new, meaningless id.
    let running = admitted.filter(|claim| claim.complete);
    match running.filter_map(|claim| claim.service.name()).min() {
        None => Relation::Fits,
        Some(name) if name.began_at_ms() > taken_at_ms => Relation::Precedes,
        Some(name) => Relation::Beside(vec![name].into()),
    }
}

/// The times of the other backups that stores were restored from.
pub(crate) fn other_backups(taken_at_ms: u64, heard: &[ServiceClaim]) -> BTreeSet<u64> {
    let times = heard.iter().filter_map(|claim| claim.backup_ms);
    times.filter(|at| *at != taken_at_ms).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_replication::ServiceId;

    /// Builds the claim of a service that began at `began_at_ms`. Keywords in `words` set its
    /// flags.
    fn claim(began_at_ms: u64, words: &str) -> ServiceClaim {
        ServiceClaim {
            service: vec![ServiceId::new(began_at_ms, 0)].into(),
            backup_ms: words.contains("restored").then_some(50),
            arriving: words.contains("arriving"),
            complete: !words.contains("empty"),
        }
    }

    #[test]
    fn history_is_refused_only_if_it_can_not_be_the_past_of_the_cluster() {
        let own = claim(10, "restored arriving");
        let other = claim(20, "").service;
        for (heard, relation) in [
            (vec![], Relation::Fits),
            (
                vec![claim(10, ""), claim(20, "restored arriving")],
                Relation::Fits,
            ),
            (vec![claim(20, "empty")], Relation::Fits),
            (vec![claim(60, "")], Relation::Precedes),
            (
                vec![claim(60, ""), claim(20, "")],
                Relation::Beside(other.clone()),
            ),
            (
                vec![claim(20, "restored")],
                Relation::Contradicts(other.clone()),
            ),
            (
                vec![claim(20, "restored arriving")],
                Relation::Contradicts(other),
            ),
        ] {
            let heard = [vec![own.clone()], heard].concat();
            assert_eq!(relate(&own, 50, &heard), relation, "{heard:?}");
        }
        assert_eq!(relate(&claim(70, "arriving"), 50, &[own]), Relation::Fits);
    }
}
