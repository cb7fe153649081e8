//! Collects the distinct values of a dimension for one tenant, once the page's groups are known.
//!
//! Invariant: the set exceeds its limit by at most one batch, and the scan stops there.

use super::query::{Query, Row};
use super::scanner::{Access, Scanner};
use super::work::Stop;
use crate::disk::chunk::projection::{Dimension, Projection};
use headcount_model::{
    DISTINCT_BATCH_MAX, DISTINCT_PAIRS_SMALL, Fit, GroupKey, ItemHash, Member, TenantCells,
    TenantName,
};

/// The hash of each row's value. A dictionary entry is hashed once, and only if a row has it.
fn hashes_of(dimension: &Dimension, rows: &[Row]) -> impl Iterator<Item = ItemHash> {
    let (mut texts, mut known) = (
        Vec::with_capacity(rows.len()),
        vec![None; dimension.texts.len()],
    );
    let indexes = Vec::from_iter(rows.iter().map(|row| {
        *known[dimension.codes[row.at]].get_or_insert_with(|| {
            texts.push(dimension.text(row.at));
            texts.len() - 1
        })
    }));
    let hashes = ItemHash::of_ids(texts);
    indexes.into_iter().map(move |index| hashes[index])
}

/// The index of each row's group in the page, if it is there.
fn groups_of(
    query: &Query<'_>,
    lines: &Projection,
    rows: &[Row],
    cells: &TenantCells,
) -> impl Iterator<Item = Option<usize>> {
    let (codes, bound) = query.group_codes(lines, rows);
    let mut known = vec![None; bound];
    rows.iter().zip(codes).map(move |(row, code)| {
        let compare = |(key, _): &(GroupKey, _)| {
            key.iter()
                .map(String::as_str)
                .cmp(query.group_of(lines, row.at))
        };
        *known[code].get_or_insert_with(|| cells.groups.binary_search_by(compare).ok())
    })
}

/// Adds the tenant's values to `cells`, if the query counts any.
pub(super) fn collect(
    scanner: &mut Scanner<'_>,
    tenant: &TenantName,
    cells: &mut TenantCells,
    members_max: usize,
) -> Result<Fit, Stop> {
    let (query, mut batch, mut fit) = (scanner.query, Vec::new(), Fit::All);
    let Some(counted) = query.counted else {
        return Ok(fit);
    };
    let scanned = scanner.scan_live(tenant, Access::Lines, &mut |lines, mut rows| {
        let dimension = &lines.dimensions[counted];
        rows.retain(|row| !dimension.text(row.at).is_empty());
        let found = hashes_of(dimension, &rows).zip(groups_of(query, lines, &rows, cells));
        batch.extend(
            found
                .zip(&rows)
                .map(|((value, group), row)| Member::new(value, row.bucket, group)),
        );
        // Each batch is merged with the whole set, so batches grow with it.
        if batch.len()
            >= cells
                .values
                .members()
                .len()
                .clamp(DISTINCT_PAIRS_SMALL, DISTINCT_BATCH_MAX / 2)
        {
            fit = fit.min(cells.add_values(&batch, members_max));
            batch.clear();
        }
        (fit > Fit::Nothing).then_some(()).ok_or(Stop::Overflow)
    });
    match scanned {
        Err(Stop::Overflow) => Ok(Fit::Nothing),
        scanned => scanned.map(|()| fit.min(cells.add_values(&batch, members_max))),
    }
}
