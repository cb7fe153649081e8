//! Lists the tenants that have a meter, from their shapes (signed line counts per meter and
//! dimension names).
//!
//! Invariant: the list ascends, and has no erased tenant. It reads only as far as it is asked to,
//! because a page's groups may fill it long before its limit of tenants.

use std::collections::VecDeque;

use super::work::{ReadStop, Work};
use crate::StoreError;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::{SEPARATOR, Section, past, shape_count, tenant_of};
use headcount_model::{ErasedTenants, MeterPageQuery, TenantName, TenantSpan};

/// The most lines of a [small](PageTenant::is_small) tenant. Tests have both kinds.
const SMALL_LINES_MAX: u64 = if cfg!(test) { 8 } else { 64 };

/// A tenant of a page.
pub(super) struct PageTenant {
    pub(super) tenant: TenantName,
    /// Whether the tenant has so few lines of the meter that a running total and summaries
    /// would cost more than the scan. The only tenant of a query is never small.
    pub(super) is_small: bool,
}

/// The tenants of a page, and the next one if there is any.
pub(super) struct TenantList<'l> {
    asked: &'l MeterPageQuery,
    shapes: RowMerge<'l>,
    erased: &'l ErasedTenants,
    /// The last tenant whose shapes in memory are known; `None` if all are.
    complete_to: Option<&'l TenantName>,
    work: &'l Work<'l>,
    /// The spans that have not ended. `shapes` is within the first, or before it.
    spans: &'l [TenantSpan],
    is_within_span: bool,
    /// How many more tenants may be found.
    left: usize,
    ahead: VecDeque<PageTenant>,
    key: Vec<u8>,
}

impl<'l> TenantList<'l> {
    pub(super) fn new(
        asked: &'l MeterPageQuery,
        shapes: RowMerge<'l>,
        erased: &'l ErasedTenants,
        complete_to: Option<&'l TenantName>,
        work: &'l Work<'l>,
    ) -> Self {
        Self {
            asked,
            shapes,
            erased,
            complete_to,
            work,
            spans: &asked.tenants,
            is_within_span: false,
            left: asked.limits().0 + 1,
            ahead: VecDeque::new(),
            key: Vec::new(),
        }
    }

    /// The last tenant that the list can have; `None` if it is not cut short.
    pub(super) fn complete_to(&self) -> Option<&TenantName> {
        self.complete_to
    }

    /// The next tenants: at least `count` of them, unless the list ends before.
    pub(super) fn peek(&mut self, count: usize) -> Result<&VecDeque<PageTenant>, ReadStop> {
        while self.ahead.len() < count
            && self.left > 0
            && let Some(tenant) = self.tenant_in_spans()?
        {
            self.work.count(1)?;
            let lines = self.count_lines(&tenant)?;
            let after = self.asked.after.as_ref();
            let is_done = after.is_some_and(|end| end.group.is_none() && end.tenant == tenant);
            if lines > 0 && !is_done && !self.erased.hides(&tenant) {
                let is_alone = matches!(self.asked.tenants[..], [TenantSpan::One(_)]);
                let is_small = lines <= SMALL_LINES_MAX && !is_alone;
                self.ahead.push_back(PageTenant { tenant, is_small });
                self.left -= 1;
            }
        }
        Ok(&self.ahead)
    }

    pub(super) fn next(&mut self) -> Result<Option<PageTenant>, ReadStop> {
        self.peek(1)?;
        Ok(self.ahead.pop_front())
    }

    /// Moves to the next shape of a selected tenant, and returns that tenant.
    fn tenant_in_spans(&mut self) -> Result<Option<TenantName>, StoreError> {
        while let [span, later @ ..] = self.spans {
            if !self.is_within_span {
                let start = self.asked.start_in(span).as_bytes();
                (self.shapes).seek(&[&[Section::Shapes as u8], start].concat())?;
            }
            let is_known = |tenant: &_| self.complete_to.is_none_or(|last| tenant <= last);
            let found = next_tenant(&self.shapes)?;
            let found = found.filter(|tenant| span.has(tenant.as_str()) && is_known(tenant));
            self.is_within_span = found.is_some();
            if self.is_within_span {
                return Ok(found);
            }
            self.spans = later;
        }
        Ok(None)
    }

    /// Counts a tenant's lines of the meter until they exceed [`SMALL_LINES_MAX`], and moves past
    /// the tenant's shapes.
    fn count_lines(&mut self, tenant: &TenantName) -> Result<u64, StoreError> {
        let shapes = &mut self.shapes;
        let meter = &self.asked.meter;
        let mut lines = 0;
        let mut key = std::mem::take(&mut self.key);
        key.clear();
        key.push(Section::Shapes as u8);
        for field in [tenant.as_str(), meter] {
            key.extend_from_slice(field.as_bytes());
            key.push(SEPARATOR);
        }
        shapes.seek(&key)?;
        while let Some((_, count)) = shapes.within(&key).filter(|_| lines <= SMALL_LINES_MAX) {
            let count = shape_count(count).ok_or_else(|| shapes.bad_row())?;
            lines += count.unsigned_abs();
            shapes.advance()?;
        }
        key.truncate(key.len() - meter.len() - 1);
        self.key = past(key);
        shapes.seek(&self.key).map(|()| lines)
    }
}

/// The tenant of the current row, if it is a shape row.
pub(super) fn next_tenant(shapes: &RowMerge<'_>) -> Result<Option<TenantName>, StoreError> {
    let key = shapes.row().filter(|(key, _)| Section::Shapes.has(key));
    let name = |(key, _)| TenantName::new(str::from_utf8(tenant_of(key)).ok()?).ok();
    key.map(|row| name(row).ok_or_else(|| shapes.bad_row()))
        .transpose()
}
