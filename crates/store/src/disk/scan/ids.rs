//! Deduplicates the ids of one slice: in a hash table, or by an external sort if they are too many.
//!
//! Invariant: both methods give the same tally. A failed attempt gives no tally.

use std::sync::atomic::{AtomicBool, Ordering};

use super::older::Older;
use super::slice::Slice;
use super::table::IdTable;
use super::tally::{Before, NEVER, Tally};
use crate::StoreError;
use crate::disk::run::block::number;
use crate::disk::sorter::{HashSorter, NumberedHash};
use headcount_model::{ITEM_HASH_BYTES, ItemHash};

/// Sorts before all buckets, which are numbered from 1.
const VOID: u32 = 0;

type Hashes = [[u8; ITEM_HASH_BYTES]];

/// The deduplicator. Its methods return `false` if the table is full or the sorter has no space.
pub(super) enum Ids {
    Table(IdTable),
    Sorted(HashSorter),
}

impl Ids {
    /// Resets to an empty table sized for `ids` ids, reusing an existing table's memory.
    pub(super) fn reset_table(&mut self, ids: u64) {
        if let Self::Sorted(_) = self {
            *self = Self::Table(IdTable::new());
        }
        if let Self::Table(table) = self {
            table.reset(ids);
        }
    }

    /// Keeps ids out of the tally. Voids must come first.
    pub(super) fn void(&mut self, hashes: &Hashes) -> bool {
        match self {
            Self::Table(table) => table.void(hashes),
            Self::Sorted(sorter) => sorter
                .push(hashes.iter().copied().map(ItemHash), VOID)
                .is_ok(),
        }
    }

    /// Keeps the slice's ids that were first seen before the period out of the tally. They are
    /// already sorted, so a sorter defers them to a merge join in [`Self::finish`].
    pub(super) fn void_older(
        &mut self,
        older: &mut [Older<'_>],
        slice: &Slice,
    ) -> Result<bool, StoreError> {
        if let Self::Table(table) = self {
            for of_run in older {
                if !of_run.until(slice.0.end, |hash| table.void(&[hash.0]))? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Records sightings in bucket number `passed`, which starts at 1 and must not decrease.
    #[inline]
    pub(super) fn note(&mut self, hashes: &Hashes, passed: usize, tally: &mut Tally) -> bool {
        tally.read(hashes.len());
        let bucket = passed as u16;
        match self {
            Self::Table(table) => table.note(hashes, bucket, |each| tally.add(bucket, each)),
            Self::Sorted(sorter) => sorter
                .push(hashes.iter().copied().map(ItemHash), bucket.into())
                .is_ok(),
        }
    }

    /// Completes the tally after the last sighting. A read error in a run returns `false`, like a
    /// sorter failure; the retry with hash tables then reports the error.
    pub(super) fn finish(
        &mut self,
        older: &mut [Older<'_>],
        tally: &mut Tally,
        is_cancelled: &AtomicBool,
    ) -> bool {
        let Self::Sorted(sorter) = self else {
            return true;
        };
        let mut id = None;
        let mut before = Before::default();
        let drained = sorter.drain(|records| {
            for (record, is_older) in records.iter().zip(find(older, records)?) {
                let bucket = record.tag() as u16;
                if id.replace(record.hash()) != Some(record.hash()) {
                    let is_out = is_older || record.tag() == VOID;
                    (before.first, before.last) = (bucket, if is_out { NEVER } else { 0 });
                }
                if before.last < bucket {
                    tally.add(bucket, &[before]);
                    before.last = bucket;
                }
            }
            Ok(!is_cancelled.load(Ordering::Relaxed))
        });
        drained.is_ok() && !is_cancelled.load(Ordering::Relaxed)
    }
}

/// For each record, whether it is the first record of an id seen before the period.
fn find(older: &mut [Older<'_>], records: &[NumberedHash]) -> Result<Vec<bool>, StoreError> {
    let mut is_older = vec![false; records.len()];
    let end = records.last().map_or(0, |record| number(record.hash()) + 1);
    for of_run in older {
        let mut at = 0;
        of_run.until(end, |hash| {
            while records[at].hash() < hash {
                at += 1;
            }
            is_older[at] |= records[at].hash() == hash;
            true
        })?;
    }
    Ok(is_older)
}
