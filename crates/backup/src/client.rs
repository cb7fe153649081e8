//! Takes a backup: of one store, or of each partition from one of its complete replicas.
//!
//! Invariant: a backup is replaced only by a backup of the same partition and service that contains
//! the old backup's history. After a successful run, the partitions are mutually consistent.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::cut::{Cut, REPEATS_MAX, to_repeat};
use crate::{COUNTER_FILE_NAME, Copied, CopyError, keys, set, unusable};
use headcount_auth::ClusterSecret;
use headcount_cluster::partitions::place;
use headcount_data_dir::consistency::{PartitionOf, is_identified};
use headcount_data_dir::origins::{new_history, union};
use headcount_data_dir::partition_dirs::refuse_file;
use headcount_data_dir::stored_scheme;
use headcount_data_dir::system::raise_files_limit;
use headcount_model::{Partition, Partitioning};
use headcount_replication::{CounterName, Division, Origin};
use headcount_rpc::messages::{BackupPlan, BackupRequest, PlannedStore};
use headcount_rpc::{BackupObstacle, QueryError, SnapshotStream};
use headcount_rpc_client::{BackupClient, BackupFailure};
use headcount_store::StoreError;
use headcount_store::disk::{
    BackupCheck, BackupDir, BackupError, BackupLabel, BackupSummary, DiskOptions,
};
use headcount_store::origin::{self, OriginFile};

const KEEPS_REOPENING: &str = "tenants were reopened during every attempt, so the partitions of \
                               the backup do not fit together; run the command again, and reopen \
                               none meanwhile";

const NOT_READY: &str = "the node is not ready, or no replica is complete; headcount status tells \
                         why. Nothing was written: run the command again later, or name another \
                         coordinator by --url";

/// Requests a backup, and receives at most `bytes_per_s`: the node reads its files no faster than
/// that.
async fn receive(
    url: &str,
    secret: Option<&ClusterSecret>,
    request: &BackupRequest,
    bytes_per_s: usize,
) -> Result<SnapshotStream, BackupFailure> {
    let parts = BackupClient::new(url, secret).backup(request).await?;
    let begun = Instant::now();
    let mut bytes = 0;
    let paced = parts.then(move |part| {
        bytes += part.as_ref().map_or(0, |part| part.len());
        let due = begun + Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64);
        async move {
            tokio::time::sleep_until(due).await;
            part
        }
    });
    Ok(paced.boxed())
}

/// One run of the command.
struct Run<'a> {
    url: &'a str,
    secret: Option<&'a ClusterSecret>,
    /// The total rate limit, shared among the `at_once` concurrent downloads.
    bytes_per_s: usize,
    at_once: AtomicUsize,
    /// Serializes recounts, because each needs as much memory as a store.
    recounting: tokio::sync::Mutex<()>,
    plan: BackupPlan,
    division: Option<Division>,
    /// Whether this attempt follows an interrupted one. A store that is not ready is then most
    /// likely recovering from an outage.
    is_retry: bool,
    /// The worst cause for which a partition has failed.
    cause: Mutex<Cause>,
}

/// Why an attempt at a backup has failed, from the most to the least curable by waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The service became unavailable after the backup had begun.
    Outage,
    /// A transfer ended early. That is an outage, or damage that the node found in its files.
    BrokenTransfer,
    /// Waiting does not help.
    Lasting,
}

impl Cause {
    /// The cause of a service without a complete replica, which is normal after an outage.
    fn of_unready(is_retry: bool) -> Self {
        if is_retry {
            Self::Outage
        } else {
            Self::Lasting
        }
    }
}

/// Why an attempt at a backup, or at one store's, has failed.
struct Stop {
    error: CopyError,
    cause: Cause,
}

