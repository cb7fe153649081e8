//! The readings of a memtable: records (versions by id), lines (signed entries by time) and shapes
//! (line counts per meter and dimension names).
//!
//! Invariant: the record of an id is the union of its rows here and in older memtables and runs.
//! Lines and shapes are deltas: the changes made by this memtable's commits.
//!
//! Rows are appended to chunks, which readers share. A full chunk of lines is sorted and
//! summarized, so that a quota check does not walk a busy tenant's lines. A tenant gets
//! chunks only once it has more than a [few](super::few) readings, or a correction.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::excerpt::{Content, Excerpt, Readings};
use super::few::FewReadings;
use super::indexed::IndexedChunks;
use crate::disk::chunk::ChunkRow;
use crate::disk::chunk::record::{FirstVersion, RecordChange, StagedChange};
use crate::disk::chunk::stored_record::StoredRecord;
use headcount_model::{ErasedTenants, ItemHash, MeterPageQuery, TenantName, TenantSpan};

/// The memory overhead per tenant, including its entry in an excerpt but not its name or rows.
const TENANT_BYTES: usize = 160;
/// The further overhead of a tenant that has chunks.
const CHUNKED_BYTES: usize = 840;

/// Changes one tenant's readings, and keeps account of the memtable's size.
struct TenantWriter<'m> {
    tenant: &'m TenantName,
    own: &'m mut Readings<IndexedChunks>,
    buffer: &'m mut Vec<u8>,
    bytes: &'m mut usize,
}

impl TenantWriter<'_> {
    #[inline]
    fn add_first(&mut self, first: &FirstVersion) {
        match self.own {
            Readings::Few(few) if few.has_room() => *self.bytes += few.push(first),
            _ => self.update(|own, buffer| own.add_first(first, buffer)),
        }
    }

    /// A replayed journal has no [`FirstVersion`], and must need no more memory than its commits.
    fn add(&mut self, change: &RecordChange) {
        match change.as_first() {
            Some(first) => self.add_first(&first),
            None => self.update(|own, buffer| own.add(change, buffer)),
        }
    }

    /// Changes the tenant's chunks, after moving its few readings there.
    #[inline]
    fn update(&mut self, change: impl FnOnce(&mut IndexedChunks, &mut Vec<u8>)) {
        if let Readings::Few(few) = self.own {
            let mut own = Box::new(IndexedChunks::new(self.tenant));
            for first in few.as_slice() {
                own.add_first(first, self.buffer);
            }
            *self.bytes = *self.bytes + CHUNKED_BYTES + own.memory_bytes() - few.memory_bytes();
            *self.own = Readings::Many(own);
        }
        if let Readings::Many(own) = self.own {
            let before = own.memory_bytes();
            change(own, self.buffer);
            *self.bytes = *self.bytes + own.memory_bytes() - before;
        }
    }
}

/// The readings of a memtable, by tenant.
#[derive(Default)]
pub(crate) struct Meters {
    tenants: BTreeMap<TenantName, Readings<IndexedChunks>>,
    bytes: usize,
    buffer: Vec<u8>,
}

impl Meters {
    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Memory use in bytes, including what a flush needs.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A rough upper bound on the bytes that these readings take in a run.
    pub(crate) fn run_bytes(&self) -> usize {
        let each = self.tenants.iter();
        each.map(|(tenant, own)| own.run_bytes(tenant)).sum()
    }

    /// Adds this memtable's rows of an id to `record`.
    pub(crate) fn add_record(
        &self,
        tenant: &TenantName,
        hash: ItemHash,
        record: &mut StoredRecord,
    ) {
        match self.tenants.get(tenant) {
            Some(Readings::Few(few)) => few.add_record(hash, &mut record.narrow),
            Some(Readings::Many(own)) => own.add_record(hash, record),
            None => {}
        }
    }

    /// Adds a change to records, lines and shapes.
    pub(crate) fn apply(&mut self, change: &RecordChange) {
        self.writer(&change.tenant).add(change);
    }

    /// Like `apply`, for several changes that all belong to one tenant.
    pub(crate) fn apply_all(&mut self, changes: &[StagedChange]) {
        let Some((tenant, _)) = changes.first().map(StagedChange::id) else {
            return;
        };
        let mut writer = self.writer(tenant);
        for change in changes {
            match change {
                StagedChange::First(_, first) => writer.add_first(first),
                StagedChange::Other(change) => writer.add(change),
            }
        }
    }

