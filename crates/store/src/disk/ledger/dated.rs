//! Proves that all ids of a tenant have a first-seen time, so that events of returning users need
//! no ledger lookup.
//!
//! Invariant: a proof covers the ids in the runs that it was computed from. Newer ids stay in a
//! memtable until the set of runs changes, which invalidates all proofs.
//!
//! A tenant's totals (new ids per quarter-hour) sum to the number of its ids with a time. If the
//! sum equals the tenant's count, every id is voided or was first seen by the last total's
//! quarter-hour, so its events from then on cannot change the ledger. Summing costs as much as many
//! lookups, so it is deferred until the tenant has needed that many.

use std::sync::Arc;

use hashbrown::HashMap;

use super::lookup::LedgerLookup;
use crate::StoreError;
use crate::disk::memtable::Memtable;
use crate::disk::run::Run;
use crate::disk::run::counts::LoadedBlock;
use crate::disk::run::row::RunRow;
use crate::disk::run::row_reader::RowReader;
use crate::state::earliest::Earliest;
use headcount_model::{CheckedTenant, GroupName, Quarter};

/// The maximum number of tracked tenants. Busy tenants appear early; the rest would gain little.
const TENANTS_MAX: usize = 4_096;
/// About how many look-ups take as long as adding up a block of totals.
const LOOKUPS_PER_BLOCK: u64 = 16;

#[derive(Clone, Copy)]
enum Proof {
    /// The proof is attempted after this many more lookups.
    After(u64),
    /// An upper bound on the ids' earliest times: [`Earliest::NONE`] if some id has no time.
    Latest(Earliest),
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct DatedTenants {
    runs: Vec<u64>,
    proofs: HashMap<GroupName, Proof>,
}

impl DatedTenants {
    /// Forgets all proofs unless they were made with these runs.
    pub(crate) fn follow(&mut self, runs: &[Arc<Run>]) {
        let numbers = || runs.iter().map(|run| run.number);
        if !numbers().eq(self.runs.iter().copied()) {
            self.runs = numbers().collect();
            self.proofs.clear();
        }
    }

    /// Sets `stored` for each id whose new time cannot be its earliest, so that it is not looked
    /// up. All `ids` must already be in the store.
    pub(crate) fn skip_redundant_lookups(
        &mut self,
        tenant: CheckedTenant<'_>,
        ids: &mut [LedgerLookup<'_>],
        memtables: &[&Memtable],
        runs: &[Arc<Run>],
    ) -> Result<(), StoreError> {
        if ids.is_empty() {
            return Ok(());
        }
        let latest = self.latest(tenant, ids.len(), memtables, runs)?;
        let group = GroupName::from(tenant);
        for id in ids.iter_mut().filter(|id| latest <= id.incoming) {
            if !memtables
                .iter()
                .any(|memtable| memtable.contains(&group, &id.hash))
            {
                id.stored = latest;
            }
        }
        Ok(())
    }

    /// An upper bound on the earliest times of the tenant's ids in `runs`. `ids` is the number of
    /// pending lookups, which count towards attempting the proof.
    fn latest(
        &mut self,
        tenant: CheckedTenant<'_>,
        ids: usize,
        memtables: &[&Memtable],
        runs: &[Arc<Run>],
    ) -> Result<Earliest, StoreError> {
        if self.proofs.len() < TENANTS_MAX && !self.proofs.contains_key(tenant.as_str()) {
            let blocks = runs.iter().map(|run| blocks_of_totals(run, tenant));
            let proof = Proof::After(LOOKUPS_PER_BLOCK * blocks.sum::<u64>());
            self.proofs.insert(tenant.into(), proof);
        }
        let Some(proof) = self.proofs.get_mut(tenant.as_str()) else {
            return Ok(Earliest::NONE);
        };
        if let Proof::After(left) = *proof {
            *proof = match left.checked_sub(ids as u64) {
                Some(left) => Proof::After(left),
                None => Proof::Latest(prove(tenant, memtables, runs)?),
            };
        }
        Ok(match *proof {
            Proof::After(_) => Earliest::NONE,
            Proof::Latest(latest) => latest,
        })
    }
}

fn key_of_total(tenant: CheckedTenant<'_>, quarter: Quarter) -> Vec<u8> {
    let mut key = Vec::new();
    RunRow::Total(quarter, 0).put_key(tenant.as_str().as_bytes(), &mut key);
    key
}

fn blocks_of_totals(run: &Run, tenant: CheckedTenant<'_>) -> u64 {
    let block = |quarter| run.rows.block_of(&key_of_total(tenant, quarter));
    block(Quarter::LAST) - block(Quarter::FIRST) + 1
}

/// Computes the bound for `Proof::Latest`. Totals and counts are compared over all memtables and
/// runs together, because the run written when the ledger is first built also covers memtable keys.
fn prove(
    tenant: CheckedTenant<'_>,
    memtables: &[&Memtable],
    runs: &[Arc<Run>],
) -> Result<Earliest, StoreError> {
    let mut dated = 0_u64;
    let mut latest = Earliest::VOID;
    let mut add = |quarter, ids| {
        dated = dated.wrapping_add_signed(ids);
        latest = latest.max(Earliest::at(quarter));
    };
    for memtable in memtables {
        let all = Quarter::FIRST..Quarter::LAST;
        let totals = memtable.ledger.totals(tenant.as_str(), all);
        totals.for_each(|(quarter, ids)| add(quarter, ids));
    }
    for run in runs.iter().filter(|run| run.has_rows()) {
        let mut reader = RowReader::new(run, 1);
        reader.seek(&key_of_total(tenant, Quarter::FIRST))?;
        while let Some((of, RunRow::Total(quarter, ids))) = reader.row()?
            && of == tenant.as_str().as_bytes()
        {
            add(quarter, ids);
            reader.advance()?;
        }
    }
    let keys = |group: GroupName| {
        let mut loaded = LoadedBlock::default();
        let in_memory = memtables.iter().map(|memtable| Ok(memtable.count(&group)));
        let in_runs = runs.iter();
        let in_runs = in_runs.map(|run| run.keys_between(&group, &group, &mut loaded));
        in_memory.chain(in_runs).sum::<Result<u64, StoreError>>()
    };
    let counted = keys(tenant.into())?.wrapping_sub(keys(GroupName::of_voids(tenant))?);
    Ok(if counted == dated {
        latest
    } else {
        Earliest::NONE
    })
}
