//! Facts: the incoming readings of a batch, a journal record or an ingest, sorted by id.
//!
//! Invariant: a fact keeps its id text only if the text matches its hash. Files store either the
//! text or the hash, so a mismatch would corrupt their sort order.

use super::lookup::RecordLookup;
use crate::StoreError;
use crate::disk::chunk::record::{Change, Record};
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::memtable::Memtable;
use crate::disk::run::block::number;
use headcount_model::{GroupName, Horizon, ItemHash, TenantName, Version, VersionParts};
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

    /// Like [`Horizon::expires`], without an allocation.
    #[inline]
    pub(crate) fn has_expired(&self, horizon: Horizon) -> bool {
        !horizon.is_none()
            && VersionParts::of(self.version).is_some_and(|parts| parts.time_ms < horizon.ms())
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
    ) -> Result<Record, StoreError> {
        Ok(self.part_of(lookup.find(memtables, self.tenant, self.hash)?, horizon))
    }

    pub(crate) fn part_of(self, stored: StoredRecord, horizon: Horizon) -> Record {
        let incoming = self.all.iter().map(|fact| (fact.version(), fact.id));
        off_workers_if(stored.is_wide(), || stored.into_part_for(incoming, horizon))
    }

    /// The change that these facts make to the record `before`, if any.
    pub(crate) fn applied_to(self, before: Record, horizon: Horizon) -> Option<Change> {
        let is_change = |fact: &Fact<'_>| before.yields_to(&fact.version(), fact.id, horizon);
        let mut after = self.all.iter().any(is_change).then(|| before.clone())?;
        for fact in self.all {
            after.accept(&fact.version(), fact.id, horizon);
        }
        Some(Change::new(
            (self.tenant.clone(), self.hash),
            before,
            after,
            horizon,
        ))
    }
}

/// See the module documentation.
pub(crate) struct Facts<'g>(Vec<(TenantName, Vec<Fact<'g>>)>);

impl<'g> Facts<'g> {
    pub(crate) fn new(readings: impl IntoIterator<Item = (&'g GroupName, ItemHash)>) -> Self {
        let mut tenants = std::collections::BTreeMap::<&str, (TenantName, Vec<_>)>::new();
        for (group, hash) in readings {
            let (tenant, Some((version, id))) = (group.tenant(), group.reading_texts()) else {
                continue;
            };
            // Fast path: a batch's groups are sorted, so the tenant is usually the last one.
            let (_, facts) = match tenants.last_entry() {
                Some(last) if *last.key() == tenant.as_str() => last.into_mut(),
                _ => (tenants.entry(tenant.as_str())).or_insert((tenant.into(), Vec::new())),
            };
            facts.push(Fact {
                group,
                hash,
                version,
                id: id.unwrap_or_default(),
            });
        }
        let mut tenants = Vec::from_iter(tenants.into_values());
        let named = tenants.iter().flat_map(|(_, facts)| facts);
        let hashes = ItemHash::of_ids(named.map(|fact| fact.id).filter(|id| !id.is_empty()));
        let named = tenants.iter_mut().flat_map(|(_, facts)| facts);
        for (fact, hash) in named.filter(|fact| !fact.id.is_empty()).zip(hashes) {
            if fact.hash != hash {
                fact.id = "";
            }
        }
        for (_, facts) in &mut tenants {
            facts.sort_by_key(|fact| number(fact.hash));
        }
        Self(tenants)
    }

    /// The facts grouped by id, ascending by tenant and hash.
    pub(crate) fn by_id(&self) -> impl Iterator<Item = FactsOfId<'_>> {
        self.0.iter().flat_map(|(tenant, facts)| {
            let ids = facts.chunk_by(|one, next| one.hash == next.hash);
            ids.map(move |all| FactsOfId {
                tenant,
                hash: all[0].hash,
                all,
            })
        })
    }
}