    /// Adds a change to the records alone.
    pub(crate) fn keep(&mut self, change: &RecordChange) {
        let mut writer = self.writer(&change.tenant);
        match change.as_first() {
            Some(first) => writer.add_first(&FirstVersion {
                has_line: false,
                ..first
            }),
            None => writer.update(|own, buffer| own.add_versions(change, buffer)),
        }
    }

    /// Adds a row to the records.
    pub(crate) fn keep_row(&mut self, tenant: &TenantName, row: &ChunkRow<'_>) {
        self.writer(tenant).update(|own, _| own.push_record(row));
    }

    fn writer<'m>(&'m mut self, tenant: &'m TenantName) -> TenantWriter<'m> {
        let own = self.tenants.entry(tenant.clone()).or_insert_with(|| {
            self.bytes += TENANT_BYTES + 2 * tenant.as_str().len();
            Readings::Few(FewReadings::default())
        });
        TenantWriter {
            tenant,
            own,
            buffer: &mut self.buffer,
            bytes: &mut self.bytes,
        }
    }

    /// Adds all readings of a newer memtable.
    pub(crate) fn absorb(&mut self, other: &Self) {
        for (tenant, newer) in &other.tenants {
            let mut writer = self.writer(tenant);
            match newer {
                Readings::Few(few) => few.as_slice().iter().for_each(|new| writer.add_first(new)),
                Readings::Many(newer) => writer.update(|own, _| own.absorb(newer)),
            }
        }
    }

    /// An excerpt of all tenants that `erased` does not hide.
    pub(crate) fn excerpt(&self, erased: &ErasedTenants) -> Excerpt {
        let shown = self
            .tenants
            .iter()
            .filter(|(tenant, _)| !erased.hides(tenant));
        Excerpt::of(Content::Records, shown)
    }

    /// An excerpt of one tenant's lines and shapes.
    pub(crate) fn excerpt_of(&self, tenant: &TenantName) -> Excerpt {
        Excerpt::of(Content::Lines, self.tenants.get_key_value(tenant))
    }

    /// The shapes of some tenants.
    pub(crate) fn shapes_in(&self, spans: &[TenantSpan]) -> Excerpt {
        Excerpt::of(
            Content::Shapes,
            spans.iter().flat_map(|span| self.within(span)),
        )
    }

    /// Like [`Self::shapes_in`], for the tenants that have added or cancelled an estimate.
    pub(crate) fn marked_shapes_in(&self, span: &TenantSpan) -> Excerpt {
        let marked = self.within(span).filter(|(_, own)| own.has_mark());
        Excerpt::of(Content::Shapes, marked)
    }

    fn within<'m>(
        &'m self,
        span: &'m TenantSpan,
    ) -> impl Iterator<Item = (&'m TenantName, &'m Readings<IndexedChunks>)> {
        let from = (Bound::Included(span.start()), Bound::Unbounded);
        let tenants = self.tenants.range::<str, _>(from);
        tenants.take_while(|(tenant, _)| span.has(tenant.as_str()))
    }

    /// An excerpt of the tenants that a page needs. If it reaches one tenant beyond the page's
    /// limit, it stops there and also returns that tenant's name.
    pub(crate) fn excerpt_for(
        &self,
        asked: &MeterPageQuery,
        erased: &ErasedTenants,
    ) -> (Excerpt, Option<TenantName>) {
        let of_spans = asked.tenants.iter().flat_map(|span| {
            let from = (Bound::Included(asked.start_in(span)), Bound::Unbounded);
            let tenants = self.tenants.range::<str, _>(from);
            tenants.take_while(|(tenant, _)| span.has(tenant.as_str()))
        });
        let (tenants_max, _) = asked.limits();
        let found =
            of_spans.filter(|(tenant, own)| !erased.hides(tenant) && own.has_meter(&asked.meter));
        let found = Vec::from_iter(found.take(tenants_max + 1));
        let last = found.get(tenants_max).map(|(tenant, _)| (*tenant).clone());
        (Excerpt::of(Content::Lines, found), last)
    }
}
