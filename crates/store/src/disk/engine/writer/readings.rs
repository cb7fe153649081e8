//! Stages readings (versioned meter values) for the next commit.
//!
//! Invariant: a reading's effect is computed against all memtables and runs of the store.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::DiskStore;
use crate::disk::chunk::record::ReadingRecord;
use crate::disk::engine::shared::SharedEngine;
use crate::disk::meters::facts::IdFacts;
use crate::disk::meters::lookup::RecordLookup;
use crate::disk::meters::staged::StagingOutcome;
use crate::{Key, StoreError};
use headcount_model::{GroupName, Miss, TenantItems, TenantName};
use headcount_telemetry as telemetry;

impl DiskStore {
    /// Stages the readings of `groups` that change something. Returns their number.
    pub(super) fn stage_readings(&mut self, groups: &[&TenantItems]) -> Result<u64, StoreError> {
        self.only_erases = Some(false);
        let committed = || Arc::clone(self.shared.committed.read().erased());
        let erased = self.erased_before.get_or_insert_with(committed);
        let kept = groups
            .iter()
            .filter(|group| !self.staged.drops(erased, &group.tenant));
        let facts = IdFacts::new(
            kept.flat_map(|group| group.hashes.iter().map(|hash| (&group.tenant, *hash))),
        );
        let version = self.shared.version();
        let mut outcome = StagingOutcome {
            horizon: (self.staged.horizon()).max(self.shared.committed.read().horizon()),
            ..StagingOutcome::default()
        };
        let mut lookup = RecordLookup::new(&version.runs);
        let horizon = outcome.horizon;
        self.staged_readings.begin_insert(groups.len());
        outcome.changing.reserve(groups.len());
        let ids = facts
            .tenants()
            .map(|it| GroupName::of_reading_ids(it.tenant()));
        let ids = Vec::from_iter(ids);
        let displaced_bytes_max = self.shared.options.displaced_bytes_max();
        version.with_memtables(|memtables| {
            let numbers = self.staged.numbers(&ids, &memtables[0].tenants);
            for (of_tenant, number) in facts.by_tenant().zip(numbers) {
                for facts in of_tenant {
                    // An id whose key is staged is new, and has no record yet.
                    let key = number.map(|number| Key::new(number, &facts.hash));
                    let look_up = || {
                        if key.is_some_and(|key| self.staged_keys.contains(&key)) {
                            Ok(ReadingRecord::default())
                        } else {
                            facts.look_up(&mut lookup, memtables, horizon)
                        }
                    };
                    self.staged_readings.add(facts, look_up, &mut outcome)?;
                    self.staged_readings.limit(displaced_bytes_max);
                }
            }
            Ok::<_, StoreError>(())
        })?;
        let changes = outcome.changing.len() as u64;
        for (group, hash) in outcome.changing {
            self.staged.add_reading(group, hash);
        }
        let misses = outcome.misses.iter();
        self.misses = (misses.map(|(fact, miss)| (fact.group.clone(), fact.hash, *miss))).collect();
        let expired = self
            .misses
            .iter()
            .filter(|(.., miss)| *miss == Miss::Expired);
        if let count @ 1.. = expired.count() {
            telemetry::count(telemetry::READINGS_EXPIRED, count as u64);
        }
        self.corrections += outcome.corrections;
        self.shared.note_conflicts(&outcome.conflicts);
        Ok(changes)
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
