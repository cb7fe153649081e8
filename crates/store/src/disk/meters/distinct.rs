//! Collects the distinct values of a dimension for one tenant, once the page's groups are known.
//!
//! Invariant: the set exceeds its limit by at most one batch, and the scan stops there.
//!
//! Most values repeat. A value is hashed about once per chunk, and a batch removes duplicates
//! before anything is sorted. Comparing texts instead of hashes would cost a second cache miss for
//! each row.

use std::sync::Arc;

use hashbrown::HashSet;

use super::query::{Query, Row};
use super::rollups::{self, Plan};
use super::scanner::{Access, Scanner, Visit};
use super::work::Stop;
use crate::disk::chunk::projection::{Dimension, Projection};
use crate::disk::rollup::{self, KeyKind, Rollup};
use headcount_model::{Fit, GroupKey, ItemHash, Member, TenantCells, TenantName};

/// The most values of a batch: with one more chunk, they fit a table of 2^17 slots.
const BATCH_VALUES_MAX: usize = 110_000;
/// The memory for each of these values while the lines without a cached rollup are rolled up.
const ROLLED_UP_BYTES: usize = 128;

/// A bucket, and perhaps a group of the page.
type Place = (u16, Option<u16>);

/// The different occurrences of values that are not in the set yet.
#[derive(Default)]
struct Batch(HashSet<(ItemHash, Place)>);

impl Batch {
    /// Adds the values of some rows of a chunk.
    fn add(&mut self, values: &Dimension, rows: impl Iterator<Item = (usize, Place)>) {
        let mut last_places = vec![None; values.texts.len()];
        let new: Vec<_> = rows
            .filter(|(at, place)| last_places[values.codes[*at]].replace(*place) != Some(*place))
            .map(|(at, place)| (values.text(at), place))
            .filter(|(text, _)| !text.is_empty())
            .collect();
        let hashes = ItemHash::of_ids(new.iter().map(|(text, _)| *text));
        self.0.extend(
            hashes
                .iter()
                .zip(new)
                .map(|(hash, (_, place))| (*hash, place)),
        );
    }

    fn take_members(&mut self) -> Vec<Member> {
        let member = |(hash, (bucket, group)): (_, Place)| {
            Member::new(hash, bucket.into(), group.map(usize::from))
        };
        self.0.drain().map(member).collect()
    }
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

/// Adds the values whose count over all `rollups` is positive.
fn add_rollups(rollups: &[Arc<Rollup>], cells: &mut TenantCells, members_max: usize) -> Fit {
    let live = rollup::merged(rollups, None).filter(|(_, totals)| totals.count > 0);
    let hashes = live.filter_map(|(key, _)| key.try_into().ok());
    let mut members = hashes.map(|hash| Member::new(ItemHash(hash), 0, None));
    loop {
        let batch = members.by_ref().take(members_max.min(BATCH_VALUES_MAX) + 1);
        let batch: Vec<_> = batch.collect();
        let fit = cells.add_values(&batch, members_max);
        if batch.is_empty() || fit == Fit::Nothing {
            return fit;
        }
    }
}

/// Adds the tenant's values to `cells`, if the query counts any.
pub(super) fn collect(
    scanner: &mut Scanner<'_>,
    tenant: &TenantName,
    plan: &Plan,
    cells: &mut TenantCells,
    members_max: usize,
) -> Result<Fit, Stop> {
    let (query, mut batch, mut fit) = (scanner.query, Batch::default(), Fit::All);
    let Some(counted) = query.counted else {
        return Ok(fit);
    };
    if !plan.rollups.is_empty() {
        let bytes_max = members_max.min(BATCH_VALUES_MAX) * ROLLED_UP_BYTES;
        let scan =
            |visit: Visit<'_>| scanner.scan_except(tenant, &plan.covered, Access::Lines, visit);
        if let Some(rest) = rollups::build(KeyKind::Hash, bytes_max, scan)? {
            let all = [&plan.rollups[..], &[Arc::new(rest)]].concat();
            return Ok(add_rollups(&all, cells, members_max));
        }
    }
    let scanned = scanner.scan_live(tenant, Access::Lines, &mut |lines, rows| {
        let grouped = rows.iter().zip(groups_of(query, lines, &rows, cells));
        let placed = grouped
            .map(|(row, group)| (row.at, (row.bucket as u16, group.map(|index| index as u16))));
        batch.add(&lines.dimensions[counted], placed);
        if batch.0.len() > members_max.min(BATCH_VALUES_MAX) {
            fit = fit.min(cells.add_values(&batch.take_members(), members_max));
        }
        (fit > Fit::Nothing).then_some(()).ok_or(Stop::Overflow)
    });
    match scanned {
        Err(Stop::Overflow) => Ok(Fit::Nothing),
        scanned => scanned.map(|()| fit.min(cells.add_values(&batch.take_members(), members_max))),
    }
}
