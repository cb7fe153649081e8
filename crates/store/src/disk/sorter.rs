//! An external merge sort of hashes, each tagged with a number.
//!
//! Invariant: its memory is bounded, and its file is unlinked, so nothing of it outlasts a crash or
//! is in a backup. It leaves the spared space of its [`Scratch`] free.
//!
//! It sorts as many records as fit, appends them to its file as a chunk, and merges all chunks at
//! the end. So each record is written and read once, in 16 bytes.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::files::file_kind::RESERVE_FAMILY;
use super::run::block::number;
use super::run::merge_iter::hash_of;
use crate::StoreError;
use crate::fs::open_dir::{Access, OpenDir};
use crate::fs::vfs::{DiskFile, Files, SYNC_BYTES, TEMPORARY};
use crate::util::hash::random;
use headcount_model::ItemHash;

pub(crate) const RECORD_BYTES: usize = size_of::<NumberedHash>();
/// The most records that are written, or passed on, at once.
const RECORDS_AT_ONCE: usize = 1 << 12;
/// The fewest records that are read from a chunk at once.
const READ_RECORDS_MIN: usize = 16;

/// A hash with a number. Records sort by their hash, then by their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NumberedHash(u128);

impl NumberedHash {
    #[inline]
    pub(crate) fn hash(self) -> ItemHash {
        hash_of(self.0 >> u32::BITS)
    }

    #[inline]
    pub(crate) fn tag(self) -> u32 {
        self.0 as u32
    }
}

/// Where a sorter makes its file.
#[derive(Clone)]
pub(crate) struct Scratch {
    /// `None` for the system's temporary directory.
    files: Option<Arc<dyn Files>>,
    /// The space that must stay free.
    spared_bytes: u64,
}

impl Scratch {
    pub(crate) fn new(files: Arc<dyn Files>, spared_bytes: u64) -> Self {
        let files = Some(files);
        Self {
            files,
            spared_bytes,
        }
    }

    pub(crate) fn of_system() -> Self {
        Self {
            files: None,
            spared_bytes: 64 << 20,
        }
    }

    pub(crate) fn create(&self) -> Result<ScratchFile, StoreError> {
        let files = if let Some(files) = &self.files {
            Arc::clone(files)
        } else {
            let path = std::env::temp_dir();
            Arc::new(OpenDir::open(&path, Access::Full).map_err(StoreError::io("open", &path))?)
        };
        // If the process dies before the name is removed, the store's next opening removes it.
        let name = format!("{RESERVE_FAMILY}sort-{:016x}{TEMPORARY}", random());
        let file = files.create_file(&name)?;
        files.remove_file(&name)?;
        Ok(ScratchFile {
            files,
            file,
            spared_bytes: self.spared_bytes,
            len: 0,
        })
    }
}

/// A temporary file without a name.
pub(crate) struct ScratchFile {
    files: Arc<dyn Files>,
    file: DiskFile,
    spared_bytes: u64,
    len: u64,
}

impl ScratchFile {
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Also spares half of the space that is free now.
    pub(crate) fn sparing_half(mut self) -> Result<Self, StoreError> {
        let free = self.files.free_space()?.unwrap_or(0);
        self.spared_bytes = self.spared_bytes.max(free / 2);
        Ok(self)
    }

    /// Fails as a full disk would if `bytes` do not fit beside the spared space.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let start = self.len;
        let count = bytes.len() as u64;
        if (self.files.free_space()?).is_some_and(|free| free < self.spared_bytes + count) {
            let full = io::ErrorKind::StorageFull.into();
            return Err(StoreError::writing("sort in", self.files.dir_path())(full));
        }
        self.file.write_at(bytes, start)?;
        self.len += count;
        if self.len / SYNC_BYTES > start / SYNC_BYTES {
            self.file.sync()?;
        }
        Ok(())
    }

    pub(crate) fn read_at(&self, bytes: &mut [u8], offset: u64) -> Result<(), StoreError> {
        self.file.read_at(bytes, offset)
    }

    /// The error for a checksum that differs.
    pub(crate) fn damaged(&self) -> StoreError {
        (self.file).damaged(0, "a temporary file does not have what was written")
    }
}

/// See the module documentation.
pub(crate) struct HashSorter {
    scratch: Scratch,
    records_max: usize,
    records: Vec<NumberedHash>,
    file: Option<ScratchFile>,
    /// The positions of each chunk's records in the file.
    chunks: Vec<Range<u64>>,
    /// The sum of the records in the file, which serves as a checksum.
    sum: u128,
    has_failed: bool,
}

/// The records of a chunk that are not merged yet.
struct Unmerged {
    in_file: Range<u64>,
    bytes: Vec<u8>,
    at: usize,
}

impl Unmerged {
    #[inline]
    fn next(
        &mut self,
        file: &ScratchFile,
        at_once: usize,
    ) -> Result<Option<NumberedHash>, StoreError> {
        if self.at == self.bytes.len() {
            let count = (self.in_file.end - self.in_file.start).min(at_once as u64);
            self.bytes.resize(count as usize * RECORD_BYTES, 0);
            file.read_at(&mut self.bytes, self.in_file.start * RECORD_BYTES as u64)?;
            (self.in_file.start, self.at) = (self.in_file.start + count, 0);
        }
        let record = self.bytes[self.at..].first_chunk();
        self.at += record.map_or(0, |_| RECORD_BYTES);
        Ok(record.map(|bytes| NumberedHash(u128::from_le_bytes(*bytes))))
    }
}

