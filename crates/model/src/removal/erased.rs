//! Erased tenants, and the marks (tombstones) that erase them.
//!
//! Invariant: the digest of a set depends on its names alone, and is 0 for the empty set.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::{GroupKind, GroupName, ItemHash, Partitioning, TenantItems, TenantName};

/// Maximum number of erased tenants. Every node keeps their names in memory.
pub const ERASED_TENANTS_MAX: usize = 100_000;

/// A set of erased tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErasedTenants {
    names: BTreeSet<TenantName>,
    digest: u64,
}

impl ErasedTenants {
    /// Adds a tenant.
    pub fn insert(&mut self, tenant: TenantName) {
        let digest = digest_of(&tenant);
        if self.names.insert(tenant) {
            self.digest ^= digest;
        }
    }

    /// Removes a tenant.
    pub fn remove(&mut self, tenant: &TenantName) {
        if self.names.remove(tenant) {
            self.digest ^= digest_of(tenant);
        }
    }

    /// Whether a tenant is erased.
    #[inline]
    pub fn contains(&self, tenant: &str) -> bool {
        !self.is_empty() && self.names.contains(tenant)
    }

    /// Whether `group` belongs to an erased tenant. The mark itself is never hidden.
    #[inline]
    pub fn hides(&self, group: &GroupName) -> bool {
        !self.is_empty()
            && !matches!(group.kind(), GroupKind::Mark | GroupKind::Horizon)
            && self.names.contains(group.tenant().as_str())
    }

    /// The number of tenants.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Whether the set is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// An order-independent hash of the names, for comparing sets.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The tenants, ascending.
    pub fn iter(&self) -> impl Iterator<Item = &TenantName> {
        self.names.iter()
    }

    /// The tenants after `name`, ascending; all tenants if `name` is `None`.
    pub fn after(&self, name: Option<&TenantName>) -> impl Iterator<Item = &TenantName> {
        let start = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.names.range::<TenantName, _>((start, Bound::Unbounded))
    }
}

impl Extend<TenantName> for ErasedTenants {
    fn extend<T: IntoIterator<Item = TenantName>>(&mut self, tenants: T) {
        tenants.into_iter().for_each(|tenant| self.insert(tenant));
    }
}

impl FromIterator<TenantName> for ErasedTenants {
    fn from_iter<T: IntoIterator<Item = TenantName>>(tenants: T) -> Self {
        let mut erased = Self::default();
        erased.extend(tenants);
        erased
    }
}

fn digest_of(tenant: &TenantName) -> u64 {
    let [digest @ .., _, _, _, _] = ItemHash::of_id(tenant.as_str()).0;
    u64::from_le_bytes(digest)
}

impl TenantItems {
    /// The mark that erases a tenant, with one key for each partition.
    pub fn mark(tenant: &TenantName, partitioning: Partitioning) -> Self {
        Self::in_each_partition(GroupName::of_mark(tenant.tenant()), partitioning)
    }

    /// The lowest hash of each partition, so that every partition receives one key of `group`.
    pub(crate) fn in_each_partition(group: GroupName, partitioning: Partitioning) -> Self {
        let ranges = partitioning.of_tenant(group.as_str()).ranges();
        Self {
            hashes: ranges.map(|(_, least)| least).collect(),
            tenant: group,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupedItems, Quarter};

    fn name(text: &str) -> TenantName {
        TenantName::new(text).expect("valid")
    }

    #[test]
    fn every_partition_gets_the_mark() {
        for partitioning in (1..).map_while(Partitioning::new) {
            let mark = TenantItems::mark(&name("asd"), partitioning);
            let parts = GroupedItems::from(vec![mark]).split(partitioning);
            assert!(parts.iter().map(|(of, _)| *of).eq(partitioning.all()));
        }
    }

    #[test]
    fn the_digest_knows_neither_order_nor_repetition() {
        let mut one = ErasedTenants::from_iter(["b", "a", "c", "a"].map(name));
        let other = ErasedTenants::from_iter(["a", "b"].map(name));
        assert_ne!(one.digest(), other.digest());
        one.remove(&name("c"));
        one.remove(&name("c"));
        assert_eq!(one.digest(), other.digest());
    }

    #[test]
    fn all_groups_of_a_tenant_are_hidden_but_its_mark() {
        let asd = name("asd");
        let erased = ErasedTenants::from_iter([name("asd")]);
        assert!(erased.hides(&asd) && erased.hides(&asd.voids()));
        assert!(erased.hides(&asd.sightings(Quarter::FIRST)));
        assert!(!erased.hides(&GroupName::of_mark(asd.tenant())) && !erased.hides(&name("as")));
    }
}
