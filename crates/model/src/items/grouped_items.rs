//! The content of posts and of batches: item hashes by group, and readings.
//!
//! Invariant: the groups are sorted by name, without duplicates, each with at least one hash. Each
//! item of a batch belongs to one post, and a new item is marked once, so exactly one post reports
//! it as new.

use std::borrow::Borrow;
use std::iter::repeat_n;
use std::sync::Arc;

use smallvec::SmallVec;

use super::name_order::each_ascending;
use crate::{
    CheckedTenant, ChunkRow, GroupKind, GroupName, ItemHash, MissedReading, Partition,
    Partitioning, ReadingBatch,
};

/// Hashes of items. One hash is stored inline, without an allocation, because a tenant often has
/// only one item in a batch.
pub type ItemHashes = SmallVec<ItemHash, 1>;

/// The hashes of all parts, with at most one allocation.
#[inline]
pub(crate) fn concatenated<'h>(parts: impl Iterator<Item = &'h [ItemHash]> + Clone) -> ItemHashes {
    let mut hashes = ItemHashes::with_capacity(parts.clone().map(<[_]>::len).sum());
    for part in parts {
        match part {
            // Most parts have a single hash, and a push is cheaper than a `memcpy` call.
            [hash] => hashes.push(*hash),
            _ => hashes.extend_from_slice_copy(part),
        }
    }
    hashes
}

/// The keys of one group, as hashes: a tenant's ids, its events of one quarter-hour, its voids, or
/// its mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantItems {
    /// The name of the group, which encodes the tenant, the [kind](Self::kind) of the keys, and any
    /// quarter-hour. It equals the tenant's name only for [`GroupKind::Ids`]; use
    /// [`GroupName::tenant`] to get the tenant.
    pub tenant: GroupName,
    /// The hashes of the items' ids. Duplicates are harmless.
    pub hashes: ItemHashes,
}

impl TenantItems {
    /// The kind of the group.
    #[inline]
    pub fn kind(&self) -> GroupKind {
        self.tenant.kind()
    }
}

/// Whether there are groups, and all of them are marks.
#[inline]
pub fn only_erases(groups: &[TenantItems]) -> bool {
    !groups.is_empty() && groups.iter().all(|group| group.kind() == GroupKind::Mark)
}

/// The number of items in all groups, with duplicates.
pub fn item_count(groups: &[TenantItems]) -> usize {
    groups.iter().map(|group| group.hashes.len()).sum()
}

/// The kind of the first of the sorted `groups`, which determines their format.
#[inline]
pub fn first_kind(groups: &[TenantItems]) -> GroupKind {
    groups.first().map_or(GroupKind::Ids, TenantItems::kind)
}

/// The items of a post or a batch. A post is grouped once, where it is parsed. The *index* of an
/// item counts the hashes of all groups first, and then the readings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupedItems {
    groups: Vec<TenantItems>,
    /// Shared, because a post's answer refers to its readings. `None` instead of an empty batch.
    readings: Option<Arc<ReadingBatch>>,
}

impl From<Vec<TenantItems>> for GroupedItems {
    fn from(mut groups: Vec<TenantItems>) -> Self {
        groups.retain(|group| !group.hashes.is_empty());
        if !groups.is_sorted_by(|one, next| one.tenant < next.tenant) {
            groups = combined(&groups, |_| {});
        }
        Self::of_sorted(groups)
    }
}

impl From<ReadingBatch> for GroupedItems {
    fn from(readings: ReadingBatch) -> Self {
        Self::default().with_readings(readings)
    }
}

/// Sorts `groups`, and merges groups with the same name. The sort is stable, so that the same input
/// always has the same form. Calls `visit` with each input index, in output order.
fn combined<G>(groups: &[G], mut visit: impl FnMut(usize)) -> Vec<TenantItems>
where
    G: Borrow<TenantItems>,
{
    let names = groups.iter().map(|group| group.borrow().tenant.as_str());
    let mut sorted = Vec::new();
    each_ascending(&names.collect::<Vec<_>>(), |indexes| {
        let parts = indexes.iter().map(|index| &groups[*index].borrow().hashes);
        let group = groups[indexes[0]].borrow().tenant.clone();
        let hashes = concatenated(parts.map(ItemHashes::as_slice));
        sorted.push(TenantItems {
            tenant: group,
            hashes,
        });
        indexes.iter().copied().for_each(&mut visit);
    });
    sorted
}

