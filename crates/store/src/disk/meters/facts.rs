//! Facts: the incoming readings of a batch, a journal record or an ingest, sorted by id.
//!
//! Invariant: a fact keeps its id text only if the text matches its hash. Files store either the
//! text or the hash, so a mismatch would corrupt their sort order.

use std::ops::Range;

use super::lookup::RecordLookup;
use crate::StoreError;
use crate::disk::chunk::record::{ReadingRecord, RecordChange};
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::memtable::Memtable;
use crate::disk::run::block::number;
use headcount_model::{GroupName, Horizon, ItemHash, TenantName, Version, is_listed_alone};
use headcount_runtime::workers::off_workers_if;

/// A version of an id.
pub(crate) struct Fact<'g> {
    pub(crate) group: &'g GroupName,
    pub(crate) hash: ItemHash,
    /// The text of the version.
    version: &'g str,
    /// The id text; empty if unknown.
    pub(crate) id: &'g str,
}

impl Fact<'_> {
    pub(crate) fn version(&self) -> Version {
        Version::trusted(self.version)
    }

    pub(crate) fn is_void(&self) -> bool {
        self.version.is_empty()
    }

    /// Whether the version has a line while it is the only one of its id.
    pub(crate) fn is_listed(&self) -> bool {
        is_listed_alone(self.version)
    }

    /// Like [`Horizon::expires`], without an allocation.
    #[inline]
    pub(crate) fn has_expired(&self, horizon: Horizon) -> bool {
        !horizon.is_none()
            && self
                .group
                .parts()
                .is_some_and(|parts| parts.time_ms < horizon.ms())
    }
}

/// The facts of one id; at least one.
#[derive(Clone, Copy)]
pub(crate) struct FactsOfId<'f> {
    pub(crate) tenant: &'f TenantName,
    pub(crate) hash: ItemHash,
    pub(crate) all: &'f [Fact<'f>],
}

impl FactsOfId<'_> {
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
        let incoming = self.all.iter().map(|fact| (fact.version(), fact.id));
        off_workers_if(stored.is_wide(), || stored.into_part_for(incoming, horizon))
    }

    /// The change that these facts make to the record `before`, if any.
    pub(crate) fn applied_to(
        self,
        before: ReadingRecord,
        horizon: Horizon,
    ) -> Option<RecordChange> {
        let is_change = |fact: &Fact<'_>| before.yields_to(&fact.version(), fact.id, horizon);
        let mut after = self.all.iter().any(is_change).then(|| before.clone())?;
        for fact in self.all {
            after.accept(&fact.version(), fact.id, horizon);
        }
        Some(RecordChange::new(
            (self.tenant.clone(), self.hash),
            before,
            after,
            horizon,
        ))
    }
}

/// See the module documentation.
pub(crate) struct IdFacts<'g> {
    all: Vec<Fact<'g>>,
    /// Each tenant with its range of `all`, ascending.
    tenants: Vec<(TenantName, Range<usize>)>,
}

impl<'g> IdFacts<'g> {
    pub(crate) fn new(readings: impl IntoIterator<Item = (&'g GroupName, ItemHash)>) -> Self {
        let facts = readings.into_iter().filter_map(|(group, hash)| {
            let (version, id) = group.reading_texts()?;
            Some(Fact {
                group,
                hash,
                version,
                id: id.unwrap_or_default(),
            })
        });
        let mut all = Vec::from_iter(facts);
        drop_other_ids(&mut all);
        let tenant = |fact: &Fact<'g>| fact.group.tenant().as_str();
        // A batch is sorted already, which takes one pass to find out.
        all.sort_by_key(tenant);
        let mut tenants = Vec::new();
        let mut end = 0;
        for facts in all.chunk_by_mut(|one, next| tenant(one) == tenant(next)) {
            facts.sort_by_key(|fact| number(fact.hash));
            tenants.push((facts[0].group.tenant().into(), end..end + facts.len()));
            end += facts.len();
        }
        Self { all, tenants }
    }

    /// The tenants, ascending.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &TenantName> {
        self.tenants.iter().map(|(tenant, _)| tenant)
    }

    /// The facts grouped by id, ascending by tenant and hash.
    pub(crate) fn by_id(&self) -> impl Iterator<Item = FactsOfId<'_>> {
        self.by_tenant().flatten()
    }

    /// Like [`Self::by_id`], for one of the [tenants](Self::tenants) after the other.
    pub(crate) fn by_tenant(&self) -> impl Iterator<Item = impl Iterator<Item = FactsOfId<'_>>> {
        self.tenants.iter().map(|(tenant, range)| {
            let facts = &self.all[range.clone()];
            let ids = facts.chunk_by(|one, next| one.hash == next.hash);
            ids.map(move |all| FactsOfId {
                tenant,
                hash: all[0].hash,
                all,
            })
        })
    }
}

/// Drops each id text that does not match its hash.
fn drop_other_ids(facts: &mut [Fact<'_>]) {
    let is_unchecked =
        |fact: &Fact<'_>| !fact.id.is_empty() && fact.group.id_hash() != Some(fact.hash);
    let unchecked = Vec::from_iter(facts.iter_mut().filter(|fact| is_unchecked(fact)));
    let hashes = ItemHash::of_ids(unchecked.iter().map(|fact| fact.id));
    for (fact, hash) in unchecked.into_iter().zip(hashes) {
        if fact.hash != hash {
            fact.id = "";
        }
    }
}
