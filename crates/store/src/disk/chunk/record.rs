//! A record holds the text and the versions of one id. A change to a record determines which lines
//! (signed list entries) are written.
//!
//! Invariant: records merge by union. A known id text wins over a missing one, and affects neither
//! the order of versions nor conflicts. A voided id has no text.
//!
//! A record whose versions have all expired gets no id text written. Until a purge, a union still
//! has the text of its older rows.

use std::sync::{Arc, OnceLock};

use smallvec::SmallVec;

use super::entries::Entries;
use headcount_model::{ChunkRow, Horizon, ItemHash, ReadingBatch, TenantName, Version, Versions};

/// See the module documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReadingRecord {
    id: Option<Arc<str>>,
    pub(crate) versions: Versions,
    /// Whether it has only [the part](super::stored_record) that some readings can change.
    pub(crate) is_partial: bool,
    /// The entries of a wide id that is about to be voided. `versions` then has only a part.
    pub(super) all_entries: Option<Arc<Entries>>,
}

impl ReadingRecord {
    /// The text of its id; empty if that is not known.
    pub(crate) fn id(&self) -> &str {
        self.id.as_deref().unwrap_or_default()
    }

    /// Whether `id` replaces the stored id text. On a hash collision the smaller text wins, so that
    /// replicas still agree.
    pub(super) fn yields_to_id(&self, id: &str) -> bool {
        !id.is_empty()
            && !self.versions.is_void()
            && self.id.as_deref().is_none_or(|known| id < known)
    }

    /// Any version that has not expired. Only such a version brings or keeps the id text.
    pub(crate) fn unexpired(&self, horizon: Horizon) -> Option<&Version> {
        self.versions
            .unordered()
            .find(|version| !horizon.expires(version))
    }

    /// Whether [`Self::accept`] would change the record. The id text may be empty.
    pub(crate) fn yields_to(&self, version: &Version, id: &str, horizon: Horizon) -> bool {
        self.versions.yields_to_at(version, horizon)
            || self.yields_to_id(id)
                && !horizon.expires(version)
                && self.unexpired(horizon).is_some()
    }

    /// Adds an incoming version, or its stub if it has expired. Returns whether the record changed.
    pub(crate) fn accept(&mut self, version: &Version, id: &str, horizon: Horizon) -> bool {
        let is_change = self.yields_to(version, id, horizon);
        if is_change && horizon.expires(version) {
            self.add(&version.stub(), "");
        } else if is_change {
            self.add(version, id);
        }
        is_change
    }

    /// Replaces the expired versions by stubs, and drops the id text if no other version is left.
    pub(crate) fn expire(&mut self, horizon: Horizon) {
        self.versions.expire(horizon);
        if self.unexpired(horizon).is_none() {
            self.id = None;
        }
    }

    pub(crate) fn add(&mut self, version: &Version, id: &str) {
        self.versions.extend([version.clone()]);
        if self.versions.is_void() {
            self.id = None;
        }
        self.add_id(id);
    }

    #[inline]
    pub(super) fn add_id(&mut self, id: &str) {
        if self.yields_to_id(id) {
            self.id = Some(id.into());
        }
    }

    pub(crate) fn add_row(&mut self, row: &ChunkRow<'_>) {
        self.add(&row.version(), row.id);
    }

    pub(crate) fn absorb(&mut self, other: &Self) {
        (other.versions.unordered()).for_each(|version| self.add(version, other.id()));
    }

    /// Whether any version [is provisional](Version::is_provisional).
    pub(crate) fn has_provisional(&self) -> bool {
        self.versions.unordered().any(Version::is_provisional)
    }

    /// The approximate size of its versions as text, each with the id.
    pub(crate) fn bytes(&self) -> usize {
        let each = self.versions.unordered();
        let each = each.map(|version| version.as_str().len() + self.id().len());
        each.chain(self.all_entries.iter().map(|all| all.bytes()))
            .sum()
    }

    /// Appends the record to `batch`, in version order.
    pub(crate) fn add_to(&self, batch: &mut ReadingBatch, tenant: &TenantName, hash: ItemHash) {
        let mut buffer = Vec::new();
        for version in self.versions.all() {
            let row = ChunkRow::new(hash, self.id(), version, &mut buffer);
            batch.push(tenant.tenant(), &row);
        }
    }
}

/// The record of an id before and after some readings.
pub(crate) struct RecordChange {
    pub(crate) tenant: TenantName,
    pub(crate) hash: ItemHash,
    pub(crate) before: ReadingRecord,
    pub(crate) after: ReadingRecord,
    horizon: Horizon,
    effect: OnceLock<Effect>,
}

/// The difference between the two records of a change.
struct Effect {
    lines: SmallVec<(Version, i64), 2>,
    new: SmallVec<Version, 1>,
    /// Whether the new versions are stored with the id text.
    has_id: bool,
    /// The versions that count no more, sorted by text.
    superseded: SmallVec<Version, 1>,
}

impl RecordChange {
    pub(crate) fn new(
        (tenant, hash): (TenantName, ItemHash),
        before: ReadingRecord,
        after: ReadingRecord,
        horizon: Horizon,
    ) -> Self {
        Self {
            tenant,
            hash,
            before,
            after,
            horizon,
            effect: OnceLock::new(),
        }
    }

