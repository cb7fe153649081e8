//! `/internal/v1/backup`: streams a backup of a store of this node, lists the stores that make up
//! the service, and tells a follower what is new.
//!
//! Invariant: only operators get a backup. They authenticate with the cluster secret or, if the
//! node has none, with a secret from a file that only the node's user can read. A local connection
//! proves nothing, because a local proxy may forward anyone's requests.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Method, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::future::join_all;

use crate::body::message::{message, receive};
use crate::body::{Bodies, BodyLimits};
use crate::connection::auth::Guard;
use crate::connection::caller::Caller;
use crate::error::{Code, Problem};
use crate::request::grant::Needed;
use crate::route_table::RouteTable;
use headcount_auth::ClusterSecret;
use headcount_coordinator::{CounterInfo, PartitionedCoordinator};
use headcount_model::Partition;
use headcount_replication::CounterName;
use headcount_rpc::messages::{
    BACKUP_CHANGES_PATH, BACKUP_DONE_PATH, BACKUP_FOLLOW_PATH, BACKUP_PATH, BACKUP_PLAN_PATH,
    BackupDone, BackupPlan, BackupRequest, ChangesRequest, Followed, PlannedStore, SecretFile,
};
use headcount_rpc::{BackupRefused, BackupSource, QueryError, Status};
use headcount_runtime::clock::now_ms;
use headcount_runtime::workers::off_workers_if;

/// Request bodies are small: they list at most the runs of one store.
const BODIES: BodyLimits = BodyLimits {
    body_bytes_max: 64 * 1024,
    bodies_bytes_max: 1024 * 1024,
    body_timeout: Duration::from_secs(30),
};

/// Writes a secret to a file that only the node's user can read. Returns its path.
pub type WriteSecret = Box<dyn Fn() -> io::Result<PathBuf> + Send + Sync>;

/// Where a node keeps the time of the last complete backup, in milliseconds since the Unix epoch.
pub trait LastBackup: Send + Sync {
    /// When the last complete backup began; `None` if there was none.
    fn taken_at_ms(&self) -> Option<u64>;

    /// Records when a newly completed backup began.
    fn record(&self, taken_at_ms: u64);

    /// How current a follower's backup was at its last report; `None` if there was none.
    fn followed_to_ms(&self) -> Option<u64>;

    /// Records a follower's report.
    fn record_followed(&self, as_of_ms: u64);
}

/// Answers a follower's request at a Unix time in milliseconds. It blocks on the disk.
pub type ReadChanges = Arc<dyn Fn(&[u8], u64) -> Result<Vec<u8>, String> + Send + Sync>;

/// The secret with which operators authenticate.
pub enum BackupSecret {
    /// The cluster secret.
    OfCluster(ClusterSecret),
    /// A node-local secret, and the callback that writes the secret to its file.
    OfFile(ClusterSecret, WriteSecret),
}

/// A store that can be backed up.
#[derive(Clone)]
pub struct BackupStore {
    /// The name of its counter.
    pub counter: String,
    /// Whether the store holds one of several partitions. If so, a request must name the store, so
    /// that its backup is not mistaken for a backup of the whole cluster.
    pub is_part: bool,
    /// Produces the store's backups.
    pub source: Arc<dyn BackupSource>,
    /// Only the stores of a single node can be followed.
    pub changes: Option<ReadChanges>,
}

/// The stores of a node, which change while partitions move. Clones share them.
#[derive(Clone, Default)]
pub struct BackupStores {
    stores: Arc<parking_lot::RwLock<Vec<BackupStore>>>,
    plan: Arc<parking_lot::RwLock<Option<BuildPlan>>>,
}

/// A callback that builds the node's current [`BackupPlan`].
type BuildPlan = Box<dyn Fn() -> BackupPlan + Send + Sync>;

impl From<Vec<BackupStore>> for BackupStores {
    fn from(stores: Vec<BackupStore>) -> Self {
        Self {
            stores: Arc::new(stores.into()),
            plan: Arc::default(),
        }
    }
}

