//! A k-way merge, over runs and memory, of ledger rows and shapes (counts of readings per meter and
//! dimension names).
//!
//! Invariant: the merge yields each key once, ascending, with all its values combined, or fails.
//! Rows that sum to zero are left out.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use super::Run;
use super::row;
use super::row_reader::{BAD_ROW, RowReader};
use super::section::{Section, is_of_readings};
use crate::StoreError;

/// The read-ahead per run of a full merge, in blocks.
const BLOCKS_AHEAD: u64 = 16;

/// Rows in memory. A key may be there more than once.
#[derive(Default)]
pub(crate) struct RowBuffer {
    bytes: Vec<u8>,
    /// For each row: the range of its key in `bytes`, and the end of the value that follows.
    rows: Vec<(Range<usize>, usize)>,
}

impl RowBuffer {
    /// Adds a row, whose value `put_value` appends.
    #[inline]
    pub(crate) fn push(&mut self, key: &[u8], put_value: impl FnOnce(&mut Vec<u8>)) {
        let place = self.bytes.len()..self.bytes.len() + key.len();
        self.bytes.extend_from_slice(key);
        put_value(&mut self.bytes);
        self.rows.push((place, self.bytes.len()));
    }

    /// The number of its rows.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Sorts the rows from index `first` on. The whole buffer must be sorted before a merge.
    pub(crate) fn sort_from(&mut self, first: usize) {
        let key = |(place, _): &(Range<usize>, usize)| &self.bytes[place.clone()];
        self.rows[first..].sort_by(|one, other| key(one).cmp(key(other)));
    }

    #[inline]
    fn get(&self, at: usize) -> Option<(&[u8], &[u8])> {
        let (key, end) = self.rows.get(at)?;
        Some((&self.bytes[key.clone()], &self.bytes[key.end..*end]))
    }
}

enum Source<'r> {
    Run(RowReader<'r>),
    Memory(&'r RowBuffer, usize),
}

impl Source<'_> {
    #[inline]
    fn row(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Self::Run(reader) => {
                (reader.bytes()).filter(|(key, _)| !is_of_readings(key) || Section::Shapes.has(key))
            }
            Self::Memory(rows, at) => rows.get(*at),
        }
    }

    #[inline]
    fn key(&self) -> Option<&[u8]> {
        self.row().map(|(key, _)| key)
    }

    #[inline]
    fn advance(&mut self) -> Result<(), StoreError> {
        match self {
            Self::Run(reader) => return reader.advance(),
            Self::Memory(_, at) => *at += 1,
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        match self {
            Self::Run(reader) => return reader.seek(key),
            Self::Memory(all, at) => {
                *at += all.rows[*at..].partition_point(|row| all.bytes[row.0.clone()] < *key);
            }
        }
        Ok(())
    }
}

/// A cursor over the merged rows. It has no row before a seek.
pub(crate) struct RowMerge<'r> {
    sources: Vec<Source<'r>>,
    /// The indexes of the sources that have a row, sorted by current key. Runs mostly hold
    /// different times, so the first source tends to stay first, which takes one comparison to
    /// check.
    order: Vec<usize>,
    key: Vec<u8>,
    value: Vec<u8>,
    has_row: bool,
    /// A source that contributed to the current row.
    source: usize,
}

impl<'r> RowMerge<'r> {
    /// Makes a merge for scattered seeks, without read-ahead.
    pub(crate) fn sparse(
        runs: impl IntoIterator<Item = &'r Arc<Run>>,
        memory: &'r [RowBuffer],
    ) -> Self {
        Self::new(runs, memory, 1)
    }

    /// Makes a merge with read-ahead, positioned at the first row at or after `key`.
    pub(crate) fn from(
        key: &[u8],
        runs: &'r [Arc<Run>],
        memory: &'r [RowBuffer],
    ) -> Result<Self, StoreError> {
        let mut merge = Self::new(runs, memory, BLOCKS_AHEAD);
        merge.seek(key).map(|()| merge)
    }

    fn new(
        runs: impl IntoIterator<Item = &'r Arc<Run>>,
        memory: &'r [RowBuffer],
        blocks_ahead: u64,
    ) -> Self {
        let runs = runs.into_iter().filter(|run| run.has_rows());
        let runs = runs.map(|run| Source::Run(RowReader::new(run, blocks_ahead)));
        Self {
            sources: runs
                .chain(memory.iter().map(|rows| Source::Memory(rows, 0)))
                .collect(),
            order: Vec::new(),
            key: Vec::new(),
            value: Vec::new(),
            has_row: false,
            source: 0,
        }
    }

    /// Moves to the first row at or after `key`. Never moves backward.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        if self.has_row && *self.key >= *key {
            return Ok(());
        }
        self.sources
            .iter_mut()
            .try_for_each(|source| source.seek(key))?;
        let key_of = |at: &usize| self.sources[*at].key();
        self.order.clear();
        let live = (0..self.sources.len()).filter(|at| key_of(at).is_some());
        self.order.extend(live);
        self.order.sort_unstable_by_key(key_of);
        self.advance()
    }

    /// The key and the value of the present row; `None` at the end.
    #[inline]
    pub(crate) fn row(&self) -> Option<(&[u8], &[u8])> {
        self.has_row.then_some((&self.key, &self.value))
    }

    /// The rest of the present key and its value, if the key begins with `prefix`.
    #[inline]
    pub(crate) fn within(&self, prefix: &[u8]) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.row()?;
        Some((key.strip_prefix(prefix)?, value))
    }

    pub(crate) fn advance(&mut self) -> Result<(), StoreError> {
        self.has_row = false;
        while let Some(&at) = self.order.first()
            && let Some((key, value)) = self.sources[at].row()
        {
            match key.cmp(&self.key) {
                Ordering::Equal if self.has_row => {
                    if row::combine(key, &mut self.value, value).is_none() {
                        return Err(self.bad_row());
                    }
                }
                Ordering::Greater if self.has_row && !row::is_blank(&self.value) => return Ok(()),
                Ordering::Greater => {
                    (self.source, self.has_row) = (at, true);
                    key.clone_into(&mut self.key);
                    value.clone_into(&mut self.value);
                }
                Ordering::Equal | Ordering::Less => {
                    self.source = at;
                    return Err(self.bad_row());
                }
            }
            self.advance_first(at)?;
        }
        self.has_row &= !row::is_blank(&self.value);
        Ok(())
    }

    /// Advances the first source of the order, and moves it to its new position there.
    #[inline]
    fn advance_first(&mut self, at: usize) -> Result<(), StoreError> {
        self.sources[at].advance()?;
        let Some(key) = self.sources[at].key() else {
            self.order.remove(0);
            return Ok(());
        };
        let is_less = |other: &&usize| self.sources[**other].key() < Some(key);
        let passed = self.order[1..].iter().take_while(is_less).count();
        if passed > 0 {
            self.order[..=passed].rotate_left(1);
        }
        Ok(())
    }

    /// The error for a present row that cannot be decoded.
    #[cold]
    pub(crate) fn bad_row(&self) -> StoreError {
        match self.sources.get(self.source) {
            Some(Source::Run(reader)) => reader.bad_row(),
            _ => StoreError::Damaged {
                path: "a memtable".into(),
                offset: 0,
                detail: BAD_ROW.to_owned(),
            },
        }
    }
}