    fn effect(&self) -> &Effect {
        self.effect.get_or_init(|| {
            let mut lines = SmallVec::new();
            self.compare_entries(|entry, sign| lines.push((entry.clone(), sign)));
            let known = self.before.versions.unordered();
            let lost = known.filter(|version| !self.after.versions.has(version));
            let mut superseded = SmallVec::<_, 1>::from_iter(lost.cloned());
            superseded.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
            let new = self.compare_versions();
            // In a partial record, an older version may only seem to count.
            let has_id = new.iter().any(|version| !self.horizon.expires(version))
                || !self.after.is_partial && self.after.unexpired(self.horizon).is_some();
            let new = new.into_iter().cloned().chain(self.survivor()).collect();
            Effect {
                lines,
                new,
                has_id,
                superseded,
            }
        })
    }

    /// Whether any stored version counts no more.
    pub(crate) fn supersedes_any(&self) -> bool {
        !self.effect().superseded.is_empty()
    }

    /// Whether lookups no longer need a stored row of the id.
    pub(crate) fn supersedes(&self, row: &ChunkRow<'_>) -> bool {
        if self.after.versions.is_void() {
            return !row.shape.is_empty();
        }
        let superseded = &self.effect().superseded;
        // A version's text begins with its shape, so most rows need not be turned into versions.
        let later = &superseded[superseded.partition_point(|lost| lost.as_str() < row.shape)..];
        let has_shape = (later.first()).is_some_and(|lost| lost.as_str().starts_with(row.shape));
        let is_lost = |own: Version| {
            later
                .binary_search_by_key(&own.as_str(), Version::as_str)
                .is_ok()
        };
        // Versions outside a partial record may still need the id text, which stubs do not carry.
        let keeps_id = || self.after.is_partial && !row.id.is_empty() && self.id().is_empty();
        has_shape && is_lost(row.version()) && !keeps_id()
    }

    /// The versions to store: the new ones, any [survivor](Self::survivor), and one more if none of
    /// the new ones can carry a new id text.
    pub(crate) fn new_versions(&self) -> &[Version] {
        &self.effect().new
    }

    /// The only version so far, if it still counts. It may be a first version, which is stored only
    /// as its line. That line may be cancelled now, and a merge of records would not see it.
    fn survivor(&self) -> Option<Version> {
        let mut known = self.before.versions.unordered();
        let only = known
            .next()
            .filter(|_| known.next().is_none() && !self.before.is_partial)?;
        let has_expired = self.horizon.expires(only);
        let stored = || {
            if has_expired {
                only.stub()
            } else {
                only.clone()
            }
        };
        self.after.versions.has(only).then(stored)
    }

    fn compare_versions(&self) -> SmallVec<&Version, 1> {
        let all = self.after.versions.unordered();
        let mut new =
            SmallVec::<_, 1>::from_iter(all.filter(|version| !self.before.versions.has(version)));
        if self.after.id != self.before.id
            && new.iter().all(|version| self.horizon.expires(version))
        {
            new.extend(self.after.unexpired(self.horizon));
        }
        new
    }

    /// Whether the change adds only the first version of its id, whose line is also its record.
    pub(crate) fn is_first(&self) -> bool {
        self.before.versions.is_empty()
            && self.after.versions.unordered().count() == 1
            && self.effect().lines.len() == 1
    }

    /// Adds another part of the committed record.
    pub(crate) fn extend(&mut self, part: &ReadingRecord) {
        self.effect.take();
        for record in [&mut self.before, &mut self.after] {
            record.absorb(part);
            record.is_partial = part.is_partial;
            record.all_entries.clone_from(&part.all_entries);
        }
    }

    /// The record that the id will have, for further readings that are judged by `horizon`.
    pub(crate) fn edit(&mut self, horizon: Horizon) -> &mut ReadingRecord {
        self.horizon = horizon;
        self.effect.take();
        &mut self.after
    }

    /// The id text to store with the new versions.
    pub(crate) fn id(&self) -> &str {
        if self.effect().has_id {
            self.after.id()
        } else {
            ""
        }
    }

    /// Passes the change's lines to `take`: removed entries with -1, added entries with 1. There
    /// are none before the horizon, where a purge may have removed the line to cancel.
    pub(crate) fn each_line(&self, mut take: impl FnMut(&ChunkRow<'_>)) {
        if let Some(all) = &self.before.all_entries {
            debug_assert!(self.after.versions.is_void());
            return all.each(|entry| {
                if entry.time_ms >= self.horizon.ms() {
                    take(&ChunkRow {
                        hash: self.hash,
                        id: self.before.id(),
                        count: -1,
                        is_first: false,
                        ..entry
                    });
                }
            });
        }
        let is_first = self.is_first();
        let mut buffer = Vec::new();
        for (entry, count) in &self.effect().lines {
            let record = if *count < 0 {
                &self.before
            } else {
                &self.after
            };
            take(&ChunkRow {
                count: *count,
                is_first,
                ..ChunkRow::new(self.hash, record.id(), entry, &mut buffer)
            });
        }
    }

    fn compare_entries(&self, mut take: impl FnMut(&Version, i64)) {
        let [before, after] = [&self.before, &self.after].map(|record| {
            let mut entries = SmallVec::<_, 1>::from_iter(record.versions.entries());
            entries.retain(|entry| !self.horizon.expires(entry));
            entries.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
            (entries, record.id())
        });
        for (sign, (entries, id), (others, other_id)) in
            [(-1, &before, &after), (1, &after, &before)]
        {
            for entry in entries {
                let found = || others.binary_search_by_key(&entry.as_str(), Version::as_str);
                if id != other_id || found().is_err() {
                    take(entry, sign);
                }
            }
        }
    }
}
