//! The read path. [`Reader::read`] is the only entry point. It determines what the answer must
//! cover (`requirement.rs`, `rounds.rs`), queries one counter and, if that is not enough, the
//! others (`hedging.rs`, `fanout.rs`), and combines their answers (`combine.rs`). While waiting
//! is known to be futile, it hardly waits (`doubt.rs`).
//!
//! Invariant: an answer is exact only if it covers everything that its consistency requires. Exact
//! answers of one coordinator never go backwards.

pub(crate) mod combine;
mod doubt;
mod fanout;
mod hedging;
mod long_floor;
pub(crate) mod metrics;
mod reports;
mod requirement;
mod rounds;
mod scan;
pub(crate) mod shares;
mod solitude;

use combine::Candidates;
pub use doubt::ReadDoubt;
use hedging::{HedgeBudget, ListingTime, PreferredCounter};
pub(super) use reports::CounterReport;
use requirement::SessionRequirement;
use rounds::BarrierRounds;
pub use solitude::Hearing;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use crate::membership::members::{MemberSet, Members};
use crate::write::Writer;
use headcount_model::{Horizon, Partition};
use headcount_replication::Token;
use headcount_rpc::{ListedQuery, ReadRequirement};
use hedging::HEDGE_DELAY;
use metrics::ReadMetrics;

/// What a read must include.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Everything that any coordinator acknowledged before, and that this coordinator included in
    /// an earlier exact answer. One complete counter is enough, and the answer may be inexact.
    #[default]
    Session,
    /// Like `Session`, for a caller that has just passed a barrier itself, as a turn of spends has.
    CaughtUp,
    /// Like `Session`, but a majority of the counters must confirm it, or the read fails.
    Strong,
    /// Whatever the counters have now, without waiting.
    Eventual,
}

impl Consistency {
    /// The name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Session | Self::CaughtUp => "session",
            Self::Strong => "strong",
            Self::Eventual => "eventual",
        }
    }
}

/// Options of a read.
#[derive(Debug, Clone)]
pub struct ReadOptions {
    /// What the answer must include.
    pub consistency: Consistency,
    /// Tokens of posts. The answer must also include the items of those posts.
    pub after: Vec<Token>,
    /// How long to wait for an answer that meets these requirements.
    pub timeout: Duration,
    /// Whether to use the whole timeout even while there is a [`ReadDoubt`]. A strong read always
    /// does.
    pub waits_in_doubt: bool,
    /// Once the caller may have left: how long each further step of a plan may still wait.
    pub patience: Option<watch::Receiver<Option<Duration>>>,
}

impl ReadOptions {
    /// The options of a read without tokens.
    pub const fn new(consistency: Consistency, timeout: Duration) -> Self {
        Self {
            consistency,
            after: Vec::new(),
            timeout,
            waits_in_doubt: true,
            patience: None,
        }
    }

    /// Resolves when a step that begins now has used up the caller's patience, if that has a limit.
    pub(crate) async fn patience_ends(&self) {
        let limit = async {
            let mut patience = self.patience.clone()?;
            *patience.wait_for(Option::is_some).await.ok()?
        };
        match limit.await {
            Some(limit) => tokio::time::sleep(limit).await,
            None => std::future::pending().await,
        }
    }
}

/// An answer, and whether it is exact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read<T> {
    /// The answer.
    pub value: T,
    /// Whether the answer includes everything that it must include.
    pub exact: bool,
    /// The partitions that are left out because none of their counters answered in time. Empty if
    /// the answer is exact or there is only one partition.
    pub missing: Vec<Partition>,
}

impl<T> Read<T> {
    /// The same read with a value that is derived from this one.
    pub fn map<U>(self, derive: impl FnOnce(T) -> U) -> Read<U> {
        Read {
            value: derive(self.value),
            exact: self.exact,
            missing: self.missing,
        }
    }
}

