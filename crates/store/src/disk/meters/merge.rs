//! A k-way merge of one tenant's records or lines from runs and memtables.
//!
//! Invariant: each sort key is yielded once, in order, with its rows from all sources. Lines
//! (signed entries) that cancel each other are left out.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;
use std::sync::Arc;

use crate::StoreError;
use crate::disk::chunk::codec::Columns;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::memtable::pages::Selection;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use crate::util::search::partition_point;
use headcount_model::{Chunk, ChunkRow, ItemHash, Order, TenantName};

/// The read-ahead per run of a full merge, in blocks.
pub(crate) const BLOCKS_AHEAD: u64 = 16;

/// The rows with one sort key, borrowed from their chunks.
#[derive(Clone, Copy)]
pub(crate) struct MergedRows<'m> {
    cursors: &'m [Cursor<'m>],
    places: &'m [Place],
}

impl<'m> MergedRows<'m> {
    #[inline]
    pub(crate) fn iter(self) -> impl ExactSizeIterator<Item = ChunkRow<'m>> {
        self.places.iter().map(|place| place.row(self.cursors))
    }

    #[inline]
    pub(super) fn get(self, at: usize) -> ChunkRow<'m> {
        self.places[at].row(self.cursors)
    }
}

/// The position of a row in the current chunk of a cursor.
#[derive(Clone, Copy)]
struct Place {
    cursor: usize,
    at: usize,
}

impl Place {
    #[inline]
    fn row<'c>(self, cursors: &'c [Cursor<'_>]) -> ChunkRow<'c> {
        cursors[self.cursor].source.row(self.at)
    }
}

/// Sorted rows that a cursor walks.
enum Source<'r> {
    Chunk(Arc<Chunk>),
    Memtable(Selection<'r>),
}

impl Source<'_> {
    #[inline]
    fn row(&self, at: usize) -> ChunkRow<'_> {
        match self {
            Self::Chunk(chunk) => chunk.row(at),
            Self::Memtable(rows) => rows.row(at),
        }
    }

    #[inline]
    fn key(&self, kind: ChunkKind, at: usize) -> SortKey {
        match self {
            Self::Chunk(chunk) => kind.key(&chunk.slots()[at]),
            Self::Memtable(rows) => rows.key(kind, at),
        }
    }
}

/// The next row of a run, or of some rows in memory.
struct Cursor<'r> {
    source: Source<'r>,
    /// The tenant's rows.
    rows: Range<usize>,
    /// Outside of `rows` once they are exhausted.
    at: usize,
    /// The index of the run's reader.
    reader: Option<usize>,
}

