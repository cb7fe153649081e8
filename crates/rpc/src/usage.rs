//! The query for usage, and its answer.
//!
//! Invariant: every constructed query is within the limits, and its answer has the shape's counts
//! for each tenant. Queries carry only bucket boundaries: counters know neither zones nor clocks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Answer, Query};
use headcount_model::{Measure, Period, Shape, TenantName, Usage};

/// Maximum number of buckets of all tenants of one query for usage.
pub const USAGE_CELLS_MAX: usize = 100_000;

/// Maximum number of tenants of one query for usage.
pub const USAGE_TENANTS_MAX: usize = 1_000;

/// How long a counter may take for the usage, in addition to the time that it may wait.
pub const SCAN_TIME_MAX: Duration = Duration::from_secs(60);

/// Requests the usage of several tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Unchecked")]
pub struct UsageQuery {
    tenants: Vec<TenantName>,
    period: Period,
    measure: Measure,
    /// Older releases would ignore this field, so shapes other than `Plain` use a separate path.
    #[serde(skip_serializing_if = "is_plain")]
    shape: Shape,
    /// The name of the API key that asks. Releases that do not know the field ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
}

fn is_plain(shape: &Shape) -> bool {
    *shape == Shape::Plain
}

/// The unit of fair sharing among usage reads.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Share {
    /// All reads with the API key of this name, whichever tenants they are of.
    Key(String),
    /// The reads of this tenant without a key.
    Tenant(TenantName),
    /// The reads of several tenants without a key.
    Listing,
}

#[derive(Deserialize)]
struct Unchecked {
    tenants: Vec<TenantName>,
    period: Period,
    measure: Measure,
    #[serde(default)]
    shape: Shape,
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
    #[must_use]
    pub fn new(tenants: Vec<TenantName>, period: Period, measure: Measure) -> Option<Self> {
        let ascend = tenants.is_sorted_by(|one, next| one < next);
        (ascend && tenants.len() <= Self::tenants_max(&period)).then_some(Self {
            tenants,
            period,
            measure,
            shape: Shape::Plain,
            key: None,
        })
    }

    /// The query for one tenant.
    #[must_use]
    pub fn of(tenant: TenantName, period: Period, measure: Measure) -> Self {
        Self {
            tenants: vec![tenant],
            period,
            measure,
            shape: Shape::Plain,
            key: None,
        }
    }

    /// Sets the name of the API key that asks.
    #[must_use]
    pub fn asked_by(self, key: Option<String>) -> Self {
        Self { key, ..self }
    }

    /// Sets the shape; `None` unless it [suits](Shape::suits) the query, and the answer has at most
    /// [`USAGE_CELLS_MAX`] counts.
    #[must_use]
    pub fn shaped(self, shape: Shape) -> Option<Self> {
        let fits = self.tenants.len() * shape.counts(&self.period) <= USAGE_CELLS_MAX;
        (fits && shape.suits(&self.period, self.measure)).then_some(Self { shape, ..self })
    }

    /// The fair-share bucket that this query's long scans are charged to.
    #[must_use]
    pub fn share(&self) -> Share {
        match (&self.key, &*self.tenants) {
            (Some(key), _) => Share::Key(key.clone()),
            (None, [tenant]) => Share::Tenant(tenant.clone()),
            (None, _) => Share::Listing,
        }
    }

    /// The most tenants that a query with this period may name: at least ten.
    #[must_use]
    pub fn tenants_max(period: &Period) -> usize {
        (USAGE_CELLS_MAX / period.buckets()).min(USAGE_TENANTS_MAX)
    }

    /// The answer of a counter without sightings.
    #[must_use]
    pub fn nothing(&self) -> Scanned {
        Scanned::Usage(vec![
            Usage::none_in(&self.period, self.shape);
            self.tenants.len()
        ])
    }

    /// The tenants, ascending.
    #[must_use]
    pub fn tenants(&self) -> &[TenantName] {
        &self.tenants
    }

    /// The buckets.
    #[must_use]
    pub fn period(&self) -> &Period {
        &self.period
    }

    /// Which ids the buckets count.
    #[must_use]
    pub fn measure(&self) -> Measure {
        self.measure
    }

    /// Which counts the answer has.
    #[must_use]
    pub fn shape(&self) -> Shape {
        self.shape
    }
}

/// What a counter answers about usage, over all its partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scanned {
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
    type Value = Scanned;

    const WORK_TIME_MAX: Duration = SCAN_TIME_MAX;

    fn fits(&self, answer: &Answer<Scanned>) -> bool {
        let Scanned::Usage(each) = &answer.value else {
            return true;
        };
        let is_whole = |usage: &Usage| usage.buckets.len() == self.shape.counts(&self.period);
        each.len() == self.tenants.len() && each.iter().all(is_whole)
    }
}
