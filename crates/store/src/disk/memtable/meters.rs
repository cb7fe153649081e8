//! The readings of a memtable: records (versions by id) and lines (signed entries by time).
//!
//! Invariant: the record of an id is the union of its rows here and in older memtables and runs.
//! Lines are deltas: the changes made by this memtable's commits.
//!
//! The rows of all tenants are in one list of [pages](super::pages). A tenant has only
//! [their numbers](super::tenant_rows), and [one index](super::record_index) finds those of an id.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::excerpt::{Excerpt, TenantExcerpt};
use super::pages::Pages;
use super::record_index::RecordIndex;
use super::tenant_rows::TenantLines;
use crate::disk::chunk::record::RecordChange;
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::run::section::Section;
use crate::disk::sorter;
use headcount_model::{
    ChunkRow, ErasedTenants, ItemHash, LISTED_TENANTS_MAX, ListsOf, MeterPageQuery, ReadingBatch,
    TenantName, TenantSpan,
};

/// The memory of a tenant, excluding its name. That counts half of its entry in an excerpt, because
/// only one of the two memtables is being flushed.
const TENANT_BYTES: usize = 176;
/// The memory of a line besides its row: its number, and its pointer while a flush sorts them.
const LINE_BYTES: usize = 2 * size_of::<u32>() + sorter::RECORD_BYTES;
/// The same for a record, with its key while a flush sorts them.
const RECORD_BYTES: usize = 4 * size_of::<u32>() + 32;
/// A rough upper bound on the size of a row or key in a run, excluding texts and amounts.
const RUN_ROW_BYTES: usize = 32;

/// The numbers of a tenant's rows.
struct TenantRows {
    /// Stands for the tenant in the index.
    number: u32,
    lines: TenantLines,
    records: Vec<u32>,
}

/// What the rows of all tenants share.
#[derive(Default)]
struct Rows {
    pages: Pages,
    index: RecordIndex,
    /// The memory besides pages, index and shapes.
    other_bytes: usize,
    /// What the shapes take, in memory as in a run.
    shapes_bytes: usize,
    run_bytes: usize,
}

/// Adds rows of one tenant.
struct TenantWriter<'m> {
    own: &'m mut TenantRows,
    name_bytes: usize,
    rows: &'m mut Rows,
}

impl TenantWriter<'_> {
    #[inline]
    fn push(&mut self, row: &ChunkRow<'_>, other_bytes: usize) -> u32 {
        self.rows.other_bytes += other_bytes;
        self.rows.run_bytes += RUN_ROW_BYTES + row.id.len() + row.texts.len() + row.amounts.len();
        self.rows.pages.push(row)
    }

    #[inline]
    fn push_line(&mut self, row: &ChunkRow<'_>) {
        let number = self.push(row, LINE_BYTES);
        let rows = &mut *self.rows;
        if row.is_first {
            rows.index.queue_first((self.own.number, row.hash), number);
        }
        (self.own.lines).push(
            (&rows.pages, number),
            self.name_bytes,
            &mut rows.shapes_bytes,
        );
    }

    fn push_record(&mut self, row: &ChunkRow<'_>) {
        let number = self.push(row, RECORD_BYTES);
        // A run has the shape of a record once per chunk, and each record may have its own.
        self.rows.run_bytes += row.shape.len();
        let id = (self.own.number, row.hash);
        self.rows.index.insert(&self.rows.pages, id, number);
        self.own.records.push(number);
    }
}

/// The readings of a memtable.
#[derive(Default)]
pub(crate) struct Meters {
    tenants: BTreeMap<TenantName, TenantRows>,
    rows: Rows,
}

impl Meters {
    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Memory use in bytes, including what a flush needs.
    pub(crate) fn bytes(&self) -> usize {
        let rows = &self.rows;
        rows.pages.memory_bytes() + rows.index.memory_bytes() + rows.other_bytes + rows.shapes_bytes
    }

    /// A rough upper bound on the bytes that these readings take in a run.
    pub(crate) fn run_bytes(&self) -> usize {
        self.rows.run_bytes + self.rows.shapes_bytes
    }

    /// Adds this memtable's rows of an id to `record`.
    pub(crate) fn add_record(
        &self,
        tenant: &TenantName,
        hash: ItemHash,
        record: &mut StoredRecord,
    ) {
        if let Some(own) = self.tenants.get(tenant) {
            (self.rows.index).add_record(&self.rows.pages, (own.number, hash), record);
        }
    }

    /// Adds lines. One that is a first version is also its id's record.
    pub(crate) fn add_lines(&mut self, lines: &ReadingBatch) {
        for (tenant, rows) in lines.series() {
            let mut writer = self.writer(tenant.into());
            rows.for_each(|at| writer.push_line(&lines.chunk().row(at)));
        }
        self.rows.index.insert_queued();
    }

    /// Adds a change to the lines and the records.
    pub(crate) fn apply(&mut self, change: &RecordChange) {
        let mut writer = self.writer(change.tenant.clone());
        change.each_line(|line| writer.push_line(line));
        self.rows.index.insert_queued();
        if !change.is_first() {
            self.keep(change);
        }
    }

