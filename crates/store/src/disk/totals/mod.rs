//! Running totals: a tenant's count and sum of one meter and period, for each combination of the
//! values of some dimensions (docs/internals/readings.md#running-totals).
//!
//! A [`table`] has the rows, and a [`running_total`] keeps its table exact. The [`policy`] ranks
//! the entries of each [`tenant`] for eviction. The [`cache`] shares all [`entries`] among threads.
//! Where no table serves a read of many pages, its [paging](pagings) keeps a [`slice`](mod@slice).
//! [Lists](wide_lists) read ahead likewise.
//!
//! Invariant: a total and the page that reads the same total need the same [`Subject`].

mod accounts;
pub(crate) mod cache;
mod entries;
pub(crate) mod keys;
pub(crate) mod pagings;
mod permit;
mod policy;
mod running_total;
pub(crate) mod slice;
pub(crate) mod table;
mod tenant;
#[cfg(test)]
mod tests;
pub(crate) mod wide_lists;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use smallvec::SmallVec;

use headcount_model::{Aggregate, DIMENSIONS_MAX, LimitMeasure, MeterPageQuery, Scope, Subset};

pub(crate) use self::permit::SeedingPermit;
pub(crate) use self::running_total::{ScannedMove, TableSnapshot};
pub(crate) use self::tenant::Seeding;

pub(crate) type Filter = BTreeMap<String, BTreeSet<String>>;

/// What a table adds up.
pub(crate) struct Subject {
    pub(crate) meter: String,
    /// The dimensions of a key, ascending.
    pub(crate) names: Vec<String>,
    /// The index in `names` of the dimension whose distinct values are counted.
    pub(crate) counted: Option<usize>,
    /// Lines that fail this filter are not in the table.
    pub(crate) filter: Filter,
    /// Nor are lines outside this subset.
    pub(crate) subset: Subset,
}

/// What a read needs from a table.
#[derive(Clone)]
pub(crate) struct Request<'q> {
    meter: &'q str,
    filter: &'q Filter,
    subset: Subset,
    /// The dimension that the read counts or groups by.
    dimension: Option<&'q String>,
    pub(crate) is_distinct: bool,
    pub(crate) period: Range<u64>,
}

impl<'q> Request<'q> {
    pub(crate) fn of_scope(scope: &'q Scope) -> Self {
        Self {
            meter: &scope.meter,
            filter: &scope.filter,
            subset: scope.subset,
            dimension: match &scope.measure {
                LimitMeasure::Distinct(name) => Some(name),
                LimitMeasure::Sum | LimitMeasure::Count => None,
            },
            is_distinct: scope.is_distinct(),
            period: scope.bounds_ms[0]..scope.bounds_ms[1],
        }
    }

    /// Whether the request may have a table. A filter with more names than a reading has dimensions
    /// is of no practical use, and each line would pay for each name.
    fn is_cacheable(&self) -> bool {
        self.filter.len() <= DIMENSIONS_MAX
    }

    /// `None` if no table can answer the query.
    pub(crate) fn of_page(query: &'q MeterPageQuery) -> Option<Self> {
        let [start, end] = query.boundaries_ms().try_into().ok()?;
        let names_its_groups = query.by.iter().all(|by| query.filter.contains_key(by));
        let dimension = match (query.aggregate, &query.distinct, &query.by[..]) {
            (Aggregate::Distinct, Some(of), []) => Some(&of.name),
            (Aggregate::Sum | Aggregate::Count, None, _) if names_its_groups => None,
            (Aggregate::Sum | Aggregate::Count, None, [by]) if query.filter.is_empty() => Some(by),
            _ => return None,
        };
        let request = Self {
            meter: &query.meter,
            filter: &query.filter,
            subset: query.subset,
            dimension,
            is_distinct: query.distinct.is_some(),
            period: start..end,
        };
        (start < end && request.is_cacheable()).then_some(request)
    }

    /// The filters that keys cannot serve, because distinct counts do not add up.
    fn fixed(&self) -> impl Iterator<Item = (&'q String, &'q BTreeSet<String>)> {
        let all = self.filter.iter().filter(|_| self.is_distinct);
        all.filter(|(name, allowed)| allowed.len() != 1 || Some(*name) == self.dimension)
    }

    fn names(&self) -> SmallVec<&'q String, 4> {
        let is_key = |name: &&String| self.fixed().all(|(fixed, _)| fixed != *name);
        let mut names: SmallVec<_, _> = self.filter.keys().filter(is_key).collect();
        names.extend(self.dimension);
        names.sort_unstable();
        names
    }

    fn is_served_by(&self, subject: &Subject) -> bool {
        let counted = subject.counted.map(|column| &subject.names[column]);
        self.meter == subject.meter
            && self.subset == subject.subset
            && subject.names.iter().eq(self.names())
            && self.fixed().eq(&subject.filter)
            && (!self.is_distinct || counted == self.dimension)
    }

    fn subject(&self) -> Subject {
        let names = self.names();
        let fixed = self.fixed();
        let is_counted = |name: &&String| names.len() == 1 || Some(*name) == self.dimension;
        Subject {
            meter: self.meter.to_owned(),
            subset: self.subset,
            counted: names.iter().position(is_counted),
            names: names.into_iter().cloned().collect(),
            filter: (fixed.map(|(name, all)| (name.clone(), all.clone()))).collect(),
        }
    }
}