impl BackupStores {
    /// Replaces the stores.
    pub fn set(&self, stores: Vec<BackupStore>) {
        *self.stores.write() = stores;
    }

    /// Sets the callback that builds the [`BackupPlan`].
    pub fn describe(&self, plan: impl Fn() -> BackupPlan + Send + Sync + 'static) {
        *self.plan.write() = Some(Box::new(plan));
    }
}

/// What can be backed up.
enum Source {
    /// The stores of this node.
    Stores {
        stores: BackupStores,
        write_secret: Option<WriteSecret>,
    },
    /// The stores of other nodes.
    Cluster(PartitionedCoordinator),
}

/// The state of the handlers for backups.
pub struct Backups {
    source: Source,
    guard: Guard,
    bodies: Bodies,
    last: Option<Box<dyn LastBackup>>,
    needs_keys: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Backups {
    /// Serves backups of this node's stores to operators who know `secret`.
    pub fn of_stores(stores: impl Into<BackupStores>, secret: BackupSecret) -> Self {
        let (secret, write_secret) = match secret {
            BackupSecret::OfCluster(secret) => (secret, None),
            BackupSecret::OfFile(secret, write) => (secret, Some(write)),
        };
        let source = Source::Stores {
            stores: stores.into(),
            write_secret,
        };
        Self::new(source, Some(secret))
    }

    /// Refers operators, who know `secret`, to the counters.
    pub fn of_cluster(
        coordinator: impl Into<PartitionedCoordinator>,
        secret: Option<ClusterSecret>,
    ) -> Self {
        Self::new(Source::Cluster(coordinator.into()), secret)
    }

    fn new(source: Source, secret: Option<ClusterSecret>) -> Self {
        Self {
            source,
            guard: Guard::new(secret),
            bodies: Bodies::new(BODIES),
            last: None,
            needs_keys: Box::new(|| false),
        }
    }

    /// Sets where the time of the last complete backup is kept.
    pub fn with_last(self, last: impl LastBackup + 'static) -> Self {
        Self {
            last: Some(Box::new(last)),
            ..self
        }
    }

    /// Sets the callback that says whether the service has API keys, which backups record.
    pub fn with_needs_keys(self, needs_keys: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let needs_keys = Box::new(needs_keys);
        Self { needs_keys, ..self }
    }

    /// Whether the service has API keys, as far as this node knows.
    pub(crate) fn needs_keys(&self) -> bool {
        (self.needs_keys)()
    }

    /// When the last complete backup that was reported to this node began.
    pub(crate) fn last_ms(&self) -> Option<u64> {
        self.last.as_ref()?.taken_at_ms().max(self.followed_to_ms())
    }

    /// How current a follower's backup was at its last report.
    pub(crate) fn followed_to_ms(&self) -> Option<u64> {
        self.last.as_ref()?.followed_to_ms()
    }
}

/// Adds the routes for backups.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>(
    table: RouteTable<S>,
    backups: Option<Arc<Backups>>,
) -> RouteTable<S> {
    let Some(backups) = backups else { return table };
    let own = RouteTable::new(Default::default());
    let guard = &backups.guard;
    let own = match &backups.source {
        Source::Cluster(_) => own
            .signed(guard, Method::GET, BACKUP_PATH, refer_to_counters)
            .signed(guard, Method::POST, BACKUP_PATH, refer_to_counters),
        Source::Stores { .. } => own
            .plain(Needed::Nothing, Method::GET, BACKUP_PATH, get_secret_file)
            .signed(guard, Method::POST, BACKUP_PATH, back_up)
            .signed(guard, Method::POST, BACKUP_DONE_PATH, record_done)
            .signed(guard, Method::POST, BACKUP_FOLLOW_PATH, record_followed)
            .signed(guard, Method::POST, BACKUP_CHANGES_PATH, changes),
    };
    let own = own.signed(guard, Method::GET, BACKUP_PLAN_PATH, plan);
    table.merge(own, backups)
}

