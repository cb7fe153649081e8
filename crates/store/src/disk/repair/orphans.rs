//! Orphans: sightings (event times), voids (id tombstones) and readings whose id key is missing.
//!
//! Invariant: it holds about as many keys as a memtable, however many the store has.
//!
//! Ids are looked up in sorted batches, so a batch reads a block once and not once for each key.

use std::sync::Arc;

use crate::disk::engine::ingest_keys::KeyBuffer;
use crate::disk::run::Run;
use crate::disk::run::lookup::Lookups;
use crate::disk::run::merge_iter::KEYS_AT_ONCE;
use crate::disk::{DiskOptions, DiskReader};
use crate::{Snapshot, StoreError, StoreReader};
use headcount_model::{GroupName, ItemHash, ReadingBatch, TenantItems};

/// The group of the ids that the keys of `group` refer to, if they refer to any.
pub(super) fn needed_by(group: &GroupName) -> Option<GroupName> {
    group.kind().needs_id().then(|| group.ids())
}

/// The ids that `readings` refer to, with one entry per reading.
pub(super) fn ids_of(readings: &ReadingBatch) -> impl Iterator<Item = TenantItems> {
    readings.series().map(|(tenant, rows)| TenantItems {
        tenant: GroupName::of_reading_ids(tenant),
        hashes: (readings.chunk().slots()[rows].iter().map(|slot| slot.hash)).collect(),
    })
}

/// A batch of ids that other keys refer to, with one entry per referring key.
#[derive(Default)]
pub(super) struct NeededIds(KeyBuffer);

impl NeededIds {
    pub(super) fn push(&mut self, ids: &GroupName, hashes: &[ItemHash]) {
        self.0.push(ids, hashes);
    }

    pub(super) fn is_full(&self, options: &DiskOptions) -> bool {
        self.0.weight() >= options.memtable_keys_max()
    }

    /// Empties the batch. Returns the ids that are neither in `runs` nor in memory.
    pub(super) fn take_missing(
        &mut self,
        runs: &[Arc<Run>],
        is_in_memory: impl Fn(&GroupName, &ItemHash) -> bool,
    ) -> Result<KeyBuffer, StoreError> {
        let mut batch = std::mem::take(&mut self.0);
        batch.keys.sort_unstable();
        let tenants = batch.asked();
        let mut lookups = Lookups::default();
        let mut missing = Vec::new();
        for needed in batch.keys.chunks(KEYS_AT_ONCE) {
            let mut absent = needed.to_vec();
            absent.dedup();
            absent.retain(|key| !is_in_memory(tenants[key.tenant().0 as usize].name, &key.hash()));
            lookups.remove_known(&tenants, &mut absent, runs.iter().map(|run| &**run))?;
            missing.extend(
                needed
                    .iter()
                    .filter(|key| absent.binary_search(key).is_ok()),
            );
        }
        batch.keys = missing;
        Ok(batch)
    }
}

/// Counts the keys of the last commit that lack their id. Orphans can make usage exceed a count.
///
/// # Errors
/// When the disk cannot be read.
pub fn count_orphans(reader: &DiskReader) -> Result<u64, StoreError> {
    let Snapshot {
        items, readings, ..
    } = reader.snapshot()?;
    // Ids sort after all other kinds.
    let groups = items.take_while(|read| !read.as_ref().is_ok_and(|group| group.tenant.is_ids()));
    // Take the version after the snapshot, so that it has all ids of the snapshot's commit.
    let version = reader.shared.version();
    let is_in_memory = |group: &GroupName, hash: &ItemHash| {
        let mut memtables = version.frozen.iter().chain([&version.memtable]);
        memtables.any(|memtable| memtable.read().contains(group, hash))
    };
    let count = |needed: &mut NeededIds| {
        let missing = needed.take_missing(&version.runs, is_in_memory);
        missing.map(|missing| missing.keys.len() as u64)
    };
    let mut needed = NeededIds::default();
    let mut orphans = 0;
    let mut need = |ids: &GroupName, hashes: &[ItemHash]| {
        needed.push(ids, hashes);
        if needed.is_full(&reader.shared.options) {
            orphans += count(&mut needed)?;
        }
        Ok::<_, StoreError>(())
    };
    for group in groups {
        let group = group?;
        needed_by(&group.tenant).map_or(Ok(()), |ids| need(&ids, &group.hashes))?;
    }
    for some in readings {
        ids_of(&some?).try_for_each(|ids| need(&ids.tenant, &ids.hashes))?;
    }
    Ok(orphans + count(&mut needed)?)
}
