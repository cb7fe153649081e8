//! Combines the totals that counters have declined into few reads of pages. Does no I/O.
//!
//! Invariant: each total belongs to one read. Totals that differ only in the value of one
//! dimension, such as the daily sums of many users, are the groups of a single read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headcount_model::{
    Aggregate, BucketAggregate, DISTINCT_PAIRS_MAX, Decimal, DistinctOf, MeterPageQuery, Period,
    Quarter, Scope, TenantCells, TenantName, TenantSpan,
};
use headcount_rpc::messages::LimitMeasure;

/// One read of a meter.
pub(super) struct TotalsRead {
    /// What the totals have in common.
    shared: Scope,
    /// The dimension in which the totals differ.
    by: Option<String>,
    /// The totals by their value of that dimension.
    scopes: BTreeMap<String, Arc<Scope>>,
}

/// The filters that allow a single value, and so can become groups. Grouped distinct counts may
/// not fit into one page.
fn single_values(scope: &Scope) -> impl Iterator<Item = (&String, &String)> {
    let adds = !scope.is_distinct();
    let single = scope
        .filter
        .iter()
        .filter(move |(_, allowed)| adds && allowed.len() == 1);
    single.filter_map(|(name, allowed)| Some((name, allowed.first()?)))
}

/// The reads for `scopes`, in the order in which they must run.
pub(super) fn plan(scopes: &BTreeSet<Arc<Scope>>) -> Vec<TotalsRead> {
    let mut values = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, value) in scopes.iter().flat_map(|scope| single_values(scope)) {
        values.entry(name).or_default().insert(value);
    }
    let mut reads = BTreeMap::<_, BTreeMap<_, _>>::new();
    for scope in scopes {
        let (by, value) = single_values(scope)
            .max_by_key(|(name, _)| values[name].len())
            .unzip();
        let mut shared = Scope::clone(scope);
        shared.filter.retain(|name, _| Some(name) != by);
        let read = reads.entry((shared, by.cloned())).or_default();
        read.insert(value.cloned().unwrap_or_default(), Arc::clone(scope));
    }
    let reads = reads
        .into_iter()
        .map(|((shared, by), scopes)| TotalsRead { shared, by, scopes });
    let mut reads: Vec<_> = reads.collect();
    // A distinct count comes before the occurrences of its values. In the other order, a void
    // between the two reads would free a user's seat while the user still passes as known.
    reads.sort_by_key(|read| read.aggregate() != Aggregate::Distinct);
    reads
}

impl TotalsRead {
    fn aggregate(&self) -> Aggregate {
        match self.shared.measure {
            LimitMeasure::Sum => Aggregate::Sum,
            LimitMeasure::Count => Aggregate::Count,
            LimitMeasure::Distinct(_) => Aggregate::Distinct,
        }
    }

    /// The query; `None` if the period ends before it starts.
    pub(super) fn page(&self, tenant: &TenantName) -> Option<MeterPageQuery> {
        let Scope {
            meter,
            measure,
            bounds_ms,
            mut filter,
            subset,
        } = self.shared.clone();
        filter.extend(
            self.by
                .clone()
                .map(|by| (by, self.scopes.keys().cloned().collect())),
        );
        Some(MeterPageQuery {
            tenants: vec![TenantSpan::One(tenant.clone())],
            meter,
            aggregate: self.aggregate(),
            distinct: match measure {
                LimitMeasure::Distinct(name) => Some(DistinctOf {
                    name,
                    members_max: DISTINCT_PAIRS_MAX,
                    is_whole: false,
                }),
                LimitMeasure::Sum | LimitMeasure::Count => None,
            },
            period: Period::new(bounds_ms.map(Quarter::of_ms).into())?,
            instants_ms: bounds_ms.into(),
            by: self.by.iter().cloned().collect(),
            filter,
            subset,
            after: None,
            limits: (1, self.scopes.len()),
            top: None,
        })
    }

    /// The totals that the read is for.
    pub(super) fn into_scopes(self) -> impl Iterator<Item = Arc<Scope>> {
        self.scopes.into_values()
    }

    /// The totals in the complete answer to the query. `found` is `None` without the meter.
    pub(super) fn totals(
        self,
        found: Option<&TenantCells>,
    ) -> impl Iterator<Item = (Arc<Scope>, Decimal)> {
        let aggregate = self.aggregate();
        let is_grouped = self.by.is_some();
        let cells = move |value: &String| -> Option<&[BucketAggregate]> {
            let TenantCells {
                buckets, groups, ..
            } = found?;
            if !is_grouped {
                return Some(buckets);
            }
            let at = groups.binary_search_by(|key| key.cmp(value));
            Some(groups.cells(at.ok()?))
        };
        self.scopes.into_iter().map(move |(value, scope)| {
            let total = cells(&value).and_then(|cells| aggregate.value(cells));
            (scope, total.unwrap_or_default())
        })
    }
}
