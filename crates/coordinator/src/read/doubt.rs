//! What a coordinator knows about why its reads are not exact. Reads act on this state, and
//! readiness shows it (docs/adr/0038-doubts.md).
//!
//! Invariant: a doubt only shortens the waits of a read. It neither makes an answer exact, nor
//! prevents one.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Consistency, Read, ReadDeadlines, ReadError, ReadOptions, Reader};
use crate::LogOutage;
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
pub enum Doubt {
    /// The startup read has not succeeded.
    NotStarted,
    /// No barrier can be appended.
    Log(LogOutage),
    /// No counter that can vouch for all posts has passed the last probe's barrier in time.
    NoRound,
    /// No counter had all batches that the last probe required.
    Uncovered,
}

impl Reader {
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        if !self.is_started() {
            return Some(Doubt::NotStarted);
        }
        let outage = self.writer.admission.lock().log.outage();
        outage.map(Doubt::Log).or_else(|| *self.probed.lock())
    }

    /// Whether waiting would not make an answer exact. Counters that are only just starting are
    /// worth the wait: until they have consumed their queues, their counts may be 0.
    pub(super) fn is_waiting_futile(&self) -> bool {
        self.rounds.is_log_shared()
            && self.doubt().is_some_and(|doubt| {
                doubt != Doubt::NotStarted
                    || self.has_running_counter()
                    || self.writer.admission.lock().log.outage().is_some()
            })
    }

    fn has_running_counter(&self) -> bool {
        let members = self.members.member_set();
        members.iter().any(|member| member.condition().is_running())
    }

    /// A read that waits only briefly for an exact answer, and not at all for silent counters.
    pub(super) async fn read_in_doubt<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
        deadline: Instant,
    ) -> Result<Read<Q::Value>, ReadError> {
        let now = Instant::now();
        let has_log = self.writer.admission.lock().log.outage().is_none();
        let is_current = options.consistency != Consistency::Session
            || self.rounds.is_current(now)
            || has_log && self.rounds.pass(now + DOUBT_WAIT).await;
        let mut requirement = self.requirement(options, deadline).await?;
        requirement.wait = requirement.wait.min(DOUBT_WAIT);
        let deadlines = ReadDeadlines {
            coverage: Instant::now() + requirement.wait,
            answer: deadline.max(Instant::now() + requirement.wait),
        };
        let members = self.members.member_set().without_silent();
        let read = self.read_covering(query, options, &requirement, &members, deadlines);
        let mut answer = read.await?;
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
            // Without a running counter, the failure says nothing about those that return.
            let doubt = failure.filter(|_| self.has_running_counter());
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
    async fn probe(&self) -> Result<(), Doubt> {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        if !self.rounds.pass(deadline).await {
            return Err(Doubt::NoRound);
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let options = ReadOptions::new(Consistency::CaughtUp, left);
        match self.read(&CountsQuery(Arc::new([])), &options).await {
            Ok(read) if read.exact => Ok(()),
            _ => Err(Doubt::Uncovered),
        }
    }
}
