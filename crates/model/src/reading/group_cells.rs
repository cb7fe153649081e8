//! The groups of one tenant with their cells, in flat arrays.
//!
//! Invariant: all groups have the same number of cells.
//!
//! A group's key is its dimension values joined by NUL. No value contains NUL, so keys sort like
//! tuples of the values. In JSON, a group is an array of its values and an array of its cells.

use std::cmp::Ordering;
use std::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::meters::{BucketAggregate, GroupKey};

/// The dimension values in a key of [`GroupCells`].
pub fn split_group_key(key: &str) -> GroupKey {
    key.split('\0').map(str::to_owned).collect()
}

/// A list of groups, each with a key and its cells. A group needs no allocation of its own.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct GroupCells {
    keys: String,
    /// Where each key ends in `keys`.
    ends: Vec<usize>,
    cells: Vec<BucketAggregate>,
    /// The number of cells of a group; 0 without groups.
    width: usize,
}

impl GroupCells {
    /// The number of groups.
    #[inline]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there is no group.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    #[inline]
    fn start_of(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.ends[before])
    }

    /// The key of the group at `index`.
    #[inline]
    pub fn key(&self, index: usize) -> &str {
        &self.keys[self.start_of(index)..self.ends[index]]
    }

    /// The cells of the group at `index`.
    #[inline]
    pub fn cells(&self, index: usize) -> &[BucketAggregate] {
        &self.cells[index * self.width..][..self.width]
    }

    /// Like [`Self::cells`], to change them.
    #[inline]
    pub fn cells_mut(&mut self, index: usize) -> &mut [BucketAggregate] {
        &mut self.cells[index * self.width..][..self.width]
    }

    /// The key and the cells of each group.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &[BucketAggregate])> + Clone {
        (0..self.len()).map(|index| (self.key(index), self.cells(index)))
    }

    /// Makes room for as many further groups as `other` has.
    pub fn reserve_for(&mut self, other: &Self) {
        self.keys.reserve_exact(other.keys.len());
        self.ends.reserve_exact(other.ends.len());
        self.cells.reserve_exact(other.cells.len());
    }

    /// Appends a group, which must have as many cells as the others.
    #[inline]
    pub fn push(&mut self, key: &str, cells: impl IntoIterator<Item = BucketAggregate>) {
        self.keys.push_str(key);
        self.ends.push(self.keys.len());
        self.cells.extend(cells);
        if self.len() == 1 {
            self.width = self.cells.len();
        }
        debug_assert_eq!(self.cells.len(), self.len() * self.width);
    }

    /// Keeps the first `kept` groups.
    pub fn truncate(&mut self, kept: usize) {
        self.ends.truncate(kept);
        self.keys.truncate(self.start_of(self.len()));
        self.cells.truncate(self.len() * self.width);
        if self.is_empty() {
            self.width = 0;
        }
    }

    /// Removes all groups, and keeps the memory.
    pub fn clear(&mut self) {
        self.truncate(0);
    }

    /// Searches ascending groups by their keys, like [`slice::binary_search_by`].
    ///
    /// # Errors
    /// The index at which a missing group would stand.
    pub fn binary_search_by(&self, compare: impl Fn(&str) -> Ordering) -> Result<usize, usize> {
        let mut start = 0;
        let mut end = self.len();
        while start < end {
            let middle = start.midpoint(end);
            match compare(self.key(middle)) {
                Ordering::Less => start = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => end = middle,
            }
        }
        Err(start)
    }
}

impl<K: AsRef<str>, C: AsRef<[BucketAggregate]>> FromIterator<(K, C)> for GroupCells {
    fn from_iter<I: IntoIterator<Item = (K, C)>>(groups: I) -> Self {
        let mut all = Self::default();
        for (key, cells) in groups {
            all.push(key.as_ref(), cells.as_ref().iter().copied());
        }
        all
    }
}

impl fmt::Debug for GroupCells {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// Serializes a key as the array of its values.
struct Values<'k>(&'k str);

impl Serialize for Values<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.split('\0'))
    }
}

impl Serialize for GroupCells {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter().map(|(key, cells)| (Values(key), cells)))
    }
}

struct GroupsVisitor;

impl<'de> Visitor<'de> for GroupsVisitor {
    type Value = GroupCells;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("groups that have dimension values, and equal numbers of cells")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut groups: A) -> Result<GroupCells, A::Error> {
        let mut all = GroupCells::default();
        while let Some((values, cells)) =
            groups.next_element::<(GroupKey, Vec<BucketAggregate>)>()?
        {
            let has_key = !values.is_empty() && !values.iter().any(|text| text.contains('\0'));
            if !has_key || !(all.is_empty() || cells.len() == all.width) {
                return Err(de::Error::invalid_value(de::Unexpected::Seq, &self));
            }
            all.push(&values.join("\0"), cells);
        }
        Ok(all)
    }
}

impl<'de> Deserialize<'de> for GroupCells {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(GroupsVisitor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn groups_behave_and_travel_like_a_list_of_pairs(
            amounts in btree_map(vec("[ é\"]{0,2}", 2), vec(any::<Option<i64>>(), 3), 0..12),
            sought in vec("[ é\"]{0,2}", 2),
            kept in 0..14_usize,
        ) {
            let cell = |amount: Option<i64>| -> BucketAggregate {
                amount.map(|amount| (7, amount.into()))
            };
            let pair = |(key, all): (_, Vec<_>)| (key, Vec::from_iter(all.into_iter().map(cell)));
            let mut pairs: Vec<(GroupKey, _)> = amounts.into_iter().map(pair).collect();
            let joined = pairs.iter().map(|(key, cells)| (key.join("\0"), cells));
            let mut groups = GroupCells::from_iter(joined);
            groups.truncate(kept);
            pairs.truncate(kept);
            prop_assert_eq!(
                groups.binary_search_by(|key| key.cmp(&sought.join("\0"))),
                pairs.binary_search_by(|(key, _)| key.cmp(&sought))
            );
            let json = serde_json::to_string(&pairs).expect("written");
            prop_assert_eq!(&serde_json::to_string(&groups).expect("written"), &json);
            prop_assert_eq!(serde_json::from_str(&json).ok(), Some(groups));
        }
    }

    #[test]
    fn groups_that_flat_arrays_cannot_hold_are_refused() {
        for json in [
            r#"[[["a"],[null]],[["b"],[null,null]]]"#,
            r#"[[[],[null]]]"#,
            r#"[[["a\u0000b"],[null]]]"#,
        ] {
            assert!(serde_json::from_str::<GroupCells>(json).is_err(), "{json}");
        }
    }
}
