//! The coordinator: admits items, groups them into batches, appends the batches to the log, and
//! answers reads.
//!
//! Invariant: an item is acknowledged only after the append of its batch returned `Ok`. If the
//! outcome is unknown, the error says so, and the client can safely retry.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests start what they test")
)]

mod membership;
mod pacing;
mod partitions;
pub mod plan;
mod read;
mod repair;
mod shutdown;
pub mod spend;
#[cfg(test)]
mod tests;
mod write;

use std::sync::Arc;
use std::time::Duration;
pub use write::admission::{AdmissionLimits, LogOutage, LogState, Sender};

use parking_lot::Mutex;
use tokio::time::Instant;

use headcount_log::Log;
use headcount_model::{GroupedItems, Growth};
use headcount_replication::{BarrierEpochs, Epoch, Sequence};
use headcount_rpc::{ListedQuery, Replica};
use headcount_runtime::supervisor::{Supervisor, Task, UnaskedEnd};
use membership::members::Members;
use read::Reader;
use repair::losses::Planned;
use write::Writer;
use write::admission::Submitter;

pub use membership::members::{CounterInfo, Moving, ReportedState};
pub use membership::neighbours::{Neighbour, SILENCE_MAX};
pub use membership::queue_placement::QueuePlacement;
pub use partitions::{CounterPurge, EraseError, PartitionedCoordinator};
pub use read::shares::PermitLane;
pub use read::{Consistency, Hearing, Read, ReadDoubt, ReadError, ReadOptions};
pub use repair::losses::{Aftermath, StillIncomplete};
pub use repair::sentinels::Sentinels;
pub use repair::{AcceptLossError, MaintainOptions};
pub use shutdown::Fatal;
pub use write::{WriteError, WriteReceipt};

/// Limits of a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoordinatorOptions {
    /// Maximum encoded size of a batch, in bytes. Only the first post of a batch may exceed it.
    /// A larger post of many items is cut into parts of about this size.
    pub batch_bytes_max: usize,
    /// Limits on admitted posts that are not durable yet.
    pub admission: AdmissionLimits,
    /// Timeout for a post, or each part of a large one, to become durable; at most
    /// [`ACCEPT_TIMEOUT_MAX`](Self::ACCEPT_TIMEOUT_MAX).
    pub accept_timeout: Duration,
    /// Maximum number of concurrent strong reads. Each one waits for a barrier and queries every
    /// counter.
    pub strong_reads_max: usize,
    /// Maximum number of read-floor epochs sent with a query. If the floor is longer, the
    /// coordinator compares it with the counter's position locally instead.
    pub floor_sent_epochs_max: usize,
}

impl CoordinatorOptions {
    /// A value of `floor_sent_epochs_max` that limits a query to about 300 kilobytes.
    pub const FLOOR_SENT_EPOCHS_MAX: usize = 4_096;

    /// Maximum of `accept_timeout`. A coordinator that was silent may acknowledge a post late, and
    /// that post must not have been accepted as lost in the meantime. A loss acceptance presumes a
    /// coordinator gone after [`SILENCE_MAX`] of silence, which is twice this time.
    pub const ACCEPT_TIMEOUT_MAX: Duration = Duration::from_secs(SILENCE_MAX.as_secs() / 2);
}

/// Handle of a coordinator; cheap to clone. Its batchers end when the last handle is dropped.
#[derive(Clone)]
pub struct Coordinator {
    inner: Arc<Inner>,
}

struct Inner {
    writer: Arc<Writer>,
    members: Arc<Members>,
    reader: Arc<Reader>,
    /// The last loss plan.
    planned: Mutex<Planned>,
    supervisor: Supervisor,
}

