//! Answers a total or a page from a running total.
//!
//! Invariant: the answer equals a scan's, except that a ranking omits the groups that cannot win.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::groups::{Addend, GroupTable};
use super::work::{ReadStop, Work};
use crate::disk::totals::table::{CountAndSum, Table, key_of, split_key};
use crate::disk::totals::{Filter, Subject};
use headcount_model::{
    Aggregate, BucketAggregate, DISTINCT_PAIRS_MAX, Decimal, DistinctMember, Fit, GroupKey,
    ItemHash, LimitMeasure, MeterPageQuery, Scope, TenantCells, ValueSet,
};

fn cell_of(query: &MeterPageQuery, totals: CountAndSum) -> BucketAggregate {
    (totals.count != 0).then(|| match query.aggregate {
        Aggregate::Count => (0, totals.count.into()),
        _ => (0, totals.sum()),
    })
}

/// The sum of a table and a small difference.
#[derive(Clone, Copy)]
pub(super) struct View<'v> {
    of: &'v Subject,
    table: &'v Table,
    delta: &'v Table,
}

impl<'v> View<'v> {
    pub(super) fn new(of: &'v Subject, table: &'v Table, delta: &'v Table) -> Self {
        Self { of, table, delta }
    }

    pub(super) fn all(self) -> CountAndSum {
        self.table.all.plus(self.delta.all)
    }

    #[inline]
    fn live_row(self, row: u32) -> Option<(&'v str, CountAndSum)> {
        let (key, totals) = self.table.row(row);
        let totals = (self.delta.find(key)).map_or(totals, |at| totals.plus(self.delta.row(at).1));
        (totals.count > 0).then_some((key, totals))
    }

    /// The live rows, without the table's first `skipped` rows.
    fn rows(self, skipped: usize) -> impl Iterator<Item = (&'v str, CountAndSum)> {
        let own = (skipped as u32..self.table.len()).filter_map(move |row| self.live_row(row));
        own.chain((self.delta.rows()).filter(|(key, _)| self.table.find(key).is_none()))
    }

    fn passes(self, key: &str, filter: &Filter) -> bool {
        let mut texts = self.of.names.iter().zip(key.split('\0'));
        texts.all(|(name, text)| filter.get(name).is_none_or(|all| all.contains(text)))
    }

    /// Visits the rows that pass a filter on all dimensions, by look-ups unless rows are fewer.
    fn select(
        self,
        by: &Filter,
        work: &Work,
        mut to: impl FnMut(&str, CountAndSum),
    ) -> Result<(), ReadStop> {
        let keys = (by.values()).fold(1, |keys, all| all.len().saturating_mul(keys));
        let rows = (self.table.len() + self.delta.len()) as usize;
        work.count(keys.min(rows))?;
        if keys > rows {
            let passing = self.rows(0).filter(|(key, _)| self.passes(key, by));
            passing.for_each(|(key, totals)| to(key, totals));
            return Ok(());
        }
        let mut buffer = String::new();
        for mut number in 0..keys {
            let texts = by.values().filter_map(|all| {
                let text = all.iter().nth(number % all.len());
                number /= all.len();
                text.map(String::as_str)
            });
            let key = key_of(&mut buffer, texts);
            to(key, self.table.get(key).plus(self.delta.get(key)));
        }
        Ok(())
    }

    pub(super) fn total(self, scope: &Scope, work: &Work<'_>) -> Result<Decimal, ReadStop> {
        let (LimitMeasure::Distinct(_), Some(column)) = (&scope.measure, self.of.counted) else {
            let mut all = CountAndSum::default();
            let is_sum = scope.measure == LimitMeasure::Sum;
            self.select(&scope.filter, work, |_, totals| all = all.plus(totals))?;
            return Ok(if is_sum { all.sum() } else { all.count.into() });
        };
        self.distinct(&scope.filter, column, work)
            .map(Decimal::from)
    }

    /// The number of values in the counted `column`.
    fn distinct(self, filter: &Filter, column: usize, work: &Work<'_>) -> Result<i64, ReadStop> {
        work.count(self.delta.len() as usize)?;
        let counted = &self.of.names[column];
        let text = |name| filter.get(name).filter(|_| name != counted)?.first();
        let texts = (self.of.names.iter()).map(|name| text(name).map_or("", String::as_str));
        let mut wanted = String::new();
        let mut count = self.table.distinct(key_of(&mut wanted, texts));
        for (key, added) in self.delta.rows() {
            let (value, rest) = split_key(key, column);
            let before = self.table.get(key);
            if !value.is_empty() && rest == wanted {
                count += i64::from(before.plus(added).count > 0) - i64::from(before.count > 0);
            }
        }
        Ok(count)
    }

