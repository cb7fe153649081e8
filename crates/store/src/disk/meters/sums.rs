//! Aggregates one meter over a period, tenant by tenant.
//!
//! Invariant: each line (signed entry) in the period is added once: through its summary if the
//! summary lies within one bucket and has the needed dimensions, and otherwise directly.
//!
//! Sums and counts process each run and chunk separately, because signed lines cancel without a
//! merge. A maximum cannot be undone by subtraction, so `max` and `latest` merge the lines.

use std::ops::Range;
use std::sync::Arc;

use super::groups::{Addend, Groups};
use super::merge::ChunkMerge;
use super::work::{Stop, Work};
use crate::disk::chunk::codec::Columns;
use crate::disk::chunk::summary::{Detail, Stretch};
use crate::disk::chunk::{Chunk, Kind, SortKey, amounts};
use crate::disk::memtable::excerpt::{Excerpt, LineChunk};
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use headcount_model::{
    Aggregate, Decimal, GroupKey, Labels, METER_CELLS_MAX, Order, PageOf, TenantCells, TenantName,
    names_in,
};

const BLOCKS_AHEAD: u64 = 2;
/// The group limit of an extra pass, needed when cancelled groups took up the previous pass's
/// slots.
const PASS_GROUPS_MAX: usize = 10_000;

/// The query, with its times in milliseconds and the summary detail that it needs.
struct Query<'q> {
    asked: &'q PageOf,
    boundaries_ms: Vec<u64>,
    times_ms: Range<u64>,
    detail: Detail,
}

impl Query<'_> {
    /// The index and time range of the bucket that contains `time_ms`; `None` outside the period.
    #[inline]
    fn bucket(&self, time_ms: u64) -> Option<(usize, Range<u64>)> {
        let passed = self.boundaries_ms.partition_point(|it| *it <= time_ms);
        let (bucket, end) = (passed.checked_sub(1)?, self.boundaries_ms.get(passed)?);
        Some((bucket, self.boundaries_ms[bucket]..*end))
    }

    /// The bucket to which the summary of a stretch can be added.
    fn bucket_of(&self, stretch: Stretch) -> Option<usize> {
        let (bucket, times) = self.bucket(stretch.first_ms)?;
        (stretch.detail >= self.detail && times.contains(&stretch.last_ms)).then_some(bucket)
    }

    /// The intersection of a stretch with the period.
    fn times_of(&self, stretch: Stretch) -> Range<u64> {
        let Range { start, end } = self.times_ms;
        stretch.first_ms.max(start)..stretch.last_ms.saturating_add(1).min(end)
    }

    /// The position of the queried meter among the meters of `labels`.
    #[inline]
    fn meter_in(&self, labels: Labels<'_>) -> Option<usize> {
        names_in(labels.meters).position(|it| it == self.asked.meter)
    }
}

/// The contribution of the rows with one label set to the current bucket.
#[derive(Clone, Default)]
struct Subtotal {
    meter: Option<usize>,
    /// The count and sum of the rows; `None` if there are no rows.
    totals: Option<(i64, Decimal)>,
}

/// Adds up the rows of one chunk by their labels, so that a row costs no search for its group.
struct ChunkSum<'c> {
    query: &'c Query<'c>,
    chunk: &'c Chunk,
    kind: Kind,
    by_labels: Vec<Subtotal>,
    /// The indexes of the labels that have totals.
    touched: Vec<usize>,
    bucket: usize,
}

impl<'c> ChunkSum<'c> {
    fn new(query: &'c Query<'c>, chunk: &'c Chunk, kind: Kind) -> Self {
        let subtotal = |index| Subtotal {
            meter: query.meter_in(Labels::of(chunk.labels(index))),
            totals: None,
        };
        Self {
            query,
            chunk,
            kind,
            by_labels: (0..chunk.labels_len()).map(subtotal).collect(),
            touched: Vec::new(),
            bucket: 0,
        }
    }

