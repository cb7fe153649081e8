//! Heads of names: the eight bytes after a common prefix, as an integer. Searches and sorts compare
//! heads, which are densely packed and need no `memcmp` ("poor man's normalized keys": Graefe and
//! Larson, "B-tree indexes and CPU caches", 2001).
//!
//! Invariant: among names with the prefix, a smaller head implies a smaller name. Equal heads
//! require comparing the full names.

use super::block::common;
use super::search::{KeySearch, narrow};
use headcount_model::GroupName;

/// The longest common prefix of all names.
pub(crate) fn common_prefix(names: &[GroupName]) -> &[u8] {
    let names = names.iter().map(|name| name.as_str().as_bytes());
    let prefix = names.reduce(|prefix, name| &prefix[..common(prefix, name)]);
    prefix.unwrap_or_default()
}

/// The head of a name after a prefix of `skipped` bytes.
#[inline]
pub(crate) fn head(name: &str, skipped: usize) -> u64 {
    let bytes = name.bytes().skip(skipped).zip((0..8).rev());
    bytes.fold(0, |head, (byte, at)| head | u64::from(byte) << (8 * at))
}

/// The number of heads per sample entry: four cache lines.
const SAMPLE_STEP: usize = 32;

/// The heads of ascending names.
#[derive(Default)]
pub(crate) struct NameHeads {
    prefix: Box<[u8]>,
    heads: Box<[u64]>,
    /// The last of every [`SAMPLE_STEP`] heads, searched first. In the full array, each early step
    /// of a binary search would touch a different memory page.
    sample: Box<[u64]>,
}

impl NameHeads {
    pub(crate) fn of(names: &[GroupName]) -> Self {
        let prefix = common_prefix(names);
        let heads = names.iter().map(|name| head(name.as_str(), prefix.len()));
        let heads: Box<[u64]> = heads.collect();
        let sample = heads.iter().skip(SAMPLE_STEP - 1).step_by(SAMPLE_STEP);
        Self {
            sample: sample.copied().collect(),
            heads,
            prefix: prefix.into(),
        }
    }

    /// Narrows each search to the first of `names` that is greater than its group. `names` must be
    /// the names that the heads were built from.
    pub(crate) fn search(&self, names: &[GroupName], searches: &mut [KeySearch<'_>]) {
        assert_eq!(names.len(), self.heads.len(), "each name must have a head");
        for search in &mut *searches {
            search.head = head(search.group.as_str(), self.prefix.len());
            search.range = 0..self.sample.len();
        }
        narrow(searches, &self.sample, |head, search| *head <= search.head);
        for search in &mut *searches {
            let first = search.range.end * SAMPLE_STEP;
            let end = names.len().min(first + SAMPLE_STEP - 1);
            search.range = match search.group.as_str().as_bytes() {
                bytes if bytes.starts_with(&self.prefix) => first..end,
                bytes if *bytes < *self.prefix => 0..0,
                _ => names.len()..names.len(),
            };
        }
        narrow(searches, &self.heads, |head, search| *head <= search.head);
        let last_names = searches
            .iter()
            .map(|search| search.range.end.wrapping_sub(1));
        let last_names = last_names.filter_map(|at| names.get(at));
        // Prefetch the names, so that their cache misses overlap.
        std::hint::black_box(last_names.map(|name| name.as_str().len()).sum::<usize>());
        for search in &mut *searches {
            if search.group.as_str().as_bytes().starts_with(&self.prefix) {
                search.range.start = self.first_alike(search.range.end, search.head);
            }
        }
        narrow(searches, names, |name, search| name <= search.group);
    }

    /// The first position before `end` that has the head `wanted`, or `end`. No head before `end`
    /// may be greater than `wanted`.
    fn first_alike(&self, end: usize, wanted: u64) -> usize {
        match &self.heads[..end] {
            heads @ [.., before, _] if *before == wanted => {
                heads.partition_point(|head| *head < wanted)
            }
            [.., last] if *last == wanted => end - 1,
            _ => end,
        }
    }

    /// Its memory in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.prefix.len() + size_of_val(&*self.heads) + size_of_val(&*self.sample)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::ItemHash;

    /// Names that often have a common prefix, the same head, or half of a character in common.
    pub(in crate::disk) fn name() -> impl Strategy<Value = GroupName> {
        "[aéè](-{7,9})?[aéè]{0,2}".prop_map(|name| GroupName::new(&name).expect("valid"))
    }

    proptest! {
        #[test]
        fn searches_by_heads_and_by_names_agree(
            names in prop_oneof![
                prop::collection::btree_set(name(), 0..6),
                prop::collection::btree_set(name(), SAMPLE_STEP - 1..3 * SAMPLE_STEP),
            ],
            wanted in name(),
        ) {
            let names = Vec::from_iter(names);
            let heads = NameHeads::of(&names);
            let wanted = names.iter().chain([&wanted]);
            let mut searches =
                Vec::from_iter(wanted.map(|name| KeySearch::new(name, ItemHash([0; _]))));
            heads.search(&names, &mut searches);
            for search in searches {
                let expected = names.partition_point(|name| name <= search.group);
                prop_assert_eq!(search.range, expected..expected);
            }
        }
    }
}
