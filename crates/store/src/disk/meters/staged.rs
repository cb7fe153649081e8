//! Staged changes to records (an id with its versions), which the next commit applies.
//!
//! Invariant: a change is computed against all versions that it can affect. Flushes and compactions
//! preserve the union of the records, so the change stays valid until it is committed. The memory
//! for displaced (overwritten) records is bounded, apart from the largest: a 12-byte void
//! (tombstone) can displace kilobytes.
//!
//! The first version of a new id needs no change: its row is its line, and stays in the write
//! batch. A later reading of that id in the same commit finds it there, as if it were committed.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::facts::FactsOfId;
use crate::disk::chunk::record::{ReadingRecord, RecordChange};
use crate::disk::memtable::meters::Meters;
use crate::disk::run::block::number;
use crate::{StoreError, WriteBatch};
use headcount_model::{Horizon, ItemHash, Miss, ReadingBatch, TenantName, Version, Versions};

/// The fixed memory cost of a displaced record and its negative lines, on top of twice its text.
const DISPLACED_BYTES: usize = 256;

/// The displaced bytes that take a few milliseconds to commit.
const SHORT_DISPLACED_BYTES_MAX: usize = 256 << 10;

/// See the module documentation.
#[derive(Default)]
pub(crate) struct StagedReadings {
    changes: Vec<RecordChange>,
    /// The indexes of earlier inserts' changes, and of the write batch's first versions, by their
    /// ids. A commit of only new ids needs neither.
    change_indexes: HashTable<usize>,
    first_indexes: HashTable<usize>,
    hasher: DefaultHashBuilder,
    displaced: Displaced,
    /// Whether the displaced records exceeded their memory limit. The changes are then dropped, and
    /// the commit must run as an ingest, which spills to disk.
    pub(crate) has_overflowed: bool,
}

/// The memory of the displaced records.
#[derive(Default)]
struct Displaced {
    bytes: usize,
    largest_bytes: usize,
}

impl Displaced {
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.largest_bytes = self.largest_bytes.max(bytes);
    }
}

type Id<'t> = (&'t str, ItemHash);

fn digest_of(hasher: &DefaultHashBuilder, (tenant, hash): Id<'_>) -> u64 {
    hasher.hash_one((tenant, number(hash)))
}

/// Adds the ids from the end of `table` up to `count` to it.
fn index<'t>(
    table: &mut HashTable<usize>,
    hasher: &DefaultHashBuilder,
    count: usize,
    id_of: impl Fn(usize) -> Id<'t>,
) {
    let digest = |index: &usize| digest_of(hasher, id_of(*index));
    table.reserve(count - table.len(), digest);
    for index in table.len()..count {
        table.insert_unique(digest(&index), index, digest);
    }
}

fn id_of_change(change: &RecordChange) -> Id<'_> {
    (change.tenant.as_str(), change.hash)
}

fn id_of_first(firsts: &ReadingBatch, at: usize) -> Id<'_> {
    let (tenant, row) = firsts.get(at);
    (tenant.as_str(), row.hash)
}

/// The result of staging readings.
#[derive(Default)]
pub(crate) struct StagingOutcome<'f> {
    /// The horizon that the readings are judged by.
    pub(crate) horizon: Horizon,
    /// The tenant of each reading that contradicts a known version.
    pub(crate) conflicts: Vec<&'f TenantName>,
    /// By the indexes of the readings, in no order.
    pub(crate) misses: Vec<(usize, Miss)>,
    pub(crate) corrections: u64,
}

/// Whether `version` changes or voids a known reading. `miss` is [`Versions::miss`] for it.
pub(crate) fn is_correction(known: &Versions, version: &Version, miss: Option<Miss>) -> bool {
    miss.is_none() && !known.is_empty() && known.yields_to(version)
}

impl<'f> StagingOutcome<'f> {
    /// Adds facts to a record, and notes each fact's outcome. Appends those that change the record
    /// to `changing`, as the journal gets them.
    fn add(
        &mut self,
        facts: FactsOfId<'f>,
        record: &mut ReadingRecord,
        changing: &mut ReadingBatch,
        is_journaled: bool,
    ) {
        for (row, index) in facts.rows().zip(facts.indexes) {
            let version = row.version();
            let miss = record.versions.miss_at(&version, self.horizon);
            self.misses.extend(miss.map(|miss| (*index as usize, miss)));
            self.corrections += u64::from(is_correction(&record.versions, &version, miss));
            if record.versions.is_contradicted_at(&version, self.horizon) {
                self.conflicts.push(facts.tenant);
            }
            if !record.accept(&version, row.id, self.horizon) {
                continue;
            }
            let tenant = facts.tenant.tenant();
            // A version that loses brings only its id. Its own text may have been purged.
            // An ingest writes no loser, and copies of the winners would have no memory limit.
            // A provisional version that loses also brings its trace.
            let needs_carrier =
                is_journaled && !record.versions.has(&version) && !version.is_provisional();
            if self.horizon.expires(&version) {
                changing.add(tenant, row.hash, "", &version.stub());
            } else if needs_carrier && let Some(carrier) = record.unexpired(self.horizon) {
                changing.add(tenant, row.hash, row.id, carrier);
            } else {
                changing.push(tenant, &row);
            }
        }
    }
}

