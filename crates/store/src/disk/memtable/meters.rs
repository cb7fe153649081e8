//! The readings of a memtable: records (versions by id), lines (signed entries by time) and shapes
//! (line counts per meter and dimension names).
//!
//! Invariant: the record of an id is the union of its rows here and in older memtables and runs.
//! Lines and shapes are deltas: the changes made by this memtable's commits.
//!
//! Rows are appended to chunks, which readers share. A full chunk of lines is sorted and
//! summarized, so that a quota check does not walk a busy tenant's lines.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Bound;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::excerpt::{CHUNK_ROWS, Excerpt, TenantChunks};
use crate::disk::chunk::record::{Change, FirstVersion, Record, StagedChange};
use crate::disk::chunk::{Chunk, ChunkRow, Kind};
use crate::disk::run::block;
use headcount_model::{ErasedTenants, ItemHash, PageOf, TenantName, TenantSpan};

/// The memory overhead per tenant, including its entry in an excerpt but not its name or rows.
const TENANT_BYTES: usize = 1_000;
/// The memory of a record besides its row: its slot in an index that is half full.
const INDEXED_BYTES: usize = 12;

#[derive(Default)]
struct OfTenant {
    chunks: TenantChunks,
    /// A hash index from an id's hash to the numbers of its record rows that may still be live.
    index: HashTable<u32>,
}

fn record_row(records: &[Arc<Chunk>], number: u32) -> ChunkRow<'_> {
    records[number as usize / CHUNK_ROWS].row(number as usize % CHUNK_ROWS)
}

fn record_hash(records: &[Arc<Chunk>], number: u32) -> ItemHash {
    let (chunk, at) = (number as usize / CHUNK_ROWS, number as usize % CHUNK_ROWS);
    records[chunk].key(Kind::Record, at).hash
}

#[inline]
fn digest(hasher: &DefaultHashBuilder, hash: ItemHash) -> u64 {
    hasher.hash_one(block::number(hash))
}

impl OfTenant {
    #[inline]
    fn add(
        &mut self,
        change: &Change,
        with_lines: bool,
        hasher: &DefaultHashBuilder,
        buffer: &mut Vec<u8>,
    ) {
        let (Change { hash, horizon, .. }, id) = (change, change.id());
        let is_new = change.before.versions.is_empty();
        if !is_new {
            self.forget_superseded(change, digest(hasher, *hash));
        }
        let new = change.new_versions();
        // Fast path: a new id with one version uses the same row as its record and its line.
        let is_own_line = with_lines && is_new && new.len() == 1;
        for version in new {
            let row = ChunkRow::new(*hash, id, version, buffer);
            self.push_record(&row, hasher);
            if is_own_line && !version.is_void() && row.time_ms >= horizon.ms() {
                self.chunks.push_line(&row);
            }
        }
        if with_lines && !is_own_line {
            change.each_line(|entry, id, count| {
                let row = ChunkRow::new(*hash, id, entry, buffer);
                self.chunks.push_line(&ChunkRow { count, ..row });
            });
        }
    }

    #[inline]
    fn add_first(
        &mut self,
        first: &FirstVersion,
        hasher: &DefaultHashBuilder,
        buffer: &mut Vec<u8>,
    ) {
        let (version, id) = first.texts();
        let row = ChunkRow::of_text(first.hash, id, version, buffer);
        self.push_record(&row, hasher);
        if !version.is_empty() {
            self.chunks.push_line(&row);
        }
    }

    fn push_record(&mut self, row: &ChunkRow<'_>, hasher: &DefaultHashBuilder) {
        let number = self.chunks.push_record(row);
        let records = &self.chunks.records;
        let rehash = |number: &u32| digest(hasher, record_hash(records, *number));
        (self.index).insert_unique(digest(hasher, row.hash), number, rehash);
    }

    fn record_rows(
        &self,
        hash: ItemHash,
        digest: u64,
    ) -> impl Iterator<Item = (u32, ChunkRow<'_>)> {
        let numbers = self.index.iter_hash(digest).copied();
        let rows = numbers.map(|number| (number, record_row(&self.chunks.records, number)));
        rows.filter(move |(_, row)| row.hash == hash)
    }

    /// Removes superseded versions from the index. Otherwise each correction of an id would read
    /// all earlier versions.
    fn forget_superseded(&mut self, change: &Change, digest: u64) {
        let rows = self.record_rows(change.hash, digest);
        let superseded = rows.filter(|(_, row)| !change.after.versions.has(&row.version()));
        for number in Vec::from_iter(superseded.map(|(number, _)| number)) {
            if let Ok(entry) = self.index.find_entry(digest, |indexed| *indexed == number) {
                entry.remove();
            }
        }
    }
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Meters {
    tenants: BTreeMap<TenantName, OfTenant>,
    hasher: DefaultHashBuilder,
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
        each.map(|(tenant, own)| own.chunks.run_bytes(tenant)).sum()
    }

