//! Commands to a running counter: ingest a peer's keys, write a checkpoint, purge, or stop.
//!
//! Invariant: a command is executed between two commits, and its sender receives the outcome. No
//! command carries many more than [`INGEST_ITEMS_MAX`] items.

use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use super::{CounterError, CounterTask};
use crate::query::erasure::PurgeOf;
use crate::snapshot::Part;
use headcount_log::Deliveries;
use headcount_model::plural::counted;
use headcount_model::{GroupKind, GroupName, ItemHash, ReadingBatch};
use headcount_replication::Position;
use headcount_store::{Store, StoreError};

/// Items per command while a snapshot is ingested.
const INGEST_ITEMS_MAX: usize = 16_384;

/// Keys of a snapshot, by tenant.
#[derive(Default)]
pub(crate) struct SnapshotKeys {
    groups: Vec<(GroupName, Vec<ItemHash>)>,
    readings: Vec<ReadingBatch>,
}

/// A command to the task.
pub(crate) enum Command {
    /// Begins an ingest; an unfinished one is abandoned.
    Begin,
    /// Stages keys for the ingest.
    Keys(SnapshotKeys),
    /// Adds all staged keys to the store at once.
    Finish {
        /// The position of the snapshot.
        position: Position,
        /// The number of possible losses reported when the round began. If set, the store becomes
        /// complete unless the log has reported another loss since.
        completes: Option<u64>,
    },
    /// Discards the staged keys.
    Abandon,
    /// Begins a checkpoint of everything that is committed.
    Checkpoint,
    /// Starts a purge. If a tenant is given, its name is reopened when the purge ends.
    Purge(PurgeOf),
    /// Ends the task.
    Stop,
}

/// A command and its reply channel. The error names the operation that ran out of disk space.
pub(crate) type Ordered = (Command, oneshot::Sender<Result<(), String>>);

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ControlError {
    /// The counter's task has ended.
    #[error("the counter has stopped")]
    Ended,
    /// The disk has no space. An ingest is abandoned.
    #[error("the disk is full: {0}")]
    Full(String),
}

/// Controls a running counter: ingests a peer's keys into its store, or stops it. Cheap to clone;
/// only one ingest may run at a time.
#[derive(Clone)]
pub struct CounterControl(pub(crate) mpsc::Sender<Ordered>);

impl CounterControl {
    /// Ends the task as the end of the log would: the store is closed, and unacknowledged
    /// deliveries are redelivered.
    ///
    /// # Errors
    /// If the task has already ended.
    pub async fn stop(&self) -> Result<(), ControlError> {
        self.send(Command::Stop).await
    }

    /// Whether the task has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.0.is_closed()
    }

    /// Sends a command and waits for its outcome.
    pub(crate) async fn send(&self, command: Command) -> Result<(), ControlError> {
        let (done, outcome) = oneshot::channel();
        let sent = self.0.send((command, done)).await;
        sent.map_err(|_| ControlError::Ended)?;
        let outcome = outcome.await.map_err(|_| ControlError::Ended)?;
        outcome.map_err(ControlError::Full)
    }
}

impl<S: Store, D: Deliveries> CounterTask<S, D> {
    /// Executes a command. Returns whether the task must end.
    pub(crate) fn carry_out(&mut self, (command, done): Ordered) -> Result<bool, CounterError> {
        let stop = matches!(command, Command::Stop);
        let is_of_ingest = !matches!(command, Command::Checkpoint | Command::Purge(_));
        let outcome = match self.execute(command) {
            Err(error) if error.is_full() => {
                if is_of_ingest {
                    // The staged keys are incomplete; discard them.
                    self.store.abandon_ingest();
                }
                Err(error.to_string())
            }
            executed => Ok(executed?),
        };
        // The sender may no longer wait for the outcome.
        let _ = done.send(outcome);
        Ok(stop)
    }

