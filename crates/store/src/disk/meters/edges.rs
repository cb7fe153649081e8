//! Scans what a [snapshot](TableSnapshot) of a running total lacks: the edges between its period
//! and the periods of a read, or all lines if the table is new.
//!
//! Invariant: each line is scanned once, however many periods the read has.

use std::ops::Range;
use std::sync::Arc;

use super::query::{ColumnQuery, SelectedRow};
use super::scanner::{Access, LineScanner};
use super::view::View;
use super::work::{ReadStop, Work};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::totals::cache::TotalsCache;
use crate::disk::totals::table::{CountAndSum, Table};
use crate::disk::totals::{ScannedMove, SeedingPermit, TableSnapshot};
use headcount_model::{MeterPageQuery, TenantName};

/// A scan that collects more than this needs the cache's one permit for seeding.
const UNRESERVED_BYTES_MAX: usize = 256 << 10;

/// The two ranges that span all starts and all ends of the table's period and `periods`.
pub(super) fn edges(
    snapshot: &TableSnapshot,
    periods: impl Iterator<Item = Range<u64>>,
) -> [Range<u64>; 2] {
    let widen = |range: Range<u64>, to: u64| range.start.min(to)..range.end.max(to);
    let Range { start, end } = snapshot.covered;
    let [starts, ends] = periods.fold([start..start, end..end], |[starts, ends], period| {
        [widen(starts, period.start), widen(ends, period.end)]
    });
    [starts.clone(), ends.start.max(starts.end)..ends.end]
}

/// The commit at which the tables' snapshots were taken.
#[derive(Clone, Copy)]
pub(super) struct CommitView<'r> {
    pub(super) cache: &'r TotalsCache,
    pub(super) runs: &'r [Arc<Run>],
    pub(super) memory: &'r [Excerpt],
    pub(super) work: &'r Work<'r>,
    /// `None` for a quick read, whose caller holds the lock of the committed state.
    pub(super) permit: Option<&'r SeedingPermit<'r>>,
}

impl CommitView<'_> {
    /// Passes each request of the snapshot to `answer`, and completes its move. Answers nothing
    /// if there is no memory for the scan.
    pub(super) fn read(
        self,
        (tenant, snapshot): (&TenantName, &TableSnapshot),
        period_of: impl Fn(usize) -> Range<u64>,
        mut answer: impl FnMut(usize, View<'_>) -> Result<(), ReadStop>,
    ) -> Result<(), ReadStop> {
        let periods = snapshot.requests.iter().map(|request| period_of(*request));
        let mut parts = match self.scan(tenant, snapshot, periods) {
            Err(ReadStop::Overflow) => {
                self.permit.inspect(|permit| permit.note_overflow());
                return Ok(());
            }
            parts => parts?,
        };
        let subject = &*snapshot.subject;
        let mut covered = snapshot.covered.clone();
        let mut seed = None;
        if snapshot.table.is_none() {
            // The largest part becomes the table, and so is not copied.
            parts.sort_by_key(|(_, rows)| rows.len());
            let (times, rows) = parts.pop().unwrap_or_default();
            (covered, seed) = (times, Some(rows.counting(subject)));
        }
        let Some(table) = seed.as_ref().or(snapshot.table.as_deref()) else {
            return Ok(());
        };
        let shift = |delta: &mut Table, from: &Range<u64>, to: &Range<u64>| {
            let all = parts.iter().map(|(times, rows)| (times.start, rows));
            for (at, rows) in all.chain(seed.as_ref().map(|rows| (covered.start, rows))) {
                if from.contains(&at) != to.contains(&at) {
                    delta.add_all(rows, if to.contains(&at) { 1 } else { -1 });
                }
            }
        };
        let mut delta = snapshot.recent.as_deref().cloned().unwrap_or_default();
        let mut shown = covered.clone();
        for &request in &snapshot.requests {
            shift(&mut delta, &shown, &period_of(request));
            shown = period_of(request);
            answer(request, View::new(subject, table, &delta))?;
        }
        if let Some(target) = &snapshot.target {
            let mut edges = Table::default();
            shift(&mut edges, &covered, target);
            self.cache
                .arrive(tenant, snapshot, ScannedMove { seed, edges });
            self.permit.inspect(|permit| self.cache.make_room(permit));
        }
        Ok(())
    }

    /// The lines of the edges, in parts that no period's bound divides.
    fn scan(
        self,
        tenant: &TenantName,
        snapshot: &TableSnapshot,
        periods: impl Iterator<Item = Range<u64>> + Clone,
    ) -> Result<Vec<(Range<u64>, Table)>, ReadStop> {
        let edges = edges(snapshot, periods.clone());
        let of = &snapshot.subject;
        if edges.iter().all(Range::is_empty) {
            return Ok(Vec::new());
        }
        let periods = periods.chain([snapshot.covered.clone()]);
        let mut cuts: Vec<_> = periods.flat_map(|it| [it.start, it.end]).collect();
        cuts.sort_unstable();
        cuts.dedup();
        let parts = cuts
            .windows(2)
            .map(|cut| (cut[0]..cut[1], Table::default()));
        let mut parts: Vec<_> = parts.collect();
        let sums = MeterPageQuery {
            subset: of.subset,
            ..MeterPageQuery::sums(&of.meter, &of.names, &of.filter)
        };
        let query = ColumnQuery::between(&sums, cuts);
        let mut scanner = LineScanner::new(&query, self.runs, self.memory, self.work);
        let mut key = String::new();
        let mut reserved = None;
        for times in edges.iter().filter(|times| !times.is_empty()) {
            scanner.scan_shared(tenant, times, &|_, _| Access::Summary, &mut |from, rows| {
                let (codes, bound) = query.group_codes(from, &rows);
                let mut known = vec![(usize::MAX, 0); bound];
                for (SelectedRow { at, bucket }, code) in rows.into_iter().zip(codes) {
                    let table = &mut parts[bucket].1;
                    if known[code].0 != bucket {
                        known[code] = (bucket, table.row_of(query.key_of(from, at, &mut key)));
                    }
                    let added = CountAndSum::new(from.counts[at], from.signed_value(at));
                    table.add_at(known[code].1, added);
                }
                let bytes: usize = parts.iter().map(|(_, rows)| rows.bytes()).sum();
                if bytes > self.cache.share_bytes() {
                    self.cache.note_oversized(tenant, snapshot);
                    return Err(ReadStop::Overflow);
                } else if bytes > UNRESERVED_BYTES_MAX && reserved.is_none() {
                    let permit = self.permit.ok_or(ReadStop::GaveUp)?;
                    reserved = Some(permit.try_reserve().ok_or(ReadStop::Overflow)?);
                    self.cache.pagings.remove(|_| true);
                }
                Ok(())
            })?;
        }
        parts.retain(|(_, rows)| rows.len() > 0);
        Ok(parts)
    }
}
