//! Folds the pages of a meter into a ranking, or into the total of all tenants.
//!
//! Invariant: the result does not depend on where the pages end, and a fold keeps at most
//! [`Fold::rows_max`] rows between pages.
//!
//! A page has merged all partitions, so each row's amount is final. Ranking within each partition
//! would be wrong: the overall winner may lead in none of them.

use std::borrow::Borrow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::planner::PlanError;
use headcount_model::{
    Aggregate, BucketAggregate, Decimal, METER_CELLS_MAX, METER_GROUPS_MAX, MeterPage,
    MeterPageQuery, TenantCells, TenantName, ValueSet,
};

/// Accumulates consecutive pages of one query.
pub(super) trait Fold {
    type Output;

    /// The maximum number of tenants or groups that the fold keeps.
    fn rows_max(&self) -> usize;

    /// How many of a tenant's greatest groups the fold needs; `None` for all groups.
    fn top_groups(&self) -> Option<usize> {
        None
    }

    /// Adds the next page. Fails if the result would exceed a limit.
    fn add(&mut self, page: MeterPage) -> Result<(), PlanError>;

    fn finish(self) -> Self::Output;
}

/// The `top` rows with the greatest totals. Ties are in key order, and null totals come last.
struct Ranking<K> {
    aggregate: Aggregate,
    top: usize,
    rows: BTreeMap<(Reverse<Option<Decimal>>, K), Vec<BucketAggregate>>,
}

impl<K: Ord> Ranking<K> {
    fn new(aggregate: Aggregate, top: usize) -> Self {
        Self {
            aggregate,
            top,
            rows: BTreeMap::new(),
        }
    }

    /// Copies the row if it is among the greatest so far.
    fn offer<Q: Ord + ToOwned<Owned = K> + ?Sized>(&mut self, key: &Q, cells: &[BucketAggregate])
    where
        K: Borrow<Q>,
    {
        let total = Reverse(self.aggregate.value(cells));
        if self.rows.len() == self.top {
            match self.rows.last_entry() {
                Some(last) if (total, key) < (last.key().0, last.key().1.borrow()) => last.remove(),
                _ => return,
            };
        }
        self.rows.insert((total, key.to_owned()), cells.to_vec());
    }

    fn into_rows(self) -> impl Iterator<Item = (K, Vec<BucketAggregate>)> {
        self.rows.into_iter().map(|((_, key), cells)| (key, cells))
    }
}

/// Ranks the groups of one tenant. The output is `None` if the tenant lacks the meter.
pub(super) struct TopGroups {
    buckets: Option<Vec<BucketAggregate>>,
    ranking: Ranking<String>,
}

impl TopGroups {
    pub(super) fn new(asked: &MeterPageQuery, top: usize) -> Self {
        Self {
            buckets: None,
            ranking: Ranking::new(asked.aggregate, top),
        }
    }
}

impl Fold for TopGroups {
    type Output = Option<TenantCells>;

    fn rows_max(&self) -> usize {
        self.ranking.top
    }

    fn top_groups(&self) -> Option<usize> {
        Some(self.ranking.top)
    }

    fn add(&mut self, page: MeterPage) -> Result<(), PlanError> {
        // The last page decides, so that an erasure between two pages leaves no partial ranking.
        self.buckets = None;
        if let Some(cells) = page.tenants.into_values().next() {
            self.buckets = Some(cells.buckets);
            for (key, cells) in cells.groups.iter() {
                self.ranking.offer(key, cells);
            }
        }
        Ok(())
    }

    fn finish(self) -> Self::Output {
        Some(TenantCells {
            buckets: self.buckets?,
            groups: self.ranking.into_rows().collect(),
            values: ValueSet::default(),
        })
    }
}

/// Ranks the tenants whose total has reached `least`. The query must have no `by`.
pub(super) struct TopTenants {
    least: Option<Decimal>,
    ranking: Ranking<TenantName>,
}

