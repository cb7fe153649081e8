//! Folds the pages of a meter into a ranking, or into the total of all tenants.
//!
//! Invariant: the result does not depend on where the pages end, and a fold keeps at most
//! [`Fold::rows_max`] rows between pages.
//!
//! A page has merged all partitions, so each row's amount is final. Ranking within each partition
//! would be wrong: the overall winner may lead in none of them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::error::Problem;
use headcount_model::{
    Aggregate, Cell, Decimal, GroupKey, METER_CELLS_MAX, METER_GROUPS_MAX, MeterPage, PageOf,
    TenantCells, TenantName, ValueSet,
};

/// Accumulates consecutive pages of one query.
pub(super) trait Fold {
    type Output;

    /// The maximum number of tenants or groups that the fold keeps.
    fn rows_max(&self) -> usize;

    /// Adds the next page. Fails if the result would exceed a limit.
    fn add(&mut self, page: MeterPage) -> Result<(), Problem>;

    fn finish(self) -> Self::Output;
}

/// The `top` rows with the greatest totals. Ties are in key order, and null totals come last.
struct Ranking<K> {
    aggregate: Aggregate,
    top: usize,
    rows: BTreeMap<(Reverse<Option<Decimal>>, K), Vec<Cell>>,
}

impl<K: Ord> Ranking<K> {
    fn new(aggregate: Aggregate, top: usize) -> Self {
        Self {
            aggregate,
            top,
            rows: BTreeMap::new(),
        }
    }

    fn extend(&mut self, rows: impl IntoIterator<Item = (K, Vec<Cell>)>) {
        for (key, cells) in rows {
            let rank = (Reverse(self.aggregate.value(&cells)), key);
            if self.rows.len() == self.top {
                match self.rows.last_entry() {
                    Some(last) if rank < *last.key() => last.remove(),
                    _ => continue,
                };
            }
            self.rows.insert(rank, cells);
        }
    }

    fn into_rows(self) -> Vec<(K, Vec<Cell>)> {
        let rows = self.rows.into_iter();
        rows.map(|((_, key), cells)| (key, cells)).collect()
    }
}

/// Ranks the groups of one tenant. The output is `None` if the tenant lacks the meter.
pub(super) struct TopGroups {
    buckets: Option<Vec<Cell>>,
    ranking: Ranking<GroupKey>,
}

impl TopGroups {
    pub(super) fn new(asked: &PageOf, top: usize) -> Self {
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

    fn add(&mut self, page: MeterPage) -> Result<(), Problem> {
        // The last page decides, so that an erasure between two pages leaves no partial ranking.
        self.buckets = None;
        if let Some(cells) = page.tenants.into_values().next() {
            self.buckets = Some(cells.buckets);
            self.ranking.extend(cells.groups);
        }
        Ok(())
    }

    fn finish(self) -> Self::Output {
        Some(TenantCells {
            buckets: self.buckets?,
            groups: self.ranking.into_rows(),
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
    pub(super) fn new(asked: &PageOf, top: usize, least: Option<Decimal>) -> Self {
        let ranking = Ranking::new(asked.aggregate, top);
        Self { least, ranking }
    }
}

impl Fold for TopTenants {
    type Output = Vec<(TenantName, Vec<Cell>)>;

    fn rows_max(&self) -> usize {
        self.ranking.top
    }

    fn add(&mut self, page: MeterPage) -> Result<(), Problem> {
        let aggregate = self.ranking.aggregate;
        let rows = (page.tenants.into_iter())
            .map(|(tenant, cells)| (tenant, cells.buckets))
            .filter(|(_, buckets)| aggregate.value(buckets) >= self.least);
        self.ranking.extend(rows);
        Ok(())
    }

    fn finish(self) -> Self::Output {
        self.ranking.into_rows()
    }
}

/// Adds up the sums or counts of all tenants, and optionally ranks the groups.
pub(super) struct Total {
    aggregate: Aggregate,
    is_grouped: bool,
    top: Option<usize>,
    buckets: Vec<Cell>,
    groups: BTreeMap<GroupKey, Vec<Cell>>,
}

impl Total {
    pub(super) fn new(asked: &PageOf, top: Option<usize>) -> Self {
        Self {
            aggregate: asked.aggregate,
            is_grouped: !asked.by.is_empty(),
            top,
            buckets: vec![None; asked.period.buckets()],
            groups: BTreeMap::new(),
        }
    }
}

impl Fold for Total {
    type Output = TenantCells;

    fn rows_max(&self) -> usize {
        if self.is_grouped {
            METER_GROUPS_MAX.min(METER_CELLS_MAX / self.buckets.len())
        } else {
            0
        }
    }

    fn add(&mut self, page: MeterPage) -> Result<(), Problem> {
        let (aggregate, groups_max) = (self.aggregate, self.rows_max());
        let add = |sums: &mut [Cell], cells: &[Cell]| {
            for (sum, cell) in sums.iter_mut().zip(cells) {
                *sum = aggregate.of_both(*sum, *cell);
            }
        };
        for tenant in page.tenants.into_values() {
            if !self.is_grouped {
                add(&mut self.buckets, &tenant.buckets);
            }
            // The total is the sum of the groups, so both agree even if posts arrive between pages.
            for (key, cells) in tenant.groups {
                add(&mut self.buckets, &cells);
                let group = self.groups.entry(key);
                group.and_modify(|sums| add(sums, &cells)).or_insert(cells);
            }
            if self.groups.len() > groups_max {
                return Err(Problem::invalid_parameter(format!(
                    "A total has at most {METER_GROUPS_MAX} groups and {METER_CELLS_MAX} buckets \
                     of groups before top applies, and this total has more than {groups_max} \
                     groups. Use fewer dimensions in by, a longer step, where or prefix."
                )));
            }
        }
        Ok(())
    }

    fn finish(self) -> Self::Output {
        let groups = match self.top {
            Some(top) => {
                let mut ranking = Ranking::new(self.aggregate, top);
                ranking.extend(self.groups);
                ranking.into_rows()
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