impl Stop {
    fn of_request(failure: BackupFailure, is_retry: bool) -> Self {
        let cause = match failure.obstacle {
            BackupObstacle::Outage => Cause::Outage,
            BackupObstacle::Unready => Cause::of_unready(is_retry),
            _ => Cause::Lasting,
        };
        let error = failure.error.into();
        Self { error, cause }
    }
}

impl<E> From<E> for Stop
where
    CopyError: From<E>,
{
    fn from(error: E) -> Self {
        let error = CopyError::from(error);
        let cause = match error {
            CopyError::Interrupted(QueryError::Unreachable(_)) => Cause::BrokenTransfer,
            _ => Cause::Lasting,
        };
        Self { error, cause }
    }
}

/// Where to request a store's backup, and the service and partition that the store belongs to.
struct Source<'a> {
    url: &'a str,
    counter: Option<CounterName>,
    origin: Option<OriginFile>,
}

/// The new backup of a partition.
struct Received {
    cut: Cut,
    /// The directory still to be replaced, if the previous backup came from another store.
    replaces: Option<PathBuf>,
}

/// Why a partition keeps its last backup.
struct Failure {
    why: String,
    /// Whether that backup has batches that the service lacks.
    is_fork: bool,
}

/// A callback that gets the size of each received chunk, in bytes.
type Progress<'a> = &'a dyn Fn(usize);

impl<'a> Run<'a> {
    /// Fetches the backup plans of the node and of the counters that the node lists.
    async fn plan(
        url: &'a str,
        secret: Option<&'a ClusterSecret>,
        bytes_per_s: usize,
        is_retry: bool,
    ) -> Result<Self, Stop> {
        let unready = |why: String| Stop {
            error: unusable(url, why),
            cause: Cause::of_unready(is_retry),
        };
        let mut plan = match BackupClient::new(url, secret).find_plan().await {
            Ok(plan) if plan.stores.is_empty() => return Err(unready(NOT_READY.to_owned())),
            Ok(plan) => plan,
            // A first attempt does not wait, so that a wrong URL fails quickly.
            Err(failure) if is_retry => return Err(Stop::of_request(failure, true)),
            Err(failure) => return Err(CopyError::Client(failure.error).into()),
        };
        let urls = BTreeSet::from_iter(plan.stores.iter().filter_map(|store| store.url.as_deref()));
        let clients = urls.into_iter().map(|url| BackupClient::new(url, secret));
        let asked = join_all(clients.map(BackupClient::plan)).await;
        if asked.iter().all(Result::is_err)
            && let Some(Err(BackupFailure { error, .. })) = asked.first()
        {
            let why = format!("this command must reach its counters too: {error}");
            return Err(unready(why));
        }
        let all = asked.iter().flatten().chain([&plan]);
        let divisions = all.clone().filter_map(|plan| plan.division.as_ref());
        let divisions =
            divisions.filter_map(|text| headcount_log_amqp::kept_division(text.as_bytes()));
        let division = divisions.max_by_key(|division| division.counters.changes().len());
        let needs_keys = all.clone().any(|plan| plan.needs_keys);
        // The counters of a new cluster may not have heard each other yet.
        plan.service = union(all.map(|plan| &plan.service));
        plan.needs_keys = needs_keys;
        Ok(Self {
            url,
            secret,
            bytes_per_s,
            at_once: AtomicUsize::new(1),
            recounting: tokio::sync::Mutex::default(),
            plan,
            division,
            is_retry,
            cause: Mutex::new(Cause::Outage),
        })
    }

