//! Checks the data derived from readings: lines (signed entries by time) and shapes (meter and
//! dimension names) against the records by id, and summaries against the lines that they sum.
//!
//! Invariant: it holds only one tenant's summaries in memory. Both sides of each comparison are
//! sums of a random hash of each row, so they do not depend on how rows are divided among runs.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;

use crate::StoreError;
use crate::disk::chunk::codec::Columns;
use crate::disk::chunk::summary::{Detail, Stretch};
use crate::disk::chunk::{ChunkRow, Kind, SortKey, amounts};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::meters::merge::ChunkMerge;
use crate::disk::meters::records::{BLOCKS_AHEAD, Records};
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::{Section, shape_count, shape_key, tenant_of};
use headcount_model::{DECIMALS, ErasedTenants, Order, TenantName};

/// A checksum that is 0 if everything added was also subtracted.
#[derive(Default)]
struct Balance {
    hasher: RandomState,
    sum: u64,
}

impl Balance {
    fn add(&mut self, what: impl Hash, times: i64) {
        let weight = self.hasher.hash_one(what) | 1;
        self.sum = (self.sum).wrapping_add(weight.wrapping_mul(times.cast_unsigned()));
    }

    /// Adds the count of a line or a summary, and its amounts times `sign`, as part of a stretch.
    fn add_totals(&mut self, stretch: Stretch, row: &ChunkRow<'_>, count: i64, sign: i64) {
        if stretch.detail == Detail::Nothing {
            return;
        }
        let labels = stretch.detail.reduce(row.labels);
        self.add((stretch.last_ms, &labels), count);
        for (meter, amount) in amounts::all(row.amounts).enumerate() {
            let (whole, fraction) = amount.parts();
            let units = (whole as i64).wrapping_mul(10_i64.pow(DECIMALS as u32));
            let units = units.wrapping_add_unsigned(fraction);
            self.add((stretch.last_ms, &labels, meter), units.wrapping_mul(sign));
        }
    }
}

/// Whether the shapes, lines and summaries match the records.
pub(super) fn are_meters_right(
    runs: &[Arc<Run>],
    memory: Vec<Excerpt>,
    erased: &ErasedTenants,
) -> Result<bool, StoreError> {
    let mut balance = Balance::default();
    take_off_shapes(runs, &memory, erased, &mut balance)?;
    take_off_lines(runs, &memory, erased, &mut balance)?;
    for records in Records::new(runs.to_vec(), memory) {
        for found in records?.iter().filter(|it| !erased.hides(&it.tenant)) {
            for entry in found.record.versions.entries() {
                for meter in entry.meters() {
                    let names = entry.parts().names;
                    balance.add(&shape_key(found.tenant.as_str(), meter, names)[..], 1);
                }
                balance.add((&found.tenant, found.hash, found.record.id(), entry), 1);
            }
        }
    }
    for run in runs.iter().filter(|run| run.has_chunks) {
        if !are_summaries_right(run)? {
            return Ok(false);
        }
    }
    Ok(balance.sum == 0)
}

fn take_off_shapes(
    runs: &[Arc<Run>],
    memory: &[Excerpt],
    erased: &ErasedTenants,
    balance: &mut Balance,
) -> Result<(), StoreError> {
    let memory = Vec::from_iter(memory.iter().map(|it| it.shape_rows(None)));
    let mut shapes = RowMerge::from(&Section::Shapes.prefix(&[]), runs, &memory)?;
    while let Some((key, value)) = shapes.row() {
        if !erased.contains(&String::from_utf8_lossy(tenant_of(key))) {
            let count = shape_count(value).ok_or_else(|| shapes.bad_row())?;
            balance.add(key, count.wrapping_neg());
        }
        shapes.advance()?;
    }
    Ok(())
}

fn take_off_lines(
    runs: &[Arc<Run>],
    memory: &[Excerpt],
    erased: &ErasedTenants,
    balance: &mut Balance,
) -> Result<(), StoreError> {
    let (mut merge, mut last) = (
        ChunkMerge::new(Kind::Line, runs, memory, BLOCKS_AHEAD),
        None,
    );
    while let Some(tenant) = merge.tenant_after(last.as_ref())? {
        merge.seek(&tenant, SortKey::MIN, Order::Asc)?;
        while let Some((_, lines)) = merge.next()?.filter(|_| !erased.hides(&tenant)) {
            for line in lines.iter() {
                let what = (&tenant, line.hash, line.id, line.version());
                balance.add(what, line.count.wrapping_neg());
            }
        }
        last = Some(tenant);
    }
    Ok(())
}

/// Passes each row of a tenant to `take`.
fn each_row(
    reader: &mut ChunkReader<'_>,
    tenant: &TenantName,
    mut take: impl FnMut(&ChunkRow<'_>),
) -> Result<(), StoreError> {
    let mut next = reader.seek(tenant, SortKey::MIN)?;
    while let Some(chunk) = next {
        chunk.rows().for_each(|row| take(&row));
        next = reader.next()?;
    }
    Ok(())
}

/// Whether each line of a run is within the time range in its index, and counted in its summary.
fn are_summaries_right(run: &Run) -> Result<bool, StoreError> {
    let [mut lines, mut summaries] = [Kind::Line, Kind::Summary]
        .map(|kind| ChunkReader::new(run, kind, Columns::Numbers, BLOCKS_AHEAD));
    let (mut balance, mut last, mut is_right) = (Balance::default(), None, true);
    while let Some(tenant) = lines.tenant_after(last.as_ref())? {
        let mut stretches = Vec::<Stretch>::new();
        each_row(&mut summaries, &tenant, |row| {
            let stretch = Stretch::of(row);
            if stretches.last() != Some(&stretch) {
                is_right &= stretches
                    .last()
                    .is_none_or(|it| it.last_ms < stretch.first_ms);
                stretches.push(stretch);
            }
            balance.add_totals(stretch, row, row.count.wrapping_neg(), -1);
        })?;
        each_row(&mut lines, &tenant, |line| {
            is_right &= run.may_have_lines(&(line.time_ms..line.time_ms.saturating_add(1)));
            let stretch = stretches.get(stretches.partition_point(|it| it.last_ms < line.time_ms));
            match stretch.filter(|it| it.first_ms <= line.time_ms) {
                Some(stretch) => balance.add_totals(*stretch, line, line.count, line.count),
                None => is_right &= stretches.is_empty(),
            }
        })?;
        is_right &= balance.sum == 0;
        last = Some(tenant);
    }
    Ok(is_right)
}
