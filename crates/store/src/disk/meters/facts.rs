//! Facts: incoming readings that may meet a stored record, sorted by id.
//!
//! Invariant: the facts of an id keep their order of arrival.

use std::ops::Range;

use super::lookup::RecordLookup;
use crate::StoreError;
use crate::disk::chunk::record::{ReadingRecord, RecordChange};
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::memtable::Memtable;
use crate::disk::run::block::number;
use headcount_model::{
    CheckedTenant, Chunk, ChunkRow, Horizon, ItemHash, ReadingBatch, TenantName,
};
use headcount_runtime::workers::off_workers_if;

/// The facts of one id; at least one.
#[derive(Clone, Copy)]
pub(crate) struct FactsOfId<'f> {
    pub(crate) tenant: &'f TenantName,
    pub(crate) hash: ItemHash,
    chunk: &'f Chunk,
    pub(super) indexes: &'f [u32],
}

impl<'f> FactsOfId<'f> {
    pub(crate) fn rows(self) -> impl Iterator<Item = ChunkRow<'f>> {
        self.indexes.iter().map(|at| self.chunk.row(*at as usize))
    }

    /// [Looks up](RecordLookup::find) as much of the id's record as these facts can change.
    pub(crate) fn look_up(
        self,
        lookup: &mut RecordLookup<'_>,
        memtables: &[&Memtable],
        horizon: Horizon,
    ) -> Result<ReadingRecord, StoreError> {
        Ok(self.part_of(lookup.find(memtables, self.tenant, self.hash)?, horizon))
    }

    pub(crate) fn part_of(self, stored: StoredRecord, horizon: Horizon) -> ReadingRecord {
        let incoming = self.rows().map(|row| (row.version(), row.id));
        off_workers_if(stored.is_wide(), || stored.into_part_for(incoming, horizon))
    }

    /// The change that these facts make to the record `before`, if any.
    pub(crate) fn applied_to(
        self,
        before: ReadingRecord,
        horizon: Horizon,
    ) -> Option<RecordChange> {
        let mut after = before.clone();
        let mut is_change = false;
        for row in self.rows() {
            is_change |= after.accept(&row.version(), row.id, horizon);
        }
        let id = (self.tenant.clone(), self.hash);
        is_change.then(|| RecordChange::new(id, before, after, horizon))
    }
}

/// See the module documentation.
pub(crate) struct IdFacts<'b> {
    chunk: &'b Chunk,
    indexes: Vec<u32>,
    /// Each tenant with its range of `indexes`, ascending.
    tenants: Vec<(TenantName, Range<usize>)>,
}

impl<'b> IdFacts<'b> {
    /// Has none of `readings` yet.
    pub(crate) fn none_of(readings: &'b ReadingBatch) -> Self {
        Self {
            chunk: readings.chunk(),
            indexes: Vec::new(),
            tenants: Vec::new(),
        }
    }

    pub(crate) fn all_of(readings: &'b ReadingBatch) -> Self {
        let mut facts = Self::none_of(readings);
        for (tenant, indexes) in readings.by_tenant().iter() {
            facts.add(tenant, indexes);
        }
        facts
    }

    /// Adds the readings with these ascending indexes. Their tenant must follow the previous one.
    pub(crate) fn add(&mut self, tenant: CheckedTenant<'_>, indexes: &[u32]) {
        if indexes.is_empty() {
            return;
        }
        let start = self.indexes.len();
        self.indexes.extend_from_slice(indexes);
        let slots = self.chunk.slots();
        self.indexes[start..].sort_by_key(|at| number(slots[*at as usize].hash));
        (self.tenants).push((tenant.into(), start..self.indexes.len()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    /// The facts grouped by id, ascending by tenant and hash.
    pub(crate) fn by_id(&self) -> impl Iterator<Item = FactsOfId<'_>> {
        let hash_of = |at: &u32| self.chunk.slots()[*at as usize].hash;
        self.tenants.iter().flat_map(move |(tenant, range)| {
            let own = &self.indexes[range.clone()];
            let ids = own.chunk_by(move |one, next| hash_of(one) == hash_of(next));
            ids.map(move |indexes| FactsOfId {
                tenant,
                hash: hash_of(&indexes[0]),
                chunk: self.chunk,
                indexes,
            })
        })
    }
}
