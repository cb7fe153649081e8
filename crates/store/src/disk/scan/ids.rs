//! Counts the distinct ids of one slice: in a table, or by sorting them if they are too many.
//!
//! Invariant: both ways give the same usage. One that fails gives none.

use std::sync::atomic::{AtomicBool, Ordering};

use super::table::{IdTable, Tally};
use crate::disk::sorter::Sorter;
use headcount_model::{ITEM_HASH_BYTES, ItemHash, Usage};

/// Sorts before all buckets, which are numbered from 1.
const VOID: u32 = 0;

type Hashes = [[u8; ITEM_HASH_BYTES]];

/// Its methods return `false` if the table is full, or the sorter has no space.
pub(super) enum Ids {
    Table(IdTable),
    Sorted(Sorter),
}

impl Ids {
    /// Becomes an empty table for so many ids. A table keeps its memory.
    pub(super) fn reset_table(&mut self, ids: u64) {
        if let Self::Sorted(_) = self {
            *self = Self::Table(IdTable::new());
        }
        if let Self::Table(table) = self {
            table.reset(ids);
        }
    }

    /// Keeps ids out of the usage. Voids must come first.
    pub(super) fn void(&mut self, hashes: &Hashes) -> bool {
        match self {
            Self::Table(table) => table.void(hashes),
            Self::Sorted(sorter) => sorter
                .push(hashes.iter().copied().map(ItemHash), VOID)
                .is_ok(),
        }
    }

    /// Notes sightings that have passed so many boundaries, at least one. Those must not descend.
    #[inline]
    pub(super) fn note(&mut self, hashes: &Hashes, passed: usize, usage: &mut Usage) -> bool {
        usage.sightings += hashes.len() as u64;
        match self {
            Self::Table(table) => {
                let mut tally = Tally::default();
                let fits = table.note(hashes, passed, &mut tally);
                usage.total += tally.first;
                usage.buckets[passed - 1] += tally.seen;
                fits
            }
            Self::Sorted(sorter) => sorter
                .push(hashes.iter().copied().map(ItemHash), passed as u32)
                .is_ok(),
        }
    }

    /// Completes the usage after the last sighting.
    pub(super) fn finish(&mut self, usage: &mut Usage, is_cancelled: &AtomicBool) -> bool {
        let Self::Sorted(sorter) = self else {
            return true;
        };
        // The last id, and its last bucket; no bucket follows a void.
        let mut last: Option<(ItemHash, u32)> = None;
        let drained = sorter.drain(|records| {
            for record in records {
                let (hash, tag) = (record.hash(), record.tag());
                let before = last.filter(|(id, _)| *id == hash).map(|(_, tag)| tag);
                if before == Some(VOID) || before == Some(tag) {
                    continue;
                }
                last = Some((hash, tag));
                if let Some(ids) = usage.buckets.get_mut((tag as usize).wrapping_sub(1)) {
                    *ids += 1;
                    usage.total += u64::from(before.is_none());
                }
            }
            Ok(!is_cancelled.load(Ordering::Relaxed))
        });
        drained.is_ok() && !is_cancelled.load(Ordering::Relaxed)
    }
}
