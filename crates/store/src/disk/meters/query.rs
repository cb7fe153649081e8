//! A meter's query, prepared for projections (the decoded columns of a chunk): which rows it
//! selects, and their buckets and groups.
//!
//! Invariant: rows are grouped by dictionary codes, without comparing their texts.

use std::ops::Range;

use hashbrown::HashMap;

use crate::disk::chunk::projection::{Estimates, Projection, WantedColumns};
use crate::disk::chunk::summary::{Detail, Field};
use crate::disk::totals::table::key_of;
use headcount_model::{Aggregate, MeterPageQuery, Subset};

/// A selected row of a projection.
#[derive(Clone, Copy)]
pub(super) struct SelectedRow {
    pub(super) at: usize,
    pub(super) bucket: usize,
}

/// See the module documentation. Columns are indexes of [`WantedColumns::names`].
pub(super) struct ColumnQuery<'q> {
    pub(super) asked: &'q MeterPageQuery,
    pub(super) wanted: WantedColumns<'q>,
    pub(super) times_ms: Range<u64>,
    /// The column whose distinct values are counted.
    pub(super) counted: Option<usize>,
    boundaries_ms: Vec<u64>,
    by: Vec<usize>,
}

impl<'q> ColumnQuery<'q> {
    pub(super) fn new(asked: &'q MeterPageQuery) -> Self {
        Self::between(asked, asked.boundaries_ms())
    }

    /// A query with other buckets than `asked` has.
    pub(super) fn between(asked: &'q MeterPageQuery, boundaries_ms: Vec<u64>) -> Self {
        let mut names = Vec::new();
        let mut column = |name: &'q String| {
            names
                .iter()
                .position(|known| known == name)
                .unwrap_or_else(|| {
                    names.push(name.as_str());
                    names.len() - 1
                })
        };
        let field = match asked.aggregate {
            Aggregate::Sum | Aggregate::Latest => Some(Field::Value),
            Aggregate::Max => Some(Field::Max),
            Aggregate::Digest => Some(Field::Digest),
            Aggregate::Count | Aggregate::Distinct => None,
        };
        Self {
            asked,
            counted: asked.distinct.as_ref().map(|of| column(&of.name)),
            by: asked.by.iter().map(&mut column).collect(),
            wanted: WantedColumns {
                meter: &asked.meter,
                filter: (asked.filter.iter())
                    .map(|(name, texts)| (column(name), texts.iter().map(String::as_str).collect()))
                    .collect(),
                names,
                subset: asked.subset,
                field,
            },
            times_ms: boundaries_ms[0]..boundaries_ms[boundaries_ms.len() - 1],
            boundaries_ms,
        }
    }

    /// The index and time range of the bucket that contains `time_ms`; `None` outside the period.
    #[inline]
    pub(super) fn bucket(&self, time_ms: u64) -> Option<(usize, Range<u64>)> {
        let passed = self
            .boundaries_ms
            .partition_point(|boundary| *boundary <= time_ms);
        let bucket = passed.checked_sub(1)?;
        let end = self.boundaries_ms.get(passed)?;
        Some((bucket, self.boundaries_ms[bucket]..*end))
    }

    /// The bucket of the summary in `rows`; `None` if it crosses a boundary, lacks a dimension
    /// that the query groups or filters by, or cannot leave out the lines outside the subset.
    pub(super) fn bucket_of_summary(
        &self,
        summaries: &Projection,
        rows: Range<usize>,
    ) -> Option<usize> {
        let range = summaries.range(rows.start);
        let (bucket, times) = self.bucket(range.first_ms)?;
        let mut columns = self
            .by
            .iter()
            .chain(self.wanted.filter.iter().map(|(column, _)| column));
        let has_column = |column: &usize| {
            let is_dropped =
                |at: usize| summaries.has_meter[at] && summaries.dimensions[*column].is_dropped(at);
            range.detail == Detail::Dimensions && !rows.clone().any(is_dropped)
        };
        let fits = range.detail >= Detail::Meters && times.contains(&range.last_ms);
        let estimates = &summaries.estimates[rows.clone()];
        let is_within_subset = match self.asked.subset {
            Subset::All => true,
            // The first row has the digest of all rows.
            Subset::Usage if self.asked.aggregate == Aggregate::Digest => {
                estimates.iter().all(|row| *row == Estimates::None)
            }
            Subset::Usage => !estimates.contains(&Estimates::Unknown),
            Subset::Reports | Subset::Positive => false,
        };
        (fits && is_within_subset && columns.all(has_column)).then_some(bucket)
    }

    /// Whether a row counts, in a summary that [has a bucket](Self::bucket_of_summary).
    #[inline]
    pub(super) fn counts_summary_row(&self, summaries: &Projection, at: usize) -> bool {
        summaries.matches[at]
            && (self.asked.subset.is_all() || summaries.estimates[at] == Estimates::None)
    }

    /// The matching lines within `times`, a subrange of the period. The lines may be unsorted.
    pub(super) fn rows_within(&self, lines: &Projection, times: &Range<u64>) -> Vec<SelectedRow> {
        let mut rows = Vec::with_capacity(lines.len());
        let mut bucket = 0;
        let mut bucket_times = 0..0;
        for (at, time_ms) in lines.times_ms.iter().enumerate() {
            if lines.matches[at] && times.contains(time_ms) {
                if !bucket_times.contains(time_ms) {
                    (bucket, bucket_times) = self.bucket(*time_ms).unwrap_or_default();
                }
                rows.push(SelectedRow { at, bucket });
            }
        }
        rows
    }

    /// A small number for each row, and a bound of these numbers. Rows with equal numbers are in
    /// one group. A group may have several numbers.
    pub(super) fn group_codes(
        &self,
        projection: &Projection,
        rows: &[SelectedRow],
    ) -> (Vec<usize>, usize) {
        let mut dimensions = self.by.iter().map(|column| &projection.dimensions[*column]);
        let Some(first) = dimensions.next() else {
            return (vec![0; rows.len()], 1);
        };
        let mut codes = Vec::from_iter(rows.iter().map(|row| first.codes[row.at]));
        let mut bound = first.texts.len();
        for dimension in dimensions {
            let mut pairs = HashMap::new();
            for (code, row) in codes.iter_mut().zip(rows) {
                let next = pairs.len();
                *code = *pairs
                    .entry((*code, dimension.codes[row.at]))
                    .or_insert(next);
            }
            bound = pairs.len();
        }
        (codes, bound)
    }

    /// The dimensions of a row's group, joined by NUL.
    #[inline]
    pub(super) fn key_of<'k>(
        &self,
        projection: &'k Projection,
        at: usize,
        buffer: &'k mut String,
    ) -> &'k str {
        match self.by[..] {
            [only] => projection.dimensions[only].text(at),
            _ => key_of(buffer, self.group_of(projection, at)),
        }
    }

    /// The dimensions of a row's group.
    pub(super) fn group_of<'p>(
        &self,
        projection: &'p Projection,
        at: usize,
    ) -> impl Iterator<Item = &'p str> {
        self.by
            .iter()
            .map(move |column| projection.dimensions[*column].text(at))
    }
}
