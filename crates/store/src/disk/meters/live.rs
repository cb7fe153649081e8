//! Scans a tenant's live lines: the positive lines that no negative line cancels. A maximum cannot
//! be undone by subtraction, so it must never see a cancelled line.
//!
//! Invariant: each negative line cancels one positive line with the same projected columns. Which
//! one does not matter, since the query cannot tell them apart. So no ids are decoded.
//!
//! This is a hash anti-join. The first pass collects the negative lines, and skips the ranges
//! whose summaries say that they have none. A negative line has the time of the line that it
//! cancels, so a period with too many of them is joined in windows of time.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use super::backlog::SharedVisit;
use super::query::SelectedRow;
use super::scanner::{Access, LineScanner};
use super::work::ReadStop;
use crate::disk::chunk::ChunkKind;
use crate::disk::chunk::projection::Projection;
use crate::disk::chunk::summary::SummaryRange;
use headcount_model::{Decimal, ItemHash, TenantName};

/// The most different negative lines of a window, in about 1 MiB. Tests reach all paths.
const NEGATIVES_MAX: usize = if cfg!(test) { 100 } else { 8_000 };

/// A line's projected columns: its time, and its value with the hash of its dimensions. The second
/// part is `None` only in the bounds of a range.
type Fingerprint = (u64, Option<(Decimal, ItemHash)>);

fn fingerprint(lines: &Projection, at: usize) -> Fingerprint {
    let texts = lines.dimensions.iter().map(|dimension| dimension.text(at));
    let texts: String = texts.flat_map(|text| [text, "\0"]).collect();
    let value = lines.values.get(at).copied().unwrap_or_default();
    (lines.times_ms[at], Some((value, ItemHash::of_id(&texts))))
}

/// The negative lines of a window, each with the number of lines that it has yet to cancel.
#[derive(Default)]
struct Negatives(BTreeMap<Fingerprint, AtomicU32>);

impl Negatives {
    /// The times and values of the negative lines within `times`, ascending.
    fn within(&self, times: RangeInclusive<u64>) -> impl Iterator<Item = (u64, Decimal)> {
        let later = self.0.range((*times.start(), None)..);
        later
            .filter_map(|((time_ms, rest), _)| Some((*time_ms, rest.as_ref()?.0)))
            .take_while(move |(time_ms, _)| times.contains(time_ms))
    }

    /// Removes the negative and the cancelled lines from `rows`.
    fn retain_live(&self, lines: &Projection, rows: &mut Vec<SelectedRow>) {
        let times = lines.times_ms.iter();
        let Some((first, last)) = times.clone().min().zip(times.max()) else {
            return;
        };
        let suspect: Vec<_> = (self.within(*first..=*last).map(|(time_ms, _)| time_ms)).collect();
        let take_one = |left: &AtomicU32| {
            (left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1))).is_ok()
        };
        let is_cancelled = |at: usize| {
            suspect.binary_search(&lines.times_ms[at]).is_ok()
                && self.0.get(&fingerprint(lines, at)).is_some_and(take_one)
        };
        rows.retain(|row| lines.counts[row.at] > 0 && !is_cancelled(row.at));
    }
}

impl LineScanner<'_> {
    /// Visits the live lines, in no order. With [`Access::Summary`], a summary stands for its lines
    /// unless one of its maxima may be cancelled.
    pub(super) fn scan_live(
        &mut self,
        tenant: &TenantName,
        intact: Access,
        visit: SharedVisit<'_>,
    ) -> Result<(), ReadStop> {
        let mut window = self.query.times_ms.clone();
        while !window.is_empty() {
            let mut next_end = window.end;
            let negatives = self.collect_negatives(tenant, &mut window)?;
            let access = |range: SummaryRange, maxima: &[Decimal]| {
                let mut cancelled = negatives.within(range.first_ms..=range.last_ms);
                if range.is_positive && !cancelled.any(|(_, value)| maxima.contains(&value)) {
                    intact
                } else {
                    Access::Lines
                }
            };
            if window.is_empty() {
                // One millisecond alone has too many negative lines.
                window.end += 1;
                self.merge(tenant, &window, visit)?;
            } else {
                self.scan_shared(tenant, &window, &access, &mut |lines, mut rows| {
                    if lines.kind == ChunkKind::Line && !negatives.0.is_empty() {
                        negatives.retain_live(lines, &mut rows);
                    }
                    visit(lines, rows)
                })?;
                // A window up to the period's end would read all later summaries each time.
                next_end = window
                    .end
                    .saturating_add((window.end - window.start).saturating_mul(2));
            }
            let next_end = next_end.max(window.end.saturating_add(1));
            window = window.end..next_end.min(self.query.times_ms.end);
        }
        Ok(())
    }

    /// Collects the negative lines of `window`, and shortens the window until they fit.
    fn collect_negatives(
        &mut self,
        tenant: &TenantName,
        window: &mut Range<u64>,
    ) -> Result<Negatives, ReadStop> {
        let Negatives(mut found) = Negatives::default();
        let end = Cell::new(window.end);
        let access = |range: SummaryRange, _: &[Decimal]| {
            if range.is_positive || range.first_ms >= end.get() {
                Access::Skip
            } else {
                Access::Lines
            }
        };
        self.scan(tenant, window, &access, &mut |lines, rows| {
            for SelectedRow { at, .. } in rows {
                if lines.counts[at] < 0 && lines.times_ms[at] < end.get() {
                    *found.entry(fingerprint(lines, at)).or_default().get_mut() += 1;
                }
            }
            while found.len() > NEGATIVES_MAX
                && let Some(((time_ms, _), _)) = found.pop_last()
            {
                end.set(time_ms);
            }
            Ok(())
        })?;
        window.end = end.get();
        Ok(Negatives(found))
    }
}
