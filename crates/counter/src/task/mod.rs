//! The counter's task: it applies deliveries, commits all that are available in one commit, and
//! acknowledges them.
//!
//! Invariant: no delivery is acknowledged before its commit has returned, and none after a commit
//! has failed: the task ends, and with it the process. One commit holds everything that one
//! acknowledgement covers, batches and events alike.
//!
//! A batch that can't be decoded ends consumption, but not the task: the counter answers queries
//! until it is stopped.
//!
//! Where no append waits for the acknowledgement ([`Deliveries::commit_delay_max`] is not zero),
//! commits are delayed so that deliveries share a commit with those that follow. A query that waits
//! for one of these batches, or a barrier among them, causes the commit at once: the delay costs no
//! reader anything.
//!
//! On a full disk, a delivery that fails with `ENOSPC` is not acknowledged and leaves no trace. The
//! counter answers queries meanwhile, and resumes automatically once its store has space. Where
//! appends wait for the commit, they get an error. Behind a broker, all unacknowledged deliveries
//! return to the queue, and nothing is consumed until there is space: a delivery that is held for
//! long would exceed the broker's `consumer_timeout`.

pub(crate) mod apply;
mod arrivals;
#[cfg(test)]
mod commit_delay_tests;
pub(crate) mod control;
mod erasure;
pub(crate) mod executor;
#[cfg(test)]
mod full_tests;
#[cfg(test)]
mod halt_tests;
pub(crate) mod loss_acceptance;
#[cfg(test)]
mod loss_acceptance_tests;
pub(crate) mod metrics;
pub(crate) mod pending;

use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::query::progress::TaskProgress;
use crate::{Applied, LocalCounter};
use arrivals::Arrivals;
use control::{CounterControl, Ordered};
use headcount_log::{Delivered, Deliveries, Delivery, DeliveryError, DeliveryTag, LossEvidence};
use headcount_replication::{Batch, BatchId, Epoch};
use headcount_store::{Store, StoreError, StoreReader};
use loss_acceptance::Own;
use metrics::TaskMetrics;
use pending::Pending;

