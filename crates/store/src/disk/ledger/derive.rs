//! Derives ledger rows (earliest times of ids, and new ids per quarter-hour) from keys in bulk: for
//! an ingest, or for a store that has no ledger.
//!
//! Invariant: a key that is already stored changes nothing, so it does not matter which keys are
//! new. Memory depends only on the number of quarter-hours of one tenant.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::lookup::{LedgerLookup, find};
use crate::StoreError;
use crate::disk::run::Run;
use crate::disk::run::block::number;
use crate::disk::run::merge_iter::{KeySource, MergeIter};
use crate::disk::run::row::RunRow;
use crate::disk::run::writer::RunWriter;
use crate::disk::sorter::{HashSorter, NumberedHash};
use crate::state::earliest::Earliest;
use headcount_model::{ErasedTenants, GroupKind, GroupName, ItemHash, TenantName};

/// All hashes, as [numbers](number).
pub(crate) const ALL_HASHES: Range<u128> = 0..1 << 96;

/// Keys from which rows are derived.
pub(crate) struct LedgerKeys<'f> {
    /// Opens the key sources. Called twice, because voids and sightings are read side by side.
    pub(crate) sources: &'f dyn Fn() -> Vec<KeySource>,
    pub(crate) erased: &'f ErasedTenants,
    /// Gets the number of keys that were read since its last call.
    pub(crate) progress: &'f dyn Fn(usize),
}

/// A cursor over the keys of one kind, in key order.
struct OfKind {
    kind: GroupKind,
    merged: MergeIter,
    group: Option<GroupName>,
    hashes: Vec<ItemHash>,
}

impl OfKind {
    fn new(kind: GroupKind, sources: Vec<KeySource>) -> Result<Self, StoreError> {
        let merged = MergeIter::union(sources)?;
        let group = None;
        let hashes = Vec::new();
        let mut keys = Self {
            kind,
            merged,
            group,
            hashes,
        };
        keys.advance()?;
        Ok(keys)
    }

    fn advance(&mut self) -> Result<(), StoreError> {
        loop {
            let group = self.merged.next(&mut self.hashes)?;
            if group.is_none_or(|group| group.kind() >= self.kind) {
                self.group = group.filter(|group| group.kind() == self.kind).cloned();
                return Ok(());
            }
        }
    }

    fn tenant(&self) -> Option<TenantName> {
        self.group.as_ref().map(|group| group.tenant().into())
    }
}

impl LedgerKeys<'_> {
    /// Passes the ids in `slice` to `take` in batches, ascending by tenant and hash. Each id is
    /// tagged with the minimum `Earliest` of its voids and sightings.
    pub(crate) fn each_id(
        &self,
        slice: &Range<u128>,
        sorter: &mut HashSorter,
        mut take: impl FnMut(&TenantName, &[NumberedHash]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let voids = OfKind::new(GroupKind::Voids, (self.sources)())?;
        let mut kinds = [voids, OfKind::new(GroupKind::Sightings, (self.sources)())?];
        while let Some(tenant) = kinds.iter().filter_map(OfKind::tenant).min() {
            let is_erased = self.erased.contains(tenant.as_str());
            for keys in &mut kinds {
                let is_own = |group: &&GroupName| group.tenant().as_str() == tenant.as_str();
                while let Some(fact) = keys.group.as_ref().filter(is_own).and_then(Earliest::of) {
                    let wanted = |hash: &ItemHash| !is_erased && slice.contains(&number(*hash));
                    sorter.push(keys.hashes.iter().copied().filter(wanted), fact.0)?;
                    (self.progress)(keys.hashes.len());
                    keys.advance()?;
                }
            }
            let mut last = None;
            let mut least = Vec::new();
            sorter.drain(|records| {
                least.clear();
                least.extend(
                    records
                        .iter()
                        .filter(|record| last.replace(record.hash()) != Some(record.hash())),
                );
                take(&tenant, &least).map(|()| true)
            })?;
        }
        Ok(())
    }

    /// Appends to `output` the ledger rows that these keys add to the ledger in `runs`.
    pub(crate) fn write_rows(
        &self,
        runs: &[Arc<Run>],
        sorter: &mut HashSorter,
        output: &mut RunWriter,
    ) -> Result<(), StoreError> {
        let mut present = TenantName::least();
        let mut totals = BTreeMap::new();
        let end_tenant = |tenant: &TenantName, totals: BTreeMap<_, _>, output: &mut RunWriter| {
            let mut rows = totals.into_iter().map(|(at, ids)| RunRow::Total(at, ids));
            rows.try_for_each(|row| output.push_row(tenant.as_str().as_bytes(), row))
        };
        self.each_id(&ALL_HASHES, sorter, |tenant, ids| {
            if present != *tenant {
                end_tenant(&present, std::mem::take(&mut totals), output)?;
                present = tenant.clone();
            }
            let mut ids = Vec::from_iter(ids.iter().map(|id| LedgerLookup {
                tenant: tenant.as_str(),
                hash: id.hash(),
                incoming: Earliest(id.tag()),
                stored: Earliest::NONE,
            }));
            find(runs, &mut ids)?;
            for id in ids {
                let add = |quarter, ids| *totals.entry(quarter).or_default() += ids;
                if id.stored.yields_to(id.incoming, add) {
                    output.push_row(id.tenant.as_bytes(), RunRow::Id(id.hash, id.incoming))?;
                }
            }
            Ok(())
        })?;
        end_tenant(&present, totals, output)
    }
}
