//! Scans a tenant's lines (signed entries) in a period, source by source, without merging them.
//!
//! Invariant: unless the caller skips its range, each matching line is visited once: directly, or
//! as part of its summary.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::backlog::{BLOCKS_AHEAD, Piece, SharedVisit, UnreadPieces, each_chunk};
use super::merge::ChunkMerge;
use super::query::{ColumnQuery, SelectedRow};
use super::work::{ReadStop, Work};
use crate::disk::chunk::projection::{Projection, WantedColumns};
use crate::disk::chunk::summary::{RANGE_LINES_MIN, SummaryRange};
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::memtable::tenant_rows::LIST_LINES;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use headcount_model::{Chunk, Decimal, Order, TenantName};

/// How to read a range (the lines of one summary).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Skip,
    /// Through its summary if that fits the query, and otherwise line by line.
    Summary,
    Lines,
}

/// Chooses the access to a range, given the values of its summary's rows.
pub(super) type Choose<'c> = &'c dyn Fn(SummaryRange, &[Decimal]) -> Access;

/// Takes the selected rows of a chunk of lines or summaries.
pub(super) type Visit<'v> =
    &'v mut dyn FnMut(&Projection, Vec<SelectedRow>) -> Result<(), ReadStop>;

/// Takes the lines that a pass leaves to other threads.
type Defer<'d, 'r> = &'d mut dyn FnMut(Piece<'r>) -> Result<(), ReadStop>;

struct RunReaders<'r> {
    summaries: ChunkReader<'r, WantedColumns<'r>>,
    lines: ChunkReader<'r, WantedColumns<'r>>,
}

/// See the module documentation. It is cheapest if the tenants ascend.
pub(super) struct LineScanner<'r> {
    pub(super) query: &'r ColumnQuery<'r>,
    pub(super) work: &'r Work<'r>,
    memory: &'r [Excerpt],
    runs: Vec<RunReaders<'r>>,
    merge: ChunkMerge<'r>,
    /// Whether the next tenant probably has too few lines for summaries.
    pub(super) expects_few: bool,
}

impl<'r> LineScanner<'r> {
    pub(super) fn new(
        query: &'r ColumnQuery<'r>,
        runs: &'r [Arc<Run>],
        memory: &'r [Excerpt],
        work: &'r Work<'r>,
    ) -> Self {
        let dated = || {
            runs.iter()
                .filter(|run| run.may_have_lines(&query.times_ms))
        };
        let readers = |run: &'r Arc<Run>| RunReaders {
            summaries: ChunkReader::new(run, ChunkKind::Summary, &query.wanted, 1),
            lines: ChunkReader::new(run, ChunkKind::Line, &query.wanted, BLOCKS_AHEAD),
        };
        Self {
            query,
            work,
            memory,
            runs: dated().map(readers).collect(),
            merge: ChunkMerge::new(ChunkKind::Line, dated(), memory, BLOCKS_AHEAD),
            expects_few: false,
        }
    }

    fn pass<'p>(
        &self,
        tenant: &'p TenantName,
        times: &Range<u64>,
        access: Choose<'p>,
        visit: Visit<'p>,
    ) -> Pass<'p, 'r>
    where
        'r: 'p,
    {
        Pass {
            query: self.query,
            work: self.work,
            tenant,
            times: times.clone(),
            expects_few: self.expects_few,
            access,
            visit,
            defer: None,
        }
    }

    /// Visits lines of both signs within `times`, a subrange of the period, in no order.
    pub(super) fn scan(
        &mut self,
        tenant: &TenantName,
        times: &Range<u64>,
        access: Choose<'_>,
        visit: Visit<'_>,
    ) -> Result<(), ReadStop> {
        self.read_sources(self.pass(tenant, times, access, visit))
    }

    /// Like [`Self::scan`], but on the read's threads. `access` is asked about many ranges before
    /// their lines are visited.
    pub(super) fn scan_shared(
        &mut self,
        tenant: &TenantName,
        times: &Range<u64>,
        access: Choose<'_>,
        visit: SharedVisit<'_>,
    ) -> Result<(), ReadStop> {
        if self.work.threads < 2 {
            return self.scan(tenant, times, access, visit);
        }
        let visit = &Mutex::new(visit);
        let mut backlog = UnreadPieces {
            query: self.query,
            work: self.work,
            tenant,
            visit,
            pieces: Vec::new(),
        };
        let visit = &mut |from: &Projection, rows| (visit.lock())(from, rows);
        self.read_sources(Pass {
            defer: Some(&mut |piece| backlog.push(piece)),
            ..self.pass(tenant, times, access, visit)
        })?;
        backlog.drain()
    }

    fn read_sources(&mut self, mut pass: Pass<'_, 'r>) -> Result<(), ReadStop> {
        (self.memory.iter()).try_for_each(|excerpt| pass.read_memory(excerpt))?;
        self.runs.iter_mut().try_for_each(|run| pass.read_run(run))
    }

    /// Visits the lines that are left after a merge. That is several times slower than a scan,
    /// because it decodes all columns and hashes the ids.
    pub(super) fn merge(
        &mut self,
        tenant: &TenantName,
        times: &Range<u64>,
        visit: Visit<'_>,
    ) -> Result<(), ReadStop> {
        let mut pass = self.pass(tenant, times, &|_, _| Access::Lines, visit);
        let mut left = Chunk::default();
        self.merge
            .seek(tenant, SortKey::first_at(times.start), Order::Asc)?;
        while let Some((key, lines)) = self.merge.next()?
            && times.contains(&key.time_ms)
        {
            lines.iter().for_each(|line| left.push(&line));
            self.work.count(1)?;
            if left.len() >= LIST_LINES {
                pass.read_chunk(&left, times)?;
                left.clear();
            }
        }
        pass.read_chunk(&left, times)
    }
}

