//! Counts the keys of runs by kind: in total, and for erased tenants.
//!
//! Invariant: every count, however large, is a difference of key ranks and costs a few block reads.

use std::sync::Arc;

use super::Run;
use super::counts::{LAST_HASH, LoadedBlock, TenantsIter};
use crate::StoreError;
use crate::state::key_totals::KeyTotals;
use headcount_model::{ErasedTenants, GroupKind, GroupName, ItemHash, TenantName};

impl Run {
    /// The run's key counts by kind.
    pub(crate) fn totals(&self) -> Result<KeyTotals, StoreError> {
        let least = TenantName::least();
        let mut loaded = LoadedBlock::default();
        let mut totals = KeyTotals::default();
        let mut start = 0;
        for (at, &kind) in GroupKind::ALL.iter().enumerate() {
            let end = match GroupKind::ALL.get(at + 1) {
                Some(next) => {
                    let [first, _] = next.groups_of(least.tenant());
                    self.place(&first, &ItemHash([0; _]), &mut loaded)?.before
                }
                None => self.keys,
            };
            *totals.of_kind(kind) += end.saturating_sub(start);
            start = end;
        }
        Ok(totals)
    }

    /// The counts by kind of the run's keys that `erased` hides.
    pub(crate) fn hidden(&self, erased: &ErasedTenants) -> Result<KeyTotals, StoreError> {
        let mut hidden = KeyTotals::default();
        for &kind in GroupKind::ALL
            .iter()
            .filter(|kind| **kind > GroupKind::Mark)
        {
            // Tenants ascend, so the next one is often in the same block.
            let mut loaded = LoadedBlock::default();
            for tenant in erased.iter() {
                let [first, last] = kind.groups_of(tenant.tenant());
                *hidden.of_kind(kind) += self.keys_between(&first, &last, &mut loaded)?;
            }
        }
        Ok(hidden)
    }

    /// The number of keys in the groups from `first` to `last`, both included.
    pub(crate) fn keys_between(
        &self,
        first: &GroupName,
        last: &GroupName,
        loaded: &mut LoadedBlock,
    ) -> Result<u64, StoreError> {
        let start = self.place(first, &ItemHash([0; _]), loaded)?;
        let end = self.place(last, &LAST_HASH, loaded)?;
        Ok((end.before + u64::from(end.is_there)).saturating_sub(start.before))
    }
}

/// The tenants whose marks (erasure tombstones) are in `runs`.
pub(crate) fn marked(runs: &[Arc<Run>]) -> Result<ErasedTenants, StoreError> {
    let has_marks = |run: &&Arc<Run>| run.first_kind() <= GroupKind::Mark;
    let runs = Vec::from_iter(runs.iter().filter(has_marks).cloned());
    let is_horizon = |name: &str| GroupKind::try_of(name) == Some(GroupKind::Horizon);
    let mut groups = TenantsIter::new(Vec::new(), &runs, is_horizon)?;
    let mut erased = ErasedTenants::default();
    while let Some(tenant) = groups.next()?.and_then(|(group, _)| group.erased()) {
        erased.insert(tenant);
    }
    Ok(erased)
}

/// The counts by kind of the keys in `runs` that `erased` hides.
pub(crate) fn hidden(runs: &[Arc<Run>], erased: &ErasedTenants) -> Result<KeyTotals, StoreError> {
    let mut totals = KeyTotals::default();
    for run in runs {
        totals += run.hidden(erased)?;
    }
    Ok(totals)
}

/// The counts by kind of the keys in `runs` that `erased` does not hide.
pub(crate) fn visible(runs: &[Arc<Run>], erased: &ErasedTenants) -> Result<KeyTotals, StoreError> {
    let mut totals = KeyTotals::default();
    for run in runs {
        totals += run.totals()?;
    }
    totals -= hidden(runs, erased)?;
    Ok(totals)
}
