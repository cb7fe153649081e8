//! Finds which readings change their records, and what these had before.
//!
//! Invariant: a change has all versions of its id that count: the search ends early only for a
//! reading that changes nothing. Flushes and compactions keep the union of all places, so a change
//! stays right until it is committed.
//!
//! No place that is older than the key of an id has its record. So a new id is not looked up.

use std::sync::Arc;

use hashbrown::HashMap;

use crate::StoreError;
use crate::disk::memtable::Memtable;
use crate::disk::memtable::meters::{Fact, Meters};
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

/// Readings that change something, in their order.
#[derive(Default)]
pub(crate) struct StagedReadings {
    /// Each with the versions of its id before it.
    changes: Vec<(Fact, Versions)>,
    /// The last change of each id.
    last: HashMap<(TenantName, ItemHash), usize>,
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
        facts: Vec<Fact>,
        places: &Places<'_>,
    ) -> Result<Outcome, StoreError> {
        let (known, mut outcome) = (places.find(&facts)?, Outcome::default());
        for (fact, mut known) in facts.into_iter().zip(known) {
            let id = (fact.tenant.clone(), fact.hash);
            if let Some((last, before)) = self.last.get(&id).map(|at| &self.changes[*at]) {
                known = before.clone();
                known.add(&last.version, |_, _, _| {});
            }
            if known.is_contradicted_by(&fact.version) {
                outcome.conflicts.push(fact.tenant.clone());
            }
            if known.yields_to(&fact.version) {
                outcome.changes += 1;
                self.last.insert(id, self.changes.len());
                self.changes.push((fact, known));
            }
        }
        Ok(outcome)
    }

    pub(crate) fn facts(&self) -> impl ExactSizeIterator<Item = &Fact> {
        self.changes.iter().map(|(fact, _)| fact)
    }

    pub(crate) fn apply_to(self, meters: &mut Meters) {
        for (fact, before) in self.changes {
            meters.apply(&fact, before);
        }
    }
}

impl Places<'_> {
    /// For each fact, the versions of its id: all, or enough to show that it changes nothing.
    fn find(&self, facts: &[Fact]) -> Result<Vec<Versions>, StoreError> {
        let (mut known, mut open) = (vec![Versions::default(); facts.len()], Vec::new());
        for (at, (fact, known)) in facts.iter().zip(&mut known).enumerate() {
            let ids = GroupName::of_reading_ids(fact.tenant.tenant());
            let is_whole = (self.is_new)(&ids, &fact.hash)
                || self.memtables.iter().any(|memtable| {
                    let record = memtable.meters.record(fact.tenant.as_str(), &fact.hash);
                    record.into_iter().for_each(|it| known.absorb(it));
                    memtable.contains(&ids, &fact.hash)
                });
            if !is_whole {
                open.push((
                    at,
                    Fingerprint::of(name_hash(ids.as_str(), STORED_SEEDS), &fact.hash),
                ));
            }
        }
        // In this order, a block is read once.
        open.sort_unstable_by_key(|(at, _)| (&facts[*at].tenant, facts[*at].hash));
        let runs = self
            .runs
            .iter()
            .filter(|run| run.has_rows() && !open.is_empty());
        let places = Vec::from_iter(runs.map(|run| (run, by_filter(run, &open))));
        // A retry is settled by the run that has its key.
        for round in 0..2 {
            for (run, places) in &places {
                search(run, &places[round], facts, &mut known)?;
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
    facts: &[Fact],
    known: &mut [Versions],
) -> Result<(), StoreError> {
    let mut reader = RowReader::new(run, 1);
    for (fact, at) in places.iter().map(|at| (&facts[*at], *at)) {
        if known[at].yields_to(&fact.version) {
            read_record(&mut reader, &fact.tenant, &fact.hash, &mut known[at])?;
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
