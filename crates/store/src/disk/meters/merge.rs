//! A k-way merge of one tenant's records or lines from runs and memtables.
//!
//! Invariant: each sort key is yielded once, in order, with its rows from all sources. Lines
//! (signed entries) that cancel each other are left out.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

use crate::StoreError;
use crate::disk::chunk::codec::Columns;
use crate::disk::chunk::{Chunk, ChunkRow, Kind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use headcount_model::{ItemHash, Order, TenantName};

/// A row, with the chunk that holds it.
#[derive(Clone)]
pub(crate) struct MergedRow {
    chunk: Arc<Chunk>,
    at: usize,
}

impl MergedRow {
    #[inline]
    pub(crate) fn row(&self) -> ChunkRow<'_> {
        self.chunk.row(self.at)
    }
}

/// The next row of a run, or of one chunk in memory.
struct Cursor {
    next: MergedRow,
    /// The index of the run's reader.
    reader: Option<usize>,
}

/// See the module documentation.
pub(crate) struct ChunkMerge<'r> {
    kind: Kind,
    order: Order,
    readers: Vec<ChunkReader<'r>>,
    memory: &'r [Excerpt],
    cursors: Vec<Cursor>,
    /// For each cursor that is not exhausted: the [rank] of its next row, and its index.
    heap: BinaryHeap<Reverse<(SortKey, usize)>>,
    rows: Vec<MergedRow>,
}

/// Maps a key so that ranks ascend in either scan order. It is its own inverse.
#[inline]
fn rank(key: SortKey, order: Order) -> SortKey {
    match order {
        Order::Asc => key,
        Order::Desc => SortKey {
            time_ms: !key.time_ms,
            hash: ItemHash(key.hash.0.map(|byte| !byte)),
        },
    }
}

impl<'r> ChunkMerge<'r> {
    /// Creates a merge that reads `blocks_ahead` blocks at a time. It yields no rows before a seek.
    pub(crate) fn new(
        kind: Kind,
        runs: impl IntoIterator<Item = &'r Arc<Run>>,
        memory: &'r [Excerpt],
        blocks_ahead: u64,
    ) -> Self {
        let runs = runs.into_iter().filter(|run| run.has_rows());
        let reader = |run: &'r Arc<Run>| ChunkReader::new(run, kind, Columns::Hashes, blocks_ahead);
        Self {
            kind,
            order: Order::Asc,
            readers: runs.map(reader).collect(),
            memory,
            cursors: Vec::new(),
            heap: BinaryHeap::new(),
            rows: Vec::new(),
        }
    }

    /// The first tenant after `tenant`, or the very first for `None`.
    pub(crate) fn tenant_after(
        &mut self,
        tenant: Option<&TenantName>,
    ) -> Result<Option<TenantName>, StoreError> {
        let in_memory = self.memory.iter().filter_map(|it| it.tenant_after(tenant));
        let mut first = in_memory.min().cloned();
        for reader in &mut self.readers {
            first = first.into_iter().chain(reader.tenant_after(tenant)?).min();
        }
        Ok(first)
    }

    /// Seeks to `key` in a tenant's rows, to iterate from there in `order`.
    pub(crate) fn seek(
        &mut self,
        tenant: &TenantName,
        key: SortKey,
        order: Order,
    ) -> Result<(), StoreError> {
        self.order = order;
        self.cursors.clear();
        self.heap.clear();
        let kind = self.kind;
        for chunk in self.memory.iter().flat_map(|it| it.sorted(tenant, kind)) {
            self.add_cursor(chunk, None, key)?;
        }
        for reader in 0..self.readers.len() {
            if let Some(chunk) = self.readers[reader].seek(tenant, key)? {
                self.add_cursor(chunk, Some(reader), key)?;
            }
        }
        Ok(())
    }

    fn add_cursor(
        &mut self,
        chunk: Arc<Chunk>,
        reader: Option<usize>,
        key: SortKey,
    ) -> Result<(), StoreError> {
        let at = match self.order {
            Order::Asc => chunk.partition_point(self.kind, |it| it < key),
            Order::Desc => (chunk.partition_point(self.kind, |it| it <= key)).wrapping_sub(1),
        };
        let mut cursor = Cursor {
            next: MergedRow { chunk, at },
            reader,
        };
        if let Some(rank) = cursor.settle(&mut self.readers, self.kind, self.order)? {
            self.heap.push(Reverse((rank, self.cursors.len())));
            self.cursors.push(cursor);
        }
        Ok(())
    }

    /// The next sort key with its rows. The slice is empty if all lines cancel out.
    #[inline]
    pub(crate) fn next(&mut self) -> Result<Option<(SortKey, &[MergedRow])>, StoreError> {
        let Some(&Reverse((present, _))) = self.heap.peek() else {
            return Ok(None);
        };
        self.rows.clear();
        while let Some(mut top) = self.heap.peek_mut().filter(|top| top.0.0 == present) {
            let cursor = &mut self.cursors[top.0.1];
            self.rows.push(cursor.next.clone());
            cursor.next.at = match self.order {
                Order::Asc => cursor.next.at + 1,
                Order::Desc => cursor.next.at.wrapping_sub(1),
            };
            match (
                cursor.settle(&mut self.readers, self.kind, self.order)?,
                cursor.reader,
            ) {
                (Some(next), Some(reader)) if next < present => {
                    return Err(self.readers[reader].bad_chunk());
                }
                (Some(next), _) => top.0.0 = next,
                (None, _) => _ = PeekMut::pop(top),
            }
        }
        if self.kind == Kind::Line && self.rows.len() > 1 {
            cancel(&mut self.rows);
        }
        Ok(Some((rank(present, self.order), &self.rows)))
    }
}

impl Cursor {
    /// Loads the adjacent chunk if the current one is exhausted. Returns the next row's rank.
    #[inline]
    fn settle(
        &mut self,
        readers: &mut [ChunkReader<'_>],
        kind: Kind,
        order: Order,
    ) -> Result<Option<SortKey>, StoreError> {
        if self.next.at >= self.next.chunk.len() {
            let adjacent = match (self.reader, order) {
                (Some(reader), Order::Asc) => readers[reader].next()?.map(|it| (0, it)),
                (Some(reader), Order::Desc) => {
                    readers[reader].previous()?.map(|it| (it.len() - 1, it))
                }
                (None, _) => None,
            };
            let Some((at, chunk)) = adjacent else {
                return Ok(None);
            };
            self.next = MergedRow { chunk, at };
        }
        Ok(Some(rank(self.next.chunk.key(kind, self.next.at), order)))
    }
}

/// Removes pairs of lines that differ only in sign. All `lines` share one sort key.
#[cold]
fn cancel(lines: &mut Vec<MergedRow>) {
    fn content(line: &MergedRow) -> (&str, u64, &[u8], &str) {
        let row = line.row();
        (row.labels, row.revision, row.amounts, row.id)
    }
    lines.sort_by(|one, other| content(one).cmp(&content(other)));
    for line in std::mem::take(lines) {
        let is_opposite = |it: &mut MergedRow| {
            it.row().count != line.row().count && content(it) == content(&line)
        };
        if lines.pop_if(is_opposite).is_none() {
            lines.push(line);
        }
    }
}
