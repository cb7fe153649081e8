//! Partitions of all items, so that one huge tenant can be spread over several counters.
//!
//! Invariant: every item belongs to exactly one partition, determined only by its tenant's name,
//! its hash and the number of partitions.
//!
//! The coordinator splits posts by [`Partition`], and each partition is then a cluster of its own,
//! with its own queues and stores (docs/internals/partitions.md). Nothing below the coordinator's
//! routing has several.

use std::cell::RefCell;
use std::fmt;

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::items::group_name::tenant_of;
use crate::{CheckedTenant, GroupName, ItemHash};

/// The maximum number of partitions of a cluster.
pub const PARTITIONS_MAX: u16 = 1024;

/// Capacity of the per-thread cache of tenant hashes: a table of 16,384 slots, 650 kB.
const CACHED_TENANTS_MAX: usize = 14_000;
/// Maximum length of a cached name, in bytes. Long names take memory outside the table.
const CACHED_NAME_BYTES_MAX: usize = 64;

thread_local! {
    /// The hashes of the tenants in recent posts. In a body with many tenants, their names take
    /// nearly as long to hash as the ids.
    static TENANT_HASHES: RefCell<HashMap<GroupName, ItemHash>> = RefCell::default();
}

/// The number of a partition, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition(pub u16);

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The partition fields of stored formats and of messages between nodes.
///
/// The formats allow for several partitions in one log or store, which no release has used. So the
/// number is always 0 and the count always 1, whichever partition of a cluster the data belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u16", try_from = "u16")]
pub struct SolePartition;

impl SolePartition {
    /// The value of a field for the partition's number.
    pub const NUMBER: u16 = 0;
    /// The value of a field for the number of partitions.
    pub const COUNT: u16 = 1;
}

/// A format names another partition than the [`SolePartition`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it names partition {0}, but a log or a store has only partition 0")]
pub struct OtherPartition(pub u16);

impl From<SolePartition> for u16 {
    fn from(_: SolePartition) -> Self {
        SolePartition::NUMBER
    }
}

impl TryFrom<u16> for SolePartition {
    type Error = OtherPartition;

    fn try_from(number: u16) -> Result<Self, OtherPartition> {
        match number {
            Self::NUMBER => Ok(Self),
            other => Err(OtherPartition(other)),
        }
    }
}

/// The number of partitions, fixed when a cluster is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Partitioning {
    count: u16,
}

impl Partitioning {
    /// One partition, 0, for all hashes.
    pub const SINGLE: Self = Self { count: 1 };

    /// Divides the space into `count` partitions; `None` unless 1 ≤ `count` ≤ [`PARTITIONS_MAX`].
    pub fn new(count: u16) -> Option<Self> {
        (1..=PARTITIONS_MAX)
            .contains(&count)
            .then_some(Self { count })
    }

    /// The number of partitions.
    pub fn count(self) -> u16 {
        self.count
    }

    /// The partition of all hashes, if there is only one partition.
    pub fn only(self) -> Option<Partition> {
        (self.count == 1).then_some(Partition(0))
    }

    /// All partitions, in order.
    pub fn all(self) -> impl Iterator<Item = Partition> {
        (0..self.count).map(Partition)
    }

    /// How a tenant's items are divided. `tenant` may be the name of any of the tenant's groups,
    /// with the same result, so an id and its sightings are in the same partition.
    pub fn of_tenant(self, tenant: &str) -> TenantPartitioning {
        let first = match self.count {
            1 => 0,
            count => scaled(&ItemHash::of_id(tenant_of(tenant)), count),
        };
        TenantPartitioning {
            count: self.count,
            first,
        }
    }

    /// Like [`Self::of_tenant`], but caches the tenant's hash.
    pub(crate) fn of_recent_tenant(self, tenant: CheckedTenant<'_>) -> TenantPartitioning {
        let hash = TENANT_HASHES.with_borrow_mut(|hashes| {
            hashes.get(tenant.as_str()).copied().unwrap_or_else(|| {
                let hash = ItemHash::of_id(tenant.as_str());
                if hashes.len() == CACHED_TENANTS_MAX {
                    hashes.clear();
                }
                if tenant.as_str().len() <= CACHED_NAME_BYTES_MAX {
                    hashes.insert(tenant.into(), hash);
                }
                hash
            })
        });
        TenantPartitioning {
            count: self.count,
            first: scaled(&hash, self.count),
        }
    }
}

/// How one tenant's items are divided: each partition owns a range of hashes. The assignment is
/// rotated by the tenant's name, so that an id which many tenants use is spread too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TenantPartitioning {
    count: u16,
    /// The partition that owns the lowest range of hashes.
    first: u16,
}

