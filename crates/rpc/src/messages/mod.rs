//! Messages between nodes over HTTP: the internal API, version 1.
//!
//! Invariant: every decoded message is valid. Any bytes are either decoded or rejected; nothing
//! panics.
//!
//! | request, below `/internal/v1` | body | answer |
//! |---|---|---|
//! | `POST /counts` | [`CountsGroup`] | [`CountsAnswers`] |
//! | `POST /node/counts` | [`NodeCountsGroup`] | [`CountsAnswers`] |
//! | `POST` at another query's [`PATH`] | [`Request`] | [`Answer`], or [`Expired`] |
//! | `POST` at the path of its [`GROUPING`] | [`ReadGroup`] | [`ReadGroup`] of [`QueryOutcome`] |
//! | `POST /erasure` | [`ErasureRequest`](super::ErasureRequest) | `ErasureReply` |
//! | `GET /status` | | [`Status`](super::Status) |
//! | `GET /growth` | | [`Growth`](headcount_model::Growth) |
//! | `GET /snapshot` | | the bytes of a snapshot (`headcount-counter`) |
//! | `GET /backup` (without a cluster secret) | | [`SecretFile`] |
//! | `GET /backup/plan` | | [`BackupPlan`] |
//! | `POST /backup` | [`BackupRequest`] | the bytes of a backup (`headcount-store`) |
//! | `POST /backup/done` | [`BackupDone`] | the same |
//! | `GET /loss` (a coordinator) | | [`LossPlan`] |
//! | `POST /loss` (a coordinator) | [`LossRequest`] | [`LossReceipt`] |
//! | `POST /erased` (a coordinator) | [`ErasureNotice`](super::ErasureNotice) | the same |
//! | `POST /spend?keeps_id=` (a coordinator) | [`ForwardedSpend`] | [`SpendAnswer`] |
//!
//! [`Answer`]: super::Answer
//! [`PATH`]: super::Query::PATH
//! [`GROUPING`]: super::Query::GROUPING
//!
//! Bodies are JSON. Epochs are 32 hex digits, item hashes 24, loss IDs 16. A set of sequences is
//! its prefix and the ranges beyond it. Fields that a release does not know are ignored. A request
//! may name the counter that it is meant for in the header [`COUNTER_HEADER`]; any other counter
//! rejects it.

mod group;
mod loss;
mod node_group;
mod read_group;
pub(crate) mod spend;
#[cfg(test)]
mod tests;

pub use crate::message::Message;
pub use group::{CountsAnswers, CountsGroup};
pub use headcount_model::LimitMeasure;
pub use loss::{Loss, LossPlan, LossReceipt, LossRequest, NotLost};
pub use node_group::NodeCountsGroup;
pub use read_group::{GroupPart, GroupedQuery, QueryOutcome, ReadGroup};
pub use spend::{ForwardedLimit, ForwardedSpend, SpendAnswer, SpendDecision, SpendVerdict};

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::requirement::ReadRequirement;
use headcount_model::{Horizon, Partition};
use headcount_replication::{CounterName, Service};

/// The path of queries for counts to several counters of one node.
pub const NODE_COUNTS_PATH: &str = "/internal/v1/node/counts";
/// The path of requests about erased tenants.
pub const ERASURE_PATH: &str = "/internal/v1/erasure";
/// The path where coordinators tell each other of erasures.
pub const ERASED_PATH: &str = "/internal/v1/erased";
/// The path of a counter's status.
pub const STATUS_PATH: &str = "/internal/v1/status";
/// The path of the tenants that grow fastest.
pub const GROWTH_PATH: &str = "/internal/v1/growth";
/// The path of a counter's snapshot.
pub const SNAPSHOT_PATH: &str = "/internal/v1/snapshot";
/// The path of a backup.
pub const BACKUP_PATH: &str = "/internal/v1/backup";
/// The path of what a node has to back up.
pub const BACKUP_PLAN_PATH: &str = "/internal/v1/backup/plan";
/// The path where operators report a complete backup.
pub const BACKUP_DONE_PATH: &str = "/internal/v1/backup/done";
/// `POST` a [`Followed`] to a single node, and get its [`BackupPlan`].
pub const BACKUP_FOLLOW_PATH: &str = "/internal/v1/backup/follow";
/// `POST` a [`ChangesRequest`] to a single node, and get what is new in that store.
pub const BACKUP_CHANGES_PATH: &str = "/internal/v1/backup/changes";
/// The path where operators accept losses.
pub const LOSS_PATH: &str = "/internal/v1/loss";
/// The path where the holder of the spend lock receives the spends of other coordinators.
pub const SPEND_PATH: &str = "/internal/v1/spend";

