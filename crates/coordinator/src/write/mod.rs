//! The write path: admits a post, passes it to its partition's batcher, and acknowledges it.
//!
//! Invariant: a post is acknowledged only after the append of its batch returned `Ok`. An error
//! distinguishes a rejection from an unknown outcome.

pub(crate) mod admission;
pub(crate) mod audibility;
pub(crate) mod barriers;
pub(crate) mod batcher;
mod fair_queue;

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::{Instant, sleep_until};

use crate::CoordinatorOptions;
use crate::shutdown::Shutdown;
use admission::{Admission, Submitter, Ticket, waiting_bytes};
use audibility::Audibility;
pub(crate) use barriers::Barrier;
use barriers::Barriers;
use batcher::{Batcher, Durable, Payload};
use headcount_log::{Log, Recipients};
use headcount_model::{GroupedItems, MissedReading, Partition};
use headcount_replication::{BarrierEpochs, BatchId, Epoch, Sequence, Token, TokenEntries};
use headcount_runtime::supervisor::Supervisor;
use headcount_telemetry as telemetry;

/// Why a write is not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WriteError {
    /// Rejected: the limit of waiting posts is reached.
    #[error("too many posts are waiting to become durable")]
    Overloaded,
    /// Rejected: the process is shutting down.
    #[error("this node is shutting down")]
    Closed,
    /// Rejected: the log accepts no appends at the moment.
    #[error("the broker accepts no messages: it is short of memory or disk, and has an alarm")]
    LogBlocked,
    /// Rejected: the named counter is too far behind.
    #[error("the counter {0} is too far behind")]
    CountersLag(String),
    /// Rejected: the coordinator at this URL would take an estimate for an ordinary reading.
    #[error("the coordinator at {0} runs release 0.11, which does not know reservations")]
    OlderCoordinator(String),
    /// Rejected: the disk is full.
    #[error("the disk is full")]
    DiskFull,
    /// The batch exceeds the log's size limit, given in bytes, and cannot be split.
    #[error("the broker accepts messages of at most {0} bytes")]
    TooLarge(usize),
    /// Some partitions rejected their items, or a later part of a large post was rejected. The
    /// other items may count.
    #[error("some of the items were rejected")]
    PartlyRejected,
    /// Unknown outcome: the post did not become durable in time, but still may.
    #[error("the items did not become durable in time")]
    TimedOut,
    /// Unknown outcome: the log ended during the append.
    #[error("the log ended before it confirmed the items")]
    LogEnded,
}

impl WriteError {
    /// Whether nothing was accepted. Otherwise the items may count.
    pub fn is_rejection(&self) -> bool {
        match self {
            Self::Overloaded
            | Self::Closed
            | Self::LogBlocked
            | Self::CountersLag(_)
            | Self::OlderCoordinator(_)
            | Self::DiskFull => true,
            Self::TooLarge(_) | Self::PartlyRejected | Self::TimedOut | Self::LogEnded => false,
        }
    }

    /// One error for each value of the metric's `reason` label.
    const KINDS: [Self; 10] = [
        Self::Overloaded,
        Self::Closed,
        Self::LogBlocked,
        Self::CountersLag(String::new()),
        Self::OlderCoordinator(String::new()),
        Self::DiskFull,
        Self::TooLarge(0),
        Self::PartlyRejected,
        Self::TimedOut,
        Self::LogEnded,
    ];

    /// Initializes the rejection metric to 0 for each reason, so that its first increase is
    /// visible.
    fn init_metric() {
        for error in Self::KINDS {
            let rejected = metrics::counter!(telemetry::POSTS_REJECTED, "reason" => error.reason());
            rejected.increment(0);
        }
    }

    /// The `reason` label in the metric of unacknowledged posts.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Overloaded => "overloaded",
            Self::Closed => "closed",
            Self::LogBlocked => "log_blocked",
            Self::CountersLag(_) => "counters_lag",
            Self::OlderCoordinator(_) => "older_counter",
            Self::DiskFull => "disk_full",
            Self::TooLarge(_) => "too_large",
            Self::PartlyRejected => "partly_rejected",
            Self::TimedOut => "timed_out",
            Self::LogEnded => "log_ended",
        }
    }
}

/// The answer to an acknowledged post.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteReceipt {
    /// What a read must cover to include the items of this post.
    pub token: Token,
    /// The number of its items that were counted for the first time, if the log reports it. If
    /// several concurrent posts contain the same new item, only one of them counts it.
    pub new: Option<u64>,
    /// The post's readings that may not count as sent. Meaningful only if `new` is `Some`.
    pub misses: Vec<MissedReading>,
}

/// The appending half of a coordinator.
pub(crate) struct Writer {
    pub epoch: Epoch,
    pub options: CoordinatorOptions,
    pub admission: Arc<Mutex<Admission>>,
    pub batcher: Batcher,
    pub shutdown: Arc<Shutdown>,
    /// Set only if other coordinators can append to the log.
    pub audibility: OnceLock<Mutex<Audibility>>,
    /// Counts acknowledged items.
    accepted: metrics::Counter,
    /// Whether the log reports which items were new.
    pub tells_new: bool,
    /// Barriers have epochs of their own. Positions do not record barriers, so in the epoch of the
    /// batches their sequences would look like holes.
    barriers: Barriers,
}

