//! Writes new runs with the missing id keys of a salvaged store's [orphans](super::orphans).
//!
//! Invariant: no id is written that a run or the journal has. Each new run has more than twice the
//! keys of the next, so they are few however much was lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::orphans::{NeededIds, ids_of, needed_by};
use crate::disk::DiskOptions;
use crate::disk::engine::ingest_keys::copy;
use crate::disk::memtable::sorting::sort_keys;
use crate::disk::meters::records::Records;
use crate::disk::run::Run;
use crate::disk::run::filters::Filters;
use crate::disk::run::merge_iter::{KeySource, MergeIter};
use crate::disk::run::writer::RunWriter;
use crate::fs::vfs::Files;
use crate::{CommittedState, StoreError};
use headcount_model::{ErasedTenants, GroupName, ItemHash, TenantItems};

/// A store that has no manifest yet.
pub(super) struct Unfinished<'a> {
    pub(super) files: &'a Arc<dyn Files>,
    pub(super) filters: &'a Filters,
    /// The keys of its journal, ascending.
    pub(super) journaled: &'a BTreeMap<GroupName, Vec<ItemHash>>,
    /// The ids of the readings in the journal.
    pub(super) journaled_readings: &'a [TenantItems],
    pub(super) runs: &'a mut Vec<Arc<Run>>,
    /// The totals of the runs.
    pub(super) committed: &'a mut CommittedState,
    pub(super) next_number: &'a mut u64,
}

impl Unfinished<'_> {
    /// Adds the missing ids that other keys refer to. Returns their number.
    pub(super) fn restore_ids(mut self, options: &DiskOptions) -> Result<u64, StoreError> {
        let copied = self.runs.len();
        let ids = self.committed.totals.ids;
        let mut erased = ErasedTenants::clone(self.committed.erased());
        erased.extend(self.journaled.keys().filter_map(GroupName::erased));
        let mut in_runs = MergeIter::new(self.runs.iter().cloned().map(KeySource::run).collect())?;
        let readings =
            Records::new(self.runs.clone(), Vec::new()).into_readings(self.committed.horizon());
        let journaled = self.journaled;
        let mut needed = NeededIds::default();
        let of_journal = self.journaled_readings;
        let mut need = |ids: Option<GroupName>, hashes: &[ItemHash]| {
            // A compaction may have dropped the ids of hidden keys.
            if let Some(ids) = ids.filter(|ids| !erased.hides(ids)) {
                needed.push(&ids, hashes);
            }
            if needed.is_full(options) {
                self.write_missing(&mut needed, copied)
            } else {
                Ok(())
            }
        };
        let mut hashes = Vec::new();
        // Ids sort after all other kinds.
        while let Some(group) = in_runs.next(&mut hashes)?.filter(|group| !group.is_ids()) {
            need(needed_by(group), &hashes)?;
        }
        for (group, hashes) in journaled.iter().filter(|(group, _)| !group.is_ids()) {
            need(needed_by(group), hashes)?;
        }
        for ids in of_journal {
            need(Some(ids.tenant.clone()), &ids.hashes)?;
        }
        for some in readings {
            ids_of(&some?).try_for_each(|ids| need(Some(ids.tenant), &ids.hashes))?;
        }
        self.write_missing(&mut needed, copied)?;
        Ok(self.committed.totals.ids - ids)
    }

    /// Writes the missing ids as a run, merged with smaller runs other than the first `copied`
    /// runs.
    fn write_missing(&mut self, needed: &mut NeededIds, copied: usize) -> Result<(), StoreError> {
        let missing = needed.take_missing(self.runs, |group, hash| {
            let ids = self.journaled.get(group);
            ids.is_some_and(|ids| ids.binary_search(hash).is_ok())
        })?;
        if missing.keys.is_empty() {
            return Ok(());
        }
        let ids = sort_keys(&missing.tenants, &missing.keys);
        for (group, hashes) in ids.groups() {
            self.committed.add_ingested(group, hashes.len() as u64);
        }
        let mut keys = ids.hashes.len() as u64;
        let mut sources = vec![KeySource::memory(ids)];
        while self.runs.len() > copied
            && let Some(run) = self.runs.pop_if(|run| run.keys <= 2 * keys)
        {
            keys += run.keys;
            run.retire();
            sources.push(KeySource::run(run));
        }
        let files = Arc::clone(self.files);
        let filter = self.filters.make(keys);
        let mut writer = RunWriter::create(files, *self.next_number, filter)?;
        *self.next_number += 1;
        copy(&mut MergeIter::new(sources)?, &mut writer)?;
        self.runs.push(Arc::new(writer.finish()?));
        Ok(())
    }
}
