//! Computes a measure of one tenant's meter, by bucket and group.
//!
//! Invariant: measures that add take lines (signed entries) of both signs, which cancel in the
//! sum. The other measures take only live lines.

use super::groups::{Addend, Groups};
use super::query::{Query, Row};
use super::scanner::{Access, Scanner};
use super::work::Stop;
use crate::disk::chunk::Kind;
use crate::disk::chunk::projection::Projection;
use crate::disk::chunk::summary::SummaryRange;
use headcount_model::{
    Aggregate, Cell, Digest, GroupKey, METER_CELLS_MAX, TenantCells, TenantName,
};

/// The group limit of an extra pass, needed when cancelled groups took up the previous pass's
/// slots.
const PASS_GROUPS_MAX: usize = 10_000;

/// What a row contributes to its bucket.
#[inline]
fn cell_of(aggregate: Aggregate, rows: &Projection, at: usize) -> Cell {
    // A summary's digests have their signs already.
    let is_negated = rows.kind == Kind::Line && rows.counts[at] < 0;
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
fn add_rows(query: &Query<'_>, projection: &Projection, rows: &[Row], groups: &mut Groups) {
    let (aggregate, (codes, bound)) = (groups.aggregate, query.group_codes(projection, rows));
    if bound > rows.len() {
        // The codes hardly repeat.
        for &Row { at, bucket } in rows {
            let (count, cell) = (projection.counts[at], cell_of(aggregate, projection, at));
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
    for (&Row { at, bucket }, code) in rows.iter().zip(codes) {
        let (count, cell) = (projection.counts[at], cell_of(aggregate, projection, at));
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

/// A summary has digests only of all its groups together.
fn digest_access(query: &Query<'_>, range: SummaryRange) -> Access {
    if range.has_digests && query.wanted.names.is_empty() {
        Access::Summary
    } else {
        Access::Lines
    }
}

/// Reads a tenant's buckets, and up to `groups_max` of its groups with keys above `after`.
pub(super) fn read(
    scanner: &mut Scanner<'_>,
    tenant: &TenantName,
    mut after: Option<GroupKey>,
    groups_max: usize,
) -> Result<TenantCells, Stop> {
    let (query, mut found, mut held_max) = (scanner.query, Vec::new(), groups_max);
    loop {
        let mut groups = Groups::new(query.asked, after.as_ref(), held_max);
        let add = &mut |projection: &Projection, rows: Vec<Row>| {
            add_rows(query, projection, &rows, &mut groups);
            Ok(())
        };
        match query.asked.aggregate {
            // A distinct count only finds its groups here.
            Aggregate::Distinct if query.asked.by.is_empty() => Ok(()),
            Aggregate::Digest => scanner.scan(
                tenant,
                &query.times_ms,
                &|range, _| digest_access(query, range),
                add,
            ),
            Aggregate::Sum | Aggregate::Count | Aggregate::Distinct => {
                scanner.scan(tenant, &query.times_ms, &|_, _| Access::Summary, add)
            }
            Aggregate::Max => scanner.scan_live(tenant, Access::Summary, add),
            Aggregate::Latest => scanner.scan_live(tenant, Access::Lines, add),
        }?;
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
    }
}
