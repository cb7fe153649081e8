//! Readings in the writer and in readers: staging, ingests, and the commit of a question.
//!
//! Invariant: what a reading changes is decided against all places of the store, by
//! [`StagedReadings`] alone.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::shared::{Shared, Version};
use crate::disk::DiskStore;
use crate::disk::memtable::meters::Fact;
use crate::disk::meters::answer::Begun;
use crate::disk::meters::records::{Record, Records};
use crate::disk::meters::spill::{Room, Spill};
use crate::disk::meters::staged::{Outcome, Places, StagedReadings, facts_of};
use crate::usage::Scan;
use crate::{Key, StoreError};
use headcount_model::{ErasedTenants, GroupName, ItemHash, Metered, TenantItems};
use headcount_telemetry as telemetry;

/// The most rows that a question reads without waiting for a turn: about a quarter of a second.
const SHORT_ROWS_MAX: u64 = 2_000_000;

/// The most ingested readings that wait for their look-up.
const ARRIVED_MAX: usize = 4_096;

impl Version {
    /// All records, as of now. Those in runs include the ones that `erased` hides.
    pub(crate) fn records(&self, erased: &ErasedTenants) -> Records {
        let excerpts = self
            .memtables()
            .map(|it| it.read().meters.excerpt(erased, false));
        Records::new(self.runs.clone(), excerpts.collect())
    }

    /// Stages readings. `is_new` tells whether the key of an id is staged.
    pub(super) fn stage_readings(
        &self,
        staged: &mut StagedReadings,
        facts: Vec<Fact>,
        is_new: &dyn Fn(&GroupName, &ItemHash) -> bool,
    ) -> Result<Outcome, StoreError> {
        let (memtable, frozen) = (
            self.memtable.read(),
            self.frozen.as_ref().map(|it| it.read()),
        );
        let memtables = &Vec::from_iter([&*memtable].into_iter().chain(frozen.as_deref()));
        let runs = &self.runs;
        staged.add(
            facts,
            &Places {
                is_new,
                memtables,
                runs,
            },
        )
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
        let facts = kept
            .flat_map(|it| facts_of(&it.tenant, &it.hashes))
            .collect();
        let version = self.shared.version();
        let is_new = |ids: &GroupName, hash: &ItemHash| {
            // No writer waits for this lock: it is this thread.
            let number = self
                .staged
                .number(ids.as_str(), &version.memtable.read().tenants);
            number.is_some_and(|it| self.staged_keys.contains(&Key::new(it, hash)))
        };
        let before = self.staged_readings.facts().len();
        let outcome = version.stage_readings(&mut self.staged_readings, facts, &is_new)?;
        for fact in self.staged_readings.facts().skip(before) {
            let group = GroupName::of_readings(fact.tenant.tenant(), &fact.version);
            self.staged.add_reading(group, fact.hash);
        }
        self.shared.note_conflicts(&outcome);
        Ok(outcome.changes)
    }
}

impl Shared {
    fn note_conflicts(&self, Outcome { conflicts, .. }: &Outcome) {
        let (Some(tenant), count) = (conflicts.first(), conflicts.len() as u64) else {
            return;
        };
        telemetry::count(telemetry::READINGS_CONFLICTING, count);
        let before = self.conflicts.fetch_add(count, Ordering::Relaxed);
        // A line whenever their number has doubled.
        if before.checked_ilog2() < (before + count).checked_ilog2() {
            tracing::warn!(
                %tenant,
                so_far = before + count,
                "a reading was repeated with other values or dimensions; to correct one, send a \
                 greater revision"
            );
        }
    }

    fn with_room<T>(&self, work: impl FnOnce(&Room<'_>) -> T) -> T {
        work(&Room {
            files: &self.files,
            take_number: &|| self.take_number(),
            bytes_max: self.options.meters_bytes_max() / 2,
        })
    }

    /// Answers a question if that takes few rows; otherwise leaves it to the caller.
    pub(super) fn answer(
        self: Arc<Self>,
        mut begun: Begun,
        version: Arc<Version>,
    ) -> Result<Scan<Metered>, StoreError> {
        version
            .frozen
            .iter()
            .for_each(|it| begun.add(&it.read().meters));
        if let Some(found) = begun.finish(&version.runs, &|rows| rows > SHORT_ROWS_MAX)? {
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
    arrived: Vec<Fact>,
    /// Those that changed something when they arrived. The others need no space on disk.
    kept: Spill,
}

impl IngestReadings {
    pub(super) fn push(
        &mut self,
        shared: &Shared,
        group: &GroupName,
        hashes: &[ItemHash],
    ) -> Result<(), StoreError> {
        for fact in facts_of(group, hashes) {
            self.arrived.push(fact);
            if self.arrived.len() >= ARRIVED_MAX {
                self.look_up(shared)?;
            }
        }
        Ok(())
    }

    fn look_up(&mut self, shared: &Shared) -> Result<(), StoreError> {
        let (mut staged, facts) = (StagedReadings::default(), std::mem::take(&mut self.arrived));
        shared
            .version()
            .stage_readings(&mut staged, facts, &|_, _| false)?;
        staged.facts().for_each(|fact| self.kept.memory.keep(fact));
        shared.with_room(|room| self.kept.make_room(room))
    }

    /// The rows that they add to the store as it is now.
    pub(super) fn changes(
        mut self,
        shared: &Shared,
        erased: &ErasedTenants,
    ) -> Result<Spill, StoreError> {
        self.look_up(shared)?;
        let (version, mut changes) = (shared.version(), Spill::default());
        for records in self.kept.into_records() {
            let (records, mut staged) = (records?, StagedReadings::default());
            let shown = records.iter().filter(|it| !erased.hides(&it.tenant));
            version.stage_readings(
                &mut staged,
                shown.flat_map(Record::facts).collect(),
                &|_, _| false,
            )?;
            staged.apply_to(&mut changes.memory);
            shared.with_room(|room| changes.make_room(room))?;
        }
        Ok(changes)
    }
}