    fn execute(&mut self, command: Command) -> Result<(), StoreError> {
        match command {
            Command::Begin => self.store.begin_ingest()?,
            Command::Keys(keys) => {
                for (group, hashes) in keys.groups {
                    self.store.ingest(&group, &hashes)?;
                }
                for readings in keys.readings {
                    self.store.ingest_readings(&readings)?;
                }
            }
            Command::Finish {
                position,
                completes,
            } => {
                // A snapshot that was fetched in this round does not repair a loss that was
                // reported since the round began.
                let complete = completes == Some(self.progress.losses());
                self.store.finish_ingest(&position, complete)?;
                self.progress.note(&[], |stats| stats.snapshots += 1);
                self.progress.changed();
            }
            Command::Abandon => self.store.abandon_ingest(),
            Command::Checkpoint => self.store.checkpoint()?,
            Command::Purge(PurgeOf::Readings) => self.store.purge_readings()?,
            Command::Purge(PurgeOf::Tenants(reopen)) => self.store.purge(reopen.as_ref())?,
            Command::Stop => {}
        }
        Ok(())
    }
}

/// Collects the keys of a snapshot for the commands that carry them.
#[derive(Default)]
pub(crate) struct SnapshotCollector {
    pub position: Option<Position>,
    pub keys: SnapshotKeys,
    waiting: usize,
    pub items: u64,
    pub sightings: u64,
    pub readings: u64,
    /// Voids still to be subtracted from the ids, which arrive later.
    voids: u64,
}

impl SnapshotCollector {
    /// Progress text for operators. Sightings arrive first, so an item count alone would look
    /// stuck.
    pub(crate) fn progress(&self) -> String {
        let items = counted(self.items, "item");
        match self.sightings {
            _ if self.readings > 0 && self.items == 0 => counted(self.readings, "reading"),
            _ if self.readings > 0 => format!("{items} and {}", counted(self.readings, "reading")),
            0 => items,
            events => format!("{} and {items}", counted(events, "event")),
        }
    }

