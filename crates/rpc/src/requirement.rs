//! What an answer must cover, and what it covers.
//!
//! Invariant: the JSON of these types is that of release 0.11, whose nodes run beside later ones.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::erasure::TakenBack;
use crate::message::is_zero;
use headcount_model::SolePartition;
use headcount_replication::{BatchId, LossId, Requirement};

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
    /// is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Revision>,
    /// Whether the caller needs the answer's epochs if the counter would have to list them all.
    #[serde(rename = "cold", default, skip_serializing_if = "AllEpochs::is_listed")]
    pub all_epochs: AllEpochs,
}

impl ReadRequirement {
    /// Requires nothing, and asks for the counter's whole position.
    pub fn whole() -> Self {
        Self {
            whole_position: true,
            ..Self::default()
        }
    }
}

/// What an answer has in place of a list of changed epochs, when the counter can't tell which
/// epochs have changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AllEpochs {
    /// Every epoch. Release 0.11 allows a digest in place of old epochs, but accepts the list too.
    #[default]
    #[serde(alias = "digest")]
    Listed,
    /// No epoch, because the caller does not need any.
    Omitted,
}

impl AllEpochs {
    pub(crate) fn is_listed(&self) -> bool {
        *self == Self::Listed
    }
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
    pub fn leads_to(self, later: Self) -> bool {
        self.life == later.life && self.commits <= later.commits
    }
}

/// A wait in milliseconds.
pub(crate) mod wait_ms {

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

impl<T> Answer<T> {
    /// The same answer with a value that is derived from this one.
    pub fn map<U>(self, derive: impl FnOnce(T) -> U) -> Answer<U> {
        Answer {
            coverage: self.coverage,
            value: derive(self.value),
        }
    }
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
    /// Whether the counter is complete, and the answer covers the required batches.
    #[serde(rename = "partitions", with = "per_partition")]
    pub has_batches: bool,
    /// What the answer covers, as far as it was requested.
    pub covered: Requirement,
    /// The number of the counter's commits in this incarnation. After commit 0, everything of this
    /// incarnation has changed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub commits: u64,
    /// The ID of the loss after which the counter is not complete; `None` if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<LossId>,
    /// The counter's erasures and voids, over all tenants.
    #[serde(default, skip_serializing_if = "TakenBack::is_nothing")]
    pub taken_back: TakenBack,
}

/// A flag in a list of the [`SolePartition`]: `[[0, true]]`.
mod per_partition {
    use super::*;

    pub(super) fn serialize<S: Serializer>(flag: &bool, to: S) -> Result<S::Ok, S::Error> {
        [(SolePartition, flag)].serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
        <[(SolePartition, bool); 1]>::deserialize(from).map(|[(_, flag)]| flag)
    }
}

impl Coverage {
    /// The state that the answer describes.
    pub fn revision(&self) -> Revision {
        Revision {
            life: self.life,
            commits: self.commits,
        }
    }

    /// Whether the counter still has everything of an `earlier` state, and this answer to a query
    /// with that [`since`](ReadRequirement::since) names every epoch that changed.
    pub fn continues(&self, earlier: Revision) -> bool {
        earlier.leads_to(self.revision())
    }

    /// Whether the answer covers the requirement, barriers included.
    pub fn is_full(&self) -> bool {
        self.barriers && self.has_batches
    }
}
