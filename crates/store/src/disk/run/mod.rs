//! A run: an immutable file of keys in ascending order.
//!
//! Invariant: the file of a run never changes once a manifest contains it. It is removed when it is
//! obsolete and its last user has released it.
//!
//! Layout, little-endian: a header block ([`BLOCK_BYTES`]: see [`head`], then zeros);
//! the key blocks (see [`block`]), then the row blocks (see [`row_block`]); their indexes (see
//! [`index`] and [`row_index`]), which the footer treats as a single index;
//! the filter's words (see [`filter`]; none if there was no room for it); the footer,
//! [`FOOT_BYTES`]: magic `HCRF`, run u64, blocks u64, keys u64, index bytes u64, filter bytes u64,
//! CRC-32 of the index, CRC-32 of the filter, CRC-32 of the preceding footer bytes.

pub(crate) mod block;
pub(crate) mod budget;
pub(crate) mod chunk_reader;
pub(crate) mod chunk_rows;
pub(crate) mod counts;
pub(crate) mod filter;
pub(crate) mod filters;
pub(crate) mod head;
pub(crate) mod index;
pub(crate) mod kinds;
pub(crate) mod legacy_records;
pub(crate) mod lookup;
pub(crate) mod merge_iter;
pub(crate) mod name_heads;
pub(crate) mod row;
pub(crate) mod row_block;
pub(crate) mod row_index;
pub(crate) mod row_merge;
pub(crate) mod row_reader;
pub(crate) mod search;
pub(crate) mod section;
pub(crate) mod writer;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::fs::vfs::{DiskFile, Files};
use crate::util::bytes::{ByteCursor, append_checksum, layout};
use crate::{KEY_BYTES, StoreError};
use block::BLOCK_BYTES;
use budget::FilterAllocation;
use filter::Filter;
use filters::RunFilter;
use head::{Filtered, RunHead, RunRowKinds};
use headcount_model::{GroupKind, Quarter};
use index::RunIndex;
use row_index::RowIndex;

const FOOT_MAGIC: [u8; 4] = *b"HCRF";
pub(crate) const FOOT_BYTES: u64 = (FOOT_MAGIC.len() + Foot::BYTES + 4) as u64;

/// Number of bytes per read of a filter: a multiple of its block size.
pub(crate) const FILTER_READ_BYTES: u64 = 1 << 18;

/// Number of blocks per read while all checksums are verified.
const VERIFY_READ_BLOCKS: u64 = 64;

/// What is wrong with a damaged block.
pub(crate) const BAD_BLOCK: &str = "a block does not match its checksum";

/// Returns the file name of a run.
pub(crate) fn name(run: u64) -> String {
    format!("run-{run:016x}")
}

/// An open run. Its index and its filter, as far as the budget allows, are in memory; its blocks
/// are on disk.
pub(crate) struct Run {
    pub(crate) number: u64,
    pub(crate) keys: u64,
    file: DiskFile,
    foot: Foot,
    pub(crate) index: RunIndex,
    pub(crate) rows: RowIndex,
    pub(crate) filter: Arc<RunFilter>,
    pub(crate) filtered: Filtered,
    /// Whether it has chunks of readings. Its filter then has the ids of their versions too.
    pub(crate) has_chunks: bool,
    /// Whether its lines may be the only copies of first versions.
    pub(crate) has_first_versions: bool,
    files: Arc<dyn Files>,
    obsolete: AtomicBool,
}

layout! {
    /// The footer of a run, without its magic bytes and its checksum.
    pub(crate) struct Foot {
        run: u64,
        blocks: u64,
        keys: u64,
        index_bytes: u64,
        filter_bytes: u64,
        index_crc: u32,
        filter_crc: u32,
    }
}

impl Foot {
    /// The whole footer.
    pub(crate) fn seal(&self) -> Vec<u8> {
        let mut out = [&FOOT_MAGIC[..], &self.encode()].concat();
        append_checksum(&mut out);
        out
    }

    /// Decodes the whole footer. Returns `None` if it is damaged.
    pub(crate) fn unseal(bytes: &[u8]) -> Option<Self> {
        let mut cursor = ByteCursor::checked(bytes)?;
        cursor.array().filter(|magic| *magic == FOOT_MAGIC)?;
        Self::decode(&mut cursor).filter(|_| cursor.remaining() == 0)
    }