/// Writes the node-local secret to its file, and returns the path for operators on this machine.
async fn get_secret_file(State(backups): State<Arc<Backups>>) -> Result<Response, Problem> {
    let Source::Stores {
        write_secret: Some(write),
        ..
    } = &backups.source
    else {
        return Err(Problem::unauthorized(
            "Backups of this node need the cluster's secret. Name its file by \
             --cluster-secret-file.",
        ));
    };
    let path = write().map_err(|error| {
        let detail = format!("The secret for backups can't be written: {error}");
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Problem::disk_full(
                format!("{detail}; free some space on the node's disk, then try again."),
            ),
            _ => Problem::store_unreadable(format!("{detail}.")),
        }
    })?;
    let secret_file = path.display().to_string();
    Ok(message(&SecretFile { secret_file }))
}

async fn plan(State(backups): State<Arc<Backups>>) -> Result<Response, Problem> {
    let needs_keys = backups.needs_keys();
    let parts = match &backups.source {
        Source::Cluster(coordinator) => coordinator.parts(),
        Source::Stores { stores, .. } => {
            let plan = stores.plan.read().as_ref().map(|plan| plan());
            let no_store = || Problem::not_ready("This node has no store yet.".to_owned());
            let mut plan = plan.ok_or_else(no_store)?;
            plan.needs_keys |= needs_keys;
            return Ok(message(&plan));
        }
    };
    let mut stores = Vec::new();
    let all = join_all(parts.iter().map(|part| part.counters())).await;
    for (number, counters) in (0..).zip(all) {
        stores.extend(sources(counters).into_iter().map(|counter| PlannedStore {
            counter: counter.name,
            partition: Partition(number),
            url: counter.url,
        }));
    }
    Ok(message(&BackupPlan {
        now_ms: now_ms(),
        partitions: parts.len() as u16,
        stores,
        needs_keys,
        ..BackupPlan::default()
    }))
}

/// The counters that a backup may come from: the whole ones, or else those that may only have a
/// backlog, which shows as a hole or as a late status. Each counter checks that for itself.
fn sources(mut counters: Vec<CounterInfo>) -> Vec<CounterInfo> {
    let is_whole = |counter: &CounterInfo| counter.status.as_ref().is_ok_and(Status::is_whole);
    counters.retain(|counter| counter.url.is_some());
    if counters.iter().any(is_whole) {
        counters.retain(is_whole);
    }
    counters.retain(|counter| match &counter.status {
        Ok(status) => status.complete,
        Err(error) => *error == QueryError::Busy,
    });
    counters
}

async fn back_up(
    State(backups): State<Arc<Backups>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Source::Stores { stores, .. } = &backups.source else {
        return Err(Problem::not_found());
    };
    let request: BackupRequest = receive(&backups.bodies, &headers, body).await?;
    let source = requested_store(&stores.stores.read(), request.counter.as_ref())?;
    let parts = caller.unless_gone(source.backup(request.has)).await??;
    let parts = parts
        .map(|part| part.inspect_err(|error| tracing::warn!(%error, "sending a backup failed")));
    let headers = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((headers, Body::from_stream(parts)).into_response())
}

/// Records a completed backup. Only the `backup` command knows whether all partitions were received
/// and recounted.
async fn record_done(
    State(backups): State<Arc<Backups>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let done: BackupDone = receive(&backups.bodies, &headers, body).await?;
    let last = backups.last.as_ref().ok_or_else(Problem::not_found)?;
    last.record(done.taken_at_ms);
    Ok(message(&done))
}

/// Records how current a follower is, and answers with the plan.
async fn record_followed(
    State(backups): State<Arc<Backups>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let followed: Followed = receive(&backups.bodies, &headers, body).await?;
    if let Some((last, as_of_ms)) = backups.last.as_ref().zip(followed.as_of_ms) {
        last.record_followed(as_of_ms);
    }
    plan(State(backups)).await
}

