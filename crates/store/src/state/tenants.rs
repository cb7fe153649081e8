//! The tenants of a memtable: their names, and how many of its keys each has. To the engine, a
//! group of any kind is a tenant like any other.
//!
//! Invariant: numbers start at 0, in order of first appearance, without gaps. A tenant's count is
//! the number of its keys in the same memtable.

use std::collections::BinaryHeap;
use std::ops::Range;

use headcount_model::{ErasedTenants, GroupName};

use super::key_totals::KeyTotals;
use crate::util::hash::{name_hash, random};
use crate::util::hash_index::HashIndex;
use crate::{GroupCount, WriteBatch};

/// Memory of a tenant in bytes: its name, its count, its slots in an index that is half full, and
/// a share of what doubling leaves unused.
pub(crate) const TENANT_BYTES: usize = 24 + 8 + 10 + 8;
/// Maximum length in bytes of a name that needs no allocation.
const INLINE_BYTES: usize = 23;

/// A tenant's number in one memtable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantNumber(pub u32);

/// See the module documentation.
pub(crate) struct TenantTable {
    names: Vec<GroupName>,
    /// Numbers by the hash of the name. A table with room for all tenants that a memtable can have
    /// would mostly be empty, and would not fit into the processor's caches.
    numbers: HashIndex,
    /// Random, so that clients cannot choose names that collide.
    seeds: (u64, u64),
    /// Counts by number.
    counts: Vec<u64>,
    long_names_bytes: usize,
    has_other_kinds: bool,
}

/// Memory in bytes that a name takes beside its place.
pub(crate) fn long_name_bytes(name: &GroupName) -> usize {
    let length = name.as_str().len();
    if length > INLINE_BYTES { length } else { 0 }
}