    /// The footer of a file; `None` if it is damaged, or the file is no run.
    pub(crate) fn read(file: &DiskFile) -> Option<Self> {
        let mut bytes = [0; FOOT_BYTES as usize];
        let offset = file.len().ok()?.checked_sub(FOOT_BYTES)?;
        file.read_at(&mut bytes, offset).ok()?;
        Self::unseal(&bytes)
    }

    /// The offset of the index.
    pub(crate) fn index_at(&self) -> Option<u64> {
        self.blocks.checked_add(1)?.checked_mul(BLOCK_BYTES as u64)
    }

    /// The offset of the filter.
    pub(crate) fn filter_at(&self) -> Option<u64> {
        self.index_at()?.checked_add(self.index_bytes)
    }

    /// The length of the whole file.
    pub(crate) fn file_bytes(&self) -> Option<u64> {
        self.filter_at()?
            .checked_add(self.filter_bytes)?
            .checked_add(FOOT_BYTES)
    }
}

impl Run {
    /// Makes a run from a file that was just written.
    pub(crate) fn new(
        files: Arc<dyn Files>,
        file: DiskFile,
        foot: Foot,
        index: RunIndex,
        rows: RowIndex,
        filter: Arc<RunFilter>,
        head: RunHead,
    ) -> Self {
        Self {
            number: foot.run,
            keys: foot.keys,
            file,
            foot,
            index,
            rows,
            filter,
            filtered: head.filtered,
            has_chunks: head.rows >= RunRowKinds::LegacyChunks,
            has_first_versions: head.rows >= RunRowKinds::Chunks,
            files,
            obsolete: AtomicBool::new(false),
        }
    }

    /// Opens a run of a manifest and reads its index. [`Self::read_filter`] reads its filter.
    pub(crate) fn open(files: Arc<dyn Files>, number: u64, keys: u64) -> Result<Self, StoreError> {
        let file = files.open_file(&name(number))?;
        let len = file.len()?;
        if len < BLOCK_BYTES as u64 + FOOT_BYTES {
            return Err(file.damaged(len, "the file is shorter than any run"));
        }
        let head = RunHead::read(&file, number)?;
        let foot_at = len - FOOT_BYTES;
        let mut bytes = [0; FOOT_BYTES as usize];
        file.read_at(&mut bytes, foot_at)?;
        let foot = Foot::unseal(&bytes)
            .filter(|foot| (foot.run, foot.keys) == (number, keys))
            .filter(|foot| foot.file_bytes() == Some(len))
            .filter(|foot| foot.filter_bytes.is_multiple_of(filter::BLOCK_BYTES as u64))
            .ok_or_else(|| file.damaged(foot_at, "the footer is corrupt"))?;
        let index_at = foot.index_at().unwrap_or_default();
        let filter_at = foot.filter_at().unwrap_or_default();
        // The footer's lengths add up to the length of the file, so the index cannot need much more
        // memory than the file has bytes.
        let mut index = vec![0; (filter_at - index_at) as usize];
        file.read_at(&mut index, index_at)?;
        if crc32fast::hash(&index) != foot.index_crc {
            return Err(file.damaged(index_at, "the index does not match its checksum"));
        }
        let (index, rows) = RunIndex::decode(&index)
            .and_then(|(index, rest)| Some((index, RowIndex::decode(rest)?)))
            .filter(|(_, rows)| (head.rows == RunRowKinds::None) == (rows.blocks() == 0))
            .filter(|(index, rows)| {
                (index.blocks() + rows.blocks(), index.keys()) == (foot.blocks, foot.keys)
            })
            .ok_or_else(|| file.damaged(index_at, "the index has an invalid field"))?;
        let filter = RunFilter::new(match head.filtered {
            Filtered::All => keys,
            Filtered::Ids(_) => keys - sightings_min(&index),
        });
        Ok(Self::new(files, file, foot, index, rows, filter, head))
    }

    /// The filter's share of the memory budget at its full, stored size.
    pub(crate) fn stored_share(&self) -> FilterAllocation {
        FilterAllocation {
            keys: self.filter.keys,
            bytes: self.foot.filter_bytes,
            is_fixed: false,
        }
    }

