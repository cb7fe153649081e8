//! The coordinator: admits items, groups them into batches, appends the batches to the log, and
//! answers reads.
//!
//! Invariant: an item is acknowledged only after the append of its batch returned `Ok`. If the
//! outcome is unknown, the error says so, and the client can safely retry.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests start what they test")
)]

mod admission;
mod barriers;
mod batcher;
mod growth;
mod lag;
mod losses;
mod member;
mod members;
mod meters;
mod neighbours;
mod partitions;
mod queue_placement;
mod read;
mod repair;
mod shutdown;
mod write;

#[cfg(test)]
mod tests;

pub use admission::{AdmissionLimits, LogState};
use losses::Planned;
pub use losses::{Aftermath, StillIncomplete};
pub use members::{CounterInfo, Moving, ReportedState};
pub use neighbours::{Neighbour, NeighbourRole, SILENCE_MAX};
pub use partitions::{Divide, PartitionedCoordinator};
pub use queue_placement::QueuePlacement;
pub use read::{Combine, Consistency, Read, ReadError, ReadOptions, Selection};
pub use repair::{AcceptLossError, MaintainOptions};
pub use shutdown::Fatal;
pub use write::{Receipt, WriteError};

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use self::admission::Admission;
use self::barriers::Barriers;
use self::batcher::Batcher;
use self::members::Members;
use self::meters::Meters;
use self::neighbours::Neighbours;
use self::read::{ListingTime, PreferredCounter, SessionRequirement};
use self::shutdown::Shutdown;
use headcount_log::Log;
use headcount_model::{BarrierEpochs, BatchId, Epoch, Partitioning};
use headcount_runtime::supervisor::{Supervisor, UnaskedEnd};

/// Limits of a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoordinatorOptions {
    /// Encoded size of a batch, in bytes. A batch takes no further post that would exceed it.
    pub batch_bytes_max: usize,
    /// Limits on admitted posts that are not durable yet.
    pub admission: AdmissionLimits,
    /// Timeout for a post to become durable, in total; at most
    /// [`ACCEPT_TIMEOUT_MAX`](Self::ACCEPT_TIMEOUT_MAX).
    pub accept_timeout: Duration,
    /// Maximum number of concurrent strong reads. Each one waits for a barrier and queries every
    /// counter.
    pub strong_reads_max: usize,
    /// Maximum number of epochs of the read floor that a query carries. A longer floor is compared
    /// with the position of a counter by the coordinator.
    pub floor_sent_epochs_max: usize,
}

impl CoordinatorOptions {
    /// A value of `floor_sent_epochs_max` with which such a query has 300 kilobytes.
    pub const FLOOR_SENT_EPOCHS_MAX: usize = 4_096;

    /// Maximum of `accept_timeout`. A coordinator that was silent may acknowledge a post late, and
    /// that post must not have been accepted as lost in the meantime. A loss acceptance presumes a
    /// coordinator gone after [`SILENCE_MAX`] of silence, which is twice this time.
    pub const ACCEPT_TIMEOUT_MAX: Duration = Duration::from_secs(SILENCE_MAX.as_secs() / 2);
}

/// Barriers that may wait in addition to those of strong reads: for the startup read, maintenance
/// and loss plans.
const OTHER_BARRIERS_MAX: usize = 16;

/// Time in which a coordinator of a healthy cluster hears of its counters, which announce
/// themselves each second, and makes its startup read. Meanwhile reads wait for that.
const STARTUP: Duration = Duration::from_secs(3);

/// Handle of a coordinator; cheap to clone. Its batchers end when the last handle is dropped.
#[derive(Clone)]
pub struct Coordinator {
    inner: Arc<Inner>,
}

struct Inner {
    epoch: Epoch,
    partitioning: Partitioning,
    options: CoordinatorOptions,
    admission: Arc<Mutex<Admission>>,
    batchers: Vec<Batcher>,
    /// Whether the log reports which items were new.
    tells_new: bool,
    /// Barriers have epochs of their own. Positions do not record barriers, so in the epoch of the
    /// batches their sequences would look like holes.
    barriers: Vec<Barriers>,
    members: Members,
    neighbours: Mutex<Neighbours>,
    preferred: PreferredCounter,
    listing_time: ListingTime,
    session: SessionRequirement,
    /// When [`STARTUP`] is over.
    startup_ends_at: Instant,
    /// Tells that the startup read has succeeded.
    started: Notify,
    strong_reads: Semaphore,
    /// The last loss plan.
    planned: Mutex<Planned>,
    shutdown: Arc<Shutdown>,
    supervisor: Supervisor,
    meters: Meters,
}

