//! Tests of anti-entropy: several counters in one process over a log that can lose what it queued.
//!
//! Invariant: every test waits for a condition; only the log and the disks are simulated.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::*;
use crate::CounterTask;
use crate::snapshot::SnapshotEncoder;
use headcount_log::{AppendError, Delivered, Deliveries, Delivery, DeliveryError, DeliveryTag};
use headcount_model::{ItemHash, NewItems, TenantItems, TenantName};
use headcount_replication::{BarrierEpochs, Batch, Entropy, Epoch, Sequence};
use headcount_rpc::{
    Answering, Answers, ErasureReply, ErasureRequest, Query, QueryError, SnapshotStream, Status,
};
use headcount_store::Store;
use headcount_store::memory::{MemoryReader, MemoryStore};

mod backups;
mod healing;
mod long_position;

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Intervals and timeouts of anti-entropy in these tests.
const OPTIONS: AntiEntropyOptions = AntiEntropyOptions {
    incomplete_interval: Duration::from_millis(10),
    complete_interval: Duration::from_millis(10),
    ask_timeout: Duration::from_millis(100),
    snapshot_idle_timeout: TEST_TIMEOUT,
};

/// One counter's queue, which an operator can purge.
#[derive(Clone, Default)]
struct Queue {
    waiting: Arc<Mutex<VecDeque<Delivered>>>,
    held: Arc<Mutex<bool>>,
    /// How long each delivery takes.
    slow: Arc<Mutex<Duration>>,
    changed: Arc<Notify>,
}

impl Queue {
    fn push(&self, delivered: Delivered) {
        self.waiting.lock().push_back(delivered);
        self.changed.notify_one();
    }

    /// Pauses or resumes deliveries.
    fn hold(&self, held: bool) {
        *self.held.lock() = held;
        self.changed.notify_one();
    }

    fn purge(&self) {
        self.waiting.lock().clear();
    }
}

impl Deliveries for Queue {
    async fn next(&mut self) -> Result<Option<Delivery>, DeliveryError> {
        loop {
            let slow = *self.slow.lock();
            if !slow.is_zero() && !self.waiting.lock().is_empty() {
                tokio::time::sleep(slow).await;
            }
            if !*self.held.lock()
                && let Some(delivered) = self.waiting.lock().pop_front()
            {
                let tag = DeliveryTag::default();
                return Ok(Some(Delivery { tag, delivered }));
            }
            self.changed.notified().await;
        }
    }

    fn commit_delay_max(&self) -> Duration {
        Duration::ZERO
    }

    fn refuse(&mut self, _: DeliveryTag, _: &str) -> bool {
        false
    }

    async fn acknowledge(&mut self, _: DeliveryTag) {}
}

#[derive(Clone)]
struct Fanout(Arc<Vec<Queue>>);

impl Log for Fanout {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        for queue in self.0.iter() {
            queue.push(Delivered::Batches(vec![Arc::clone(&batch)]));
        }
        Ok(None)
    }
}

/// A counter as its peers see it, and whether its snapshots end before their keys.
struct Near(
    String,
    LocalCounter<MemoryReader>,
    MemoryReader,
    Arc<AtomicBool>,
);

impl<Q: Query> Answers<Q> for Near
where
    LocalCounter<MemoryReader>: Answers<Q>,
{
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
        self.1.read(query, requirement)
    }
}

impl Replica for Near {
    fn growth(&self) -> BoxFuture<'_, Result<headcount_model::Growth, QueryError>> {
        std::future::ready(Ok(Default::default())).boxed()
    }

    fn erasure(&self, _: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        std::future::ready(Ok(ErasureReply::default())).boxed()
    }

    fn name(&self) -> &str {
        &self.0
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        self.1.status()
    }
}

impl Peer for Near {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
        async {
            let snapshot = self.2.snapshot();
            let snapshot = snapshot.map_err(|error| QueryError::Store(error.to_string()))?;
            let frames = SnapshotEncoder::new(snapshot).map(|frame| {
                frame
                    .map(Into::into)
                    .map_err(|error| QueryError::Store(error.to_string()))
            });
            let is_cut = self.3.load(Ordering::SeqCst);
            // The head and the position: everything that the counter checks except the end.
            let frames = frames.take(if is_cut { 2 } else { usize::MAX });
            Ok(futures_util::stream::iter(frames).boxed())
        }
        .boxed()
    }
}