impl GroupedItems {
    /// Takes groups that are sorted, distinct and not empty.
    pub(super) fn of_sorted(groups: Vec<TenantItems>) -> Self {
        debug_assert!(groups.is_sorted_by(|one, next| one.tenant < next.tenant));
        Self {
            groups,
            readings: None,
        }
    }

    /// The same groups, with these readings.
    pub fn with_readings(self, readings: ReadingBatch) -> Self {
        let readings = (!readings.is_empty()).then(|| Arc::new(readings));
        Self { readings, ..self }
    }

    /// The items other than readings, sorted by group name.
    #[inline]
    pub fn groups(&self) -> &[TenantItems] {
        &self.groups
    }

    /// The readings, in their order of arrival.
    #[inline]
    pub fn readings(&self) -> &ReadingBatch {
        static NONE: ReadingBatch = ReadingBatch::new();
        self.readings.as_deref().unwrap_or(&NONE)
    }

    /// The readings alone, without a copy.
    pub fn only_readings(&self) -> Self {
        Self {
            groups: Vec::new(),
            readings: self.readings.clone(),
        }
    }

    /// The number of items, with duplicates.
    #[inline]
    pub fn len(&self) -> usize {
        item_count(&self.groups) + self.readings().len()
    }

    /// Whether there are no items.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.readings.is_none()
    }

    /// The tenants of all items, some more than once.
    pub fn tenants(&self) -> impl Iterator<Item = CheckedTenant<'_>> {
        let of_groups = self.groups.iter().map(|group| group.tenant.tenant());
        of_groups.chain(self.readings().tenants())
    }

    /// Converts the items to voids of the same ids.
    pub fn into_voids(mut self) -> Self {
        for group in &mut self.groups {
            group.tenant = GroupName::of_voids(group.tenant.tenant());
        }
        self.groups.into()
    }

    /// Converts the items to voids of the readings with the same ids.
    pub fn into_reading_voids(self) -> Self {
        let voids = self.groups.iter().flat_map(|group| {
            (group.hashes.iter()).map(|hash| (group.tenant.tenant(), ChunkRow::void(*hash)))
        });
        ReadingBatch::from_iter(voids).into()
    }

    /// Strips the text of ids from readings, leaving only their hashes.
    pub fn without_ids(self) -> Self {
        let all = self.readings().iter();
        let stripped = all.map(|(tenant, row)| (tenant, ChunkRow { id: "", ..row }));
        let stripped = stripped.collect();
        self.with_readings(stripped)
    }

    /// Merges the items of `posts`. Also returns which items belong to which post. Merging copies
    /// the items, which briefly doubles their memory; the batch size limit bounds that.
    pub fn merge(mut posts: impl ExactSizeIterator<Item = Self>) -> (Self, PostShares) {
        let mut shares = PostShares {
            posts: posts.len(),
            runs: Vec::new(),
        };
        if shares.posts <= 1 {
            return (posts.next().unwrap_or_default(), shares);
        }
        let posts: Vec<Self> = posts.collect();
        let mut groups = Vec::new();
        let mut runs = Vec::new();
        for (post, items) in (0_u32..).zip(&posts) {
            groups.extend(&items.groups);
            runs.extend((items.groups.iter()).map(|group| (post, group.hashes.len() as u32)));
        }
        shares.runs.reserve(runs.len());
        let groups = combined(&groups, |index| shares.runs.push(runs[index]));
        let mut readings = ReadingBatch::new();
        for (post, items) in (0_u32..).zip(&posts) {
            if let Some(own) = &items.readings {
                readings.reserve_for(own);
                readings.extend(own.iter());
                shares.runs.push((post, own.len() as u32));
            }
        }
        (Self::of_sorted(groups).with_readings(readings), shares)
    }

    /// Splits the items by partition. Partitions without items are left out.
    pub fn split(self, partitioning: Partitioning) -> Vec<(Partition, Self)> {
        let readings = split_readings(self.readings(), partitioning);
        // An eighth more than the mean, so that few parts have to reallocate.
        let groups = item_count(&self.groups) * 9 / 8 / usize::from(partitioning.count());
        let part = || Self::of_sorted(Vec::with_capacity(groups.min(self.groups.len())));
        let mut parts = Vec::from_iter(partitioning.all().map(|of| (of, part())));
        for group in self.groups {
            let of_tenant = partitioning.of_recent_tenant(group.tenant.tenant());
            let index = |hash: &ItemHash| usize::from(of_tenant.of(hash).0);
            let first = group.hashes.first().map_or(0, index);
            if group.hashes.iter().all(|hash| index(hash) == first) {
                parts[first].1.groups.push(group);
                continue;
            }
            for &hash in &group.hashes {
                let part = &mut parts[index(&hash)].1.groups;
                match part.last_mut() {
                    Some(last) if last.tenant == group.tenant => last.hashes.push(hash),
                    _ => part.push(TenantItems {
                        tenant: group.tenant.clone(),
                        hashes: [hash].into(),
                    }),
                }
            }
        }
        for ((_, part), own) in parts.iter_mut().zip(readings) {
            *part = std::mem::take(part).with_readings(own);
        }
        parts.retain(|(_, part)| !part.is_empty());
        parts
    }
}