    /// Adds a change to the records alone.
    pub(crate) fn keep(&mut self, change: &RecordChange) {
        let mut writer = self.writer(change.tenant.clone());
        if change.supersedes_any() {
            let id = (writer.own.number, change.hash);
            let Rows { pages, index, .. } = writer.rows;
            index.forget(pages, id, |row| change.supersedes(row));
        }
        let mut buffer = Vec::new();
        for version in change.new_versions() {
            writer.push_record(&ChunkRow::new(
                change.hash,
                change.id(),
                version,
                &mut buffer,
            ));
        }
    }

    /// Adds a row to the records.
    pub(crate) fn keep_row(&mut self, tenant: &TenantName, row: &ChunkRow<'_>) {
        self.writer(tenant.clone()).push_record(row);
    }

    fn writer(&mut self, tenant: TenantName) -> TenantWriter<'_> {
        let name_bytes = tenant.as_str().len();
        let number = self.tenants.len() as u32;
        let own = self.tenants.entry(tenant).or_insert_with(|| {
            self.rows.other_bytes += TENANT_BYTES + name_bytes;
            self.rows.run_bytes += Section::ALL.len() * (RUN_ROW_BYTES + name_bytes);
            TenantRows {
                number,
                lines: TenantLines::default(),
                records: Vec::new(),
            }
        });
        TenantWriter {
            own,
            name_bytes,
            rows: &mut self.rows,
        }
    }

    /// Adds all readings of a newer memtable.
    pub(crate) fn absorb(&mut self, other: &Self) {
        let pages = &other.rows.pages;
        for (tenant, newer) in &other.tenants {
            let mut writer = self.writer(tenant.clone());
            for lines in newer.lines.sorted(pages) {
                lines.rows().for_each(|row| writer.push_line(&row));
            }
            writer.rows.index.insert_queued();
            for number in &newer.records {
                writer.push_record(&pages.row(*number));
            }
        }
    }

    fn excerpt_with(&self, tenants: impl Iterator<Item = TenantExcerpt>) -> Excerpt {
        Excerpt::new(self.rows.pages.clone(), tenants.collect(), self.run_bytes())
    }

    /// An excerpt of all tenants that `erased` does not hide, with their records.
    pub(crate) fn excerpt(&self, erased: &ErasedTenants) -> Excerpt {
        let shown = self.tenants.iter().filter(|(name, _)| !erased.hides(name));
        self.excerpt_with(shown.map(|(name, own)| TenantExcerpt {
            records: own.records.clone(),
            ..lines_of((name, own))
        }))
    }

    /// An excerpt of one tenant's lines.
    pub(crate) fn excerpt_of(&self, tenant: &TenantName) -> Excerpt {
        self.excerpt_with(self.tenants.get_key_value(tenant).into_iter().map(lines_of))
    }

    /// An excerpt of some tenants' lines.
    pub(crate) fn excerpt_in(&self, spans: &[TenantSpan]) -> Excerpt {
        let spanned = spans.iter().flat_map(|it| self.within(it, it.start()));
        self.excerpt_with(spanned.map(lines_of))
    }

    /// Like [`Self::excerpt_in`], for the tenants that have added or cancelled an estimate.
    pub(crate) fn marked_in(&self, span: &TenantSpan) -> Excerpt {
        let spanned = self.within(span, span.start());
        let marked = spanned.filter(|(_, own)| own.lines.has_mark(&self.rows.pages));
        self.excerpt_with(marked.map(lines_of))
    }

    /// An excerpt of the first tenants that a page of lists may look at.
    pub(crate) fn excerpt_of_lists(&self, asked: &ListsOf, erased: &ErasedTenants) -> Excerpt {
        let spans = asked.tenants.iter();
        let spanned = spans.flat_map(|span| self.within(span, asked.start_in(span)));
        let shown = spanned.filter(|(tenant, _)| !erased.hides(tenant));
        self.excerpt_with(shown.take(LISTED_TENANTS_MAX + 1).map(lines_of))
    }

    fn within<'m>(
        &'m self,
        span: &'m TenantSpan,
        start: &'m str,
    ) -> impl Iterator<Item = (&'m TenantName, &'m TenantRows)> {
        let tenants = (self.tenants).range::<str, _>((Bound::Included(start), Bound::Unbounded));
        tenants.take_while(|(tenant, _)| span.has(tenant.as_str()))
    }

    /// An excerpt of the tenants that a page needs. If it reaches one tenant beyond the page's
    /// limit, it stops there and also returns that tenant's name.
    pub(crate) fn excerpt_for(
        &self,
        asked: &MeterPageQuery,
        erased: &ErasedTenants,
    ) -> (Excerpt, Option<TenantName>) {
        let spans = asked.tenants.iter();
        let spanned = spans.flat_map(|span| self.within(span, asked.start_in(span)));
        let has_meter = |own: &TenantRows| {
            let mut meters = own.lines.meters(&self.rows.pages);
            meters.any(|(meter, ..)| meter == asked.meter)
        };
        let (tenants_max, _) = asked.limits();
        let found = spanned.filter(|(tenant, own)| !erased.hides(tenant) && has_meter(own));
        let found = Vec::from_iter(found.take(tenants_max + 1).map(lines_of));
        let last = found.get(tenants_max).map(|own| own.name.clone());
        (self.excerpt_with(found.into_iter()), last)
    }
}

fn lines_of((name, own): (&TenantName, &TenantRows)) -> TenantExcerpt {
    TenantExcerpt {
        name: name.clone(),
        lines: own.lines.clone(),
        records: Vec::new(),
    }
}
