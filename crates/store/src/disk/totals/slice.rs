//! The totals of a range of one tenant's groups, in far less memory than a page of them takes.
//!
//! Invariant: each group within [`Slice::keys`] has all its added lines. The range only shrinks,
//! so an evicted group never returns.
//!
//! A row is a group, or one bucket of a group. Its key is then the group's, a NUL and one character
//! for the bucket, so that a group's rows sort together. Empty buckets have no row.

use super::keys::{Keys, push_sparingly};
use super::table::CountAndSum;
use headcount_model::{Aggregate, BucketAggregate};

/// The memory of a row in an order, and in the marks of an eviction.
const ORDER_BYTES: usize = size_of::<u32>() + size_of::<bool>();

/// A range of groups' keys.
#[derive(Clone, Default)]
pub(crate) struct KeyRange {
    pub(crate) start: String,
    /// The first key beyond the range; `None` if it includes the last group.
    pub(crate) end: Option<String>,
}

impl KeyRange {
    #[inline]
    pub(crate) fn contains(&self, key: &str) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }
}

/// The contents of a row.
pub(crate) struct SliceRow<'s> {
    pub(crate) group: &'s str,
    pub(crate) bucket: usize,
    /// The signed number of lines.
    pub(crate) count: i64,
    pub(crate) cell: BucketAggregate,
}

/// See the module documentation. Not for distinct counts.
pub(crate) struct Slice {
    pub(crate) keys: KeyRange,
    aggregate: Aggregate,
    has_buckets: bool,
    rows: Keys,
    /// For each row, its count and its cell's value.
    totals: Vec<CountAndSum>,
    /// For [`Aggregate::Latest`], the time of each row's cell.
    times_ms: Vec<u64>,
    key: String,
}

impl Slice {
    /// An empty slice of the keys from `start` on. Without buckets, all lines are in bucket 0.
    pub(crate) fn new(aggregate: Aggregate, start: String, has_buckets: bool) -> Self {
        Self {
            keys: KeyRange { start, end: None },
            aggregate,
            has_buckets,
            rows: Keys::default(),
            totals: Vec::new(),
            times_ms: Vec::new(),
            key: String::new(),
        }
    }

    pub(crate) fn len(&self) -> u32 {
        self.rows.len()
    }

    /// The memory in bytes, with that of an [order](Self::order).
    pub(crate) fn bytes(&self) -> usize {
        let totals = self.totals.capacity() * (size_of::<CountAndSum>() + ORDER_BYTES);
        self.rows.bytes() + totals + self.times_ms.capacity() * size_of::<u64>()
    }

    #[inline]
    fn cell(&self, row: usize) -> BucketAggregate {
        let time_ms = self.times_ms.get(row).copied().unwrap_or_default();
        Some((time_ms, self.totals.get(row)?.sum()))
    }

    #[inline]
    pub(crate) fn row(&self, row: u32) -> SliceRow<'_> {
        let key = self.rows.get(row);
        let at = row as usize;
        let parts = self.has_buckets.then(|| key.rsplit_once('\0')).flatten();
        let (group, mark) = parts.unwrap_or((key, ""));
        SliceRow {
            group,
            bucket: mark.chars().next().map_or(0, |mark| mark as usize - 1),
            count: self.totals[at].count,
            cell: self.cell(at),
        }
    }

    /// Adds some lines, unless their group is outside the range.
    #[inline]
    pub(crate) fn add(&mut self, added: &SliceRow<'_>) {
        if !self.keys.contains(added.group) {
            return;
        }
        let row = if self.has_buckets {
            // There are far fewer buckets than characters before the surrogates.
            let mark = char::from_u32(added.bucket as u32 + 1).unwrap_or_default();
            added.group.clone_into(&mut self.key);
            self.key.extend(['\0', mark]);
            self.rows.number(&self.key) as usize
        } else {
            self.rows.number(added.group) as usize
        };
        let merged = self.aggregate.merge(self.cell(row), added.cell);
        let (time_ms, value) = merged.unwrap_or_default();
        if row == self.totals.len() {
            push_sparingly(&mut self.totals, CountAndSum::default());
            if self.aggregate == Aggregate::Latest {
                push_sparingly(&mut self.times_ms, 0);
            }
        }
        self.totals[row] =
            CountAndSum::new(self.totals[row].count.wrapping_add(added.count), value);
        if let Some(latest) = self.times_ms.get_mut(row) {
            *latest = time_ms;
        }
    }

    /// Evicts the last groups, a quarter of the rows at a time, until the rest fits or is one row.
    pub(crate) fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes() > bytes_max && self.len() > 1 {
            let mut order = Vec::from_iter(0..self.len());
            let kept = order.len() * 3 / 4;
            let (_, first, _) = order.select_nth_unstable_by_key(kept, |row| self.rows.get(*row));
            let end = self.row(*first).group.to_owned();
            let is_kept = Vec::from_iter((0..self.len()).map(|row| *self.row(row).group < *end));
            self.rows.retain(&is_kept);
            retain(&mut self.totals, &is_kept);
            retain(&mut self.times_ms, &is_kept);
            self.keys.end = Some(end);
        }
    }

    /// The rows, ordered by group.
    pub(crate) fn order(&self) -> Vec<u32> {
        let mut order = Vec::from_iter(0..self.len());
        order.sort_unstable_by_key(|row| self.rows.get(*row));
        order
    }
}

fn retain<T>(all: &mut Vec<T>, is_kept: &[bool]) {
    let mut marks = is_kept.iter();
    all.retain(|_| marks.next() == Some(&true));
    all.shrink_to_fit();
}