impl TenantPartitioning {
    /// The partition of the item with this hash.
    pub fn of(self, hash: &ItemHash) -> Partition {
        Partition((scaled(hash, self.count) + self.first) % self.count)
    }

    /// All partitions in hash order, each with the lowest hash of its range. A range ends where the
    /// next begins.
    pub fn ranges(self) -> impl Iterator<Item = (Partition, ItemHash)> {
        (0..self.count).map(move |range| {
            let head = (u64::from(range) << 32).div_ceil(u64::from(self.count));
            let mut hash = ItemHash([0; _]);
            hash.0[..4].copy_from_slice(&(head as u32).to_be_bytes());
            (Partition((range + self.first) % self.count), hash)
        })
    }
}

/// The first 32 bits of a hash, scaled to numbers below `count`. This distributes evenly without a
/// division (Lemire, "Fast random integer generation in an interval", 2019).
fn scaled(hash: &ItemHash, count: u16) -> u16 {
    let head = u32::from_be_bytes([hash.0[0], hash.0[1], hash.0[2], hash.0[3]]);
    ((u64::from(head) * u64::from(count)) >> 32) as u16
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::TenantName;

    /// The allowed deviation from 1,000 items per partition, for 4,000 items in four partitions.
    const UNEVEN_MAX: u32 = 150;

    fn sizes(items: impl Iterator<Item = (String, String)>) -> [u32; 4] {
        let four = Partitioning::new(4).expect("valid");
        let mut sizes = [0; 4];
        for (tenant, id) in items {
            let hash = ItemHash::of_id(&id);
            sizes[usize::from(four.of_tenant(&tenant).of(&hash).0)] += 1;
            let single = Partitioning::SINGLE.of_tenant(&tenant);
            assert_eq!(single.of(&hash), Partition(0));
        }
        sizes
    }

    #[test]
    fn one_tenant_and_one_id_spread_evenly() {
        let name = |number: u32| number.to_string();
        let one_tenant = sizes((0..4_000).map(|id| ("t".to_owned(), name(id))));
        let one_id = sizes((0..4_000).map(|tenant| (name(tenant), "id".to_owned())));
        for sizes in [one_tenant, one_id] {
            let is_even = |size: &u32| size.abs_diff(1_000) < UNEVEN_MAX;
            assert!(sizes.iter().all(is_even), "{sizes:?}");
        }
    }

    #[test]
    fn a_partition_has_a_range_of_hashes() {
        for (count, tenant) in [(1, "t"), (4, "t"), (7, "u"), (1024, "v")] {
            let partitioning = Partitioning::new(count).expect("valid");
            let of_tenant = partitioning.of_tenant(tenant);
            let ranges: Vec<_> = of_tenant.ranges().collect();
            assert!(ranges.is_sorted_by_key(|(_, first)| first.0));
            for (partition, first) in &ranges {
                assert_eq!(of_tenant.of(first), *partition);
            }
            let partitions: BTreeSet<_> = ranges.into_iter().map(|(of, _)| of).collect();
            assert!(partitions.into_iter().eq(partitioning.all()));
        }
    }

    /// An item's partition must never change, or the item would count twice.
    #[test]
    fn items_stay_in_their_partitions() {
        let sixteen = Partitioning::new(16).expect("valid");
        let of = |tenant, id| sixteen.of_tenant(tenant).of(&ItemHash::of_id(id)).0;
        let found = [("asd", "5"), ("asd", "8"), ("acme", "5"), ("é", "x y")];
        assert_eq!(found.map(|(tenant, id)| of(tenant, id)), [0, 11, 6, 13]);
    }

    #[test]
    fn a_remembered_tenant_is_divided_like_any_other() {
        for number in (0..2 * CACHED_TENANTS_MAX).flat_map(|number| [number, number / 2]) {
            let tenant = TenantName::new(&number.to_string()).expect("valid");
            let partitioning = Partitioning::new(1 + (number % 64) as u16).expect("valid");
            let expected = partitioning.of_tenant(tenant.as_str());
            assert_eq!(partitioning.of_recent_tenant(tenant.tenant()), expected);
            assert!(TENANT_HASHES.with_borrow(HashMap::len) <= CACHED_TENANTS_MAX);
        }
    }

    #[test]
    fn the_number_of_partitions_is_limited() {
        assert_eq!(Partitioning::new(0), None);
        assert_eq!(Partitioning::new(PARTITIONS_MAX + 1), None);
    }
}