impl Coordinator {
    /// Creates a coordinator for a new incarnation over a log. Its batches use `epoch`; each
    /// barrier uses one of `barrier_epochs`. Majorities are taken over the counters in `named` and
    /// those [added later](Self::set_member). Reads are not exact until [`start`](Self::start)
    /// succeeds. Must be called on a Tokio runtime; `supervisor` watches the batchers.
    pub fn new(
        epoch: Epoch,
        barrier_epochs: BarrierEpochs,
        log: &impl Log,
        named: Vec<String>,
        options: CoordinatorOptions,
        supervisor: &Supervisor,
    ) -> Self {
        let writer = Writer::start(epoch, barrier_epochs, log, options, supervisor);
        let writer = Arc::new(writer);
        let members = Arc::new(Members::new(named));
        Self {
            inner: Arc::new(Inner {
                reader: Arc::new(Reader::new(Arc::clone(&writer), Arc::clone(&members))),
                writer,
                members,
                planned: Mutex::default(),
                supervisor: supervisor.clone(),
            }),
        }
    }

    /// Why default reads are not exact at the moment, as far as this coordinator knows.
    pub fn doubt(&self) -> Option<ReadDoubt> {
        self.inner.reader.doubt()
    }

    /// Whether posts wait because other coordinators may not have heard of this one.
    pub fn delays_posts(&self) -> bool {
        self.inner.writer.acknowledgement_delayed_until().is_some()
    }

    /// Whether posts are admitted.
    pub fn is_open(&self) -> bool {
        self.inner
            .writer
            .admission()
            .is_ok_and(|admission| admission.lock().is_open)
    }

    /// Whether shutdown of this process was requested. Posts are admitted until
    /// [`close`](Self::close).
    pub fn is_leaving(&self) -> bool {
        self.inner.supervisor.is_leaving()
    }

    /// The unexpected end of a task of this process, if there was one. The process then shuts down.
    pub fn unasked_end(&self) -> Option<UnaskedEnd> {
        self.inner.supervisor.unasked()
    }

    /// Sets the state of the log. Posts are rejected while the log is blocked or a counter is too
    /// far behind.
    pub fn set_log_state(&self, state: LogState) {
        self.inner.writer.admission.lock().log = state;
    }

    /// The state of the log.
    pub fn log_state(&self) -> LogState {
        self.inner.writer.admission.lock().log.clone()
    }

    /// Resolves with the reason once this coordinator must stop; the process must then exit. From
    /// then on the coordinator acknowledges nothing.
    pub async fn fatal(&self) -> Fatal {
        self.inner.writer.shutdown.fatal().await
    }

    /// Stops admission; admitted posts continue. Also ends the background tasks.
    pub fn close(&self) {
        self.inner.writer.admission.lock().is_open = false;
        self.inner.writer.shutdown.close();
    }

    /// Adds a counter, or replaces its `replica` handle after its address or incarnation changed.
    /// If `configured` is set, `name` is also added to the configured names.
    pub fn set_member(&self, name: &str, replica: Arc<dyn Replica>, configured: bool) {
        self.inner.members.set_member(name, replica, configured);
    }

    /// Replaces the configured names, while a partition moves. Every batch that is acknowledged
    /// from now on must have a copy for each of `names`.
    pub fn set_configured(&self, names: &[String]) {
        self.inner.members.set_configured(names);
    }

    /// Stops querying a counter. Call this only for a counter that was removed from the cluster,
    /// never for one that is merely silent. A configured name stays configured.
    pub fn remove_member(&self, name: &str) {
        self.inner.members.remove_member(name);
    }

    /// Records what is known about a counter without querying it. This is for observation only and
    /// never affects an answer.
    pub fn note_reported_state(&self, name: &str, note: impl FnOnce(&mut ReportedState)) {
        self.inner.members.note_reported_state(name, note);
    }

    /// The current view of every known counter, by name.
    pub async fn counters(&self) -> Vec<CounterInfo> {
        self.inner.members.counters().await
    }

    /// The counters without a URL: the in-process counter, and counters not seen yet. Makes no
    /// request to another node.
    pub async fn local_counters(&self) -> Vec<CounterInfo> {
        self.inner.members.local_counters().await
    }

    /// Queries all counters concurrently, and returns as soon as one satisfies `wanted`.
    ///
    /// # Errors
    /// The state of every counter, if none satisfies `wanted`.
    pub async fn find_counter(
        &self,
        wanted: impl Fn(&CounterInfo) -> bool,
    ) -> Result<(), Vec<CounterInfo>> {
        self.inner.members.find_counter(wanted).await
    }

