//! Writes a run.
//!
//! Invariant: a run that [`RunWriter::finish`] returns is on disk completely, and its keys and
//! rows ascend. Its name becomes durable when the manifest is written.

use std::borrow::Cow;
use std::sync::Arc;

use super::block::{self, BLOCK_BYTES, BlockBuilder};
use super::chunk_rows::StoredChunk;
use super::filter::{Filter, Fingerprint};
use super::filters::RunFilter;
use super::head::{Filtered, RunHead, RunRowKinds};
use super::index::{RunIndex, between};
use super::row::{self, RunRow};
use super::row_block::RowBlockBuilder;
use super::row_index::RowIndex;
use super::{Foot, Run, name};
use crate::StoreError;
use crate::fs::vfs::{DiskFile, Files, SYNC_BYTES};
use crate::util::hash::{STORED_SEEDS, name_hash};
use headcount_model::{GroupName, ItemHash, Quarter};

/// Size in bytes of the write buffer.
const BUFFER_BYTES: usize = 64 * BLOCK_BYTES;

/// The minimum free space in a block for starting a piece of a chunk there.
const PIECE_BYTES_MIN: usize = 32;

/// Number of keys that are added to the filter at once.
const FINGERPRINTS_AT_ONCE: usize = 256;

/// Writes ascending keys, then ascending rows, as a run. Beyond the indexes and the filter of the
/// run, its memory is bounded.
pub(crate) struct RunWriter {
    files: Arc<dyn Files>,
    file: DiskFile,
    number: u64,
    block: BlockBuilder,
    buffer: Vec<u8>,
    written: u64,
    synced: u64,
    index: RunIndex,
    /// The last tenant of the block before.
    last_group: Option<GroupName>,
    /// The hash of the last key, as a number.
    last_hash: u128,
    filter: Arc<RunFilter>,
    filtered: Filtered,
    /// The fingerprints of keys that are not in the filter yet.
    fingerprints: Vec<Fingerprint>,
    row_block: RowBlockBuilder,
    rows: RowIndex,
    has_chunks: bool,
    /// The key and the value of the present row.
    row: (Vec<u8>, Vec<u8>),
}

impl RunWriter {
    /// Starts the run `number` with an empty filter.
    pub(crate) fn create(
        files: Arc<dyn Files>,
        number: u64,
        filter: Arc<RunFilter>,
    ) -> Result<Self, StoreError> {
        Self::create_with(files, number, (filter, Filtered::All))
    }

    /// Like `create`, with a filter that may leave out sightings.
    pub(crate) fn create_with(
        files: Arc<dyn Files>,
        number: u64,
        (filter, filtered): (Arc<RunFilter>, Filtered),
    ) -> Result<Self, StoreError> {
        let file = files.create_file(&name(number))?;
        let mut buffer = Vec::with_capacity(BUFFER_BYTES + BLOCK_BYTES);
        buffer.extend(RunHead::PLAIN.encode(number));
        buffer.resize(BLOCK_BYTES, 0);
        Ok(Self {
            files,
            file,
            number,
            block: BlockBuilder::new(),
            buffer,
            written: 0,
            synced: 0,
            index: RunIndex::default(),
            last_group: None,
            last_hash: 0,
            filter,
            filtered,
            fingerprints: Vec::with_capacity(FINGERPRINTS_AT_ONCE),
            row_block: RowBlockBuilder::default(),
            rows: RowIndex::default(),
            has_chunks: false,
            row: Default::default(),
        })
    }

    /// The directory of the run.
    pub(crate) fn files(&self) -> Arc<dyn Files> {
        Arc::clone(&self.files)
    }

    /// Appends the next keys, which are of one tenant.
    pub(crate) fn push(
        &mut self,
        group: &GroupName,
        mut hashes: &[ItemHash],
    ) -> Result<(), StoreError> {
        self.assert_order(group, hashes)?;
        match (&mut self.filtered, group.quarter()) {
            (Filtered::Ids(latest), Some(quarter)) => *latest = quarter.max(*latest),
            _ => self.push_to_filter(group, hashes),
        }
        while let Some(first) = hashes.first() {
            if self.block.is_empty() {
                let (name, hash) = between(self.last_group.as_ref(), group, *first);
                self.index.push(&name, hash);
            }
            let taken = self.block.push(group, hashes);
            self.index.add_keys(taken);
            hashes = &hashes[taken..];
            if !hashes.is_empty() {
                self.end_block()?;
            }
        }
        Ok(())
    }

