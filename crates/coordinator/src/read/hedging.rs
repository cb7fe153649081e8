//! Hedged requests for answers that one counter can give: the counter that gave the last answer is
//! queried first, and the others too if it fails or is slow.
//!
//! Invariant: while no sufficient answer has arrived, every counter is queried before the timeout.
//! What a read can find therefore does not depend on which counter is queried first.
//!
//! Every counter holds the same state, so one answer is nearly always enough. Three queries cost
//! three times as much: here, and in the counters, which commit at once when a query waits. The
//! hedging delay follows "The Tail at Scale" (Dean & Barroso, 2013): it is longer than nearly all
//! answers take. Under overload most answers are late, so hedging has a budget. Against asking all
//! counters, two cores answer 1.5 times as many reads from 64 readers. In return, reads in flight
//! take 20 to 400 ms longer when their counter hangs.

use std::pin::pin;
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::Either;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::fanout::ANSWER_GRACE;
use super::{Candidates, ReadError, Reader};
use crate::membership::member::Member;
use crate::membership::members::MemberSet;
use headcount_rpc::{Answer, QueryError};

/// Hedging delay: how long to wait for the first counter before the others are queried too. It
/// allows for some commits of a busy counter.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(20);

/// The longest hedging delay of a listing.
const LISTING_DELAY_MAX: Duration = Duration::from_secs(1);

/// Of this many reads, one may hedge after the normal delay.
const READS_PER_HEDGE: u32 = 20;
/// How many reads in a row may do so after a time without hedging.
const HEDGES_SAVED_MAX: u32 = 10;
/// How many times as long as the normal delay the other reads wait.
const OVER_BUDGET_FACTOR: u32 = 10;

/// Keeps hedging from multiplying the work of counters that are late because they are overloaded.
/// Holds the number of reads that must still pay for earlier hedges.
#[derive(Default)]
pub(crate) struct HedgeBudget(AtomicU32);

impl HedgeBudget {
    pub(super) fn note_read(&self) {
        // Without a debt, this writes no shared memory.
        let _ = self
            .0
            .try_update(Relaxed, Relaxed, |debt| debt.checked_sub(1));
    }

    /// Resolves when a read that begins now may hedge. Over budget, that leaves the other counters
    /// at least half of the time until `deadline`.
    pub(super) async fn wait(&self, delay: Duration, deadline: Instant) {
        let began = Instant::now();
        sleep(delay).await;
        let borrow = |debt| {
            Some(debt + READS_PER_HEDGE).filter(|&debt| debt <= HEDGES_SAVED_MAX * READS_PER_HEDGE)
        };
        if self.0.try_update(Relaxed, Relaxed, borrow).is_err() {
            let half = deadline.saturating_duration_since(began) / 2;
            sleep_until(began + half.min(delay * OVER_BUDGET_FACTOR)).await;
        }
    }
}

/// The latency of the last listing. A page costs as much as dozens of counts, so a busy counter
/// needs longer than [`HEDGE_DELAY`]. With that fixed delay, all counters would read every page
/// just when they are overloaded.
#[derive(Default)]
pub(crate) struct ListingTime(Mutex<Duration>);

impl ListingTime {
    /// The hedging delay of a listing. Reserves half of the time `left` for the other counters.
    pub(super) fn hedge_delay(&self, left: Duration) -> Duration {
        let delay = (2 * *self.0.lock()).min(left / 2);
        delay.clamp(HEDGE_DELAY, LISTING_DELAY_MAX)
    }

    pub(super) fn note(&self, took: Duration) {
        *self.0.lock() = took;
    }
}

/// The name of the counter that gave the last sufficient answer.
#[derive(Default)]
pub(crate) struct PreferredCounter(Mutex<Option<String>>);