/// Why a read has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadError {
    /// No counter answered in time.
    #[error("no counter answered in time")]
    NoCounter,
    /// A strong read did not reach the log, or a majority of the counters, in time.
    #[error("the log or a majority of the counters did not answer in time")]
    NoMajority,
    /// No counter had everything that a strong read must include before the timeout.
    #[error("no counter has everything that was acknowledged, or that the token names")]
    NotCovered,
    /// No counter covers the requirement, and the limit of waiting reads is reached.
    #[error("too many reads are waiting for data that the counters do not have yet")]
    TooManyWaiting,
    /// The limit of concurrent strong reads is reached.
    #[error("too many strong reads are running")]
    TooManyStrong,
    /// The limit of concurrent long scans is reached, or a scan timed out.
    #[error("too many scans of usage are running")]
    TooManyScans,
    /// The read was still queued when its caller's patience ended.
    #[error("the caller has left")]
    Abandoned,
    /// The counters that answered run a release that does not know the query.
    #[error("a counter runs an older release, which does not know this kind of read")]
    OlderCounter,
    /// The period begins before this horizon.
    #[error("the period has expired readings")]
    Expired(Horizon),
}

/// When a read stops to wait.
#[derive(Debug, Clone, Copy)]
struct ReadDeadlines {
    /// For a counter to cover the requirement.
    coverage: Instant,
    /// For the counters' answers, whatever they cover.
    answer: Instant,
}

impl ReadDeadlines {
    const fn at(deadline: Instant) -> Self {
        Self {
            coverage: deadline,
            answer: deadline,
        }
    }
}

/// The reading half of a coordinator.
pub(crate) struct Reader {
    writer: Arc<Writer>,
    members: Arc<Members>,
    pub session: SessionRequirement,
    pub rounds: BarrierRounds,
    pub metrics: ReadMetrics,
    /// Why the last probe was not exact.
    probed: Mutex<Option<ReadDoubt>>,
    preferred: PreferredCounter,
    hedges: HedgeBudget,
    /// Separate, so that one slow tenant does not use up the hedges of all reads.
    late_probes: HedgeBudget,
    listing_time: ListingTime,
    /// When [`STARTUP`] is over.
    startup_ends_at: Instant,
    /// Notified when the startup read succeeds.
    started: Notify,
    strong_reads: Semaphore,
}

impl Reader {
    pub(crate) fn new(writer: Arc<Writer>, members: Arc<Members>) -> Self {
        let strong_reads_max = writer.options.strong_reads_max;
        Self {
            session: SessionRequirement::new(writer.epoch),
            writer,
            members,
            rounds: BarrierRounds::default(),
            metrics: ReadMetrics::new(),
            probed: Mutex::default(),
            preferred: PreferredCounter::default(),
            hedges: HedgeBudget::default(),
            late_probes: HedgeBudget::default(),
            listing_time: ListingTime::default(),
            startup_ends_at: Instant::now() + STARTUP,
            started: Notify::new(),
            strong_reads: Semaphore::new(strong_reads_max.min(Semaphore::MAX_PERMITS)),
        }
    }

    pub(crate) fn is_started(&self) -> bool {
        self.session.floor().is_some()
    }

    pub(crate) async fn start(&self, timeout: Duration) -> Result<(), ReadError> {
        let everything = self
            .everything_acknowledged(Instant::now() + timeout)
            .await?;
        // Once ready, the coordinator must already reject the items of erased tenants.
        self.members.learn_erased().await;
        self.session.set_floor(everything);
        self.started.notify_waiters();
        Ok(())
    }

    /// Waits for the startup read, at most until `deadline`.
    async fn wait_for_start(&self, deadline: Instant) {
        let started = self.started.notified();
        if !self.is_started() {
            // On timeout, the read proceeds with whatever is available.
            let _ = tokio::time::timeout_at(deadline, started).await;
        }
    }

    /// Whether a read waits for the startup read until the end of [`STARTUP`]. An eventual read
    /// does only if there is no counter to ask, and a strong read waits until its own deadline.
    fn waits_early(&self, consistency: Consistency) -> bool {
        match consistency {
            Consistency::Eventual => self.members.member_set().iter().next().is_none(),
            Consistency::Session | Consistency::CaughtUp => true,
            Consistency::Strong => false,
        }
    }

