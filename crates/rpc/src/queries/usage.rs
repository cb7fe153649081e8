//! The query for usage, and its answer.
//!
//! Invariant: every constructed query is within the limits, and its answer has the shape's counts
//! for each tenant. Queries carry only bucket boundaries: counters know neither zones nor clocks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::query::{Query, SCAN_TIME_MAX, Share};
use headcount_model::{Period, TenantName, Usage, UsageKind, UsageMeasure};

/// Maximum number of buckets of all tenants of one query for usage.
const USAGE_CELLS_MAX: usize = 100_000;

/// Maximum number of tenants of one query for usage.
const USAGE_TENANTS_MAX: usize = 1_000;

/// Requests the usage of several tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Unchecked")]
pub struct UsageQuery {
    tenants: Vec<TenantName>,
    period: Period,
    measure: UsageMeasure,
    #[serde(skip_serializing_if = "is_plain")]
    shape: UsageKind,
    /// The name of the API key that asks.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
}

fn is_plain(shape: &UsageKind) -> bool {
    *shape == UsageKind::Plain
}

#[derive(Deserialize)]
struct Unchecked {
    tenants: Vec<TenantName>,
    period: Period,
    measure: UsageMeasure,
    #[serde(default)]
    shape: UsageKind,
    #[serde(default)]
    key: Option<String>,
}

impl TryFrom<Unchecked> for UsageQuery {
    type Error = &'static str;

    fn try_from(fields: Unchecked) -> Result<Self, Self::Error> {
        let query = Self::new(fields.tenants, fields.period, fields.measure);
        let query = query.ok_or("tenants are too many, or do not ascend")?;
        let query = query.asked_by(fields.key).shaped(fields.shape);
        query.ok_or("the shape does not suit the query")
    }
}

impl UsageQuery {
    /// Makes a query; `None` unless `tenants` ascend and are at most [`Self::tenants_max`].
    pub fn new(tenants: Vec<TenantName>, period: Period, measure: UsageMeasure) -> Option<Self> {
        let ascend = tenants.is_sorted_by(|one, next| one < next);
        (ascend && tenants.len() <= Self::tenants_max(&period)).then_some(Self {
            tenants,
            period,
            measure,
            shape: UsageKind::Plain,
            key: None,
        })
    }

    /// The query for one tenant.
    pub fn of(tenant: TenantName, period: Period, measure: UsageMeasure) -> Self {
        Self {
            tenants: vec![tenant],
            period,
            measure,
            shape: UsageKind::Plain,
            key: None,
        }
    }

    /// Sets the name of the API key that asks.
    pub fn asked_by(self, key: Option<String>) -> Self {
        Self { key, ..self }
    }

    /// Sets the shape; `None` unless it [suits](UsageKind::suits) the query, and the answer has at
    /// most `USAGE_CELLS_MAX` counts.
    pub fn shaped(self, shape: UsageKind) -> Option<Self> {
        let fits = self.tenants.len() * shape.counts(&self.period) <= USAGE_CELLS_MAX;
        (fits && shape.suits(&self.period, self.measure)).then_some(Self { shape, ..self })
    }

    /// The fair-share bucket that this query's long scans are charged to.
    pub fn share(&self) -> Share {
        match (&self.key, &*self.tenants) {
            (Some(key), _) => Share::Key(key.clone()),
            (None, [tenant]) => Share::Tenant(tenant.clone()),
            (None, _) => Share::Listing,
        }
    }

    /// The most tenants that a query with this period may name: at least ten.
    pub fn tenants_max(period: &Period) -> usize {
        (USAGE_CELLS_MAX / period.buckets()).min(USAGE_TENANTS_MAX)
    }

    /// The answer of a counter without sightings.
    fn nothing(&self) -> ScannedUsage {
        ScannedUsage::Usage(vec![
            Usage::none_in(&self.period, self.shape);
            self.tenants.len()
        ])
    }

    /// The tenants, ascending.
    pub fn tenants(&self) -> &[TenantName] {
        &self.tenants
    }

    /// The buckets.
    pub fn period(&self) -> &Period {
        &self.period
    }

    /// Which ids the buckets count.
    pub fn measure(&self) -> UsageMeasure {
        self.measure
    }

    /// Which counts the answer has.
    pub fn shape(&self) -> UsageKind {
        self.shape
    }
}

/// What a counter answers about usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScannedUsage {
    /// The usage of each requested tenant, in order.
    Usage(Vec<Usage>),
    /// The query would exceed the scan limit.
    TooLarge {
        /// The estimated size of the scan, in sightings.
        sightings: u64,
        /// The scan limit, in sightings.
        sightings_max: u64,
    },
}

impl Query for UsageQuery {
    type Value = ScannedUsage;

    const PATH: &'static str = "/internal/v1/usage";
    const WORK_TIME_MAX: Duration = SCAN_TIME_MAX;

    fn fits(&self, scanned: &ScannedUsage) -> bool {
        let ScannedUsage::Usage(each) = scanned else {
            return true;
        };
        let is_whole = |usage: &Usage| usage.buckets.len() == self.shape.counts(&self.period);
        each.len() == self.tenants.len() && each.iter().all(is_whole)
    }

    /// Picks one answer as a whole: per-bucket maxima might not match any real set of events.
    fn combine(&self, chosen: Vec<ScannedUsage>, _: &[ScannedUsage]) -> ScannedUsage {
        let sightings = |scanned: &ScannedUsage| match scanned {
            ScannedUsage::Usage(each) => each.iter().map(|usage| usage.sightings).sum(),
            ScannedUsage::TooLarge { sightings, .. } => *sightings,
        };
        let fullest = chosen.into_iter().max_by_key(sightings);
        fullest.unwrap_or_else(|| self.nothing())
    }

    fn counts_any(
        &self,
        scanned: &ScannedUsage,
        is_selected: impl Fn(&TenantName) -> bool,
    ) -> bool {
        let ScannedUsage::Usage(each) = scanned else {
            return false;
        };
        let mut each = self.tenants().iter().zip(each);
        each.any(|(tenant, usage)| usage.total > 0 && is_selected(tenant))
    }

    fn sum(&self, answers: Vec<ScannedUsage>) -> ScannedUsage {
        let add = |sum, part| match (sum, part) {
            (ScannedUsage::Usage(mut sums), ScannedUsage::Usage(each)) => {
                let both = sums.iter_mut().zip(&each);
                both.for_each(|(sum, usage)| sum.add(usage));
                ScannedUsage::Usage(sums)
            }
            (refused @ ScannedUsage::TooLarge { .. }, _) | (_, refused) => refused,
        };
        answers.into_iter().fold(self.nothing(), add)
    }
}
