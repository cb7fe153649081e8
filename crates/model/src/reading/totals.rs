//! The totals that limits apply to, and the question that reads them.
//!
//! Invariant: [`Scope::check`] accepts exactly the readings that a read of the same meter, period,
//! filter and subset counts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Decimal, ItemHash, Labels, Subset, TenantName, VersionParts, names_in};

/// What a limit adds up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LimitMeasure {
    /// The amounts.
    Sum,
    /// The readings.
    Count,
    /// The different values of this dimension.
    Distinct(String),
}

/// One total of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scope {
    /// The meter.
    pub meter: String,
    /// What the total adds up.
    pub measure: LimitMeasure,
    /// The period's start and its excluded end, in Unix milliseconds.
    pub bounds_ms: [u64; 2],
    /// The allowed values of some dimensions. The empty text stands for a missing dimension.
    pub filter: BTreeMap<String, BTreeSet<String>>,
    /// Which of the matching readings count.
    #[serde(default, skip_serializing_if = "Subset::is_all")]
    pub subset: Subset,
}

/// Why a reading does not count in a total.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch<'s> {
    /// The reading has no amount for this meter.
    #[error("it has no value for the meter {0:?}")]
    Meter(&'s str),
    /// The reading's time is outside the period.
    #[error("its time is not within from and to (to is excluded)")]
    Period,
    /// The reading lacks a dimension that the filter needs, or whose values are counted.
    #[error("it lacks the dimension {0:?}")]
    Dimension(&'s str),
    /// The reading has another value than the filter allows, or is not in the subset.
    #[error("the total is of other readings")]
    OtherReadings,
}

impl Scope {
    /// A total of all matching readings.
    pub fn new(
        meter: String,
        measure: LimitMeasure,
        bounds_ms: [u64; 2],
        filter: BTreeMap<String, BTreeSet<String>>,
    ) -> Self {
        Self {
            meter,
            measure,
            bounds_ms,
            filter,
            subset: Subset::All,
        }
    }

    /// Whether the total is a distinct count.
    pub fn is_distinct(&self) -> bool {
        matches!(self.measure, LimitMeasure::Distinct(_))
    }

    /// Checks that a reading counts in this total.
    ///
    /// # Errors
    /// Why it does not. [`Mismatch::OtherReadings`] only if no other reason holds.
    pub fn check(&self, reading: VersionParts<'_>) -> Result<(), Mismatch<'_>> {
        let labels = Labels::of(reading.labels);
        let [from_ms, to_ms] = self.bounds_ms;
        let mut failed = (self.filter.iter())
            .filter(|(name, allowed)| !allowed.contains(labels.dimension(name)))
            .map(|(name, _)| name);
        let counted = match &self.measure {
            LimitMeasure::Distinct(name) => Some(name),
            LimitMeasure::Sum | LimitMeasure::Count => None,
        };
        let entry = (reading.revision, labels);
        let is_in_subset = || (self.subset).has_entry(&self.meter, entry, reading.amounts());
        let mut needed = failed.clone().chain(counted);
        if !names_in(labels.meters).any(|meter| meter == self.meter) {
            Err(Mismatch::Meter(&self.meter))
        } else if !(from_ms..to_ms).contains(&reading.time_ms) {
            Err(Mismatch::Period)
        } else if let Some(name) = needed.find(|name| labels.dimension(name).is_empty()) {
            Err(Mismatch::Dimension(name))
        } else if failed.next().is_some() || !is_in_subset() {
            Err(Mismatch::OtherReadings)
        } else {
            Ok(())
        }
    }

    /// For a distinct count in which `reading` counts: the number of readings with the same value.
    /// The value is new if that total is 0.
    pub fn occurrences(&self, reading: VersionParts<'_>) -> Option<Self> {
        let LimitMeasure::Distinct(name) = &self.measure else {
            return None;
        };
        self.check(reading).ok()?;
        let mut scope = Self {
            measure: LimitMeasure::Count,
            ..self.clone()
        };
        let value = Labels::of(reading.labels).dimension(name);
        scope.filter.insert(name.clone(), [value.to_owned()].into());
        Some(scope)
    }
}

/// Asks for some totals and some ids of a tenant, all from the same commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TotalsOf {
    /// The tenant.
    pub tenant: TenantName,
    /// The totals.
    pub scopes: Vec<Arc<Scope>>,
    /// The ids.
    pub ids: BTreeSet<ItemHash>,
}

impl TotalsOf {
    /// Creates a question from its fields.
    pub fn new(tenant: TenantName, scopes: Vec<Arc<Scope>>, ids: BTreeSet<ItemHash>) -> Self {
        Self {
            tenant,
            scopes,
            ids,
        }
    }

    /// Adds the totals of another partition. Distinct counts do not add up, because a value can
    /// occur in both partitions.
    pub(super) fn add(&self, sums: &mut Vec<Option<Decimal>>, others: &[Option<Decimal>]) {
        sums.truncate(others.len());
        for ((sum, other), scope) in sums.iter_mut().zip(others).zip(&self.scopes) {
            let both = sum.zip(*other).filter(|_| !scope.is_distinct());
            *sum = both.map(|(sum, other)| sum + other);
        }
    }
}
