//! A chunk of pointers, which lead from the hash of an id to the time of its first version.
//!
//! Invariant: no input causes a panic. A search finds the time of every pointer that it asks for,
//! and a few others, because only the start of a hash is kept.
//!
//! Layout: the number of pointers, a shift and a unit of time (LEB128 each), then two columns of
//! [numbers]. The first has each pointer's prefix, shifted right, as a difference from the previous
//! one; the first prefix precedes the column. The second has the times, in that unit.

use std::ops::RangeInclusive;

use super::codec::{Decoder, unit_of};
use super::numbers::{self, Short, length};
use super::{ChunkKind, SortKey};
use crate::util::bytes::ByteCursor;
use headcount_model::{Chunk, ItemHash, NO_HASH, put_varint};

/// The bits that a stored prefix has beyond those that tell its neighbours apart. With them, fewer
/// than one search in 64 reads a chunk of lines in vain.
const SPARE_BITS: u32 = 6;
/// A bound for decoding. Only pointers with equal prefixes make a chunk longer than a few hundred.
const POINTERS_MAX: usize = 1 << 20;

/// The first four bytes of a hash.
#[inline]
pub(crate) fn prefix_of(hash: ItemHash) -> u32 {
    let [a, b, c, d, ..] = hash.0;
    u32::from_be_bytes([a, b, c, d])
}

/// The least and the greatest hash with one of these prefixes.
pub(crate) fn hashes_of(prefixes: &RangeInclusive<u32>) -> RangeInclusive<ItemHash> {
    let hash = |prefix: &u32, mut hash: ItemHash| {
        hash.0[..size_of::<u32>()].copy_from_slice(&prefix.to_be_bytes());
        hash
    };
    hash(prefixes.start(), NO_HASH)..=hash(prefixes.end(), ItemHash([u8::MAX; _]))
}

/// The sort key of the pointers with this prefix.
pub(crate) fn sort_key(prefix: u32) -> SortKey {
    SortKey::of(
        ChunkKind::Pointer,
        0,
        *hashes_of(&(prefix..=prefix)).start(),
    )
}

/// Says that an id whose hash has this prefix has a line at this time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pointer {
    pub(crate) prefix: u32,
    pub(crate) time_ms: u64,
}

/// Appends `pointers`, which must ascend, to `out`.
pub(crate) fn encode(pointers: &[Pointer], out: &mut Vec<u8>) {
    let prefixes = pointers.iter().map(|pointer| u64::from(pointer.prefix));
    let [first, last] =
        [prefixes.clone().next(), prefixes.clone().next_back()].map(Option::unwrap_or_default);
    let mean_gap = (last - first) / pointers.len().max(1) as u64;
    let shift = mean_gap.max(1).ilog2().saturating_sub(SPARE_BITS);
    let times = pointers.iter().map(|pointer| pointer.time_ms);
    let unit = unit_of(times.clone());
    let mut previous = first >> shift;
    for number in [pointers.len() as u64, shift.into(), unit, previous] {
        put_varint(out, number);
    }
    let gap = |prefix: u64| (prefix >> shift) - std::mem::replace(&mut previous, prefix >> shift);
    numbers::put(out, &Vec::from_iter(prefixes.map(gap)));
    numbers::put(out, &Vec::from_iter(times.map(|time_ms| time_ms / unit)));
}

/// A decoded chunk.
#[derive(Default)]
pub(crate) struct Pointers {
    shift: u32,
    /// Shifted right, and ascending.
    prefixes: Short<u64>,
    times_ms: Short<u64>,
}

impl Pointers {
    /// The times of the pointers that may have one of these prefixes, and whether the next chunk
    /// may have more.
    pub(crate) fn times_of(&self, prefixes: &RangeInclusive<u32>) -> (&[u64], bool) {
        let [least, greatest] =
            [prefixes.start(), prefixes.end()].map(|prefix| u64::from(prefix >> self.shift));
        let first = self.prefixes.partition_point(|prefix| *prefix < least);
        let count = self.prefixes[first..].partition_point(|prefix| *prefix <= greatest);
        let times = &self.times_ms[first..first + count];
        (times, first + count == self.prefixes.len())
    }
}

/// Decodes chunks of pointers.
pub(crate) struct ForPointers;

impl Decoder for ForPointers {
    type Output = Pointers;

    fn decode(&self, bytes: &[u8], _: ChunkKind) -> Option<Pointers> {
        let cursor = &mut ByteCursor::new(bytes);
        let count = length(cursor).filter(|count| (1..=POINTERS_MAX).contains(count))?;
        let shift = length(cursor).filter(|shift| *shift < u32::BITS as usize)? as u32;
        let unit = cursor.varint()?;
        let mut previous = cursor.varint()?;
        let mut prefixes = numbers::take(cursor, count)?;
        for prefix in &mut prefixes {
            previous = previous.checked_add(*prefix)?;
            *prefix = previous;
        }
        let times_ms = numbers::take_as(cursor, count, |time| time.wrapping_mul(unit))?;
        (cursor.remaining() == 0).then_some(Pointers {
            shift,
            prefixes,
            times_ms,
        })
    }

    /// No run of release 0.4 has pointers.
    fn convert(&self, _: Chunk, _: ChunkKind) -> Pointers {
        Pointers::default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_pointer_is_found_after_the_round_trip_and_damage_causes_no_panic(
            pairs in prop::collection::btree_set((any::<u32>(), 0..1_u64 << 32), 1..300),
            (narrowing, unit) in (0..32_u32, prop_oneof![Just(1), Just(1_000)]),
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let pointers = Vec::from_iter(pairs.iter().map(|(prefix, time)| Pointer {
                prefix: prefix >> narrowing,
                time_ms: time * unit,
            }));
            let mut bytes = Vec::new();
            encode(&pointers, &mut bytes);
            let decoded = ForPointers.decode(&bytes, ChunkKind::Pointer).expect("decoded");
            for Pointer { prefix, time_ms } in &pointers {
                prop_assert!(decoded.times_of(&(*prefix..=*prefix)).0.contains(time_ms));
            }
            let times = Vec::from_iter(pointers.iter().map(|pointer| pointer.time_ms));
            prop_assert_eq!(decoded.times_of(&(0..=u32::MAX)), (&times[..], true));
            *at.get_mut(&mut bytes) = byte;
            if let Some(damaged) = ForPointers.decode(&bytes, ChunkKind::Pointer) {
                damaged.times_of(&(7..=u32::MAX / 2));
            }
        }
    }
}
