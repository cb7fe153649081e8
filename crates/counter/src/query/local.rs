//! The query handle of a counter in the same process.
//!
//! Invariant: queries read only the last committed state, and no read waits for the writer task.

#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::answer::CommittedGuard;
use super::erasure::BeginPurge;
use super::progress::Watching;
use super::turns::Number;
use super::waiting::Lack;
use headcount_log::LossEvidence;
use headcount_model::{Growth, TenantRange};
use headcount_replication::{BatchId, RESTORED_EPOCH};
use headcount_rpc::{
    Answer, Answering, Answers, Contains, ContainsQuery, Counts, CountsQuery, ErasureReply,
    ErasureRequest, GROWTH_TENANTS, ListQuery, Listing, QueryError, ReadRequirement, Replica,
    Status,
};
use headcount_store::{PendingRead, StoreReader};

/// The query handle of a [`CounterTask`](crate::CounterTask); cheap to clone.
#[derive(Clone)]
pub struct LocalCounter<R> {
    name: Arc<str>,
    pub(crate) life: u64,
    pub(crate) reader: R,
    pub(crate) progress: Watching,
    pub(crate) is_alone: bool,
    disk_reads: Arc<Semaphore>,
    /// Identifies this counter in the queue of long scans.
    pub(crate) scans: Number,
    connection: AskConnection,
    pub(super) begin_purge: BeginPurge,
}

/// What a counter's connection to its log adds to the counter's [`Status`].
#[derive(Debug, Default)]
pub struct LogConnection {
    /// See [`Status::disconnected`].
    pub disconnected: Option<String>,
    /// See [`Status::starting`].
    pub starting: bool,
    /// Why the log can't yet call a new store complete.
    pub doubt: Option<String>,
}

type AskConnection = Arc<dyn Fn() -> LogConnection + Send + Sync>;

/// Maximum concurrent reads of the disk, each on its own thread. Further reads wait for a permit.
/// One API key may run 104 reads at a coordinator, which must leave room for other keys.
const DISK_READS_MAX: usize = 128;

/// Timeout for a disk read permit. A waiting read prevents the removal of store files.
const DISK_READ_TIMEOUT: Duration = Duration::from_secs(5);

impl<R: StoreReader> LocalCounter<R> {
    pub(crate) fn new(
        name: String,
        life: u64,
        reader: R,
        progress: Watching,
        begin_purge: BeginPurge,
    ) -> Self {
        Self {
            name: name.into(),
            life,
            reader,
            progress,
            is_alone: false,
            disk_reads: Arc::new(Semaphore::new(DISK_READS_MAX)),
            scans: Number::unique(),
            connection: Arc::new(LogConnection::default),
            begin_purge,
        }
    }

    /// Sets the callback that reports the log connection's state in the status.
    pub fn with_connection(self, ask: impl Fn() -> LogConnection + Send + Sync + 'static) -> Self {
        Self {
            connection: Arc::new(ask),
            ..self
        }
    }

    /// Declares this the only counter of a coordinator with the same lifetime. No answer can then
    /// cover less than an earlier one, so the coordinator need not track coverage: a whole position
    /// names only the epochs with holes, and other answers name none.
    pub fn alone(self) -> Self {
        Self {
            is_alone: true,
            ..self
        }
    }

    /// The same counter with another reader of its store.
    #[cfg(test)]
    pub(crate) fn reading<T: StoreReader>(self, reader: T) -> LocalCounter<T> {
        LocalCounter::new(
            self.name.to_string(),
            self.life,
            reader,
            self.progress,
            self.begin_purge,
        )
    }

    /// Waits until `barriers` have passed through the counter's queue in this incarnation, or until
    /// `deadline`. Returns whether they have passed.
    pub(crate) async fn passed(&self, barriers: &[BatchId], deadline: Instant) -> bool {
        while let Some(unseen) = self.progress.unseen(barriers) {
            let mut registered = self.progress.waiters().register(Lack::Barrier(unseen));
            if self.progress.unseen(&[unseen]).is_some() {
                let woken = tokio::time::timeout_at(deadline, registered.woken()).await;
                if !matches!(woken, Ok(Ok(()))) {
                    return self.progress.has_seen(barriers);
                }
            }
        }
        true
    }

    /// Whether consumption has stopped, either until a restart or while the disk is full.
    pub(crate) fn is_halted(&self) -> bool {
        self.progress.problem().is_some()
    }

    /// Records what the counter does, or waits for, to become complete.
    pub(crate) fn set_catch_up(&self, what: Option<String>) {
        self.progress.set_catch_up(what);
    }

    /// Records that the counter has received `content` from the counter `peer`. It lacked those
    /// keys because of a loss that its log reported, or because of a hole.
    pub(crate) fn has_caught_up(&self, peer: &str, content: &str, after_loss: bool) {
        let why = self.progress.doubt().filter(|_| after_loss);
        let why = why
            .as_ref()
            .map_or("batches were missing in its queue", |(why, _)| why.as_str());
        let what = format!("received a snapshot of {peer} with {content}: {why}");
        self.progress.set_last_catch_up(what);
    }

    /// How often the log has reported a possible loss in this incarnation.
    pub(crate) fn losses(&self) -> u64 {
        self.progress.stats().losses
    }

