//! Computes a measure of one tenant's meter, by bucket and group.
//!
//! Invariant: measures that add take lines (signed entries) of both signs, which cancel in the
//! sum. The other measures take only live lines.

use super::backlog::SharedVisit;
use super::groups::{Addend, GroupTable};
use super::query::{ColumnQuery, SelectedRow};
use super::scanner::{Access, LineScanner};
use super::work::ReadStop;
use crate::disk::chunk::ChunkKind;
use crate::disk::chunk::projection::Projection;
use crate::disk::chunk::summary::SummaryRange;
use crate::disk::totals::slice::{Slice, SliceRow};
use headcount_model::{
    Aggregate, BucketAggregate, Digest, GroupCells, GroupKey, METER_CELLS_MAX, TenantCells,
    TenantName,
};

/// The group limit of an extra pass, needed when cancelled groups took up the previous pass's
/// slots.
const PASS_GROUPS_MAX: usize = 10_000;
/// The most scans of a page. If corrections have emptied so many groups that it is still short, a
/// merge fills it: that costs several scans, but meets no cancelled group.
const SCANS_MAX: usize = 3;

/// What a row contributes to its bucket.
#[inline]
pub(super) fn cell_of(aggregate: Aggregate, rows: &Projection, at: usize) -> BucketAggregate {
    // A summary's digests have their signs already.
    let is_negated = rows.kind == ChunkKind::Line && rows.counts[at] < 0;
    Some(match aggregate {
        Aggregate::Distinct => return None,
        Aggregate::Count => (0, rows.counts[at].into()),
        Aggregate::Digest if is_negated => (0, (-Digest::from(rows.values[at])).into()),
        Aggregate::Sum => (0, rows.signed_value(at)),
        Aggregate::Max | Aggregate::Digest => (0, rows.values[at]),
        Aggregate::Latest => (rows.times_ms[at], rows.values[at]),
    })
}

/// Adds rows to their groups. They are added up by their codes first, so that a row costs no search
/// for its group.
pub(super) fn add_rows(
    query: &ColumnQuery<'_>,
    projection: &Projection,
    rows: &[SelectedRow],
    groups: &mut GroupTable,
) {
    let aggregate = groups.aggregate;
    let (codes, bound) = query.group_codes(projection, rows);
    if bound > rows.len() {
        // The codes hardly repeat.
        for &SelectedRow { at, bucket } in rows {
            let count = projection.counts[at];
            let cell = cell_of(aggregate, projection, at);
            groups.add(
                query.group_of(projection, at),
                &Addend {
                    bucket,
                    count,
                    cell,
                },
            );
        }
        return;
    }
    // For each code: one of its rows, and the subtotal of its current bucket.
    let mut subtotals = vec![None::<(usize, Addend)>; bound];
    let mut flush = |(at, addend)| groups.add(query.group_of(projection, at), &addend);
    for (&SelectedRow { at, bucket }, code) in rows.iter().zip(codes) {
        let count = projection.counts[at];
        let cell = cell_of(aggregate, projection, at);
        match &mut subtotals[code] {
            Some((_, subtotal)) if subtotal.bucket == bucket => {
                subtotal.count = subtotal.count.wrapping_add(count);
                subtotal.cell = aggregate.merge(subtotal.cell, cell);
            }
            other => other
                .replace((
                    at,
                    Addend {
                        bucket,
                        count,
                        cell,
                    },
                ))
                .into_iter()
                .for_each(&mut flush),
        }
    }
    subtotals.into_iter().flatten().for_each(flush);
}

/// Removes the rows whose groups are on other pages, and adds them to the tenant's buckets alone.
/// That mostly takes one comparison, where grouping takes a hash lookup for each further dimension.
fn remove_other_pages(
    query: &ColumnQuery<'_>,
    projection: &Projection,
    rows: &mut Vec<SelectedRow>,
    groups: &mut GroupTable,
) {
    let [after, last] = groups.bounds();
    if after.is_none() && last.is_none() {
        return;
    }
    rows.retain(|&SelectedRow { at, bucket }| {
        let compare =
            |key: &GroupKey| (query.group_of(projection, at)).cmp(key.iter().map(String::as_str));
        let is_on_page = after.as_ref().is_none_or(|after| compare(after).is_gt())
            && last.as_ref().is_none_or(|last| compare(last).is_le());
        if !is_on_page {
            let cell = cell_of(groups.aggregate, projection, at);
            groups.buckets[bucket] = groups.aggregate.merge(groups.buckets[bucket], cell);
        }
        is_on_page
    });
}

/// A summary has digests only of all its groups together.
fn digest_access(query: &ColumnQuery<'_>, range: SummaryRange) -> Access {
    if range.has_digests && query.wanted.names.is_empty() {
        Access::Summary
    } else {
        Access::Lines
    }
}

