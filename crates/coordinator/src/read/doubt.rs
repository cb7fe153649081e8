//! What a coordinator knows about why its reads are not exact. Reads act on this state, and
//! readiness shows it (docs/internals/protocol.md#doubts).
//!
//! Invariant: a doubt only shortens the waits of a read. It never makes an answer exact.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Consistency, Read, ReadDeadlines, ReadError, ReadOptions, Reader};
use crate::membership::condition::Condition;
use crate::membership::member::Member;
use crate::membership::members::MemberSet;
use headcount_rpc::{CountsQuery, ListedQuery};

/// How long a probe may take. With the second between two probes, this is less than the default
/// timeout, so a client never waits that timeout out twice for one fault.
const PROBE_TIMEOUT: Duration = Duration::from_millis(3_500);
/// The pause after a probe that has failed.
const PROBE_RETRY: Duration = Duration::from_millis(250);
/// How long a read in doubt waits for its round, and again for its batches. That is enough for a
/// counter to commit the latest posts.
const DOUBT_WAIT: Duration = Duration::from_millis(250);

/// Why default reads are not exact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadDoubt {
    /// The startup read has not succeeded.
    NotStarted,
    /// No barrier can be appended.
    Log,
    /// No counter that can vouch for all posts has passed the last probe's barrier in time.
    NoRound,
    /// No counter had all batches that the last probe required.
    Uncovered,
}

impl Reader {
    pub(crate) fn doubt(&self) -> Option<ReadDoubt> {
        if !self.is_started() {
            return Some(ReadDoubt::NotStarted);
        }
        let outage = self.writer.admission.lock().log.outage();
        outage.map_or_else(|| *self.probed.lock(), |_| Some(ReadDoubt::Log))
    }

    /// Whether waiting would not make an answer exact.
    pub(super) fn is_waiting_futile(&self) -> bool {
        match self.rounds.is_log_shared().then(|| self.doubt()).flatten() {
            None => false,
            // The counters of a new cluster are worth the wait: until they consume, they count 0.
            Some(ReadDoubt::NotStarted) if self.has_log() => {
                let members = self.members.member_set();
                members.iter().any(Member::has_had_time_to_start)
            }
            Some(_) => true,
        }
    }

    fn has_log(&self) -> bool {
        self.writer.admission.lock().log.outage().is_none()
    }

    /// A read that waits only briefly for an exact answer, and asks silent counters last.
    pub(super) async fn read_in_doubt<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
        deadline: Instant,
    ) -> Result<Read<Q::Value>, ReadError> {
        let now = Instant::now();
        let is_current = options.consistency != Consistency::Session
            || self.rounds.is_current(now)
            || self.has_log() && self.rounds.pass(now + DOUBT_WAIT).await;
        let mut requirement = self.requirement(options, deadline).await?;
        requirement.wait = requirement.wait.min(DOUBT_WAIT);
        let deadlines = ReadDeadlines {
            coverage: Instant::now() + requirement.wait,
            answer: deadline.max(Instant::now() + requirement.wait),
        };
        let read = async |members: &MemberSet| {
            (self.read_covering(query, options, &requirement, members, deadlines)).await
        };
        let all = self.members.member_set();
        let answering = all.without_silent();
        let has_silent = answering.iter().count() < all.iter().count();
        let mut answer = match read(&answering).await {
            // One of them may have returned since the last poll.
            Err(ReadError::NoCounter) if has_silent => read(&all).await,
            answer => answer,
        }?;
        answer.exact &= is_current;
        Ok(answer)
    }

    /// Keeps [`Self::doubt`] current, whether or not clients read. `next_round` is the usual pause.
    pub(crate) async fn probe_always<F: Future>(&self, next_round: impl Fn() -> F) {
        if !self.rounds.is_log_shared() {
            return pending().await;
        }
        loop {
            let failure = if self.is_started() {
                self.probe().await.err()
            } else {
                None
            };
            // While all counters are down, a failure says nothing about those that return.
            let answers = |member: &Member| member.condition() != Condition::Silent;
            let doubt = failure.filter(|_| self.members.member_set().iter().any(answers));
            if std::mem::replace(&mut *self.probed.lock(), doubt) != doubt {
                tracing::info!(?doubt, "exactness of reads changed");
            }
            if doubt.is_some() {
                sleep(PROBE_RETRY).await;
            } else {
                next_round().await;
            }
        }
    }

    /// A default read of nothing.
    async fn probe(&self) -> Result<(), ReadDoubt> {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        if !self.rounds.pass(deadline).await {
            return Err(ReadDoubt::NoRound);
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let options = ReadOptions::new(Consistency::CaughtUp, left);
        match self.read(&CountsQuery(Arc::new([])), &options).await {
            Ok(read) if read.exact => Ok(()),
            _ => Err(ReadDoubt::Uncovered),
        }
    }
}