/// See the module documentation.
pub(crate) struct ChunkMerge<'r> {
    kind: ChunkKind,
    order: Order,
    readers: Vec<ChunkReader<'r>>,
    /// For each reader, its next tenant as of [`Self::tenant_after`]. Empty before that call.
    upcoming: Vec<Option<TenantName>>,
    memory: &'r [Excerpt],
    cursors: Vec<Cursor<'r>>,
    /// For each cursor that is not exhausted: the [rank] of its next row, and its index.
    heap: BinaryHeap<Reverse<(SortKey, usize)>>,
    /// The cursors that need their adjacent chunk. They keep the exhausted one until the next call,
    /// because the caller borrows its rows.
    exhausted: Vec<usize>,
    /// The rank of the last key, and the rows with that key.
    last: Option<SortKey>,
    places: Vec<Place>,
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
        kind: ChunkKind,
        runs: impl IntoIterator<Item = &'r Arc<Run>>,
        memory: &'r [Excerpt],
        blocks_ahead: u64,
    ) -> Self {
        let runs = runs.into_iter().filter(|run| run.has_rows());
        let reader =
            |run: &'r Arc<Run>| ChunkReader::new(run, kind, &Columns::Hashes, blocks_ahead);
        Self {
            kind,
            order: Order::Asc,
            readers: runs.map(reader).collect(),
            upcoming: Vec::new(),
            memory,
            cursors: Vec::new(),
            heap: BinaryHeap::new(),
            exhausted: Vec::new(),
            last: None,
            places: Vec::new(),
        }
    }

    /// The first tenant after `tenant`, or the very first for `None`. Later calls and seeks must be
    /// for later tenants.
    pub(crate) fn tenant_after(
        &mut self,
        tenant: Option<&TenantName>,
    ) -> Result<Option<TenantName>, StoreError> {
        let in_memory = self
            .memory
            .iter()
            .filter_map(|excerpt| excerpt.tenant_after(tenant));
        for (at, reader) in self.readers.iter_mut().enumerate() {
            match self.upcoming.get_mut(at) {
                None => self.upcoming.push(reader.tenant_after(tenant)?),
                Some(next) if next.is_some() && next.as_ref() <= tenant => {
                    *next = reader.tenant_after(tenant)?;
                }
                Some(_) => {}
            }
        }
        Ok(self
            .upcoming
            .iter()
            .flatten()
            .chain(in_memory)
            .min()
            .cloned())
    }

    /// Seeks to `key` in a tenant's rows, to iterate from there in `order`.
    pub(crate) fn seek(
        &mut self,
        tenant: &TenantName,
        key: SortKey,
        order: Order,
    ) -> Result<(), StoreError> {
        (self.order, self.last) = (order, None);
        self.exhausted.clear();
        self.cursors.clear();
        self.heap.clear();
        for excerpt in self.memory {
            for rows in excerpt.sorted(tenant, self.kind) {
                self.add_cursor(0..rows.len(), Source::Memtable(rows), None, key);
            }
        }
        for reader in 0..self.readers.len() {
            let upcoming = self.upcoming.get(reader);
            if upcoming.is_none_or(|next| next.as_ref().is_some_and(|next| next <= tenant))
                && let Some((chunk, rows)) = self.readers[reader].seek_rows(tenant, key)?
            {
                let rows = rows.unwrap_or(0..chunk.len());
                self.add_cursor(rows, Source::Chunk(chunk), Some(reader), key);
            }
        }
        Ok(())
    }

    /// Adds the sorted rows of `chunk` to those of the last seek, which went to `key`.
    pub(super) fn add_rows(&mut self, chunk: Arc<Chunk>, key: SortKey) {
        self.add_cursor(0..chunk.len(), Source::Chunk(chunk), None, key);
    }

    fn add_cursor(
        &mut self,
        rows: Range<usize>,
        source: Source<'r>,
        reader: Option<usize>,
        key: SortKey,
    ) {
        let key_at = |at| source.key(self.kind, at);
        let at = match self.order {
            Order::Asc => partition_point(rows.clone(), |at| key_at(at) < key),
            Order::Desc => partition_point(rows.clone(), |at| key_at(at) <= key).wrapping_sub(1),
        };
        let index = self.cursors.len();
        let cursor = Cursor {
            source,
            rows,
            at,
            reader,
        };
        match cursor.rank(self.kind, self.order) {
            Some(rank) => self.heap.push(Reverse((rank, index))),
            None => self.exhausted.push(index),
        }
        self.cursors.push(cursor);
    }

    /// Moves an exhausted cursor to the adjacent chunk of its run, if there is one.
    fn refill(&mut self, index: usize) -> Result<(), StoreError> {
        let cursor = &mut self.cursors[index];
        let Some(reader) = cursor.reader.map(|reader| &mut self.readers[reader]) else {
            return Ok(());
        };
        let adjacent = match self.order {
            Order::Asc => reader.next()?.map(|chunk| (0, chunk)),
            Order::Desc => reader.previous()?.map(|chunk| (chunk.len() - 1, chunk)),
        };
        if let Some(adjacent) = adjacent {
            let (at, chunk) = adjacent;
            (cursor.at, cursor.rows) = (at, 0..chunk.len());
            cursor.source = Source::Chunk(chunk);
            let rank = cursor.rank(self.kind, self.order);
            let rank = rank.filter(|rank| Some(*rank) > self.last);
            self.heap
                .push(Reverse((rank.ok_or_else(|| reader.bad_chunk())?, index)));
        }
        Ok(())
    }

    /// The next sort key with its rows. There are no rows if all lines cancel out.
    #[inline]
    pub(crate) fn next(&mut self) -> Result<Option<(SortKey, MergedRows<'_>)>, StoreError> {
        let key = self.advance()?;
        if key.is_some() && self.kind == ChunkKind::Line && self.places.len() > 1 {
            cancel(&mut self.places, |place| place.row(&self.cursors));
        }
        Ok(key.map(|key| (key, self.rows())))
    }

    /// Like [`Self::next`], but leaves it to the caller to [`cancel`] the lines that it needs.
    #[inline]
    pub(super) fn next_signed(&mut self) -> Result<Option<(SortKey, MergedRows<'_>)>, StoreError> {
        let key = self.advance()?;
        Ok(key.map(|key| (key, self.rows())))
    }

    #[inline]
    fn rows(&self) -> MergedRows<'_> {
        MergedRows {
            cursors: &self.cursors,
            places: &self.places,
        }
    }

    /// The [rank] of the next sort key.
    #[inline]
    pub(super) fn peek(&mut self) -> Result<Option<SortKey>, StoreError> {
        while let Some(index) = self.exhausted.pop() {
            self.refill(index)?;
        }
        Ok(self.heap.peek().map(|Reverse((rank, _))| *rank))
    }

    /// Moves to the next sort key, and collects the places of its rows.
    #[inline]
    fn advance(&mut self) -> Result<Option<SortKey>, StoreError> {
        let Some(present) = self.peek()? else {
            return Ok(None);
        };
        self.last = Some(present);
        self.places.clear();
        while let Some(mut top) = self.heap.peek_mut().filter(|top| top.0.0 == present) {
            let cursor = &mut self.cursors[top.0.1];
            // An id with many meters has many rows, which need not pass the heap one by one.
            let next = loop {
                self.places.push(Place {
                    cursor: top.0.1,
                    at: cursor.at,
                });
                cursor.at = match self.order {
                    Order::Asc => cursor.at + 1,
                    Order::Desc => cursor.at.wrapping_sub(1),
                };
                match cursor.rank(self.kind, self.order) {
                    Some(next) if next == present => {}
                    next => break next,
                }
            };
            match (next, cursor.reader) {
                (Some(next), Some(reader)) if next < present => {
                    return Err(self.readers[reader].bad_chunk());
                }
                (Some(next), _) => top.0.0 = next,
                (None, _) => self.exhausted.push(PeekMut::pop(top).0.1),
            }
        }
        Ok(Some(rank(present, self.order)))
    }
}

impl Cursor<'_> {
    /// The rank of the next row; `None` if the chunk is exhausted.
    #[inline]
    fn rank(&self, kind: ChunkKind, order: Order) -> Option<SortKey> {
        if !self.rows.contains(&self.at) {
            return None;
        }
        Some(rank(self.source.key(kind, self.at), order))
    }
}

/// Removes pairs of lines that differ only in sign. All `lines` share one sort key.
#[cold]
pub(super) fn cancel<'c, L>(lines: &mut Vec<L>, row_of: impl Fn(&L) -> ChunkRow<'c>) {
    let content = |line: &L| {
        let row = row_of(line);
        (row.shape, row.texts, row.revision, row.amounts, row.id)
    };
    lines.sort_by_key(content);
    for line in std::mem::take(lines) {
        let is_opposite = |kept: &mut L| {
            row_of(kept).count != row_of(&line).count && content(kept) == content(&line)
        };
        if lines.pop_if(is_opposite).is_none() {
            lines.push(line);
        }
    }
}