/// Interval at which the store is checked for failures, also while nothing is delivered.
const STORE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why a counter stopped before its log ended.
#[derive(Debug, Error)]
pub enum CounterError {
    /// The store failed. Nothing has been acknowledged since; a restart recovers.
    #[error("the store failed: {0}")]
    Store(#[from] StoreError),
    /// The log can't continue without an operator.
    #[error(transparent)]
    Deliveries(#[from] DeliveryError),
    /// The counter's thread could not be started, or it panicked.
    #[error("the counter thread failed: {0}")]
    Thread(String),
}

/// An event that the task handles.
pub(super) enum Event {
    /// A delivery, the end of deliveries, or an error.
    Delivered(Result<Option<Delivery>, DeliveryError>),
    /// The commit of the pending deliveries is due.
    CommitDue,
    /// A query waits for a batch, which may be pending.
    Wanted,
    /// A check of the store is due.
    CheckDue,
    /// A control command.
    Command(Ordered),
}

impl Event {
    /// The number of items, if the event is a delivery of batches; otherwise `None`.
    pub(super) fn items(&self) -> Option<usize> {
        match self {
            Self::Delivered(Ok(Some(Delivery {
                delivered: Delivered::Batches(batches),
                ..
            }))) => Some(batches.iter().map(|batch| batch.item_count()).sum()),
            _ => None,
        }
    }
}

/// A counter with its store and the consuming end of its log, not running yet.
pub struct CounterTask<S: Store, D: Deliveries> {
    own: Own,
    pub(super) store: S,
    pub(super) deliveries: D,
    pub(super) progress: TaskProgress,
    pending: Pending,
    arrivals: Arrivals,
    /// The batches that `pending` records. The allocation is reused.
    pub(super) recorded: Vec<BatchId>,
    commands: mpsc::Receiver<Ordered>,
    control: mpsc::Sender<Ordered>,
    /// One timer for the whole run: setting a new timer for each event would wake the thread that
    /// drives the timers.
    checks: Option<Interval>,
    pub(super) metrics: TaskMetrics,
}

impl<S: Store, D: Deliveries> CounterTask<S, D> {
    /// A counter called `name` in the incarnation `life`, and the handle that answers its queries.
    pub fn new(
        name: String,
        life: u64,
        store: S,
        deliveries: D,
    ) -> (Self, LocalCounter<S::Reader>) {
        let (progress, watching) = TaskProgress::new();
        let (control, commands) = mpsc::channel(1);
        let purger = CounterControl(control.clone()).into_purger();
        let handle = LocalCounter::new(name.clone(), life, store.reader(), watching, purger);
        let task = Self {
            own: Own { name, life },
            store,
            deliveries,
            progress,
            pending: Pending::default(),
            arrivals: Arrivals::default(),
            recorded: Vec::new(),
            commands,
            control,
            checks: None,
            metrics: TaskMetrics::new(),
        };
        (task, handle)
    }

    /// The handle that controls the counter while it runs.
    pub fn control(&self) -> CounterControl {
        CounterControl(self.control.clone())
    }

    /// Applies and acknowledges deliveries until the log ends, then closes the store. It blocks on
    /// the disk on the thread that polls it; [`host`](crate::host()) chooses that thread.
    ///
    /// # Errors
    /// If the store fails, or the log can't continue. Deliveries since the last commit are not
    /// acknowledged.
    pub async fn run(mut self) -> Result<(), CounterError> {
        loop {
            let event = self.next().await;
            if !self.handle(event).await? {
                return self.close();
            }
        }
    }

    /// Whether appends wait for their acknowledgement.
    pub(super) fn is_waited_for(&self) -> bool {
        self.deliveries.commit_delay_max().is_zero()
    }

    pub(super) fn close(self) -> Result<(), CounterError> {
        Ok(self.store.close()?)
    }

    /// Waits for the next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> Event {
        let due = self.pending.due;
        let checks = self.checks.get_or_insert_with(|| {
            let mut checks = tokio::time::interval(STORE_CHECK_INTERVAL);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            checks
        });
        let began = Instant::now();
        let event = tokio::select! {
            delivered = self.deliveries.next(), if !self.progress.is_halted() => {
                Event::Delivered(delivered)
            }
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                Event::CommitDue
            }
            _ = checks.tick() => Event::CheckDue,
            Some(command) = self.commands.recv() => Event::Command(command),
            () = self.progress.wanted(), if due.is_some() => Event::Wanted,
        };
        self.arrivals.note_wait(began.elapsed());
        event
    }

    /// Handles an event. Returns whether the task continues.
    pub(super) async fn handle(&mut self, event: Event) -> Result<bool, CounterError> {
        match event {
            Event::Delivered(delivered) => {
                self.store.check()?;
                match delivered {
                    Err(error @ DeliveryError::Undecodable { .. }) => self.halt(&error).await,
                    delivered => self.take(delivered?).await,
                }
            }
            Event::CommitDue => {
                self.commit_pending().await?;
                Ok(true)
            }
            Event::Wanted => {
                if self.progress.wants_any(&self.recorded) {
                    self.commit_pending().await?;
                }
                Ok(true)
            }
            // A store that failed in the background must not look healthy.
            Event::CheckDue => {
                self.store.check()?;
                self.check_disk_space().await?;
                Ok(true)
            }
            Event::Command(command) => {
                self.commit_pending().await?;
                assert!(
                    self.recorded.is_empty(),
                    "a command must run between commits"
                );
                Ok(!self.carry_out(command)?)
            }
        }
    }

    async fn take(&mut self, delivery: Option<Delivery>) -> Result<bool, CounterError> {
        let Some(Delivery { tag, delivered }) = delivery else {
            self.commit_pending().await?;
            return Ok(false);
        };
        let now = Instant::now();
        let due = now + self.deliveries.commit_delay_max();
        let pending = &mut self.pending;
        if pending.due.is_none() {
            self.progress.set_pending(Some(now));
            self.metrics.delivered(now);
        }
        pending.due = Some(pending.due.map_or(due, |earlier| earlier.min(due)));
        assert!(tag >= pending.up_to, "delivery tags must not decrease");
        pending.up_to = tag;
        pending.concerns_all |= !matches!(delivered, Delivered::Batches(_));
        match delivered {
            Delivered::Batches(batches) => self.apply_all(&batches)?,
            Delivered::HistoryComplete => self.store.set_complete(true),
            Delivered::Generation(kept) => pending.generation = Some(kept),
            Delivered::PossibleLoss { why } => {
                log_loss(&self.store, &why);
                self.store.set_complete(false);
                pending.losses += 1;
                pending.doubt = Some(why);
            }
        }
        if self.pending.is_due() || self.progress.wants_any(&self.recorded) {
            self.commit_pending().await?;
        }
        Ok(true)
    }

