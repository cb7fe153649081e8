//! Collects the distinct values of a dimension for one tenant, once the page's groups are known.
//!
//! Invariant: the set exceeds its limit by at most one batch, and the scan stops there.
//!
//! Most values repeat, so a batch removes duplicates by their texts before anything is hashed or
//! sorted. Only a union with other partitions or batches needs the hashes. If there is none, the
//! counts come straight from the batch.

use hashbrown::HashSet;

use super::query::{ColumnQuery, SelectedRow};
use super::scanner::{Access, LineScanner};
use super::work::ReadStop;
use crate::disk::chunk::projection::{Dimension, Projection};
use crate::disk::totals::keys::Keys;
use headcount_model::{
    DISTINCT_PAIRS_MAX, DistinctMember, Fit, ItemHash, TenantCells, TenantName, ValueSet,
};

/// The memory of a batch beside a set, and of one that may make the set needless.
const BATCH_BYTES_MAX: usize = if cfg!(test) { 4 << 10 } else { 3 << 20 };
const FIRST_BATCH_BYTES_MAX: usize = 5 * BATCH_BYTES_MAX;
/// The members that are added to the set at once. Each addition moves all members of the set.
const ADDED_MEMBERS_MIN: usize = if cfg!(test) { 300 } else { 100_000 };

/// A bucket in the upper half. The lower half is 0, or 1 plus the index of a group of the page.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Place(u32);

impl Place {
    #[inline]
    fn new(bucket: usize, group: Option<usize>) -> Self {
        Self((bucket as u32) << 16 | group.map_or(0, |index| index as u32 + 1))
    }

    fn bucket(self) -> usize {
        (self.0 >> 16) as usize
    }

    fn group(self) -> Option<usize> {
        usize::from(self.0 as u16).checked_sub(1)
    }
}

/// The different occurrences of values that are not in the set yet.
#[derive(Default)]
struct Batch {
    values: Keys,
    /// Where each value occurred first. Without buckets and groups, that is its only place.
    first_places: Vec<Place>,
    /// The other occurrences, by the numbers of their values.
    further: HashSet<(u32, Place)>,
}

impl Batch {
    fn len(&self) -> usize {
        self.first_places.len() + self.further.len()
    }

    fn bytes(&self) -> usize {
        let first_places = self.first_places.capacity() * size_of::<Place>();
        self.values.bytes() + first_places + self.further.allocation_size()
    }

    /// Adds the values of some rows of a chunk.
    fn add(&mut self, values: &Dimension, rows: impl Iterator<Item = (usize, Place)>) {
        let mut last_places = vec![None; values.texts.len()];
        for (at, place) in rows {
            if last_places[values.codes[at]].replace(place) != Some(place)
                && let text = values.text(at)
                && !text.is_empty()
            {
                let value = self.values.number(text);
                match self.first_places.get(value as usize) {
                    None => self.first_places.push(place),
                    Some(first) if *first == place => {}
                    Some(_) => _ = self.further.insert((value, place)),
                }
            }
        }
    }

    fn occurrences(&self) -> impl Iterator<Item = (u32, Place)> {
        let first = (0..).zip(self.first_places.iter().copied());
        first.chain(self.further.iter().copied())
    }

    /// Moves the occurrences to `members`.
    fn drain_into(&mut self, members: &mut Vec<DistinctMember>) {
        let batch = std::mem::take(self);
        let hashes = ItemHash::of_ids(batch.values.iter());
        members.reserve_exact(batch.len());
        for (value, place) in batch.occurrences() {
            let hash = hashes[value as usize];
            members.push(DistinctMember::new(hash, place.bucket(), place.group()));
        }
    }

    /// The counts of a batch without groups.
    fn counted(&self, buckets: usize) -> ValueSet {
        let mut counts = vec![0; buckets];
        (self.occurrences()).for_each(|(_, place)| counts[place.bucket()] += 1);
        counts.push(self.values.len().into());
        ValueSet::counted(&counts)
    }
}

/// The index of each row's group in the page, if it is there.
fn groups_of(
    query: &ColumnQuery<'_>,
    lines: &Projection,
    rows: &[SelectedRow],
    cells: &TenantCells,
) -> impl Iterator<Item = Option<usize>> {
    let (codes, bound) = query.group_codes(lines, rows);
    let mut known = vec![None; bound];
    rows.iter().zip(codes).map(move |(row, code)| {
        let compare = |key: &str| key.split('\0').cmp(query.group_of(lines, row.at));
        *known[code].get_or_insert_with(|| cells.groups.binary_search_by(compare).ok())
    })
}

/// Adds the tenant's values to `cells`, if the query counts any. If the query
/// [allows counts](headcount_model::MeterPageQuery::allows_counts), more than `members_max` values
/// make the read a long scan instead of ending it.
pub(super) fn collect(
    scanner: &mut LineScanner<'_>,
    tenant: &TenantName,
    cells: &mut TenantCells,
    members_max: usize,
) -> Result<Fit, ReadStop> {
    let query = scanner.query;
    let work = scanner.work;
    let mut fit = Fit::All;
    let Some(counted) = query.counted else {
        return Ok(fit);
    };
    let counts = query.asked.allows_counts();
    let buckets = query.asked.period.buckets();
    let held_max = if counts {
        DISTINCT_PAIRS_MAX
    } else {
        members_max
    };
    let mut batch = Batch::default();
    let mut members = Vec::new();
    let mut is_first_batch = counts;
    let scanned = scanner.scan_live(tenant, Access::Lines, &mut |lines, rows| {
        let grouped = rows.iter().zip(groups_of(query, lines, &rows, cells));
        let placed = grouped.map(|(row, group)| (row.at, Place::new(row.bucket, group)));
        batch.add(&lines.dimensions[counted], placed);
        if counts && batch.len() + members.len() + cells.values.members().len() > members_max {
            work.require_long_scan()?;
        }
        let bytes_max = if is_first_batch {
            FIRST_BATCH_BYTES_MAX
        } else {
            BATCH_BYTES_MAX
        };
        if batch.len() > held_max || batch.bytes() > bytes_max {
            batch.drain_into(&mut members);
            is_first_batch = false;
        }
        if members.len() > held_max.min(ADDED_MEMBERS_MIN) {
            fit = fit.min(cells.add_values(&std::mem::take(&mut members), held_max));
        }
        (fit > Fit::Nothing).ok_or(ReadStop::Overflow)
    });
    match scanned {
        Err(ReadStop::Overflow) => return Ok(Fit::Nothing),
        scanned => scanned?,
    }
    if is_first_batch {
        cells.values = batch.counted(buckets);
        return Ok(fit);
    }
    batch.drain_into(&mut members);
    fit = fit.min(cells.add_values(&members, held_max));
    if counts {
        cells.values.count(buckets);
    }
    Ok(fit)
}