impl Writer {
    pub(crate) fn start(
        epoch: Epoch,
        barrier_epochs: BarrierEpochs,
        log: &impl Log,
        options: CoordinatorOptions,
        supervisor: &Supervisor,
    ) -> Self {
        WriteError::init_metric();
        let shutdown = Arc::new(Shutdown::new());
        let first = BatchId { epoch, sequence: 1 };
        let batcher = Batcher::start(
            log.clone(),
            first,
            &options,
            Arc::clone(&shutdown),
            supervisor,
        );
        let barriers_max = options.strong_reads_max.saturating_add(OTHER_BARRIERS_MAX);
        let barriers = Barriers::start(
            log.clone(),
            barrier_epochs,
            barriers_max,
            Arc::clone(&shutdown),
            supervisor,
        );
        Self {
            epoch,
            options,
            admission: Arc::new(Mutex::new(Admission::new(options.admission))),
            tells_new: log.tells_new(),
            batcher,
            barriers,
            shutdown,
            audibility: OnceLock::new(),
            accepted: metrics::counter!(telemetry::ITEMS_ACCEPTED),
        }
    }

    /// The admission of posts, unless this coordinator must stop.
    pub(crate) fn admission(&self) -> Result<&Arc<Mutex<Admission>>, WriteError> {
        if self.shutdown.is_fatal() {
            Err(WriteError::Closed)
        } else {
            Ok(&self.admission)
        }
    }

    /// The number of admitted posts that are not durable yet, and the memory of their items in
    /// bytes.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        let admission = self.admission.lock();
        (admission.posts, admission.bytes)
    }

    /// Until when a batch that is durable now must wait for its acknowledgement, if at all.
    pub(crate) fn acknowledgement_delayed_until(&self) -> Option<Instant> {
        let audibility = self.audibility.get()?;
        let now = Instant::now();
        Some(audibility.lock().acknowledges_at(now)).filter(|at| *at > now)
    }

    /// Makes `payload` durable, and waits until it may be acknowledged. Later batches are appended
    /// meanwhile, so their waits overlap.
    pub(crate) async fn append(
        &self,
        payload: Payload,
        ticket: Option<Arc<Ticket>>,
    ) -> Result<Durable, WriteError> {
        let durable = self.batcher.enqueue(payload, ticket).await?;
        if let Some(at) = self.acknowledgement_delayed_until() {
            // Boxed, so that this rare path does not enlarge the future.
            Box::pin(sleep_until(at)).await;
            if self.shutdown.is_fatal() {
                // If there is a clone, counters may have applied the clone's batch instead.
                return Err(WriteError::LogEnded);
            }
        }
        Ok(durable)
    }

    /// Begins to append a barrier.
    pub(crate) async fn begin_barrier(
        &self,
        recipients: Recipients,
    ) -> Result<Barrier, WriteError> {
        self.barriers.begin(recipients).await
    }

    /// Appends a barrier for every counter, and returns its id.
    pub(crate) async fn append_barrier(&self) -> Result<BatchId, WriteError> {
        self.begin_barrier(Recipients::All).await?.durable().await
    }

    pub(crate) async fn write(
        &self,
        submitter: Submitter,
        items: GroupedItems,
        timeout: Duration,
    ) -> Result<WriteReceipt, WriteError> {
        if items.is_empty() {
            return Ok(WriteReceipt {
                token: self.token(None),
                new: self.tells_new.then_some(0),
                misses: Vec::new(),
            });
        }
        let admitted = self.admit(submitter, waiting_bytes(&items));
        self.write_admitted(items, admitted, timeout).await
    }

    /// Admits or rejects items that hold `bytes` while they wait.
    pub(super) fn admit(&self, submitter: Submitter, bytes: usize) -> Result<Ticket, WriteError> {
        self.admission()
            .and_then(|to| Ticket::new(to, submitter, bytes))
    }

    /// Makes admitted items durable, and records the outcome in the metrics.
    pub(super) async fn write_admitted(
        &self,
        items: GroupedItems,
        admitted: Result<Ticket, WriteError>,
        timeout: Duration,
    ) -> Result<WriteReceipt, WriteError> {
        let count = items.len();
        let written = match admitted {
            Ok(ticket) => {
                // Pinned here because moving the future into the timeout would copy it twice.
                let durable = pin!(self.append(Payload::Items(items), Some(Arc::new(ticket))));
                let durable = tokio::time::timeout(timeout, durable).await;
                durable.unwrap_or(Err(WriteError::TimedOut))
            }
            Err(error) => Err(error),
        };
        let Durable {
            sequence,
            new,
            misses,
        } = written.inspect_err(|error| {
            metrics::counter!(telemetry::POSTS_REJECTED, "reason" => error.reason()).increment(1);
        })?;
        self.accepted.increment(count as u64);
        tracing::debug!(epoch = %self.epoch, sequence, "post acknowledged");
        Ok(WriteReceipt {
            token: self.token(Some(sequence)),
            new,
            misses,
        })
    }

    /// The token for a batch, if there is one. It names partition 0, until the router fills in the
    /// number.
    pub(crate) fn token(&self, sequence: Option<Sequence>) -> Token {
        let mut sequences = TokenEntries::new();
        if let Some(sequence) = sequence {
            sequences.push((Partition(0), sequence));
        }
        Token {
            epoch: self.epoch,
            sequences,
        }
    }
}

/// Barrier requests that may wait besides strong reads: for the startup read, maintenance and loss
/// plans.
const OTHER_BARRIERS_MAX: usize = 16;