impl HashSorter {
    /// Makes a sorter that keeps `records_max` records in memory.
    pub(crate) fn new(scratch: Scratch, records_max: usize) -> Self {
        Self {
            scratch,
            records_max,
            records: Vec::new(),
            file: None,
            chunks: Vec::new(),
            sum: 0,
            has_failed: false,
        }
    }

    /// Whether writing the scratch file failed, which does not imply that the store has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(crate) fn push(
        &mut self,
        hashes: impl Iterator<Item = ItemHash>,
        tag: u32,
    ) -> Result<(), StoreError> {
        for hash in hashes {
            if self.records.len() >= self.records_max {
                self.spill()?;
            }
            self.records
                .push(NumberedHash(number(hash) << u32::BITS | u128::from(tag)));
        }
        Ok(())
    }

    fn spill(&mut self) -> Result<(), StoreError> {
        self.write_chunk().inspect_err(|_| self.has_failed = true)
    }

    fn write_chunk(&mut self) -> Result<(), StoreError> {
        self.records.sort_unstable();
        self.records.dedup();
        let file = match &mut self.file {
            Some(open) => open,
            none => none.insert(self.scratch.create()?),
        };
        let start = self.chunks.last().map_or(0, |last| last.end);
        let mut end = start;
        let mut bytes = Vec::new();
        for records in self.records.chunks(RECORDS_AT_ONCE) {
            bytes.clear();
            for record in records {
                bytes.extend_from_slice(&record.0.to_le_bytes());
                self.sum = self.sum.wrapping_add(record.0);
            }
            file.append(&bytes)?;
            end += records.len() as u64;
        }
        self.chunks.push(start..end);
        self.records.clear();
        Ok(())
    }

    /// Passes all records to `take`, ascending and in parts, for as long as it returns `true`. A
    /// record may come several times. The sorter is empty afterwards.
    pub(crate) fn drain(
        &mut self,
        mut take: impl FnMut(&[NumberedHash]) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        if self.chunks.is_empty() {
            self.records.sort_unstable();
            for records in self.records.chunks(RECORDS_AT_ONCE) {
                if !take(records)? {
                    break;
                }
            }
            self.records.clear();
            return Ok(());
        }
        self.spill()?;
        // The merge needs the memory.
        self.records = Vec::new();
        let chunks = std::mem::take(&mut self.chunks);
        let sum = std::mem::take(&mut self.sum);
        let at_once = (self.records_max / chunks.len()).max(READ_RECORDS_MIN);
        match self.file.take() {
            Some(file) => merge(&file, chunks, at_once, sum, take),
            None => Ok(()),
        }
    }
}

fn merge(
    file: &ScratchFile,
    chunks: Vec<Range<u64>>,
    at_once: usize,
    mut sum: u128,
    mut take: impl FnMut(&[NumberedHash]) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    let unmerged = |in_file| Unmerged {
        in_file,
        bytes: Vec::new(),
        at: 0,
    };
    let mut chunks = Vec::from_iter(chunks.into_iter().map(unmerged));
    let mut heads = BinaryHeap::with_capacity(chunks.len());
    for (at, chunk) in chunks.iter_mut().enumerate() {
        heads.extend(
            chunk
                .next(file, at_once)?
                .map(|record| Reverse((record, at))),
        );
    }
    let mut merged = Vec::with_capacity(RECORDS_AT_ONCE);
    while !heads.is_empty() {
        merged.clear();
        while merged.len() < RECORDS_AT_ONCE
            && let Some(mut head) = heads.peek_mut()
        {
            let Reverse((record, at)) = *head;
            merged.push(record);
            sum = sum.wrapping_sub(record.0);
            match chunks[at].next(file, at_once)? {
                Some(next) => *head = Reverse((next, at)),
                None => drop(PeekMut::pop(head)),
            }
        }
        if !take(&merged)? {
            return Ok(());
        }
    }
    match sum {
        0 => Ok(()),
        _ => Err(file.damaged()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::disk::sim_disk::SimFiles;

    proptest! {
        #[test]
        fn records_come_in_order_and_leave_no_file(
            rounds in prop::collection::vec(prop::collection::vec((0..60_u8, 0..3_u32), 0..300), 2),
            records_max in 1..200_usize,
        ) {
            let files: Arc<dyn Files> = Arc::new(SimFiles::new());
            let mut sorter = HashSorter::new(Scratch::new(Arc::clone(&files), 0), records_max);
            for round in rounds {
                let records = round.iter().map(|(byte, tag)| (ItemHash([*byte; _]), *tag));
                for (hash, tag) in records.clone() {
                    sorter.push([hash].into_iter(), tag).expect("pushed");
                }
                prop_assert_eq!(files.names().expect("listed"), [""; 0]);
                let mut sorted = Vec::new();
                let drained = sorter.drain(|some| {
                    sorted.extend(some.iter().map(|record| (record.hash(), record.tag())));
                    Ok(true)
                });
                drained.expect("drained");
                sorted.dedup();
                prop_assert_eq!(sorted, Vec::from_iter(BTreeSet::from_iter(records)));
            }
        }
    }
}
