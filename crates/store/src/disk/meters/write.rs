//! Flush and compaction of readings: merges the readings of runs and memtables into one run.
//!
//! Invariant: the output is the merge of the inputs, without the erased tenants. Summaries
//! (pre-aggregated sums) and pointers are not merged, but rebuilt from the lines (signed entries).

use std::sync::Arc;

use super::chunk_writer::ChunkWriter;
use super::expired_shapes::{ExpiredLines, SHAPES_MAX};
use super::merge::{BLOCKS_AHEAD, ChunkMerge};
use super::pointer_writer::{PointerWriter, SORTED_MAX};
use super::record_merge::RecordMerge;
use super::records::{union, wide_union};
use crate::StoreError;
use crate::disk::chunk::rows::NARROW_ROWS_MAX;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::{Section, shape_count, tenant_of};
use crate::disk::run::writer::RunWriter;
use crate::disk::sorter::{HashSorter, Scratch};
use headcount_model::{ChunkRow, ErasedTenants, Horizon, Order, put_signed};

/// The number of rows between two calls of `goes_on`.
pub(crate) const ROWS_BETWEEN_CHECKS: usize = 1 << 14;

/// The inputs of a flush or compaction.
pub(crate) struct Inputs<'i> {
    pub(crate) runs: &'i [Arc<Run>],
    pub(crate) memory: &'i [Excerpt],
    pub(crate) erased: &'i ErasedTenants,
    /// Earlier readings become stubs. Only for a merge of all runs with readings and no memtable:
    /// dropping some of their lines would leave negative counts, which hide tenants from invoices.
    pub(crate) purged_before: Horizon,
    /// The disk space that temporary files must leave free.
    pub(crate) spared_bytes: u64,
}

impl Inputs<'_> {
    /// Appends the merged inputs to `output`, after its ledger rows.
    pub(crate) fn write(&self, output: &mut RunWriter) -> Result<(), StoreError> {
        self.write_while(output, || Ok(true)).map(drop)
    }

    /// Like `write`, but stops when `goes_on` returns `false`. Returns whether it finished.
    pub(crate) fn write_while(
        &self,
        output: &mut RunWriter,
        mut goes_on: impl FnMut() -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let mut rows = 0_usize;
        let mut count_row = || {
            rows += 1;
            Ok(!rows.is_multiple_of(ROWS_BETWEEN_CHECKS) || goes_on()?)
        };
        // Shapes count the same values as lines, but are kept and merged by other code.
        let mut unmatched = 0;
        let is_whole = self.write_shapes(output, &mut unmatched, &mut count_row)?
            && self.write_records(output, &mut count_row)?
            && self.write_lines(output, &mut unmatched, &mut count_row)?;
        output.assert(
            !is_whole || unmatched == 0,
            "its readings differ from their counts",
        )?;
        Ok(is_whole)
    }

    fn write_shapes(
        &self,
        output: &mut RunWriter,
        unmatched: &mut i64,
        count_row: &mut impl FnMut() -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let memory = Vec::from_iter(self.memory.iter().map(|excerpt| excerpt.shape_rows(None)));
        let mut shapes = RowMerge::from(&Section::Shapes.prefix(&[]), self.runs, &memory)?;
        let mut expired = ExpiredLines::new(self.runs, self.purged_before);
        let mut value = Vec::new();
        while shapes.row().is_some() {
            let mut batch = Vec::new();
            while let Some((key, value)) = shapes.row().filter(|_| batch.len() < SHAPES_MAX) {
                if !(self.erased).contains(&String::from_utf8_lossy(tenant_of(key))) {
                    let count = shape_count(value).ok_or_else(|| shapes.bad_row())?;
                    batch.push((key.to_vec(), count));
                }
                shapes.advance()?;
                if !count_row()? {
                    return Ok(false);
                }
            }
            if !expired.subtract_from(&mut batch, count_row)? {
                return Ok(false);
            }
            for (key, count) in batch.into_iter().filter(|(_, count)| *count != 0) {
                *unmatched = unmatched.wrapping_add(count);
                value.clear();
                put_signed(&mut value, count.into());
                output.push_bytes(&key, &value)?;
            }
        }
        Ok(true)
    }

    /// The records of release 0.4 are converted at the start, not merged.
    fn runs_with_chunks(&self) -> Vec<Arc<Run>> {
        let runs = self.runs.iter().filter(|run| run.has_chunks);
        runs.cloned().collect()
    }

    fn write_records(
        &self,
        output: &mut RunWriter,
        count_row: &mut impl FnMut() -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let runs = self.runs_with_chunks();
        let start_ms = self.purged_before.ms();
        let scratch = Scratch::new(output.files(), self.spared_bytes);
        // A first version whose line is dropped needs a stub.
        let mut merge = RecordMerge::new(&runs, self.memory, &scratch, start_ms);
        let mut writer = ChunkWriter::new(output, ChunkKind::Record, None);
        let mut buffer = Vec::new();
        let mut last = None;
        while let Some(tenant) = merge.tenant_after(last.as_ref())? {
            let tenant = &*last.insert(tenant);
            if self.erased.hides(tenant) {
                continue;
            }
            merge.seek(tenant, SortKey::MIN)?;
            while let Some((key, rows)) = merge.next()? {
                let has_expired = || start_ms > 0 && rows.iter().any(|row| row.time_ms < start_ms);
                let has_void = || rows.iter().any(|row| row.shape.is_empty());
                if rows.iter().len() > NARROW_ROWS_MAX && !has_expired() && !has_void() {
                    wide_union(rows).try_for_each(|row| writer.push(tenant, &row))?;
                } else if rows.iter().len() > 1 || has_expired() {
                    let mut record = union(rows);
                    record.expire(self.purged_before);
                    for version in record.versions.unordered() {
                        let row = ChunkRow::new(key.hash, record.id(), version, &mut buffer);
                        writer.push(tenant, &row)?;
                    }
                } else {
                    (rows.iter()).try_for_each(|row| writer.push(tenant, &row))?;
                }
                if !count_row()? {
                    return Ok(false);
                }
            }
            writer.end_tenant(tenant)?;
        }
        writer.finish().map(|_| true)
    }

    fn write_lines(
        &self,
        output: &mut RunWriter,
        unmatched: &mut i64,
        count_row: &mut impl FnMut() -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let runs = self.runs_with_chunks();
        let mut merge = ChunkMerge::new(ChunkKind::Line, &runs, self.memory, BLOCKS_AHEAD);
        // A memtable is charged for its pointers, so a flush needs no temporary file.
        let sorted_max = if runs.is_empty() {
            usize::MAX
        } else {
            SORTED_MAX
        };
        let sorter = HashSorter::new(Scratch::new(output.files(), self.spared_bytes), sorted_max);
        let mut writer = ChunkWriter::new(output, ChunkKind::Line, Some(PointerWriter(sorter)));
        let mut last = None;
        let start = SortKey::first_at(self.purged_before.ms());
        while let Some(tenant) = merge.tenant_after(last.as_ref())? {
            let tenant = &*last.insert(tenant);
            if self.erased.hides(tenant) {
                continue;
            }
            merge.seek(tenant, start, Order::Asc)?;
            while let Some((_, rows)) = merge.next()? {
                (rows.iter()).try_for_each(|row| writer.push(tenant, &row))?;
                if !count_row()? {
                    return Ok(false);
                }
            }
            writer.end_tenant(tenant)?;
        }
        *unmatched = unmatched.wrapping_sub(writer.finish()?);
        Ok(true)
    }
}
