//! Reads the rows of a run in their order, and merges those of several runs.
//!
//! Invariant: a merge has each key once, ascending, or ends with an error.

use std::ops::Range;
use std::sync::Arc;

use super::Run;
use super::block::BLOCK_BYTES;
use super::row::{Row, SEPARATOR, split};
use super::row_block::RowCursor;
use crate::StoreError;
use headcount_model::ErasedTenants;

/// Number of blocks that a merge reads of a run at once.
const BLOCKS_AHEAD: u64 = 16;

const BAD_ROW: &str = "a row of this block is invalid or out of order";

/// A place among the rows of a run. Blocks are numbered from the first with rows.
pub(crate) struct RowReader<'r> {
    run: &'r Run,
    blocks_ahead: u64,
    /// The blocks in `bytes`.
    loaded: Range<u64>,
    bytes: Vec<u8>,
    /// The block of the present row; `None` before the first seek.
    block: Option<u64>,
    cursor: RowCursor,
    is_at_end: bool,
}

impl<'r> RowReader<'r> {
    /// Makes a reader that reads so many blocks at once. It has no row before a seek.
    pub(crate) fn new(run: &'r Run, blocks_ahead: u64) -> Self {
        Self {
            run,
            blocks_ahead,
            loaded: 0..0,
            bytes: Vec::new(),
            block: None,
            cursor: RowCursor::default(),
            is_at_end: true,
        }
    }

    /// Moves to the first row at `key` or after it. The keys of its seeks must ascend, and must not
    /// be before rows that [`Self::advance`] has left.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let block = self.run.rows.block_of(key);
        if self.block < Some(block) {
            self.enter(block)?;
        }
        while !self.is_at_end && self.key() < key {
            self.advance()?;
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn advance(&mut self) -> Result<(), StoreError> {
        let block = self.block.unwrap_or_default();
        match self.is_at_end || self.step(block)? {
            true => Ok(()),
            false => self.enter(block + 1),
        }
    }

    /// The key of the present row.
    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        &self.cursor.key
    }

    /// The present row with its tenant; `None` at the end.
    #[inline]
    pub(crate) fn row(&self) -> Result<Option<(&[u8], Row)>, StoreError> {
        if self.is_at_end {
            return Ok(None);
        }
        let row = Row::decode(&self.cursor.key, &self.cursor.value);
        row.map(Some).ok_or_else(|| self.bad_row())
    }

    /// Moves to the first row of a block.
    fn enter(&mut self, block: u64) -> Result<(), StoreError> {
        let blocks = self.run.rows.blocks();
        (self.block, self.is_at_end) = (Some(block), block >= blocks);
        if self.is_at_end {
            return Ok(());
        }
        if !self.loaded.contains(&block) {
            let count = self.blocks_ahead.min(blocks - block);
            self.run
                .read_blocks(self.run.blocks() + block, count, &mut self.bytes)?;
            self.loaded = block..block + count;
        }
        let at = (block - self.loaded.start) as usize * BLOCK_BYTES;
        self.cursor.rewind(&self.bytes[at..at + BLOCK_BYTES]);
        self.step(block)?
            .then_some(())
            .ok_or_else(|| self.bad_row())
    }

    /// Moves to the next row of the present block, if it has one.
    #[inline]
    fn step(&mut self, block: u64) -> Result<bool, StoreError> {
        let at = (block - self.loaded.start) as usize * BLOCK_BYTES;
        let next = self.cursor.next(&self.bytes[at..at + BLOCK_BYTES]);
        next.ok_or_else(|| self.bad_row())
    }

    #[cold]
    fn bad_row(&self) -> StoreError {
        let block = self.run.blocks() + self.block.unwrap_or_default();
        self.run.wrong_block(block, BAD_ROW)
    }
}

/// The rows of several runs, of which those with one key are combined.
pub(crate) struct RowMerge<'r> {
    /// Those that have more rows.
    readers: Vec<RowReader<'r>>,
    key: Vec<u8>,
}

impl<'r> RowMerge<'r> {
    pub(crate) fn new(runs: &'r [Arc<Run>]) -> Result<Self, StoreError> {
        let mut readers = Vec::new();
        for run in runs.iter().filter(|run| run.has_rows()) {
            let mut reader = RowReader::new(run, BLOCKS_AHEAD);
            reader.seek(&[])?;
            readers.push(reader);
        }
        Ok(Self {
            readers,
            key: Vec::new(),
        })
    }