    fn source(&'a self, store: &'a PlannedStore) -> Result<Source<'a>, CopyError> {
        Ok(Source {
            url: store.url.as_deref().unwrap_or(self.url),
            counter: CounterName::new(&store.counter),
            origin: origin_of(&self.plan, store)?,
        })
    }

    /// Selects the store of `counter`, or a store with all items. If the plan lists no such store,
    /// the node's response explains why.
    fn only(&'a self, counter: Option<&CounterName>) -> Result<Source<'a>, CopyError> {
        if counter.is_none() && self.plan.partitions > 1 {
            let why = "it has several partitions, and one file takes one: name a directory by \
                       --to, or a replica by --counter";
            return Err(unusable(self.url, why));
        }
        let mut stores = self.plan.stores.iter();
        match stores.find(|store| counter.is_none_or(|name| name.as_str() == store.counter)) {
            Some(store) => self.source(store),
            None => Ok(Source {
                url: self.url,
                counter: counter.cloned(),
                origin: None,
            }),
        }
    }

    async fn request(&self, source: &Source<'_>, has: Vec<String>) -> Result<SnapshotStream, Stop> {
        let request = BackupRequest {
            has,
            counter: source.counter.clone(),
        };
        let bytes_per_s = self
            .bytes_per_s
            .div_ceil(self.at_once.load(Ordering::Relaxed));
        let parts = receive(source.url, self.secret, &request, bytes_per_s).await;
        parts.map_err(|failure| Stop::of_request(failure, self.is_retry))
    }

    /// The service's reopening count, if the service reports one and has several partitions.
    async fn reopenings(&self) -> Result<Option<u64>, Stop> {
        if self.plan.reopenings.is_none() || self.plan.partitions < 2 {
            return Ok(None);
        }
        let plan = BackupClient::new(self.url, self.secret).plan().await;
        let plan = plan.map_err(|failure| Stop::of_request(failure, self.is_retry))?;
        Ok(plan.reopenings)
    }

    /// Continues the backup of one store in `to`.
    async fn store(
        &self,
        source: &Source<'_>,
        to: &Path,
        progress: Progress<'_>,
    ) -> Result<Cut, Stop> {
        let dir = BackupDir::open(to)?.with_origin(source.origin.clone());
        let (has, mut dir) = checking(move || Ok((dir.has()?, dir))).await?;
        let before = self.reopenings().await?;
        let mut parts = self.request(source, has).await?;
        let reopenings = [before, self.reopenings().await?];
        while let Some(part) = parts.next().await {
            let part = part?;
            dir.push(&part)?;
            progress(part.len());
        }
        let mut summary = self.finish(dir).await?;
        if let Some(counter) = &source.counter {
            summary.counter = counter.to_string();
            let written = std::fs::write(to.join(COUNTER_FILE_NAME), &summary.counter);
            written.map_err(|error| CopyError::Stream("the file .counter of the backup", error))?;
        }
        Ok(Cut {
            summary,
            reopenings,
        })
    }

    /// Recounts a backup while other partitions keep downloading.
    async fn finish(&self, dir: BackupDir) -> Result<BackupSummary, CopyError> {
        let _turn = self.recounting.lock().await;
        checking(|| dir.finish(DiskOptions::default())).await
    }

    /// Backs up as many partitions as possible.
    async fn all(
        &self,
        set: &Path,
        of: Partitioning,
        progress: Progress<'_>,
    ) -> Result<Vec<BackupSummary>, Stop> {
        let is_counter = self.plan.division.is_some();
        if is_counter
            && of
                .all()
                .any(|partition| self.replicas(partition).is_empty())
        {
            let names =
                Vec::from_iter(self.plan.stores.iter().map(|store| &*store.counter)).join(", ");
            let why = format!(
                "this counter has only {names}: name a coordinator by --url, or one of them by \
                 --counter"
            );
            return Err(Stop {
                error: unusable(self.url, why),
                cause: Cause::of_unready(self.is_retry),
            });
        }
        let _lock = set::open(set, of)?;
        for partition in of.all() {
            let dir = set::dir_to_read(set, (partition, of));
            // Opening repairs the files that the label is read from.
            let repaired = |_| BackupDir::open(&dir).and_then(|_| BackupDir::label(&dir));
            let label = BackupDir::label(&dir).or_else(repaired)?;
            self.refuse_other_service(&dir, label.as_ref())?;
        }
        if let Some(division) = &self.division {
            stored_scheme::write(set, division)?;
        }
        let mut outcomes = Vec::new();
        for partition in of.all() {
            outcomes.push(self.partition(set, (partition, of), progress).await);
            if outcomes.last().is_some_and(is_fork) {
                break;
            }
        }
        let cuts = settle(set, outcomes)?;
        let cuts = self.mend(cuts, set, of, progress).await?;
        Ok(cuts.into_iter().map(|cut| cut.summary).collect())
    }

    /// Backs up partitions again until all are consistent. The requests are concurrent, so that
    /// another reopening is unlikely to fall between the snapshots.
    async fn mend(
        &self,
        mut cuts: Vec<Cut>,
        set: &Path,
        of: Partitioning,
        progress: Progress<'_>,
    ) -> Result<Vec<Cut>, Stop> {
        let mut repeats = 0;
        loop {
            let next = to_repeat(&cuts, self.reopenings().await?, repeats);
            set::set_torn(set, next.is_torn).map_err(|error| unusable(set.display(), error))?;
            if next.partitions.is_empty() {
                return Ok(cuts);
            } else if repeats == REPEATS_MAX {
                return Err(unusable(self.url, KEEPS_REOPENING).into());
            }
            repeats += 1;
            raise_files_limit();
            self.at_once.store(next.partitions.len(), Ordering::Relaxed);
            let again = |at: &usize| self.partition(set, (Partition(*at as u16), of), progress);
            let again = settle(set, join_all(next.partitions.iter().map(again)).await)?;
            for (at, mut cut) in next.partitions.into_iter().zip(again) {
                cut.summary.received_bytes += cuts[at].summary.received_bytes;
                cuts[at] = cut;
            }
        }
    }

    fn refuse_other_service(
        &self,
        dir: &Path,
        label: Option<&BackupLabel>,
    ) -> Result<(), BackupError> {
        let known = label
            .and_then(|label| label.origin.as_ref())
            .filter(|origin| is_identified(origin));
        match known.filter(|origin| !origin.service.is_same(&self.plan.service)) {
            Some(other) => Err(StoreError::Foreign {
                path: dir.to_owned(),
                detail: format!(
                    "has a backup of another service, {}; the service {} needs a backup directory \
                     of its own, so use an empty one",
                    other.service, self.plan.service
                ),
            }
            .into()),
            None => Ok(()),
        }
    }

    fn replicas(&self, partition: Partition) -> Vec<&PlannedStore> {
        self.plan
            .stores
            .iter()
            .filter(|store| store.partition == partition)
            .collect()
    }

    /// Tries each replica of a partition, starting with the source of the existing backup.
    async fn partition(
        &self,
        set: &Path,
        part: PartitionOf,
        progress: Progress<'_>,
    ) -> Result<Received, Failure> {
        let failed = |why: &dyn Display| Failure {
            why: format!("{}: {why}", place(part.0, part.1)),
            is_fork: false,
        };
        let mut replicas = self.replicas(part.0);
        let mut errors = Vec::new();
        if replicas.is_empty() {
            self.note_failure(Cause::of_unready(self.is_retry));
            return Err(failed(
                &"no replica is complete; headcount status tells why",
            ));
        }
        let before = BackupDir::label(&set::dir_to_read(set, part)).map_err(|error| {
            self.note_failure(Cause::Lasting);
            failed(&error)
        })?;
        replicas.sort_by_key(|replica| {
            before
                .as_ref()
                .is_none_or(|label| label.counter != replica.counter)
        });
        let mut is_fork = false;
        let mut cause = Cause::Outage;
        for replica in replicas {
            match self.replica(replica, set, part, progress).await {
                Ok(received) => return Ok(received),
                Err(Stop { error, cause: own }) => {
                    is_fork |= matches!(error, CopyError::Backup(BackupError::Forked { .. }));
                    cause = cause.max(own);
                    errors.push(format!("{}: {error}", replica.counter));
                }
            }
        }
        self.note_failure(cause);
        Err(Failure {
            is_fork,
            ..failed(&errors.join("; "))
        })
    }

    fn note_failure(&self, cause: Cause) {
        let mut worst = self.cause.lock();
        *worst = cause.max(*worst);
    }

    async fn replica(
        &self,
        replica: &PlannedStore,
        set: &Path,
        part: PartitionOf,
        progress: Progress<'_>,
    ) -> Result<Received, Stop> {
        let failed = |error| unusable(set.display(), error);
        let dir = set::dir_to_write(set, part).map_err(failed)?;
        let source = self.source(replica)?;
        let (cut, replaces) = match self.store(&source, &dir, progress).await {
            Err(Stop {
                error: CopyError::Backup(BackupError::OtherStore { .. }),
                ..
            }) => {
                // Different stores use the same file names for different contents.
                let next = set::next_dir(&dir);
                let cut = self.store(&source, &next, progress).await?;
                if let Err(error) = BackupDir::check_succeeds(&next, &dir) {
                    set::discard_next(&dir).map_err(failed)?;
                    return Err(error.into());
                }
                (cut, Some(dir))
            }
            continued => (continued?, None),
        };
        Ok(Received { cut, replaces })
    }

    /// Tells the nodes with stores that all partitions are backed up. That is only for their
    /// metrics, so a node that is gone is no error.
    async fn report_complete(&self) {
        let urls = self.plan.stores.iter().map(|store| store.url.as_deref());
        let urls = BTreeSet::from_iter(urls.map(|url| url.unwrap_or(self.url)));
        let clients = urls
            .into_iter()
            .map(|url| BackupClient::new(url, self.secret));
        join_all(clients.map(|client| client.report(self.plan.now_ms))).await;
    }
}

