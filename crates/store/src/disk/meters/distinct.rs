//! Collects the distinct values of a dimension for one tenant, once the page's groups are known.
//!
//! Invariant: the set exceeds its limit by at most one batch, and the scan stops there.
//!
//! Most values repeat, so a batch removes duplicates before anything is sorted. A short value is
//! its own key there, and is hashed once per batch. A long value is hashed about once per chunk,
//! because comparing its text would cost a second cache miss for each row.

use hashbrown::HashSet;

use super::query::{Query, Row};
use super::scanner::{Access, Scanner};
use super::work::Stop;
use crate::disk::chunk::projection::{Dimension, Projection};
use headcount_model::{Fit, GroupKey, ItemHash, Member, TenantCells, TenantName};

/// The most values of a batch: with one more chunk, they fit a table of 2^17 slots.
const BATCH_VALUES_MAX: usize = 110_000;
/// The longest value that a batch keeps as text.
const SHORT_BYTES_MAX: usize = 15;

/// A bucket, and perhaps a group of the page.
type Place = (u16, Option<u16>);

/// The different occurrences of values that are not in the set yet.
#[derive(Default)]
struct Batch(HashSet<(Value, Place)>);

/// A short text or a hash, padded. The last byte is the text's length, or 0 for a hash.
type Value = [u8; SHORT_BYTES_MAX + 1];

fn padded(bytes: &[u8], text_bytes: usize) -> Value {
    let mut value = Value::default();
    value[..bytes.len()].copy_from_slice(bytes);
    value[SHORT_BYTES_MAX] = text_bytes as u8;
    value
}

impl Batch {
    /// Adds the values of some rows of a chunk.
    fn add(&mut self, values: &Dimension, rows: impl Iterator<Item = (usize, Place)>) {
        let mut last_places = vec![None; values.texts.len()];
        let (mut new, mut long) = (Vec::with_capacity(values.texts.len()), Vec::new());
        for (at, place) in rows {
            if last_places[values.codes[at]].replace(place) != Some(place) {
                match values.text(at) {
                    "" => {}
                    text if text.len() > SHORT_BYTES_MAX => long.push((text, place)),
                    text => new.push((padded(text.as_bytes(), text.len()), place)),
                }
            }
        }
        let hashes = ItemHash::of_ids(long.iter().map(|(text, _)| *text));
        let hashed = hashes.iter().zip(long);
        new.extend(hashed.map(|(hash, (_, place))| (padded(&hash.0, 0), place)));
        self.0.extend(new);
    }

    fn take_members(&mut self) -> Vec<Member> {
        let texts = self
            .0
            .iter()
            .map(|([text @ .., bytes], _)| &text[..usize::from(*bytes)]);
        let texts = texts.filter(|text| !text.is_empty());
        let texts = texts.map(|text| str::from_utf8(text).unwrap_or_default());
        let mut hashes = ItemHash::of_ids(texts).into_iter();
        let member = |(value, (bucket, group)): &(Value, Place)| {
            let hash = match value[SHORT_BYTES_MAX] {
                0 => ItemHash(*value.first_chunk()?),
                _ => hashes.next()?,
            };
            Some(Member::new(hash, (*bucket).into(), group.map(usize::from)))
        };
        let members = self.0.iter().filter_map(member).collect();
        self.0.clear();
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

/// Adds the tenant's values to `cells`, if the query counts any.
pub(super) fn collect(
    scanner: &mut Scanner<'_>,
    tenant: &TenantName,
    cells: &mut TenantCells,
    members_max: usize,
) -> Result<Fit, Stop> {
    let (query, mut batch, mut fit) = (scanner.query, Batch::default(), Fit::All);
    let Some(counted) = query.counted else {
        return Ok(fit);
    };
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
