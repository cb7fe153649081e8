//! One counter that a coordinator can query, and what its answers have shown.
//!
//! Invariant: a counter is presumed to hold the floor only in the incarnation in which one of its
//! own answers covered it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::condition::Condition;
use super::floor::{Floor, FloorDifference};
use headcount_replication::Requirement;
use headcount_rpc::{Coverage, QueryError, Replica, Revision, Status};

/// Timeout for the status of a counter.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for the status of a counter, which may just have hung. Health checks
/// time out after a second or less.
const STATUS_WAIT: Duration = Duration::from_millis(250);
/// Replaces `STATUS_WAIT` for a counter that failed the last maintenance poll.
const SILENT_STATUS_WAIT: Duration = Duration::from_millis(40);
/// A counter that leaves a barrier unanswered for this long gets no more until it answers again.
/// Maintenance notices a dead counter only after seconds, in which reads can send thousands.
pub(crate) const BARRIER_ANSWER_WAIT: Duration = Duration::from_millis(100);
/// How long the first start of a counter normally takes.
const FIRST_START_MAX: Duration = Duration::from_secs(6);

/// Evidence, from one of its answers, that a counter's current incarnation covers the floor.
#[derive(Clone)]
pub(crate) struct KnownIncarnation {
    /// The `Floor::number` of the floor that was covered.
    pub floor: u64,
    /// The state that the answer described. Later answers name only the epochs that changed since.
    pub revision: Revision,
    /// What the counter held beyond the floor then.
    pub beyond_floor: Arc<Requirement>,
}

/// Why a counter's status is missing.
#[derive(Clone)]
pub(crate) enum NoStatus {
    /// The status did not arrive in time.
    Late,
    Failed(QueryError),
}

impl From<NoStatus> for QueryError {
    fn from(why: NoStatus) -> Self {
        match why {
            NoStatus::Late => Self::Unreachable("it does not answer in time".into()),
            NoStatus::Failed(error) => error,
        }
    }
}

/// A counter that can be queried.
pub(crate) struct Member {
    pub name: String,
    pub replica: Arc<dyn Replica>,
    known: Mutex<Option<KnownIncarnation>>,
    /// The last comparison of the counter's position with a floor. Locked while the position is
    /// fetched, so that concurrent reads fetch it once.
    pub comparison: tokio::sync::Mutex<Option<(Weak<Floor>, FloorDifference)>>,
    discovered_at: Instant,
    condition: Mutex<Condition>,
    /// When the counter was sent the first barrier since its last report or status.
    unanswered_barrier_at: Mutex<Option<Instant>>,
    /// The error of the last maintenance poll; `None` if the poll succeeded.
    silence: Mutex<Option<NoStatus>>,
    /// When the last status arrived, or else when the counter was discovered.
    answered_at: Mutex<Instant>,
    /// The digest of erased tenants in the counter's last answer. Reset to 0 after an attempt to
    /// fetch the tenants.
    pub erased_digest: AtomicU64,
}

impl Member {
    pub(crate) fn new(name: String, replica: Arc<dyn Replica>) -> Self {
        Self {
            name,
            replica,
            known: Mutex::new(None),
            comparison: tokio::sync::Mutex::default(),
            discovered_at: Instant::now(),
            condition: Mutex::new(Condition::Starting),
            unanswered_barrier_at: Mutex::default(),
            silence: Mutex::default(),
            answered_at: Mutex::new(Instant::now()),
            erased_digest: AtomicU64::new(0),
        }
    }

    /// The incarnation in which the counter covered the floor. Within an incarnation a position
    /// only grows, so the counter continues to cover the floor.
    pub(crate) fn known(&self) -> Option<KnownIncarnation> {
        self.known.lock().clone()
    }

    /// Records an answer if it covers `floor`. `coverage` must name what the counter holds beyond
    /// the floor.
    pub(crate) fn note(&self, coverage: &Coverage, floor: &Floor) {
        if coverage.has_batches {
            *self.known.lock() = Some(KnownIncarnation {
                floor: floor.number,
                revision: coverage.revision(),
                beyond_floor: Arc::new(coverage.covered.clone()),
            });
        }
    }