impl TopTenants {
    pub(super) fn new(asked: &MeterPageQuery, top: usize, least: Option<Decimal>) -> Self {
        let ranking = Ranking::new(asked.aggregate, top);
        Self { least, ranking }
    }
}

impl Fold for TopTenants {
    type Output = Vec<(TenantName, Vec<BucketAggregate>)>;

    fn rows_max(&self) -> usize {
        self.ranking.top
    }

    fn add(&mut self, page: MeterPage) -> Result<(), PlanError> {
        for (tenant, cells) in &page.tenants {
            if self.ranking.aggregate.value(&cells.buckets) >= self.least {
                self.ranking.offer(tenant, &cells.buckets);
            }
        }
        Ok(())
    }

    fn finish(self) -> Self::Output {
        self.ranking.into_rows().collect()
    }
}

/// Adds up the sums or counts of all tenants, and optionally ranks the groups.
pub(super) struct TotalFold {
    aggregate: Aggregate,
    is_grouped: bool,
    top: Option<usize>,
    buckets: Vec<BucketAggregate>,
    groups: BTreeMap<String, Vec<BucketAggregate>>,
}

impl TotalFold {
    pub(super) fn new(asked: &MeterPageQuery, top: Option<usize>) -> Self {
        Self {
            aggregate: asked.aggregate,
            is_grouped: !asked.by.is_empty(),
            top,
            buckets: vec![None; asked.period.buckets()],
            groups: BTreeMap::new(),
        }
    }
}

impl Fold for TotalFold {
    type Output = TenantCells;

    fn rows_max(&self) -> usize {
        if self.is_grouped {
            METER_GROUPS_MAX.min(METER_CELLS_MAX / self.buckets.len())
        } else {
            0
        }
    }

    fn add(&mut self, page: MeterPage) -> Result<(), PlanError> {
        let aggregate = self.aggregate;
        let groups_max = self.rows_max();
        let add = |sums: &mut [BucketAggregate], cells: &[BucketAggregate]| {
            for (sum, cell) in sums.iter_mut().zip(cells) {
                *sum = aggregate.merge(*sum, *cell);
            }
        };
        for tenant in page.tenants.into_values() {
            if !self.is_grouped {
                add(&mut self.buckets, &tenant.buckets);
            }
            // The total is the sum of the groups, so both agree even if posts arrive between pages.
            for (key, cells) in tenant.groups.iter() {
                add(&mut self.buckets, cells);
                match self.groups.get_mut(key) {
                    Some(sums) => add(sums, cells),
                    None => _ = self.groups.insert(key.to_owned(), cells.to_vec()),
                }
            }
            if self.groups.len() > groups_max {
                return Err(PlanError::TooManyGroups(groups_max));
            }
        }
        Ok(())
    }

    fn finish(self) -> Self::Output {
        let groups = match self.top {
            Some(top) => {
                let mut ranking = Ranking::new(self.aggregate, top);
                for (key, cells) in &self.groups {
                    ranking.offer(key.as_str(), cells);
                }
                ranking.into_rows().collect()
            }
            None => self.groups.into_iter().collect(),
        };
        TenantCells {
            buckets: self.buckets,
            groups,
            values: ValueSet::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;
    use headcount_model::{Period, Quarter};

    fn query(aggregate: Aggregate, by: &[&str]) -> MeterPageQuery {
        MeterPageQuery {
            tenants: Vec::new(),
            meter: "m".to_owned(),
            aggregate,
            distinct: None,
            period: Period::new(vec![Quarter::FIRST, Quarter::LAST]).expect("valid"),
            instants_ms: Vec::new(),
            by: by.iter().map(|name| (*name).to_owned()).collect(),
            filter: BTreeMap::new(),
            subset: headcount_model::Subset::All,
            after: None,
            limits: (1, 1),
            top: None,
        }
    }

    fn cells(amount: Option<i64>) -> Vec<BucketAggregate> {
        vec![amount.map(|amount| (0, amount.into()))]
    }

    /// The page's entry for a tenant, which is added with `total` if it is missing.
    fn entry<'p>(page: &'p mut MeterPage, tenant: &str, total: Option<i64>) -> &'p mut TenantCells {
        let name = TenantName::new(tenant).expect("valid");
        page.tenants.entry(name).or_insert_with(|| TenantCells {
            buckets: cells(total),
            groups: Default::default(),
            values: ValueSet::default(),
        })
    }