    #[inline]
    fn add(&mut self, at: usize, bucket: usize, groups: &mut Groups<'_>) {
        if bucket != self.bucket {
            self.flush(groups);
            self.bucket = bucket;
        }
        let (labels, count, packed) = self.chunk.addend(at);
        let Subtotal {
            meter: Some(meter),
            totals,
        } = &mut self.by_labels[labels]
        else {
            return;
        };
        let (counted, sum) = totals.get_or_insert_with(|| {
            self.touched.push(labels);
            (0, Decimal::ZERO)
        });
        let amount = amounts::nth(packed, *meter);
        let is_negated = self.kind == Kind::Line && count < 0;
        *counted = counted.wrapping_add(count);
        *sum = *sum + if is_negated { -amount } else { amount };
    }

    fn flush(&mut self, groups: &mut Groups<'_>) {
        for labels in self.touched.drain(..) {
            let (count, sum) = self.by_labels[labels].totals.take().unwrap_or_default();
            let value = match self.query.asked.aggregate {
                Aggregate::Count => count.into(),
                _ => sum,
            };
            let addend = Addend {
                bucket: self.bucket,
                count,
                cell: Some((0, value)),
            };
            groups.add(Labels::of(self.chunk.labels(labels)), &addend);
        }
    }
}

/// One pass over one tenant.
struct Pass<'p, 'w> {
    query: &'p Query<'p>,
    tenant: &'p TenantName,
    groups: Groups<'p>,
    work: &'p mut Work<'w>,
}

impl Pass<'_, '_> {
    /// Adds a chunk's lines within `times`, a subrange of the period. The chunk may be unsorted.
    fn add_lines(&mut self, lines: &Chunk, times: &Range<u64>) -> Result<(), Stop> {
        let (mut sum, mut present) = (ChunkSum::new(self.query, lines, Kind::Line), (0, 0..0));
        for at in (0..lines.len()).filter(|at| times.contains(&lines.time_ms(*at))) {
            if !present.1.contains(&lines.time_ms(at)) {
                present = self.query.bucket(lines.time_ms(at)).unwrap_or_default();
            }
            sum.add(at, present.0, &mut self.groups);
        }
        sum.flush(&mut self.groups);
        self.work.count(lines.len())
    }

    /// Adds a chunk of summaries. Falls back to `add_lines` where a summary cannot be used.
    fn add_summaries(
        &mut self,
        summaries: &Chunk,
        mut add_lines: impl FnMut(&mut Self, &Range<u64>) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let query = self.query;
        let (mut sum, mut present) = (ChunkSum::new(query, summaries, Kind::Summary), None);
        let mut bucket = None;
        for at in 0..summaries.len() {
            if present.replace(summaries.time_ms(at)) != Some(summaries.time_ms(at)) {
                let stretch = Stretch::of(&summaries.row(at));
                bucket = query.bucket_of(stretch);
                if bucket.is_none() && !query.times_of(stretch).is_empty() {
                    add_lines(self, &query.times_of(stretch))?;
                }
            }
            if let Some(bucket) = bucket {
                sum.add(at, bucket, &mut self.groups);
            }
        }
        sum.flush(&mut self.groups);
        self.work.count(summaries.len())
    }

    fn add_memory(&mut self, LineChunk { lines, summary }: &LineChunk) -> Result<(), Stop> {
        match summary {
            Some(summary) => self.add_summaries(summary, |it, times| it.add_lines(lines, times)),
            None => self.add_lines(lines, &self.query.times_ms),
        }
    }

    fn add_run(&mut self, run: &mut RunReaders<'_>) -> Result<(), Stop> {
        let times = &self.query.times_ms;
        let mut next = (run.summaries).seek(self.tenant, SortKey::first_at(times.start))?;
        if next.is_none() {
            return self.scan(&mut run.lines, times);
        }
        while let Some(summaries) = next.take() {
            self.add_summaries(&summaries, |it, times| it.scan(&mut run.lines, times))?;
            if summaries.time_ms(summaries.len() - 1) < times.end {
                next = run.summaries.next()?;
            }
        }
        Ok(())
    }

