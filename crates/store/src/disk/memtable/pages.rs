//! The rows of a memtable's readings, of all tenants in their order of arrival.
//!
//! Invariant: a row never moves or changes, so its number stays valid. A clone shows no later row,
//! and costs two reference counts: full pages are shared, and the open page is copied on write.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use crate::disk::chunk::{ChunkKind, SortKey};
use headcount_model::{Chunk, ChunkRow, Slot};

/// The rows of a full page.
const PAGE_ROWS: usize = 256;
/// The memory of a page besides its buffers.
const PAGE_BYTES: usize = 256;

/// An append-only list of rows.
#[derive(Clone, Default)]
pub(crate) struct Pages {
    full: Arc<Vec<Arc<Chunk>>>,
    full_bytes: usize,
    open: Arc<Chunk>,
}

impl Pages {
    /// Appends a row, and returns its number.
    #[inline]
    pub(super) fn push(&mut self, row: &ChunkRow<'_>) -> u32 {
        if self.open.len() == PAGE_ROWS {
            self.turn();
        }
        let number = self.full.len() * PAGE_ROWS + self.open.len();
        let open = Arc::make_mut(&mut self.open);
        open.push(row);
        if open.len() == PAGE_ROWS {
            open.shrink_to_fit();
        }
        number as u32
    }

    /// Begins the next page with the size of the last, since growing by doubling copies all rows.
    fn turn(&mut self) {
        let mut next = Chunk::default();
        next.reserve_for(&self.open);
        let full = std::mem::replace(&mut self.open, Arc::new(next));
        self.full_bytes += PAGE_BYTES + full.memory_bytes();
        Arc::make_mut(&mut self.full).push(full);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.full_bytes + self.open.memory_bytes()
    }

    /// The page that has a row, and the row's index there.
    #[inline]
    pub(super) fn locate(&self, number: u32) -> (&Arc<Chunk>, usize) {
        let page = self.full.get(number as usize / PAGE_ROWS);
        (page.unwrap_or(&self.open), number as usize % PAGE_ROWS)
    }

    #[inline]
    pub(super) fn slot(&self, number: u32) -> &Slot {
        let (page, at) = self.locate(number);
        &page.slots()[at]
    }

    #[inline]
    pub(super) fn row(&self, number: u32) -> ChunkRow<'_> {
        let (page, at) = self.locate(number);
        page.row(at)
    }

    #[inline]
    pub(super) fn shape(&self, number: u32) -> &str {
        let (page, at) = self.locate(number);
        page.shape(page.slots()[at].shape as usize)
    }

    #[inline]
    pub(super) fn have_same_shape(&self, one: u32, other: u32) -> bool {
        if one as usize / PAGE_ROWS == other as usize / PAGE_ROWS {
            self.slot(one).shape == self.slot(other).shape
        } else {
            self.shape(one) == self.shape(other)
        }
    }

    /// Some rows, in the order of `numbers`.
    pub(super) fn select<'p>(&'p self, numbers: impl Into<Cow<'p, [u32]>>) -> Selection<'p> {
        Selection {
            pages: self,
            numbers: numbers.into(),
        }
    }

    /// Some rows, in the order of a chunk of `kind`.
    pub(super) fn sorted<'p>(&'p self, numbers: &'p [u32], kind: ChunkKind) -> Selection<'p> {
        let key = |number: &u32| kind.key(self.slot(*number));
        let mut selection = self.select(numbers);
        if !numbers.is_sorted_by_key(key) {
            selection.numbers.to_mut().sort_by_cached_key(key);
        }
        selection
    }
}

/// Some rows of a memtable.
#[derive(Clone)]
pub(crate) struct Selection<'p> {
    pages: &'p Pages,
    pub(super) numbers: Cow<'p, [u32]>,
}

impl<'p> Selection<'p> {
    pub(crate) fn len(&self) -> usize {
        self.numbers.len()
    }

    #[inline]
    pub(crate) fn row(&self, at: usize) -> ChunkRow<'p> {
        self.pages.row(self.numbers[at])
    }

    #[inline]
    pub(crate) fn key(&self, kind: ChunkKind, at: usize) -> SortKey {
        kind.key(self.pages.slot(self.numbers[at]))
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = ChunkRow<'p>> {
        self.numbers.iter().map(|number| self.pages.row(*number))
    }

    /// Whether no line is negative.
    pub(crate) fn is_positive(&self) -> bool {
        (self.numbers.iter()).all(|number| self.pages.slot(*number).count > 0)
    }

    /// The part of these sorted lines that is within `times`.
    pub(super) fn cut_to(pages: &'p Pages, lines: &'p [u32], times: &Range<u64>) -> Self {
        let [first, end] = [times.start, times.end]
            .map(|time_ms| lines.partition_point(|number| pages.slot(*number).time_ms < time_ms));
        pages.select(lines.get(first..end).unwrap_or_default())
    }

    /// A copy of the rows.
    pub(crate) fn to_chunk(&self) -> Chunk {
        let first = self.rows().next();
        let texts = first.map_or(0, |row| row.id.len() + row.texts.len());
        let amounts = first.map_or(0, |row| row.amounts.len());
        let with_slack = |bytes: usize| (bytes + 2).min(256) * self.len();
        let mut chunk = Chunk::with_capacity(self.len(), with_slack(texts), with_slack(amounts));
        self.rows().for_each(|row| chunk.push(&row));
        chunk
    }
}
