//! An excerpt: a snapshot of some tenants' readings in a memtable, which is read without its lock.
//!
//! Invariant: an excerpt shows nothing of a later commit.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::pages::{Pages, Selection};
use super::tenant_rows::TenantLines;
use crate::disk::chunk::ChunkKind;
use crate::disk::run::row_merge::RowBuffer;
use crate::disk::run::section::put_shape_key;
use crate::util::search::partition_point_near;
use headcount_model::{TenantName, put_signed};

/// The numbers of a tenant's rows in an excerpt.
pub(super) struct TenantExcerpt {
    pub(super) name: TenantName,
    pub(super) lines: TenantLines,
    /// Empty unless the excerpt is of all tenants.
    pub(super) records: Vec<u32>,
}

/// See the module documentation.
pub(crate) struct Excerpt {
    pages: Pages,
    /// Ascending by name.
    tenants: Vec<TenantExcerpt>,
    /// A rough upper bound on the whole memtable's bytes in a run.
    pub(crate) run_bytes: usize,
    /// Where the last search ended. Flushes and pages of totals ask for the tenants in order.
    hint: AtomicUsize,
}

impl Excerpt {
    pub(super) fn new(pages: Pages, tenants: Vec<TenantExcerpt>, run_bytes: usize) -> Self {
        Self {
            pages,
            tenants,
            run_bytes,
            hint: AtomicUsize::new(0),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// The number of tenants up to and including `tenant`.
    fn rank(&self, tenant: &TenantName) -> usize {
        let hint = self.hint.load(Ordering::Relaxed);
        let rank = partition_point_near(&self.tenants, hint, |own| own.name <= *tenant);
        self.hint.store(rank, Ordering::Relaxed);
        rank
    }

    fn find(&self, tenant: &TenantName) -> Option<&TenantExcerpt> {
        let own = self.tenants[..self.rank(tenant)].last();
        own.filter(|own| own.name == *tenant)
    }

    /// The first tenant after `tenant`, or the very first for `None`.
    pub(crate) fn tenant_after(&self, tenant: Option<&TenantName>) -> Option<&TenantName> {
        let passed = tenant.map_or(0, |tenant| self.rank(tenant));
        self.tenants.get(passed).map(|own| &own.name)
    }

    /// All lines of a tenant; `None` if they are many.
    pub(crate) fn few_lines(&self, tenant: &TenantName) -> Option<Selection<'_>> {
        match self.find(tenant) {
            Some(own) => own.lines.few(&self.pages),
            None => Some(self.pages.select(Vec::new())),
        }
    }

    /// A tenant's lines within `times`, in no order, in parts of a few hundred.
    pub(crate) fn lines_within<'e>(
        &'e self,
        tenant: &TenantName,
        times: &Range<u64>,
    ) -> impl Iterator<Item = Selection<'e>> + use<'e> {
        let own = self.find(tenant);
        (own.map(|own| own.lines.within(&self.pages, times.clone())))
            .into_iter()
            .flatten()
    }

    /// A tenant's records or lines, in parts that are each sorted. First versions are only lines.
    pub(crate) fn sorted<'e>(
        &'e self,
        tenant: &TenantName,
        kind: ChunkKind,
    ) -> impl Iterator<Item = Selection<'e>> + use<'e> {
        let own = self.find(tenant);
        let records = own.filter(|own| kind == ChunkKind::Record && !own.records.is_empty());
        let records = records.map(|own| self.pages.sorted(&own.records, kind));
        let lines = own.filter(|_| kind != ChunkKind::Record).into_iter();
        (lines.flat_map(|own| own.lines.sorted(&self.pages))).chain(records)
    }

    /// Sorts the records up front for a reader that seeks repeatedly.
    pub(crate) fn sort_records(&mut self) {
        for own in &mut self.tenants {
            let key = |number: &u32| ChunkKind::Record.key(self.pages.slot(*number));
            own.records.sort_by_cached_key(key);
        }
    }

    /// The shape rows of `meter`, or of all meters for `None`.
    pub(crate) fn shape_rows(&self, meter: Option<&str>) -> RowBuffer {
        let mut rows = RowBuffer::default();
        let mut key = Vec::new();
        for own in &self.tenants {
            let first = rows.len();
            for (its, names, count) in own.lines.meters(&self.pages) {
                if meter.is_none_or(|meter| meter == its) {
                    put_shape_key(&mut key, own.name.as_str(), its, names);
                    rows.push(&key, |value| put_signed(value, count.into()));
                }
            }
            rows.sort_from(first);
        }
        rows
    }
}
