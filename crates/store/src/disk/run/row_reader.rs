//! Reads the rows of a run in their order.
//!
//! Invariant: the reader moves only forward, unless it is rewound.

use std::ops::Range;

use super::Run;
use super::block::BLOCK_BYTES;
use super::row::RunRow;
use super::row_block::RowCursor;
use super::section::SEPARATOR;
use super::section::{Section, is_of_readings, past};
use crate::StoreError;
use headcount_model::ErasedTenants;

pub(super) const BAD_ROW: &str = "a row of this block is invalid or out of order";

/// A cursor over the rows of a run. Block numbers are relative to the first row block.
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
    /// Makes a reader that reads `blocks_ahead` blocks at a time. It has no row before a seek.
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

    /// Moves to the first row at or after `key`. Seek keys must ascend, and must not go back to
    /// rows that [`Self::advance`] has passed.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        if self.bytes().is_some_and(|(present, _)| present >= key) {
            return Ok(());
        }
        // With small tenants, most seeks stay in their block, and need no search of the index.
        let index = &self.run.rows;
        if self.block.is_none_or(|block| index.is_past(key, block)) {
            self.enter(index.block_of(key))?;
        }
        while self.bytes().is_some_and(|(present, _)| present < key) {
            self.advance()?;
        }
        Ok(())
    }

    /// Lets the next seek go anywhere.
    pub(crate) fn rewind(&mut self) {
        (self.block, self.is_at_end) = (None, true);
    }

    /// The key and the value of the present row; `None` at the end.
    #[inline]
    pub(crate) fn bytes(&self) -> Option<(&[u8], &[u8])> {
        (!self.is_at_end).then_some((&self.cursor.key, &self.cursor.value))
    }

    /// The current ledger row with its tenant; `None` after the last ledger row.
    #[inline]
    pub(crate) fn row(&self) -> Result<Option<(&[u8], RunRow)>, StoreError> {
        let bytes = self.bytes().filter(|(key, _)| !is_of_readings(key));
        let decode = |(key, value)| RunRow::decode(key, value).ok_or_else(|| self.bad_row());
        bytes.map(decode).transpose()
    }

    #[inline]
    pub(crate) fn advance(&mut self) -> Result<(), StoreError> {
        let block = self.block.unwrap_or_default();
        if self.is_at_end || self.step(block)? {
            Ok(())
        } else {
            self.enter(block + 1)
        }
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
        self.step(block)?.ok_or_else(|| self.bad_row())
    }

    /// Moves to the next row of the present block, if it has one.
    #[inline]
    fn step(&mut self, block: u64) -> Result<bool, StoreError> {
        let at = (block - self.loaded.start) as usize * BLOCK_BYTES;
        let next = self.cursor.next(&self.bytes[at..at + BLOCK_BYTES]);
        next.ok_or_else(|| self.bad_row())
    }

    #[cold]
    pub(crate) fn bad_row(&self) -> StoreError {
        let block = self.run.blocks() + self.block.unwrap_or_default();
        self.run.wrong_block(block, BAD_ROW)
    }
}

impl Run {
    /// The section that holds the run's records, if it has any.
    pub(crate) fn records_section(&self) -> Section {
        if self.has_chunks {
            Section::Records
        } else {
            Section::LegacyRecords
        }
    }

    /// Whether it has rows of readings, in any format.
    pub(crate) fn has_readings(&self) -> Result<bool, StoreError> {
        let mut reader = RowReader::new(self, 1);
        reader.seek(&Section::LegacyRecords.prefix(&[]))?;
        Ok(reader.bytes().is_some())
    }

    /// The total size of the blocks that hold only rows hidden by `erased`; `None` if no row of the
    /// run is hidden.
    pub(crate) fn hidden_rows(&self, erased: &ErasedTenants) -> Result<Option<u64>, StoreError> {
        let mut reader = RowReader::new(self, 1);
        let mut hidden = None;
        let sections = [Vec::new()]
            .into_iter()
            .chain(Section::ALL.map(|section| section.prefix(&[])));
        let prefixes = sections.flat_map(|section| {
            erased.iter().map(move |tenant| {
                [&section[..], tenant.as_str().as_bytes(), &[SEPARATOR]].concat()
            })
        });
        for prefix in prefixes.take_while(|_| self.has_rows()) {
            reader.seek(&prefix)?;
            if reader
                .bytes()
                .is_some_and(|(key, _)| key.starts_with(&prefix))
            {
                let last = self.rows.block_of(&past(prefix.clone()));
                let inner = (last - self.rows.block_of(&prefix)).saturating_sub(1);
                *hidden.get_or_insert(0) += inner * BLOCK_BYTES as u64;
            }
        }
        Ok(hidden)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::disk::run::filters::RunFilter;
    use crate::disk::run::row::tests::row;
    use crate::disk::run::row_merge::RowMerge;
    use crate::disk::run::section::split;
    use crate::disk::run::writer::RunWriter;
    use crate::disk::sim_disk::SimFiles;
    use crate::fs::vfs::Files;

    fn key_of(tenant: &str, row: RunRow) -> Vec<u8> {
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
            let mut parts = vec![BTreeMap::new(); 3];
            let mut all = BTreeMap::<_, RunRow>::new();
            for (part, tenant, row) in rows {
                parts[part].insert(key_of(&tenant, row), row);
            }
            let (files, mut runs): (Arc<dyn Files>, _) = (Arc::new(SimFiles::new()), Vec::new());
            for (number, part) in (1..).zip(&parts) {
                let writer = RunWriter::create(Arc::clone(&files), number, RunFilter::new(0));
                let mut writer = writer.expect("created");
                for (key, row) in part {
                    writer.push_row(split(key).0, *row).expect("written");
                    all.entry(key.clone())
                        .and_modify(|sum| *sum = sum.combined(*row))
                        .or_insert(*row);
                }
                writer.finish().expect("written");
                let run = Run::open(Arc::clone(&files), number, 0).expect("opened");
                let mut keys = Vec::from_iter(sought.iter().map(|key| key.as_bytes()));
                keys.extend(part.keys().step_by(37).map(Vec::as_slice));
                keys.sort_unstable();
                let mut reader = RowReader::new(&run, 1);
                for key in keys {
                    reader.seek(key).expect("read");
                    let next = part.range(key.to_vec()..).next();
                    let next = next.map(|(key, row)| (split(key).0, *row));
                    prop_assert_eq!(reader.row().expect("read"), next);
                }
                runs.push(Arc::new(run));
            }
            let mut merged = RowMerge::from(&[], &runs, &[]).expect("read");
            for (key, row) in &all {
                let found = merged.row().and_then(|(key, value)| RunRow::decode(key, value));
                prop_assert_eq!(found, Some((split(key).0, *row)));
                merged.advance().expect("read");
            }
            prop_assert_eq!(merged.row(), None);
        }
    }
}
