//! Sends queries to counters. Requires each counter to cover the floor, and checks each answer for
//! signs that this coordinator was cloned.
//!
//! Invariant: an answer that is marked as covering the requirement also covers the floor, in the
//! incarnation that gave it, and has no hole below what it covers.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use tokio::time::Instant;

use super::cold_epochs::{OmittedEpochs, skip_cold_epochs_if_enough};
use super::{ReadError, Reader};
use crate::membership::floor::Floor;
use crate::membership::member::Member;
use crate::membership::members::MemberSet;
use crate::write::Barrier;
use crate::{Fatal, WriteError};
use headcount_replication::{LossId, Requirement};
use headcount_rpc::{
    Answer, ColdEpochs, CountsQuery, Coverage, ListedQuery, QueryError, ReadRequirement,
};

/// Added to the counters' deadline, to give their answers time to arrive.
pub(super) const ANSWER_GRACE: Duration = Duration::from_millis(250);

/// How long to wait for the remaining counters once there is a quorum. Any extra batches that they
/// hold are then required too, however they received them.
const STRAGGLER_WAIT: Duration = Duration::from_millis(10);

/// Answers list the epochs that changed since a counter's known revision. When an answer lists more
/// than this many, its revision becomes the known revision.
const CHANGED_EPOCHS_MAX: usize = 16;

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
    /// Queries a counter. If there is a floor, the answer must also cover the floor and have no
    /// holes, because a missing batch that has a successor was acknowledged.
    pub(crate) async fn ask<Q: ListedQuery>(
        &self,
        member: &Member,
        query: &Q,
        requirement: &ReadRequirement,
        floor: Option<&Floor>,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, QueryError> {
        let Some(floor) = floor else {
            // There is no floor to cover, so the answer may omit the epochs that are already known.
            let requirement = ReadRequirement {
                since: member.known().map(|known| known.revision),
                cold: ColdEpochs::Omitted,
                ..requirement.clone()
            };
            return self.ask_once(member, query, &requirement).await;
        };

        let asked = self.ask_above(member, query, requirement, floor, deadline);
        let mut answer = asked.await?;
        // The common case: no holes, so one check is enough.
        if !answer.coverage.covered.has_holes() {
            return Ok(answer);
        }
        let mut holes = answer.coverage.covered.holes().minus(&floor.batches);
        if !holes.is_empty() && answer.coverage.is_full() {
            // The counter may be about to fill the holes, so the second query waits for them as for
            // the rest of the requirement.
            let mut requirement = requirement.clone();
            requirement.batches.union_with(&holes);
            requirement.wait = deadline.saturating_duration_since(Instant::now());
            let asked = self.ask_above(member, query, &requirement, floor, deadline);
            answer = Box::pin(asked).await?;
            holes = answer.coverage.covered.holes().minus(&floor.batches);
        }
        answer.coverage.has_batches &= holes.is_empty();
        Ok(answer)
    }

    /// Queries a counter for an answer that also covers the floor, unless its current incarnation
    /// is known to cover it. The answer names the epochs in which the counter holds more than the
    /// floor, and possibly others. The deadline applies to the whole call.
    async fn ask_above<Q: ListedQuery>(
        &self,
        member: &Member,
        query: &Q,
        requirement: &ReadRequirement,
        floor: &Floor,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, QueryError> {
        let sent_max = self.writer.options.floor_sent_epochs_max;
        if let Some(known) = member.known()
            && (known.floor >= floor.number
                || known.floor + 1 == floor.number && floor.raised.len() <= sent_max)
        {
            let mut requirement = requirement.clone();
            requirement.since = Some(known.revision);
            let was_raised = known.floor < floor.number;
            if was_raised {
                requirement.batches.union_with(&floor.raised);
            }
            let mut answer = self.ask_once(member, query, &requirement).await?;
            if answer.coverage.continues(known.revision) {
                let covered = &mut answer.coverage.covered;
                let is_long = covered.len() > CHANGED_EPOCHS_MAX;
                covered.union_with(&known.beyond_floor);
                if was_raised || is_long && known.floor == floor.number {
                    *covered = covered.beyond(&floor.batches);
                    member.note(&answer.coverage, floor);
                }
                return Ok(answer);
            }
            member.forget(known.revision);
        }
        // Boxed because it is rare: unboxed, it would enlarge the future of every read.
        Box::pin(self.ask_unknown(member, query, requirement, floor, deadline)).await
    }

    /// The slow path of [`Self::ask_above`], for a counter that is not known to cover the floor.
    async fn ask_unknown<Q: ListedQuery>(
        &self,
        member: &Member,
        query: &Q,
        asked: &ReadRequirement,
        floor: &Floor,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, QueryError> {
        let without_floor = || self.ask_above_long(member, query, asked, floor, deadline);
        if floor.batches.len() > self.writer.options.floor_sent_epochs_max {
            return without_floor().await;
        }
        let mut requirement = ReadRequirement {
            wait: deadline.saturating_duration_since(Instant::now()),
            // Later answers name only the epochs that changed since this one.
            whole_position: true,
            ..asked.clone()
        };
        requirement.batches.union_with(&floor.batches);
        let mut answer = self.ask_once(member, query, &requirement).await?;
        if answer.coverage.cold.is_some() {
            return without_floor().await;
        }
        let covered = &mut answer.coverage.covered;
        *covered = covered.beyond(&floor.batches);
        member.note(&answer.coverage, floor);
        Ok(answer)
    }

    pub(super) async fn ask_once<Q: ListedQuery>(
        &self,
        member: &Member,
        query: &Q,
        requirement: &ReadRequirement,
    ) -> Result<Answer<Q::Value>, QueryError> {
        let answer = query.ask(&*member.replica, requirement).await?;
        self.check_for_clone(&answer.coverage);
        member.note_erased(&answer.coverage);
        Ok(answer)
    }

    /// Appends a barrier and collects the [reports behind it](Self::reports_behind).
    ///
    /// # Errors
    /// If the log did not confirm the barrier in time.
    pub(crate) async fn collect_reports(
        &self,
        members: &MemberSet,
        deadline: Instant,
        above_floor: bool,
        enough: impl Fn(&[CounterReport]) -> bool,
    ) -> Result<Vec<CounterReport>, ReadError> {
        let barrier = self.begin_barrier(deadline).await?;
        self.reports_behind(barrier, members, deadline, above_floor, enough)
            .await
    }

    /// Begins to append a barrier that gets its id after this call began.
    pub(crate) async fn begin_barrier(&self, deadline: Instant) -> Result<Barrier, ReadError> {
        if !self.writer.admission.lock().log.writable {
            return Err(ReadError::NoMajority);
        }
        from_log(deadline, self.writer.begin_barrier()).await
    }

    /// Asks every counter of `members` what it holds once it has applied `barrier`. The queries
    /// travel while the log confirms the barrier. With `above_floor`, reports may leave out what
    /// the floor has. Collects answers until they are `enough` and a short time longer, or until
    /// the deadline.
    pub(super) async fn reports_behind(
        &self,
        barrier: Barrier,
        members: &MemberSet,
        deadline: Instant,
        above_floor: bool,
        enough: impl Fn(&[CounterReport]) -> bool,
    ) -> Result<Vec<CounterReport>, ReadError> {
        let requirement = ReadRequirement {
            barriers: vec![barrier.id],
            wait: deadline.saturating_duration_since(Instant::now()),
            whole_position: true,
            cold: ColdEpochs::Digest,
            ..ReadRequirement::default()
        };
        let ask = |member| self.report_of(member, &requirement, above_floor);
        let mut asked: FuturesUnordered<_> = members.iter().map(ask).collect();
        let confirmed = barrier.durable();
        let (mut confirmed, mut early) = (pin!(from_log(deadline, confirmed)), Vec::new());
        loop {
            tokio::select! {
                biased;
                confirmed = &mut confirmed => break confirmed,
                Some(answer) = asked.next() => early.push(answer),
            }
        }?;
        let mut asked = stream::iter(early).chain(asked);
        let (mut reports, mut omitted) = (Vec::new(), Vec::new());
        let mut until = deadline + ANSWER_GRACE;
        while let Ok(Some(answer)) = tokio::time::timeout_at(until, asked.next()).await {
            match answer {
                Ok((report, cold)) => {
                    reports.push(report);
                    omitted.push(cold);
                }
                Err(error) => tracing::debug!(%error, "counter query failed"),
            }
            if enough(&reports) {
                until = until.min(Instant::now() + STRAGGLER_WAIT);
            }
        }
        drop(asked);
        if above_floor {
            skip_cold_epochs_if_enough(&mut reports, &mut omitted, enough);
        }
        let deadline = above_floor.then_some(deadline + ANSWER_GRACE);
        Ok(self.with_cold_epochs(reports, omitted, deadline).await)
    }

    async fn report_of<'m>(
        &self,
        member: &'m Member,
        requirement: &ReadRequirement,
        above_floor: bool,
    ) -> Result<(CounterReport, OmittedEpochs<'m>), QueryError> {
        let known = member.known().filter(|_| above_floor);
        let requirement = ReadRequirement {
            since: known.as_ref().map(|known| known.revision),
            ..requirement.clone()
        };
        let mut coverage = member.replica.coverage(&requirement).await?;
        self.check_for_clone(&coverage);
        member.note_erased(&coverage);
        // An answer that continues the known revision is a delta. Any other has the whole position.
        if let Some(known) = known.filter(|known| coverage.continues(known.revision)) {
            coverage.covered.union_with(&known.beyond_floor);
        }
        let report = CounterReport {
            name: member.name.clone(),
            barriers: coverage.barriers,
            // No batch was required, so only an incomplete counter reports that it lacks some.
            complete: coverage.has_batches,
            holds: coverage.covered,
            loss: coverage.loss,
        };
        Ok((report, coverage.cold.map(|digest| (member, *digest))))
    }

    /// Polls every counter, independently of reads, in order to:
    ///
    /// - detect clones even if there are no reads;
    /// - learn that a counter which never answers first covers the floor, so that reads need not
    ///   carry the floor;
    /// - learn which counters have halted, so that reads without a requirement try them last.
    pub(crate) async fn poll_counters(&self, timeout: Duration) {
        let (epoch, confirmed) = (self.writer.epoch, self.writer.batcher.confirmed());
        (self.members.own_batches.lock()).note(epoch, confirmed, Instant::now());
        let members = self.members.member_set();
        let floor = self.session.floor();
        let empty_query = CountsQuery(Arc::new([]));
        let requirement = ReadRequirement {
            // This keeps the query out of groups of counts. Such a group fails if its answers
            // name too many epochs, as they do until one answer has been recorded.
            whole_position: floor.is_some(),
            cold: ColdEpochs::Digest,
            ..ReadRequirement::default()
        };
        let polls = members.iter().map(async |member| {
            let asked = self.ask(
                member,
                &empty_query,
                &requirement,
                floor.as_deref(),
                Instant::now(),
            );
            let answer = tokio::time::timeout(timeout, asked);
            let (answer, ()) = tokio::join!(answer, self.members.poll_status(member));
            if let Ok(Err(error)) = answer {
                tracing::debug!(%error, "counter query failed");
            }
        });
        futures_util::future::join_all(polls).await;
    }

    /// Stops the coordinator if a counter holds more batches of this epoch than were submitted to
    /// the log from here.
    pub(super) fn check_for_clone(&self, coverage: &Coverage) {
        let own = coverage.covered.get(self.writer.epoch);
        // Read after the answer arrived: what a counter holds was submitted before that.
        let (seen, handed) = (
            own.map_or(0, |own| own.last()),
            self.writer.batcher.submitted(),
        );
        if seen > handed {
            self.writer.shutdown.fail(Fatal::Cloned { seen, handed });
        }
    }
}
