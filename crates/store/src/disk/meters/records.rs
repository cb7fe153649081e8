//! Iterates over all records (an id with its versions) in a set of runs and memtables.
//!
//! Invariant: each id is yielded once, ascending by tenant and hash, without superseded versions.
//! So stores with the same readings yield the same records, whatever the order of arrival.

use std::sync::Arc;

use super::merge::MergedRows;
use super::record_merge::{HashWindow, RecordMerge};
use crate::disk::chunk::SortKey;
use crate::disk::chunk::entries::counting_rows;
use crate::disk::chunk::record::ReadingRecord;
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::sorter::Scratch;
use crate::{AllReadings, StoreError};
use headcount_model::{ChunkRow, Horizon, ItemHash, ReadingBatch, TenantName};

/// The approximate size limit of one batch of records.
const BYTES_AT_ONCE: usize = 1 << 20;

/// A record with its id.
pub(crate) struct IdRecord {
    pub(crate) tenant: TenantName,
    pub(crate) hash: ItemHash,
    pub(crate) record: ReadingRecord,
}

/// The union of the rows of one id.
pub(crate) fn union(rows: MergedRows<'_>) -> ReadingRecord {
    let mut record = ReadingRecord::default();
    rows.iter().for_each(|row| record.add_row(&row));
    record
}

/// The rows of the [`union`] of many rows without a void, at a fraction of its cost.
pub(super) fn wide_union(rows: MergedRows<'_>) -> impl Iterator<Item = ChunkRow<'_>> {
    let ids = rows.iter().map(|row| row.id).filter(|id| !id.is_empty());
    let id = ids.min().unwrap_or_default();
    let kept = counting_rows(rows.iter().len(), move |at| rows.get(at));
    kept.map(move |row| ChunkRow { id, ..row })
}

/// An iterator over batches of records. It ends after an error.
pub(crate) struct Records {
    runs: Vec<Arc<Run>>,
    memory: Vec<Excerpt>,
    scratch: Scratch,
    /// The key at which the next batch starts; `None` before the first batch.
    next: Option<(TenantName, SortKey)>,
    window: Option<HashWindow>,
    has_ended: bool,
}

impl Records {
    pub(crate) fn new(runs: Vec<Arc<Run>>, memory: Vec<Excerpt>) -> Self {
        Self {
            runs,
            memory,
            scratch: Scratch::of_system(),
            next: None,
            window: None,
            has_ended: false,
        }
    }

    /// Sorts the readings of large tenants in `scratch`, not in the system's temporary directory.
    pub(crate) fn sorting_in(self, scratch: Scratch) -> Self {
        Self { scratch, ..self }
    }

    /// Converts the records to readings, one per version. Expired versions become stubs, so a purge
    /// does not change the result.
    pub(crate) fn into_readings(self, horizon: Horizon) -> AllReadings {
        Box::new(self.map(move |records| {
            let mut readings = ReadingBatch::new();
            for mut found in records? {
                found.record.expire(horizon);
                (found.record).add_to(&mut readings, &found.tenant, found.hash);
            }
            Ok(readings)
        }))
    }

    fn read(&mut self) -> Result<Vec<IdRecord>, StoreError> {
        self.has_ended = true;
        if self.next.is_none() {
            self.memory.iter_mut().for_each(Excerpt::sort_records);
        }
        let mut merge = RecordMerge::new(&self.runs, &self.memory, &self.scratch, u64::MAX);
        merge.window = self.window.take();
        let first_of = |tenant: Option<TenantName>| tenant.map(|tenant| (tenant, SortKey::MIN));
        let mut next = match self.next.take() {
            Some(next) => Some(next),
            None => first_of(merge.tenant_after(None)?),
        };
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some((tenant, first)) = next {
            merge.seek(&tenant, first)?;
            while let Some((key, rows)) = merge.next()? {
                if bytes >= BYTES_AT_ONCE {
                    (self.next, self.has_ended) = (Some((tenant, key)), false);
                    self.window = merge.window;
                    return Ok(records);
                }
                let record = union(rows);
                bytes += size_of::<IdRecord>() + record.bytes();
                records.push(IdRecord {
                    tenant: tenant.clone(),
                    hash: key.hash,
                    record,
                });
            }
            next = first_of(merge.tenant_after(Some(&tenant))?);
        }
        Ok(records)
    }
}

impl Iterator for Records {
    type Item = Result<Vec<IdRecord>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.has_ended).then(|| self.read())
    }
}
