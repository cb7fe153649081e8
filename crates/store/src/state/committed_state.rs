//! The committed state: what is in memory of every commit, however many tenants and items there
//! are.
//!
//! Invariant: a committed state changes only by a whole commit, ingest or reopening, so totals and
//! position that are read together belong to the same commit.

use std::borrow::Cow;
use std::sync::Arc;

use headcount_model::{ErasedTenants, GroupName, Horizon};
use headcount_replication::{Epoch, EpochPosition, Position, Requirement};

use super::distinct::DistinctNames;
use super::key_totals::KeyTotals;
use super::recent_epochs::RecentEpochs;
use super::tenants::TenantTable;
use crate::WriteBatch;

/// Totals and position of one commit. Copies share most of it.
#[derive(Debug, Clone)]
pub struct CommittedState {
    tenants: DistinctNames,
    /// Key totals. They exclude hidden keys, so that no compaction changes them. A checkpoint
    /// stores only the number of ids; the other totals are read from the runs.
    pub(crate) totals: KeyTotals,
    pub(crate) erased: Arc<ErasedTenants>,
    /// The greatest horizon among the keys.
    pub(crate) horizon: Horizon,
    /// Whether any reading may be provisional. Stored in the manifest, not in a checkpoint.
    pub(crate) has_provisional: bool,
    /// How often names were reopened since the store was opened. Only a reopening lets a removed
    /// key be inserted again.
    pub(crate) reopenings: u64,
    pub(crate) position: Position,
    /// The number of commits since the store was opened, and of those that were recovered then.
    commits: u64,
    recent: RecentEpochs,
    complete: bool,
}

impl Default for CommittedState {
    fn default() -> Self {
        Self::restored(DistinctNames::default(), 0, Position::default(), false)
    }
}

impl CommittedState {
    /// Restores a stored committed state from its tenants and items, position and completeness.
    pub(crate) fn restored(
        tenants: DistinctNames,
        items: u64,
        position: Position,
        complete: bool,
    ) -> Self {
        Self {
            tenants,
            totals: KeyTotals::of_ids(items),
            erased: Arc::default(),
            horizon: Horizon::NONE,
            has_provisional: false,
            reopenings: 0,
            position,
            commits: 0,
            recent: RecentEpochs::default(),
            complete,
        }
    }

    /// Forgets which epochs changed in the incarnation that ends.
    #[cfg(any(test, feature = "test-util"))]
    #[cfg(test)]
    pub(crate) fn begin_incarnation(&mut self) {
        (self.commits, self.recent) = (0, RecentEpochs::default());
    }

    /// The number of tenants that are not erased: an estimate if there are more than 16,384,
    /// usually within 1 %.
    pub fn tenants(&self) -> u64 {
        self.tenants
            .count()
            .saturating_sub(self.erased.len() as u64)
    }

    /// The names that [`Self::tenants`] counts. A checkpoint omits erased tenants, because a
    /// reopening writes no new checkpoint.
    pub(crate) fn distinct_tenants(&self) -> DistinctNames {
        let mut tenants = self.tenants.clone();
        tenants.remove(&self.erased);
        tenants
    }

    /// Adds the tenants whose marks are in the runs to the state of a checkpoint.
    pub(crate) fn restore_erased(&mut self, erased: ErasedTenants) {
        self.tenants
            .add(&Vec::from_iter(erased.iter().cloned().map(Into::into)));
        self.erased = Arc::new(erased);
    }

    /// The number of counted items of all tenants.
    pub fn items(&self) -> u64 {
        self.totals.ids.saturating_sub(self.totals.voids)
    }

    /// The number of voided ids of all tenants.
    pub fn voids(&self) -> u64 {
        self.totals.voids
    }

    /// The erased tenants. Their keys are in no total, except for their marks.
    pub fn erased(&self) -> &Arc<ErasedTenants> {
        &self.erased
    }

    /// The instant before which readings have expired.
    pub fn horizon(&self) -> Horizon {
        self.horizon
    }

    /// The number of sightings of all tenants.
    pub fn sightings(&self) -> u64 {
        self.totals.sightings
    }

