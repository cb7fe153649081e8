//! The ids of one slice, each with the last bucket in which it was seen.
//!
//! Invariant: it compares whole hashes, and never grows: a slice with too many ids is divided.

use crate::util::hash::random;
use crate::util::hash_index::TOUCHED_AT_ONCE;
use headcount_model::ITEM_HASH_BYTES;

/// The most slots of a table: 8 MiB.
const SLOTS_MAX: usize = 1 << 19;
/// Slots for each expected id, at least. With fewer, the processor often guesses wrong whether the
/// first slot has the id.
const SLOTS_PER_ID: usize = 2;
/// The most ids that a table is made for. It takes half as many again.
pub(super) const IDS_MAX: u64 = (SLOTS_MAX / SLOTS_PER_ID) as u64;

#[derive(Clone, Copy, Default)]
struct Slot {
    tail: u64,
    head: u32,
    /// The last bucket of the id, plus 1. An empty slot has 0.
    mark: u32,
}

/// The ids of a bucket.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    /// Those that were seen in it.
    pub(super) seen: u64,
    /// Those of them that no earlier bucket had.
    pub(super) first: u64,
}

/// See the module documentation. It probes linearly.
pub(super) struct IdTable {
    slots: Vec<Slot>,
    /// The number of further ids that it takes.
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

    /// Keeps ids out of every tally, as if a later bucket than all had them. Returns `false` if the
    /// table is full.
    pub(super) fn void(&mut self, hashes: &[[u8; ITEM_HASH_BYTES]]) -> bool {
        self.note(hashes, usize::from(u16::MAX), &mut Tally::default())
    }

    /// Notes that `hashes` were seen in a bucket. Buckets must come in ascending order. Returns
    /// `false` if the table is full; it is useless then.
    pub(super) fn note(
        &mut self,
        hashes: &[[u8; ITEM_HASH_BYTES]],
        bucket: usize,
        tally: &mut Tally,
    ) -> bool {
        let (slots, factor) = (&mut self.slots[..], self.factor);
        let (mark, mask) = (bucket as u32 + 1, slots.len() - 1);
        let shift = u64::BITS - slots.len().trailing_zeros();
        let place = |tail: u64| (tail.wrapping_mul(factor) >> shift) as usize & mask;
        let (mut seen, mut room) = (0, self.room);
        for hashes in hashes.chunks(TOUCHED_AT_ONCE) {
            // Without branches, the processor waits for all of these cache misses at the same time.
            let marks = hashes.iter().map(|hash| slots[place(halves(hash).1)].mark);
            std::hint::black_box(marks.fold(0, u32::wrapping_add));
            for hash in hashes {
                let (head, tail) = halves(hash);
                let mut at = place(tail);
                loop {
                    let slot = &mut slots[at];
                    if slot.mark == 0 {
                        let Some(left) = room.checked_sub(1) else {
                            return false;
                        };
                        (room, slot.head, slot.tail) = (left, head, tail);
                    } else if slot.tail != tail || slot.head != head {
                        at = (at + 1) & mask;
                        continue;
                    }
                    seen += u64::from(slot.mark < mark);
                    slot.mark = slot.mark.max(mark);
                    break;
                }
            }
        }
        tally.seen += seen;
        tally.first += (self.room - room) as u64;
        self.room = room;
        true
    }
}

/// The head of a hash, which the ids of a slice nearly share, and its tail.
#[inline(always)]
fn halves(hash: &[u8; ITEM_HASH_BYTES]) -> (u32, u64) {
    let [a, b, c, d, tail @ ..] = *hash;
    (u32::from_le_bytes([a, b, c, d]), u64::from_le_bytes(tail))
}
