//! How a counter answers a query: when it waits, and which batches the answer covers.
//!
//! Invariant: the value and the coverage of an answer come from one commit. The disk is never read
//! while the committed state is locked.

use parking_lot::RwLockReadGuard;
use tokio::time::Instant;

use super::waiting::{Lack, TaskEnded};
use crate::LocalCounter;
use headcount_replication::{LossId, Requirement};
use headcount_rpc::{
    AllEpochs, Answer, Coverage, QueryError, ReadRequirement, Revision, TakenBack,
};
use headcount_store::{CommittedState, PendingRead, StoreReader};

/// A read guard on the committed state. No commit finishes while it is held.
pub(crate) type CommittedGuard<'c> = RwLockReadGuard<'c, CommittedState>;

impl<R: StoreReader> LocalCounter<R> {
    /// Answers from the first commit that covers `requirement`, or from the last commit once the
    /// wait is over.
    ///
    /// The read is begun under the lock of the state that the coverage describes, so both belong to
    /// the same commit, however long the read takes. An item of a later commit would be shown
    /// although no later read has to cover it, and could disappear again.
    pub(crate) async fn answer<T: Send + 'static>(
        &self,
        requirement: &ReadRequirement,
        value: impl Fn(&CommittedGuard<'_>) -> PendingRead<T>,
    ) -> Result<Answer<T>, QueryError> {
        // The last commit usually covers the requirement, so look there first: all readers share
        // the memory in which waiters register.
        let at_once = {
            let committed = self.reader.committed();
            let coverage = self.coverage_of(&committed, requirement);
            coverage.is_full().then(|| Answer {
                coverage,
                value: value(&committed),
            })
        };
        // Rare paths are boxed to keep every query's future small.
        let Answer { coverage, value } = match at_once {
            Some(answer) => answer,
            None => Box::pin(self.wait(requirement, value)).await?,
        };
        let value = match value {
            PendingRead::Known(value) => value,
            other => Box::pin(self.finish(other)).await?,
        };
        Ok(Answer { coverage, value })
    }

    async fn wait<T>(
        &self,
        requirement: &ReadRequirement,
        value: impl Fn(&CommittedGuard<'_>) -> T,
    ) -> Result<Answer<T>, QueryError> {
        let mut deadline = Instant::now() + requirement.wait;
        let mut lack = match self.look(requirement, deadline, &value) {
            Ok(answer) => return Ok(answer),
            Err(lack) => lack,
        };
        let waiters = self.progress.waiters();
        let is_proving = !requirement.barriers.is_empty();
        let _permit = waiters.enter(is_proving).ok_or(QueryError::Busy)?;
        loop {
            let mut registered = waiters.register(lack);
            // A commit before the registration did not wake this query, so look again.
            match self.look(requirement, deadline, &value) {
                Ok(answer) => return Ok(answer),
                Err(still) if still == lack => {}
                Err(another) => {
                    lack = another;
                    continue;
                }
            }
            if matches!(lack, Lack::Batch(_)) {
                self.progress.want();
            }
            let woken = tokio::time::timeout_at(deadline, registered.woken()).await;
            if woken.is_ok_and(|told| told == Err(TaskEnded)) {
                deadline = Instant::now();
            }
            match self.look(requirement, deadline, &value) {
                Ok(answer) => return Ok(answer),
                Err(another) => lack = another,
            }
        }
    }

    /// Answers from the last commit if it covers `requirement` or the deadline has passed;
    /// otherwise returns one thing that is missing.
    fn look<T>(
        &self,
        requirement: &ReadRequirement,
        deadline: Instant,
        value: impl Fn(&CommittedGuard<'_>) -> T,
    ) -> Result<Answer<T>, Lack> {
        let committed = self.reader.committed();
        let coverage = self.coverage_of(&committed, requirement);
        let covers = if requirement.barriers.is_empty() {
            coverage.is_full()
        } else {
            coverage.barriers
        };
        if covers || Instant::now() >= deadline {
            let value = value(&committed);
            Ok(Answer { coverage, value })
        } else {
            Err(self.lack(&committed, requirement))
        }
    }

    /// One thing that is required and that the committed state, or this incarnation, lacks.
    fn lack(&self, committed: &CommittedState, requirement: &ReadRequirement) -> Lack {
        if let Some(unseen) = self.progress.unseen(&requirement.barriers) {
            return Lack::Barrier(unseen);
        }
        if committed.complete() {
            committed.position().missing(&requirement.batches)
        } else {
            None
        }
        .map_or(Lack::Completeness, Lack::Batch)
    }

    /// The epochs that an answer names: at least those that changed after the commit `since`, or
    /// all.
    fn named(&self, committed: &CommittedState, since: Option<u64>, all: AllEpochs) -> Requirement {
        let position = committed.position();
        if self.is_alone {
            let with_holes = since.is_none().then(|| position.with_holes());
            return with_holes.unwrap_or_default();
        }
        match since.and_then(|commit| committed.changed_since(commit)) {
            Some(changed) => changed,
            None if all == AllEpochs::Omitted => Requirement::default(),
            None => position.requirement(),
        }
    }

    fn coverage_of(&self, committed: &CommittedState, requirement: &ReadRequirement) -> Coverage {
        // Changing `life` after a loss invalidates earlier answers. A machine restored from a
        // memory snapshot reuses commit numbers, and its log then reports a loss.
        let life = self.life.wrapping_add(self.progress.loss_mark());
        let commits = committed.commits();
        let is_known = |since: &Revision| since.leads_to(Revision { life, commits });
        let since = match requirement.since.filter(is_known) {
            Some(since) => Some(since.commits),
            None if requirement.whole_position => None,
            None => Some(0),
        };
        let covered = self.named(committed, since, requirement.all_epochs);
        let covers = || committed.position().covers(&requirement.batches);
        Coverage {
            life,
            // No commit finishes while the guard is held, so everything that a noted barrier proves
            // is in it.
            barriers: self.progress.has_seen(&requirement.barriers),
            has_batches: committed.complete() && covers(),
            covered,
            commits,
            // The number of losses increases only after the commit that makes the store not
            // complete. In between, this ID names the previous loss, and accepting that loss has no
            // effect any more.
            loss: (!committed.complete()).then(|| LossId::new(self.life, self.losses())),
            taken_back: TakenBack {
                erased: committed.erased().len() as u64,
                voids: committed.voids(),
                digest: committed.erased().digest(),
            },
        }
    }
}