    /// The tenant's bucket, and its values or its first groups with keys above `after`.
    pub(super) fn page(
        self,
        query: &MeterPageQuery,
        after: Option<&GroupKey>,
        (groups_max, members_max): (usize, usize),
        work: &Work<'_>,
    ) -> Result<(TenantCells, Fit), ReadStop> {
        let mut cells = TenantCells::default();
        let mut fit = Fit::All;
        if let Some(column) = self.of.counted.filter(|_| query.distinct.is_some()) {
            if query.allows_counts() {
                let count = self.distinct(&query.filter, column, work)?;
                cells.values = ValueSet::counted(&[count, count]);
                if count > DISTINCT_PAIRS_MAX as i64 {
                    fit = Fit::Nothing;
                }
            } else {
                let members = self.members(&query.filter, column).take(members_max + 1);
                fit = cells.add_values(&members.collect::<Vec<_>>(), members_max);
            }
            cells.buckets = vec![None];
        } else if query.filter.is_empty() && !query.by.is_empty() {
            let mut rows = self.candidates(query, after, groups_max);
            rows.sort_by_key(|(key, _)| *key);
            let group = |(key, cell)| (key, [cell]);
            cells.groups = rows.into_iter().take(groups_max).map(group).collect();
            cells.buckets = vec![cell_of(query, self.all())];
        } else {
            let mut groups = GroupTable::new(query, after, groups_max);
            self.select(&query.filter, work, |key, totals| {
                let text = |name| key.split('\0').nth(self.of.names.binary_search(name).ok()?);
                let bucket = 0;
                let count = totals.count;
                let cell = cell_of(query, totals);
                if count != 0 {
                    let addend = Addend {
                        bucket,
                        count,
                        cell,
                    };
                    groups.add(query.by.iter().filter_map(text), &addend);
                }
            })?;
            groups.drain_into(&mut cells.groups);
            cells.buckets = groups.buckets;
        }
        Ok((cells, fit))
    }

    /// The winners of a ranking, or else rows that include the first `rows_max` above `after`.
    fn candidates(
        self,
        query: &MeterPageQuery,
        after: Option<&GroupKey>,
        rows_max: usize,
    ) -> Vec<(&'v str, BucketAggregate)> {
        let valued = |(key, totals)| (key, cell_of(query, totals));
        if let Some(top) = query.top.filter(|top| *top < rows_max && after.is_none()) {
            let mut ranks = (self.rows(0).map(valued)).map(|(key, cell)| (Reverse(cell), key));
            let mut best: BinaryHeap<_> = ranks.by_ref().take(top).collect();
            for rank in ranks {
                if let Some(mut last) = best.peek_mut().filter(|last| rank < **last) {
                    *last = rank;
                }
            }
            return best.into_iter().map(|(cell, key)| (key, cell.0)).collect();
        }
        let order = self.table.by_key();
        let after = after.map(|key| key.join("\0"));
        let is_passed = |key| Some(key) <= after.as_deref();
        let next = &order[order.partition_point(|row| is_passed(self.table.row(*row).0))..];
        let next = next.iter().filter_map(|row| self.live_row(*row));
        let newest = self.rows(order.len()).filter(|(key, _)| !is_passed(key));
        next.take(rows_max).chain(newest).map(valued).collect()
    }

    /// The distinct values, mostly ascending.
    fn members(self, filter: &Filter, column: usize) -> impl Iterator<Item = DistinctMember> {
        let value = move |(key, _): (&'v str, _)| match self.of.names.len() {
            1 => Some(key).filter(|key| !key.is_empty()),
            _ => (key.split('\0').nth(column))
                .filter(|it| !it.is_empty() && self.passes(key, filter)),
        };
        let order = self.table.by_hash();
        let newest = ItemHash::of_ids(self.rows(order.len()).filter_map(value));
        let known = order
            .iter()
            .filter(move |(_, row)| self.live_row(*row).and_then(value).is_some());
        (known.map(|(hash, _)| *hash).chain(newest)).map(|hash| DistinctMember::new(hash, 0, None))
    }
}