pub(super) fn intersection<T: Ord + Copy>(one: &Range<T>, other: &Range<T>) -> Range<T> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// One pass over one tenant.
struct Pass<'p, 'r> {
    query: &'p ColumnQuery<'p>,
    work: &'p Work<'p>,
    tenant: &'p TenantName,
    times: Range<u64>,
    expects_few: bool,
    access: Choose<'p>,
    visit: Visit<'p>,
    defer: Option<Defer<'p, 'r>>,
}

impl<'r> Pass<'_, 'r> {
    fn visit_rows(
        &mut self,
        projection: &Projection,
        rows: Vec<SelectedRow>,
    ) -> Result<(), ReadStop> {
        if !rows.is_empty() {
            (self.visit)(projection, rows)?;
        }
        self.work.count(projection.len())
    }

    fn read_chunk(&mut self, lines: &Chunk, times: &Range<u64>) -> Result<(), ReadStop> {
        let lines = self.query.wanted.project(lines, ChunkKind::Line);
        self.visit_rows(&lines, self.query.rows_within(&lines, times))
    }

    /// Visits the summaries that can stand for their lines. Returns the time ranges whose lines
    /// must be read instead.
    fn read_summaries(&mut self, summaries: &Projection) -> Result<Vec<Range<u64>>, ReadStop> {
        let mut selected = Vec::new();
        let mut unsummed = Vec::new();
        let mut rows = 0..0;
        for of_range in summaries.times_ms.chunk_by(u64::eq) {
            rows = rows.end..rows.end + of_range.len();
            let range = summaries.range(rows.start);
            let whole = range.first_ms..range.last_ms.saturating_add(1);
            let times = intersection(&whole, &self.times);
            if times.is_empty() {
                continue;
            }
            let valued = intersection(&rows, &(0..summaries.values.len()));
            let values = summaries.values.get(valued).unwrap_or_default();
            let bucket = match (self.access)(range, values) {
                Access::Skip => continue,
                Access::Summary if times == whole => {
                    self.query.bucket_of_summary(summaries, rows.clone())
                }
                Access::Summary | Access::Lines => None,
            };
            match bucket {
                Some(bucket) => selected.extend(rows.clone().map(|at| SelectedRow { at, bucket })),
                None => unsummed.push(times),
            }
        }
        selected.retain(|row| self.query.counts_summary_row(summaries, row.at));
        self.visit_rows(summaries, selected)?;
        Ok(unsummed)
    }

    fn read_memory(&mut self, excerpt: &'r Excerpt) -> Result<(), ReadStop> {
        let times = self.times.clone();
        for lines in excerpt.lines_within(self.tenant, &times) {
            let range = SummaryRange::of_unsummed(&times, lines.is_positive());
            match &mut self.defer {
                _ if (self.access)(range, &[]) == Access::Skip => {}
                Some(defer) => defer(Piece::InMemory(lines, times.clone()))?,
                None => self.read_chunk(&lines.to_chunk(), &times)?,
            }
        }
        Ok(())
    }

    fn read_run(&mut self, run: &mut RunReaders<'r>) -> Result<(), ReadStop> {
        let period = &self.times.clone();
        if intersection(period, &run.lines.run.rows.times_ms()).is_empty() {
            return Ok(());
        }
        let start = SortKey::first_at(period.start);
        if self.expects_few {
            let Some(lines) = run.lines.seek(self.tenant, start)? else {
                return Ok(());
            };
            if run.lines.is_at_only_chunk() && lines.len() < RANGE_LINES_MIN {
                return self.visit_rows(&lines, self.query.rows_within(&lines, period));
            }
        }
        let mut next = run.summaries.seek(self.tenant, start)?;
        if next.is_none() {
            return self.read_lines(&mut run.lines, period);
        }
        while let Some(summaries) = next.take() {
            for times in self.read_summaries(&summaries)? {
                match &mut self.defer {
                    Some(defer) => defer(Piece::Stored(run.lines.run, times))?,
                    None => self.read_lines(&mut run.lines, &times)?,
                }
            }
            if summaries.times_ms.last() < Some(&period.end) {
                next = run.summaries.next()?;
            }
        }
        Ok(())
    }

    /// Visits a run's lines within `times`.
    fn read_lines(
        &mut self,
        reader: &mut ChunkReader<'_, WantedColumns<'_>>,
        times: &Range<u64>,
    ) -> Result<(), ReadStop> {
        each_chunk(reader, self.tenant, times, |lines| {
            self.visit_rows(lines, self.query.rows_within(lines, times))
        })
    }
}
