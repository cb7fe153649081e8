//! Readings (versioned meter values) in the engine: staging, ingesting and querying them.
//!
//! Invariant: a reading's effect is computed against all memtables and runs of the store.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::shared::{Background, Shared, Version};
use crate::disk::DiskStore;
use crate::disk::chunk::record::{Change, Record};
use crate::disk::memtable::Memtable;
use crate::disk::meters::answer::Begun;
use crate::disk::meters::facts::Facts;
use crate::disk::meters::lookup::RecordLookup;
use crate::disk::meters::page::THREADS_MAX;
use crate::disk::meters::records::{IdRecord, Records};
use crate::disk::meters::spill::{Spill, SpillConfig};
use crate::disk::meters::staged::Outcome;
use crate::usage::Scan;
use crate::util::threads::PROCESSORS;
use crate::{Key, StoreError};
use headcount_model::{ErasedTenants, GroupName, ItemHash, Metered, TenantItems, TenantName};
use headcount_telemetry as telemetry;

/// The most rows that a query reads without queuing as a long scan: up to a quarter of a second.
const SHORT_ROWS_MAX: u64 = 2_000_000;

/// The most ingested readings that are buffered before they are looked up.
const ARRIVED_MAX: usize = 4_096;

impl Version {
    /// All current records. Records that `erased` hides are filtered from memtables, but not runs.
    pub(crate) fn records(&self, erased: &ErasedTenants) -> Records {
        let excerpts = self.memtables().map(|it| it.read().meters.excerpt(erased));
        Records::new(self.runs.clone(), excerpts.collect())
    }

    /// Calls `work` with the read-locked memtables, newest first. Only the writer may call this:
    /// any other thread would block commits.
    fn with_memtables<T>(&self, work: impl FnOnce(&[&Memtable]) -> T) -> T {
        let guards = Vec::from_iter(self.memtables().map(|it| it.read()));
        work(&Vec::from_iter(guards.iter().map(|it| &**it)))
    }
}

impl DiskStore {
    /// Stages the readings of `groups` that change something. Returns their number.
    pub(super) fn stage_readings(&mut self, groups: &[&TenantItems]) -> Result<u64, StoreError> {
        self.only_erases = Some(false);
        let committed = || Arc::clone(self.shared.committed.read().erased());
        let erased = self.erased_before.get_or_insert_with(committed);
        let kept = groups
            .iter()
            .filter(|it| !self.staged.drops(erased, &it.tenant));
        let facts =
            Facts::new(kept.flat_map(|it| it.hashes.iter().map(|hash| (&it.tenant, *hash))));
        let (version, mut outcome) = (self.shared.version(), Outcome::default());
        let mut lookup = RecordLookup::new(&version.runs);
        self.staged_readings.reserve(groups.len());
        version.with_memtables(|memtables| {
            let mut present = None;
            for facts in facts.by_id() {
                present.take_if(|(tenant, _)| *tenant != facts.tenant);
                let (_, number) = *present.get_or_insert_with(|| {
                    let ids = GroupName::of_reading_ids(facts.tenant.tenant());
                    let number = self.staged.number(ids.as_str(), &memtables[0].tenants);
                    (facts.tenant, number)
                });
                // An id whose key is staged is new, and has no record yet.
                let key = number.map(|it| Key::new(it, &facts.hash));
                let look_up = || {
                    if key.is_some_and(|it| self.staged_keys.contains(&it)) {
                        Ok(Record::default())
                    } else {
                        facts.look_up(&mut lookup, memtables)
                    }
                };
                self.staged_readings.add(facts, look_up, &mut outcome)?;
                (self.staged_readings).limit(self.shared.options.displaced_bytes_max());
            }
            Ok::<_, StoreError>(())
        })?;
        let changes = outcome.changing.len() as u64;
        for (group, hash) in outcome.changing {
            self.staged.add_reading(group, hash);
        }
        let misses = outcome.misses.iter();
        self.misses = (misses.map(|(it, miss)| (it.group.clone(), it.hash, *miss))).collect();
        self.corrections += outcome.corrections;
        self.shared.note_conflicts(&outcome.conflicts);
        Ok(changes)
    }
}