    /// Folds `rows` in pages of `size`. `put` writes a row into a page.
    fn fold_rows<F: Fold, R>(
        mut fold: F,
        rows: &[R],
        size: usize,
        put: impl Fn(&mut MeterPage, &R),
    ) -> F::Output {
        for chunk in rows.chunks(size) {
            let mut page = MeterPage::default();
            chunk.iter().for_each(|row| put(&mut page, row));
            assert!(fold.add(page).is_ok());
        }
        fold.finish()
    }

    proptest! {
        #[test]
        fn top_tenants_are_the_start_of_the_sorted_list(
            peaks in btree_map("[a-z]", proptest::option::of(-3..3_i64), 0..20),
            least in proptest::option::of(-3..3_i64),
            (top, size) in (1..25_usize, 1..8_usize),
        ) {
            let mut rows: Vec<_> = peaks.into_iter().collect();
            let fold = TopTenants::new(&query(Aggregate::Max, &[]), top, least.map(Decimal::from));
            let ranked = fold_rows(fold, &rows, size, |page, row| _ = entry(page, &row.0, row.1));
            rows.retain(|(_, peak)| *peak >= least);
            rows.sort_by_key(|(_, peak)| peak.map_or(i64::MAX, |peak| -peak));
            let expected = (rows.iter().take(top))
                .map(|(name, peak)| (TenantName::new(name).expect("valid"), cells(*peak)));
            prop_assert_eq!(ranked, expected.collect::<Vec<_>>());
        }

        #[test]
        fn totals_count_each_group_once_wherever_pages_end(
            amounts in btree_map(("[a-d]", "[a-f]?"), -3..3_i64, 1..20),
            (top, size) in (proptest::option::of(1..9_usize), 1..8_usize),
        ) {
            let mut tenants = BTreeMap::new();
            let mut groups = BTreeMap::new();
            for ((tenant, group), amount) in amounts.clone() {
                *tenants.entry(tenant).or_insert(0_i64) += amount;
                *groups.entry(group).or_insert(0_i64) += amount;
            }
            let rows: Vec<_> = amounts.into_iter().collect();
            let fold = TotalFold::new(&query(Aggregate::Sum, &["user"]), top);
            let total = fold_rows(fold, &rows, size, |page, ((tenant, group), amount)| {
                let groups = &mut entry(page, tenant, Some(tenants[tenant])).groups;
                groups.push(group, cells(Some(*amount)));
            });
            let mut groups: Vec<_> = groups.into_iter().collect();
            if let Some(top) = top {
                groups.sort_by_key(|(_, sum)| -sum);
                groups.truncate(top);
            }
            let expected = groups.into_iter().map(|(key, sum)| (key, cells(Some(sum))));
            prop_assert_eq!(total.groups, expected.collect());
            prop_assert_eq!(total.buckets, cells(Some(tenants.values().sum())));
        }
    }

    #[test]
    fn an_erasure_between_pages_leaves_no_partial_ranking() {
        let fold = TopGroups::new(&query(Aggregate::Sum, &["user"]), 1);
        let ranked = fold_rows(fold, &[false, true], 1, |page, is_erased| {
            if !is_erased {
                entry(page, "a", Some(9)).groups.push("ann", cells(Some(1)));
            }
        });
        assert_eq!(ranked, None);
    }
}
