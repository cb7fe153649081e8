//! A hash table of the ids in one slice (hash range), with each id's first and last bucket.
//!
//! Invariant: it compares whole hashes, and never grows: a slice with too many ids is divided.

use super::tally::{Before, NEVER};
use crate::util::hash::random;
use crate::util::hash_index::TOUCHED_AT_ONCE;
use headcount_model::ITEM_HASH_BYTES;

/// The most slots of a table: 8 MiB.
const SLOTS_MAX: usize = 1 << 19;
/// The minimum number of slots per expected id. With fewer, the branch on the first probe is often
/// mispredicted.
const SLOTS_PER_ID: usize = 2;
/// The most ids that a table is sized for. It can hold 50% more.
pub(super) const IDS_MAX: u64 = (SLOTS_MAX / SLOTS_PER_ID) as u64;

#[derive(Clone, Copy, Default)]
struct Slot {
    tail: u64,
    head: u32,
    /// `seen.last` is 0 in an empty slot.
    seen: Before,
}

/// See the module documentation. It probes linearly.
pub(super) struct IdTable {
    slots: Vec<Slot>,
    /// The remaining capacity, in ids.
    room: usize,
    /// Random and odd, so that clients cannot choose ids that collide.
    factor: u64,
}

impl IdTable {
    pub(super) fn new() -> Self {
        Self {
            slots: Vec::new(),
            room: 0,
            factor: random() | 1,
        }
    }

    /// Empties the table, and sizes it for `ids` ids.
    pub(super) fn reset(&mut self, ids: u64) {
        let slots = (ids.clamp(2, IDS_MAX) as usize * SLOTS_PER_ID).next_power_of_two();
        self.slots.clear();
        self.slots.reserve_exact(slots);
        self.slots.resize(slots, Slot::default());
        self.room = slots / 4 * 3;
    }

    /// Keeps ids out of every tally, by setting their last bucket to `NEVER`. Returns `false` if
    /// the table is full.
    pub(super) fn void(&mut self, hashes: &[[u8; ITEM_HASH_BYTES]]) -> bool {
        self.note(hashes, NEVER, |_| {})
    }

    /// Records that `hashes` were seen in `bucket`, and passes each id's previous state to `take`,
    /// in batches. Buckets must ascend from 1. Returns `false` if the table is full; it must then
    /// be reset.
    pub(super) fn note(
        &mut self,
        hashes: &[[u8; ITEM_HASH_BYTES]],
        bucket: u16,
        mut take: impl FnMut(&[Before]),
    ) -> bool {
        let slots = &mut self.slots[..];
        let factor = self.factor;
        let shift = u64::BITS - slots.len().trailing_zeros();
        let mask = slots.len() - 1;
        let place = |tail: u64| (tail.wrapping_mul(factor) >> shift) as usize & mask;
        let mut known = [Before::default(); TOUCHED_AT_ONCE];
        let mut room = self.room;
        for hashes in hashes.chunks(TOUCHED_AT_ONCE) {
            // Prefetch the slots: without branches, the cache misses overlap.
            let heads = hashes.iter().map(|hash| slots[place(halves(hash).1)].head);
            std::hint::black_box(heads.fold(0, u32::wrapping_add));
            for (hash, known) in hashes.iter().zip(&mut known) {
                let (head, tail) = halves(hash);
                let mut at = place(tail);
                loop {
                    let slot = &mut slots[at];
                    if slot.seen.last == 0 {
                        let Some(left) = room.checked_sub(1) else {
                            return false;
                        };
                        (room, slot.head, slot.tail) = (left, head, tail);
                        *known = Before {
                            first: bucket,
                            last: 0,
                        };
                    } else if slot.tail == tail && slot.head == head {
                        *known = slot.seen;
                    } else {
                        at = (at + 1) & mask;
                        continue;
                    }
                    slot.seen = Before {
                        last: known.last.max(bucket),
                        ..*known
                    };
                    break;
                }
            }
            take(&known[..hashes.len()]);
        }
        self.room = room;
        true
    }
}

/// Splits a hash into its head, which varies little within a slice, and its tail.
#[inline(always)]
fn halves(hash: &[u8; ITEM_HASH_BYTES]) -> (u32, u64) {
    let [a, b, c, d, tail @ ..] = *hash;
    (u32::from_le_bytes([a, b, c, d]), u64::from_le_bytes(tail))
}
