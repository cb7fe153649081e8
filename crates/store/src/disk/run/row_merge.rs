//! Merges the rows of runs and of memory.
//!
//! Invariant: it has each key once, ascending, with all its values combined, or ends with an error.
//! Rows that say nothing are left out.

use std::ops::Range;
use std::sync::Arc;

use super::Run;
use super::row;
use super::row_reader::{BAD_ROW, RowReader};
use super::writer::RunWriter;
use crate::StoreError;

/// Number of blocks that a whole merge reads of a run at once.
const BLOCKS_AHEAD: u64 = 16;

/// Rows in memory. A key may be there more than once.
#[derive(Default)]
pub(crate) struct RowBuffer {
    bytes: Vec<u8>,
    /// The place of each key, and the end of the value after it.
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

    /// Sorts the rows from this one on. All must ascend before they are merged.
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
            Self::Run(reader) => reader.bytes(),
            Self::Memory(rows, at) => rows.get(*at),
        }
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
                *at += all.rows[*at..].partition_point(|it| all.bytes[it.0.clone()] < *key);
            }
        }
        Ok(())
    }
}

/// A place among the merged rows. It has no row before a seek.
pub(crate) struct RowMerge<'r> {
    sources: Vec<Source<'r>>,
    key: Vec<u8>,
    value: Vec<u8>,
    has_row: bool,
    /// The source of the present row, or one of them.
    source: usize,
}

impl<'r> RowMerge<'r> {
    /// Makes a merge that reads a few rows here and there.
    pub(crate) fn sparse(
        runs: impl IntoIterator<Item = &'r Arc<Run>>,
        memory: &'r [RowBuffer],
    ) -> Self {
        Self::new(runs, memory, 1)
    }

    /// Makes a merge that is at the first row from `key` on, and reads many.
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
                .chain(memory.iter().map(|it| Source::Memory(it, 0)))
                .collect(),
            key: Vec::new(),
            value: Vec::new(),
            has_row: false,
            source: 0,
        }
    }

    /// Moves to the first row at `key` or after it, unless it is there or beyond.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        if self.has_row && *self.key >= *key {
            return Ok(());
        }
        self.sources.iter_mut().try_for_each(|it| it.seek(key))?;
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
        loop {
            let rows = (0..)
                .zip(&self.sources)
                .filter_map(|(at, it)| Some((it.row()?, at)));
            let least = rows.min_by_key(|((key, _), _)| *key);
            self.has_row = least.is_some();
            let Some(((key, value), first)) = least else {
                return Ok(());
            };
            self.source = first;
            if *key <= *self.key {
                return Err(self.bad_row());
            }
            key.clone_into(&mut self.key);
            value.clone_into(&mut self.value);
            self.sources[first].advance()?;
            for at in first..self.sources.len() {
                while let Some((_, other)) = self.sources[at].row().filter(|it| it.0 == self.key) {
                    if row::combine(&self.key, &mut self.value, other).is_none() {
                        return Err(self.bad_row());
                    }
                    self.sources[at].advance()?;
                }
            }
            if !row::is_blank(&self.value) {
                return Ok(());
            }
        }
    }

    /// Appends the present row and all later ones to a run.
    pub(crate) fn write(mut self, output: &mut RunWriter) -> Result<(), StoreError> {
        while let Some((key, value)) = self.row() {
            output.push_bytes(key, value)?;
            self.advance()?;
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
