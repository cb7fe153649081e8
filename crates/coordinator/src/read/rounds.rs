//! Makes default reads cover what other coordinators have acknowledged. In a *round*, a barrier
//! passes through one counter's queue, and what that counter holds behind it joins the session's
//! requirement.
//!
//! Invariant: a read relies only on a round that began after the read did, unless this coordinator
//! is provably alone. Concurrent reads share a round.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::reports::address;
use super::solitude::{Hearing, Solitude};
use super::{CounterReport, ReadError, Reader};
use crate::membership::condition::Condition;
use crate::membership::member::{BARRIER_ANSWER_WAIT, Member};
use crate::membership::members::MemberSet;
use headcount_runtime::supervisor::Ended;

/// Maximum number of reads that wait for the next round. Further reads are not exact.
const WAITING_MAX: usize = 1 << 16;
/// How long the next round waits for a running one, which may be behind a backlog.
const GATHERING_MAX: Duration = Duration::from_millis(250);
/// The least time that a read allows for a round, so that a read without a timeout can be exact.
const ROUND_TIME_MIN: Duration = Duration::from_millis(250);
/// The timeout of a round that no read waits for.
const EARLY_ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// Until when a read waits for its round, and where it learns whether that succeeded.
type Request = (Instant, oneshot::Sender<bool>);

/// The rounds of a coordinator.
#[derive(Default)]
pub(crate) struct BarrierRounds {
    /// Set only if other coordinators can append to the log.
    requests: OnceLock<mpsc::Sender<Request>>,
    solitude: Mutex<Solitude>,
    /// Whether a round was requested that no read waits for, and has not ended.
    has_early: AtomicBool,
}

impl BarrierRounds {
    /// Makes reads take rounds from now on. The future runs them, and ends with the reader.
    pub(crate) fn start(&self, reader: Weak<Reader>) -> impl Future<Output = Ended> + use<> {
        let (sender, requests) = mpsc::channel(WAITING_MAX);
        // The future of a second call ends at once.
        let _ = self.requests.set(sender);
        run(reader, requests)
    }

    /// Whether the log is a broker, to which other coordinators can append.
    #[inline]
    pub(crate) fn is_log_shared(&self) -> bool {
        self.requests.get().is_some()
    }

    pub(crate) fn note_hearing(&self, hearing: Option<Hearing>) {
        self.solitude.lock().hearing = hearing;
    }

    /// Whether the session's requirement has everything acknowledged, without another round.
    #[inline]
    pub(super) fn is_current(&self, now: Instant) -> bool {
        let Some(requests) = self.requests.get() else {
            return true;
        };
        let solitude = self.solitude.lock();
        let is_alone = solitude.is_alone(now);
        if is_alone && solitude.is_due(now) && !self.has_early.swap(true, Ordering::Relaxed) {
            let _ = requests.try_send((now + EARLY_ROUND_TIMEOUT, oneshot::channel().0));
        }
        is_alone
    }

    /// Waits for a round that begins after this call, and returns whether it succeeded in time.
    pub(super) async fn pass(&self, deadline: Instant) -> bool {
        let deadline = deadline.max(Instant::now() + ROUND_TIME_MIN);
        let (sender, outcome) = oneshot::channel();
        let requests = self.requests.get();
        requests.is_some_and(|requests| requests.try_send((deadline, sender)).is_ok())
            && matches!(timeout_at(deadline, outcome).await, Ok(Ok(true)))
    }
}

