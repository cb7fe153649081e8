//! Staged changes to records (an id with its versions), which the next commit applies.
//!
//! Invariant: a change is computed against all versions that it can affect. Flushes and compactions
//! preserve the union of the records, so the change stays valid until it is committed. The memory
//! for displaced (overwritten) records is bounded, apart from the largest: a 12-byte void
//! (tombstone) can displace kilobytes.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::facts::{Fact, FactsOfId};
use crate::StoreError;
use crate::disk::chunk::record::{FirstVersion, ReadingRecord, RecordChange, StagedChange};
use crate::disk::memtable::meters::Meters;
use crate::disk::run::block::number;
use headcount_model::{GroupName, Horizon, ItemHash, Miss, TenantName, Version, Versions};

/// The fixed memory cost of a displaced record and its negative lines, on top of twice its text.
const DISPLACED_BYTES: usize = 256;

/// The displaced bytes that take a few milliseconds to commit.
const SHORT_DISPLACED_BYTES_MAX: usize = 256 << 10;

/// The number of readings whose names are loaded into the processor's cache together.
const TOUCHED_NAMES: usize = 64;

/// See the module documentation.
#[derive(Default)]
pub(crate) struct StagedReadings {
    changes: Vec<StagedChange>,
    /// The indexes of the changes of earlier inserts, by the hashes of their ids. Most commits have
    /// one insert, and need no index.
    indexes: HashTable<usize>,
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

fn digest_of(hasher: &DefaultHashBuilder, (tenant, hash): (&TenantName, ItemHash)) -> u64 {
    hasher.hash_one((tenant, number(hash)))
}

/// The result of staging readings.
#[derive(Default)]
pub(crate) struct StagingOutcome<'f> {
    /// The horizon that the readings are judged by.
    pub(crate) horizon: Horizon,
    /// The readings that change a record, as the journal gets them.
    pub(crate) changing: Vec<(GroupName, ItemHash)>,
    /// The tenant of each reading that contradicts a known version.
    pub(crate) conflicts: Vec<&'f TenantName>,
    pub(crate) misses: Vec<(&'f Fact<'f>, Miss)>,
    pub(crate) corrections: u64,
}

/// Whether `version` changes or voids a known reading. `miss` is [`Versions::miss`] for it.
pub(crate) fn is_correction(known: &Versions, version: &Version, miss: Option<Miss>) -> bool {
    miss.is_none() && !known.is_empty() && known.yields_to(version)
}

impl<'f> StagingOutcome<'f> {
    /// Adds facts to a record, and notes each fact's outcome.
    fn add(&mut self, facts: FactsOfId<'f>, record: &mut ReadingRecord, is_journaled: bool) {
        for fact in facts.all {
            let version = fact.version();
            let miss = record.versions.miss_at(&version, self.horizon);
            self.misses.extend(miss.map(|miss| (fact, miss)));
            self.corrections += u64::from(is_correction(&record.versions, &version, miss));
            if record.versions.is_contradicted_at(&version, self.horizon) {
                self.conflicts.push(facts.tenant);
            }
            if !record.accept(&version, fact.id, self.horizon) {
                continue;
            }
            let tenant = facts.tenant.tenant();
            // A version that loses brings only its id. Its own text may have been purged.
            // An ingest writes no loser, and copies of the winners would have no memory limit.
            // A provisional version that loses also brings its trace.
            let needs_carrier =
                is_journaled && !record.versions.has(&version) && !version.is_provisional();
            let group = if self.horizon.expires(&version) {
                GroupName::of_readings(tenant, &version.stub())
            } else if needs_carrier && let Some(carrier) = record.unexpired(self.horizon) {
                GroupName::of_reading(tenant, carrier, Some(fact.id))
            } else {
                fact.group.clone()
            };
            self.changing.push((group, fact.hash));
        }
    }
}

