//! A slice of the hash space.
//!
//! Invariant: dividing or halving puts each hash in exactly one slice.

use std::ops::Range;

use crate::disk::run::block::number;
use headcount_model::{ITEM_HASH_BYTES, ItemHash};

/// A range of hashes, as [numbers](number).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slice(pub(super) Range<u128>);

impl Slice {
    pub(super) const ALL: Self = Self(0..1 << (8 * ITEM_HASH_BYTES));

    /// Divides the hash space into `count` slices that cover equal parts of `span`. A partition
    /// holds only a subrange of each tenant's hashes.
    pub(super) fn divide(span: &Range<u128>, count: u64) -> impl Iterator<Item = Self> {
        let start = span.start;
        let count = u128::from(count);
        let width = span.end.saturating_sub(start) / count;
        let boundary = move |at: u128| match at {
            0 => Self::ALL.0.start,
            _ if at == count => Self::ALL.0.end,
            _ => start + at * width,
        };
        (0..count).map(move |at| Self(boundary(at)..boundary(at + 1)))
    }

    /// Its halves, unless it is a single hash.
    pub(super) fn halves(&self) -> Option<[Self; 2]> {
        let Range { start, end } = self.0;
        let middle = start.midpoint(end);
        (start < middle).then_some([Self(start..middle), Self(middle..end)])
    }

    /// The index range of the sorted `hashes` that falls within the slice.
    pub(super) fn within(&self, hashes: &[[u8; ITEM_HASH_BYTES]]) -> Range<usize> {
        let before = |end: u128| hashes.partition_point(|hash| number(ItemHash(*hash)) < end);
        if *self == Self::ALL {
            0..hashes.len()
        } else {
            before(self.0.start)..before(self.0.end)
        }
    }
}
