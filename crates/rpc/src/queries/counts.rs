//! The query for the counts of tenants.
//!
//! Invariant: a value that fits has a count for each tenant, in order.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::query::{Counted, Grouping, Query, Subject};
use crate::requirement::ReadRequirement;
use headcount_model::TenantName;

/// Requests the counts of several tenants. Without tenants, it asks only for the coverage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CountsQuery(pub Arc<[TenantName]>);

impl CountsQuery {
    /// How a node answers several of these queries in one request.
    pub const GROUPS: Grouping = Grouping::at("/internal/v1/node/reports");
}

impl Serialize for CountsQuery {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter())
    }
}

impl<'de> Deserialize<'de> for CountsQuery {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Vec::deserialize(from).map(|tenants| Self(tenants.into()))
    }
}

/// The answer to a [`CountsQuery`]. In the JSON, each count is in an array of the
/// [sole partition](headcount_model::SolePartition): `[[3], [0]]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts(pub Vec<u64>);

impl Serialize for Counts {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.as_chunks::<1>().0.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Counts {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Vec::<[u64; 1]>::deserialize(from).map(|counts| Self(counts.into_flattened()))
    }
}

/// Joins the counts of each tenant.
fn joined(all: Vec<Counts>, join: impl Fn(u64, u64) -> u64) -> Counts {
    let both = |mut counts: Counts, others: Counts| {
        for (count, other) in counts.0.iter_mut().zip(others.0) {
            *count = join(*count, other);
        }
        counts
    };
    all.into_iter().reduce(both).unwrap_or_default()
}

impl Query for CountsQuery {
    type Value = Counts;

    const PATH: &'static str = "/internal/v1/counts";
    const GROUPING: Option<Grouping> = Some(Self::GROUPS);

    fn fits(&self, counts: &Counts) -> bool {
        counts.0.len() == self.0.len()
    }

    fn combine(&self, chosen: Vec<Counts>, _: &[Counts]) -> Counts {
        joined(chosen, u64::max)
    }

    fn sum(&self, partitions: Vec<Counts>) -> Counts {
        joined(partitions, |one, other| one + other)
    }

    fn counts_any(&self, counts: &Counts, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        let mut each = self.0.iter().zip(&counts.0);
        each.any(|(tenant, count)| *count > 0 && is_selected(tenant))
    }

    fn subject(&self, requirement: &ReadRequirement) -> Option<Subject> {
        if !self.0.is_empty() {
            None
        } else if requirement.barriers.is_empty() {
            requirement.wait.is_zero().then_some(Subject::Poll)
        } else {
            Some(Subject::Report)
        }
    }

    fn as_counts(&self) -> Option<Counted<'_, Counts>> {
        Some((&self.0, Counts))
    }
}