/// The origin of a new backup of `store`.
pub(crate) fn origin_of(
    plan: &BackupPlan,
    store: &PlannedStore,
) -> Result<Option<OriginFile>, CopyError> {
    let history = new_history(plan.now_ms, plan.service.name().is_some())?;
    Ok(
        Partitioning::new(plan.partitions).map(|partitioning| OriginFile {
            origin: Origin {
                service: plan.service.clone(),
                partition: store.partition,
                partitioning,
                restored: Some(history),
            },
            needs_keys: plan.needs_keys,
        }),
    )
}

/// Runs a check that reads a whole backup, without holding up the requests of other partitions.
async fn checking<T: Send + 'static>(
    check: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, CopyError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "one check, which is awaited here with its panic"
    )]
    let checked = tokio::task::spawn_blocking(check).await;
    Ok(checked.map_err(|error| unusable("the check of the backup", error))??)
}

fn is_fork(outcome: &Result<Received, Failure>) -> bool {
    outcome.as_ref().is_err_and(|failure| failure.is_fork)
}

/// Moves the received backups into place, and returns their cuts if no partition failed. If any
/// partition's history has forked, nothing is replaced: the set would mix two histories.
fn settle(set: &Path, outcomes: Vec<Result<Received, Failure>>) -> Result<Vec<Cut>, CopyError> {
    let has_forked = outcomes.iter().any(is_fork);
    let mut cuts = Vec::new();
    let mut failures = Vec::new();
    for outcome in outcomes {
        match outcome {
            Ok(Received { cut, replaces }) => {
                let settled = match replaces {
                    Some(dir) if has_forked => set::discard_next(&dir),
                    Some(dir) => set::replace(set, &dir),
                    None => Ok(()),
                };
                settled.map_err(|error| unusable(set.display(), error))?;
                cuts.push(cut);
            }
            Err(failure) => failures.push(failure.why),
        }
    }
    if failures.is_empty() {
        Ok(cuts)
    } else {
        Err(CopyError::Partly(failures))
    }
}