/// Visits the lines and summaries that the query's measure needs.
pub(super) fn scan(
    scanner: &mut LineScanner<'_>,
    tenant: &TenantName,
    visit: SharedVisit<'_>,
) -> Result<(), ReadStop> {
    let query = scanner.query;
    match query.asked.aggregate {
        // A distinct count only finds its groups here.
        Aggregate::Distinct if query.asked.by.is_empty() => Ok(()),
        Aggregate::Digest => scanner.scan_shared(
            tenant,
            &query.times_ms,
            &|range, _| digest_access(query, range),
            visit,
        ),
        Aggregate::Sum | Aggregate::Count | Aggregate::Distinct => {
            scanner.scan_shared(tenant, &query.times_ms, &|_, _| Access::Summary, visit)
        }
        Aggregate::Max => scanner.scan_live(tenant, Access::Summary, visit),
        Aggregate::Latest => scanner.scan_live(tenant, Access::Lines, visit),
    }
}

/// Adds the tenant's lines to `slice`, and returns the tenant's buckets. `bytes_max` gets the
/// slice's size after each chunk, and returns the size that it may keep.
pub(super) fn fill_slice(
    scanner: &mut LineScanner<'_>,
    tenant: &TenantName,
    slice: &mut Slice,
    bytes_max: &(dyn Fn(usize) -> Result<usize, ReadStop> + Sync),
) -> Result<Vec<BucketAggregate>, ReadStop> {
    let query = scanner.query;
    let aggregate = scanner.query.asked.aggregate;
    let mut buckets = vec![None; query.asked.period.buckets()];
    let mut key = String::new();
    scan(scanner, tenant, &mut |from, rows| {
        for SelectedRow { at, bucket } in rows {
            let cell = cell_of(aggregate, from, at);
            buckets[bucket] = aggregate.merge(buckets[bucket], cell);
            slice.add(&SliceRow {
                group: query.key_of(from, at, &mut key),
                bucket,
                count: from.counts[at],
                cell,
            });
        }
        slice.shrink_to(bytes_max(slice.bytes())?);
        Ok(())
    })?;
    Ok(buckets)
}

/// Reads a tenant's buckets, and up to `groups_max` of its groups with keys above `after`.
pub(super) fn read(
    scanner: &mut LineScanner<'_>,
    tenant: &TenantName,
    mut after: Option<GroupKey>,
    groups_max: usize,
) -> Result<TenantCells, ReadStop> {
    let query = scanner.query;
    let mut found = GroupCells::default();
    let mut held_max = groups_max;
    let mut scans = 0;
    loop {
        let mut groups = GroupTable::new(query.asked, after.as_ref(), held_max);
        let add = &mut |projection: &Projection, mut rows: Vec<SelectedRow>| {
            if query.asked.by.len() > 1 {
                remove_other_pages(query, projection, &mut rows, &mut groups);
            }
            add_rows(query, projection, &rows, &mut groups);
            Ok(())
        };
        if scans < SCANS_MAX {
            scans += 1;
            scan(scanner, tenant, add)?;
        } else {
            scanner.merge(tenant, &query.times_ms, add)?;
        }
        after = groups.drain_into(&mut found);
        if after.is_none() || found.len() >= groups_max {
            found.truncate(groups_max);
            return Ok(TenantCells {
                buckets: groups.buckets,
                groups: found,
                values: Default::default(),
            });
        }
        held_max = PASS_GROUPS_MAX.min(METER_CELLS_MAX / query.asked.period.buckets());
        held_max = held_max.max(groups_max - found.len());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use headcount_model::{Chunk, ChunkRow, NO_HASH};
    use headcount_model::{Decimal, MeterPageQuery, Version};

    #[test]
    fn rows_of_other_pages_reach_the_buckets_without_being_grouped() {
        let mut lines = Chunk::default();
        for number in 0..100 {
            let d = (number / 10).to_string();
            let e = (number % 10).to_string();
            let values = &mut [("a", Decimal::from(1_i64))];
            let version = Version::new((0, 1), values, &mut [("d", d), ("e", e)]).expect("valid");
            lines.push(&ChunkRow::new(NO_HASH, "", &version, &mut Vec::new()));
        }
        let asked = MeterPageQuery::sums("a", &["d", "e"].map(String::from), &BTreeMap::new());
        let query = ColumnQuery::new(&asked);
        let after = vec!["4".to_owned(), "7".to_owned()];
        let lines = query.wanted.project(&lines, ChunkKind::Line);
        let mut groups = GroupTable::new(&asked, Some(&after), 4);
        // The first visit evicts groups, which gives the second one an upper bound too.
        for grouped in [48..100, 48..52] {
            let mut rows = query.rows_within(&lines, &query.times_ms);
            remove_other_pages(&query, &lines, &mut rows, &mut groups);
            assert!(rows.iter().map(|row| row.at).eq(grouped));
            add_rows(&query, &lines, &rows, &mut groups);
        }
        assert_eq!(groups.buckets, [Some((0, Decimal::from(200_i64)))]);
    }
}