    /// Reads the filter and folds it to `bytes`. If `bytes` is 0, only verifies its checksum.
    /// Returns none once `is_cancelled`.
    pub(crate) fn read_filter(
        &self,
        bytes: u64,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<Filter>, StoreError> {
        let stored_bytes = self.foot.filter_bytes;
        let folds = filter::folds(stored_bytes, bytes);
        let start = self.foot.filter_at().unwrap_or_default();
        let mut filter = (bytes > 0).then(|| Filter::new(bytes));
        let mut crc = crc32fast::Hasher::new();
        let mut part = vec![0; stored_bytes.min(FILTER_READ_BYTES) as usize];
        for from in (0..stored_bytes).step_by(FILTER_READ_BYTES as usize) {
            if is_cancelled() {
                return Ok(None);
            }
            part.truncate((stored_bytes - from) as usize);
            self.read_filter_part(&mut part, from)?;
            crc.update(&part);
            if let Some(filter) = &mut filter {
                filter.add_folded(&part, from as usize / filter::BLOCK_BYTES, folds);
            }
        }
        if crc.finalize() != self.foot.filter_crc {
            let detail = "the filter does not match its checksum";
            return Err(self.file.damaged(start, detail));
        }
        Ok(filter)
    }

    /// Reads a part of the stored filter, from the start of a block. It is not verified.
    pub(crate) fn read_filter_part(&self, bytes: &mut [u8], from: u64) -> Result<(), StoreError> {
        let start = self.foot.filter_at().unwrap_or_default();
        self.file.read_at(bytes, start + from)
    }

    /// Identifies the content of the run: two runs of one store that have the same fingerprint have
    /// the same keys.
    pub(crate) fn fingerprint(&self) -> String {
        let Foot {
            run,
            keys,
            index_crc,
            filter_crc,
            ..
        } = self.foot;
        format!("{run:x}-{keys:x}-{index_crc:08x}{filter_crc:08x}")
    }

    /// Reads bytes of the file, from the start of a block, and verifies the blocks among them.
    pub(crate) fn read_intact_at(&self, bytes: &mut [u8], offset: u64) -> Result<(), StoreError> {
        self.file.read_at(bytes, offset)?;
        let index_at = self.foot.index_at().unwrap_or_default();
        for (at, block) in (offset..)
            .step_by(BLOCK_BYTES)
            .zip(bytes.chunks(BLOCK_BYTES))
        {
            let number = (at / BLOCK_BYTES as u64).checked_sub(1);
            let number = number.filter(|_| at < index_at);
            if let Some(number) = number
                && !block::is_intact(block, self.number, number)
            {
                return Err(self.bad_block(number));
            }
        }
        Ok(())
    }

    /// Verifies the checksums that [`Self::open`] leaves out: of every block, and of the filter.
    pub(crate) fn verify_checksums(&self) -> Result<(), StoreError> {
        let mut bytes = Vec::new();
        for first in (0..self.foot.blocks).step_by(VERIFY_READ_BLOCKS as usize) {
            let count = VERIFY_READ_BLOCKS.min(self.foot.blocks - first);
            self.read_blocks(first, count, &mut bytes)?;
        }
        self.read_filter(0, || false).map(drop)
    }

    /// Size of the file in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.foot.file_bytes().unwrap_or_default()
    }

    /// The number of keys, or more if the run has rows or long names. Compactions compare runs by
    /// weight, because their duration is proportional to bytes.
    pub(crate) fn weight(&self) -> u64 {
        let full_blocks = self.foot.blocks.saturating_sub(1);
        self.keys
            .max(full_blocks * (BLOCK_BYTES / KEY_BYTES) as u64)
    }

    /// The kind of its first key.
    pub(crate) fn first_kind(&self) -> GroupKind {
        first_kind(&self.index)
    }

    /// A lower bound on the number of sightings, short by at most two blocks' worth.
    pub(crate) fn sightings_min(&self) -> u64 {
        sightings_min(&self.index)
    }

    pub(crate) fn has_rows(&self) -> bool {
        self.rows.blocks() > 0
    }

