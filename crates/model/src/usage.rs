//! Usage: the ids of a tenant in the buckets of a period.
//!
//! Invariant: all sightings of an id are in one partition, so the usage of a tenant is the sum of
//! its usage in each partition, by either measure and in every shape.

use std::num::NonZero;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::VariantArray;

use super::Quarter;

/// The maximum number of buckets of a period.
pub const BUCKETS_MAX: usize = 10_000;

/// The same for a period with cohorts, whose counts grow with the square.
pub const COHORTS_MAX: usize = 100;

/// Which ids a bucket counts.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, VariantArray,
)]
#[serde(rename_all = "lowercase")]
pub enum Measure {
    /// Those that were seen in it.
    #[default]
    Distinct,
    /// Those whose earliest time ever is in it.
    New,
}

impl Measure {
    /// All measures. The API, its description and the commands take their names from here.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The measure with this name in the API.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|measure| measure.as_str() == name)
    }

    /// What it counts, for users.
    #[must_use]
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Distinct => "the ids that were seen in a bucket",
            Self::New => "the ids whose earliest time ever is in a bucket",
        }
    }

    /// Its name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Distinct => "distinct",
            Self::New => "new",
        }
    }
}

/// Which counts the usage of distinct ids has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Shape {
    /// One for each bucket.
    #[default]
    Plain,
    /// One for each window of so many adjacent buckets. The total lacks the buckets before the one
    /// with which the first window ends.
    Rolling(NonZero<u16>),
    /// For each bucket: of the ids that are new in it, those seen in it and in each later one. The
    /// total is that of the new ids.
    Cohorts,
}

impl Shape {
    /// The number of buckets whose ids one count has.
    #[must_use]
    pub fn window(self) -> usize {
        match self {
            Self::Rolling(window) => window.get().into(),
            Self::Plain | Self::Cohorts => 1,
        }
    }

    /// Whether a measure of a period can have this shape.
    #[must_use]
    pub fn suits(self, period: &Period, measure: Measure) -> bool {
        match (self, measure) {
            (Self::Plain, _) => true,
            (_, Measure::New) => false,
            (Self::Rolling(_), Measure::Distinct) => self.window() <= period.buckets(),
            (Self::Cohorts, Measure::Distinct) => period.buckets() <= COHORTS_MAX,
        }
    }

    /// The number of its counts for a period that it [suits](Self::suits).
    #[must_use]
    pub fn counts(self, period: &Period) -> usize {
        match (self, period.buckets()) {
            (Self::Cohorts, buckets) => buckets * (buckets + 1) / 2,
            (_, buckets) => (buckets + 1).saturating_sub(self.window()),
        }
    }
}

/// Adjacent buckets, by their boundaries. A bucket is empty if a zone has skipped its day.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<Quarter>", into = "Vec<Quarter>")]
pub struct Period(Arc<[Quarter]>);

impl Period {
    /// The buckets between `boundaries`; `None` if these descend anywhere, or there are not 1 to
    /// [`BUCKETS_MAX`] buckets.
    #[must_use]
    pub fn new(boundaries: Vec<Quarter>) -> Option<Self> {
        let is_valid = (2..=BUCKETS_MAX + 1).contains(&boundaries.len()) && boundaries.is_sorted();
        is_valid.then(|| Self(boundaries.into()))
    }

    /// Where each bucket begins, and where the last one ends.
    #[must_use]
    pub fn boundaries(&self) -> &[Quarter] {
        &self.0
    }

    /// The number of buckets.
    #[must_use]
    pub fn buckets(&self) -> usize {
        self.0.len() - 1
    }

    /// The number of boundaries that a quarter-hour has passed: 0 before the period, 1 in its first
    /// bucket, and so on.
    #[must_use]
    pub fn passed(&self, quarter: Quarter) -> usize {
        self.0.partition_point(|boundary| *boundary <= quarter)
    }

    /// The quarter-hours of its buckets.
    #[must_use]
    pub fn quarters(&self) -> Range<Quarter> {
        self.0[0]..self.0[self.buckets()]
    }

    /// The quarter-hours on whose sightings a measure depends.
    #[must_use]
    pub fn read_by(&self, measure: Measure) -> Range<Quarter> {
        match measure {
            Measure::Distinct => self.quarters(),
            Measure::New => Quarter::FIRST..self.quarters().end,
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

/// The ids of one tenant in a period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Those of the whole period, each once.
    pub total: u64,
    /// Those of each bucket, or the counts of another [`Shape`].
    pub buckets: Vec<u64>,
    /// The number of sightings that this was derived from; for new ids, all of the store. Of two
    /// replicas, the one with more of them knows more, even if it has fewer new ids in the period.
    pub sightings: u64,
}

impl Usage {
    /// The usage of a tenant without sightings.
    #[must_use]
    pub fn none(period: &Period) -> Self {
        Self::none_in(period, Shape::Plain)
    }

    /// The same in any shape.
    #[must_use]
    pub fn none_in(period: &Period, shape: Shape) -> Self {
        Self {
            total: 0,
            buckets: vec![0; shape.counts(period)],
            sightings: 0,
        }
    }

    /// Adds the usage of other ids in the same period.
    pub fn add(&mut self, other: &Self) {
        self.total += other.total;
        self.sightings += other.sightings;
        for (sum, count) in self.buckets.iter_mut().zip(&other.buckets) {
            *sum += count;
        }
    }
}
