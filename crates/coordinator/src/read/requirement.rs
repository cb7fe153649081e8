//! What reads must cover, so that clients read their own writes and never go backwards.
//!
//! Invariant: during one incarnation of a coordinator the requirement only grows. The exception is
//! a sequence of another epoch that was never acknowledged and that no counter holds any more:
//! `losses` decides which one, and at most one per epoch is ever removed.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Consistency, CounterReport, ReadDeadlines, ReadError, ReadOptions, Reader};
use crate::membership::floor::Floor;
use crate::membership::members::MemberSet;
use crate::write::Barrier;
use crate::write::batcher::Batcher;
use headcount_replication::{Epoch, Requirement, Sequence};
use headcount_rpc::{CountsQuery, ReadRequirement};

impl Reader {
    /// What a read that begins now must cover in addition to the floor.
    pub(super) async fn requirement(
        &self,
        options: &ReadOptions,
        deadline: Instant,
    ) -> Result<ReadRequirement, ReadError> {
        let mut batches = match options.consistency {
            Consistency::Eventual => Requirement::default(),
            Consistency::Session | Consistency::CaughtUp | Consistency::Strong => {
                self.session.requirement(&self.writer.batcher)
            }
        };
        for token in &options.after {
            batches.union_with(&token.requirement());
        }
        let wait = match (options.consistency, !options.after.is_empty()) {
            (Consistency::Strong, _) => {
                let permit = self.strong_reads.try_acquire();
                let _permit = permit.map_err(|_| ReadError::TooManyStrong)?;
                Box::pin(self.wait_for_start(deadline)).await;
                // Boxed, because it would enlarge the future of every read.
                let everything = Box::pin(self.everything_acknowledged(deadline)).await?;
                batches.union_with(&everything);
                deadline.saturating_duration_since(Instant::now())
            }
            (Consistency::Eventual, false) => Duration::ZERO,
            _ => options.timeout,
        };
        Ok(ReadRequirement {
            batches,
            wait,
            ..ReadRequirement::default()
        })
    }

    /// Returns every batch that any coordinator acknowledged before the call, minus the floor if
    /// there is one.
    pub(crate) async fn everything_acknowledged(
        &self,
        deadline: Instant,
    ) -> Result<Requirement, ReadError> {
        let barrier = self.begin_barrier(deadline).await?;
        let floor = self.session.floor();
        let reports = self
            .majority_behind(barrier, deadline, floor.is_some())
            .await?;
        Ok(maybe_acknowledged(&reports, floor.as_deref()))
    }

    /// Makes later session reads cover every batch that any coordinator acknowledged before
    /// `barrier` was begun.
    ///
    /// The session gains only what a single counter has covered. Batches that are spread over
    /// several counters would make all session reads inexact, for as long as the broker is down.
    pub(crate) async fn catch_up(
        &self,
        barrier: Barrier,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let options = ReadOptions::new(Consistency::Strong, left());
        let nothing = CountsQuery(Arc::new([]));
        let (Some(floor), None) = (self.session.floor(), self.session.uncovered_for()) else {
            return Box::pin(self.read(&nothing, &options)).await.map(drop);
        };
        let mut needed = self.session.shown().minus(&floor.batches);
        let reports = self.majority_behind(barrier, deadline, true).await?;
        needed.union_with(&maybe_acknowledged(&reports, Some(&floor)));
        let mut vouching = reports.iter().filter(|of| of.vouches());
        if let Some(report) = vouching.find(|of| needed.minus(&of.holds).is_empty()) {
            self.session
                .note_shown(&report.holds.beyond(&floor.batches));
            return Ok(());
        }
        let requirement = ReadRequirement {
            batches: needed,
            wait: left(),
            ..ReadRequirement::default()
        };
        let members = self.members.member_set();
        let deadlines = ReadDeadlines::at(deadline);
        let read = self.read_covering(&nothing, &options, &requirement, &members, deadlines);
        Box::pin(read).await.map(drop)
    }

