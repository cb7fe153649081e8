//! Scans a tenant's live lines: the positive lines that no negative line cancels. A maximum cannot
//! be undone by subtraction, so it must never see a cancelled line.
//!
//! Invariant: each negative line cancels one positive line with the same projected columns. Which
//! one does not matter, since the query cannot tell them apart. So no ids are decoded.
//!
//! This is a hash anti-join. The first pass collects the negative lines, and skips the stretches
//! whose summaries say that they have none. With too many negative lines, the lines are merged.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write;

use super::query::Row;
use super::scanner::{Access, Scanner, Visit};
use super::work::Stop;
use crate::disk::chunk::Kind;
use crate::disk::chunk::projection::Projection;
use crate::disk::chunk::summary::Stretch;
use headcount_model::{ItemHash, TenantName};

/// The most different negative lines that are held, in under 1 MiB. Tests reach both paths.
const NEGATIVES_MAX: usize = if cfg!(test) { 400 } else { 25_000 };

/// The hash of a line's projected columns.
fn fingerprint(lines: &Projection, at: usize, text: &mut String) -> ItemHash {
    text.clear();
    let value = lines.values.get(at).copied().unwrap_or_default();
    let _ = write!(text, "{}\0{value}", lines.times_ms[at]);
    text.extend(
        lines
            .dimensions
            .iter()
            .flat_map(|dimension| ["\0", dimension.text(at)]),
    );
    ItemHash::of_id(text)
}

/// The times of `negatives` within the time range of a chunk.
fn times_in(lines: &Projection, negatives: &BTreeSet<u64>) -> Vec<u64> {
    let range = lines.times_ms.iter().min().zip(lines.times_ms.iter().max());
    range
        .into_iter()
        .flat_map(|(first, last)| negatives.range(first..=last))
        .copied()
        .collect()
}

impl Scanner<'_> {
    /// Visits the live lines, in no order. `intact` is for stretches without cancelled lines.
    pub(super) fn scan_live(
        &mut self,
        tenant: &TenantName,
        intact: Access,
        visit: Visit<'_>,
    ) -> Result<(), Stop> {
        let (mut times, mut negatives) = (BTreeSet::new(), HashMap::<_, u32>::new());
        let mut text = String::new();
        let access = |stretch: Stretch| {
            if stretch.is_positive {
                Access::Skip
            } else {
                Access::Lines
            }
        };
        let collected = self.scan(tenant, &access, &mut |lines, rows| {
            for Row { at, .. } in rows.into_iter().filter(|row| lines.counts[row.at] < 0) {
                times.insert(lines.times_ms[at]);
                *negatives
                    .entry(fingerprint(lines, at, &mut text))
                    .or_default() += 1;
            }
            (negatives.len() <= NEGATIVES_MAX)
                .then_some(())
                .ok_or(Stop::Overflow)
        });
        match collected {
            Err(Stop::Overflow) => return self.merge(tenant, visit),
            collected => collected?,
        }
        let access = |stretch: Stretch| {
            let mut cancelled = times.range(stretch.first_ms..=stretch.last_ms);
            if stretch.is_positive && cancelled.next().is_none() {
                intact
            } else {
                Access::Lines
            }
        };
        self.scan(tenant, &access, &mut |lines, mut rows| {
            if lines.kind == Kind::Line && !times.is_empty() {
                let suspect = times_in(lines, &times);
                let mut is_cancelled = |at: usize| {
                    suspect.binary_search(&lines.times_ms[at]).is_ok()
                        && take_one(negatives.get_mut(&fingerprint(lines, at, &mut text)))
                };
                rows.retain(|row| lines.counts[row.at] > 0 && !is_cancelled(row.at));
            }
            visit(lines, rows)
        })
    }
}

/// Decrements a count if it is above 0, and returns whether it was.
fn take_one(count: Option<&mut u32>) -> bool {
    count
        .filter(|count| **count > 0)
        .map(|count| *count -= 1)
        .is_some()
}