    /// The number of ids of the readings of all tenants, voided or not.
    pub fn reading_ids(&self) -> u64 {
        self.totals.reading_ids
    }

    /// Whether any reading may be [provisional](headcount_model::ReadingBatch::has_provisional).
    pub fn has_provisional(&self) -> bool {
        self.has_provisional
    }

    /// The number of keys of all kinds.
    pub fn keys(&self) -> u64 {
        self.totals.all()
    }

    /// The applied batches.
    pub fn position(&self) -> &Position {
        &self.position
    }

    /// The number of commits so far, for [`Self::changed_since`]. It begins anew when the store is
    /// opened.
    pub fn commits(&self) -> u64 {
        self.commits
    }

    /// Returns what this state covers in the epochs that changed after this commit of the
    /// incarnation; after commit 0, these are all that changed in it. `None` if too many have
    /// changed to know which.
    pub fn changed_since(&self, commit: u64) -> Option<Requirement> {
        let changed = self.recent.since(commit)?;
        let mut covered = Requirement::default();
        for epoch in changed {
            if let Some(part) = self.position.get(epoch) {
                covered.add_all(epoch, &part.sequences);
            }
        }
        Some(covered)
    }

    /// The epoch that changed last in this incarnation, with its part of the position.
    pub fn last_changed(&self) -> Option<(Epoch, EpochPosition)> {
        let epoch = self.recent.last()?;
        let part = self.position.get(epoch)?;
        Some((epoch, part.into_owned()))
    }

    /// Whether the store is complete: whether it has everything that it should have.
    pub fn complete(&self) -> bool {
        self.complete
    }

    /// Applies one commit, whose groups must already be in `tenants`. The caller subtracts the
    /// keys hidden by new erasure marks from the totals.
    pub(crate) fn apply(&mut self, staged: &WriteBatch, tenants: &TenantTable) {
        self.commits += 1;
        self.tenants.add(staged.tenants());
        self.totals += staged.added_totals(tenants);
        self.has_provisional = self.has_provisional || staged.has_provisional();
        self.horizon = self.horizon.max(staged.horizon());
        if !staged.erased().is_empty() {
            Arc::make_mut(&mut self.erased).extend(staged.erased().iter().cloned());
        }
        for &(id, checksum) in staged.records() {
            self.position.record(id, checksum);
            self.recent.note(self.commits, id.epoch);
        }
        if let Some(complete) = staged.complete() {
            self.complete = complete;
        }
    }

    /// Counts `items` ingested keys of a group.
    pub(crate) fn add_ingested(&mut self, group: &GroupName, items: u64) {
        self.tenants.add(std::slice::from_ref(group));
        self.totals += KeyTotals::of([(group, items)]);
        self.horizon = self.horizon.max(group.horizon().unwrap_or_default());
        if let Some(group) = group.erased() {
            Arc::make_mut(&mut self.erased).insert(group);
        }
    }

    /// Forgets erased tenants that are fully purged. `marks` is the number of their mark keys.
    pub(crate) fn reopen(&mut self, tenants: &ErasedTenants, marks: u64) {
        for tenant in tenants.iter() {
            Arc::make_mut(&mut self.erased).remove(tenant);
        }
        self.tenants.remove(tenants);
        self.totals.marks = self.totals.marks.saturating_sub(marks);
        self.reopenings += 1;
    }

    /// Ends an ingest: the position becomes the union of both, and the state complete if `complete`
    /// is true.
    pub(crate) fn end_ingest(&mut self, position: &Position, complete: bool) {
        let is_new = |(epoch, theirs): &(Epoch, Cow<'_, EpochPosition>)| {
            let ours = self.position.get(*epoch);
            !ours.is_some_and(|ours| ours.sequences.includes(&theirs.sequences))
        };
        let changed = Vec::from_iter(position.iter().filter(is_new).map(|(epoch, _)| epoch));
        self.position.union_with(position);
        self.commits += 1;
        self.recent.note_all(self.commits, &changed);
        self.complete |= complete;
    }
}
