//! Tests of commands to a counter that ingests a snapshot.
//!
//! Invariant: the log delivers only what a test sends.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::LocalCounter;
use headcount_log::{Delivered, Delivery, DeliveryError, DeliveryTag};
use headcount_model::{Batch, BatchId, Epoch, Partition, Partitioning};
use headcount_rpc::{ReadRequirement, Replica};
use headcount_store::memory::{MemoryReader, MemoryStore};
use headcount_store::{StoreReader, StoreShape};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// What a test sends.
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
        let store = MemoryStore::new(StoreShape {
            partitioning: Partitioning::SINGLE,
        });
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

    /// Finishes an ingest of a round before which the log had reported `losses` possible losses.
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

#[tokio::test]
async fn the_keys_of_a_snapshot_count_only_once_it_is_finished() {
    let world = World::start();
    world.control.send(Command::Begin).await.expect("it runs");
    let tenant = TenantName::new("t").expect("valid");
    let keys = Command::Keys(vec![(tenant, vec![ItemHash::of_id("1")])]);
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
    while world.counter.losses() == 0 {
        tokio::task::yield_now().await;
    }
    world.finish(0).await;
    assert_eq!(world.state().await, (0, false));
    world.control.send(Command::Begin).await.expect("it runs");
    world.finish(1).await;
    assert_eq!(world.state().await, (0, true), "by the next round");
}

/// docs/testing/schedules.md, 22: a batch from before the barrier may still wait in the queue of
/// the counter that ingests.
#[tokio::test]
async fn a_snapshot_brings_no_barrier() {
    let (peer, own) = (World::start(), World::start());
    let barrier = BatchId {
        partition: Partition(0),
        epoch: Epoch(1),
        sequence: 1,
    };
    let delivered = || Delivered::Batches(vec![Arc::new(Batch::new(barrier, 0, Vec::new()))]);
    peer.log.send(delivered()).expect("it runs");
    assert!(peer.has_passed(barrier, TEST_TIMEOUT).await);
    let position = peer.counter.reader.committed().position().live().clone();
    own.control.send(Command::Begin).await.expect("it runs");
    own.finish_at(position, 0).await;
    assert!(!own.has_passed(barrier, Duration::ZERO).await);
    own.log.send(delivered()).expect("it runs");
    assert!(own.has_passed(barrier, TEST_TIMEOUT).await);
}
