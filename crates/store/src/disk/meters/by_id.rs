//! Answers look-ups of readings by their ids.
//!
//! Invariant: an answer has no expired amount, and about [`BY_ID_BYTES_MAX`] of versions unless it
//! is about a single id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::lookup::RecordLookup;
use crate::StoreError;
use crate::disk::chunk::record::ReadingRecord;
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::run::Run;
use headcount_model::{
    BY_ID_BYTES_MAX, ErasedTenants, Horizon, ItemHash, MeterAnswer, TenantName, Versions,
};

/// A tenant, with its place among the tenants of the question.
type PlacedTenant<'t> = (usize, &'t TenantName);

/// The look-ups of one question. They are cheapest if the tenants ascend.
pub(super) struct IdLookUps<'r> {
    in_runs: RecordLookup<'r>,
    has_runs: bool,
    in_memory: &'r BTreeMap<(usize, ItemHash), StoredRecord>,
    horizon: Horizon,
    /// The size of the versions so far.
    bytes: usize,
}

impl<'r> IdLookUps<'r> {
    pub(super) fn new(
        runs: &'r [Arc<Run>],
        in_memory: &'r BTreeMap<(usize, ItemHash), StoredRecord>,
        horizon: Horizon,
    ) -> Self {
        Self {
            in_runs: RecordLookup::new(runs),
            has_runs: !runs.is_empty(),
            in_memory,
            horizon,
            bytes: 0,
        }
    }

    /// Sets the versions of a single id, whatever their size.
    pub(super) fn add_whole(
        &mut self,
        tenant: &TenantName,
        hash: ItemHash,
        to: &mut MeterAnswer,
    ) -> Result<(), StoreError> {
        let record = self.record((0, tenant), hash)?.into_whole();
        to.versions = self.set_expired_aside(hash, &record, to);
        Ok(())
    }

    /// Adds those of a tenant's `ids` that the store has.
    pub(super) fn add(
        &mut self,
        tenant: PlacedTenant<'_>,
        ids: &BTreeSet<ItemHash>,
        to: &mut MeterAnswer,
    ) -> Result<(), StoreError> {
        for &hash in ids {
            if !self.has_runs && !self.in_memory.contains_key(&(tenant.0, hash)) {
                continue;
            }
            let stored = self.record(tenant, hash)?;
            if !stored.is_empty() {
                let fitting = (self.bytes < BY_ID_BYTES_MAX).then(|| stored.into_whole());
                self.bytes += fitting.as_ref().map_or(0, ReadingRecord::bytes);
                let versions = fitting.map(|record| self.set_expired_aside(hash, &record, to));
                to.by_id.insert(hash, versions);
            }
        }
        Ok(())
    }

    /// The answer of each tenant that has any of its ids.
    pub(super) fn each(
        &mut self,
        asked: &BTreeMap<TenantName, BTreeSet<ItemHash>>,
        erased: &ErasedTenants,
    ) -> Result<BTreeMap<TenantName, MeterAnswer>, StoreError> {
        let mut all = BTreeMap::new();
        for (place, (tenant, ids)) in asked.iter().enumerate() {
            let mut found = MeterAnswer::default();
            if !erased.hides(tenant) {
                self.add((place, tenant), ids, &mut found)?;
            }
            all.extend((!found.by_id.is_empty()).then(|| (tenant.clone(), found)));
        }
        Ok(all)
    }

    fn record(
        &mut self,
        (place, tenant): PlacedTenant<'_>,
        hash: ItemHash,
    ) -> Result<StoredRecord, StoreError> {
        let mut record = self.in_runs.find(&[], tenant, hash)?;
        if let Some(recent) = self.in_memory.get(&(place, hash)) {
            record.absorb(recent);
        }
        Ok(record)
    }

    /// Adds a record's expired meters to the answer, and returns its other versions.
    fn set_expired_aside(
        &self,
        hash: ItemHash,
        record: &ReadingRecord,
        to: &mut MeterAnswer,
    ) -> Versions {
        let (versions, expired) = record.versions.split_expired(self.horizon);
        (to.expired).extend((!expired.is_empty()).then_some((hash, expired)));
        versions
    }
}
