//! Rollups: for each value of one dimension, the signed count and sum of some lines. Runs and a
//! memtable's full chunks are immutable, so their rollups for a tenant, meter and period can be
//! [cached](cache).
//!
//! Invariant: adding a rollup equals adding its lines. So an entry is left out only if both its
//! count and its sum are 0: a run with a corrected amount has a count of 0 and the difference.

pub(crate) mod builder;
pub(crate) mod cache;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Add;

use crate::disk::chunk::amounts;
use crate::util::bytes::{Cursor, put_signed};
use headcount_model::Decimal;

/// The signed count and sum of some lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) count: i64,
    pub(crate) sum: Decimal,
}

impl Totals {
    #[inline]
    pub(crate) fn is_zero(self) -> bool {
        self == Self::default()
    }

    #[inline]
    fn unpack(packed: &[u8]) -> Self {
        let mut cursor = Cursor::new(packed);
        let count = cursor.signed_64().unwrap_or_default();
        let sum = match cursor.take(cursor.remaining()) {
            None | Some([]) => Decimal::ZERO,
            Some(sum) => amounts::nth(sum, 0),
        };
        Self { count, sum }
    }
}

impl Add for Totals {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        Self {
            count: self.count.wrapping_add(other.count),
            sum: self.sum + other.sum,
        }
    }
}

/// What the entries of a rollup are sorted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum KeyKind {
    /// The value's text, for groups and filters. A missing dimension has the empty text.
    Text,
    /// The value's hash, for distinct counts. A missing dimension has no entry.
    Hash,
}

/// Where an entry's key and its packed totals are in [`Rollup::bytes`].
#[derive(Clone, Copy)]
struct Slot {
    start: u32,
    key_bytes: u16,
    totals_bytes: u16,
}

/// Totals by key, ascending.
#[derive(Default)]
pub(crate) struct Rollup {
    slots: Vec<Slot>,
    bytes: Vec<u8>,
    /// The totals of all entries.
    pub(crate) totals: Totals,
}

impl Rollup {
    fn of_sorted<'k>(entries: impl Iterator<Item = (&'k [u8], Totals)>) -> Self {
        let mut rollup = Self::default();
        for (key, totals) in entries.filter(|(_, totals)| !totals.is_zero()) {
            let (start, bytes) = (rollup.bytes.len(), &mut rollup.bytes);
            bytes.extend_from_slice(key);
            put_signed(bytes, totals.count.into());
            if totals.sum != Decimal::ZERO {
                amounts::put(bytes, totals.sum);
            }
            rollup.slots.push(Slot {
                start: start as u32,
                key_bytes: key.len() as u16,
                totals_bytes: (bytes.len() - start - key.len()) as u16,
            });
            rollup.totals = rollup.totals + totals;
        }
        rollup.slots.shrink_to_fit();
        rollup.bytes.shrink_to_fit();
        rollup
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.slots) + self.bytes.len()
    }

    #[inline]
    fn key(&self, slot: Slot) -> &[u8] {
        &self.bytes[slot.start as usize..][..slot.key_bytes.into()]
    }

    #[inline]
    fn totals_in(&self, slot: Slot) -> Totals {
        let start = slot.start as usize + usize::from(slot.key_bytes);
        Totals::unpack(&self.bytes[start..][..slot.totals_bytes.into()])
    }

    /// The totals of one key; zero if there is no entry.
    pub(crate) fn get(&self, key: &[u8]) -> Totals {
        let found = self.slots.binary_search_by(|slot| self.key(*slot).cmp(key));
        found.map_or_else(|_| Totals::default(), |at| self.totals_in(self.slots[at]))
    }
}

/// Splits a key into its first 16 bytes as a number and the rest, so that most comparisons need no
/// `memcmp`. Padding with zeros keeps the order: texts have no zero byte, and hashes one length.
#[inline]
fn sort_key(key: &[u8]) -> (u128, Option<&[u8]>) {
    if let Some((head, rest)) = key.split_first_chunk() {
        return (u128::from_be_bytes(*head), Some(rest));
    }
    let head = key
        .iter()
        .fold(0, |head, byte| head << 8 | u128::from(*byte));
    (head.unbounded_shl(u128::BITS - 8 * key.len() as u32), None)
}

/// The entries of the sum of `rollups` whose keys are above `after`, ascending.
pub(crate) fn merged<'r, R: AsRef<Rollup>>(
    rollups: &'r [R],
    after: Option<&[u8]>,
) -> impl Iterator<Item = (&'r [u8], Totals)> + use<'r, R> {
    let cursor = move |source: usize, at: usize| {
        let rollup = rollups[source].as_ref();
        Some(Reverse((
            sort_key(rollup.key(*rollup.slots.get(at)?)),
            source,
            at,
        )))
    };
    let first = rollups
        .iter()
        .map(R::as_ref)
        .enumerate()
        .filter_map(|(source, rollup)| {
            let is_passed = |slot: &Slot| Some(rollup.key(*slot)) <= after;
            cursor(source, rollup.slots.partition_point(is_passed))
        });
    let mut heap: BinaryHeap<_> = first.collect();
    let entries = std::iter::from_fn(move || {
        let (&Reverse((least, source, at)), mut totals) = (heap.peek()?, Totals::default());
        let rollup = rollups[source].as_ref();
        let key = rollup.key(rollup.slots[at]);
        while let Some(mut top) = heap.peek_mut().filter(|top| top.0.0 == least) {
            let Reverse((_, source, at)) = *top;
            let rollup = rollups[source].as_ref();
            totals = totals + rollup.totals_in(rollup.slots[at]);
            match cursor(source, at + 1) {
                Some(next) => *top = next,
                None => _ = PeekMut::pop(top),
            }
        }
        Some((key, totals))
    });
    entries.filter(|(_, totals)| !totals.is_zero())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::builder::Builder;
    use super::*;

    /// Texts that differ around the end of a sort key's number.
    const TEXT: &str = "(0123456789abcd)?[aé]{0,3}";

    proptest! {
        #[test]
        fn merged_rollups_equal_the_sum_of_their_lines(
            runs in vec(vec((TEXT, -1..2_i64, -2..3_i64), 0..30), 0..4),
            after in proptest::option::of(TEXT),
        ) {
            let (mut expected, mut rollups) = (BTreeMap::<_, Totals>::new(), Vec::new());
            for lines in &runs {
                let mut builder = Builder::default();
                for (text, count, sum) in lines {
                    let added = Totals { count: *count, sum: (*sum).into() };
                    let index = builder.index_of(text);
                    builder.add(index, added);
                    let totals = expected.entry(text.as_bytes()).or_default();
                    *totals = *totals + added;
                }
                rollups.push(Arc::new(builder.finish(KeyKind::Text)));
            }
            let after = after.as_deref().map(str::as_bytes);
            expected.retain(|key, totals| Some(*key) > after && *totals != Totals::default());
            prop_assert!(merged(&rollups, after).eq(expected));
        }
    }
}
