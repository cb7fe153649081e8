//! The totals that limits apply to, and the question that reads them.
//!
//! Invariant: [`Scope::check`] accepts exactly the readings that a read of the same meter, period
//! and filter counts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Decimal, ItemHash, Labels, TenantName, VersionParts, names_in};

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
    /// The reading does not pass the filter on this dimension.
    #[error("its dimension {0:?} does not match where")]
    Filter(&'s str),
    /// The reading lacks the dimension whose values are counted.
    #[error("it lacks the dimension {0:?}")]
    Dimension(&'s str),
}

impl Scope {
    /// Creates a scope from its fields.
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
        }
    }

    /// Whether the total is a distinct count.
    pub fn is_distinct(&self) -> bool {
        matches!(self.measure, LimitMeasure::Distinct(_))
    }

    /// Checks that a reading counts in this total.
    ///
    /// # Errors
    /// The first reason why it does not.
    pub fn check(&self, reading: VersionParts<'_>) -> Result<(), Mismatch<'_>> {
        let (labels, [from_ms, to_ms]) = (Labels::of(reading.labels), self.bounds_ms);
        let mut filters = self.filter.iter();
        if !names_in(labels.meters).any(|meter| meter == self.meter) {
            Err(Mismatch::Meter(&self.meter))
        } else if !(from_ms..to_ms).contains(&reading.time_ms) {
            Err(Mismatch::Period)
        } else if let Some((name, _)) =
            filters.find(|(name, allowed)| !allowed.contains(labels.dimension(name)))
        {
            Err(Mismatch::Filter(name))
        } else if let LimitMeasure::Distinct(name) = &self.measure
            && labels.dimension(name).is_empty()
        {
            Err(Mismatch::Dimension(name))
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