impl StagedReadings {
    /// Prepares for facts, which may repeat the ids of earlier changes and of `firsts`.
    pub(crate) fn begin_insert(&mut self, firsts: &ReadingBatch) {
        let changes = &self.changes;
        let hasher = &self.hasher;
        let of_change = |at| id_of_change(&changes[at]);
        index(&mut self.change_indexes, hasher, changes.len(), of_change);
        let of_first = |at| id_of_first(firsts, at);
        index(&mut self.first_indexes, hasher, firsts.len(), of_first);
    }

    /// Stages all facts of an id in one [insert](Self::begin_insert). `look_up` returns the id's
    /// committed record, or their part of it.
    pub(crate) fn add<'f>(
        &mut self,
        facts: FactsOfId<'f>,
        look_up: impl FnOnce() -> Result<ReadingRecord, StoreError>,
        batch: &mut WriteBatch,
        outcome: &mut StagingOutcome<'f>,
    ) -> Result<(), StoreError> {
        let id = (facts.tenant.as_str(), facts.hash);
        let digest = digest_of(&self.hasher, id);
        let is_journaled = !self.has_overflowed;
        let changing = &mut batch.readings;
        let is_changed = |at: &usize| id_of_change(&self.changes[*at]) == id;
        if let Some(&at) = self.change_indexes.find(digest, is_changed) {
            let change = &mut self.changes[at];
            if change.before.is_partial {
                let part = look_up()?;
                self.displaced.add(2 * part.bytes());
                change.extend(&part);
            }
            let after = change.edit(outcome.horizon);
            outcome.add(facts, after, changing, is_journaled);
            return Ok(());
        }
        let is_first = |at: &usize| id_of_first(&batch.firsts, *at) == id;
        let mut before = ReadingRecord::default();
        match self.first_indexes.find(digest, is_first) {
            Some(at) => before.add_row(&batch.firsts.chunk().row(*at)),
            None => before = look_up()?,
        }
        let mut after = before.clone();
        let changed = changing.len();
        outcome.add(facts, &mut after, changing, is_journaled);
        if changing.len() > changed && !self.has_overflowed {
            if !before.versions.is_empty() {
                self.displaced.add(DISPLACED_BYTES + 2 * before.bytes());
            }
            let id = (facts.tenant.clone(), facts.hash);
            (self.changes).push(RecordChange::new(id, before, after, outcome.horizon));
        }
        Ok(())
    }

    /// Drops the changes and sets `has_overflowed` if the displaced records exceed the limit.
    pub(crate) fn limit(&mut self, displaced_bytes_max: usize) {
        // An ingest holds each record whole too, so it would save nothing on the largest.
        if self.displaced.bytes - self.displaced.largest_bytes > displaced_bytes_max {
            self.changes = Vec::new();
            self.change_indexes = HashTable::new();
            self.displaced = Displaced::default();
            self.has_overflowed = true;
        }
    }

    /// Whether the commit takes long, even if it has only one reading.
    pub(crate) fn displaces_much(&self) -> bool {
        self.has_overflowed || self.displaced.bytes > SHORT_DISPLACED_BYTES_MAX
    }

    /// The lines of the changes. Call this before the commit takes its locks.
    pub(crate) fn lines(&self) -> ReadingBatch {
        let mut lines = ReadingBatch::new();
        for change in &self.changes {
            change.each_line(|line| lines.push(change.tenant.tenant(), line));
        }
        lines
    }

    #[cfg(test)]
    pub(crate) fn changes(&self) -> &[RecordChange] {
        &self.changes
    }

    /// Adds the versions of the changes to the records, after their [lines](Self::lines).
    pub(crate) fn keep_in(&self, meters: &mut Meters) {
        let changes = self.changes.iter().filter(|change| !change.is_first());
        changes.for_each(|change| meters.keep(change));
    }
}
