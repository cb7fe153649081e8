//! The readings of another store, before an ingest adds them to this one.
//!
//! Invariant: a reading's effect is computed against all memtables and runs of the store.

use super::shared::SharedEngine;
use crate::disk::chunk::record::{ReadingRecord, RecordChange};
use crate::disk::meters::facts::IdFacts;
use crate::disk::meters::lookup::RecordLookup;
use crate::disk::meters::records::IdRecord;
use crate::disk::meters::spill::{Spill, SpillConfig};
use crate::{CommittedState, StoreError};
use headcount_model::{ErasedTenants, ReadingBatch};

/// The most ingested readings that are buffered before they are looked up.
const ARRIVED_MAX: usize = 4_096;

/// The readings of an open ingest.
#[derive(Default)]
pub(crate) struct IngestReadings {
    arrived: ReadingBatch,
    /// The readings that changed a record on arrival. Redundant readings are not spilled.
    kept: Spill,
    /// Whether any reading [is provisional](ReadingBatch::has_provisional).
    pub(super) has_provisional: bool,
}

impl IngestReadings {
    pub(super) fn push(
        &mut self,
        shared: &SharedEngine,
        readings: &ReadingBatch,
        erased: &ErasedTenants,
    ) -> Result<(), StoreError> {
        self.has_provisional = self.has_provisional || readings.has_provisional();
        for (tenant, row) in readings.iter() {
            if !erased.contains(tenant.as_str()) {
                self.arrived.push(tenant, &row);
            }
            if self.arrived.len() >= ARRIVED_MAX {
                self.look_up(shared)?;
            }
        }
        Ok(())
    }

    fn look_up(&mut self, shared: &SharedEngine) -> Result<(), StoreError> {
        let arrived = std::mem::take(&mut self.arrived);
        let version = shared.version();
        let facts = IdFacts::all_of(&arrived);
        let mut lookup = RecordLookup::new(&version.runs);
        let horizon = shared.committed.read().horizon();
        for facts in facts.by_id() {
            let tenant = facts.tenant;
            let hash = facts.hash;
            let stored = version.with_memtables(|all| lookup.find(all, tenant, hash))?;
            // Keeping a redundant void costs less than building a wide record to find out.
            let stored = if stored.is_wide() && facts.rows().any(|row| row.is_void()) {
                ReadingRecord::default()
            } else {
                facts.part_of(stored, horizon)
            };
            if let Some(change) = facts.applied_to(stored, horizon) {
                self.kept.memory.keep(&change);
                shared.flush_if_full(&mut self.kept)?;
            }
        }
        Ok(())
    }

    /// The rows that these readings add to the current store, whose memtables must be flushed.
    /// `committed` includes the ingested keys.
    pub(super) fn changes(
        mut self,
        shared: &SharedEngine,
        committed: &CommittedState,
    ) -> Result<Spill, StoreError> {
        self.look_up(shared)?;
        let erased = committed.erased();
        let horizon = committed.horizon();
        let version = shared.version();
        let mut changes = Spill::default();
        let mut lookup = RecordLookup::new(&version.runs);
        for records in self.kept.into_records() {
            for arrived in records?
                .into_iter()
                .filter(|record| !erased.hides(&record.tenant))
            {
                let IdRecord {
                    tenant,
                    hash,
                    record,
                } = arrived;
                let incoming = (record.versions.unordered()).map(|new| (new.clone(), record.id()));
                let stored = lookup.find(&[], &tenant, hash)?;
                let before = stored.into_part_for(incoming, horizon);
                let mut after = before.clone();
                // Ascending, so that a version that loses to a stub brings no id text.
                for version in record.versions.all() {
                    after.accept(version, record.id(), horizon);
                }
                if after != before {
                    let change = RecordChange::new((tenant, hash), before, after, horizon);
                    changes.memory.apply(&change);
                    shared.flush_if_full(&mut changes)?;
                }
            }
        }
        Ok(changes)
    }
}

impl SharedEngine {
    /// Flushes the in-memory part of `spill` to a run if it exceeds its limit.
    fn flush_if_full(&self, spill: &mut Spill) -> Result<(), StoreError> {
        spill.flush_if_full(&SpillConfig {
            files: &self.files,
            take_number: &|| self.take_number(),
            bytes_max: self.options.meters_bytes_max() / 2,
        })
    }
}