/// The `type` of the problem by which a counter reports that the limit of waiting queries is
/// reached.
pub const BUSY_PROBLEM: &str = "urn:headcount:problem:overloaded";

/// The header that names the counter that a request is meant for. An address may have passed to
/// another counter, and two answers of one counter must not look like a majority.
pub const COUNTER_HEADER: &str = "headcount-counter";

/// The `type` of the problem by which a counter reports that its store can't be read.
pub const STORE_PROBLEM: &str = "urn:headcount:problem:store-unreadable";

/// Maximum queries in one request.
pub const GROUP_QUERIES_MAX: usize = 256;

/// Maximum tenants in one request for counts, unless a single query names more.
pub const GROUP_TENANTS_MAX: usize = 2_000;

/// Maximum tenants in a request to several counters, counted once per query: 256 tenants in each of
/// 64 partitions.
pub const NODE_GROUP_TENANTS_MAX: usize = 16_384;

/// Maximum total epochs in a group's requirements or coverages, unless a single one has more. A
/// shared value is sent once, but decoded into a copy per query.
pub const GROUP_EPOCHS_MAX: usize = 65_536;

/// Maximum time that a counter lets one request wait. Longer waits are clamped.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// The location of the secret for local operators, on a node without a cluster secret. Only the
/// node's user can read the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretFile {
    /// The path of the file, whose name is [`SECRET_FILE_NAME`].
    pub secret_file: String,
}

/// The name of that file. A client reads no other file that a node may name.
pub const SECRET_FILE_NAME: &str = headcount_model::SECRET_FILE;

/// The stores that a node has, or the complete ones that a coordinator knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPlan {
    /// The node's time, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The number of the service's partitions.
    pub partitions: u16,
    /// The service ids recorded in the node's own stores.
    pub service: Service,
    /// How the cluster is divided, as a counter with several partitions keeps it.
    pub division: Option<String>,
    /// The stores.
    pub stores: Vec<PlannedStore>,
    /// For a standalone service, a number that changes with each reopening and each start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reopenings: Option<u64>,
    /// Whether the service has API keys, as far as the node knows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_keys: bool,
    /// A single node's file of API keys, which has their hashes, if the node can read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
}

/// A follower's report, with which it begins each round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followed {
    /// The backup has everything that was acknowledged before this time of the service's clock, in
    /// milliseconds since the Unix epoch; `None` while it is behind.
    pub as_of_ms: Option<u64>,
}

/// A follower's request for what is new in a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesRequest {
    /// The counter whose store is meant.
    pub counter: String,
    /// What the follower has, in the format of `headcount-store`.
    pub has: Vec<u8>,
}

/// A store that can be backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedStore {
    /// The name of the store's counter.
    pub counter: String,
    /// The store's partition.
    pub partition: Partition,
    /// The URL of the store's node, unless that is the answering node.
    pub url: Option<String>,
}

/// The request for a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRequest {
    /// Identifies the runs that an earlier backup has.
    #[serde(default)]
    pub has: Vec<String>,
    /// The counter whose store is meant; needed if the node has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counter: Option<CounterName>,
}

/// The report that a backup of all partitions is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDone {
    /// When the backup began, by the service's clock, in milliseconds since the Unix epoch.
    pub taken_at_ms: u64,
}

/// A counter's refusal of a period that begins before its horizon.
///
/// The response has the status 200, so that it is signed: the horizon decides where a list begins.
/// The body has no coverage, so no release can decode it as an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expired {
    /// The counter's horizon.
    pub expired_before: Horizon,
}

/// A query and what its answer must cover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request<Q> {
    /// The query.
    #[serde(flatten)]
    pub query: Q,
    /// What the answer must cover.
    #[serde(rename = "demand")]
    pub requirement: ReadRequirement,
}