    /// Records an answer's digest of erased tenants.
    #[inline]
    pub(crate) fn note_erased(&self, coverage: &Coverage) {
        // Every read gets here, so avoid writing to shared memory unless the digest changed.
        let digest = coverage.taken_back.digest;
        if self.erased_digest.load(Ordering::Relaxed) != digest {
            self.erased_digest.store(digest, Ordering::Relaxed);
        }
    }

    /// Queries the counter's status. May return a cached error, but never a cached status: the
    /// counter may have lost its disk since.
    pub(crate) async fn status(&self) -> Result<Status, NoStatus> {
        let silence = self.silence.lock().clone();
        match silence {
            Some(error) => self.status_within(SILENT_STATUS_WAIT, error).await,
            None => self.status_within(STATUS_WAIT, NoStatus::Late).await,
        }
    }

    /// Polls the counter's status for maintenance. Logs when the counter stops or resumes
    /// answering.
    pub(crate) async fn status_for_maintenance(&self) -> Result<Status, NoStatus> {
        let status = self.status_within(STATUS_TIMEOUT, NoStatus::Late).await;
        let silence = status.as_ref().err().cloned();
        let was_silent = std::mem::replace(&mut *self.silence.lock(), silence.clone()).is_some();
        let counter = &self.name;
        match silence {
            Some(error) if !was_silent => {
                let error = QueryError::from(error);
                tracing::warn!(counter, %error, "counter does not answer");
            }
            None if was_silent => tracing::info!(counter, "counter answers again"),
            _ => {}
        }
        status
    }

    /// Queries the counter's status; returns `error` on timeout.
    async fn status_within(&self, timeout: Duration, error: NoStatus) -> Result<Status, NoStatus> {
        let status = tokio::time::timeout(timeout, self.ask_status());
        status.await.map_err(|_| error)?.map_err(NoStatus::Failed)
    }

    /// Queries the counter's status without a timeout, and records its condition.
    pub(crate) async fn ask_status(&self) -> Result<Status, QueryError> {
        let status = self.replica.status().await?;
        *self.answered_at.lock() = Instant::now();
        *self.condition.lock() = Condition::of(&status);
        self.note_barrier_answered();
        Ok(status)
    }

    pub(crate) fn condition(&self) -> Condition {
        *self.condition.lock()
    }

    /// Whether the counter answers, and has had the time to begin consuming.
    pub(crate) fn has_had_time_to_start(&self) -> bool {
        match self.condition() {
            Condition::Silent => false,
            Condition::Starting => self.discovered_at.elapsed() > FIRST_START_MAX,
            _ => true,
        }
    }

    pub(crate) fn note_silent(&self) {
        *self.condition.lock() = Condition::Silent;
    }

    /// Whether a barrier for this counter would soon leave its queue again.
    pub(crate) fn takes_barriers(&self) -> bool {
        let is_overdue = |sent_at: Instant| sent_at.elapsed() > BARRIER_ANSWER_WAIT;
        self.condition().passes_barriers()
            && !self.unanswered_barrier_at.lock().is_some_and(is_overdue)
    }

    pub(crate) fn note_barrier_sent(&self) {
        self.unanswered_barrier_at
            .lock()
            .get_or_insert_with(Instant::now);
    }

    pub(crate) fn note_barrier_answered(&self) {
        *self.unanswered_barrier_at.lock() = None;
    }

    /// The time since the counter's last status, or since its discovery.
    pub(crate) fn unanswered_for(&self) -> Duration {
        self.answered_at.lock().elapsed()
    }

    /// Whether the counter has halted, and so falls behind for the rest of its incarnation.
    pub(crate) fn is_halted(&self) -> bool {
        self.condition() == Condition::Halted
    }

    /// Forgets that the counter covered the floor at `revision`, after an answer that does not
    /// continue that revision. A new incarnation may hold less.
    pub(crate) fn forget(&self, revision: Revision) {
        self.known
            .lock()
            .take_if(|known| known.revision == revision);
    }
}