    /// Asserts an invariant of the run, also in release builds. It fails instead of panicking,
    /// because the cause may be an input run that is wrong despite its checksums.
    #[inline]
    pub(crate) fn assert(&self, holds: bool, detail: &'static str) -> Result<(), StoreError> {
        holds.ok_or_else(|| StoreError::Unsound {
            path: self.files.path(&name(self.number)),
            detail,
        })
    }

    fn assert_order(&mut self, group: &GroupName, hashes: &[ItemHash]) -> Result<(), StoreError> {
        let mut numbers = hashes.iter().map(|hash| block::number(*hash));
        let Some(mut last) = numbers.next() else {
            return Ok(());
        };
        let before = self.block.last_group().or(self.last_group.as_ref());
        let ascends = (before, self.last_hash) < (Some(group), last)
            && numbers.all(|next| std::mem::replace(&mut last, next) < next);
        self.last_hash = last;
        self.assert(
            ascends && self.rows.blocks() == 0,
            "its keys are out of order",
        )
    }

    /// Asserts that the run has as many keys as its inputs should have given.
    pub(crate) fn assert_keys(&self, expected: u64) -> Result<(), StoreError> {
        self.assert(
            self.index.keys() == expected,
            "its number of keys differs from its inputs'",
        )
    }

    /// Appends the next ledger row.
    pub(crate) fn push_row(&mut self, tenant: &[u8], row: RunRow) -> Result<(), StoreError> {
        let (mut key, mut value) = std::mem::take(&mut self.row);
        row.put_key(tenant, &mut key);
        value.clear();
        row.put_value(&mut value);
        let pushed = self.push_bytes(&key, &value);
        self.row = (key, value);
        pushed
    }

    /// Appends the next ledger row or shape, unless its count is 0. No keys may follow.
    pub(crate) fn push_bytes(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        if row::is_blank(value) {
            return Ok(());
        }
        row::quarter_of(key).inspect(|quarter| self.add_time(*quarter));
        self.push_piece(key, value)
    }

    /// Notes that the run has a total or a line in this quarter-hour.
    pub(crate) fn add_time(&mut self, quarter: Quarter) {
        self.rows.add_total(quarter);
    }

    /// Appends the next chunk, in pieces that fill their blocks.
    pub(crate) fn push_chunk(&mut self, chunk: &StoredChunk) -> Result<(), StoreError> {
        self.has_chunks = true;
        let mut key = Cow::from(&chunk.key);
        let mut rest = &chunk.value[..];
        for next in 1.. {
            if self.row_block.room(&key) < PIECE_BYTES_MIN.min(rest.len()) {
                self.end_row_block()?;
            }
            let piece;
            (piece, rest) = rest.split_at(self.row_block.room(&key).min(rest.len()));
            self.push_piece(&key, piece)?;
            if rest.is_empty() {
                break;
            }
            key = StoredChunk::piece_key(&chunk.key, next).into();
        }
        Ok(())
    }

    fn push_piece(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.assert(self.row_block.last_key() < key, "its rows are out of order")?;
        if !self.block.is_empty() {
            self.end_block()?;
        }
        if self.row_block.is_empty() || !self.row_block.push(key, value) {
            self.end_row_block()?;
            self.rows.push_between(self.row_block.last_key(), key);
            self.row_block.push(key, value);
        }
        Ok(())
    }

    fn end_row_block(&mut self) -> Result<(), StoreError> {
        if !self.row_block.is_empty() {
            let number = self.index.blocks() + self.rows.blocks() - 1;
            self.row_block.finish(self.number, number, &mut self.buffer);
        }
        self.flush_if_full()
    }