    /// The next row with its tenant.
    pub(crate) fn next(&mut self) -> Result<Option<(&[u8], Row)>, StoreError> {
        let Some(least) = self.readers.iter().min_by_key(|it| it.key()) else {
            return Ok(None);
        };
        if *least.key() <= *self.key {
            return Err(least.bad_row());
        }
        least.key().clone_into(&mut self.key);
        let mut combined = None;
        for reader in self.readers.iter_mut().filter(|it| it.key() == self.key) {
            if let Some((_, row)) = reader.row()? {
                combined = Some(combined.map_or(row, |other| row.combined(other)));
            }
            reader.advance()?;
        }
        self.readers.retain(|it| !it.is_at_end);
        Ok(combined.map(|row| (split(&self.key).0, row)))
    }
}

impl Run {
    /// `None` if `erased` hides none of its rows; otherwise the bytes of the blocks that have only
    /// such rows.
    pub(crate) fn hidden_rows(&self, erased: &ErasedTenants) -> Result<Option<u64>, StoreError> {
        let (mut reader, mut hidden) = (RowReader::new(self, 1), None);
        for tenant in erased.iter().take_while(|_| self.has_rows()) {
            let tenant = tenant.as_str().as_bytes();
            reader.seek(tenant)?;
            if reader.row()?.is_some_and(|(of, _)| of == tenant) {
                let last = self
                    .rows
                    .block_of(&[tenant, &[SEPARATOR, u8::MAX]].concat());
                let inner = (last - self.rows.block_of(tenant)).saturating_sub(1);
                *hidden.get_or_insert(0) += inner * BLOCK_BYTES as u64;
            }
        }
        Ok(hidden)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::disk::run::filters::RunFilter;
    use crate::disk::run::row::tests::row;
    use crate::disk::run::writer::RunWriter;
    use crate::disk::sim_disk::SimFiles;
    use crate::fs::vfs::Files;

    fn key_of(tenant: &str, row: Row) -> Vec<u8> {
        let mut key = Vec::new();
        row.put_key(tenant.as_bytes(), &mut key);
        key
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn the_rows_of_reopened_runs_are_found_and_merged_like_those_of_a_map(
            rows in prop::collection::vec((0..3_usize, "a|ab|b{200}[a-c]", row()), 0..1_500),
            sought in prop::collection::btree_set("[a-c]{0,2}|b{200}b", 0..4),
        ) {
            let (mut parts, mut all) = (vec![BTreeMap::new(); 3], BTreeMap::<_, Row>::new());
            for (part, tenant, row) in rows {
                parts[part].insert(key_of(&tenant, row), row);
            }
            let (files, mut runs): (Arc<dyn Files>, _) = (Arc::new(SimFiles::new()), Vec::new());
            for (number, part) in (1..).zip(&parts) {
                let writer = RunWriter::create(Arc::clone(&files), number, RunFilter::new(0));
                let mut writer = writer.expect("created");
                for (key, row) in part {
                    writer.push_row(split(key).0, *row).expect("written");
                    all.entry(key.clone()).and_modify(|it| *it = it.combined(*row)).or_insert(*row);
                }
                writer.finish().expect("written");
                let run = Run::open(Arc::clone(&files), number, 0).expect("opened");
                let mut keys = Vec::from_iter(sought.iter().map(|it| it.as_bytes()));
                keys.extend(part.keys().step_by(37).map(Vec::as_slice));
                keys.sort_unstable();
                let mut reader = RowReader::new(&run, 1);
                for key in keys {
                    reader.seek(key).expect("read");
                    let next = part.range(key.to_vec()..).next().map(|(key, row)| (split(key).0, *row));
                    prop_assert_eq!(reader.row().expect("read"), next);
                }
                runs.push(Arc::new(run));
            }
            let mut merged = RowMerge::new(&runs).expect("read");
            for (key, row) in &all {
                prop_assert_eq!(merged.next().expect("read"), Some((split(key).0, *row)));
            }
            prop_assert_eq!(merged.next().expect("read"), None);
        }
    }
}