    /// Commits the pending deliveries and ends consumption for this incarnation: to continue would
    /// lose the batch that can't be decoded. Queries are answered from the committed state.
    async fn halt(&mut self, why: &DeliveryError) -> Result<bool, CounterError> {
        tracing::error!(%why, "consumption halted; this counter answers from its committed state");
        self.commit_pending().await?;
        self.deliveries.leave();
        self.progress.halt(why.to_string());
        Ok(true)
    }

    fn apply_all(&mut self, batches: &[Arc<Batch>]) -> Result<(), CounterError> {
        let pending = &mut self.pending;
        for batch in batches {
            let (applied, new) = apply::apply(&mut self.store, batch)?;
            // A redelivered correction meets the revisions that came after it.
            if applied != Applied::Skipped && !new.misses.is_empty() {
                self.progress.note_conflicts(batch, &new.misses);
            }
            self.deliveries.tell(batch.id(), new);
            match applied {
                Applied::Barrier => pending.barriers.push(batch.id()),
                Applied::Skipped => pending.redeliveries += 1,
                Applied::Counted {
                    new,
                    duplicates,
                    fork,
                } => {
                    pending.counted += new;
                    let corrections = self.store.take_corrections();
                    pending.corrections += corrections;
                    pending.duplicates += duplicates.saturating_sub(corrections);
                    pending.forks += u64::from(fork);
                    self.recorded.push(batch.id());
                    if fork {
                        log_fork(batch.id().epoch);
                    }
                }
            }
            if let Some(acceptance) = batch.acceptance() {
                pending.concerns_all = true;
                // A skipped acceptance took effect when it was first applied, or came with a
                // snapshot that made the counter complete.
                if applied != Applied::Skipped {
                    let losses = self.progress.losses() + pending.losses;
                    self.own.heed(&mut self.store, acceptance, losses);
                }
            }
            pending.items += batch.item_count();
            let weights = batch.items().readings().sizes().map(|size| size.weight);
            pending.weight += weights.sum::<usize>();
            // Barriers may have waited long in a node that was cut off from the broker, and history
            // marks have no timestamp.
            if batch.item_count() > 0 {
                let epoch = batch.id().epoch;
                let sealed_ms = batch.accepted_at_ms();
                pending.arrived_at =
                    Some(self.arrivals.note_batch(epoch, sealed_ms, Instant::now()));
            }
        }
        Ok(())
    }

    /// Commits, publishes and acknowledges the pending deliveries, or refuses them if the disk has
    /// no space.
    pub(super) async fn commit_pending(&mut self) -> Result<(), CounterError> {
        let pending = std::mem::take(&mut self.pending);
        if pending.due.is_none() {
            return Ok(());
        }
        let counter = &self.own.name;
        let batches = self.recorded.len();
        let span = tracing::debug_span!("commit", counter, batches);
        let (mut kept, duration) = span.in_scope(|| self.metrics.commit(|| self.store.commit()));
        if let (Ok(()), Some(generation)) = (&kept, pending.generation) {
            kept = self.store.set_generation(generation);
        }
        match kept {
            Err(error) if error.is_full() => {
                self.refuse(&pending, &error.to_string());
                return Ok(());
            }
            kept => kept?,
        }
        self.assert_committed();
        self.metrics.committed(&pending);
        for id in &self.recorded {
            let epoch = id.epoch;
            let sequence = id.sequence;
            tracing::debug!(parent: &span,  %epoch, sequence, "batch committed");
        }
        if let Some(why) = pending.doubt {
            self.progress.doubt(why);
        }
        self.progress.set_pending(None);
        let lag_ms = pending.arrived_at.map(|at| at.elapsed().as_millis() as u64);
        self.progress.note(&pending.barriers, |stats| {
            if let Some(lag_ms) = lag_ms {
                (stats.lag_ms, stats.applied_at) = (lag_ms, Some(Instant::now()));
            }
            stats.applied += batches as u64;
            stats.duplicates += pending.duplicates;
            stats.corrections += pending.corrections;
            stats.add_commit(duration);
            stats.redeliveries += pending.redeliveries;
            stats.forks += pending.forks;
            stats.losses += pending.losses;
        });
        if pending.losses > 0 {
            let commits = self.store.reader().committed().commits();
            self.progress.mark_loss(commits);
        }
        if pending.concerns_all {
            self.progress.changed();
        } else {
            self.progress.committed(&self.recorded);
        }
        self.recorded.clear();
        self.deliveries.acknowledge(pending.up_to).await;
        Ok(())
    }
}

