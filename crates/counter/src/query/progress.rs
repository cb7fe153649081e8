//! The progress of a counter's task in this incarnation, for its status and for queries that wait.
//!
//! Invariant: a barrier is noted only after everything before it in the queue is committed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::conflicts::{ConflictTable, conflicts_of};
use super::waiting::Waiters;
use headcount_log::LossEvidence;
use headcount_model::{Conflict, MissedReading};
use headcount_replication::{Batch, BatchId, Epoch, LossId, Sequence};
use headcount_rpc::RecentConflicts;
use headcount_telemetry as telemetry;

/// The task's statistics since the process started.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TaskStats {
    /// Time from the arrival of the last applied batch to its commit, in milliseconds.
    pub lag_ms: u64,
    /// When the last batch was committed.
    pub applied_at: Option<Instant>,
    /// Batches applied.
    pub applied: u64,
    /// Items that had been counted before.
    pub duplicates: u64,
    /// Changes to known readings. They are not among the duplicates.
    pub corrections: u64,
    /// Mean duration of the last commits, in microseconds.
    pub commit_us: u64,
    /// Batches that were redelivered.
    pub redeliveries: u64,
    /// Snapshots ingested.
    pub snapshots: u64,
    /// Forks detected.
    pub forks: u64,
    /// How often the log reported a possible loss.
    pub losses: u64,
}

impl TaskStats {
    /// Updates the moving average of commit times, weighted like TCP's smoothed RTT (RFC 6298).
    pub(crate) fn add_commit(&mut self, duration: Duration) {
        let commit_us = duration.as_micros() as u64;
        self.commit_us = match self.commit_us {
            0 => commit_us,
            mean_us => (7 * mean_us + commit_us) / 8,
        };
    }
}

/// How long the last batch's lag is reported as the counter's lag. After that, the counter is idle.
const LAG_VALID: Duration = Duration::from_secs(10);

/// Maximum barrier epochs that are remembered. Each barrier has its own epoch and is queried within
/// seconds. If a barrier is forgotten, the node that waits for it publishes another.
const EPOCHS_MAX: usize = 16_384;

/// The last barrier of each epoch, with its arrival number. Earlier releases used one epoch for all
/// barriers of an incarnation; in such an epoch, a later barrier implies the earlier ones.
#[derive(Default)]
struct SeenBarriers {
    last: BTreeMap<Epoch, (Sequence, u64)>,
    /// The same entries, in order of arrival.
    by_note: BTreeMap<u64, Epoch>,
    notes: u64,
}

impl SeenBarriers {
    fn note(&mut self, id: &BatchId) {
        self.notes += 1;
        let last = self.last.entry(id.epoch).or_default();
        self.by_note.remove(&last.1);
        *last = (last.0.max(id.sequence), self.notes);
        self.by_note.insert(self.notes, id.epoch);
        if self.last.len() > EPOCHS_MAX
            && let Some((_, oldest)) = self.by_note.pop_first()
        {
            self.last.remove(&oldest);
        }
        assert_eq!(
            self.last.len(),
            self.by_note.len(),
            "both barrier indexes must have the same entries"
        );
    }

    fn has(&self, id: &BatchId) -> bool {
        let last = self.last.get(&id.epoch);
        last.is_some_and(|&(last, _)| last >= id.sequence)
    }
}

/// The state that the task and its queries share.
struct Shared {
    stats: Mutex<TaskStats>,
    barriers: Mutex<SeenBarriers>,
    waiters: Waiters,
    wanted: Notify,
    /// Changes with each loss.
    loss_mark: AtomicU64,
    /// Why batches may have been lost, and when that was reported.
    doubt: Mutex<Option<(LossEvidence, Instant)>>,
    /// When the oldest uncommitted delivery arrived.
    pending_since: Mutex<Option<Instant>>,
    catch_up: Mutex<Option<String>>,
    /// What the last catch-up brought, and when.
    last_catch_up: Mutex<Option<(String, Instant)>>,
    problem: OnceLock<String>,
    full: Mutex<Option<String>>,
    conflicts: Mutex<ConflictTable>,
}

/// The task's handle to the shared state. Dropping it tells all waiters that the task has ended.
pub(crate) struct TaskProgress(Arc<Shared>);