    /// Merges this memtable's rows of an id into `record`.
    pub(crate) fn add_record(&self, tenant: &TenantName, hash: ItemHash, record: &mut Record) {
        if let Some(own) = self.tenants.get(tenant) {
            let rows = own.record_rows(hash, digest(&self.hasher, hash));
            rows.for_each(|(_, row)| record.add_row(&row));
        }
    }

    /// Adds a change to records, lines and shapes.
    pub(crate) fn apply(&mut self, change: &Change) {
        self.add(change, true);
    }

    /// Like `apply`, for several changes that all belong to one tenant.
    pub(crate) fn apply_all(&mut self, changes: &[StagedChange]) {
        let Some((tenant, _)) = changes.first().map(StagedChange::id) else {
            return;
        };
        self.update(tenant, |own, hasher, buffer| {
            for change in changes {
                match change {
                    StagedChange::First(first) => own.add_first(first, hasher, buffer),
                    StagedChange::Other(change) => own.add(change, true, hasher, buffer),
                }
            }
        });
    }

    /// Adds a change to the records alone.
    pub(crate) fn keep(&mut self, change: &Change) {
        self.add(change, false);
    }

    fn add(&mut self, change: &Change, with_lines: bool) {
        self.update(&change.tenant, |own, hasher, buffer| {
            own.add(change, with_lines, hasher, buffer)
        });
    }

    /// Changes a tenant, and keeps account of its size.
    #[inline]
    fn update(
        &mut self,
        tenant: &TenantName,
        change: impl FnOnce(&mut OfTenant, &DefaultHashBuilder, &mut Vec<u8>),
    ) {
        let own = self.tenants.entry(tenant.clone()).or_insert_with(|| {
            self.bytes += TENANT_BYTES + 2 * tenant.as_str().len();
            OfTenant::default()
        });
        let bytes = |own: &OfTenant| own.chunks.size.memory_bytes + own.index.len() * INDEXED_BYTES;
        let before = bytes(own);
        change(own, &self.hasher, &mut self.buffer);
        self.bytes = self.bytes + bytes(own) - before;
    }

    /// Adds all readings of a newer memtable.
    pub(crate) fn absorb(&mut self, other: &Self) {
        for (tenant, OfTenant { chunks, .. }) in &other.tenants {
            self.update(tenant, |own, hasher, _| {
                let records = chunks.records.iter().flat_map(|chunk| chunk.rows());
                records.for_each(|row| own.push_record(&row, hasher));
                let lines = chunks.lines.iter().flat_map(|chunk| chunk.lines.rows());
                lines.for_each(|row| own.chunks.push_line(&row));
            });
        }
    }

    /// An excerpt of all tenants that `erased` does not hide.
    pub(crate) fn excerpt(&self, erased: &ErasedTenants) -> Excerpt {
        let shown = self
            .tenants
            .iter()
            .filter(|(tenant, _)| !erased.hides(tenant));
        Excerpt::of(shown.map(|(tenant, own)| (tenant, &own.chunks)))
    }

    /// An excerpt of one tenant's lines and shapes.
    pub(crate) fn excerpt_of(&self, tenant: &TenantName) -> Excerpt {
        let found = self.tenants.get_key_value(tenant).into_iter();
        Excerpt::of_lines(found.map(|(tenant, own)| (tenant, &own.chunks)))
    }

    /// The shapes of some tenants.
    pub(crate) fn shapes_in(&self, spans: &[TenantSpan]) -> Excerpt {
        let of_spans = spans.iter().flat_map(|span| {
            let from = (Bound::Included(span.start()), Bound::Unbounded);
            let tenants = self.tenants.range::<str, _>(from);
            tenants.take_while(|(tenant, _)| span.has(tenant.as_str()))
        });
        Excerpt::of_shapes(of_spans.map(|(tenant, own)| (tenant, &own.chunks)))
    }

    /// An excerpt of the tenants that a page needs. If it reaches one tenant beyond the page's
    /// limit, it stops there and also returns that tenant's name.
    pub(crate) fn excerpt_for(
        &self,
        asked: &PageOf,
        erased: &ErasedTenants,
    ) -> (Excerpt, Option<TenantName>) {
        let of_spans = asked.tenants.iter().flat_map(|span| {
            let from = (Bound::Included(asked.start_in(span)), Bound::Unbounded);
            let tenants = self.tenants.range::<str, _>(from);
            tenants.take_while(|(tenant, _)| span.has(tenant.as_str()))
        });
        let (tenants_max, _) = asked.limits();
        let found = of_spans
            .map(|(tenant, own)| (tenant, &own.chunks))
            .filter(|(tenant, chunks)| !erased.hides(tenant) && chunks.has_meter(&asked.meter));
        let found = Vec::from_iter(found.take(tenants_max + 1));
        let last = found.get(tenants_max).map(|(tenant, _)| (*tenant).clone());
        (Excerpt::of_lines(found.into_iter()), last)
    }
}
