//! Binary searches for many keys in lockstep.
//!
//! Invariant: the result of a search does not depend on the others.
//!
//! Nearly every step of a search in a large index misses the processor's caches, and the next step
//! depends on it. The steps of different searches do not depend on each other, so the processor
//! waits for their misses at the same time (Chen et al., "Improving hash join performance through
//! prefetching", 2004).

use std::hint::select_unpredictable;
use std::ops::Range;

use super::block::number;
use headcount_model::{GroupName, ItemHash};

/// The search for one key.
pub(crate) struct KeySearch<'t> {
    pub(crate) group: &'t GroupName,
    /// The [head](super::name_heads) of its name.
    pub(crate) head: u64,
    /// The [`number`] of its hash.
    pub(crate) hash: u128,
    /// The positions still to be searched.
    pub(crate) range: Range<usize>,
}

impl<'t> KeySearch<'t> {
    pub(crate) fn new(group: &'t GroupName, hash: ItemHash) -> Self {
        Self {
            group,
            head: 0,
            hash: number(hash),
            range: 0..0,
        }
    }
}

/// Narrows each search to an empty range at the first value for which `is_before` is false, like
/// [`slice::partition_point`]. The ranges must be within `values`.
#[inline]
pub(crate) fn narrow<T>(
    searches: &mut [KeySearch<'_>],
    values: &[T],
    is_before: impl Fn(&T, &KeySearch<'_>) -> bool,
) {
    let longest = searches.iter().map(|search| search.range.len()).max();
    for _ in 0..longest.unwrap_or(0).bit_width() {
        for search in &mut *searches {
            let Range { start, end } = search.range;
            if start < end {
                let middle = start + (end - start) / 2;
                // A branch would make the next search wait for this one's value.
                let is_before = is_before(&values[middle], search);
                search.range.start = select_unpredictable(is_before, middle + 1, start);
                search.range.end = select_unpredictable(is_before, end, middle);
            }
        }
    }
}
