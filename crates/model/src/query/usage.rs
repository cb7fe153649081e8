//! Usage: the ids of a tenant in the buckets of a period.
//!
//! Invariant: all sightings of an id are in one partition, so the usage of a tenant is the sum of
//! its usage in each partition, by either measure and in every shape.

use std::num::NonZero;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::Quarter;

/// The maximum number of buckets of a period.
pub const BUCKETS_MAX: usize = 10_000;

/// The maximum number of buckets with cohorts, where the number of counts grows quadratically.
pub const COHORTS_MAX: usize = 100;

/// Which ids a bucket counts.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, VariantArray,
)]
#[serde(rename_all = "lowercase")]
pub enum UsageMeasure {
    /// The ids that were seen in the bucket.
    #[default]
    Distinct,
    /// The ids whose earliest time ever is in the bucket.
    New,
}

impl UsageMeasure {
    /// All measures. The API, its description and the commands take their names from here.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The measure with this name in the API.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|measure| measure.as_str() == name)
    }

    /// A description of the measure, for users.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Distinct => "the ids that were seen in a bucket",
            Self::New => "the ids whose earliest time ever is in a bucket",
        }
    }

    /// The name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Distinct => "distinct",
            Self::New => "new",
        }
    }
}

/// Which counts a usage query for distinct ids returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UsageKind {
    /// One count per bucket.
    #[default]
    Plain,
    /// One count per sliding window of this many buckets. The total starts at the last bucket of
    /// the first window.
    Rolling(NonZero<u16>),
    /// A retention table. The ids that are new in a bucket form a cohort, which is counted in that
    /// bucket and in each later bucket. The total is the number of new ids.
    Cohorts,
}

impl UsageKind {
    /// The number of buckets that one count spans.
    pub fn window(self) -> usize {
        match self {
            Self::Rolling(window) => window.get().into(),
            Self::Plain | Self::Cohorts => 1,
        }
    }

    /// Whether the kind is valid for `period` and `measure`.
    pub fn suits(self, period: &Period, measure: UsageMeasure) -> bool {
        match (self, measure) {
            (Self::Plain, _) => true,
            (_, UsageMeasure::New) => false,
            (Self::Rolling(_), UsageMeasure::Distinct) => self.window() <= period.buckets(),
            (Self::Cohorts, UsageMeasure::Distinct) => period.buckets() <= COHORTS_MAX,
        }
    }

    /// The number of counts for a period that the shape [suits](Self::suits).
    pub fn counts(self, period: &Period) -> usize {
        match (self, period.buckets()) {
            (Self::Cohorts, buckets) => buckets * (buckets + 1) / 2,
            (_, buckets) => (buckets + 1).saturating_sub(self.window()),
        }
    }
}

/// Adjacent buckets, given by their boundaries. A day that a time zone skipped is an empty bucket.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<Quarter>", into = "Vec<Quarter>")]
pub struct Period(Arc<[Quarter]>);

impl Period {
    /// The buckets between `boundaries`; `None` unless the boundaries are sorted and form 1 to
    /// [`BUCKETS_MAX`] buckets.
    pub fn new(boundaries: Vec<Quarter>) -> Option<Self> {
        let is_valid = (2..=BUCKETS_MAX + 1).contains(&boundaries.len()) && boundaries.is_sorted();
        is_valid.then(|| Self(boundaries.into()))
    }

    pub(crate) fn all_time() -> Self {
        Self([Quarter::FIRST, Quarter::LAST].into())
    }

    /// Where each bucket begins, and where the last one ends.
    pub fn boundaries(&self) -> &[Quarter] {
        &self.0
    }

    /// The number of buckets.
    pub fn buckets(&self) -> usize {
        self.0.len() - 1
    }

    /// The number of boundaries at or before `quarter`: 0 before the period, 1 in the first bucket,
    /// and so on.
    pub fn passed(&self, quarter: Quarter) -> usize {
        self.0.partition_point(|boundary| *boundary <= quarter)
    }

    /// The quarter-hours that the period spans.
    pub fn quarters(&self) -> Range<Quarter> {
        self.0[0]..self.0[self.buckets()]
    }

    /// The quarter-hours on whose sightings a measure depends.
    pub fn read_by(&self, measure: UsageMeasure) -> Range<Quarter> {
        match measure {
            UsageMeasure::Distinct => self.quarters(),
            UsageMeasure::New => Quarter::FIRST..self.quarters().end,
        }
    }
}

impl TryFrom<Vec<Quarter>> for Period {
    type Error = &'static str;

    fn try_from(boundaries: Vec<Quarter>) -> Result<Self, Self::Error> {
        Self::new(boundaries).ok_or("boundaries descend, or are too few or too many")
    }
}

impl From<Period> for Vec<Quarter> {
    fn from(period: Period) -> Self {
        period.0.to_vec()
    }
}

/// The id counts of one tenant in a period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The count for the whole period, with each id counted once.
    pub total: u64,
    /// The count of each bucket, or the counts of another [`UsageKind`].
    pub buckets: Vec<u64>,
    /// The number of sightings behind these counts; for new ids, all sightings in the store. The
    /// replica with more sightings is more up to date, even if it has fewer new ids in the period.
    pub sightings: u64,
}

impl Usage {
    /// The usage of a tenant without sightings.
    pub fn none(period: &Period) -> Self {
        Self::none_in(period, UsageKind::Plain)
    }

    /// Like [`Self::none`], for any shape.
    pub fn none_in(period: &Period, shape: UsageKind) -> Self {
        Self {
            total: 0,
            buckets: vec![0; shape.counts(period)],
            sightings: 0,
        }
    }

    /// Adds the usage of a disjoint set of ids in the same period.
    pub fn add(&mut self, other: &Self) {
        self.total += other.total;
        self.sightings += other.sightings;
        for (sum, count) in self.buckets.iter_mut().zip(&other.buckets) {
            *sum += count;
        }
    }
}
