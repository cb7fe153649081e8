//! RPC between nodes: the contract of queries, and their messages over HTTP ([`messages`]).
//!
//! Invariant: the value and the coverage of an answer come from the same commit.
//!
//! [`Replica`] is what coordinators require of a counter, local or remote. Its contract: a query
//! waits, at most `wait`, until the counter is complete and covers the requirement in every
//! partition that it holds; it then answers with what it has, and states for each partition whether
//! that covers the requirement. A query that requires barriers waits for those, and for nothing
//! else. A query that does not have to wait is answered however many others wait. A query that
//! would have to wait while the limit of waiting queries is reached is rejected as
//! [`QueryError::Busy`]. Dropping the future of a query ends its wait.

mod cold_epochs;
mod erasure;
mod items;
pub mod messages;
mod meters;
mod query;
mod usage;

pub use cold_epochs::{ColdEpochs, ColdPages, PAGE_EPOCHS_MAX};
pub use erasure::{ERASED_PAGE_MAX, ERASURE_TIMEOUT, ErasureReply, ErasureRequest, TakenBack};
pub use items::ItemsQuery;
pub use messages::spend::{ForwardError, SpendForwarder};
pub use meters::MeterQuery;
pub use query::{
    Answer, Contains, ContainsQuery, CountsQuery, Coverage, ListQuery, Listing, Query,
    ReadRequirement, Revision,
};
pub use usage::{SCAN_TIME_MAX, Scanned, Share, USAGE_CELLS_MAX, USAGE_TENANTS_MAX, UsageQuery};

pub use headcount_model::TenantRange;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use headcount_model::plural::counted;
use headcount_model::{Conflict, ErasedTenants, Growth, Horizon};

/// A counter that answers queries of the type `Q`.
pub trait Answers<Q: Query>: Send + Sync {
    /// Answers a query from one commit, once that covers the requirement or the wait is over.
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q>;
}

/// The pending answer of one counter.
pub type Answering<'a, Q> = BoxFuture<'a, Result<Answer<<Q as Query>::Value>, QueryError>>;

/// A local or remote counter that coordinators can query, under the [crate's contract](crate).
pub trait Replica:
    Answers<CountsQuery> + Answers<ContainsQuery> + Answers<ListQuery> + Answers<UsageQuery>
where
    Self: 'static,
{
    /// The counter's name.
    fn name(&self) -> &str;

    /// Returns only the coverage of an answer.
    fn coverage<'a>(
        &'a self,
        requirement: &'a ReadRequirement,
    ) -> BoxFuture<'a, Result<Coverage, QueryError>> {
        async move {
            let nobody = CountsQuery(Arc::new([]));
            Ok(self.read(&nobody, requirement).await?.coverage)
        }
        .boxed()
    }

    /// Returns the counter's status, without waiting.
    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>>;

    /// Returns the [`GROWTH_TENANTS`] fastest-growing tenants. The default returns none.
    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>> {
        std::future::ready(Ok(Growth::default())).boxed()
    }

    /// Handles a request about erased tenants. The default reports no erased tenants.
    fn erasure(&self, _request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        std::future::ready(Ok(ErasureReply::default())).boxed()
    }

    /// The handler of meter queries, which fail if this is `None`. A supertrait would break
    /// implementations that predate readings.
    fn meters(&self) -> Option<&dyn Answers<MeterQuery>> {
        None
    }

    /// The handler of look-ups of many items, which fail if this is `None`.
    fn items(&self) -> Option<&dyn Answers<ItemsQuery>> {
        None
    }
}

/// A query that any [`Replica`] can be asked.
pub trait ReplicaQuery: Query {
    /// Sends this query to `replica`'s [`Answers::read`].
    fn ask<'a>(
        &'a self,
        replica: &'a dyn Replica,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, Self>;
}

impl<Q: Query> ReplicaQuery for Q
where
    dyn Replica: Answers<Q>,
{
    fn ask<'a>(
        &'a self,
        replica: &'a dyn Replica,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, Self> {
        replica.read(self, requirement)
    }
}

impl ReplicaQuery for MeterQuery {
    fn ask<'a>(
        &'a self,
        replica: &'a dyn Replica,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, Self> {
        match replica.meters() {
            Some(meters) => meters.read(self, requirement),
            None => {
                let unknown = QueryError::Store("it knows no readings".to_owned());
                std::future::ready(Err(unknown)).boxed()
            }
        }
    }
}