/// The readings of each partition; an empty list if there are none.
fn split_readings(readings: &ReadingBatch, partitioning: Partitioning) -> Vec<ReadingBatch> {
    if readings.is_empty() {
        return Vec::new();
    }
    let of_tenants = (readings.tenants()).map(|tenant| partitioning.of_recent_tenant(tenant));
    let of_tenants = Vec::from_iter(of_tenants);
    let mut parts = vec![ReadingBatch::new(); partitioning.count().into()];
    for ((tenant, row), owner) in readings.iter().zip(readings.owners()) {
        let Partition(number) = of_tenants[*owner as usize].of(&row.hash);
        parts[usize::from(number)].push(tenant, &row);
    }
    parts
}

/// A bit set of the items of a batch that were new, by the item's index in the batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewBits(SmallVec<u64, 2>);

impl NewBits {
    /// Makes an empty set for `items` items.
    pub fn none_of(items: usize) -> Self {
        Self(SmallVec::from_iter(repeat_n(0, items.div_ceil(64))))
    }

    /// Marks the item at `index`. An index beyond the batch is ignored.
    pub fn mark(&mut self, index: usize) {
        if let Some(bits) = self.0.get_mut(index / 64) {
            *bits |= 1 << (index % 64);
        }
    }

    /// Whether the item at `index` is marked.
    #[inline]
    pub fn has(&self, index: usize) -> bool {
        (self.0.get(index / 64)).is_some_and(|bits| bits >> (index % 64) & 1 == 1)
    }

    /// Marks the first `items` items.
    pub fn mark_first(&mut self, items: usize) {
        for (begin, bits) in (0..items).step_by(64).zip(&mut self.0) {
            *bits |= u64::MAX >> (64 - (items - begin).min(64));
        }
    }

    /// The number of marked items from `begin` (included) to `end` (excluded).
    fn count(&self, begin: usize, end: usize) -> u64 {
        let mut count = 0;
        let mut index = begin;
        while index < end {
            let bits = self.0.get(index / 64).copied().unwrap_or_default();
            let next = end.min((index / 64 + 1) * 64);
            let kept = u64::MAX >> (64 - (next - index));
            count += u64::from((bits >> (index % 64) & kept).count_ones());
            index = next;
        }
        count
    }
}