/// Backs up the service of the node at `url` in the directory `to`, at `bytes_per_s`; or only the
/// store of `counter`. `is_retry` is whether an outage has ended an earlier attempt, whose complete
/// files this attempt keeps. `progress` gets the number of received bytes.
///
/// # Errors
/// The [`Cause`] tells whether to try again. Each partition has its new backup, or the one before.
pub async fn back_up(
    (url, counter): (&str, Option<&CounterName>),
    secret: Option<&ClusterSecret>,
    bytes_per_s: usize,
    to: &Path,
    is_retry: bool,
    progress: impl FnMut(u64),
) -> Result<Copied, (CopyError, Cause)> {
    refuse_file(to, "--to, or write one file with --to - > FILE")
        .map_err(|error| (error.into(), Cause::Lasting))?;
    let planned = Run::plan(url, secret, bytes_per_s, is_retry).await;
    let run = planned.map_err(|stop| (stop.error, stop.cause))?;
    let copied = copy(&run, counter, to, progress).await;
    copied.map_err(|stop| match stop.error {
        CopyError::Partly(_) => (stop.error, *run.cause.lock()),
        _ => (stop.error, stop.cause),
    })
}

async fn copy(
    run: &Run<'_>,
    counter: Option<&CounterName>,
    to: &Path,
    progress: impl FnMut(u64),
) -> Result<Copied, Stop> {
    let progress = RefCell::new(progress);
    let received = Cell::new(0);
    let progress = &|bytes| {
        received.set(received.get() + bytes as u64);
        progress.borrow_mut()(received.get());
    };
    let is_elsewhere = run.plan.stores.iter().any(|store| store.url.is_some());
    let stores = match Partitioning::new(run.plan.partitions) {
        Some(of) if counter.is_none() && (is_elsewhere || of.only().is_none()) => {
            run.all(to, of, progress).await?
        }
        _ if set::is_set(to) => {
            let remedy = match counter {
                Some(_) => "omit --counter",
                None => "name the service or one of its coordinators by --url",
            };
            let why = format!(
                "this request would back up at most one store, but {} has the backup of a whole \
                 service, which is unchanged; {remedy}, or use an empty directory",
                to.display()
            );
            return Err(unusable(run.url, why).into());
        }
        _ => vec![run.store(&run.only(counter)?, to, progress).await?.summary],
    };
    if stores.len() == usize::from(run.plan.partitions) {
        keys::keep(to, &run.plan)?;
        run.report_complete().await;
    }
    Ok(Copied {
        stores,
        service: run.plan.service.clone(),
        ..Copied::default()
    })
}

