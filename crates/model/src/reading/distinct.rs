//! The value sets behind a distinct count. Readings are partitioned by id, so one value can occur
//! in several partitions, which must therefore return sets instead of counts.
//!
//! Invariant: a set is sorted. A (value, bucket) pair has one member for each group of the page in
//! which it occurs, or a single member without a group if it occurs in none. So a page with one
//! group needs no more members than the tenant has pairs.
//!
//! A member is a `u128`: the value's hash (96 bits), the bucket (16), and the group's index in the
//! page (16). In JSON a set is the base64 of its members, big-endian.
//!
//! A store that has all readings may send [only the counts](ValueSet::counted), if the query allows
//! that. In JSON, each count is then a `#` and its digits.

use std::fmt;
use std::sync::Arc;

use data_encoding::BASE64_NOPAD;

use crate::ItemHash;

/// Maximum number of (value, bucket) pairs of a tenant in one read: 32 MiB of members.
pub const DISTINCT_PAIRS_MAX: usize = 2_100_000;
/// A page with at most this many members needs no memory permit.
pub const DISTINCT_PAIRS_SMALL: usize = 1 << 13;
/// Maximum number of members added at once. A set may exceed its limit by this many before the
/// limit is checked.
pub(crate) const DISTINCT_BATCH_MAX: usize = 1 << 18;

const NO_GROUP: u16 = u16::MAX;
const MEMBER_BYTES: usize = size_of::<u128>();
/// Number of members per base64 chunk. A multiple of 3 needs no padding.
const TEXT_MEMBERS: usize = 3 << 8;

/// An occurrence of a value in a bucket, and perhaps in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DistinctMember(u128);

impl DistinctMember {
    /// `group` is `None` if the reading's group is not on the page.
    #[inline]
    pub fn new(value: ItemHash, bucket: usize, group: Option<usize>) -> Self {
        let mut bytes = [0; MEMBER_BYTES];
        bytes[..value.0.len()].copy_from_slice(&value.0);
        Self(u128::from_be_bytes(bytes) | u128::from(bucket as u16) << 16).in_group(group)
    }

    #[inline]
    fn in_group(self, group: Option<usize>) -> Self {
        Self(self.pair() << 16 | u128::from(group.map_or(NO_GROUP, |index| index as u16)))
    }

    /// Returns the member with its group index mapped through `new_index`.
    #[inline]
    pub(crate) fn regrouped(self, new_index: impl Fn(usize) -> Option<usize>) -> Self {
        self.in_group(self.group().and_then(new_index))
    }

    fn value(self) -> u128 {
        self.0 >> 32
    }

    #[inline]
    fn pair(self) -> u128 {
        self.0 >> 16
    }

    fn bucket(self) -> usize {
        usize::from(self.pair() as u16)
    }

    #[inline]
    fn group(self) -> Option<usize> {
        (self.0 as u16 != NO_GROUP).then_some(usize::from(self.0 as u16))
    }
}

/// A sorted set of [`DistinctMember`]s, or only its counts; cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValueSet {
    members: Arc<Vec<DistinctMember>>,
    /// The count of each bucket and the total, in place of any members.
    counted: Option<Arc<[i64]>>,
}

fn remove_redundant(members: &mut Vec<DistinctMember>) {
    members.dedup_by(|next, kept| {
        next == kept || next.group().is_none() && next.pair() == kept.pair()
    });
}

impl ValueSet {
    /// Stands for a set without groups, given the count of each bucket and then the total. It
    /// cannot be merged with another set.
    pub fn counted(counts: &[i64]) -> Self {
        Self {
            counted: Some(counts.into()),
            ..Self::default()
        }
    }

    /// Replaces the members of a set without groups by [their counts](Self::counted).
    pub fn count(&mut self, buckets: usize) {
        *self = Self::counted(&self.counts(buckets, 0).concat());
    }

    /// The members, ascending.
    pub fn members(&self) -> &[DistinctMember] {
        &self.members
    }

    /// Whether it has counts in place of members, so that it cannot be joined with another set.
    pub fn is_counted(&self) -> bool {
        self.counted.is_some()
    }