    /// Whether it may have lines in a range of Unix milliseconds.
    pub(crate) fn may_have_lines(&self, times_ms: &Range<u64>) -> bool {
        let [first, last] = [times_ms.start, times_ms.end.saturating_sub(1)].map(Quarter::of_ms);
        let end = Quarter::new(last.number() + 1).unwrap_or(last);
        self.has_chunks && self.rows.may_have_totals(&(first..end))
    }

    /// The number of key blocks. The row blocks follow them.
    pub(crate) fn blocks(&self) -> u64 {
        self.index.blocks()
    }

    /// Marks the run as obsolete: no manifest contains it any more, and its last user removes its
    /// file.
    pub(crate) fn retire(&self) {
        self.obsolete.store(true, Ordering::Release);
        self.filter.retire();
    }

    /// Reads a block into `bytes` and verifies its checksum, if the block is in the page cache.
    /// Otherwise returns `false`, and the OS starts reading it in the background.
    pub(crate) fn read_cached_block(
        &self,
        number: u64,
        bytes: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        bytes.resize(BLOCK_BYTES, 0);
        if !self.file.read_cached_at(bytes, block_at(number))? {
            return Ok(false);
        }
        if block::is_intact(bytes, self.number, number) {
            Ok(true)
        } else {
            Err(self.bad_block(number))
        }
    }

    /// Reads `count` blocks, starting with block `first`, into `bytes`, and verifies their
    /// checksums.
    pub(crate) fn read_blocks(
        &self,
        first: u64,
        count: u64,
        bytes: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        bytes.resize(count as usize * BLOCK_BYTES, 0);
        self.file.read_at(bytes, block_at(first))?;
        for (number, block) in (first..).zip(bytes.chunks(BLOCK_BYTES)) {
            if !block::is_intact(block, self.number, number) {
                return Err(self.bad_block(number));
            }
        }
        Ok(())
    }

    /// Makes the error for a damaged block.
    pub(crate) fn bad_block(&self, number: u64) -> StoreError {
        self.wrong_block(number, BAD_BLOCK)
    }

    /// Makes the error for a block with this fault.
    pub(crate) fn wrong_block(&self, number: u64, detail: &'static str) -> StoreError {
        self.file.damaged(block_at(number), detail)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Acquire) {
            // If the removal fails, the next opening removes the file, because no manifest contains
            // it. A file of that name that another process made is not removed.
            let name = name(self.number);
            let is_ours = self.file.id().is_ok_and(|id| {
                let checked = self.files.check_name(&name, &self.file, id);
                checked.is_ok()
            });
            if is_ours {
                let _ = self.files.remove(&name);
                self.file.free();
            }
        }
    }
}

fn sightings_min(index: &RunIndex) -> u64 {
    let last_before = |kind| index.last_before(|name| GroupKind::try_of(name) < Some(kind));
    let start = match first_kind(index) {
        GroupKind::Horizon | GroupKind::Mark | GroupKind::Voids => {
            index.before(last_before(GroupKind::Sightings) + 1)
        }
        GroupKind::Sightings | GroupKind::ReadingIds | GroupKind::Ids => 0,
    };
    index
        .before(last_before(GroupKind::ReadingIds))
        .saturating_sub(start)
}

fn first_kind(index: &RunIndex) -> GroupKind {
    index
        .begin(0)
        .map_or(GroupKind::Ids, |(name, _)| name.kind())
}

/// The offset of a block.
pub(crate) fn block_at(number: u64) -> u64 {
    (number + 1) * BLOCK_BYTES as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn feet_survive_the_round_trip_and_damage_is_noticed(
            numbers: [u64; 5],
            crcs: [u32; 2],
            at in 0..FOOT_BYTES as usize,
            flip in 1_u8..=255,
        ) {
            let [run, blocks, keys, index_bytes, filter_bytes] = numbers;
            let [index_crc, filter_crc] = crcs;
            let foot = Foot {
                run, blocks, keys, index_bytes, filter_bytes, index_crc, filter_crc,
            };
            let mut bytes = foot.seal();
            prop_assert_eq!(Foot::unseal(&bytes), Some(foot));
            let _ = foot.file_bytes();
            bytes[at] ^= flip;
            prop_assert_eq!(Foot::unseal(&bytes), None);
        }
    }
}