/// Reports that batches may not reach a counter while `passed_by` is set, and counts its calls.
fn passes_by_where(passed_by: &Arc<AtomicBool>, asked: &Arc<AtomicU64>) -> NotReached {
    let passed_by = Arc::clone(passed_by);
    let asked = Arc::clone(asked);
    Arc::new(move |_| {
        asked.fetch_add(1, Ordering::SeqCst);
        passed_by
            .load(Ordering::SeqCst)
            .then(|| "k does not publish to it".to_owned())
    })
}

/// Barriers with a short timeout.
fn barriers(
    own: &LocalCounter<MemoryReader>,
    log: &Fanout,
    epoch: u128,
) -> Barriers<MemoryReader, Fanout> {
    let epochs = BarrierEpochs::new(Epoch(epoch), Entropy::default);
    Barriers::new(own.clone(), log.clone(), epochs).within(TEST_TIMEOUT / 60)
}

/// Starts a counter with an empty store that consumes from `queue`.
fn start_counter(
    at: usize,
    complete: bool,
    queue: Queue,
) -> (CounterControl, LocalCounter<MemoryReader>, MemoryReader) {
    let mut store = MemoryStore::default();
    store.set_complete(complete);
    store.commit().expect("commits");
    let reader = store.reader();
    let (task, counter) = CounterTask::new(format!("c{at}"), 1, store, queue);
    let control = task.control();
    tokio::spawn(task.run());
    (control, counter, reader)
}

struct World {
    log: Fanout,
    counters: Vec<LocalCounter<MemoryReader>>,
    /// Whether batches are appended that do not reach every counter.
    passed_by: Arc<AtomicBool>,
    /// How often anti-entropy has checked `passed_by`.
    asked: Arc<AtomicU64>,
    /// Whether all snapshots end before their keys, without an error.
    cut: Arc<AtomicBool>,
}

impl World {
    /// Starts one counter with anti-entropy for each entry of `complete`.
    fn new(complete: &[bool]) -> Self {
        let queues: Vec<Queue> = complete.iter().map(|_| Queue::default()).collect();
        let log = Fanout(Arc::new(queues));
        let passed_by = Arc::new(AtomicBool::new(false));
        let asked = Arc::new(AtomicU64::new(0));
        let not_reached = passes_by_where(&passed_by, &asked);
        let cut = Arc::new(AtomicBool::new(false));
        let mut parts = Vec::new();
        for (at, &complete) in complete.iter().enumerate() {
            parts.push(start_counter(at, complete, log.0[at].clone()));
        }
        let near = |at: usize| {
            let (_, counter, reader) = &parts[at];
            let name = format!("c{at}");
            let counter = counter.clone();
            let reader = reader.clone();
            Arc::new(Near(name, counter, reader, Arc::clone(&cut))) as Arc<dyn Peer>
        };
        for (at, (control, counter, _)) in parts.iter().enumerate() {
            let others: Vec<_> = (0..parts.len())
                .filter(|&other| other != at)
                .map(near)
                .collect();
            let anti_entropy = AntiEntropy::new(
                counter.clone(),
                control.clone(),
                barriers(counter, &log, 100 + at as u128),
                Cluster {
                    peers: Arc::new(move || others.clone()),
                    not_reached: Arc::clone(&not_reached),
                },
                OPTIONS,
            );
            tokio::spawn(anti_entropy.run());
        }
        Self {
            log,
            counters: parts.into_iter().map(|(_, counter, _)| counter).collect(),
            passed_by,
            asked,
            cut,
        }
    }

    async fn post(&self, epoch: u128, sequence: Sequence) {
        self.log
            .append(batch(epoch, sequence))
            .await
            .expect("appended");
    }

    async fn state(&self, at: usize) -> (u64, bool) {
        let status = self.counters[at].status().await.expect("runs");
        (status.items, status.complete && status.holes == 0)
    }

    async fn wait(&self, at: usize, items: u64) {
        self.wait_for(at, (items, true)).await;
    }