impl ReplicaQuery for ItemsQuery {
    fn ask<'a>(
        &'a self,
        replica: &'a dyn Replica,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, Self> {
        match replica.items() {
            Some(items) => items.read(self, requirement),
            None => std::future::ready(Err(QueryError::Unknown)).boxed(),
        }
    }
}

/// All erased tenants of a counter.
///
/// # Errors
/// If the counter does not answer.
pub async fn erased_tenants(replica: &dyn Replica) -> Result<ErasedTenants, QueryError> {
    let (mut listed, mut after) = (ErasedTenants::default(), None);
    loop {
        let page = replica.erasure(ErasureRequest::List(after)).await?;
        after = page.tenants.get(ERASED_PAGE_MAX - 1).cloned();
        listed.extend(page.tenants);
        if after.is_none() {
            return Ok(listed);
        }
    }
}

/// The number of tenants that a counter reports as the fastest growing ones.
pub const GROWTH_TENANTS: usize = 20;

/// The bytes of a snapshot, in frames of bounded size.
pub type SnapshotStream = BoxStream<'static, Result<Bytes, QueryError>>;

/// A counter from which others can catch up.
pub trait Peer: Replica {
    /// Returns the state of the counter's last commit with all its keys. The counter keeps running.
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>>;
}

/// A store that can be backed up while it is used.
pub trait BackupSource: Send + Sync + 'static {
    /// Returns a backup that has everything that was acknowledged before, in the format of
    /// `headcount-store`. `has` identifies the runs that need not be sent.
    fn backup(&self, has: Vec<String>) -> BoxFuture<'_, Result<SnapshotStream, BackupRefused>>;

    /// Does the same as [`Self::backup`], and tells the causes of [`BackupRefused::NotComplete`]
    /// apart.
    fn backup_or_obstacle(
        &self,
        has: Vec<String>,
    ) -> BoxFuture<'_, Result<SnapshotStream, (BackupRefused, Option<BackupObstacle>)>> {
        Box::pin(async { self.backup(has).await.map_err(|refused| (refused, None)) })
    }
}

/// Whether waiting can make a backup possible. Sent as the `code` of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum BackupObstacle {
    /// The node, the broker or another counter is down or behind.
    Outage,
    /// The store is not ready. That passes after an outage, but lasts after a loss.
    Unready,
    /// An operator must act.
    Lasting,
}

/// Why a backup did not begin.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BackupRefused {
    /// Another backup is being made.
    #[error("another backup is being made")]
    Busy,
    /// The store may lack acknowledged items.
    #[error("{0}")]
    NotComplete(String),
    /// There is no space for a checkpoint.
    #[error("the disk is full: {0}")]
    Full(String),
    /// The counter does not run, or its store can't be read.
    #[error(transparent)]
    Counter(#[from] QueryError),
}

/// Why a query failed.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryError {
    /// The counter does not cover the requirement, and the limit of waiting queries is reached.
    /// Within a group this is sent as `Unreachable`, which is how earlier releases treat it.
    #[error("too many queries are waiting for the counter")]
    #[serde(skip)]
    Busy,
    /// The counter is not running, or can't be reached.
    #[error("the counter is unreachable: {0}")]
    Unreachable(String),
    /// The counter's store can't be read.
    #[error("the counter's store can't be read: {0}")]
    Store(String),
    /// The counter's release does not know the query.
    #[error("the counter's release does not know this request; upgrade it")]
    #[serde(skip)]
    Unknown,
    /// The query's period begins before the counter's horizon. Sent as [`messages::Expired`].
    #[error("the period begins before the counter's horizon")]
    #[serde(skip)]
    Expired(Horizon),
}