/// Writes a whole backup of one store to `output`. Returns its length in bytes.
///
/// # Errors
/// [`CopyError`]. What was written can't be restored.
pub async fn back_up_to(
    (url, counter): (&str, Option<&CounterName>),
    secret: Option<&ClusterSecret>,
    bytes_per_s: usize,
    output: &mut impl Write,
) -> Result<u64, CopyError> {
    let failed = |error| CopyError::Stream("standard output", error);
    let run = Run::plan(url, secret, bytes_per_s, false).await;
    let run = run.map_err(|stop| stop.error)?;
    let source = run.only(counter)?;
    let parts = run.request(&source, Vec::new()).await;
    let mut parts = parts.map_err(|stop| stop.error)?;
    let head = source
        .origin
        .as_ref()
        .map(origin::encode)
        .unwrap_or_default();
    output.write_all(&head).map_err(failed)?;
    let mut check = BackupCheck::default();
    let mut received = head.len() as u64;
    while let Some(part) = parts.next().await {
        let part = part?;
        check.push(&part)?;
        output.write_all(&part).map_err(failed)?;
        received += part.len() as u64;
    }
    output.flush().map_err(failed)?;
    check.finish()?;
    if run.plan.partitions == 1 {
        run.report_complete().await;
    }
    Ok(received)
}
