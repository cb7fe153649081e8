//! Ranks a tenant's groups by scans, if they are more than a page holds.
//!
//! Invariant: the winners are those of a ranking of all pages: the greatest totals, with ties in
//! key order.
//!
//! A group's rank needs only its total, so a [`Slice`] holds far more groups than a page does. If
//! that is too few, each scan takes the next range of keys. A last scan reads the buckets of the
//! winners.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use hashbrown::HashSet;

use super::aggregate::{add_rows, fill_slice, scan};
use super::groups::GroupTable;
use super::scanner::LineScanner;
use super::work::ReadStop;
use crate::disk::totals::slice::Slice;
use headcount_model::{
    Aggregate, BucketAggregate, DIMENSION_BYTES_MAX, Decimal, TenantCells, TenantName,
};

/// Without becoming a long scan, the totals may take the memory of this many pages. A coordinator
/// reserves that much for copies of the page, which exist only after the totals are dropped.
const PAGES_OF_MEMORY: usize = 3;
/// The memory of the totals: half of a long scan's. Tests need several slices.
const SLICE_BYTES_MAX: usize = if cfg!(test) { 64 << 10 } else { 32 << 20 };

/// The keys of the `top` greatest groups. More than `reserved_bytes` make the read a long scan.
fn winners(
    scanner: &mut LineScanner<'_>,
    tenant: &TenantName,
    top: usize,
    reserved_bytes: usize,
) -> Result<HashSet<String>, ReadStop> {
    let aggregate = scanner.query.asked.aggregate;
    let work = scanner.work;
    let bytes_max = |bytes| {
        if bytes > reserved_bytes {
            work.require_long_scan()?;
        }
        Ok(SLICE_BYTES_MAX)
    };
    let mut best = BinaryHeap::<(Reverse<Option<Decimal>>, String)>::new();
    let mut next = Some(String::new());
    while let Some(start) = next {
        let mut slice = Slice::new(aggregate, start, false);
        fill_slice(scanner, tenant, &mut slice, &bytes_max)?;
        let rows = (0..slice.len()).map(|row| slice.row(row));
        for row in rows.filter(|row| row.count != 0) {
            let total = Reverse(row.cell.map(|(_, value)| value));
            if best.len() < top {
                best.push((total, row.group.to_owned()));
            } else if let Some(mut last) = best.peek_mut()
                && (total, row.group) < (last.0, last.1.as_str())
            {
                *last = (total, row.group.to_owned());
            }
        }
        next = slice.keys.end;
    }
    Ok(best.into_iter().map(|(_, key)| key).collect())
}

/// Replaces the tenant's first groups by the winners, if the query asks for a ranking, more pages
/// would follow, and the winners fit. `groups_max` includes one group beyond the page.
pub(super) fn keep_winners(
    scanner: &mut LineScanner<'_>,
    tenant: &TenantName,
    cells: &mut TenantCells,
    groups_max: usize,
) -> Result<(), ReadStop> {
    let query = scanner.query;
    let asked = scanner.query.asked;
    let has_totals = !matches!(asked.aggregate, Aggregate::Distinct | Aggregate::Digest);
    let is_wanted = has_totals && asked.after.is_none() && cells.groups.len() == groups_max;
    let Some(top) = asked.top.filter(|top| is_wanted && *top < groups_max) else {
        return Ok(());
    };
    cells.groups.clear();
    let group_bytes = asked.period.buckets() * size_of::<BucketAggregate>()
        + asked.by.len() * DIMENSION_BYTES_MAX;
    let reserved_bytes = PAGES_OF_MEMORY * groups_max * group_bytes;
    let winners = winners(scanner, tenant, top, reserved_bytes)?;
    let mut groups = GroupTable::new(asked, None, groups_max);
    let mut key = String::new();
    scan(scanner, tenant, &mut |from, mut rows| {
        rows.retain(|row| winners.contains(query.key_of(from, row.at, &mut key)));
        add_rows(query, from, &rows, &mut groups);
        Ok(())
    })?;
    groups.drain_into(&mut cells.groups);
    Ok(())
}