/// The queries' handle to the shared state; cheap to clone.
#[derive(Clone)]
pub(crate) struct Watching(Arc<Shared>);

impl TaskProgress {
    pub(crate) fn new() -> (Self, Watching) {
        let shared = Arc::new(Shared {
            stats: Mutex::default(),
            barriers: Mutex::default(),
            waiters: Waiters::new(),
            loss_mark: AtomicU64::new(0),
            wanted: Notify::new(),
            doubt: Mutex::default(),
            pending_since: Mutex::default(),
            catch_up: Mutex::default(),
            last_catch_up: Mutex::default(),
            problem: OnceLock::new(),
            full: Mutex::default(),
            conflicts: Mutex::default(),
        });
        let watching = Watching(Arc::clone(&shared));
        (Self(shared), watching)
    }

    /// Records barriers that passed through the queue and the other changes of a commit. Wakes the
    /// queries that wait for the barriers.
    pub(crate) fn note(&self, barriers: &[BatchId], change: impl FnOnce(&mut TaskStats)) {
        change(&mut self.0.stats.lock());
        if !barriers.is_empty() {
            let mut seen = self.0.barriers.lock();
            for id in barriers {
                seen.note(id);
            }
            drop(seen);
            self.0.waiters.wake_for_barriers(barriers);
        }
    }

    /// Records the conflicts among the misses of a batch.
    #[cold]
    pub(crate) fn note_conflicts(&self, batch: &Batch, misses: &[(usize, MissedReading)]) {
        let mut conflicts = conflicts_of(batch, misses);
        conflicts.sort_unstable();
        let mut table = self.0.conflicts.lock();
        let now = Instant::now();
        for same in conflicts.chunk_by(PartialEq::eq) {
            let (conflict, tenant) = same[0];
            let readings = same.len() as u64;
            table.add(conflict, tenant, readings, now);
            // The store counts the conflicting ones.
            if conflict != Conflict::Conflicting {
                telemetry::count(telemetry::CORRECTIONS_LOST, readings);
            }
        }
    }

    /// Wakes the queries that wait for one of these committed batches.
    pub(crate) fn committed(&self, batches: &[BatchId]) {
        self.0.waiters.wake_for_batches(batches);
    }

    /// Wakes all waiters, after a change that may concern any of them: the store is complete, or
    /// has ingested a position.
    pub(crate) fn changed(&self) {
        self.0.waiters.wake_all();
    }

    /// Resolves once a query waits for more than the last commit has.
    pub(crate) async fn wanted(&self) {
        self.0.wanted.notified().await;
    }

    /// Whether a query waits for one of these uncommitted batches.
    pub(crate) fn wants_any(&self, batches: &[BatchId]) -> bool {
        self.0.waiters.lacks_any(batches)
    }

    /// Changes the loss mark after a possible loss. `commits` is the store's commit count.
    pub(crate) fn mark_loss(&self, commits: u64) {
        let mark = LossId::new(commits, self.losses()).0;
        self.0.loss_mark.store(mark, Ordering::Release);
    }

    /// Records why batches may have been lost.
    pub(crate) fn doubt(&self, why: LossEvidence) {
        *self.0.doubt.lock() = Some((why, Instant::now()));
    }

    /// Records when the oldest uncommitted delivery arrived.
    pub(crate) fn set_pending(&self, since: Option<Instant>) {
        *self.0.pending_since.lock() = since;
    }

    /// Records that nothing more is taken from the log in this incarnation, and why.
    pub(crate) fn halt(&self, why: String) {
        // Keep the first reason.
        let _ = self.0.problem.set(why);
    }

    /// Whether nothing more is taken from the log in this incarnation.
    pub(crate) fn is_halted(&self) -> bool {
        self.0.problem.get().is_some()
    }

    /// Records why the disk has no space, or with `None` that it has space again.
    pub(crate) fn set_full(&self, why: Option<String>) {
        *self.0.full.lock() = why;
    }

    /// Whether the disk had no space at the last check.
    pub(crate) fn is_full(&self) -> bool {
        self.0.full.lock().is_some()
    }

    /// How often the log has reported a possible loss.
    pub(crate) fn losses(&self) -> u64 {
        self.0.stats.lock().losses
    }
}

impl Drop for TaskProgress {
    fn drop(&mut self) {
        self.0.waiters.end();
    }
}

