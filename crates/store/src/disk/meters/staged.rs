//! Finds which readings change their records, and what that changes in meters.
//!
//! Invariant: a change is decided against all versions of its id: the search ends early only if no
//! reading of the id changes anything. Flushes and compactions keep the union of all places, so a
//! change stays right until it is committed.
//!
//! No place that is older than the key of an id has its record. So a new id is not looked up.

use std::sync::Arc;

use hashbrown::HashMap;

use crate::StoreError;
use crate::disk::memtable::Memtable;
use crate::disk::memtable::meters::{Fact, Logged, Meters};
use crate::disk::run::Run;
use crate::disk::run::filter::Fingerprint;
use crate::disk::run::meter_row::{add_versions, put_record_key};
use crate::disk::run::row_reader::RowReader;
use crate::util::hash::{STORED_SEEDS, name_hash};
use headcount_model::{GroupName, ItemHash, TenantName, Versions};

/// Where the records of a store are.
pub(crate) struct Places<'p> {
    /// Whether the key of an id is staged.
    pub(crate) is_new: &'p dyn Fn(&GroupName, &ItemHash) -> bool,
    /// The newest first.
    pub(crate) memtables: &'p [&'p Memtable],
    pub(crate) runs: &'p [Arc<Run>],
}

/// The readings of a group.
pub(crate) fn facts_of<'g>(
    group: &'g GroupName,
    hashes: &'g [ItemHash],
) -> impl Iterator<Item = Fact> + 'g {
    group.version().into_iter().flat_map(move |version| {
        let tenant = TenantName::from(group.tenant());
        hashes.iter().map(move |hash| Fact {
            tenant: tenant.clone(),
            hash: *hash,
            version: version.clone(),
        })
    })
}

/// Readings that change something.
#[derive(Default)]
pub(crate) struct StagedReadings {
    changes: Vec<Fact>,
    /// What they add to meters and take off them.
    shares: Vec<(TenantName, Logged)>,
    /// All versions of their ids, with them.
    known: HashMap<(TenantName, ItemHash), Versions>,
}

/// What became of some readings.
#[derive(Default)]
pub(crate) struct Outcome {
    /// The number of those that change something.
    pub(crate) changes: u64,
    /// The tenant of each that contradicts a known version.
    pub(crate) conflicts: Vec<TenantName>,
}

impl StagedReadings {
    /// Stages those of `facts` that change something.
    pub(crate) fn add(
        &mut self,
        mut facts: Vec<Fact>,
        places: &Places<'_>,
    ) -> Result<Outcome, StoreError> {
        // In this order, an id is looked up once, and a block is read once.
        facts.sort_by(|one, other| one.id().cmp(&other.id()));
        let ids = Vec::from_iter(facts.chunk_by(|one, next| one.id() == next.id()));
        let mut outcome = Outcome::default();
        for (facts, found) in ids.iter().zip(places.find(&ids)?) {
            let id = (facts[0].tenant.clone(), facts[0].hash);
            let staged = self.known.remove(&id);
            let mut is_changed = staged.is_some();
            let mut known = staged.unwrap_or(found);
            for fact in *facts {
                is_changed |= self.change(&mut known, fact, &mut outcome);
            }
            if is_changed {
                self.known.insert(id, known);
            }
        }
        Ok(outcome)
    }

    /// Stages a fact if it changes what is `known` of its id. Returns whether it does.
    fn change(&mut self, known: &mut Versions, fact: &Fact, outcome: &mut Outcome) -> bool {
        if known.is_contradicted_by(&fact.version) {
            outcome.conflicts.push(fact.tenant.clone());
        }
        let is_change = known.yields_to(&fact.version);
        if is_change {
            outcome.changes += 1;
            self.changes.push(fact.clone());
            known.add(&fact.version, |meter, it, sign| {
                let share = Logged::new(meter, it, sign);
                self.shares.push((fact.tenant.clone(), share));
            });
        }
        is_change
    }

    pub(crate) fn facts(&self) -> impl ExactSizeIterator<Item = &Fact> {
        self.changes.iter()
    }

    pub(crate) fn apply_to(self, meters: &mut Meters) {
        self.changes.iter().for_each(|fact| meters.keep(fact));
        for (tenant, share) in &self.shares {
            meters.count_logged(tenant, share);
        }
    }
}

impl Places<'_> {
    /// For the facts of each of ascending ids, its versions: all, or enough to show that the facts
    /// change nothing.
    fn find(&self, ids: &[&[Fact]]) -> Result<Vec<Versions>, StoreError> {
        let (mut known, mut open) = (vec![Versions::default(); ids.len()], Vec::new());
        for (at, (facts, known)) in ids.iter().zip(&mut known).enumerate() {
            let (tenant, hash) = facts[0].id();
            let group = GroupName::of_reading_ids(tenant.tenant());
            let is_whole = (self.is_new)(&group, &hash)
                || self.memtables.iter().any(|memtable| {
                    let record = memtable.meters.record(tenant.as_str(), &hash);
                    record.into_iter().for_each(|it| known.absorb(it));
                    memtable.contains(&group, &hash)
                });
            if !is_whole {
                let name = name_hash(group.as_str(), STORED_SEEDS);
                open.push((at, Fingerprint::of(name, &hash)));
            }
        }
        let runs = self
            .runs
            .iter()
            .filter(|run| run.has_rows() && !open.is_empty());
        let places = Vec::from_iter(runs.map(|run| (run, by_filter(run, &open))));
        // A retry is settled by the run that has its key.
        for round in 0..2 {
            for (run, places) in &places {
                search(run, &places[round], ids, &mut known)?;
            }
        }
        Ok(known)
    }
}

/// The places of the ids that a run may have the keys of, and of the others.
fn by_filter(run: &Run, ids: &[(usize, Fingerprint)]) -> [Vec<usize>; 2] {
    let (filter, mut places) = (run.filter.read(), [Vec::new(), Vec::new()]);
    for (at, id) in ids {
        places[usize::from(filter.as_ref().is_some_and(|it| !it.may_contain(*id)))].push(*at);
    }
    places
}

fn search(
    run: &Run,
    places: &[usize],
    ids: &[&[Fact]],
    known: &mut [Versions],
) -> Result<(), StoreError> {
    let mut reader = RowReader::new(run, 1);
    for &at in places {
        if ids[at].iter().any(|it| known[at].yields_to(&it.version)) {
            let (tenant, hash) = ids[at][0].id();
            read_record(&mut reader, tenant, &hash, &mut known[at])?;
        }
    }
    Ok(())
}

/// Adds the record of an id to `known`, if the run has one.
pub(crate) fn read_record(
    reader: &mut RowReader<'_>,
    tenant: &TenantName,
    hash: &ItemHash,
    known: &mut Versions,
) -> Result<(), StoreError> {
    let mut key = Vec::new();
    put_record_key(tenant.as_str(), hash, &mut key);
    reader.seek(&key)?;
    match reader.bytes().filter(|(found, _)| *found == key) {
        Some((_, value)) => add_versions(value, known).ok_or_else(|| reader.bad_row()),
        None => Ok(()),
    }
}