    async fn wait_for(&self, at: usize, expected: (u64, bool)) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.state(at).await != expected {
            let state = self.state(at).await;
            assert!(
                Instant::now() < deadline,
                "c{at} is {state:?}, not {expected:?}"
            );
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

fn batch(epoch: u128, sequence: Sequence) -> Arc<Batch> {
    let id = BatchId {
        epoch: Epoch(epoch),
        sequence,
    };
    let items = TenantItems {
        tenant: TenantName::new("t").expect("valid").into(),
        hashes: [ItemHash::of_id(&format!("{epoch}-{sequence}"))].into(),
    };
    Arc::new(Batch::new(id, 0, vec![items]))
}

#[tokio::test]
async fn a_newcomer_becomes_complete() {
    let world = World::new(&[true, true, false]);
    world.log.0[2].hold(true);
    world.post(1, 1).await;
    world.post(1, 2).await;
    world.wait(0, 2).await;
    world.log.0[2].purge();
    world.log.0[2].hold(false);
    world.wait(2, 2).await;
}

/// A proxy can end a response as if it were whole.
#[tokio::test]
async fn a_snapshot_that_ends_early_is_not_ingested() {
    let world = World::new(&[true, false]);
    world.log.0[1].hold(true);
    world.post(1, 1).await;
    world.wait(0, 1).await;
    world.cut.store(true, Ordering::SeqCst);
    world.log.0[1].purge();
    world.log.0[1].hold(false);
    let deadline = Instant::now() + TEST_TIMEOUT;
    while world.asked.load(Ordering::SeqCst) < 4 {
        assert_eq!(world.state(1).await, (0, false));
        assert!(Instant::now() < deadline, "rounds continue");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    world.cut.store(false, Ordering::SeqCst);
    world.wait(1, 1).await;
}

/// The counter would miss a batch that is appended without its queue.
#[tokio::test]
async fn a_new_counter_is_incomplete_until_all_coordinators_reach_it() {
    let world = World::new(&[true, true]);
    world.post(1, 1).await;
    world.wait(1, 1).await;
    world.passed_by.store(true, Ordering::SeqCst);
    world.log.0[1].push(Delivered::PossibleLoss { why: "test".into() });
    let deadline = Instant::now() + TEST_TIMEOUT;
    while world.asked.load(Ordering::SeqCst) < 3 {
        assert!(Instant::now() < deadline, "rounds continue");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(world.state(1).await, (1, false));
    world.passed_by.store(false, Ordering::SeqCst);
    world.wait(1, 1).await;
}

#[tokio::test]
async fn a_counter_whose_log_lost_something_is_complete_again_after_a_round() {
    let world = World::new(&[true, true]);
    world.post(1, 1).await;
    world.log.0[0].push(Delivered::PossibleLoss { why: "test".into() });
    world.wait(0, 1).await;
    let status = world.counters[0].status().await.expect("runs");
    assert_eq!(status.snapshots, 1);
}

#[tokio::test]
async fn without_a_complete_counter_nobody_becomes_complete() {
    let world = World::new(&[false, false]);
    world.post(1, 1).await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    while world.state(0).await.0 != 1 || world.state(1).await.0 != 1 {
        assert!(Instant::now() < deadline, "both count");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    // Several rounds of both counters, each of which ends with this text.
    for counter in world.counters.iter().cycle().take(6) {
        counter.set_catch_up(None);
        let waits = Some("waits for a complete counter".to_owned());
        while counter.status().await.expect("runs").catch_up != waits {
            assert!(Instant::now() < deadline, "rounds continue");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
    assert_eq!(world.state(0).await, (1, false));
    assert_eq!(world.state(1).await, (1, false));
}

/// The peer lost its disk after it had reported what it holds.
#[tokio::test]
async fn a_snapshot_missing_reported_batches_is_not_ingested() {
    let log = Fanout(Arc::new(vec![Queue::default(), Queue::default()]));
    log.0[0].push(Delivered::Batches(vec![batch(1, 1)]));
    let (_, peer, _) = start_counter(0, true, log.0[0].clone());
    // The peer sends the snapshot of this empty store.
    let (control, own, empty) = start_counter(1, false, log.0[1].clone());
    let peer: Arc<dyn Peer> = Arc::new(Near("c0".into(), peer, empty, Arc::default()));
    let cluster = Cluster {
        peers: Arc::new(move || vec![Arc::clone(&peer)]),
        not_reached: Arc::new(|_| None),
    };
    let barriers = barriers(&own, &log, 100);
    let mut rounds = AntiEntropy::new(own.clone(), control, barriers, cluster, OPTIONS);
    rounds.round().await.expect("a whole round");
    assert!(!own.status().await.expect("it runs").complete);
}
