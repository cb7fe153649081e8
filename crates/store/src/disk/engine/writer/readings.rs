//! Stages readings (versioned meter values) for the next commit.
//!
//! Invariant: a reading's effect is computed against all memtables and runs of the store.

use std::sync::atomic::Ordering;

use super::DiskStore;
use crate::disk::engine::shared::SharedEngine;
use crate::disk::meters::facts::IdFacts;
use crate::disk::meters::lookup::RecordLookup;
use crate::disk::meters::staged::StagingOutcome;
use crate::{InsertedReadings, StoreError};
use headcount_model::{
    ChunkRow, GroupName, Horizon, Miss, NewBits, ReadingBatch, TenantItems, TenantName,
    is_always_listed,
};
use headcount_telemetry as telemetry;

impl DiskStore {
    /// Stages the ids of `readings` that are new, and the readings that change something.
    pub(super) fn stage_readings(
        &mut self,
        readings: &ReadingBatch,
    ) -> Result<InsertedReadings, StoreError> {
        let chunk = readings.chunk();
        let by_tenant = readings.by_tenant();
        let ids = Vec::from_iter(by_tenant.iter().map(|(tenant, indexes)| TenantItems {
            tenant: GroupName::of_reading_ids(tenant),
            hashes: (indexes.iter().map(|at| chunk.slots()[*at as usize].hash)).collect(),
        }));
        let mut inserted = InsertedReadings::none_of(readings);
        // Unlike `inserted.marks`, these are in the order of `ids`.
        let mut are_new = NewBits::none_of(readings.len());
        inserted.new = self.insert_keys(&ids, Some(&mut are_new))?;
        let mut are_new = (0..).map(|place| are_new.has(place));
        let staged_before = self.staged.firsts.len() + self.staged.readings.len();
        let horizon = (self.staged.horizon()).max(self.shared.committed.read().horizon());
        let erased = self.erased_before.clone().unwrap_or_default();
        let are_listed = Vec::from_iter(chunk.shapes().map(is_always_listed));
        let mut facts = IdFacts::none_of(readings);
        let mut others = Vec::new();
        for ((tenant, indexes), ids) in by_tenant.iter().zip(&ids) {
            others.clear();
            for (&index, is_new) in indexes.iter().zip(&mut are_new) {
                let at = index as usize;
                let slot = &chunk.slots()[at];
                if is_new {
                    inserted.marks.mark(at);
                }
                if is_new && are_listed[slot.shape as usize] && slot.time_ms >= horizon.ms() {
                    let is_first = true;
                    (self.staged.firsts).push(
                        tenant,
                        &ChunkRow {
                            is_first,
                            ..chunk.row(at)
                        },
                    );
                } else {
                    others.push(index);
                }
            }
            if !self.staged.drops(&erased, &ids.tenant) {
                facts.add(tenant, &others);
            }
        }
        if !facts.is_empty() {
            inserted.misses = self.stage_facts(&facts, horizon)?;
        }
        let staged = self.staged.firsts.len() + self.staged.readings.len();
        inserted.changed = (staged - staged_before) as u64;
        Ok(inserted)
    }

    /// Compares readings with the records of their ids. Returns their misses, ascending by index.
    fn stage_facts(
        &mut self,
        facts: &IdFacts<'_>,
        horizon: Horizon,
    ) -> Result<Vec<(usize, Miss)>, StoreError> {
        let version = self.shared.version();
        let mut outcome = StagingOutcome {
            horizon,
            ..StagingOutcome::default()
        };
        let mut lookup = RecordLookup::new(&version.runs);
        self.staged_readings.begin_insert(&self.staged.firsts);
        let displaced_bytes_max = self.shared.options.displaced_bytes_max();
        version.with_memtables(|memtables| {
            for facts in facts.by_id() {
                let look_up = || facts.look_up(&mut lookup, memtables, horizon);
                (self.staged_readings).add(facts, look_up, &mut self.staged, &mut outcome)?;
                self.staged_readings.limit(displaced_bytes_max);
            }
            Ok::<_, StoreError>(())
        })?;
        let expired = (outcome.misses.iter()).filter(|(_, miss)| *miss == Miss::Expired);
        if let count @ 1.. = expired.count() {
            telemetry::count(telemetry::READINGS_EXPIRED, count as u64);
        }
        self.corrections += outcome.corrections;
        self.shared.note_conflicts(&outcome.conflicts);
        outcome.misses.sort_unstable_by_key(|(index, _)| *index);
        Ok(outcome.misses)
    }
}

impl SharedEngine {
    fn note_conflicts(&self, conflicts: &[&TenantName]) {
        let (Some(tenant), count) = (conflicts.first(), conflicts.len() as u64) else {
            return;
        };
        telemetry::count(telemetry::READINGS_CONFLICTING, count);
        let before = self.conflicts.fetch_add(count, Ordering::Relaxed);
        // Log a warning each time the number of conflicts doubles.
        if before.checked_ilog2() < (before + count).checked_ilog2() {
            tracing::warn!(
                %tenant,
                so_far = before + count,
                "a reading was repeated with other values or dimensions; to correct one, send a \
                 greater revision"
            );
        }
    }
}
