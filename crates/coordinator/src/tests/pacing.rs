//! Backpressure, over counters that take a chosen time for each item.
//!
//! Invariant: the tests look only at how long posts take, and at what the counters hold.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use futures_util::future::join_all;
use tokio::time::sleep;

use super::*;
use crate::pacing::backlog::{WAIT_MAX, WINDOW_BYTES};
use crate::pacing::probe::{COMMIT_GAP_MAX, PROBE_TIMEOUT};

const MS: Duration = Duration::from_millis(1);
const APPEND_TIME: Duration = Duration::from_millis(5);

/// The items of a post that fills a window, and that a counter applies in [`LARGE_TIME`].
const LARGE: u32 = WINDOW_BYTES as u32 / 12 + 1_000;
const LARGE_TIME: Duration = Duration::from_millis(100);

/// A counter with its queue.
#[derive(Clone)]
struct Queued {
    counter: Scripted,
    queue: Arc<Mutex<VecDeque<Arc<Batch>>>>,
    /// How many times as long as usual the counter takes; 0 while it consumes nothing.
    slowness: Arc<AtomicU32>,
    /// The most items that were ever in the queue.
    peak: Arc<AtomicU64>,
}

impl Queued {
    fn start(name: &str) -> Self {
        let queued = Self {
            counter: Scripted::new(name),
            queue: Arc::default(),
            slowness: Arc::new(1.into()),
            peak: Arc::default(),
        };
        tokio::spawn(queued.clone().consume());
        queued
    }

    async fn consume(self) {
        loop {
            let slowness = self.slowness.load(Ordering::Relaxed);
            let Some(batch) = self.queue.lock().front().cloned().filter(|_| slowness > 0) else {
                sleep(MS).await;
                continue;
            };
            sleep(LARGE_TIME * slowness * batch.item_count() as u32 / LARGE).await;
            self.counter.apply(&batch);
            self.queue.lock().pop_front();
        }
    }

    fn slow_down(&self, slowness: u32) {
        self.slowness.store(slowness, Ordering::Relaxed);
    }

    /// The longest queue, in large posts.
    fn peak(&self) -> f64 {
        self.peak.load(Ordering::Relaxed) as f64 / f64::from(LARGE)
    }
}

#[derive(Clone)]
struct Broker(Vec<Queued>);

impl Broker {
    fn new() -> Self {
        Self(["c0", "c1", "c2"].map(Queued::start).into())
    }
}

impl Log for Broker {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        sleep(APPEND_TIME).await;
        for queued in &self.0 {
            let mut queue = queued.queue.lock();
            queue.push_back(Arc::clone(&batch));
            let items = queue.iter().map(|batch| batch.item_count() as u64).sum();
            queued.peak.fetch_max(items, Ordering::Relaxed);
        }
        Ok(None)
    }
}

/// A coordinator with a partition for each broker, which has memory for `room` large posts.
fn coordinator(epoch: u128, brokers: &[Broker], room: usize) -> PartitionedCoordinator {
    let options = CoordinatorOptions {
        batch_bytes_max: 1 << 20,
        admission: AdmissionLimits {
            waiting_bytes_max: room * (LARGE as usize * 12 + 1_000),
            waiting_posts_max: 1_000,
        },
        accept_timeout: Duration::from_secs(10),
        strong_reads_max: STRONG_READS_MAX,
        floor_sent_epochs_max: 64,
    };
    let parts = brokers.iter().zip(0..).map(|(broker, partition)| {
        let coordinator = Coordinator::new(
            Epoch(epoch << 32).in_partition(Partition(partition)),
            BarrierEpochs::new(Epoch(10), Entropy::default),
            broker,
            vec!["c0".into(), "c1".into(), "c2".into()],
            options,
            &Supervisor::default(),
        );
        for Queued { counter, .. } in &broker.0 {
            coordinator.set_member(counter.name(), Arc::new(counter.clone()), true);
        }
        coordinator
    });
    PartitionedCoordinator::new(parts.collect()).expect("a number of partitions")
}

