//! Which answers take too long to be processed on one of Tokio's workers.
//!
//! Invariant: each check takes a small part of the time of the work that it judges.

use std::collections::{BTreeMap, BTreeSet};

use headcount_model::{MeterPage, TenantCells};

/// Building and writing this many rows or buckets takes a worker about 0.1 ms.
pub const SHORT_ROWS_MAX: usize = 256;

/// The buckets of a tenant and of its groups, and its distinct values.
pub fn rows_of_tenant(cells: &TenantCells) -> usize {
    cells.buckets.len() * (1 + cells.groups.len()) + cells.values.members().len()
}

pub(crate) fn rows_of_page(page: &MeterPage) -> usize {
    page.tenants.values().map(rows_of_tenant).sum()
}

/// The number of meters and of their dimensions.
pub(crate) fn names(names: &BTreeMap<String, BTreeSet<String>>) -> usize {
    names.len() + names.values().map(BTreeSet::len).sum::<usize>()
}

/// Whether a page is too large to be processed on a worker.
pub fn is_long(page: &MeterPage) -> bool {
    rows_of_page(page) > SHORT_ROWS_MAX
}

/// Whether there are too many names of meters and dimensions to process or free them on a worker.
pub fn has_many_names(all: &BTreeMap<String, BTreeSet<String>>) -> bool {
    names(all) > SHORT_ROWS_MAX
}
