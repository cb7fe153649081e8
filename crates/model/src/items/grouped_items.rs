//! Item hashes by group: the content of posts and of batches.
//!
//! Invariant: the groups are sorted by name, without duplicates, each with at least one hash. Each
//! item of a batch belongs to one post, and a new item is marked once, so exactly one post reports
//! it as new.

use std::borrow::Borrow;
use std::iter::repeat_n;
use std::ops::Deref;

use smallvec::SmallVec;

use super::name_order::each_ascending;
use crate::{GroupKind, GroupName, ItemHash, MissedReading, Partition, Partitioning, Version};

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

/// The keys of one group, as hashes: a tenant's ids, its events of one quarter-hour, its voids, its
/// mark, or its readings with one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantItems {
    /// The name of the group, which encodes the tenant, the [kind](Self::kind) of the keys, and any
    /// quarter-hour, version or reading id. It equals the tenant's name only for
    /// [`GroupKind::Ids`]; use [`GroupName::tenant`] to get the tenant. The field is called
    /// `tenant` for compatibility with earlier releases.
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

    /// About half the peak memory needed to commit the group's readings, in bytes. This can be
    /// thousands of times their size in a post or batch. Excludes the text of ids, which the size
    /// of a request body already limits.
    #[inline]
    pub fn readings_weight(&self) -> usize {
        (self.tenant.reading_size()).map_or(0, |(meters, text_bytes)| {
            self.hashes.len() * reading_weight(meters, text_bytes)
        })
    }
}

/// The [weight](TenantItems::readings_weight) of one reading, whose group has a name of
/// `text_bytes` without the id.
#[inline]
pub(super) fn reading_weight(meters: usize, text_bytes: usize) -> usize {
    /// Half the memory of a row, excluding its text.
    const ROW_BYTES: usize = 64;
    (1 + meters) * (ROW_BYTES + text_bytes)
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

/// Whether any of the sorted `groups` holds readings or their ids.
#[inline]
pub fn has_readings(groups: &[TenantItems]) -> bool {
    let mut others = groups
        .iter()
        .map(TenantItems::kind)
        .take_while(|kind| *kind != GroupKind::Ids);
    others.any(|kind| kind > GroupKind::Sightings)
}

/// Whether any of the sorted `groups` [is extended](GroupName::is_extended).
pub fn has_extended(groups: &[TenantItems]) -> bool {
    let mut others = groups
        .iter()
        .take_while(|group| group.kind() != GroupKind::Ids);
    others.any(|group| group.tenant.is_extended())
}

/// Whether any of the sorted `groups` [is provisional](GroupName::is_provisional).
pub fn has_provisional(groups: &[TenantItems]) -> bool {
    let mut others = groups
        .iter()
        .take_while(|group| group.kind() != GroupKind::Ids);
    others.any(|group| group.tenant.is_provisional())
}

/// Items sorted into groups. A post is grouped once, where it is parsed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupedItems(Vec<TenantItems>);

impl Deref for GroupedItems {
    type Target = [TenantItems];

    fn deref(&self) -> &[TenantItems] {
        &self.0
    }
}

impl From<Vec<TenantItems>> for GroupedItems {
    fn from(mut items: Vec<TenantItems>) -> Self {
        items.retain(|group| !group.hashes.is_empty());
        if items.is_sorted_by(|one, next| one.tenant < next.tenant) {
            return Self(items);
        }
        Self::combined(&items, |_| {})
    }
}

impl GroupedItems {
    /// Sorts `groups`, and merges groups with the same name. The sort is stable, so that the same
    /// input always has the same form. Calls `visit` with each input index, in output order.
    fn combined<G: Borrow<TenantItems>>(groups: &[G], mut visit: impl FnMut(usize)) -> Self {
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
        Self(sorted)
    }

    /// Takes groups that are sorted, distinct and not empty.
    pub(super) fn of_sorted(groups: Vec<TenantItems>) -> Self {
        debug_assert!(groups.is_sorted_by(|one, next| one.tenant < next.tenant));
        Self(groups)
    }

    pub(super) fn into_groups(self) -> Vec<TenantItems> {
        self.0
    }

    /// Converts the items to voids of the same ids.
    pub fn into_voids(mut self) -> Self {
        for group in &mut self.0 {
            group.tenant = GroupName::of_voids(group.tenant.tenant());
        }
        self.0.into()
    }

    /// Converts the items to voids of the readings with the same ids.
    pub fn into_reading_voids(mut self) -> Self {
        for group in &mut self.0 {
            group.tenant = GroupName::of_readings(group.tenant.tenant(), &Version::void());
        }
        self.0.into()
    }

    /// Strips the text of ids from readings, leaving only their hashes.
    pub fn without_ids(mut self) -> Self {
        self.0.iter_mut().for_each(|group| group.tenant.forget_id());
        self.0.into()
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
            groups.extend(items.iter());
            runs.extend(items.iter().map(|group| (post, group.hashes.len() as u32)));
        }
        shares.runs.reserve(runs.len());
        let merged = Self::combined(&groups, |index| shares.runs.push(runs[index]));
        (merged, shares)
    }

    /// Splits the items by partition. Partitions without items are left out.
    pub fn split(self, partitioning: Partitioning) -> Vec<(Partition, Self)> {
        // An eighth more than the mean, so that few parts have to reallocate.
        let groups = item_count(&self) * 9 / 8 / usize::from(partitioning.count());
        let part = || Self(Vec::with_capacity(groups.min(self.len())));
        let parts = partitioning.all().map(|of| (of, part()));
        let mut parts: Vec<_> = parts.collect();
        for group in self.0 {
            let of_tenant = partitioning.of_recent_tenant(&group.tenant);
            let index = |hash: &ItemHash| usize::from(of_tenant.of(hash).0);
            let first = group.hashes.first().map_or(0, index);
            if group.hashes.iter().all(|hash| index(hash) == first) {
                let (_, Self(part)) = &mut parts[first];
                part.push(group);
                continue;
            }
            for &hash in &group.hashes {
                let (_, Self(part)) = &mut parts[index(&hash)];
                match part.last_mut() {
                    Some(last) if last.tenant == group.tenant => last.hashes.push(hash),
                    _ => part.push(TenantItems {
                        tenant: group.tenant.clone(),
                        hashes: [hash].into(),
                    }),
                }
            }
        }
        parts.retain(|(_, part)| !part.is_empty());
        parts
    }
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
            let items = tenants.iter().flat_map(|group| {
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
