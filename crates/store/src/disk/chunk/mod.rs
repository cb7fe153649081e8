//! The chunks of a run: a few hundred records (versions by id), lines (signed entries by time) or
//! summaries (sums of lines). A chunk belongs to one tenant, unless small tenants share it
//! (`sharers`).
//!
//! Invariant: the rows of a stored chunk are sorted by their [`SortKey`].
//!
//! In memory a [`Chunk`] is a list of rows, which merges append to. On disk it has one
//! column per dimension (`dimensions`, `codec`), and a query decodes only the columns that it names
//! (`projection`).

pub(crate) mod codec;
pub(crate) mod dimensions;
pub(crate) mod entries;
mod legacy;
mod numbers;
pub(crate) mod pointers;
pub(crate) mod projection;
pub(crate) mod record;
pub(crate) mod rows;
pub(crate) mod sharers;
pub(crate) mod stored_record;
pub(crate) mod summary;
pub(crate) mod texts;

use std::cmp::Ordering;

use headcount_model::{Chunk, ITEM_ID_CHARS_MAX, ItemHash, NO_HASH, Slot};

/// The maximum size of an id.
const ID_BYTES_MAX: usize = 4 * ITEM_ID_CHARS_MAX;

/// What the rows of a chunk are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkKind {
    /// Versions, sorted by the hash of their id.
    Record,
    /// List entries with a sign (+1 adds, -1 cancels), sorted by time and hash.
    Line,
    /// [Sums of lines](summary), sorted by time.
    Summary,
    /// [The times of first versions](pointers), sorted by hash. Only runs have them.
    Pointer,
}

/// The sort key of a row. Records sort by hash alone, so their `time_ms` is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SortKey {
    pub(crate) time_ms: u64,
    pub(crate) hash: ItemHash,
}

impl Ord for SortKey {
    /// The same order as `#[derive(Ord)]`, without calling `memcmp`.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let numbers = |key: &Self| {
            let [head @ .., a, b, c, d] = key.hash.0;
            (
                key.time_ms,
                u64::from_be_bytes(head),
                u32::from_be_bytes([a, b, c, d]),
            )
        };
        numbers(self).cmp(&numbers(other))
    }
}

impl PartialOrd for SortKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl SortKey {
    pub(crate) const MIN: Self = Self::first_at(0);

    pub(crate) const fn first_at(time_ms: u64) -> Self {
        Self {
            time_ms,
            hash: NO_HASH,
        }
    }

    pub(crate) const fn last_at(time_ms: u64) -> Self {
        Self {
            time_ms,
            hash: ItemHash([u8::MAX; _]),
        }
    }

    #[inline]
    pub(crate) fn of(kind: ChunkKind, time_ms: u64, hash: ItemHash) -> Self {
        let time_ms = if kind == ChunkKind::Record {
            0
        } else {
            time_ms
        };
        Self { time_ms, hash }
    }
}

impl ChunkKind {
    /// The sort key of a row.
    #[inline]
    pub(crate) fn key(self, slot: &Slot) -> SortKey {
        SortKey::of(self, slot.time_ms, slot.hash)
    }

    pub(crate) fn sort(self, chunk: &mut Chunk) {
        chunk.sort_by_key(|slot| self.key(slot));
    }
}

/// The slots of the lines that are first versions.
pub(crate) fn first_versions(lines: &Chunk) -> impl Iterator<Item = &Slot> {
    lines.slots().iter().filter(|slot| slot.is_first)
}