    /// Writes the rest and syncs the file.
    pub(crate) fn finish(mut self) -> Result<Run, StoreError> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        self.end_row_block()?;
        self.add_to_filter();
        let mut index_crc = crc32fast::Hasher::new();
        let mut index_bytes = 0;
        for block in 0..=self.index.blocks() {
            let entry = if block < self.index.blocks() {
                self.index.encode(block)
            } else {
                self.rows.encode()
            };
            index_crc.update(&entry);
            index_bytes += entry.len() as u64;
            self.put(&entry)?;
        }
        let (filter_bytes, filter_crc) = self.put_filter()?;
        let foot = Foot {
            run: self.number,
            blocks: self.index.blocks() + self.rows.blocks(),
            keys: self.index.keys(),
            index_bytes,
            filter_bytes,
            index_crc: index_crc.finalize(),
            filter_crc,
        };
        self.put(&foot.seal())?;
        self.flush()?;
        self.assert(
            Some(self.written) == foot.file_bytes(),
            "its length differs from its footer",
        )?;
        let head = RunHead {
            filtered: self.filtered,
            rows: match self.rows.blocks() {
                0 => RunRowKinds::None,
                _ if self.has_chunks => RunRowKinds::Chunks,
                _ => RunRowKinds::Plain,
            },
        };
        if head != RunHead::PLAIN {
            self.file.write_at(&head.encode(self.number), 0)?;
        }
        self.file.sync()?;
        self.index.finish();
        self.rows.finish();
        Ok(Run::new(
            self.files,
            self.file,
            foot,
            self.index,
            self.rows,
            self.filter,
            head,
        ))
    }

    /// Writes the filter. Returns its length and checksum.
    fn put_filter(&mut self) -> Result<(u64, u32), StoreError> {
        let filter = Arc::clone(&self.filter);
        let written = {
            let filter = filter.read();
            let bytes = filter.as_ref().map_or(&[][..], Filter::bytes);
            for part in bytes.chunks(BUFFER_BYTES) {
                self.put(part)?;
            }
            (bytes.len() as u64, crc32fast::hash(bytes))
        };
        filter.end_building();
        Ok(written)
    }

    /// Adds keys to the filter, whether or not the run contains them.
    pub(crate) fn push_to_filter(&mut self, group: &GroupName, hashes: &[ItemHash]) {
        let of_tenant = name_hash(group.as_str(), STORED_SEEDS);
        for hashes in hashes.chunks(FINGERPRINTS_AT_ONCE) {
            let fingerprints = hashes.iter().map(|hash| Fingerprint::of(of_tenant, hash));
            self.fingerprints.extend(fingerprints);
            if self.fingerprints.len() >= FINGERPRINTS_AT_ONCE {
                self.add_to_filter();
            }
        }
    }

    fn add_to_filter(&mut self) {
        self.filter.add(&self.fingerprints);
        self.fingerprints.clear();
    }

    fn end_block(&mut self) -> Result<(), StoreError> {
        let number = self.index.blocks().saturating_sub(1);
        self.last_group = self.block.finish(self.number, number, &mut self.buffer);
        self.flush_if_full()
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.buffer.extend_from_slice(bytes);
        self.flush_if_full()
    }

    fn flush_if_full(&mut self) -> Result<(), StoreError> {
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        self.file.write_at(&self.buffer, self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        if self.written - self.synced >= SYNC_BYTES {
            self.file.sync()?;
            self.synced = self.written;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim_disk::SimFiles;

    fn writer() -> RunWriter {
        RunWriter::create(Arc::new(SimFiles::new()), 1, RunFilter::new(0)).expect("created")
    }

    fn is_refused(result: Result<(), StoreError>) -> bool {
        matches!(result, Err(StoreError::Unsound { .. }))
    }

    #[test]
    fn keys_that_repeat_or_descend_are_refused() {
        let write = |groups: &[(&str, &[u8])]| {
            let mut writer = writer();
            for (name, bytes) in groups {
                let hashes = Vec::from_iter(bytes.iter().map(|byte| ItemHash([*byte; _])));
                writer.push(&GroupName::new(name).expect("valid"), &hashes)?;
            }
            writer.assert_keys(3)
        };
        write(&[("a", &[0]), ("a", &[2]), ("b", &[1])]).expect("ascending");
        assert!(is_refused(write(&[("a", &[0, 2, 1])])));
        assert!(is_refused(write(&[("a", &[0, 1]), ("a", &[1])])));
        assert!(is_refused(write(&[("b", &[0, 1]), ("a", &[2])])));
        assert!(is_refused(write(&[("a", &[0, 1])])), "a key is missing");
    }

    #[test]
    fn rows_that_repeat_or_descend_are_refused() {
        for key in [b"a", b"b"] {
            let mut writer = writer();
            writer.push_piece(b"b", b"1").expect("the first row");
            assert!(is_refused(writer.push_piece(key, b"1")));
        }
    }
}
