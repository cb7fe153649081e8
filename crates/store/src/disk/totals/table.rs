//! Signed counts and sums by key. A key is the values of some dimensions, joined by NUL.
//!
//! Invariant: adding rows equals adding their lines. So a row is empty only if both its count and
//! its sum are 0: a corrected amount leaves a count of 0 and the difference.

use std::sync::OnceLock;

use smallvec::SmallVec;

use super::Subject;
use super::keys::{Keys, push_sparingly};
use headcount_model::{Decimal, ItemHash};

/// A count and a sum, in 32 bytes. A [`Decimal`] field would pad them to 48.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CountAndSum {
    pub(crate) count: i64,
    sum: [u64; 3],
}

impl CountAndSum {
    #[inline]
    pub(crate) fn new(count: i64, sum: Decimal) -> Self {
        let (whole, fraction) = sum.parts();
        let sum = [whole as u64, (whole >> 64) as u64, fraction];
        Self { count, sum }
    }

    #[inline]
    pub(crate) fn sum(self) -> Decimal {
        let whole = i128::from(self.sum[1]) << 64 | i128::from(self.sum[0]);
        Decimal::from_parts(whole, self.sum[2]).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn plus(self, other: Self) -> Self {
        let count = self.count.wrapping_add(other.count);
        Self::new(count, self.sum() + other.sum())
    }

    /// `sign` is 1 or -1.
    pub(crate) fn signed(self, sign: i64) -> Self {
        let sum = if sign < 0 { -self.sum() } else { self.sum() };
        Self::new(self.count.wrapping_mul(sign), sum)
    }
}

/// Writes the key of `texts` into `buffer`.
pub(crate) fn key_of<'t>(buffer: &mut String, texts: impl Iterator<Item = &'t str>) -> &str {
    buffer.clear();
    texts.for_each(|text| buffer.extend([text, "\0"]));
    buffer.pop();
    buffer
}

/// Splits a key into the value in `column`, and the key with an empty value there.
pub(crate) fn split_key(key: &str, column: usize) -> (&str, String) {
    let mut texts: SmallVec<_, 4> = key.split('\0').collect();
    (std::mem::take(&mut texts[column]), texts.join("\0"))
}

/// Totals by key, in order of first appearance.
#[derive(Clone, Default)]
pub(crate) struct Table {
    keys: Keys,
    totals: Vec<CountAndSum>,
    /// The totals of all rows.
    pub(crate) all: CountAndSum,
    /// The number of rows with a positive count.
    live: i64,
    distinct: Option<Box<Distinct>>,
}

/// What a table knows of the values in one column. The orders lack the newest rows.
#[derive(Clone, Default)]
struct Distinct {
    column: usize,
    /// The number of live values for each [rest of a key](split_key). `None` if keys have only the
    /// one column, so that the live rows are the values.
    counts: Option<Table>,
    by_key: OnceLock<Vec<u32>>,
    by_hash: OnceLock<Vec<(ItemHash, u32)>>,
}

impl Distinct {
    fn new(column: usize, has_rest: bool) -> Box<Self> {
        Box::new(Self {
            column,
            counts: has_rest.then(Table::default),
            ..Self::default()
        })
    }
}

impl Table {
    pub(crate) fn len(&self) -> u32 {
        self.keys.len()
    }

    /// The memory in bytes, with both orders even before they exist.
    pub(crate) fn bytes(&self) -> usize {
        let of_distinct = |of: &Distinct| {
            of.counts.as_ref().map_or(size_of::<Self>(), Self::bytes) + 20 * self.totals.len()
        };
        let rows = self.keys.bytes() + self.totals.capacity() * size_of::<CountAndSum>();
        size_of::<Self>() + rows + self.distinct.as_deref().map_or(0, of_distinct)
    }

    #[inline]
    pub(crate) fn row(&self, row: u32) -> (&str, CountAndSum) {
        (self.keys.get(row), self.totals[row as usize])
    }