async fn run(reader: Weak<Reader>, mut requests: mpsc::Receiver<Request>) -> Ended {
    let mut running = FuturesUnordered::new();
    let mut next_at = Instant::now();
    loop {
        let mut waiting = Vec::new();
        let is_idle = running.is_empty();
        let gathered = async {
            if !is_idle {
                sleep_until(next_at).await;
            }
            requests.recv_many(&mut waiting, WAITING_MAX).await
        };
        tokio::select! {
            biased;
            Some(()) = running.next() => continue,
            _ = gathered => {}
        }
        let deadline = waiting.iter().map(|(deadline, _)| *deadline).max();
        let (Some(deadline), Some(reader)) = (deadline, reader.upgrade()) else {
            return Ended::Done;
        };
        next_at = Instant::now() + GATHERING_MAX;
        running.push(async move {
            let began = Instant::now();
            let rounds = &reader.rounds;
            let has_passed = reader.round(deadline).await.is_ok();
            if has_passed {
                let latest = &mut rounds.solitude.lock().round_began;
                *latest = Some(began).max(*latest);
            }
            rounds.has_early.store(false, Ordering::Relaxed);
            for (_, outcome) in waiting {
                // The read may have ended.
                let _ = outcome.send(has_passed);
            }
        });
    }
}

impl Reader {
    async fn round(&self, deadline: Instant) -> Result<(), ReadError> {
        let is_connected = self.writer.admission.lock().log.connected;
        let floor = self.session.floor().filter(|_| is_connected);
        let floor = floor.ok_or(ReadError::NoMajority)?;
        let members = self.members.member_set();
        let trusts_silence = self.rounds.solitude.lock().hearing.is_some();
        let (named, hears_no_other) = {
            let neighbours = self.members.neighbours.lock();
            let is_only = neighbours.coordinators().count() <= 1;
            (neighbours.named(), is_only && trusts_silence)
        };
        // A batch has a copy for each counter that its coordinator names.
        let gets_all = |name: &str| {
            (hears_no_other || named.iter().all(|names| names.contains(name)))
                && (self.members).includes_senior_replica(&BTreeSet::from([name]))
        };
        let has_all = |report: &&CounterReport| report.vouches() && gets_all(&report.name);
        let enough = |reports: &[CounterReport]| {
            reports.iter().any(|report| has_all(&report)) || self.is_majority(&members, reports)
        };
        let sufficient = members.iter().filter(|member| {
            member.condition() == Condition::Complete
                && member.takes_barriers()
                && gets_all(&member.name)
        });
        let first = self.preferred.first_of(sufficient);
        let reports = self.gather(first, &members, deadline, &enough).await?;
        // One counter's batches, if possible: a union may include unacknowledged batches of several
        // counters, so that no single counter covers it.
        let beyond = |report: &CounterReport| report.holds.beyond(&floor.batches).closed();
        let candidates = reports.iter().filter(has_all);
        let candidates = candidates.map(|report| (&report.name, beyond(report)));
        match candidates.max_by_key(|(_, holds)| holds.count()) {
            Some((name, holds)) => {
                self.session.note_shown(&holds);
                // That counter need not wait for what the round's reads require.
                self.preferred.note(name);
            }
            None => (reports.iter().filter(|report| report.barriers))
                .for_each(|report| self.session.note_shown(&beyond(report))),
        }
        Ok(())
    }

    /// Collects `enough` reports: that of `first`, or if that fails or is late, those of all.
    async fn gather(
        &self,
        first: Option<&Member>,
        members: &MemberSet,
        deadline: Instant,
        enough: &(impl Fn(&[CounterReport]) -> bool + Sync),
    ) -> Result<Vec<CounterReport>, ReadError> {
        let ask = async |barrier, asked: Vec<_>| {
            let reports = self.reports_behind(barrier, asked.into_iter(), deadline, true, enough);
            let reports = Some(reports.await?).filter(|reports| enough(reports));
            reports.ok_or(ReadError::NoMajority)
        };
        let mut ask_first = pin!(async {
            let first = first.ok_or(ReadError::NoCounter)?;
            let barrier = self.begin_barrier_for(address([first]), deadline).await?;
            ask(barrier, vec![first]).await
        });
        let ask_all = async {
            let barrier = self.begin_barrier(deadline).await?;
            ask(barrier, members.iter().collect()).await
        };
        match timeout(BARRIER_ANSWER_WAIT, &mut ask_first).await {
            Ok(Ok(reports)) => Ok(reports),
            Ok(Err(_)) => ask_all.await,
            Err(_) => tokio::select! {
                biased;
                Ok(reports) = ask_first => Ok(reports),
                reports = ask_all => reports,
            },
        }
    }
}