    /// Whether it has neither members nor counts.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.counted.is_none()
    }

    pub(crate) fn extend(&mut self, added: impl ExactSizeIterator<Item = DistinctMember>) {
        let members = Arc::make_mut(&mut self.members);
        let known = members.len();
        members.reserve_exact(added.len());
        members.extend(added);
        let ascending = members[known..]
            .windows(2)
            .take_while(|pair| pair[0] <= pair[1]);
        let sorted = known + ascending.count();
        members[sorted..].sort_unstable();
        // The stable sort finds the sorted runs, and merges them.
        members.sort();
        remove_redundant(members);
        members.shrink_to_fit();
    }

    /// Renumbers the groups. `new_index` must ascend, and may be `None` only for the last groups.
    pub(crate) fn regroup(&mut self, new_index: impl Fn(usize) -> Option<usize>) {
        let members = Arc::make_mut(&mut self.members);
        members
            .iter_mut()
            .for_each(|member| *member = member.regrouped(&new_index));
        remove_redundant(members);
    }

    /// How many of the first `groups` groups fit into `members_max`; `None` if the pairs alone do
    /// not fit. The first group needs no extra members, so it fits whenever the pairs do.
    pub(crate) fn groups_within(&self, groups: usize, members_max: usize) -> Option<usize> {
        if self.members.len() <= members_max {
            return Some(groups);
        }
        let mut room = members_max;
        let mut extra_members = vec![0; groups];
        for of_pair in self.members.chunk_by(|one, next| one.pair() == next.pair()) {
            room = room.checked_sub(1)?;
            for group in of_pair[1..].iter().filter_map(|member| member.group()) {
                extra_members[group] += 1;
            }
        }
        let fits = |extra: &usize| room.checked_sub(*extra).map(|left| room = left).is_some();
        Some(extra_members.into_iter().take_while(fits).count())
    }

    /// Whether its indexes or its counts fit `buckets` and `groups`.
    pub fn is_within(&self, buckets: usize, groups: usize) -> bool {
        let is_within =
            |member: &DistinctMember| member.bucket() < buckets && member.group() < Some(groups);
        match &self.counted {
            Some(counts) => counts.len() == buckets + 1 && groups == 0,
            None => self.members.iter().all(is_within),
        }
    }

    /// The distinct counts, as a table. It has a row per group and a last row for the tenant, and a
    /// column per bucket and a last column for the total.
    pub(crate) fn counts(&self, buckets: usize, groups: usize) -> Vec<Vec<i64>> {
        if let Some(counts) = &self.counted {
            return vec![counts.to_vec()];
        }
        let mut counts = vec![vec![0; buckets + 1]; groups + 1];
        let mut last = vec![None; groups + 1];
        for &member in self.members.iter() {
            for row in member.group().into_iter().chain([groups]) {
                let before = last[row].replace(member);
                counts[row][member.bucket()] +=
                    i64::from(before.map(DistinctMember::pair) != Some(member.pair()));
                counts[row][buckets] +=
                    i64::from(before.map(DistinctMember::value) != Some(member.value()));
            }
        }
        counts
    }

    /// Parses the output of [`fmt::Display`].
    pub(crate) fn read(text: &str) -> Option<Self> {
        if let Some(counts) = text.strip_prefix('#') {
            let counts = counts.split('#').map(|count| count.parse::<u32>().ok());
            let counts: Option<Vec<_>> = counts.map(|count| count.map(i64::from)).collect();
            return Some(Self::counted(&counts?));
        }
        let mut members =
            Vec::with_capacity(BASE64_NOPAD.decode_len(text.len()).ok()? / MEMBER_BYTES);
        for part in text
            .as_bytes()
            .chunks(BASE64_NOPAD.encode_len(TEXT_MEMBERS * MEMBER_BYTES))
        {
            let bytes = BASE64_NOPAD.decode(part).ok()?;
            let (whole, []) = bytes.as_chunks() else {
                return None;
            };
            members.extend(
                whole
                    .iter()
                    .map(|bytes| DistinctMember(u128::from_be_bytes(*bytes))),
            );
        }
        members.is_sorted_by(|one, next| one < next).then(|| Self {
            members: Arc::new(members),
            counted: None,
        })
    }
}

impl fmt::Display for ValueSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(counts) = &self.counted {
            return counts.iter().try_for_each(|count| write!(f, "#{count}"));
        }
        self.members.chunks(TEXT_MEMBERS).try_for_each(|members| {
            let bytes = Vec::from_iter(members.iter().map(|member| member.0.to_be_bytes()));
            f.write_str(&BASE64_NOPAD.encode(bytes.as_flattened()))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_set_keeps_as_many_groups_as_fit_and_counts_each_value_once(
            seen in prop::collection::vec(
                (any::<u8>(), 0..2_usize, prop::option::of(0..4_usize)),
                0..1_500,
            ),
            members_max in 0..1_000_usize,
        ) {
            let mut set = ValueSet::default();
            for batch in seen.chunks(400) {
                set.extend(batch.iter().map(|(value, bucket, group)| {
                    DistinctMember::new(ItemHash([*value; _]), *bucket, *group)
                }));
            }
            prop_assert_eq!(ValueSet::read(&set.to_string()), Some(set.clone()));
            let cut = |kept: usize| {
                let mut cut = set.clone();
                cut.regroup(|group| (group < kept).then_some(group));
                cut
            };
            let kept = (1..=4).rfind(|kept| cut(*kept).members().len() <= members_max);
            prop_assert_eq!(set.groups_within(4, members_max), kept);
            let kept = kept.unwrap_or(0);
            let count = |row: usize, column: usize| {
                let within = seen.iter().filter(|(_, bucket, group)| {
                    (row == kept || *group == Some(row)) && (column == 2 || *bucket == column)
                });
                BTreeSet::from_iter(within.map(|(value, ..)| value)).len() as i64
            };
            let expected = (0..=kept).map(|row| [0, 1, 2].map(|column| count(row, column)));
            prop_assert_eq!(cut(kept).counts(2, kept), Vec::from_iter(expected));
            let mut counted = cut(0);
            counted.count(2);
            prop_assert!(counted.is_within(2, 0) && !counted.is_within(1, 0));
            prop_assert_eq!(counted.counts(2, 0), cut(0).counts(2, 0));
            prop_assert_eq!(ValueSet::read(&counted.to_string()), Some(counted));
        }
    }
}
