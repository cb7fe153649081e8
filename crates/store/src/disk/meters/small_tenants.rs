//! Adds up the lines (signed entries) of small tenants where they lie, in the chunks that the
//! tenants share. A scan copies a tenant's rows out of each run, and allocates for each step.
//!
//! Invariant: the cells equal a scan's. A tenant that turns out to need a scan is left to it after
//! at most one chunk of each run.

use std::ops::Range;
use std::sync::Arc;

use super::aggregate::cell_of;
use super::groups::{Addend, GroupTable};
use super::query::ColumnQuery;
use super::work::{ReadStop, Work};
use crate::disk::chunk::projection::{Projection, WantedColumns};
use crate::disk::chunk::summary::RANGE_LINES_MIN;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use headcount_model::{Aggregate, ChunkRow, GroupCells, GroupKey, TenantCells, TenantName};

/// The blocks of one read from a file: about one shared chunk.
const BLOCKS_AHEAD: u64 = 4;

/// See the module documentation. It is cheapest if the tenants ascend.
pub(super) struct SmallTenants<'r> {
    query: &'r ColumnQuery<'r>,
    work: &'r Work<'r>,
    memory: &'r [Excerpt],
    runs: Vec<ChunkReader<'r, WantedColumns<'r>>>,
    /// Kept for its memory.
    groups: GroupTable,
}

impl<'r> SmallTenants<'r> {
    pub(super) fn new(
        query: &'r ColumnQuery<'r>,
        runs: &'r [Arc<Run>],
        memory: &'r [Excerpt],
        work: &'r Work<'r>,
    ) -> Self {
        let dated = runs
            .iter()
            .filter(|run| run.may_have_lines(&query.times_ms));
        let reader =
            |run: &'r Arc<Run>| ChunkReader::new(run, ChunkKind::Line, &query.wanted, BLOCKS_AHEAD);
        Self {
            query,
            work,
            memory,
            runs: dated.map(reader).collect(),
            groups: GroupTable::default(),
        }
    }

    /// Like [`super::aggregate::read`]; `None` if the tenant needs a scan.
    pub(super) fn read(
        &mut self,
        tenant: &TenantName,
        after: Option<&GroupKey>,
        groups_max: usize,
    ) -> Result<Option<TenantCells>, ReadStop> {
        if self.query.asked.aggregate == Aggregate::Distinct {
            return Ok(None);
        }
        self.groups.restart(self.query.asked, after, groups_max);
        if !(self.add_memory(tenant)? && self.add_runs(tenant)?) {
            return Ok(None);
        }
        let mut groups = GroupCells::default();
        let has_more = self.groups.drain_into(&mut groups).is_some();
        // Otherwise cancelled groups have taken the room of later ones.
        let is_complete = !has_more || groups.len() == groups_max;
        Ok(is_complete.then(|| TenantCells {
            buckets: std::mem::take(&mut self.groups.buckets),
            groups,
            values: Default::default(),
        }))
    }

    /// Returns whether all lines in memory were added.
    fn add_memory(&mut self, tenant: &TenantName) -> Result<bool, ReadStop> {
        for excerpt in self.memory {
            let Some(lines) = excerpt.few_lines(tenant) else {
                return Ok(false);
            };
            self.work.count(lines.len())?;
            if !lines.rows().all(|line| self.add_row(&line)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds a line as it is, which costs a fraction of projecting it. Returns `false` for a digest,
    /// and at a negative line, unless the measure can subtract it.
    fn add_row(&mut self, line: &ChunkRow<'_>) -> bool {
        let asked = self.query.asked;
        let labels = line.labels();
        let mut filters = asked.filter.iter();
        if let Some((bucket, _)) = self.query.bucket(line.time_ms)
            && filters.all(|(name, allowed)| allowed.contains(labels.dimension(name)))
            && let Some(value) = line.value(&asked.meter)
            && asked.subset.has(&asked.meter, line)
        {
            let count = line.count;
            let cell = Some(match asked.aggregate {
                Aggregate::Sum => (0, if count < 0 { -value } else { value }),
                Aggregate::Count => (0, count.into()),
                Aggregate::Max if count > 0 => (0, value),
                Aggregate::Latest if count > 0 => (line.time_ms, value),
                Aggregate::Max | Aggregate::Latest | Aggregate::Digest | Aggregate::Distinct => {
                    return false;
                }
            });
            let addend = Addend {
                bucket,
                count,
                cell,
            };
            let group = asked.by.iter().map(|name| labels.dimension(name));
            self.groups.add(group, &addend);
        }
        true
    }

    /// Returns whether all lines in runs were added.
    fn add_runs(&mut self, tenant: &TenantName) -> Result<bool, ReadStop> {
        let start = SortKey::first_at(self.query.times_ms.start);
        for at in 0..self.runs.len() {
            let Some((lines, shared)) = self.runs[at].seek_rows(tenant, start)? else {
                continue;
            };
            let rows = shared.unwrap_or(0..lines.len());
            // Many lines may have other meters, or cancel each other. They have summaries.
            let are_few = self.runs[at].is_at_only_chunk() && rows.len() < RANGE_LINES_MIN;
            if !are_few || !self.add(&lines, rows)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns `false` at a negative line, unless the measure can subtract it.
    fn add(&mut self, lines: &Projection, rows: Range<usize>) -> Result<bool, ReadStop> {
        self.work.count(rows.len())?;
        let query = self.query;
        let aggregate = self.query.asked.aggregate;
        for at in rows.filter(|at| lines.matches[*at]) {
            let Some((bucket, _)) = query.bucket(lines.times_ms[at]) else {
                continue;
            };
            let count = lines.counts[at];
            let cell = cell_of(aggregate, lines, at);
            if count < 0 && !aggregate.adds() {
                return Ok(false);
            }
            let addend = Addend {
                bucket,
                count,
                cell,
            };
            self.groups.add(query.group_of(lines, at), &addend);
        }
        Ok(true)
    }
}
