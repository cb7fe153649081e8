//! Sends barriers to counters, and collects their reports of what they hold behind those barriers.
//!
//! Invariant: the barrier of a read goes only to counters that consume, so reads don't fill the
//! queue of a counter that is down. A counter that returns during the read gets a barrier of its
//! own, which is as good because it too begins after the read did.

use std::pin::pin;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep, timeout_at};

use super::fanout::ANSWER_GRACE;
use super::{ReadError, Reader};
use crate::WriteError;
use crate::membership::condition::Condition;
use crate::membership::member::Member;
use crate::membership::members::MemberSet;
use crate::write::Barrier;
use headcount_log::Recipients;
use headcount_replication::{BatchId, LossId, Requirement};
use headcount_rpc::{QueryError, ReadRequirement};

/// How long to wait for the remaining recipients once there is a quorum. Any extra batches that
/// they hold are then required too, however they received them.
const STRAGGLER_WAIT: Duration = Duration::from_millis(10);

/// How often a read asks a counter that answers, but does not consume, whether it does now.
const RETURN_INTERVAL: Duration = Duration::from_millis(100);

/// A counter's report of the batches that it holds after a barrier.
#[derive(Debug, Clone)]
pub(crate) struct CounterReport {
    /// Name of the counter.
    pub name: String,
    /// Whether the counter received the barrier through its own queue in its current incarnation.
    pub barriers: bool,
    /// Whether the counter is complete.
    pub complete: bool,
    /// All batches that the counter holds, or at least the batches beyond the floor.
    pub holds: Requirement,
    /// Id of the loss that makes the counter incomplete, if it reports one.
    pub loss: Option<LossId>,
}

impl CounterReport {
    /// Whether the counter holds everything that reached its queue before the barrier. An
    /// incomplete counter may have lost acknowledged batches.
    pub(crate) fn vouches(&self) -> bool {
        self.barriers && self.complete
    }
}

/// Awaits a step of appending barriers, without which no counter can vouch.
async fn from_log<T>(
    deadline: Instant,
    step: impl Future<Output = Result<T, WriteError>>,
) -> Result<T, ReadError> {
    let ended = tokio::time::timeout_at(deadline, step).await;
    ended.ok().and_then(Result::ok).ok_or(ReadError::NoMajority)
}

impl Reader {
    /// Appends a barrier for every counter, and collects all their reports with whole positions.
    ///
    /// # Errors
    /// If the log did not confirm the barrier in time.
    pub(crate) async fn collect_reports(
        &self,
        members: &MemberSet,
        deadline: Instant,
    ) -> Result<Vec<CounterReport>, ReadError> {
        let barrier = self.begin_barrier_for(Recipients::All, deadline).await?;
        self.reports_behind(barrier, members.iter(), deadline, false, |_| false)
            .await
    }

    /// Begins to append a barrier for the counters that consume. It gets its id after this call
    /// began.
    pub(crate) async fn begin_barrier(&self, deadline: Instant) -> Result<Barrier, ReadError> {
        if !self.rounds.is_log_shared() {
            return self.begin_barrier_for(Recipients::All, deadline).await;
        }
        let members = self.members.member_set();
        let consuming = members.iter().filter(|member| member.takes_barriers());
        self.begin_barrier_for(address(consuming), deadline).await
    }

    pub(super) async fn begin_barrier_for(
        &self,
        recipients: Recipients,
        deadline: Instant,
    ) -> Result<Barrier, ReadError> {
        if !self.writer.admission.lock().log.writable {
            return Err(ReadError::NoMajority);
        }
        from_log(deadline, self.writer.begin_barrier(recipients)).await
    }