    /// Adds a part. Returns the keys to send, once there are enough.
    pub(crate) fn take(&mut self, part: Part) -> Option<SnapshotKeys> {
        match part {
            Part::Head { position, .. } => self.position = Some(position),
            Part::Keys {
                tenant: group,
                hashes,
            } => {
                self.waiting += hashes.len();
                match group.kind() {
                    GroupKind::Ids => {
                        let voided = self.voids.min(hashes.len() as u64);
                        self.voids -= voided;
                        self.items += hashes.len() as u64 - voided;
                    }
                    GroupKind::Sightings => self.sightings += hashes.len() as u64,
                    GroupKind::Voids => self.voids += hashes.len() as u64,
                    GroupKind::Horizon | GroupKind::Mark | GroupKind::ReadingIds => {}
                }
                self.keys.groups.push((group, hashes));
            }
            Part::Readings(readings) => {
                self.waiting += readings.len();
                self.readings += readings.len() as u64;
                self.keys.readings.push(*readings);
            }
            Part::End => {}
        }
        (self.waiting >= INGEST_ITEMS_MAX).then(|| {
            self.waiting = 0;
            std::mem::take(&mut self.keys)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::LocalCounter;
    use headcount_log::{Delivered, Delivery, DeliveryError, DeliveryTag};
    use headcount_replication::{Batch, BatchId, Epoch};
    use headcount_rpc::{ReadRequirement, Replica};
    use headcount_store::StoreReader;
    use headcount_store::memory::{MemoryReader, MemoryStore};

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// A log that delivers what a test sends.
    struct Sent(mpsc::UnboundedReceiver<Delivered>);

    impl Deliveries for Sent {
        async fn next(&mut self) -> Result<Option<Delivery>, DeliveryError> {
            let tag = DeliveryTag::default();
            let delivered = self.0.recv().await;
            Ok(delivered.map(|delivered| Delivery { tag, delivered }))
        }

        fn commit_delay_max(&self) -> Duration {
            Duration::ZERO
        }

        fn refuse(&mut self, _: DeliveryTag, _: &str) -> bool {
            false
        }

        async fn acknowledge(&mut self, _: DeliveryTag) {}
    }

    /// A counter with an empty store that is not complete, and the log that it consumes.
    struct World {
        log: mpsc::UnboundedSender<Delivered>,
        control: CounterControl,
        counter: LocalCounter<MemoryReader>,
    }

    impl World {
        fn start() -> Self {
            let store = MemoryStore::default();
            let (log, deliveries) = mpsc::unbounded_channel();
            let (task, counter) = CounterTask::new("c".into(), 1, store, Sent(deliveries));
            let control = task.control();
            tokio::spawn(task.run());
            Self {
                log,
                control,
                counter,
            }
        }

        /// Finishes an ingest of a round before which the log had reported `losses` possible
        /// losses.
        async fn finish(&self, losses: u64) {
            self.finish_at(Position::default(), losses).await;
        }

        async fn finish_at(&self, position: Position, losses: u64) {
            let finish = Command::Finish {
                position,
                completes: Some(losses),
            };
            self.control.send(finish).await.expect("it runs");
        }

        /// Whether `barrier` has passed, after at most this time.
        async fn has_passed(&self, barrier: BatchId, wait: Duration) -> bool {
            let requirement = ReadRequirement {
                barriers: vec![barrier],
                wait,
                ..ReadRequirement::default()
            };
            let coverage = self.counter.coverage(&requirement).await;
            coverage.expect("it runs").barriers
        }

        /// The number of items, and whether the counter is complete.
        async fn state(&self) -> (u64, bool) {
            let status = self.counter.status().await.expect("it runs");
            (status.items, status.complete)
        }
    }

    /// A counter that is read while it ingests a snapshot must not show two counts for one
    /// position.
    #[tokio::test]
    async fn the_keys_of_a_snapshot_count_only_once_it_is_finished() {
        let world = World::start();
        world.control.send(Command::Begin).await.expect("it runs");
        let group = GroupName::new("t").expect("valid");
        let keys = Command::Keys(SnapshotKeys {
            groups: vec![(group, vec![ItemHash::of_id("1")])],
            readings: Vec::new(),
        });
        world.control.send(keys).await.expect("it runs");
        assert_eq!(world.state().await, (0, false));
        world.finish(0).await;
        assert_eq!(world.state().await, (1, true));
    }

    /// The peer may have applied what was lost only after it sent the snapshot.
    #[tokio::test]
    async fn a_snapshot_does_not_repair_a_loss_that_was_reported_during_its_round() {
        let world = World::start();
        world.control.send(Command::Begin).await.expect("it runs");
        let lost = Delivered::PossibleLoss { why: "test".into() };
        world.log.send(lost).expect("it runs");
        let reported = async {
            while world.counter.losses() == 0 {
                tokio::task::yield_now().await;
            }
        };
        let reported = tokio::time::timeout(Duration::from_secs(30), reported).await;
        reported.expect("the loss is reported");
        world.finish(0).await;
        assert_eq!(world.state().await, (0, false));
        world.control.send(Command::Begin).await.expect("it runs");
        world.finish(1).await;
        assert_eq!(world.state().await, (0, true), "by the next round");
    }

    /// A counter ingests the snapshot of a peer that has passed a barrier. A batch from before the
    /// barrier may still wait in the ingesting counter's own queue.
    #[tokio::test]
    async fn a_snapshot_does_not_mark_barriers_as_passed() {
        let peer = World::start();
        let own = World::start();
        let barrier = BatchId {
            epoch: Epoch(1),
            sequence: 1,
        };
        let delivered = || Delivered::Batches(vec![Arc::new(Batch::new(barrier, 0, Vec::new()))]);
        peer.log.send(delivered()).expect("it runs");
        assert!(peer.has_passed(barrier, TEST_TIMEOUT).await);
        let position = peer.counter.reader.committed().position().clone();
        own.control.send(Command::Begin).await.expect("it runs");
        own.finish_at(position, 0).await;
        assert!(!own.has_passed(barrier, Duration::ZERO).await);
        own.log.send(delivered()).expect("it runs");
        assert!(own.has_passed(barrier, TEST_TIMEOUT).await);
    }
}