fn cluster() -> (Broker, PartitionedCoordinator) {
    let broker = Broker::new();
    let coordinator = coordinator(1, std::slice::from_ref(&broker), 100);
    (broker, coordinator)
}

/// Posts `count` items, which must be accepted. Returns how long that took.
async fn post(to: &PartitionedCoordinator, count: u32) -> Duration {
    let spread = |id: u32| {
        ItemHash(
            [id.to_le_bytes(); 3]
                .as_flattened()
                .try_into()
                .expect("fits"),
        )
    };
    let hashes = (0..count).map(|id| spread(id.wrapping_mul(0x9e37_79b9)));
    let items = vec![TenantItems {
        tenant: tenant().into(),
        hashes: Vec::from_iter(hashes).into(),
    }];
    let began = Instant::now();
    to.write(items.into()).await.expect("accepted");
    began.elapsed()
}

/// Each connection makes its posts one after another. Returns how long all took.
async fn flood(to: &PartitionedCoordinator, connections: u32, posts: u32, count: u32) -> Duration {
    let began = Instant::now();
    let connection = async |_| {
        for _ in 0..posts {
            assert!(post(to, count).await <= WAIT_MAX + 100 * MS);
        }
    };
    join_all((0..connections).map(connection)).await;
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_backfill_builds_no_backlog_and_keeps_the_counters_busy() {
    for (connections, count) in [(1, LARGE), (4, LARGE), (16, LARGE), (64, 500)] {
        let (broker, coordinator) = cluster();
        let took = flood(&coordinator, connections, 10, count).await;
        assert!(broker.0[0].peak() < 1.1, "{connections}, {count}");
        let work = LARGE_TIME * connections * 10 * count / LARGE;
        assert!(took < work * 5 / 4, "{took:?} for {work:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_part_of_a_large_post_is_paced_within_one_wait() {
    let (broker, coordinator) = cluster();
    post(&coordinator, 10 * LARGE).await;
    assert!(broker.0[0].peak() < 2.0, "{}", broker.0[0].peak());
    broker.0.iter().for_each(|queued| queued.slow_down(8));
    assert!(post(&coordinator, 10 * LARGE).await <= WAIT_MAX + 6 * APPEND_TIME);
}

#[tokio::test(start_paused = true)]
async fn small_posts_and_spends_do_not_wait_for_a_backfill() {
    let (_, coordinator) = cluster();
    let live = async {
        for count in [1, 2, 100].repeat(10) {
            assert!(post(&coordinator, count).await <= 3 * APPEND_TIME);
            sleep(20 * MS).await;
        }
        let began = Instant::now();
        let turn = (0..5_000).flat_map(items);
        let written = coordinator.write_turn(None, Vec::from_iter(turn).into());
        written.await.expect("accepted");
        assert!(began.elapsed() <= 3 * APPEND_TIME);
    };
    tokio::join!(flood(&coordinator, 4, 5, LARGE), live);
}

#[tokio::test(start_paused = true)]
async fn a_post_of_medium_size_overtakes_a_backfill() {
    let (_, coordinator) = cluster();
    let live = async {
        for _ in 0..5 {
            assert!(post(&coordinator, LARGE / 5).await < 2 * LARGE_TIME);
        }
    };
    tokio::join!(flood(&coordinator, 16, 2, LARGE), live);
}

#[tokio::test(start_paused = true)]
async fn counters_without_room_for_waiting_queries_still_set_the_pace() {
    let (broker, coordinator) = cluster();
    (broker.0.iter()).for_each(|queued| queued.counter.set(Mode::Busy));
    flood(&coordinator, 4, 3, LARGE).await;
    assert!(broker.0[0].peak() < 1.1);
}

#[tokio::test(start_paused = true)]
async fn one_counter_of_three_slows_nobody() {
    let faults: [fn(&Queued); 4] = [
        |queued| queued.slow_down(20),
        |queued| queued.counter.set(Mode::Silent),
        |queued| queued.counter.set(Mode::Gone),
        |queued| queued.counter.lose_disk(),
    ];
    for fault in faults {
        let (broker, coordinator) = cluster();
        fault(&broker.0[0]);
        assert!(flood(&coordinator, 4, 5, LARGE).await < 22 * LARGE_TIME);
        assert!(broker.0[1].peak() < 1.1);
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_working_majority_posts_are_accepted_at_full_speed() {
    /// A fault of a counter that consumes nothing, and how long it takes to notice the fault.
    type Fault = (fn(&Scripted), Duration);
    let faults: [Fault; 4] = [
        (|counter| counter.set(Mode::Gone), 300 * MS),
        (|counter| counter.set(Mode::Silent), PROBE_TIMEOUT),
        (Scripted::lose, 300 * MS),
        (|_| {}, COMMIT_GAP_MAX + 600 * MS),
    ];
    for (fault, noticed_within) in faults {
        let (broker, coordinator) = cluster();
        for queued in &broker.0[1..] {
            queued.slow_down(0);
            fault(&queued.counter);
        }
        assert!(flood(&coordinator, 1, 2, LARGE).await <= noticed_within + 20 * MS);
        for _ in 0..20 {
            assert_eq!(post(&coordinator, LARGE).await, APPEND_TIME);
            sleep(400 * MS).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn behind_an_old_backlog_a_post_waits_for_a_bounded_time() {
    let (broker, coordinator) = cluster();
    let set = |mode, slowness| {
        for queued in &broker.0 {
            queued.counter.set(mode);
            queued.slow_down(slowness);
        }
    };
    set(Mode::Gone, 0);
    flood(&coordinator, 1, 100, LARGE).await;
    set(Mode::Answers, 1);
    sleep(PROBE_TIMEOUT).await;
    assert_eq!(post(&coordinator, LARGE).await, WAIT_MAX + APPEND_TIME);
    assert_eq!(post(&coordinator, 100).await, APPEND_TIME);
    // Even a sender that never pauses lets the counters catch up.
    flood(&coordinator, 4, 5, LARGE).await;
    assert!(broker.0[0].queue.lock().len() <= 1);
}

#[tokio::test(start_paused = true)]
async fn senders_that_exceed_the_memory_for_waiting_are_slowed_and_not_refused() {
    let broker = Broker::new();
    let coordinator = coordinator(1, std::slice::from_ref(&broker), 10);
    let live = async {
        for _ in 0..20 {
            sleep(200 * MS).await;
            post(&coordinator, 3 * LARGE / 100).await;
        }
    };
    tokio::join!(flood(&coordinator, 8, 10, LARGE), live);
    assert!(broker.0[0].peak() < 8.0, "{}", broker.0[0].peak());
}

#[tokio::test(start_paused = true)]
async fn two_coordinators_wait_for_the_slowest_partition() {
    let brokers = [Broker::new(), Broker::new()];
    brokers[1].0.iter().for_each(|queued| queued.slow_down(3));
    let both = [1, 2].map(|epoch| coordinator(epoch, &brokers, 100));
    join_all(both.iter().map(|to| flood(to, 3, 5, LARGE))).await;
    assert!(brokers[1].0[0].peak() < 1.1);
}

#[tokio::test(start_paused = true)]
async fn neither_abandoned_posts_nor_a_shutdown_leave_a_post_waiting() {
    let (broker, coordinator) = cluster();
    for patience in (0..40).map(|step| 4 * step * MS) {
        let _ = tokio::time::timeout(patience, post(&coordinator, LARGE)).await;
    }
    sleep(10 * LARGE_TIME).await;
    broker.0.iter().for_each(|queued| queued.slow_down(15));
    assert_eq!(post(&coordinator, LARGE).await, APPEND_TIME);
    let close = async {
        sleep(10 * MS).await;
        coordinator.close();
    };
    assert!(tokio::join!(post(&coordinator, LARGE), close).0 <= 20 * MS);
}