impl PreferredCounter {
    /// The counter to query first, normally the preferred counter. Halted counters come last,
    /// because they fall behind for the rest of their incarnation.
    pub(super) fn first_of<'a>(
        &self,
        members: impl Iterator<Item = &'a Member>,
    ) -> Option<&'a Member> {
        let preferred = self.0.lock();
        let is_this = |member: &Member| Some(&member.name) == preferred.as_ref();
        members.min_by_key(|member| (member.is_halted(), !is_this(member)))
    }

    pub(super) fn note(&self, name: &String) {
        let mut preferred = self.0.lock();
        if preferred.as_ref() != Some(name) {
            *preferred = Some(name.clone());
        }
    }
}

impl Reader {
    /// Queries the preferred counter of `members`, and also the others if it fails, covers too
    /// little or exceeds the hedging delay. Collects answers until one covers the requirement, or
    /// until the deadline.
    ///
    /// # Errors
    /// If there is no answer, or a counter refuses the period as expired.
    pub(super) async fn hedged_query<'a, T, F>(
        &self,
        members: &'a MemberSet,
        hedge_delay: Duration,
        deadline: Instant,
        ask: impl Fn(&'a Member) -> F,
    ) -> Result<Candidates<T>, ReadError>
    where
        F: Future<Output = Result<Answer<T>, QueryError>> + Send,
    {
        self.hedges.note_read();
        let end = deadline + ANSWER_GRACE;
        let mut collected = CollectedAnswers {
            selection: Candidates::new(),
            error: ReadError::NoCounter,
        };
        let Some(first) = self.preferred.first_of(members.iter()) else {
            return collected.finish();
        };

        // The first answer is nearly always enough, so poll it without a `FuturesUnordered`, and
        // without a timer if it is ready at once.
        let mut first_answer = pin!(ask(first));
        let first_answered = match first_answer.as_mut().now_or_never() {
            None if members.iter().nth(1).is_none() => {
                timeout_at(end, first_answer.as_mut()).await.ok()
            }
            None => tokio::select! {
                biased;
                answered = first_answer.as_mut() => Some(answered),
                () = self.hedges.wait(hedge_delay, deadline) => None,
            },
            answered => answered,
        };
        let is_late = first_answered.is_none();
        if let Some(answered) = first_answered
            && collected.take(answered)
        {
            self.preferred.note(&first.name);
            return collected.finish();
        }
        let mut asked = FuturesUnordered::new();
        if is_late {
            asked.push(Either::Left(async { (first, first_answer.await) }));
        }
        for member in members.iter() {
            if !ptr::eq(member, first) {
                let answer = ask(member);
                asked.push(Either::Right(async move { (member, answer.await) }));
            }
        }

        while let Ok(Some((member, answered))) = timeout_at(end, asked.next()).await {
            if collected.take(answered) {
                tracing::debug!(counter = %member.name, "another counter was queried for a read");
                self.preferred.note(&member.name);
                break;
            }
        }
        collected.finish()
    }
}

/// The answers so far.
struct CollectedAnswers<T> {
    selection: Candidates<T>,
    /// What to report if there is no answer.
    error: ReadError,
}

impl<T> CollectedAnswers<T> {
    /// Records an answer, or the reason why there is none. Returns whether the read is decided.
    fn take(&mut self, answered: Result<Answer<T>, QueryError>) -> bool {
        match answered {
            Ok(answer) => self.selection.add(answer),
            // A horizon only rises, so a counter that still answers is behind.
            Err(QueryError::Expired(horizon)) => {
                self.error = ReadError::Expired(horizon);
                true
            }
            Err(error) => {
                tracing::debug!(%error, "counter query failed");
                self.error = match (error, self.error) {
                    (QueryError::Busy, _) => ReadError::TooManyWaiting,
                    (QueryError::Unknown, ReadError::NoCounter) => ReadError::OlderCounter,
                    (_, earlier) => earlier,
                };
                false
            }
        }
    }

    fn finish(self) -> Result<Candidates<T>, ReadError> {
        (!self.selection.is_empty() && !matches!(self.error, ReadError::Expired(_)))
            .then_some(self.selection)
            .ok_or(self.error)
    }
}
