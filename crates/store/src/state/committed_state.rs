//! The committed state: what is in memory of every commit, however many tenants and items there
//! are.
//!
//! Invariant: a committed state changes only by [`CommittedState::apply`] and
//! [`CommittedState::end_ingest`], one whole commit at a time, so totals and position that are read
//! together belong to the same commit. Epochs may become live or cold between commits.

use std::collections::BTreeSet;

use headcount_model::{
    Epoch, EpochKey, EpochPosition, GroupName, Partitioning, Position, Requirement,
};

use super::distinct::DistinctNames;
use super::recent_epochs::RecentEpochs;
use super::stored_position::EpochSpill;
use super::tenants::Tenants;
use crate::{StoreError, StoredPosition, WriteBatch};

/// Totals and position of one commit. Copies share most of it.
#[derive(Debug, Clone)]
pub struct CommittedState {
    partitioning: Partitioning,
    tenants: DistinctNames,
    items: u64,
    /// The keys that are not items. A checkpoint omits their number: the runs have it.
    pub(crate) sightings: u64,
    pub(crate) position: StoredPosition,
    /// The number of commits since the store was opened, and of those that were recovered then.
    commits: u64,
    recent: RecentEpochs,
    complete: bool,
}

impl CommittedState {
    /// Makes an empty committed state.
    #[must_use]
    pub fn new(partitioning: Partitioning) -> Self {
        let tenants = DistinctNames::default();
        Self::restored(partitioning, (tenants, 0), Position::default(), false)
    }

    /// Restores a stored committed state from its tenants and items, position and completeness.
    pub(crate) fn restored(
        partitioning: Partitioning,
        (tenants, items): (DistinctNames, u64),
        position: Position,
        complete: bool,
    ) -> Self {
        Self {
            partitioning,
            tenants,
            items,
            sightings: 0,
            position: position.into(),
            commits: 0,
            recent: RecentEpochs::default(),
            complete,
        }
    }

    /// Forgets which epochs changed in the incarnation that ends.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn begin_incarnation(&mut self) {
        (self.commits, self.recent) = (0, RecentEpochs::default());
    }

    /// The partitioning of the counts.
    #[must_use]
    pub fn partitioning(&self) -> Partitioning {
        self.partitioning
    }

    /// The number of tenants that have items: an estimate if there are more than 16,384, usually
    /// within 1 %.
    #[must_use]
    pub fn tenants(&self) -> u64 {
        self.tenants.count()
    }

    /// The names of which [`Self::tenants`] is the number.
    pub(crate) fn distinct_tenants(&self) -> &DistinctNames {
        &self.tenants
    }

    /// The number of counted items of all tenants.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.items
    }

    /// The number of sightings of all tenants.
    #[must_use]
    pub fn sightings(&self) -> u64 {
        self.sightings
    }

    /// The number of keys of all kinds.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.items + self.sightings
    }

    /// The applied batches.
    #[must_use]
    pub fn position(&self) -> &StoredPosition {
        &self.position
    }

    /// The number of commits so far, for [`Self::changed_since`]. It begins anew when the store is
    /// opened.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.commits
    }

    /// Returns what this state covers in the epochs that changed after this commit of the
    /// incarnation; after commit 0, these are all that changed in it. `None` if too many have
    /// changed to know which.
    #[must_use]
    pub fn changed_since(&self, commit: u64) -> Option<Requirement> {
        let changed = self.recent.since(commit)?;
        let mut covered = Requirement::default();
        for (partition, epoch) in changed {
            if let Some(part) = self.position.live.get(partition, epoch) {
                covered.add_all(partition, epoch, &part.sequences);
            }
        }
        Some(covered)
    }

    /// The epoch that changed last in this incarnation, with its part of the position.
    #[must_use]
    pub fn last_changed(&self) -> Option<(Epoch, EpochPosition)> {
        let (partition, epoch) = self.recent.last()?;
        let part = self.position.live.get(partition, epoch)?;
        Some((epoch, part.into_owned()))
    }

    /// Whether the store is complete: whether it has everything that it should have.
    #[must_use]
    pub fn complete(&self) -> bool {
        self.complete
    }

    /// Applies one commit, whose groups `tenants` has by now. None of its epochs may be cold.
    pub(crate) fn apply(&mut self, staged: &WriteBatch, tenants: &Tenants) {
        self.commits += 1;
        self.tenants.add(staged.tenants());
        let sightings = staged.added_sightings(tenants);
        self.items += staged.added().map(|(.., added)| added).sum::<u64>() - sightings;
        self.sightings += sightings;
        for &(id, checksum) in staged.records() {
            self.position.live.record(id, checksum);
            self.recent.note(self.commits, (id.partition, id.epoch));
        }
        if let Some(complete) = staged.complete() {
            self.complete = complete;
        }
    }

    /// Counts `items` ingested keys of a group.
    pub(crate) fn add_ingested(&mut self, tenant: &GroupName, items: u64) {
        self.tenants.add(std::slice::from_ref(tenant));
        match tenant.is_sightings() {
            true => self.sightings += items,
            false => self.items += items,
        }
    }

    /// Ends an ingest: the position becomes the union of both, and the state complete if `complete`
    /// is true.
    pub(crate) fn end_ingest(
        &mut self,
        position: &Position,
        complete: bool,
    ) -> Result<(), StoreError> {
        let changed = self.position.union_with(position)?;
        let changed: Vec<_> = changed
            .iter()
            .map(|(partition, epoch, _)| (partition, epoch))
            .collect();
        self.commits += 1;
        self.recent.note_all(self.commits, &changed);
        self.complete |= complete;
        Ok(())
    }

    /// The epochs with holes, and the `recent` ones that changed last.
    pub(crate) fn active_epochs(&self, recent: usize) -> Position {
        let recent: BTreeSet<EpochKey> = self.recent.last_first().take(recent).collect();
        let live = self.position.live();
        live.filtered(|key, part| recent.contains(&key) || !part.sequences.beyond().is_empty())
    }

    /// Frees the epochs that a new file has.
    pub(crate) fn note_spill(&mut self, spill: &EpochSpill) {
        self.position.note_spill(spill);
        self.recent.forget(|key| !self.position.is_live(key));
    }
}