    /// Whether a majority of `members` [vouches](CounterReport::vouches).
    pub(super) fn is_majority(&self, members: &MemberSet, reports: &[CounterReport]) -> bool {
        let others = self.members.neighbours.lock().named();
        let vouching = reports.iter().filter(|report| report.vouches());
        let vouching = vouching.map(|report| report.name.as_str()).collect();
        members.has_majority(&vouching, &others) && self.members.includes_senior_replica(&vouching)
    }

    /// Collects reports until a majority of the counters is complete and has applied `barrier`.
    async fn majority_behind(
        &self,
        barrier: Barrier,
        deadline: Instant,
        above_floor: bool,
    ) -> Result<Vec<CounterReport>, ReadError> {
        let members = self.members.member_set();
        let behind_barrier = |reports: &[CounterReport]| self.is_majority(&members, reports);
        let reports = self
            .reports_behind(
                barrier,
                members.iter(),
                deadline,
                above_floor,
                behind_barrier,
            )
            .await?;
        if !behind_barrier(&reports) {
            return Err(ReadError::NoMajority);
        }
        Ok(reports)
    }
}

/// The batches of all counters that applied the barrier, with their predecessors, minus the floor.
fn maybe_acknowledged(reports: &[CounterReport], floor: Option<&Floor>) -> Requirement {
    let mut everything = Requirement::default();
    for report in reports.iter().filter(|report| report.barriers) {
        everything.union_with(&report.holds);
    }
    // All counters may lack a batch although one of them holds its successor.
    let everything = everything.closed();
    match floor {
        Some(floor) => everything.minus(&floor.batches),
        None => everything,
    }
}