async fn changes(
    State(backups): State<Arc<Backups>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Source::Stores { stores, .. } = &backups.source else {
        return Err(Problem::not_found());
    };
    let request: ChangesRequest = receive(&backups.bodies, &headers, body).await?;
    let of_counter =
        |store: &BackupStore| (store.changes.clone()).filter(|_| store.counter == request.counter);
    let read = stores.stores.read().iter().find_map(of_counter);
    let read = read.ok_or_else(Problem::not_found)?;
    let changes = off_workers_if(true, || read(&request.has, now_ms()));
    let headers = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((headers, changes.map_err(Problem::store_unreadable)?).into_response())
}

/// The store that a request is for.
fn requested_store(
    stores: &[BackupStore],
    counter: Option<&CounterName>,
) -> Result<Arc<dyn BackupSource>, Problem> {
    let is_requested = |store: &BackupStore| match counter {
        Some(counter) => counter.as_str() == store.counter,
        None => !store.is_part,
    };
    if let Some(store) = stores.iter().find(|store| is_requested(store)) {
        return Ok(Arc::clone(&store.source));
    }
    let names: Vec<&str> = stores.iter().map(|store| store.counter.as_str()).collect();
    Err(Problem::misdirected(format!(
        "No backup was made. This node has the stores of {}: name one of them by --counter.",
        names.join(", ")
    )))
}

/// Responds with an error that refers the operator to the complete counters.
async fn refer_to_counters(State(backups): State<Arc<Backups>>) -> Problem {
    let Source::Cluster(coordinator) = &backups.source else {
        return Problem::not_found();
    };
    let all = join_all(coordinator.parts().iter().map(|part| part.counters())).await;
    let complete = (all.into_iter().flat_map(sources))
        .filter_map(|counter| Some(format!("{} at {}", counter.name, counter.url?)));
    let complete: Vec<String> = complete.collect();
    Problem::misdirected(match complete.as_slice() {
        [] => "A coordinator stores no items, and no counter is complete now.".to_owned(),
        complete => format!(
            "A coordinator stores no items. Back up a complete counter{}: {}.",
            match coordinator.parts() {
                [_] => "",
                _ => " of each partition",
            },
            complete.join(", ")
        ),
    })
}

impl From<BackupRefused> for Problem {
    fn from(refused: BackupRefused) -> Self {
        let detail = format!("No backup was made: {refused}.");
        match refused {
            BackupRefused::Busy => Self::overloaded(detail),
            BackupRefused::NotComplete(obstacle, _) => {
                Self::not_ready(detail).with_code(Code::Backup(obstacle))
            }
            BackupRefused::Full(_) => Self::disk_full(detail),
            BackupRefused::Counter(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counter(name: &str) -> CounterInfo {
        let status = |complete, holes| {
            Ok(Status {
                complete,
                holes,
                ..Status::default()
            })
        };
        CounterInfo {
            name: name.to_owned(),
            partition: None,
            status: match name {
                "whole" => status(true, 0),
                "hole" => status(true, 1),
                "incomplete" => status(false, 0),
                "busy" => Err(QueryError::Busy),
                _ => Err(QueryError::Unreachable(String::new())),
            },
            queue_messages: None,
            lag_batches: None,
            lag_ms: None,
            last_seen_ms_ago: None,
            url: Some(format!("http://{name}")),
            placement: None,
            moving: None,
        }
    }

    #[test]
    fn counters_with_a_backlog_are_sources_only_if_none_is_whole() {
        let names = |all: &[&str]| {
            let sources = sources(all.iter().copied().map(counter).collect());
            Vec::from_iter(sources.into_iter().map(|counter| counter.name))
        };
        let all = ["down", "hole", "incomplete", "busy", "whole"];
        assert_eq!(names(&all), ["whole"]);
        assert_eq!(names(&all[..4]), ["hole", "busy"]);
    }
}
