//! The records that the next commit changes.
//!
//! Invariant: a change is decided against all versions of its id. Flushes and compactions keep the
//! union of the records, so it stays right until it is committed. The memory for what changes
//! displace is bounded: a void of 12 bytes can displace kilobytes.

use hashbrown::HashMap;

use super::facts::{Fact, FactsOfId};
use super::record::{Change, Record};
use crate::StoreError;
use crate::disk::memtable::meters::Meters;
use headcount_model::{ItemHash, TenantName};

/// The memory of a displaced record and of its negative lines, besides twice their texts.
const DISPLACED_BYTES: usize = 256;

/// See the module documentation.
#[derive(Default)]
pub(crate) struct StagedReadings {
    changes: Vec<Change>,
    indexes: HashMap<(TenantName, ItemHash), usize>,
    displaced_bytes: usize,
    /// Whether they displace too much. The changes are dropped then, and the commit must be made as
    /// an ingest, which spills to disk.
    pub(crate) has_overflowed: bool,
}

/// What became of some readings.
#[derive(Default)]
pub(crate) struct Outcome<'f> {
    /// Those that change something.
    pub(crate) changing: Vec<&'f Fact<'f>>,
    /// The tenant of each that contradicts a known version.
    pub(crate) conflicts: Vec<&'f TenantName>,
}

impl<'f> Outcome<'f> {
    /// Adds facts to a record, and notes what becomes of them.
    fn add(&mut self, facts: FactsOfId<'f>, record: &mut Record) {
        for fact in facts.all {
            if record.versions.is_contradicted_by(&fact.version) {
                self.conflicts.push(facts.tenant);
            }
            if record.yields_to(&fact.version, fact.id) {
                self.changing.push(fact);
                record.add(&fact.version, fact.id);
            }
        }
    }
}

impl StagedReadings {
    /// Stages the facts of an id. `look_up` returns its committed record.
    pub(crate) fn add<'f>(
        &mut self,
        facts: FactsOfId<'f>,
        look_up: impl FnOnce() -> Result<Record, StoreError>,
        outcome: &mut Outcome<'f>,
    ) -> Result<(), StoreError> {
        let id = (facts.tenant.clone(), facts.hash);
        if let Some(index) = self.indexes.get(&id) {
            outcome.add(facts, &mut self.changes[*index].after);
            return Ok(());
        }
        let (before, changing) = (look_up()?, outcome.changing.len());
        let mut after = before.clone();
        outcome.add(facts, &mut after);
        if outcome.changing.len() > changing && !self.has_overflowed {
            if !before.versions.is_empty() {
                self.displaced_bytes += DISPLACED_BYTES + 2 * before.bytes();
            }
            self.changes.push(Change {
                tenant: id.0.clone(),
                hash: id.1,
                before,
                after,
            });
            self.indexes.insert(id, self.changes.len() - 1);
        }
        Ok(())
    }

    /// Overflows if they displace more than this.
    pub(crate) fn limit(&mut self, displaced_bytes_max: usize) {
        if self.displaced_bytes > displaced_bytes_max {
            *self = Self {
                has_overflowed: true,
                ..Self::default()
            };
        }
    }

    /// Makes room for so many more ids.
    pub(crate) fn reserve(&mut self, ids: usize) {
        self.changes.reserve(ids);
        self.indexes.reserve(ids);
    }

    pub(crate) fn apply_to(&self, meters: &mut Meters) {
        self.changes.iter().for_each(|change| meters.apply(change));
    }
}