impl Shared {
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

    /// Flushes the in-memory part of `spill` to a run if it exceeds its limit.
    fn flush_if_full(&self, spill: &mut Spill) -> Result<(), StoreError> {
        spill.flush_if_full(&SpillConfig {
            files: &self.files,
            take_number: &|| self.take_number(),
            bytes_max: self.options.meters_bytes_max() / 2,
        })
    }

    /// Answers a query that reads few rows; otherwise returns a long scan for the caller to run.
    pub(super) fn answer(
        self: Arc<Self>,
        mut begun: Begun,
        version: Arc<Version>,
    ) -> Result<Scan<Metered>, StoreError> {
        version
            .frozen
            .iter()
            .for_each(|it| begun.add(&it.read().meters));
        // Another thread would make a simulation depend on its timing.
        let has_threads = self.background == Background::Threads;
        begun.threads = if has_threads {
            THREADS_MAX.min(*PROCESSORS)
        } else {
            0
        };
        if !(has_threads && begun.is_large())
            && let Some(found) = begun.finish(&version.runs, &|rows| rows > SHORT_ROWS_MAX)?
        {
            return Ok(Scan::Done(found));
        }
        Ok(Scan::Long {
            sightings: 0,
            run: Box::new(move |is_cancelled| {
                let found = begun.finish(&version.runs, &|_| is_cancelled.load(Ordering::Relaxed));
                found.inspect_err(|error| self.fail(error.clone()))
            }),
        })
    }
}

/// The readings of an open ingest.
#[derive(Default)]
pub(crate) struct IngestReadings {
    arrived: Vec<(GroupName, ItemHash)>,
    /// The readings that changed a record on arrival. Redundant readings are not spilled.
    kept: Spill,
    /// Whether any reading [is extended](GroupName::is_extended).
    pub(super) has_extended: bool,
}

impl IngestReadings {
    pub(super) fn push(
        &mut self,
        shared: &Shared,
        group: &GroupName,
        hashes: &[ItemHash],
    ) -> Result<(), StoreError> {
        self.has_extended = self.has_extended || group.is_extended();
        for hash in hashes {
            self.arrived.push((group.clone(), *hash));
            if self.arrived.len() >= ARRIVED_MAX {
                self.look_up(shared)?;
            }
        }
        Ok(())
    }

    fn look_up(&mut self, shared: &Shared) -> Result<(), StoreError> {
        let (arrived, version) = (std::mem::take(&mut self.arrived), shared.version());
        let facts = Facts::new(arrived.iter().map(|(group, hash)| (group, *hash)));
        let mut lookup = RecordLookup::new(&version.runs);
        for facts in facts.by_id() {
            let stored = version.with_memtables(|it| facts.look_up(&mut lookup, it))?;
            if let Some(change) = facts.applied_to(stored) {
                self.kept.memory.keep(&change);
                shared.flush_if_full(&mut self.kept)?;
            }
        }
        Ok(())
    }

    /// The rows that these readings add to the current store, whose memtables must be flushed.
    pub(super) fn changes(
        mut self,
        shared: &Shared,
        erased: &ErasedTenants,
    ) -> Result<Spill, StoreError> {
        self.look_up(shared)?;
        let (version, mut changes) = (shared.version(), Spill::default());
        let mut lookup = RecordLookup::new(&version.runs);
        for records in self.kept.into_records() {
            for arrived in records?.into_iter().filter(|it| !erased.hides(&it.tenant)) {
                let IdRecord { tenant, hash, .. } = &arrived;
                let before = lookup.find(&[], tenant, *hash)?;
                let mut after = before.clone();
                after.absorb(&arrived.record);
                if after != before {
                    changes.memory.apply(&Change {
                        tenant: arrived.tenant,
                        hash: arrived.hash,
                        before,
                        after,
                    });
                    shared.flush_if_full(&mut changes)?;
                }
            }
        }
        Ok(changes)
    }
}
