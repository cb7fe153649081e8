//! What runs hold of each kind of key, and of erased tenants.
//!
//! Invariant: every number is a difference of places, and costs a few blocks however large it is.

use std::sync::Arc;

use super::Run;
use super::counts::{LAST_HASH, LoadedBlock, TenantsIter};
use crate::StoreError;
use crate::state::key_totals::KeyTotals;
use headcount_model::{
    ErasedTenants, GroupKind, GroupName, ItemHash, Partitioning, Quarter, TenantName,
};

impl Run {
    /// The numbers of all its keys.
    pub(crate) fn totals(&self) -> Result<KeyTotals, StoreError> {
        let (least, mut loaded) = (TenantName::least(), LoadedBlock::default());
        let mut before = |name: &GroupName| {
            let place = self.place(name, &ItemHash([0; _]), &mut loaded);
            place.map(|place| place.before)
        };
        let voids_at = before(&least.voids())?;
        let sightings_at = before(&least.sightings(Quarter::FIRST))?;
        let ids_at = before(&least)?;
        Ok(KeyTotals {
            marks: voids_at,
            voids: sightings_at.saturating_sub(voids_at),
            sightings: ids_at.saturating_sub(sightings_at),
            ids: self.keys.saturating_sub(ids_at),
        })
    }

    /// The numbers of its keys that `erased` hides.
    pub(crate) fn hidden(&self, erased: &ErasedTenants) -> Result<KeyTotals, StoreError> {
        let mut hidden = KeyTotals::default();
        // Tenants ascend, so the next one is often in the same block of each kind.
        let [mut of_voids, mut of_sightings, mut of_ids] = Default::default();
        for tenant in erased.iter() {
            let voids = tenant.voids();
            let [first, last] = [Quarter::FIRST, Quarter::LAST].map(|it| tenant.sightings(it));
            hidden.voids += self.keys_between(&voids, &voids, &mut of_voids)?;
            hidden.sightings += self.keys_between(&first, &last, &mut of_sightings)?;
            hidden.ids += self.keys_between(tenant, tenant, &mut of_ids)?;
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

/// The tenants whose marks are in `runs`.
pub(crate) fn marked(runs: &[Arc<Run>]) -> Result<ErasedTenants, StoreError> {
    let has_marks = |run: &&Arc<Run>| run.first_kind() == GroupKind::Mark;
    let runs = Vec::from_iter(runs.iter().filter(has_marks).cloned());
    let mut groups = TenantsIter::new(Vec::new(), &runs, Partitioning::SINGLE, |_| false)?;
    let mut erased = ErasedTenants::default();
    while let Some(tenant) = groups.next()?.and_then(|(group, _)| group.erased()) {
        erased.insert(tenant);
    }
    Ok(erased)
}

/// The numbers of the keys of `runs` that `erased` hides.
pub(crate) fn hidden(runs: &[Arc<Run>], erased: &ErasedTenants) -> Result<KeyTotals, StoreError> {
    let mut totals = KeyTotals::default();
    for run in runs {
        totals += run.hidden(erased)?;
    }
    Ok(totals)
}

/// The numbers of the keys of `runs` that `erased` does not hide.
pub(crate) fn visible(runs: &[Arc<Run>], erased: &ErasedTenants) -> Result<KeyTotals, StoreError> {
    let mut totals = KeyTotals::default();
    for run in runs {
        totals += run.totals()?;
    }
    totals -= hidden(runs, erased)?;
    Ok(totals)
}