    /// The rows that are not empty.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&str, CountAndSum)> {
        let rows = (0..self.len()).map(|row| self.row(row));
        rows.filter(|(_, totals)| *totals != CountAndSum::default())
    }

    #[inline]
    pub(crate) fn find(&self, key: &str) -> Option<u32> {
        self.keys.find(key)
    }

    pub(crate) fn get(&self, key: &str) -> CountAndSum {
        (self.find(key)).map_or_else(CountAndSum::default, |row| self.totals[row as usize])
    }

    /// The row of a key, which is appended if it is new.
    #[inline]
    pub(crate) fn row_of(&mut self, key: &str) -> u32 {
        let row = self.keys.number(key);
        if row as usize == self.totals.len() {
            let grows = self.totals.len() == self.totals.capacity();
            if let Some(distinct) = self.distinct.as_mut().filter(|_| grows) {
                (distinct.by_key, distinct.by_hash) = Default::default();
            }
            push_sparingly(&mut self.totals, CountAndSum::default());
        }
        row
    }

    #[inline]
    pub(crate) fn add_at(&mut self, row: u32, added: CountAndSum) {
        let totals = &mut self.totals[row as usize];
        let was_live = totals.count > 0;
        (*totals, self.all) = (totals.plus(added), self.all.plus(added));
        let change = i64::from(totals.count > 0) - i64::from(was_live);
        self.live += change;
        self.count_value(row, change);
    }

    pub(crate) fn add(&mut self, key: &str, added: CountAndSum) {
        let row = self.row_of(key);
        self.add_at(row, added);
    }

    pub(crate) fn add_all(&mut self, other: &Self, sign: i64) {
        (other.rows()).for_each(|(key, totals)| self.add(key, totals.signed(sign)));
    }

    #[inline]
    fn count_value(&mut self, row: u32, change: i64) {
        if let Some(of) = self.distinct.as_mut().filter(|_| change != 0)
            && let Some(counts) = &mut of.counts
            && let (value, rest) = split_key(self.keys.get(row), of.column)
            && !value.is_empty()
        {
            counts.add(&rest, CountAndSum::new(change, Decimal::ZERO));
        }
    }

    /// Starts to count the distinct values of the subject's counted dimension, if it has one.
    pub(crate) fn counting(mut self, of: &Subject) -> Self {
        let has_rest = of.names.len() > 1;
        self.distinct = of.counted.map(|column| Distinct::new(column, has_rest));
        if has_rest {
            (0..self.len()).for_each(|at| self.count_value(at, (self.row(at).1.count > 0).into()));
        }
        self
    }

    /// The number of live values whose keys have this [rest](split_key).
    pub(crate) fn distinct(&self, rest: &str) -> i64 {
        match self.distinct.as_ref().map(|of| &of.counts) {
            None => 0,
            Some(None) => self.live - i64::from(self.get("").count > 0),
            Some(Some(counts)) => counts.get(rest).count,
        }
    }

    /// Whether a table of whole lines, which has no negative count, has an empty row.
    pub(super) fn has_empty_rows(&self) -> bool {
        i64::from(self.len()) > self.live
    }

    pub(super) fn without_empty_rows(&self) -> Self {
        self.plus_without_empty_rows(&Self::default())
    }

    /// The sum of two tables. It counts the distinct values that this table counts.
    pub(super) fn plus_without_empty_rows(&self, other: &Self) -> Self {
        let distinct = self.distinct.as_ref();
        let mut sum = Self {
            distinct: distinct.map(|of| Distinct::new(of.column, of.counts.is_some())),
            ..Self::default()
        };
        for (key, totals) in self.rows() {
            let totals = totals.plus(other.get(key));
            if totals != CountAndSum::default() {
                sum.add(key, totals);
            }
        }
        for (key, totals) in other.rows() {
            if self.get(key) == CountAndSum::default() {
                sum.add(key, totals);
            }
        }
        sum
    }

    /// Whether most rows are empty, as in a window that has rolled on for long.
    pub(super) fn is_sparse(&self) -> bool {
        i64::from(self.len()) > 2 * self.live + 16
    }

    /// The first rows of a table with one dimension, ordered by key.
    pub(crate) fn by_key(&self) -> &[u32] {
        let sort = || {
            let mut rows: Vec<_> = (0..self.len()).collect();
            rows.sort_unstable_by_key(|row| self.row(*row).0);
            rows
        };
        (self.distinct.as_ref()).map_or(&[], |of| of.by_key.get_or_init(sort))
    }

    /// The first rows, ordered by the hashes of their counted values.
    pub(crate) fn by_hash(&self) -> &[(ItemHash, u32)] {
        let Some(of) = &self.distinct else { return &[] };
        of.by_hash.get_or_init(|| {
            let values = (0..self.len()).map(|row| split_key(self.row(row).0, of.column).0);
            let mut rows: Vec<_> = ItemHash::of_ids(values).into_iter().zip(0..).collect();
            rows.sort_unstable();
            rows
        })
    }
}