    pub(crate) async fn read<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Value>, ReadError> {
        let now = Instant::now();
        let mut deadline = now + options.timeout;
        let is_early = now < self.startup_ends_at && !self.is_started();
        if is_early && self.waits_early(options.consistency) {
            // Boxed, so that this rare path does not enlarge the future.
            Box::pin(self.wait_for_start(deadline.min(self.startup_ends_at))).await;
        }
        let may_hurry = !options.waits_in_doubt && options.consistency != Consistency::Strong;
        if may_hurry && self.is_waiting_futile() {
            return Box::pin(self.read_in_doubt(query, options, deadline)).await;
        }
        if options.consistency == Consistency::Session && !self.rounds.is_current(now) {
            return Box::pin(self.read_after_round(query, options, deadline)).await;
        }
        let mut requirement = self.requirement(options, deadline).await?;
        if is_early {
            requirement.wait = requirement.wait.min(deadline - Instant::now());
        }
        if options.consistency == Consistency::Strong {
            // The barrier may have used up the timeout, and the counters still need time to answer.
            deadline = deadline.max(Instant::now());
        }
        let members = self.members.member_set();
        let deadlines = ReadDeadlines::at(deadline);
        self.read_covering(query, options, &requirement, &members, deadlines)
            .await
    }

    /// A default read beside other coordinators. Without its round, the answer is not exact.
    async fn read_after_round<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
        deadline: Instant,
    ) -> Result<Read<Q::Value>, ReadError> {
        let read = async || {
            let mut requirement = self.requirement(options, deadline).await?;
            requirement.wait = deadline - Instant::now();
            let members = self.members.member_set();
            let deadlines = ReadDeadlines::at(deadline.max(Instant::now()));
            (self.read_covering(query, options, &requirement, &members, deadlines)).await
        };
        let has_passed = self.rounds.pass(deadline).await;
        let mut answer = read().await?;
        if answer.exact && !has_passed {
            // A counter may have become complete while the query waited.
            if Instant::now() < deadline && self.rounds.pass(deadline).await {
                return read().await;
            }
            answer.exact = false;
        }
        Ok(answer)
    }

    /// Asks for an answer that covers `requirement`, and records what the answer shows.
    async fn read_covering<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
        requirement: &ReadRequirement,
        members: &MemberSet,
        deadlines: ReadDeadlines,
    ) -> Result<Read<Q::Value>, ReadError> {
        let session = &self.session;
        let floor = match options.consistency {
            Consistency::Eventual => None,
            Consistency::Session | Consistency::CaughtUp | Consistency::Strong => session.floor(),
        };
        // A client's token may require anything, so a read with a token says nothing about whether
        // the session's requirement can be met.
        let is_session = floor.is_some() && options.after.is_empty();
        let floor = floor.as_ref();
        let ask = |member| self.ask(member, query, requirement, floor, deadlines.coverage);
        let timed = Q::IS_LISTING.then(|| (&self.listing_time, Instant::now()));
        let left = || deadlines.answer.saturating_duration_since(Instant::now());
        let delay = timed.map_or(HEDGE_DELAY, |(last, _)| last.hedge_delay(left()));
        let gathered = if Q::WORK_TIME_MAX.is_zero() {
            self.hedged_query(members, delay, deadlines.answer, ask)
                .await
        } else {
            Box::pin(self.scan(members, query, requirement, floor, deadlines)).await
        };
        timed.inspect(|(last, began)| last.note(began.elapsed()));
        let selection = match gathered {
            Ok(selection) => selection,
            Err(error) => {
                // Record the read as inexact. Otherwise maintenance would not check an
                // unsatisfiable requirement while other reads use up the limit.
                if is_session && error == ReadError::TooManyWaiting {
                    session.note_exact(false);
                }
                return Err(error);
            }
        };
        let exact = floor.is_some() && selection.is_covered();
        if let Some(covered) = selection.covered().filter(|_| exact) {
            session.note_shown(covered);
        }
        if is_session {
            session.note_exact(exact);
        }
        if !exact && options.consistency == Consistency::Strong {
            return Err(ReadError::NotCovered);
        }
        Ok(Read {
            value: selection.combine(query).ok_or(ReadError::NoCounter)?,
            exact,
            missing: Vec::new(),
        })
    }
}

/// How long after its start a coordinator lets reads wait for the startup read. In a healthy
/// cluster this is enough to discover the counters, which announce themselves every second, and to
/// complete the startup read.
const STARTUP: Duration = Duration::from_secs(3);
