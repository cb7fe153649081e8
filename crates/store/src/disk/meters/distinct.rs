//! Collects the distinct values of a dimension for one tenant, once the page's groups are known.
//!
//! Invariant: the set exceeds its limit by at most one batch, and the scan stops there.
//!
//! Most values repeat, so a batch removes duplicates by dictionary code and by text before
//! anything is hashed or sorted.

use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};

use super::query::{Query, Row};
use super::rollups::{self, Plan};
use super::scanner::{Access, Scanner, Visit};
use super::work::Stop;
use crate::disk::chunk::projection::Projection;
use crate::disk::rollup::{self, KeyKind, Rollup};
use headcount_model::{Fit, GroupKey, ItemHash, Member, TenantCells, TenantName};

/// The most values of a batch: with one more chunk, they fit a table of 2^17 slots.
const BATCH_VALUES_MAX: usize = 110_000;
/// The bytes of texts that a batch may have for each of these.
const VALUE_BYTES: usize = 40;
/// The memory for each of these values while the lines without a cached rollup are rolled up.
const ROLLED_UP_BYTES: usize = 128;

/// A value in a bucket and a group. Its text is a range of the batch's texts.
struct Occurrence {
    text: Range<u32>,
    cell: (u16, Option<u16>),
}

impl Occurrence {
    #[inline]
    fn key<'t>(&self, texts: &'t str) -> (&'t str, (u16, Option<u16>)) {
        (
            &texts[self.text.start as usize..self.text.end as usize],
            self.cell,
        )
    }
}

/// The different occurrences that are not in the set yet.
#[derive(Default)]
struct Batch {
    texts: String,
    table: HashTable<Occurrence>,
    hasher: DefaultHashBuilder,
}

impl Batch {
    #[inline]
    fn add(&mut self, text: &str, cell: (u16, Option<u16>)) {
        if text.is_empty() {
            return;
        }
        let Self {
            texts,
            table,
            hasher,
        } = self;
        let is_same = |known: &Occurrence| known.key(texts) == (text, cell);
        let rehash = |known: &Occurrence| hasher.hash_one(known.key(texts));
        if let Entry::Vacant(slot) = table.entry(hasher.hash_one((text, cell)), is_same, rehash) {
            let start = texts.len() as u32;
            texts.push_str(text);
            slot.insert(Occurrence {
                text: start..texts.len() as u32,
                cell,
            });
        }
    }

    fn is_full(&self, members_max: usize) -> bool {
        self.table.len().max(self.texts.len() / VALUE_BYTES) > members_max.min(BATCH_VALUES_MAX)
    }

    fn take_members(&mut self) -> Vec<Member> {
        let hashes = ItemHash::of_ids(self.table.iter().map(|known| known.key(&self.texts).0));
        let members = self.table.iter().zip(hashes).map(|(known, hash)| {
            let (bucket, group) = known.cell;
            Member::new(hash, bucket.into(), group.map(usize::from))
        });
        let members = members.collect();
        self.table.clear();
        self.texts.clear();
        members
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
        let values = &lines.dimensions[counted];
        // For each dictionary code, the cell in which the value was last added.
        let mut added = vec![None; values.texts.len()];
        for (row, group) in rows.iter().zip(groups_of(query, lines, &rows, cells)) {
            let cell = (row.bucket as u16, group.map(|index| index as u16));
            if added[values.codes[row.at]].replace(cell) != Some(cell) {
                batch.add(values.text(row.at), cell);
            }
        }
        // Without groups, each occurrence is a member, so nothing need be hashed to see an
        // overflow.
        if cells.groups.is_empty() && batch.table.len() > members_max {
            return Err(Stop::Overflow);
        }
        if batch.is_full(members_max) {
            fit = fit.min(cells.add_values(&batch.take_members(), members_max));
        }
        (fit > Fit::Nothing).then_some(()).ok_or(Stop::Overflow)
    });
    match scanned {
        Err(Stop::Overflow) => Ok(Fit::Nothing),
        scanned => scanned.map(|()| fit.min(cells.add_values(&batch.take_members(), members_max))),
    }
}