impl StagedReadings {
    /// Stages all facts of an id in one [insert](Self::begin_insert). `look_up` returns the id's
    /// committed record, or their part of it.
    #[inline]
    pub(crate) fn add<'f>(
        &mut self,
        facts: FactsOfId<'f>,
        look_up: impl FnOnce() -> Result<ReadingRecord, StoreError>,
        outcome: &mut StagingOutcome<'f>,
    ) -> Result<(), StoreError> {
        let FactsOfId { tenant, hash, all } = facts;
        let horizon = outcome.horizon;
        let digest = || digest_of(&self.hasher, (tenant, hash));
        let is_id = |index: &usize| self.changes[*index].id() == (tenant, hash);
        if !self.indexes.is_empty()
            && let Some(index) = self.indexes.find(digest(), is_id)
        {
            if self.changes[*index].is_partial() {
                let part = look_up()?;
                self.displaced.add(2 * part.bytes());
                self.changes[*index].extend(&part);
            }
            self.changes[*index].update(horizon, |record| {
                outcome.add(facts, record, !self.has_overflowed)
            });
            return Ok(());
        }
        let before = look_up()?;
        let tenant = tenant.clone();
        let change = if let [only] = all
            && before.versions.is_empty()
            && !only.has_expired(horizon)
        {
            outcome.changing.push((only.group.clone(), hash));
            StagedChange::First(
                tenant,
                FirstVersion {
                    hash,
                    group: only.group.clone(),
                    has_id: !only.id.is_empty(),
                    has_line: only.is_listed(),
                },
            )
        } else {
            let mut after = before.clone();
            let changing = outcome.changing.len();
            outcome.add(facts, &mut after, !self.has_overflowed);
            if outcome.changing.len() == changing {
                return Ok(());
            } else if !before.versions.is_empty() {
                self.displaced.add(DISPLACED_BYTES + 2 * before.bytes());
            }
            StagedChange::Other(Box::new(RecordChange::new(
                (tenant, hash),
                before,
                after,
                horizon,
            )))
        };
        if !self.has_overflowed {
            self.changes.push(change);
        }
        Ok(())
    }

    /// Drops the changes and sets `has_overflowed` if the displaced records exceed the limit.
    pub(crate) fn limit(&mut self, displaced_bytes_max: usize) {
        // An ingest holds each record whole too, so it would save nothing on the largest.
        if self.displaced.bytes - self.displaced.largest_bytes > displaced_bytes_max {
            *self = Self {
                has_overflowed: true,
                ..Self::default()
            };
        }
    }

    /// Prepares for the facts of up to `ids` ids, which may repeat those of earlier inserts.
    pub(crate) fn begin_insert(&mut self, ids: usize) {
        let digest = |index: &usize| digest_of(&self.hasher, self.changes[*index].id());
        let unindexed = self.indexes.len()..self.changes.len();
        self.indexes.reserve(unindexed.len(), digest);
        for index in unindexed {
            self.indexes.insert_unique(digest(&index), index, digest);
        }
        self.changes.reserve(ids);
    }

    /// Whether the commit takes long, even if it has only one reading.
    pub(crate) fn displaces_much(&self) -> bool {
        self.has_overflowed || self.displaced.bytes > SHORT_DISPLACED_BYTES_MAX
    }

    /// See [`StagedChange::prepare`].
    pub(crate) fn prepare(&self) {
        self.changes.iter().for_each(StagedChange::prepare);
    }

    pub(crate) fn changes(&self) -> &[StagedChange] {
        &self.changes
    }

    pub(crate) fn apply_to(&self, meters: &mut Meters) {
        // The changes ascend by hash, so their names are scattered over the memory of their post.
        for changes in self.changes.chunks(TOUCHED_NAMES) {
            GroupName::touch(changes.iter().filter_map(|change| match change {
                StagedChange::First(_, first) => Some(&first.group),
                StagedChange::Other(_) => None,
            }));
            for of_tenant in changes.chunk_by(|one, next| one.id().0 == next.id().0) {
                meters.apply_all(of_tenant);
            }
        }
    }
}
