//! Reads the later pages of a tenant's groups from a [slice](Slice) that one scan has read ahead.
//! Nothing is stored by dimension, so each page would otherwise scan the whole period.
//!
//! Invariant: a page equals a scan's. A negative line has the time of the line that it cancels, so
//! the totals before and after any time can be computed apart, and merged.

use std::ops::Range;
use std::sync::Arc;

use super::aggregate::{self, fill_slice};
use super::edges::CommitView;
use super::query::ColumnQuery;
use super::scanner::LineScanner;
use super::work::ReadStop;
use crate::disk::totals::pagings::{Ahead, Paging};
use crate::disk::totals::slice::Slice;
use headcount_model::{GroupCells, GroupKey, MeterPageQuery, PageEnd, TenantCells, TenantName};

/// A paging reads ahead only if at least this part of the memory for that is free.
const FREE_PART_MIN: usize = 8;
/// A scan is long if it reads more rows than this for each group of its page.
const ROWS_PER_GROUP_MAX: u64 = 16;

/// The page that continues a paging, for the tenant of the query's cursor.
pub(super) struct LaterPage<'p> {
    commit: CommitView<'p>,
    paging: &'p Paging,
    asked: &'p MeterPageQuery,
    tenant: &'p TenantName,
    after: &'p GroupKey,
}

impl<'p> LaterPage<'p> {
    /// `None` unless the query's cursor is within a tenant's groups.
    pub(super) fn new(
        commit: CommitView<'p>,
        paging: &'p Paging,
        asked: &'p MeterPageQuery,
    ) -> Option<Self> {
        let PageEnd { tenant, group } = asked.after.as_ref()?;
        Some(Self {
            commit,
            paging,
            asked,
            tenant,
            after: group.as_ref()?,
        })
    }

    /// Like [`aggregate::read`].
    pub(super) fn read(&self, groups_max: usize) -> Result<TenantCells, ReadStop> {
        let period = ColumnQuery::new(self.asked).times_ms;
        let kept = self
            .paging
            .ahead()
            .and_then(|ahead| self.cells_in(&ahead, groups_max));
        let found = match kept {
            None => self.read_ahead(groups_max)?,
            kept => kept,
        };
        let scan = |times| {
            self.within(times, |scanner| {
                let after = Some(self.after.clone());
                aggregate::read(scanner, self.tenant, after, groups_max)
            })
        };
        let rows_before = self.commit.work.rows();
        let cells = match found {
            None => scan(period)?,
            Some((cells, end_ms)) if end_ms == period.end => cells,
            Some((mut cells, end_ms)) => {
                cells.add(scan(end_ms..period.end)?, self.asked.aggregate);
                cells.groups.truncate(groups_max);
                cells
            }
        };
        if cells.groups.len() < groups_max {
            self.paging.end();
        } else if self.commit.work.rows() - rows_before > ROWS_PER_GROUP_MAX * groups_max as u64 {
            self.paging.note_long_scan();
        }
        Ok(cells)
    }

    fn within<T>(&self, times: Range<u64>, read: impl FnOnce(&mut LineScanner<'_>) -> T) -> T {
        let mut query = ColumnQuery::new(self.asked);
        let commit = self.commit;
        query.times_ms = times;
        read(&mut LineScanner::new(
            &query,
            commit.runs,
            commit.memory,
            commit.work,
        ))
    }

    /// The least key above the previous page's.
    fn start(&self) -> String {
        self.after.join("\0") + "\0"
    }

    /// The page of the lines that were read ahead, and the end of their times. `None` if the page
    /// begins before the slice, or ends after it.
    fn cells_in(&self, ahead: &Ahead, groups_max: usize) -> Option<(TenantCells, u64)> {
        let Ahead { slice, order, .. } = ahead;
        let start = self.start();
        slice.keys.contains(&start).then_some(())?;
        let later = &order[order.partition_point(|row| *slice.row(*row).group < *start)..];
        let mut groups = GroupCells::default();
        let mut cells = vec![None; ahead.buckets.len()];
        let each = later.chunk_by(|one, next| slice.row(*one).group == slice.row(*next).group);
        let live = each.filter(|rows| rows.iter().any(|row| slice.row(*row).count != 0));
        for rows in live.take(groups_max) {
            for row in rows.iter().map(|row| slice.row(*row)) {
                cells[row.bucket] = row.cell;
            }
            groups.push(slice.row(rows[0]).group, cells.iter_mut().map(Option::take));
        }
        (groups.len() == groups_max || slice.keys.end.is_none()).then_some(())?;
        let cells = TenantCells {
            buckets: ahead.buckets.clone(),
            groups,
            values: Default::default(),
        };
        Some((cells, ahead.end_ms))
    }

    /// Reads ahead from this page on, in the memory that the cache has for seeding. `None` if that
    /// is in use, or if commits change the whole period.
    fn read_ahead(&self, groups_max: usize) -> Result<Option<(TenantCells, u64)>, ReadStop> {
        let times = self.paging.settled_times();
        let cache = self.commit.cache;
        let permit = self.commit.permit.filter(|_| !times.is_empty());
        let Some(_reserved) = permit.and_then(|permit| permit.try_reserve()) else {
            return Ok(None);
        };
        self.paging.keep(None);
        let free_bytes = cache.share_bytes().saturating_sub(cache.pagings.bytes());
        if free_bytes < cache.share_bytes() / FREE_PART_MIN {
            return Ok(None);
        }
        let has_buckets = self.asked.period.buckets() > 1;
        let mut slice = Slice::new(self.asked.aggregate, self.start(), has_buckets);
        // The rest is for the growth between two checks, and for other pagings.
        let bytes_max = free_bytes / 4 * 3;
        let buckets = self.within(times.clone(), |scanner| {
            fill_slice(scanner, self.tenant, &mut slice, &|_| Ok(bytes_max))
        })?;
        let ahead = Ahead {
            end_ms: times.end,
            buckets,
            order: slice.order(),
            slice,
        };
        let found = self.cells_in(&ahead, groups_max);
        match found {
            Some(_) => _ = self.paging.keep(Some(Arc::new(ahead))),
            None => self.paging.stop_reading_ahead(),
        }
        Ok(found)
    }
}
