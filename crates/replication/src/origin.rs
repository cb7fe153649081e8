//! The origin of a store: its service, its partition, and the backup that it was restored from.
//!
//! Invariant: a store only gains service ids, so a backup keeps matching its service.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Batch, BatchId, Epoch, Sequence};
use headcount_model::{Partition, Partitioning};

/// Maximum number of ids of a service that a store keeps.
pub(crate) const SERVICE_IDS_MAX: usize = 16;

/// Random bits of a [`ServiceId`].
const RANDOM_BITS: u32 = 80;

/// An id of a service: when it began (48 bits, in Unix milliseconds), then random bits. As text, 32
/// hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ServiceId(pub u128);

impl ServiceId {
    /// The id of a service that began at this time.
    pub fn new(began_at_ms: u64, random: u128) -> Self {
        Self((u128::from(began_at_ms) << RANDOM_BITS) | (random % (1 << RANDOM_BITS)))
    }

    /// When the service began, in milliseconds since the Unix epoch.
    pub fn began_at_ms(self) -> u64 {
        (self.0 >> RANDOM_BITS) as u64
    }
}

impl fmt::Display for ServiceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl From<ServiceId> for String {
    fn from(id: ServiceId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for ServiceId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u128::from_str_radix(&text, 16).map(Self)
    }
}

/// The identity of a service. Nodes do not agree on an id beforehand: each generates its own, and
/// adds any older id that it learns of. So all converge on the oldest id, which names the service.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Vec<ServiceId>")]
pub struct Service(Vec<ServiceId>);

impl From<Vec<ServiceId>> for Service {
    fn from(mut ids: Vec<ServiceId>) -> Self {
        ids.sort_unstable();
        ids.dedup();
        ids.truncate(SERVICE_IDS_MAX);
        Self(ids)
    }
}

impl Service {
    /// The known ids, oldest first. Empty if the service is unknown.
    pub fn ids(&self) -> &[ServiceId] {
        &self.0
    }

    /// The oldest id, which names the service.
    pub fn name(&self) -> Option<ServiceId> {
        self.0.first().copied()
    }

    /// Whether the two have an id in common.
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.iter().any(|id| other.0.contains(id))
    }

    /// Adds the oldest id of `other`, which comes from another store of the same service, if it is
    /// older than all known ids. Returns whether the id was added.
    pub fn learn(&mut self, other: &Self) -> bool {
        let older = other
            .name()
            .filter(|theirs| self.name().is_none_or(|own| *theirs < own));
        self.0.splice(..0, older);
        self.0.truncate(SERVICE_IDS_MAX);
        older.is_some()
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => name.fmt(f),
            None => f.write_str("(unknown)"),
        }
    }
}

/// The service and partition that a store belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The store's service.
    pub service: Service,
    /// The store's partition.
    pub partition: Partition,
    /// The number of the service's partitions.
    pub partitioning: Partitioning,
    /// Set if the store's history came from a backup or from `serve`, not from its cluster's log.
    pub restored: Option<Restored>,
}

/// History that a store brings into a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restored {
    /// Identifies this history; see [`history_mark`]. Equal only for stores with the same items.
    pub epoch: Epoch,
    /// When the backup began, in Unix milliseconds; the same for all partitions of one backup.
    pub taken_at_ms: u64,
    /// Whether the backup named its service. Backups of earlier releases do not.
    pub is_identified: bool,
}

/// The epoch that stands for any restored history of a partition; see [`history_mark`].
pub const RESTORED_EPOCH: Epoch = Epoch(u128::from_be_bytes(*b"restored history"));

/// The message that a counter reports while it waits for restored history.
pub const NOT_RESTORED: &str = "not restored: it has nothing of the backup yet. Run headcount \
    restore for a counter of its partition, one counter at a time. If that is the only replica, \
    what was posted meanwhile is lost with its directory: post it again";

/// The two batches of an epoch that stands for a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// Committed by a store that has the history. It spreads only in snapshots, with that history.
    Held = 1,
    /// Published to all queues. A counter without the history then has a hole, so its answers are
    /// not exact and it starts to catch up.
    Required = 2,
}

/// Builds a history mark: a batch without items that every release records in its position. The
/// batch is identical on every node, so it is never a fork.
pub fn history_mark(epoch: Epoch, mark: Mark) -> Batch {
    let id = BatchId {
        epoch,
        sequence: mark as Sequence,
    };
    Batch::sentinel(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_end_with_the_oldest_id_and_their_backups_still_fit() {
        let [old, middle, young] =
            [1, 2, 3].map(|at| Service::from(vec![ServiceId::new(at, !u128::from(at))]));
        let mut store = middle.clone();
        assert!(!store.learn(&young) && !store.learn(&Service::default()));
        assert!(!store.is_same(&old));
        assert!(store.learn(&old) && !store.learn(&old));
        assert_eq!(store.name().map(ServiceId::began_at_ms), Some(1));
        assert!(store.is_same(&old) && store.is_same(&middle) && !store.is_same(&young));
    }
}
