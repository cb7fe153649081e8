//! Group-by state for one tenant: its time buckets overall, and for the groups with the lowest
//! keys.
//!
//! Invariant: at most 1.5 times `groups_max` groups are held. An evicted group never returns,
//! because the greatest admitted key only decreases.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;

use headcount_model::{
    Aggregate, BucketAggregate, GroupCells, GroupKey, MeterPageQuery, split_group_key,
};

/// Sorting up to this many groups needs no allocation.
const FEW_GROUPS_MAX: usize = 16;

/// The contribution of some lines of one group to one bucket.
#[derive(Clone)]
pub(super) struct Addend {
    pub(super) bucket: usize,
    /// The signed number of lines.
    pub(super) count: i64,
    pub(super) cell: BucketAggregate,
}

impl Addend {
    #[inline]
    fn add_to(&self, cells: &mut [BucketAggregate], aggregate: Aggregate) {
        cells[self.bucket] = aggregate.merge(cells[self.bucket], self.cell);
    }
}

/// Groups in order of first appearance.
#[derive(Default)]
struct Held {
    groups: GroupCells,
    /// The signed number of each group's lines.
    counts: Vec<i64>,
    index: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl Held {
    #[inline]
    fn find(&self, key: &str) -> Option<usize> {
        let is_same = |at: &u32| self.groups.key(*at as usize) == key;
        let found = self.index.find(self.hasher.hash_one(key), is_same);
        found.map(|at| *at as usize)
    }

    /// Appends a new group, and returns its index.
    #[inline]
    fn push(
        &mut self,
        key: &str,
        count: i64,
        cells: impl IntoIterator<Item = BucketAggregate>,
    ) -> usize {
        let at = self.counts.len() as u32;
        self.groups.push(key, cells);
        self.counts.push(count);
        let hash = |at: &u32| self.hasher.hash_one(self.groups.key(*at as usize));
        self.index.insert_unique(hash(&at), at, hash);
        at as usize
    }

    /// The key and the index of each group.
    fn keys(&self) -> SmallVec<(&str, usize), FEW_GROUPS_MAX> {
        self.groups.iter().map(|(key, _)| key).zip(0..).collect()
    }

    fn clear(&mut self) {
        self.groups.clear();
        self.counts.clear();
        self.index.clear();
    }
}

/// See the module documentation. Keys are those of [`GroupCells`].
#[derive(Default)]
pub(super) struct GroupTable {
    pub(super) aggregate: Aggregate,
    pub(super) buckets: Vec<BucketAggregate>,
    held: Held,
    groups_max: usize,
    after: Option<String>,
    /// The greatest key that is admitted, once groups were evicted.
    last: Option<String>,
    key: String,
}

impl GroupTable {
    /// Keeps the first `groups_max` groups whose keys are greater than `after`.
    pub(super) fn new(asked: &MeterPageQuery, after: Option<&GroupKey>, groups_max: usize) -> Self {
        let mut groups = Self::default();
        groups.restart(asked, after, groups_max);
        groups
    }

    /// Like [`Self::new`], but keeps the memory.
    pub(super) fn restart(
        &mut self,
        asked: &MeterPageQuery,
        after: Option<&GroupKey>,
        groups_max: usize,
    ) {
        self.held.clear();
        self.buckets = vec![None; asked.period.buckets()];
        (self.aggregate, self.groups_max) = (asked.aggregate, groups_max);
        (self.after, self.last) = (after.map(|dimensions| dimensions.join("\0")), None);
    }

    /// The keys that bound the admitted groups: an exclusive lower and an inclusive upper one.
    pub(super) fn bounds(&self) -> [Option<GroupKey>; 2] {
        [&self.after, &self.last].map(|key| key.as_deref().map(split_group_key))
    }

    /// Adds to the tenant's buckets and, if there are dimensions, to their group.
    #[inline]
    pub(super) fn add<'t>(
        &mut self,
        mut dimensions: impl Iterator<Item = &'t str>,
        addend: &Addend,
    ) {
        addend.add_to(&mut self.buckets, self.aggregate);
        let Some(first) = dimensions.next() else {
            return;
        };
        let Some(second) = dimensions.next() else {
            return self.add_to_group(first, addend);
        };
        let mut key = std::mem::take(&mut self.key);
        key.clear();
        key.extend([first, "\0", second]);
        dimensions.for_each(|text| key.extend(["\0", text]));
        self.add_to_group(&key, addend);
        self.key = key;
    }

    #[inline]
    fn add_to_group(&mut self, key: &str, addend: &Addend) {
        let is_evicted = self.last.as_deref().is_some_and(|last| key > last);
        if is_evicted || self.after.as_deref() >= Some(key) {
            return;
        }
        let held = &mut self.held;
        let blank = std::iter::repeat_n(None, self.buckets.len());
        let at = held.find(key).unwrap_or_else(|| held.push(key, 0, blank));
        held.counts[at] = held.counts[at].wrapping_add(addend.count);
        addend.add_to(held.groups.cells_mut(at), self.aggregate);
        if held.groups.len() > self.groups_max + self.groups_max / 2 {
            self.evict();
        }
    }

    /// Keeps the first `groups_max` groups. Evicting in bulk spares each row an ordered map.
    fn evict(&mut self) {
        let all = std::mem::take(&mut self.held);
        let mut keys = all.keys();
        let (_, (last, _), _) = keys.select_nth_unstable(self.groups_max - 1);
        self.last = Some((*last).to_owned());
        self.held.groups.reserve_for(&all.groups);
        self.held.index = HashTable::with_capacity(keys.len());
        for &(key, at) in &keys[..self.groups_max] {
            (self.held).push(key, all.counts[at], all.groups.cells(at).iter().copied());
        }
    }

    /// Moves the groups to `found`, except groups whose lines cancel out. If more groups follow,
    /// returns the last key held, cancelled or not, to resume after.
    pub(super) fn drain_into(&mut self, found: &mut GroupCells) -> Option<GroupKey> {
        if self.held.groups.len() > self.groups_max {
            self.evict();
        }
        let Held { groups, counts, .. } = &self.held;
        let mut keys = self.held.keys();
        keys.sort_unstable_by_key(|(key, _)| *key);
        found.reserve_for(groups);
        for (key, at) in keys.into_iter().filter(|(_, at)| counts[*at] != 0) {
            found.push(key, groups.cells(at).iter().copied());
        }
        self.held.clear();
        self.last.take().as_deref().map(split_group_key)
    }
}
