//! Locates a tenant's sightings (event keys) in a run, and reads one hash slice in time order.
//!
//! Invariant: a block is skipped only if the index proves that it has no hash of the slice.

use std::ops::Range;

use super::slice::Slice;
use crate::StoreError;
use crate::disk::run::Run;
use crate::disk::run::block::{self, BLOCK_BYTES, number};
use headcount_model::{GroupName, ITEM_HASH_BYTES, ItemHash, Quarter, split_sightings};

/// The maximum number of blocks per read.
const BLOCKS_AT_ONCE: u64 = 8;

/// The blocks of a run that may have groups from `start` to before `end`.
pub(super) fn blocks_between(run: &Run, names: &Range<GroupName>) -> Range<u64> {
    let block_of = |name| run.index.block_of(name, &ItemHash([0; _]));
    match block_of(&names.end) {
        Some(last) => block_of(&names.start).unwrap_or(0)..last + 1,
        None => 0..0,
    }
}

/// Whether a block may have hashes of `slice`.
fn may_have(run: &Run, block: u64, Slice(slice): &Slice) -> bool {
    let (Some((name, first)), Some((next, end))) =
        (run.index.begin(block), run.index.begin(block + 1))
    else {
        return true;
    };
    let begins_before_end = number(first) < slice.end;
    let ends_after_start = number(end) > slice.start;
    // The index stores each name once, so comparing pointers is enough.
    if std::ptr::eq(name, next) {
        return begins_before_end && ends_after_start;
    }
    // Between adjacent quarter-hours there is no other group.
    let [one, next] = [name, next].map(|group| split_sightings(group.as_str().as_bytes()));
    let is_adjacent = one.zip(next).is_some_and(|((tenant, one), (same, next))| {
        one.number() + 1 == next.number() && tenant == same
    });
    !is_adjacent || begins_before_end || ends_after_start
}

/// The group range and hash slice to read from a run.
pub(super) struct WantedSightings<'w> {
    pub(super) names: &'w Range<GroupName>,
    pub(super) slice: &'w Slice,
}

/// A cursor over the sightings of a run. It keeps its buffers for the next use.
#[derive(Default)]
pub(super) struct SightingCursor {
    /// The blocks that are not read yet.
    blocks: Range<u64>,
    bytes: Vec<u8>,
    name: Vec<u8>,
    /// The hashes in `bytes` that are not taken yet, the latest first.
    pieces: Vec<(Quarter, Range<usize>)>,
}

impl SightingCursor {
    /// Moves to the first wanted sighting of a run.
    pub(super) fn rewind(&mut self, run: &Run, wanted: &WantedSightings<'_>) {
        self.blocks = blocks_between(run, wanted.names);
        self.pieces.clear();
    }

    /// The quarter-hour of the next sightings; `None` at the end.
    pub(super) fn peek(
        &mut self,
        run: &Run,
        wanted: &WantedSightings<'_>,
    ) -> Result<Option<Quarter>, StoreError> {
        while self.pieces.is_empty() {
            let is_needed = |block: &u64| may_have(run, *block, wanted.slice);
            let Some(first) = self.blocks.find(is_needed) else {
                return Ok(None);
            };
            let further = self.blocks.clone().take(BLOCKS_AT_ONCE as usize - 1);
            let count = 1 + further.take_while(is_needed).count() as u64;
            self.blocks.start = first + count;
            self.load(run, first..first + count, wanted)?;
        }
        Ok(self.pieces.last().map(|(quarter, _)| *quarter))
    }

    /// Takes the sightings that [`Self::peek`] found.
    pub(super) fn take(&mut self) -> &[[u8; ITEM_HASH_BYTES]] {
        let (_, bytes) = self.pieces.pop().unwrap_or((Quarter::FIRST, 0..0));
        self.bytes[bytes].as_chunks().0
    }

    fn load(
        &mut self,
        run: &Run,
        blocks: Range<u64>,
        WantedSightings { names, slice }: &WantedSightings<'_>,
    ) -> Result<(), StoreError> {
        run.read_blocks(blocks.start, blocks.end - blocks.start, &mut self.bytes)?;
        let names = names.start.as_str().as_bytes()..names.end.as_str().as_bytes();
        for (at, bytes) in self.bytes.chunks(BLOCK_BYTES).enumerate() {
            let decoded = block::each_group(bytes, &mut self.name, |name, offset, hashes| {
                if names.contains(&name)
                    && let Some((_, quarter)) = split_sightings(name)
                {
                    let places = slice.within(hashes);
                    let byte = |place: usize| at * BLOCK_BYTES + offset + place * ITEM_HASH_BYTES;
                    self.pieces
                        .push((quarter, byte(places.start)..byte(places.end)));
                }
                Some(())
            });
            decoded.ok_or_else(|| run.bad_block(blocks.start + at as u64))?;
        }
        self.pieces.reverse();
        Ok(())
    }
}