    /// Asks each of `members` what it holds once it has applied `barrier`. The queries travel while
    /// the log confirms the barrier. With `above_floor`, reports may leave out what the floor has.
    /// Collects answers until they are `enough` and a short time longer, or until the deadline.
    pub(super) async fn reports_behind<'m>(
        &self,
        barrier: Barrier,
        members: impl Iterator<Item = &'m Member>,
        deadline: Instant,
        above_floor: bool,
        enough: impl Fn(&[CounterReport]) -> bool,
    ) -> Result<Vec<CounterReport>, ReadError> {
        let mut asked = FuturesUnordered::new();
        let mut stragglers = 0;
        for member in members {
            let shared = (barrier.recipients.includes(&member.name)).then_some(barrier.id);
            stragglers += usize::from(shared.is_some());
            let answer = async move {
                let barrier = match shared {
                    Some(barrier) => barrier,
                    None => Box::pin(self.barrier_at_return(member, deadline)).await?,
                };
                self.report_of(member, barrier, deadline, above_floor).await
            };
            asked.push(answer.map(move |answer| (shared.is_some(), answer)));
        }
        let mut confirmed = pin!(from_log(deadline, barrier.durable()));
        let mut early = Vec::new();
        loop {
            tokio::select! {
                biased;
                confirmed = &mut confirmed => break confirmed,
                Some(answer) = asked.next() => early.push(answer),
            }
        }?;
        let mut asked = stream::iter(early).chain(asked);
        let mut reports = Vec::new();
        let mut until = deadline + ANSWER_GRACE;
        while let Ok(Some((is_recipient, answer))) = timeout_at(until, asked.next()).await {
            stragglers -= usize::from(is_recipient);
            match answer {
                Ok(report) => reports.push(report),
                Err(error) => tracing::debug!(%error, "counter query failed"),
            }
            if enough(&reports) {
                if stragglers == 0 {
                    break;
                }
                until = until.min(Instant::now() + STRAGGLER_WAIT);
            }
        }
        Ok(reports)
    }

    /// Appends a barrier for one counter, as soon as that says that it consumes.
    async fn barrier_at_return(
        &self,
        member: &Member,
        deadline: Instant,
    ) -> Result<BatchId, QueryError> {
        while !Condition::of(&member.ask_status().await?).passes_barriers() {
            sleep(RETURN_INTERVAL).await;
        }
        let appended = async {
            let barrier = self.begin_barrier_for(address([member]), deadline).await?;
            from_log(deadline, barrier.durable()).await
        };
        let unsent = |_| QueryError::Unreachable("the log took no barrier for it".into());
        appended.await.map_err(unsent)
    }

    async fn report_of(
        &self,
        member: &Member,
        barrier: BatchId,
        deadline: Instant,
        above_floor: bool,
    ) -> Result<CounterReport, QueryError> {
        let known = member.known().filter(|_| above_floor);
        let requirement = ReadRequirement {
            barriers: vec![barrier],
            wait: deadline.saturating_duration_since(Instant::now()),
            whole_position: true,
            since: known.as_ref().map(|known| known.revision),
            ..ReadRequirement::default()
        };
        let mut coverage = member.replica.coverage(&requirement).await?;
        member.note_barrier_answered();
        self.check_for_clone(&coverage);
        member.note_erased(&coverage);
        // An answer that continues the known revision is a delta. Any other has the whole position.
        if let Some(known) = known.filter(|known| coverage.continues(known.revision)) {
            coverage.covered.union_with(&known.beyond_floor);
        }
        Ok(CounterReport {
            name: member.name.clone(),
            barriers: coverage.barriers,
            // No batch was required, so only an incomplete counter reports that it lacks some.
            complete: coverage.has_batches,
            holds: coverage.covered,
            loss: coverage.loss,
        })
    }
}

/// Makes `members` the recipients of a barrier, for which each then owes an answer.
pub(super) fn address<'m>(members: impl IntoIterator<Item = &'m Member>) -> Recipients {
    let name = |member: &Member| {
        member.note_barrier_sent();
        member.name.clone()
    };
    Recipients::Only(members.into_iter().map(name).collect())
}
