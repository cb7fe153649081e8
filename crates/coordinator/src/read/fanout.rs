//! Sends queries to counters. Requires each counter to cover the floor, and checks each answer for
//! signs that this coordinator was cloned.
//!
//! Invariant: an answer that is marked as covering the requirement also covers the floor, in the
//! incarnation that gave it, and has no hole below what it covers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Reader;
use crate::Fatal;
use crate::membership::floor::Floor;
use crate::membership::member::Member;
use headcount_rpc::{
    AllEpochs, Answer, CountsQuery, Coverage, ListedQuery, QueryError, ReadRequirement,
};

/// Added to the counters' deadline, to give their answers time to arrive.
pub(super) const ANSWER_GRACE: Duration = Duration::from_millis(250);

/// Answers list the epochs that changed since a counter's known revision. When an answer lists more
/// than this many, its revision becomes the known revision.
const CHANGED_EPOCHS_MAX: usize = 16;

impl Reader {
    /// Queries a counter. If there is a floor, the answer must also cover the floor and have no
    /// holes, because a missing batch that has a successor was acknowledged.
    pub(crate) async fn ask<Q: ListedQuery>(
        &self,
        member: &Member,
        query: &Q,
        requirement: &ReadRequirement,
        floor: Option<&Arc<Floor>>,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, QueryError> {
        let Some(floor) = floor else {
            // There is no floor to cover, so the answer may omit the epochs that are already known.
            let requirement = ReadRequirement {
                since: member.known().map(|known| known.revision),
                all_epochs: AllEpochs::Omitted,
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
        floor: &Arc<Floor>,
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
        floor: &Arc<Floor>,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, QueryError> {
        if floor.batches.len() > self.writer.options.floor_sent_epochs_max {
            return self
                .ask_above_long(member, query, asked, floor, deadline)
                .await;
        }
        let mut requirement = ReadRequirement {
            wait: deadline.saturating_duration_since(Instant::now()),
            // Later answers name only the epochs that changed since this one.
            whole_position: true,
            ..asked.clone()
        };
        requirement.batches.union_with(&floor.batches);
        let mut answer = self.ask_once(member, query, &requirement).await?;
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

    /// Polls every counter, independently of reads, in order to:
    ///
    /// - detect clones even if there are no reads;
    /// - learn that a counter which never answers first covers the floor, so that reads need not
    ///   carry the floor.
    pub(crate) async fn poll_counters(&self, timeout: Duration) {
        let epoch = self.writer.epoch;
        let confirmed = self.writer.batcher.confirmed();
        (self.members.own_batches.lock()).note(epoch, confirmed, Instant::now());
        let members = self.members.member_set();
        let floor = self.session.floor();
        let empty_query = CountsQuery(Arc::new([]));
        let requirement = ReadRequirement {
            // This keeps the query out of groups of counts. Such a group fails if its answers
            // name too many epochs, as they do until one answer has been recorded.
            whole_position: floor.is_some(),
            ..ReadRequirement::default()
        };
        let polls = members.iter().map(async |member| {
            let asked = self.ask(
                member,
                &empty_query,
                &requirement,
                floor.as_ref(),
                Instant::now(),
            );
            if let Ok(Err(error)) = tokio::time::timeout(timeout, asked).await {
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
        let seen = own.map_or(0, |own| own.last());
        let handed = self.writer.batcher.submitted();
        if seen > handed {
            self.writer.shutdown.fail(Fatal::Cloned { seen, handed });
        }
    }
}
