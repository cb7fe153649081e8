//! Proves that all ids of a tenant have a time, so that returning users need no look-up.
//!
//! Invariant: a proof holds for the ids in the runs that it was made with. Later ids are in a
//! memtable until the runs change, and that ends all proofs.
//!
//! A tenant's totals add up to its ids with a time. If those are all that count, each id is void or
//! no later than the last total, and an event from then on changes nothing in the ledger. Adding up
//! takes as long as many look-ups, so it waits until a tenant has needed these.

use std::sync::Arc;

use hashbrown::HashMap;

use super::lookup::LedgerLookup;
use crate::StoreError;
use crate::disk::memtable::Memtable;
use crate::disk::run::Run;
use crate::disk::run::counts::LoadedBlock;
use crate::disk::run::row::Row;
use crate::disk::run::row_reader::RowReader;
use crate::state::earliest::Earliest;
use headcount_model::{CheckedTenant, GroupName, Quarter};

/// The most tenants that are tracked. Busy ones come early, and others would gain little.
const TENANTS_MAX: usize = 4_096;
/// About how many look-ups take as long as adding up a block of totals.
const LOOKUPS_PER_BLOCK: u64 = 16;

#[derive(Clone, Copy)]
enum Proof {
    /// It is tried after so many further ids.
    After(u64),
    /// No id has a greater value: [`Earliest::NONE`] if one has no time.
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

    /// Sets `stored` for those `ids` whose new time cannot be their earliest, so that they are not
    /// looked up. All of them are in the store already.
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
            if !memtables.iter().any(|it| it.contains(&group, &id.hash)) {
                id.stored = latest;
            }
        }
        Ok(())
    }

    /// A value that no id of a tenant in `runs` exceeds, before so many of them are looked up.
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
    Row::Total(quarter, 0).put_key(tenant.as_str().as_bytes(), &mut key);
    key
}

fn blocks_of_totals(run: &Run, tenant: CheckedTenant<'_>) -> u64 {
    let block = |quarter| run.rows.block_of(&key_of_total(tenant, quarter));
    block(Quarter::LAST) - block(Quarter::FIRST) + 1
}

/// It compares all memtables and runs together: the run of a first derivation has the rows of a
/// memtable too.
fn prove(
    tenant: CheckedTenant<'_>,
    memtables: &[&Memtable],
    runs: &[Arc<Run>],
) -> Result<Earliest, StoreError> {
    let (mut dated, mut latest) = (0_u64, Earliest::VOID);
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
        while let Some((of, Row::Total(quarter, ids))) = reader.row()?
            && of == tenant.as_str().as_bytes()
        {
            add(quarter, ids);
            reader.advance()?;
        }
    }
    let keys = |group: GroupName| {
        let mut loaded = LoadedBlock::default();
        let in_memory = memtables.iter().map(|it| Ok(it.count(&group)));
        let in_runs = runs.iter();
        let in_runs = in_runs.map(|run| run.keys_between(&group, &group, &mut loaded));
        in_memory.chain(in_runs).sum::<Result<u64, StoreError>>()
    };
    let counted = keys(tenant.into())?.wrapping_sub(keys(GroupName::of_voids(tenant))?);
    Ok(match counted == dated {
        true => latest,
        false => Earliest::NONE,
    })
}