impl Watching {
    /// The task's current statistics.
    pub(crate) fn stats(&self) -> TaskStats {
        *self.0.stats.lock()
    }

    /// The last day's conflicts.
    pub(crate) fn conflicts(&self) -> Vec<RecentConflicts> {
        self.0.conflicts.lock().entries(Instant::now())
    }

    /// How far the counter is behind, in milliseconds: how long the last batch waited for its
    /// commit, unless that was long ago, or the time that the present commit takes if that is
    /// longer.
    pub(crate) fn lag_ms(&self) -> u64 {
        let pending = self.0.pending_since.lock().map(|since| since.elapsed());
        let pending_ms = pending.unwrap_or_default().as_millis() as u64;
        let stats = self.stats();
        let is_recent = |at: Instant| at.elapsed() < LAG_VALID;
        if stats.applied_at.is_some_and(is_recent) {
            stats.lag_ms.max(pending_ms)
        } else {
            pending_ms
        }
    }

    /// A number that changes with each loss.
    pub(crate) fn loss_mark(&self) -> u64 {
        self.0.loss_mark.load(Ordering::Acquire)
    }

    /// The queries that wait.
    pub(crate) fn waiters(&self) -> &Waiters {
        &self.0.waiters
    }

    /// Signals that a query waits for a batch that the last commit lacks. The task then commits the
    /// batch at once if it has applied it.
    pub(crate) fn want(&self) {
        self.0.wanted.notify_one();
    }

    /// Records what the counter does, or waits for, to become complete.
    pub(crate) fn set_catch_up(&self, what: Option<String>) {
        *self.0.catch_up.lock() = what;
    }

    /// What the counter does, or waits for, to become complete.
    pub(crate) fn catch_up(&self) -> Option<String> {
        self.0.catch_up.lock().clone()
    }

    /// Records what a catch-up has brought.
    pub(crate) fn set_last_catch_up(&self, what: String) {
        *self.0.last_catch_up.lock() = Some((what, Instant::now()));
    }

    /// What the last catch-up of this incarnation brought, and when.
    pub(crate) fn last_catch_up(&self) -> Option<(String, Instant)> {
        self.0.last_catch_up.lock().clone()
    }

    /// Why batches may have been lost, as the log last reported in this incarnation, and when.
    pub(crate) fn doubt(&self) -> Option<(LossEvidence, Instant)> {
        self.0.doubt.lock().clone()
    }

    /// Why nothing is taken from the log, for the rest of this incarnation or while the disk is
    /// full; `None` while the counter consumes.
    pub(crate) fn problem(&self) -> Option<String> {
        let halted = self.0.problem.get().cloned();
        halted.or_else(|| self.0.full.lock().clone())
    }

    /// Whether all `barriers`, or later ones of their epochs, have passed through the queue in this
    /// incarnation.
    pub(crate) fn has_seen(&self, barriers: &[BatchId]) -> bool {
        self.unseen(barriers).is_none()
    }

    /// The first of `barriers` that has not passed through the queue in this incarnation. A later
    /// barrier of the same epoch also counts.
    pub(crate) fn unseen(&self, barriers: &[BatchId]) -> Option<BatchId> {
        if barriers.is_empty() {
            return None;
        }
        let seen = self.0.barriers.lock();
        barriers.iter().find(|id| !seen.has(id)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seen_barriers_are_bounded_and_the_oldest_is_evicted() {
        let (progress, watching) = TaskProgress::new();
        let barrier = |epoch: usize| BatchId {
            epoch: Epoch(epoch as u128),
            sequence: 1,
        };
        for epoch in 0..EPOCHS_MAX {
            progress.note(&[barrier(epoch)], |_| {});
        }
        // The first barrier is noted again, so another one is the oldest.
        progress.note(&[barrier(0), barrier(EPOCHS_MAX)], |_| {});
        assert!(watching.has_seen(&[barrier(0), barrier(2), barrier(EPOCHS_MAX)]));
        assert!(!watching.has_seen(&[barrier(1)]));
        let noted = watching.0.barriers.lock();
        assert_eq!(
            (noted.last.len(), noted.by_note.len()),
            (EPOCHS_MAX, EPOCHS_MAX)
        );
    }
}