    /// Finishes a read, on disk where necessary.
    pub(crate) async fn finish<T: Send + 'static>(
        &self,
        reading: PendingRead<T>,
    ) -> Result<T, QueryError> {
        let unreadable = |error: &dyn Display| QueryError::Store(error.to_string());
        let on_disk = match reading {
            PendingRead::Known(value) => return Ok(value),
            PendingRead::Failed(error) => return Err(unreadable(&error)),
            on_disk => on_disk,
        };
        let permit = Arc::clone(&self.disk_reads).acquire_owned();
        let waited = tokio::time::timeout(DISK_READ_TIMEOUT, permit);
        let permit = waited.await.map_err(|_| QueryError::Busy)?;
        // The disk must not block other requests on this thread.
        #[expect(
            clippy::disallowed_methods,
            reason = "one read; its caller gets a panic as an error"
        )]
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            on_disk.finish()
        });
        let read = read.await.map_err(|error| unreadable(&error))?;
        read.map_err(|error| unreadable(&error))
    }
}

impl<R: StoreReader> Answers<CountsQuery> for LocalCounter<R> {
    fn read<'a>(
        &'a self,
        query: &'a CountsQuery,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, CountsQuery> {
        let counts =
            |committed: &CommittedGuard<'_>| self.reader.counts(committed, &query.0).map(Counts);
        self.answer(requirement, counts).boxed()
    }
}

impl<R: StoreReader> Answers<ContainsQuery> for LocalCounter<R> {
    fn read<'a>(
        &'a self,
        query: &'a ContainsQuery,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, ContainsQuery> {
        async move {
            let look_up = |committed: &CommittedGuard<'_>| {
                let ContainsQuery { tenant, hash } = query;
                let both = self.reader.look_up_both(committed, tenant, hash);
                both.map(|(counted, voided)| Contains { counted, voided })
            };
            self.answer(requirement, look_up).await
        }
        .boxed()
    }
}

impl<R: StoreReader> Answers<ListQuery> for LocalCounter<R> {
    fn read<'a>(
        &'a self,
        query: &'a ListQuery,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, ListQuery> {
        async move {
            let limit = query.range.limit;
            let one_more = TenantRange {
                limit: limit.saturating_add(1),
                ..query.range.clone()
            };
            let list = |committed: &CommittedGuard<'_>| self.reader.list(committed, &one_more);
            let listed = self.answer(requirement, list).await?;
            let mut tenants = listed.value;
            let more = tenants.len() > limit;
            tenants.truncate(limit);
            Ok(Answer {
                coverage: listed.coverage,
                value: Listing { tenants, more },
            })
        }
        .boxed()
    }
}

/// Why the counter lacks items, if it knows that the cluster was restored from a backup but has not
/// received the restored data.
fn not_restored(committed: &CommittedGuard<'_>) -> Option<LossEvidence> {
    let holes = committed.position().with_holes();
    holes.get(RESTORED_EPOCH).map(|_| LossEvidence::NotRestored)
}

impl<R: StoreReader> Replica for LocalCounter<R> {
    fn name(&self) -> &str {
        &self.name
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        let task = self.progress.stats();
        let running = !self.progress.waiters().have_ended();
        let stats = self.reader.stats();
        let connection = (self.connection)();
        let committed = self.reader.committed();
        let last_applied = committed
            .last_changed()
            .map(|(epoch, part)| (epoch.to_string(), part.sequences.last()));
        let (last_catch_up, caught_up_at) = self.progress.last_catch_up().unzip();
        let doubt = self.progress.doubt().filter(|_| !committed.complete());
        let (doubt, doubted_at) = doubt.unzip();
        let doubt = not_restored(&committed).or(doubt);
        let first_doubt = connection.doubt.filter(|_| !committed.complete());
        // No peer has what such a counter waits for.
        let catches_up = !committed.complete() && first_doubt.is_none();
        let ms_since = |at: Instant| at.elapsed().as_millis() as u64;
        let status = Status {
            name: self.name.to_string(),
            complete: committed.complete(),
            tenants: committed.tenants(),
            items: committed.items(),
            epochs: committed.position().len() as u64,
            last_applied,
            holes: committed.position().holes() as u64,
            lag_ms: self.progress.lag_ms(),
            applied: task.applied,
            duplicates: task.duplicates,
            commit_us: task.commit_us,
            redeliveries: task.redeliveries,
            snapshots: task.snapshots,
            forks: task.forks,
            disk_bytes: stats.disk_bytes,
            memory_bytes: stats.memory_bytes,
            memory_wanted_bytes: stats.memory_wanted_bytes.unwrap_or(0),
            conflicts: stats.conflicts,
            recent_conflicts: self.progress.conflicts(),
            readings: Some(committed.reading_ids()),
            corrections: Some(task.corrections),
            disk_free_bytes: stats.disk_free_bytes,
            horizon: committed.horizon(),
            runs: stats.runs,
            not_restored: doubt == Some(LossEvidence::NotRestored),
            doubt: doubt.map(|why| why.as_str().to_owned()).or(first_doubt),
            doubt_ms_ago: doubted_at.map(ms_since),
            problem: self.progress.problem(),
            disconnected: connection.disconnected,
            starting: connection.starting,
            catch_up: self.progress.catch_up().filter(|_| catches_up),
            last_catch_up,
            last_catch_up_ms_ago: caught_up_at.map(ms_since),
            certificate_expires_ms: None,
            last_backup_ms: None,
            needs_keys: false,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let answer = if running {
            Ok(status)
        } else {
            Err(QueryError::Unreachable("the counter has stopped".into()))
        };
        std::future::ready(answer).boxed()
    }

    fn erasure(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        self.reply(request).map(Ok).boxed()
    }

    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>> {
        std::future::ready(Ok(self.reader.growth(GROWTH_TENANTS))).boxed()
    }
}