impl TenantTable {
    /// Makes a table that holds `capacity` tenants before it grows.
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self {
            names: Vec::new(),
            // With room, nearly every guess is right.
            numbers: HashIndex::new(2 * capacity, []),
            seeds: (random(), random()),
            counts: Vec::new(),
            long_names_bytes: 0,
            has_other_kinds: false,
        }
    }

    /// Makes the system provide the memory of the empty index now.
    pub(crate) fn populate(&mut self) {
        self.numbers.populate();
    }

    /// The number of tenants.
    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    /// Whether any group holds keys other than ids.
    pub(crate) fn has_other_kinds(&self) -> bool {
        self.has_other_kinds
    }

    /// The names, by number.
    pub(crate) fn names(&self) -> &[GroupName] {
        &self.names
    }

    /// Memory that the tenants take, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.names.len() * TENANT_BYTES + self.long_names_bytes
    }

    /// Returns a tenant's number, or `None` if it has no keys here.
    pub(crate) fn number(&self, tenant: &str) -> Option<TenantNumber> {
        let hash = name_hash(tenant, self.seeds);
        let guess = self.numbers.guess(hash);
        match self.names.get(guess as usize) {
            Some(name) if name.as_str() == tenant => Some(TenantNumber(guess)),
            _ => self.find(hash, tenant),
        }
    }

    #[inline]
    fn find(&self, hash: u64, tenant: &str) -> Option<TenantNumber> {
        let found = self
            .numbers
            .find(hash, |at| self.names[at].as_str() == tenant);
        found.map(|at| TenantNumber(at as u32))
    }

    /// Finds several tenants. `numbers` gets one for each name, or `unknown`.
    ///
    /// The lookups of one loop do not depend on each other, so the processor waits for many cache
    /// misses at the same time.
    pub(crate) fn numbers<'n>(
        &self,
        names: impl Iterator<Item = &'n GroupName> + Clone,
        unknown: TenantNumber,
        numbers: &mut Vec<TenantNumber>,
    ) {
        let hash = |name: &GroupName| name_hash(name.as_str(), self.seeds);
        let hashes: Vec<u64> = names.clone().map(hash).collect();
        self.numbers.touch(hashes.iter().copied());
        numbers.clear();
        numbers.extend(
            hashes
                .iter()
                .map(|hash| TenantNumber(self.numbers.guess(*hash))),
        );
        self.touch_names(numbers);
        for ((number, name), hash) in numbers.iter_mut().zip(names).zip(hashes) {
            if self.names.get(number.0 as usize) != Some(name) {
                *number = self.find(hash, name.as_str()).unwrap_or(unknown);
            }
        }
    }

    /// Loads names into the processor's cache, without a branch for numbers that no tenant has.
    fn touch_names(&self, numbers: &[TenantNumber]) {
        if let Some(last) = self.names.len().checked_sub(1) {
            let names = numbers
                .iter()
                .map(|number| &self.names[last.min(number.0 as usize)]);
            std::hint::black_box(names.map(|name| name.as_str().len()).sum::<usize>());
        }
    }

    /// The count of a tenant.
    pub(crate) fn count_of(&self, number: TenantNumber) -> u64 {
        self.counts[number.0 as usize]
    }

    /// The numbers of the keys that `erased` hides.
    pub(crate) fn hidden(&self, erased: &ErasedTenants) -> KeyTotals {
        if erased.is_empty() {
            KeyTotals::default()
        } else {
            self.totals(|name| erased.hides(name))
        }
    }

    /// The numbers of the keys of some groups.
    pub(crate) fn totals(&self, is_wanted: impl Fn(&GroupName) -> bool) -> KeyTotals {
        let groups = self.names.iter().zip(self.counts.iter().copied());
        KeyTotals::of(groups.filter(|(group, _)| is_wanted(group)))
    }

    /// Adds the tenants and the counts of a commit.
    pub(crate) fn apply(&mut self, staged: &WriteBatch) {
        self.extend(staged.tenants());
        for (number, added) in staged.added() {
            self.count(number, added);
        }
    }

    /// Adds a tenant, which must be absent. Returns its number.
    pub(crate) fn add(&mut self, name: GroupName) -> TenantNumber {
        let number = TenantNumber(self.names.len() as u32);
        self.extend(&[name]);
        number
    }

    /// Adds tenants, which must be absent and differ from each other.
    fn extend(&mut self, names: &[GroupName]) {
        let hash = |name: &GroupName| name_hash(name.as_str(), self.seeds);
        let first = self.names.len();
        let end = self.names.len() + names.len();
        if end > self.numbers.capacity() {
            self.numbers = HashIndex::new(2 * end, self.names.iter().map(hash));
        }
        self.numbers.extend(first, names.iter().map(hash));
        self.long_names_bytes += names.iter().map(long_name_bytes).sum::<usize>();
        self.has_other_kinds |= names.iter().any(|name| !name.is_ids());
        self.names.extend_from_slice(names);
        self.counts.resize(end, 0);
    }

    /// Adds to a tenant's count.
    pub(crate) fn count(&mut self, number: TenantNumber, added: u64) {
        if let Some(count) = self.counts.get_mut(number.0 as usize) {
            *count += added;
        }
    }

    /// Copies names and counts, by number.
    pub(crate) fn copy(&self) -> TenantsCopy {
        TenantsCopy::new(self.names.clone(), self.counts.clone())
    }

    /// The counts of all tenants, by number.
    pub(crate) fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Lists up to `limit` tenants in ascending byte order, beginning with the first for which
    /// `is_before` is false.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn list(&self, is_before: impl Fn(&str) -> bool, limit: usize) -> Vec<GroupCount> {
        let mut least = BinaryHeap::new();
        self.keep_least(0..self.len(), is_before, &mut least, limit);
        let listed = least.into_sorted_vec().into_iter();
        listed
            .map(|(name, number)| (name, self.count_of(number)))
            .collect()
    }

    /// Adds the tenants with these numbers to `least`, skipping names for which `is_before` holds,
    /// and keeps the smallest `limit`. A sort of all names would take ten times as long.
    pub(crate) fn keep_least(
        &self,
        numbers: Range<usize>,
        is_before: impl Fn(&str) -> bool,
        least: &mut BinaryHeap<(GroupName, TenantNumber)>,
        limit: usize,
    ) {
        for (name, number) in self.names[numbers.clone()].iter().zip(numbers) {
            let greatest = least.peek().filter(|_| least.len() >= limit);
            let is_beyond = greatest.is_some_and(|(greatest, _)| name >= greatest);
            if !is_beyond && !is_before(name.as_str()) {
                least.push((name.clone(), TenantNumber(number as u32)));
                if least.len() > limit {
                    least.pop();
                }
            }
        }
    }
}

/// The tenants of a memtable at one moment.
pub(crate) struct TenantsCopy {
    names: Vec<GroupName>,
    counts: Vec<u64>,
}

impl TenantsCopy {
    /// Makes it from [`TenantTable::names`] and [`TenantTable::counts`] of the same commit.
    pub(crate) fn new(names: Vec<GroupName>, counts: Vec<u64>) -> Self {
        Self { names, counts }
    }

    /// The names, by number.
    pub(crate) fn names(&self) -> &[GroupName] {
        &self.names
    }

    /// The tenants with their counts, ascending.
    pub(crate) fn into_sorted(self) -> Vec<GroupCount> {
        let mut tenants: Vec<GroupCount> = self.names.into_iter().zip(self.counts).collect();
        tenants.sort_unstable();
        tenants
    }
}

#[cfg(any(test, feature = "test-util"))]
impl From<TenantsCopy> for TenantTable {
    fn from(copy: TenantsCopy) -> Self {
        let mut tenants = Self::with_capacity(copy.names.len());
        tenants.extend(&copy.names);
        tenants.counts = copy.counts;
        tenants
    }
}
