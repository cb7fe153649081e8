//! Checks the data derived from readings: lines (signed entries by time) from the horizon on
//! against the records by id, and shapes (meter and dimension names) and summaries against all
//! lines.
//!
//! Invariant: both sides of a comparison are sums of a random hash of each row, so they need no
//! memory, and do not depend on how rows are divided among runs.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;

use super::summaries_check::are_summaries_right;
use crate::StoreError;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::meters::merge::{BLOCKS_AHEAD, ChunkMerge};
use crate::disk::meters::records::Records;
use crate::disk::run::Run;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::{Section, shape_count, shape_keys, tenant_of};
use headcount_model::{ErasedTenants, Horizon, Order};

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
}

/// Whether the shapes, lines and summaries match the records.
pub(super) fn are_meters_right(
    runs: &[Arc<Run>],
    memory: Vec<Excerpt>,
    erased: &ErasedTenants,
    horizon: Horizon,
) -> Result<bool, StoreError> {
    let mut balance = Balance::default();
    take_off_shapes(runs, &memory, erased, &mut balance)?;
    take_off_lines(runs, &memory, erased, horizon, &mut balance)?;
    for records in Records::new(runs.to_vec(), memory) {
        for found in records?
            .iter()
            .filter(|record| !erased.hides(&record.tenant))
        {
            let entries = found.record.versions.entries();
            for entry in entries.filter(|entry| !horizon.expires(entry)) {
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
    let memory = Vec::from_iter(memory.iter().map(|excerpt| excerpt.shape_rows(None)));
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

/// Also adds the shapes of the lines.
fn take_off_lines(
    runs: &[Arc<Run>],
    memory: &[Excerpt],
    erased: &ErasedTenants,
    horizon: Horizon,
    balance: &mut Balance,
) -> Result<(), StoreError> {
    let mut merge = ChunkMerge::new(ChunkKind::Line, runs, memory, BLOCKS_AHEAD);
    let mut last = None;
    while let Some(tenant) = merge.tenant_after(last.as_ref())? {
        merge.seek(&tenant, SortKey::MIN, Order::Asc)?;
        while let Some((_, lines)) = merge.next()?.filter(|_| !erased.hides(&tenant)) {
            for line in lines.iter() {
                for key in shape_keys(tenant.as_str(), line.shape) {
                    balance.add(&key[..], line.count);
                }
                if line.time_ms >= horizon.ms() {
                    let what = (&tenant, line.hash, line.id, line.version());
                    balance.add(what, line.count.wrapping_neg());
                }
            }
        }
        last = Some(tenant);
    }
    Ok(())
}