/// Logs why batches may have been lost. A store that never had anything cannot have lost anything.
#[cold]
fn log_loss(store: &impl Store, why: &LossEvidence) {
    let reader = store.reader();
    let why = why.as_str();
    let committed = reader.committed();
    if committed.complete() || !committed.position().is_empty() {
        tracing::error!(
            why,
            "batches may have been lost; no answer of this counter is exact until it has caught up"
        );
    } else {
        tracing::info!(
            why,
            "this counter begins with a snapshot of a complete counter"
        );
    }
}

#[cold]
fn log_fork(epoch: Epoch) {
    tracing::error!(
        %epoch,
        "two coordinators share an epoch, as after a running machine was cloned; restart both \
         coordinators (no count is wrong)"
    );
}

impl<S: Store, D: Deliveries> CounterTask<S, D> {
    /// Asserts that readers see every batch that is about to be acknowledged.
    fn assert_committed(&self) {
        let reader = self.store.reader();
        let committed = reader.committed();
        let position = committed.position();
        for id in &self.recorded {
            let is_committed =
                (position.get(id.epoch)).is_some_and(|epoch| epoch.sequences.contains(id.sequence));
            assert!(
                is_committed,
                "a batch must be committed before it is acknowledged: {id:?}"
            );
        }
    }

    /// Refuses the pending deliveries, which the store discarded on a full disk. `why` is the
    /// error.
    pub(super) fn refuse(&mut self, pending: &Pending, why: &str) {
        self.recorded.clear();
        self.progress.set_pending(None);
        self.metrics.interrupted();
        let is_final = self.note_full(pending.up_to, why);
        if is_final {
            // The deliveries before these barriers were dropped, so the barriers have passed.
            self.progress.note(&pending.barriers, |_| {});
        }
        // The batches may be committed even if the generation is not.
        self.progress.changed();
    }

    /// Records that the disk is full and refuses deliveries. Returns whether they are dropped, not
    /// redelivered.
    fn note_full(&mut self, up_to: DeliveryTag, why: &str) -> bool {
        let told = format!("{why}; the counter resumes automatically once there is room");
        self.progress.set_full(Some(told));
        self.metrics.full.set(1.0);
        self.deliveries.refuse(up_to, why)
    }

    /// Polls whether the store is full, and pauses or resumes deliveries accordingly.
    pub(super) async fn check_disk_space(&mut self) -> Result<(), CounterError> {
        match (self.store.full(), self.progress.is_full()) {
            (Some(why), false) => {
                // The pending deliveries find no space either, and are refused.
                self.commit_pending().await?;
                if !self.progress.is_full() {
                    self.note_full(DeliveryTag::default(), &why);
                }
            }
            (None, true) => {
                self.progress.set_full(None);
                self.metrics.full.set(0.0);
                self.deliveries.resume();
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_replication::{Acceptance, Completes};
    use headcount_store::memory::MemoryStore;

    #[test]
    #[should_panic(expected = "must be committed before it is acknowledged")]
    fn an_applied_but_uncommitted_batch_cannot_be_acknowledged() {
        let store = MemoryStore::default();
        let (_log, deliveries) = headcount_log::local();
        let (mut task, _counter) = CounterTask::new("c".into(), 1, store, deliveries);
        let id = BatchId {
            epoch: Epoch(1),
            sequence: 1,
        };
        let acceptance = Acceptance {
            losses: Vec::new(),
            completes: Completes::Nobody,
        };
        let batch = Arc::new(Batch::accepting(id, 0, acceptance));
        task.apply_all(&[batch]).expect("applied");
        task.assert_committed();
    }
}
