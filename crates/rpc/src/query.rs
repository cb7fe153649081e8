//! Queries, what their answers must cover, and the answers.
//!
//! Invariant: an answer has a count for each partition that it reports as held.

use std::sync::Arc;
use std::time::Duration;

use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{ColdEpochs, TakenBack, is_zero};
use headcount_model::{
    BatchId, EpochsDigest, ItemHash, LossId, Partition, PartitionCounts, Requirement, TenantName,
    TenantRange,
};

/// A question about the items that a counter holds.
pub trait Query: Clone + Send + Sync + 'static {
    /// What one counter answers.
    type Value: Serialize + DeserializeOwned + Send + 'static;

    /// The counter's time limit for executing the query. Zero if a few disk reads suffice.
    const WORK_TIME_MAX: Duration = Duration::ZERO;

    /// Whether an answer that was received has the form that this query requests.
    fn fits(&self, answer: &Answer<Self::Value>) -> bool;
}

/// Requests the counts of several tenants. The value has, for each of them in order, its counts in
/// the order of [`Coverage::partitions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CountsQuery(pub Arc<[TenantName]>);

impl Serialize for CountsQuery {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter())
    }
}

impl<'de> Deserialize<'de> for CountsQuery {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Vec::deserialize(from).map(|tenants| Self(tenants.into()))
    }
}

impl Query for CountsQuery {
    type Value = Vec<PartitionCounts>;

    fn fits(&self, answer: &Answer<Self::Value>) -> bool {
        answer.value.len() == self.0.len() && answer.coverage.fits(answer.value.iter())
    }
}

/// Requests whether an item is counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainsQuery {
    /// The tenant of the item.
    pub tenant: TenantName,
    /// The hash of the item's ID.
    pub hash: ItemHash,
}

/// The answer to a [`ContainsQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contains {
    /// Whether the item is counted.
    pub counted: bool,
    /// Whether the item is voided, and will therefore never count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub voided: bool,
}

impl Query for ContainsQuery {
    type Value = Contains;

    fn fits(&self, _: &Answer<Contains>) -> bool {
        true
    }
}

/// Requests a page of tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuery {
    /// Which tenants to list.
    #[serde(rename = "list")]
    pub range: TenantRange,
}

/// A page of tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// Tenants in ascending order of the bytes of their names, each with its counts in the order of
    /// [`Coverage::partitions`].
    pub tenants: Vec<(TenantName, PartitionCounts)>,
    /// Whether more tenants follow.
    pub more: bool,
}

impl Query for ListQuery {
    type Value = Listing;

    fn fits(&self, answer: &Answer<Listing>) -> bool {
        let tenants = &answer.value.tenants;
        let counts = tenants.iter().map(|(_, counts)| counts);
        let is_ascending = tenants.is_sorted_by(|(one, _), (next, _)| one < next);
        is_ascending && tenants.len() <= self.range.limit && answer.coverage.fits(counts)
    }
}

/// What an answer must cover, and how long the counter may wait until it does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRequirement {
    /// The batches that the answer must include.
    #[serde(rename = "requirement")]
    pub batches: Requirement,
    /// Barriers that must have passed through the counter's own queue in its current incarnation; a
    /// later barrier of the same epoch also counts. A barrier that came with a snapshot, or before
    /// a restart, proves nothing about the queue.
    pub barriers: Vec<BatchId>,
    /// How long the counter may wait for the batches and barriers.
    #[serde(rename = "wait_ms", with = "wait_ms")]
    pub wait: Duration,
    /// Whether the answer reports all that it covers, or only the epochs that changed in the
    /// counter's incarnation.
    pub whole_position: bool,
    /// The revision of an earlier answer. If the counter is still in that incarnation, the answer
    /// reports only the epochs that changed since, and possibly others, whatever `whole_position`
    /// is. Release 0.1.0 does not know this field and ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Revision>,
    /// How the answer reports cold epochs, if it reports the whole position. A release that does
    /// not know this field has none.
    #[serde(default, skip_serializing_if = "ColdEpochs::is_named")]
    pub cold: ColdEpochs,
}

/// A state of a counter's store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// The counter's incarnation.
    pub life: u64,
    /// The number of its commits in that incarnation.
    pub commits: u64,
}

impl Revision {
    /// Whether the state `later` includes all data of this state. False after a new incarnation, or
    /// after the machine was restored from a memory snapshot.
    #[must_use]
    pub fn leads_to(self, later: Self) -> bool {
        self.life == later.life && self.commits <= later.commits
    }
}

/// A wait in milliseconds.
pub(crate) mod wait_ms {
    use serde::Serializer;

    use super::*;

    pub(crate) fn serialize<S: Serializer>(wait: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_millis)
    }
}

/// An answer of a counter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer<T> {
    /// What the answer includes.
    #[serde(rename = "cover")]
    pub coverage: Coverage,
    /// The answer itself.
    #[serde(flatten)]
    pub value: T,
}

/// The coverage of an answer: what it includes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The counter's current incarnation: random, new at every start and after every loss that its
    /// log reports. Data from an earlier incarnation may have been lost.
    pub life: u64,
    /// Whether every required barrier has passed through the counter's own queue in this
    /// incarnation.
    pub barriers: bool,
    /// The partitions that the counter holds, ascending, each with whether the counter is complete
    /// there and the answer covers the requirement.
    #[serde(deserialize_with = "ascending")]
    pub partitions: Vec<(Partition, bool)>,
    /// What the answer covers, as far as it was requested.
    pub covered: Requirement,
    /// The digest of the epochs that the answer covers too, and leaves out of a whole position
    /// because they are cold. [`ColdPages`](crate::ColdPages) reads them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold: Option<Box<EpochsDigest>>,
    /// The number of the counter's commits in this incarnation; 0 from a release that does not
    /// report it. After commit 0, everything of this incarnation has changed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub commits: u64,
    /// The ID of the loss after which the counter is not complete; `None` if it is complete, or if
    /// its release does not report the ID. Release 0.1.0 does not know this field and ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<LossId>,
    /// The counter's erasures and voids, over all tenants.
    #[serde(default, skip_serializing_if = "TakenBack::is_nothing")]
    pub taken_back: TakenBack,
}

fn ascending<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(Partition, bool)>, D::Error> {
    let all = Vec::<(Partition, bool)>::deserialize(from)?;
    if all.is_sorted_by(|(one, _), (next, _)| one < next) {
        Ok(all)
    } else {
        Err(de::Error::custom("partitions are not ascending"))
    }
}

impl Coverage {
    /// The state that the answer describes.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision {
            life: self.life,
            commits: self.commits,
        }
    }

    /// Whether the counter still has everything of an `earlier` state, and this answer to a query
    /// with that [`since`](ReadRequirement::since) names every epoch that changed.
    #[must_use]
    pub fn continues(&self, earlier: Revision) -> bool {
        earlier.leads_to(self.revision()) && self.cold.is_none()
    }

    /// Whether the answer covers the required batches, in every partition that the counter holds.
    #[must_use]
    pub fn has_batches(&self) -> bool {
        self.partitions.iter().all(|&(_, covers)| covers)
    }

    /// Whether the answer covers the requirement, barriers included.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.barriers && self.has_batches()
    }

    /// Whether each of `counts` has one count for each partition.
    pub(crate) fn fits<'a>(&self, mut counts: impl Iterator<Item = &'a PartitionCounts>) -> bool {
        counts.all(|each| each.len() == self.partitions.len())
    }
}