/// The status that a counter reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The counter's name.
    pub name: String,
    /// Whether the counter has all the data that it should have.
    pub complete: bool,
    /// Tenants with items or readings: an estimate if there are more than 16,384.
    pub tenants: u64,
    /// Items counted, over all tenants.
    pub items: u64,
    /// Epochs in the counter's position, over all partitions.
    pub epochs: u64,
    /// The epoch that the counter applied last, with its greatest sequence; `None` if it has
    /// applied none in this incarnation.
    pub last_applied: Option<(String, u64)>,
    /// Ranges of sequences known to be missing.
    pub holes: u64,
    /// How long the last applied batch waited at the counter, in milliseconds.
    pub lag_ms: u64,
    /// Batches that were redelivered, in this incarnation.
    pub redeliveries: u64,
    /// Snapshots ingested, in this incarnation.
    pub snapshots: u64,
    /// Batches with a sequence that was applied before with other content, in this incarnation.
    pub forks: u64,
    /// Bytes of the store's files.
    pub disk_bytes: u64,
    /// Bytes of memory that grow with the stored data.
    pub memory_bytes: u64,
    /// Sorted runs in the counter's store.
    pub runs: u64,
    /// Why the counter may not have everything, as its log reported in this incarnation; `None`
    /// once it is complete. Release 0.1.0 does not know this field and the next, and ignores them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
    /// Time since `doubt` was reported, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt_ms_ago: Option<u64>,
    /// Why the counter takes nothing from its queue, for the rest of this incarnation or while its
    /// disk is full, and what the operator can do. The counter still answers queries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Why the counter is not connected to the broker; `None` while it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnected: Option<String>,
    /// What the counter does, or waits for, to become complete; `None` once it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<String>,
    /// The source and cause of the last catch-up; `None` if this incarnation had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_catch_up: Option<String>,
    /// Time since the last catch-up, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_catch_up_ms_ago: Option<u64>,
    /// Batches that the counter has applied in this incarnation; 0 from a release that does not
    /// report it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub applied: u64,
    /// Duplicate items in this incarnation; 0 from a release that does not report them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub duplicates: u64,
    /// Mean duration of the counter's last commits, in microseconds; 0 if there were none, or from
    /// a release that does not report it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub commit_us: u64,
    /// The memory limit of the counter's store that would keep posts fast; 0 if the present one
    /// does.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub memory_wanted_bytes: u64,
    /// Readings that contradicted a known version, in this incarnation.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub conflicts: u64,
    /// The conflicts of the last day, in this incarnation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent_conflicts: Vec<RecentConflicts>,
    /// Readings of all tenants, voided or not. Release 0.5 omits this field and the next two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readings: Option<u64>,
    /// Changes to known readings, in this incarnation. They are not among the duplicates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corrections: Option<u64>,
    /// Free bytes on the store's file system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The instant before which the counter's readings have expired.
    #[serde(default, skip_serializing_if = "Horizon::is_none")]
    pub horizon: Horizon,
    /// When the node's TLS certificate expires, in milliseconds since the Unix epoch, if it
    /// has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires_ms: Option<u64>,
    /// When the last complete backup that its node knows of began, in milliseconds since the Unix
    /// epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_ms: Option<u64>,
    /// Whether the counter's data came from a service that had API keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_keys: bool,
    /// The counter's version; empty if its release does not report one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
}

/// A tenant's readings with one kind of conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentConflicts {
    /// The kind.
    pub conflict: Conflict,
    /// `None` stands for all tenants that the counter has no room to name.
    pub tenant: Option<String>,
    /// The number of readings.
    pub readings: u64,
    /// Time since the last one, in milliseconds.
    pub last_ms_ago: u64,
}

impl Status {
    /// Whether the counter is complete and has no sequence gaps.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.complete && self.holes == 0
    }

    /// The known reason why the counter may lack items.
    #[must_use]
    pub fn lack(&self) -> Option<String> {
        let holes = Some(self.holes).filter(|&holes| holes > 0);
        let missing = |holes| {
            let ranges = counted(holes, "range");
            format!("batches are missing in {ranges} of sequences")
        };
        self.doubt.clone().or_else(|| holes.map(missing))
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod released_tests {
    use super::*;

    /// A replica as a program of release 0.3.0 would write it.
    struct Released;

    macro_rules! answers {
        ($($query:ty),*) => {$(
            impl Answers<$query> for Released {
                fn read(&self, _: &$query, _: &ReadRequirement) -> Answering<'_, $query> {
                    std::future::pending().boxed()
                }
            }
        )*};
    }
    answers!(CountsQuery, ContainsQuery, ListQuery, UsageQuery);

    impl Replica for Released {
        fn name(&self) -> &str {
            "released"
        }

        fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
            std::future::pending().boxed()
        }
    }

    #[test]
    fn a_replica_need_not_know_readings() {
        assert!(Released.meters().is_none());
    }
}