/// The items of a batch that were counted for the first time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewItems {
    /// The number of new items.
    pub count: u64,
    /// Which items are new, if the batch has items of several posts.
    pub marks: NewBits,
    /// The readings that may not count as they were sent, by their indexes in the batch, ascending.
    pub misses: Vec<(usize, MissedReading)>,
}

/// Which post each item of a batch belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PostShares {
    posts: usize,
    /// The owners of the batch's items, run-length encoded: a post's index, and a number of
    /// consecutive items. Empty if there is only one post.
    runs: Vec<(u32, u32)>,
}

impl PostShares {
    /// Returns how many of the batch's `new` items belong to each post.
    pub fn of_posts(&self, new: &NewItems) -> SmallVec<u64, 1> {
        if self.posts == 1 {
            return SmallVec::inline([new.count]);
        }
        let mut of_posts = SmallVec::from_iter(repeat_n(0, self.posts));
        let mut begin = 0;
        for &(post, items) in &self.runs {
            let end = begin + items as usize;
            of_posts[post as usize] += new.marks.count(begin, end);
            begin = end;
        }
        of_posts
    }

    /// Returns the misses of each post, or an empty vector if the batch has none.
    pub fn misses_of_posts(&self, new: &NewItems) -> Vec<Vec<MissedReading>> {
        if new.misses.is_empty() {
            return Vec::new();
        }
        let mut of_posts = vec![Vec::new(); self.posts];
        let mut runs = self.runs.iter();
        let mut post = 0;
        let mut end = 0;
        for (index, missed) in &new.misses {
            while let Some(&(next, items)) = (*index >= end).then(|| runs.next()).flatten() {
                (post, end) = (next as usize, end + items as usize);
            }
            of_posts[post].push(missed.clone());
        }
        of_posts
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;
    use crate::TenantName;

    fn group(tenant: u8, ids: &[u8]) -> TenantItems {
        let hash = |id: &u8| ItemHash::of_id(&id.to_string());
        TenantItems {
            tenant: TenantName::new(&format!("t{tenant}"))
                .expect("valid")
                .into(),
            hashes: ids.iter().map(hash).collect(),
        }
    }

    proptest! {
        /// The model is a plain set: the items of the posts are inserted one by one, in the batch's
        /// order.
        #[test]
        fn a_new_item_is_credited_to_one_post(
            posts in prop::collection::vec(
                prop::collection::vec((0_u8..3, prop::collection::vec(0_u8..9, 0..60)), 0..4),
                0..8,
            ),
        ) {
            let posts: Vec<Vec<TenantItems>> = posts
                .iter()
                .map(|post| post.iter().map(|(tenant, ids)| group(*tenant, ids)).collect())
                .collect();
            let grouped: Vec<GroupedItems> = posts.iter().cloned().map(Into::into).collect();
            let (tenants, shares) = GroupedItems::merge(grouped.into_iter());
            prop_assert_eq!(&tenants, &posts.concat().into());
            let mut seen = HashSet::new();
            let items = tenants.groups().iter().flat_map(|group| {
                group.hashes.iter().map(|hash| (group.tenant.clone(), *hash))
            });
            let items: Vec<_> = items.collect();
            let mut marks = NewBits::none_of(items.len());
            for (index, item) in items.into_iter().enumerate() {
                prop_assert_eq!(marks.count(index, index + 1), 0);
                if seen.insert(item) {
                    marks.mark(index);
                }
            }
            let new = NewItems { count: seen.len() as u64, marks, misses: Vec::new() };
            let of_posts = shares.of_posts(&new);
            prop_assert_eq!(of_posts.len(), posts.len());
            prop_assert_eq!(of_posts.iter().sum::<u64>(), new.count);
            for (post, new) in posts.iter().zip(of_posts) {
                let distinct: HashSet<_> = post
                    .iter()
                    .flat_map(|group| group.hashes.iter().map(|hash| (&group.tenant, hash)))
                    .collect();
                prop_assert!(new <= distinct.len() as u64);
            }
        }
    }
}