    /// Adds a run's lines within `times`.
    fn scan(&mut self, reader: &mut ChunkReader<'_>, times: &Range<u64>) -> Result<(), Stop> {
        let mut next = reader.seek(self.tenant, SortKey::first_at(times.start))?;
        while let Some(lines) = next.take() {
            self.add_lines(&lines, times)?;
            if lines.time_ms(lines.len() - 1) < times.end {
                next = reader.next()?;
            }
        }
        Ok(())
    }

    /// Feeds each uncancelled line to the `max` or `latest` aggregate.
    fn choose(&mut self, merge: &mut ChunkMerge<'_>) -> Result<(), Stop> {
        let first = SortKey::first_at(self.query.times_ms.start);
        merge.seek(self.tenant, first, Order::Asc)?;
        while let Some((SortKey { time_ms, .. }, lines)) = merge.next()?
            && let Some((bucket, _)) = self.query.bucket(time_ms)
        {
            let is_latest = self.query.asked.aggregate == Aggregate::Latest;
            for line in lines.iter() {
                let labels = Labels::of(line.labels);
                if let Some(meter) = self.query.meter_in(labels) {
                    let rank = if is_latest { time_ms } else { 0 };
                    let addend = Addend {
                        bucket,
                        count: 1,
                        cell: Some((rank, amounts::nth(line.amounts, meter))),
                    };
                    self.groups.add(labels, &addend);
                }
            }
            self.work.count(1)?;
        }
        Ok(())
    }
}

struct RunReaders<'r> {
    summaries: ChunkReader<'r>,
    lines: ChunkReader<'r>,
}

/// See the module documentation.
pub(super) struct MeterReader<'r> {
    query: Query<'r>,
    memory: &'r [Excerpt],
    runs: Vec<RunReaders<'r>>,
    merge: ChunkMerge<'r>,
}

impl<'r> MeterReader<'r> {
    pub(super) fn new(asked: &'r PageOf, runs: &'r [Arc<Run>], memory: &'r [Excerpt]) -> Self {
        let boundaries_ms = asked.boundaries_ms();
        let times_ms = boundaries_ms[0]..boundaries_ms[boundaries_ms.len() - 1];
        let dated = || runs.iter().filter(|run| run.may_have_lines(&times_ms));
        let readers = |run: &'r Arc<Run>| RunReaders {
            summaries: ChunkReader::new(run, Kind::Summary, Columns::Numbers, 1),
            lines: ChunkReader::new(run, Kind::Line, Columns::Numbers, BLOCKS_AHEAD),
        };
        Self {
            memory,
            runs: dated().map(readers).collect(),
            merge: ChunkMerge::new(Kind::Line, dated(), memory, BLOCKS_AHEAD),
            query: Query {
                asked,
                boundaries_ms,
                times_ms,
                detail: match asked.by.is_empty() && asked.filter.is_empty() {
                    true => Detail::Meters,
                    false => Detail::Dimensions,
                },
            },
        }
    }

    /// Reads a tenant's buckets, and up to `groups_max` of its groups with keys above `after`.
    pub(super) fn read(
        &mut self,
        tenant: &TenantName,
        mut after: Option<GroupKey>,
        groups_max: usize,
        work: &mut Work<'_>,
    ) -> Result<TenantCells, Stop> {
        let (asked, mut found, mut held_max) = (self.query.asked, Vec::new(), groups_max);
        loop {
            let mut pass = Pass {
                query: &self.query,
                tenant,
                groups: Groups::new(asked, after.as_ref(), held_max),
                work,
            };
            if asked.aggregate.adds() {
                let memory = self.memory.iter().filter_map(|it| it.get(tenant));
                (memory.flat_map(|it| &it.lines)).try_for_each(|it| pass.add_memory(it))?;
                self.runs.iter_mut().try_for_each(|it| pass.add_run(it))?;
            } else {
                pass.choose(&mut self.merge)?;
            }
            after = pass.groups.drain_into(&mut found);
            if after.is_none() || found.len() >= groups_max {
                found.truncate(groups_max);
                return Ok(TenantCells {
                    buckets: pass.groups.buckets,
                    groups: found,
                });
            }
            held_max = PASS_GROUPS_MAX.min(METER_CELLS_MAX / asked.period.buckets());
        }
    }
}