/// Everything that this coordinator acknowledged, and everything that it showed in an exact answer.
pub(crate) struct SessionRequirement {
    epoch: Epoch,
    state: Mutex<SessionState>,
    /// Since when reads have not been exact.
    uncovered: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct SessionState {
    shown: Requirement,
    floor: Option<Arc<Floor>>,
    /// Batches to add to the first floor, besides the result of the startup read.
    held: Requirement,
    /// What was dropped from `shown` and `floor`.
    dropped: Requirement,
    /// What other coordinators have announced as confirmed, which is never dropped.
    confirmed: Requirement,
}

impl SessionRequirement {
    pub(crate) fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            state: Mutex::default(),
            uncovered: Mutex::new(None),
        }
    }

    /// What exact answers have covered, without some of the floor.
    fn shown(&self) -> Requirement {
        self.state.lock().shown.clone()
    }

    /// What a read that begins now must cover in addition to the floor.
    pub(crate) fn requirement(&self, batcher: &Batcher) -> Requirement {
        let mut requirement = self.shown();
        requirement.add(self.epoch, batcher.confirmed());
        requirement
    }

    /// What a read that begins now must cover, including the floor.
    pub(crate) fn requirement_and_floor(&self, batcher: &Batcher) -> Requirement {
        let mut requirement = self.requirement(batcher);
        if let Some(floor) = self.floor() {
            requirement.union_with(&floor.batches);
        }
        requirement
    }

    /// Records what an exact answer covered: later answers must cover at least that.
    pub(crate) fn note_shown(&self, covered: &Requirement) {
        if !covered.is_empty() {
            self.state.lock().shown.union_with(covered);
        }
    }

    /// Records that another coordinator's batches up to `sequence` are confirmed. Later answers
    /// must cover them, even if every queue has lost them.
    pub(crate) fn note_confirmed(&self, epoch: Epoch, sequence: Sequence) {
        let state = &mut *self.state.lock();
        let known = state.confirmed.get(epoch);
        if epoch != self.epoch && known.is_none_or(|known| known.last() < sequence) {
            state.confirmed.add(epoch, sequence);
            state.shown.add(epoch, sequence);
        }
    }

    pub(crate) fn confirmed(&self) -> Requirement {
        self.state.lock().confirmed.clone()
    }

    /// Records what the counters held when an accepted loss plan was made: later answers must cover
    /// at least that. `held` has all epochs, too many to send with a read.
    pub(crate) fn note_held(&self, held: &Requirement) {
        let state = &mut *self.state.lock();
        match &state.floor {
            Some(floor) => state.shown.union_with(&held.beyond(&floor.batches)),
            None => state.held.union_with(held),
        }
    }

    /// Sets the floor to the result of the first startup read. Later calls leave the floor as it
    /// is.
    pub(crate) fn set_floor(&self, mut batches: Requirement) {
        let mut state = self.state.lock();
        batches.union_with(&std::mem::take(&mut state.held));
        let floor = Floor {
            batches,
            ..Floor::default()
        };
        state.floor.get_or_insert_with(|| Arc::new(floor));
    }

    /// The read floor; `None` before the startup read.
    pub(crate) fn floor(&self) -> Option<Arc<Floor>> {
        self.state.lock().floor.clone()
    }

    /// Shrinks `shown`, which is sent with every read. Merges `shown` into the floor if it has a
    /// new epoch, and removes from `shown` what the floor already has. The total requirement of
    /// exact answers does not change.
    pub(crate) fn raise_floor(&self) {
        let (floor, shown) = {
            let state = self.state.lock();
            let Some(floor) = &state.floor else { return };
            (Arc::clone(floor), state.shown.clone())
        };
        // The epochs of running coordinators advance constantly, and a counter may lag slightly.
        // Their progress alone does not justify a new floor that counters must cover again.
        let is_known = |(epoch, _)| floor.batches.get(epoch).is_some();
        // Done without the lock, which every read takes: the floor may be large.
        let raised = shown.beyond(&floor.batches);
        let next = if !raised.iter().all(is_known) {
            let mut batches = floor.batches.clone();
            batches.union_with(&raised);
            let number = floor.number + 1;
            Arc::new(Floor {
                number,
                batches,
                raised,
            })
        } else if raised.len() < shown.len() {
            Arc::clone(&floor)
        } else {
            return;
        };
        let mut state = self.state.lock();
        // `drop_all` may have replaced the floor meanwhile.
        if state
            .floor
            .as_ref()
            .is_some_and(|now| Arc::ptr_eq(now, &floor))
        {
            if next.number > floor.number {
                tracing::debug!(epochs = next.raised.len(), "read floor raised");
            }
            state.shown = state.shown.beyond(&next.batches);
            state.floor = Some(next);
        }
    }

    /// Everything that was dropped so far.
    pub(crate) fn dropped(&self) -> Requirement {
        self.state.lock().dropped.clone()
    }

    /// Drops what was never acknowledged from the requirement.
    pub(crate) fn drop_all(&self, never_acknowledged: &Requirement) {
        // This coordinator's batches are acknowledged or still in flight, so they stay required.
        let is_own = |(epoch, _)| epoch == self.epoch;
        let drops_own = never_acknowledged.iter().any(is_own);
        assert!(!drops_own, "own batches must stay in the read requirement");
        let mut state = self.state.lock();
        state.shown = state.shown.minus(never_acknowledged);
        if let Some(floor) = &mut state.floor {
            *floor = Arc::new(Floor {
                number: floor.number,
                batches: floor.batches.minus(never_acknowledged),
                raised: floor.raised.minus(never_acknowledged),
            });
        }
        state.dropped.union_with(never_acknowledged);
    }

    /// Records whether a read of this session was exact.
    pub(crate) fn note_exact(&self, exact: bool) {
        let mut since = self.uncovered.lock();
        if exact {
            *since = None;
        } else {
            since.get_or_insert_with(Instant::now);
        }
    }

    /// How long reads of this session have been inexact; `None` if the last one was exact.
    pub(crate) fn uncovered_for(&self) -> Option<Duration> {
        self.uncovered.lock().map(|since| since.elapsed())
    }
}