impl Coordinator {
    /// Creates a coordinator for a new incarnation over a log. Its batches use `epoch`; each
    /// barrier uses one of `barrier_epochs`. Majorities are taken over the counters in `named` and
    /// those [added later](Self::set_member). Reads are not exact until [`start`](Self::start)
    /// succeeds. Must be called on a Tokio runtime; `supervisor` watches the batchers.
    pub fn new(
        epoch: Epoch,
        barrier_epochs: BarrierEpochs,
        partitioning: Partitioning,
        log: &impl Log,
        named: Vec<String>,
        options: CoordinatorOptions,
        supervisor: &Supervisor,
    ) -> Self {
        let shutdown = Arc::new(Shutdown::new());
        let batcher = |partition| {
            let first = BatchId {
                partition,
                epoch,
                sequence: 1,
            };
            Batcher::start(
                log.clone(),
                first,
                &options,
                Arc::clone(&shutdown),
                supervisor,
            )
        };
        let barriers_max = options.strong_reads_max.saturating_add(OTHER_BARRIERS_MAX);
        let barriers = |partition| {
            let (epochs, shutdown) = (barrier_epochs.clone(), Arc::clone(&shutdown));
            Barriers::start(
                log.clone(),
                partition,
                epochs,
                barriers_max,
                shutdown,
                supervisor,
            )
        };
        Self {
            inner: Arc::new(Inner {
                epoch,
                partitioning,
                options,
                admission: Arc::new(Mutex::new(Admission::new(options.admission))),
                tells_new: log.tells_new(),
                batchers: partitioning.all().map(batcher).collect(),
                barriers: partitioning.all().map(barriers).collect(),
                members: Members::new(named),
                neighbours: Mutex::default(),
                preferred: PreferredCounter::default(),
                listing_time: ListingTime::default(),
                session: SessionRequirement::new(epoch),
                startup_ends_at: Instant::now() + STARTUP,
                started: Notify::new(),
                strong_reads: Semaphore::new(options.strong_reads_max.min(Semaphore::MAX_PERMITS)),
                planned: Mutex::default(),
                shutdown,
                supervisor: supervisor.clone(),
                meters: Meters::new(),
            }),
        }
    }

    /// The startup read: determines everything that was acknowledged before this incarnation, so
    /// that exact reads include it. Its success also proves that the log and a majority of the
    /// counters work.
    ///
    /// # Errors
    /// If they do not answer within `timeout`. The caller may retry.
    pub async fn start(&self, timeout: Duration) -> Result<(), ReadError> {
        let everything = self
            .everything_acknowledged(Instant::now() + timeout)
            .await?;
        self.inner.session.set_floor(everything);
        self.inner.started.notify_waiters();
        Ok(())
    }

    /// Waits for the startup read, at most until `deadline` or the end of [`STARTUP`]. An eventual
    /// read waits only if there is no counter to ask.
    async fn wait_for_start(&self, consistency: Consistency, deadline: Instant) {
        let (inner, started) = (&self.inner, self.inner.started.notified());
        let has_counter = inner.members.member_set().iter().next().is_some();
        if self.is_started() || consistency == Consistency::Eventual && has_counter {
            return;
        }
        // After that, the read answers with what there is.
        let _ = tokio::time::timeout_at(deadline.min(inner.startup_ends_at), started).await;
    }

    /// Whether the startup read has succeeded.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.inner.session.floor().is_some()
    }

    /// Whether posts are admitted.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.admission()
            .is_ok_and(|admission| admission.lock().is_open)
    }

    /// Whether shutdown of this process was requested. Posts are admitted until
    /// [`close`](Self::close).
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.inner.supervisor.is_leaving()
    }

    /// The unexpected end of a task of this process, if there was one. The process then shuts down.
    #[must_use]
    pub fn unasked_end(&self) -> Option<UnaskedEnd> {
        self.inner.supervisor.unasked()
    }

    /// Sets the state of the log. Posts are rejected while the log is blocked or a counter is too
    /// far behind.
    pub fn set_log_state(&self, state: LogState) {
        self.inner.admission.lock().log = state;
    }

    /// The state of the log.
    #[must_use]
    pub fn log_state(&self) -> LogState {
        self.inner.admission.lock().log.clone()
    }

    /// Resolves with the reason once this coordinator must stop; the process must then exit. From
    /// then on the coordinator acknowledges nothing.
    pub async fn fatal(&self) -> Fatal {
        self.inner.shutdown.fatal().await
    }

    /// Stops admission; admitted posts continue. Also ends the background tasks.
    pub fn close(&self) {
        self.inner.admission.lock().is_open = false;
        self.inner.shutdown.close();
    }

    /// The admission of posts, unless this coordinator must stop.
    fn admission(&self) -> Result<&Arc<Mutex<Admission>>, WriteError> {
        match self.inner.shutdown.is_fatal() {
            true => Err(WriteError::Closed),
            false => Ok(&self.inner.admission),
        }
    }

    /// The number of admitted posts that are not durable yet, and the memory of their items in
    /// bytes.
    fn waiting(&self) -> (usize, usize) {
        let admission = self.inner.admission.lock();
        (admission.posts, admission.bytes)
    }

    /// Appends a barrier to every partition and returns their batch ids.
    async fn append_barriers(&self) -> Result<Vec<BatchId>, WriteError> {
        let appended = self.inner.barriers.iter().map(Barriers::append);
        futures_util::future::try_join_all(appended).await
    }
}
