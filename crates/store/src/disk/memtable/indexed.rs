//! One tenant's chunks in a memtable, with a hash index of their records.
//!
//! Invariant: each record row that may be live is in the index, in its overflow, or in an open
//! chunk of lines.
//!
//! Nearly every reading is the first version of its id, whose record and line are the same row.
//! Such lines have chunks of their own, which are indexed when the chunk is full, because sorting
//! moves them.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::excerpt::{CHUNK_ROWS, TenantChunks};
use crate::disk::chunk::record::{FirstVersion, RecordChange};
use crate::disk::chunk::rows::NARROW_ROWS_MAX;
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::chunk::{Chunk, ChunkKind, ChunkRow};
use crate::disk::run::block;
use headcount_model::{ItemHash, TenantName};

/// The memory of a record besides its row: its slot in an index that is half full.
const INDEXED_BYTES: usize = 12;
/// The same for a record in the overflow, whose nodes are half full.
const OVERFLOW_BYTES: usize = 2 * size_of::<(ItemHash, u32)>();
/// The bit of a row's number that says that the row is among the lines.
const IN_LINES: u32 = 1 << 31;

/// A tenant's records and lines, which commits append to.
#[derive(Default)]
pub(super) struct IndexedChunks {
    chunks: TenantChunks,
    /// The numbers of record rows, by the hashes of their ids.
    index: HashTable<u32>,
    hasher: DefaultHashBuilder,
    /// The further rows of ids that have [`NARROW_ROWS_MAX`] in the index. A hash table would probe
    /// all rows of an id to add one.
    overflow: BTreeSet<(ItemHash, u32)>,
}

impl Borrow<TenantChunks> for IndexedChunks {
    fn borrow(&self) -> &TenantChunks {
        &self.chunks
    }
}

/// The chunk that has the row with this number, and the row's position there.
#[inline]
fn locate(chunks: &TenantChunks, number: u32) -> (&Arc<Chunk>, usize) {
    let row = (number & !IN_LINES) as usize;
    let chunk = match number & IN_LINES {
        0 => &chunks.records[row / CHUNK_ROWS],
        _ => &chunks.lines[row / CHUNK_ROWS].lines,
    };
    (chunk, row % CHUNK_ROWS)
}

#[inline]
fn digest(hasher: &DefaultHashBuilder, hash: ItemHash) -> u64 {
    hasher.hash_one(block::number(hash))
}

impl IndexedChunks {
    pub(super) fn new(tenant: &TenantName) -> Self {
        let mut new = Self::default();
        new.chunks.name_bytes = tenant.as_str().len();
        new
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.chunks.size.memory_bytes
            + self.index.len() * INDEXED_BYTES
            + self.overflow.len() * OVERFLOW_BYTES
    }

    /// Adds the new versions of a change to the records.
    pub(super) fn add_versions(&mut self, change: &RecordChange, buffer: &mut Vec<u8>) {
        if change.supersedes_any() {
            self.forget_superseded(change);
        }
        for version in change.new_versions() {
            self.push_record(&ChunkRow::new(change.hash, change.id(), version, buffer));
        }
    }

    /// Adds a change to the records and the lines.
    pub(super) fn add(&mut self, change: &RecordChange, buffer: &mut Vec<u8>) {
        change.each_line(|entry, id, count| {
            let row = ChunkRow::new(change.hash, id, entry, buffer);
            self.push_line(&ChunkRow { count, ..row });
        });
        self.add_versions(change, buffer);
    }

    #[inline]
    pub(super) fn add_first(&mut self, first: &FirstVersion, buffer: &mut Vec<u8>) {
        let row = first.row(buffer);
        if first.has_line {
            self.push_line(&row);
        } else {
            self.push_record(&row);
        }
    }

    /// Adds all rows of a newer memtable.
    pub(super) fn absorb(&mut self, newer: &Self) {
        let records = newer.chunks.records.iter().flat_map(|chunk| chunk.rows());
        records.for_each(|row| self.push_record(&row));
        let lines = newer.chunks.lines.iter();
        (lines.flat_map(|chunk| chunk.lines.rows())).for_each(|row| self.push_line(&row));
    }

    #[inline]
    fn push_line(&mut self, row: &ChunkRow<'_>) {
        if let Some(full) = self.chunks.push_line(row)
            && row.is_first
        {
            let rows = full * CHUNK_ROWS..(full + 1) * CHUNK_ROWS;
            rows.for_each(|row| self.index_row(IN_LINES | row as u32));
        }
    }

    pub(super) fn push_record(&mut self, row: &ChunkRow<'_>) {
        let number = self.chunks.push_record(row);
        if self.indexed_rows(row.hash).count() < NARROW_ROWS_MAX {
            self.index_row(number);
        } else {
            self.overflow.insert((row.hash, number));
        }
    }

    #[inline]
    fn index_row(&mut self, number: u32) {
        let digest_of = |number: &u32| {
            let (chunk, at) = locate(&self.chunks, *number);
            digest(&self.hasher, chunk.key(ChunkKind::Record, at).hash)
        };
        self.index
            .insert_unique(digest_of(&number), number, digest_of);
    }

    fn indexed_rows(&self, hash: ItemHash) -> impl Iterator<Item = (u32, ChunkRow<'_>)> {
        let rows = self
            .index
            .iter_hash(digest(&self.hasher, hash))
            .map(|number| {
                let (chunk, at) = locate(&self.chunks, *number);
                (*number, chunk.row(at))
            });
        rows.filter(move |(_, row)| row.hash == hash)
    }

    fn overflow_of(&self, hash: ItemHash) -> impl Iterator<Item = u32> {
        let rows = self.overflow.range((hash, 0)..=(hash, u32::MAX));
        rows.map(|(_, number)| *number)
    }

    /// Adds the rows of an id to `stored`.
    pub(super) fn add_record(&self, hash: ItemHash, stored: &mut StoredRecord) {
        let wide = self
            .overflow_of(hash)
            .map(|number| locate(&self.chunks, number));
        stored.add_wide(wide.map(|(chunk, at)| (Arc::clone(chunk), at)).collect());
        let record = &mut stored.narrow;
        self.indexed_rows(hash)
            .for_each(|(_, row)| record.add_row(&row));
        if let Some(open) = self.chunks.open_lines(true) {
            let open = &self.chunks.lines[open].lines;
            let found = (0..open.len()).filter(|at| open.key(ChunkKind::Record, *at).hash == hash);
            found.for_each(|at| record.add_row(&open.row(at)));
        }
    }

    /// Removes superseded versions from the index. Otherwise each correction of an id would read
    /// all earlier versions.
    fn forget_superseded(&mut self, change: &RecordChange) {
        let rows = self.indexed_rows(change.hash);
        let digest = digest(&self.hasher, change.hash);
        let superseded = rows.filter(|(_, row)| change.supersedes(row));
        for number in superseded.map(|(number, _)| number).collect::<Vec<_>>() {
            if let Ok(entry) = self.index.find_entry(digest, |indexed| *indexed == number) {
                entry.remove();
            }
        }
        let superseded = self.overflow_of(change.hash).filter(|number| {
            let (chunk, at) = locate(&self.chunks, *number);
            change.supersedes(&chunk.row(at))
        });
        for number in superseded.collect::<Vec<_>>() {
            self.overflow.remove(&(change.hash, number));
        }
    }
}