    /// Records which former counters still receive batches: their queues grow even if the counters
    /// are dead. This is for observation only.
    pub fn note_leaving(&self, names: Vec<String>) {
        *self.inner.members.leaving.lock() = names;
    }

    /// Sets which former counters may still have a queue. A strong read needs a counter that held
    /// the partition before the former counters began to leave.
    pub fn set_former(&self, names: Vec<String>) {
        *self.inner.members.former.lock() = names;
    }

    /// Records which counters are to be configured next. This is for observation only.
    pub fn note_planned(&self, names: Vec<String>) {
        *self.inner.members.planned.lock() = names;
    }

    /// The names of all known counters, in order.
    pub fn counter_names(&self) -> Vec<String> {
        let member_set = self.inner.members.member_set();
        member_set.names().into_iter().map(str::to_owned).collect()
    }

    /// Returns the fastest-growing tenants, or `None` if no counter answers.
    ///
    /// Uses the counter with the median number of new items, because a lagging counter reports too
    /// few, and a counter that is catching up reports old items as new.
    pub async fn growth(&self) -> Option<Growth> {
        self.inner.members.growth().await
    }

    /// Stores all nodes that announce themselves, including this one.
    pub fn note_neighbours(&self, nodes: Vec<Neighbour>) {
        let inner = &self.inner;
        inner
            .members
            .neighbours
            .lock()
            .note(inner.writer.epoch, nodes);
    }

    /// Declares that other coordinators can append to the log. A default read then takes a barrier,
    /// unless [announcements](Self::note_hearing) prove that there is no other. Posts wait while
    /// no [echo](Self::note_echo) proves that the others hear this coordinator.
    pub fn share_log(&self) {
        self.inner.writer.audibility.get_or_init(Mutex::default);
        let Inner {
            reader, supervisor, ..
        } = &*self.inner;
        supervisor.spawn(
            Task::ReadRounds,
            reader.rounds.start(Arc::downgrade(reader)),
        );
    }

    /// Notes that an announcement of this coordinator has come back from the broker.
    pub fn note_echo(&self, sent_at: Instant, received_at: Instant) {
        if let Some(audibility) = self.inner.writer.audibility.get() {
            audibility.lock().note_echo(sent_at, received_at);
        }
    }

    /// Stores what the subscription to announcements shows; `None` while it shows nothing.
    pub fn note_hearing(&self, hearing: Option<Hearing>) {
        self.inner.reader.rounds.note_hearing(hearing);
    }

    /// Requires another coordinator's batches up to `sequence`, which it has announced as
    /// confirmed.
    pub fn note_confirmed(&self, epoch: Epoch, sequence: Sequence) {
        self.inner.reader.session.note_confirmed(epoch, sequence);
    }

    /// Makes items durable; from then on each of them is counted, once. Returns `Ok` only if all of
    /// them are durable.
    ///
    /// # Errors
    /// [`WriteError`] distinguishes a rejection, after which none of the items is counted, from an
    /// unknown outcome.
    pub async fn write(&self, items: GroupedItems) -> Result<WriteReceipt, WriteError> {
        let writer = &self.inner.writer;
        writer
            .write(Submitter::Unknown, items, writer.options.accept_timeout)
            .await
    }

    /// Answers a query from a single point in time.
    ///
    /// # Errors
    /// If no counter answers in time, or too many reads are waiting.
    pub async fn read<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Value>, ReadError> {
        self.inner.reader.read(query, options).await
    }

    /// The startup read: determines everything that was acknowledged before this incarnation, so
    /// that exact reads include it. Its success also proves that the log and a majority of the
    /// counters work.
    ///
    /// # Errors
    /// If the log or a majority does not answer within `timeout`. The caller may retry.
    pub async fn start(&self, timeout: Duration) -> Result<(), ReadError> {
        self.inner.reader.start(timeout).await
    }
}
