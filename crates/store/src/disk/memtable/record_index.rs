//! Finds the rows of an id's record in a memtable, by tenant and hash.
//!
//! Invariant: the index has each record row and each first version that may still count.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::pages::Pages;
use crate::disk::chunk::rows::NARROW_ROWS_MAX;
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::run::block;
use headcount_model::{ChunkRow, ItemHash};

/// An id: the number of its tenant in the memtable, and its hash.
pub(super) type Id = (u32, ItemHash);

#[derive(Clone, Copy)]
struct Entry {
    tenant: u32,
    /// Kept here, so that the table grows without reading a row.
    digest: u32,
    row: u32,
}

/// The table takes its buckets from the low bits of a hash, and its tags from the high ones.
#[inline]
fn spread(digest: u32) -> u64 {
    u64::from(digest) << u32::BITS | u64::from(digest)
}

/// See the module documentation.
#[derive(Default)]
pub(super) struct RecordIndex {
    table: HashTable<Entry>,
    queued: Vec<Entry>,
    hasher: DefaultHashBuilder,
    /// The further rows of ids that have [`NARROW_ROWS_MAX`] in the table. A hash table would probe
    /// all rows of an id to add one.
    overflow: BTreeSet<(Id, u32)>,
}

impl RecordIndex {
    /// Counts the table and the nodes of the overflow as half full.
    pub(super) fn memory_bytes(&self) -> usize {
        2 * (self.table.len() * size_of::<Entry>() + self.overflow.len() * size_of::<(Id, u32)>())
    }

    #[inline]
    fn digest(&self, (tenant, hash): Id) -> u32 {
        self.hasher.hash_one((tenant, block::number(hash))) as u32
    }

    /// Notes the first row of an id for [`Self::insert_queued`], which must precede any other call.
    #[inline]
    pub(super) fn queue_first(&mut self, id: Id, row: u32) {
        let tenant = id.0;
        let digest = self.digest(id);
        self.queued.push(Entry {
            tenant,
            digest,
            row,
        });
    }

    /// Adds the queued rows. In a loop of its own, their cache misses overlap.
    pub(super) fn insert_queued(&mut self) {
        let hash = |entry: &Entry| spread(entry.digest);
        self.table.reserve(self.queued.len(), hash);
        for entry in std::mem::take(&mut self.queued) {
            self.table.insert_unique(hash(&entry), entry, hash);
        }
    }

    /// Adds any row of an id.
    pub(super) fn insert(&mut self, pages: &Pages, id: Id, row: u32) {
        if self.narrow_rows(pages, id).count() < NARROW_ROWS_MAX {
            self.queue_first(id, row);
            self.insert_queued();
        } else {
            self.overflow.insert((id, row));
        }
    }

    fn narrow_rows(&self, pages: &Pages, id: Id) -> impl Iterator<Item = u32> {
        let digest = self.digest(id);
        let alike = self.table.iter_hash(spread(digest));
        let alike = alike.filter(move |it| (it.tenant, it.digest) == (id.0, digest));
        (alike.map(|entry| entry.row)).filter(move |row| pages.slot(*row).hash == id.1)
    }

    fn wide_rows(&self, id: Id) -> impl Iterator<Item = u32> {
        let rows = self.overflow.range((id, 0)..=(id, u32::MAX));
        rows.map(|(_, row)| *row)
    }

    /// Adds the rows of an id to `stored`.
    pub(super) fn add_record(&self, pages: &Pages, id: Id, stored: &mut StoredRecord) {
        let wide = self.wide_rows(id).map(|row| pages.locate(row));
        stored.add_wide(wide.map(|(page, at)| (Arc::clone(page), at)).collect());
        for row in self.narrow_rows(pages, id) {
            stored.narrow.add_row(&pages.row(row));
        }
    }

    /// Removes the superseded rows of an id. Otherwise each correction would read all earlier ones.
    pub(super) fn forget(
        &mut self,
        pages: &Pages,
        id: Id,
        is_superseded: impl Fn(&ChunkRow<'_>) -> bool,
    ) {
        let is_gone = |row: &u32| is_superseded(&pages.row(*row));
        let hash = spread(self.digest(id));
        for row in Vec::from_iter(self.narrow_rows(pages, id).filter(is_gone)) {
            if let Ok(entry) = self.table.find_entry(hash, |entry| entry.row == row) {
                entry.remove();
            }
        }
        let rows = (id, 0)..=(id, u32::MAX);
        (self.overflow.extract_if(rows, |(_, row)| is_gone(row))).for_each(drop);
    }
}
