//! A coordinator over scripted counters and a scripted log.
//!
//! Invariant: the log delivers to exactly the counters that a test chooses.

mod accepting;
mod expiry;
mod floor;
mod holes;
mod large_posts;
mod listings;
mod long_floor;
mod pacing;
mod partitions;
mod reads;
mod repair;
mod scans;
mod scripted;
mod senders;
mod shared_log;
mod spends;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::*;
use headcount_log::{AppendError, Log, Recipients};
use headcount_model::{ItemHash, NewItems, Partition, TenantItems, TenantName};
use headcount_replication::{
    BarrierEpochs, Batch, BatchId, CounterName, Entropy, Epoch, LossId, Sequence, Token,
};
use headcount_rpc::{CountsQuery, QueryError};
use headcount_runtime::supervisor::Supervisor;

use scripted::{Mode, Scripted};

const OWN: Epoch = Epoch(9);
const STRONG_READS_MAX: usize = 4;
const POSTS_MAX: usize = 100;

/// A log that is durable at once and delivers to the counters that the test chooses.
#[derive(Clone, Default)]
struct Fanout(Arc<Mutex<Reach>>);

#[derive(Clone, Default)]
struct Reach {
    counters: Vec<Scripted>,
    refuses: bool,
    /// Whether batches other than barriers stay in flight.
    stalls: bool,
    /// How long a delivered batch waits for its confirmation.
    confirm_time: Duration,
}

impl Log for Fanout {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        self.deliver(batch, Recipients::All).await.map(|()| None)
    }

    async fn append_barrier(&self, barrier: Arc<Batch>, to: Recipients) -> Result<(), AppendError> {
        self.deliver(barrier, to).await
    }
}

impl Fanout {
    async fn deliver(&self, batch: Arc<Batch>, to: Recipients) -> Result<(), AppendError> {
        if self.0.lock().stalls && !batch.is_barrier() {
            std::future::pending::<()>().await;
        }
        let reach = self.0.lock().clone();
        if reach.refuses {
            return Err(AppendError::Refused("too large".into()));
        }
        for counter in reach.counters.iter().filter(|it| to.includes(it.name())) {
            counter.apply(&batch);
        }
        if !reach.confirm_time.is_zero() {
            tokio::time::sleep(reach.confirm_time).await;
        }
        Ok(())
    }
}

struct World {
    began: Instant,
    counters: Vec<Scripted>,
    log: Fanout,
    coordinator: Coordinator,
}

impl World {
    /// Creates the counters `c0`, `c1`, … and a coordinator that is configured with their names.
    fn new(counters: usize) -> Self {
        let names: Vec<_> = (0..counters).map(|at| format!("c{at}")).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        Self::named(&names, counters)
    }

    /// Creates a coordinator that is configured with `names`. The counters of the first `present`
    /// names exist.
    fn named(names: &[&str], present: usize) -> Self {
        let counters: Vec<_> = names[..present]
            .iter()
            .map(|name| Scripted::new(name))
            .collect();
        let log = Fanout::default();
        log.0.lock().counters.clone_from(&counters);
        let coordinator = Self::coordinate(names, &counters, &log, Entropy::default);
        Self {
            began: Instant::now(),
            counters,
            log,
            coordinator,
        }
    }

    /// Creates a coordinator in the same initial state as all others of a test, except for its
    /// entropy.
    fn coordinate(
        names: &[&str],
        counters: &[Scripted],
        log: &Fanout,
        entropy: impl Fn() -> Entropy + Send + Sync + 'static,
    ) -> Coordinator {
        let options = CoordinatorOptions {
            batch_bytes_max: 1 << 20,
            admission: AdmissionLimits {
                waiting_bytes_max: 1 << 20,
                waiting_posts_max: POSTS_MAX,
            },
            accept_timeout: Duration::from_secs(10),
            strong_reads_max: STRONG_READS_MAX,
            floor_sent_epochs_max: 64,
        };
        let coordinator = Coordinator::new(
            OWN,
            BarrierEpochs::new(Epoch(10), entropy),
            log,
            names.iter().map(|&name| name.to_owned()).collect(),
            options,
            &Supervisor::default(),
        );
        for (name, counter) in names.iter().zip(counters) {
            coordinator.set_member(name, Arc::new(counter.clone()), false);
        }
        coordinator
    }

    /// Adds a counter, as discovery does. The log delivers to it.
    fn add(&self, name: &str) -> Scripted {
        let counter = Scripted::new(name);
        self.log.0.lock().counters.push(counter.clone());
        let member = Arc::new(counter.clone());
        self.coordinator.set_member(name, member, false);
        counter
    }

    async fn start(&self) {
        let started = self.coordinator.start(Duration::from_secs(5)).await;
        started.expect("a majority answers");
    }

    /// Sets the counters that the log delivers to from now on.
    fn reach(&self, counters: &[usize]) {
        let reached = counters.iter().map(|&at| self.counters[at].clone());
        self.log.0.lock().counters = reached.collect();
    }

    async fn post(&self, id: u32) {
        let accepted = self.coordinator.write(items(id).into()).await;
        accepted.expect("accepted");
    }

    async fn count(&self, consistency: Consistency) -> Result<(u64, bool), ReadError> {
        let options = ReadOptions::new(consistency, Duration::from_millis(100));
        let query = CountsQuery(Arc::new([tenant()]));
        let read = self.coordinator.read(&query, &options).await?;
        Ok((read.value.0[0], read.exact))
    }

    /// How often each counter was queried for a count since the last call.
    fn asked(&self) -> Vec<u64> {
        let take = |counter: &Scripted| std::mem::take(&mut counter.0.lock().asked);
        self.counters.iter().map(take).collect()
    }

    /// How often each counter was queried for its coverage alone since the last call.
    fn probed(&self) -> Vec<u64> {
        let take = |counter: &Scripted| std::mem::take(&mut counter.0.lock().probed);
        self.counters.iter().map(take).collect()
    }

    /// Polls every counter, as a round of maintenance does.
    async fn poll_counters(&self, timeout: Duration) {
        let inner = &self.coordinator.inner;
        tokio::join!(
            inner.reader.poll_counters(timeout),
            inner.members.poll_statuses()
        );
    }
}

fn tenant() -> TenantName {
    TenantName::new("t").expect("valid")
}

fn items(id: u32) -> Vec<TenantItems> {
    vec![TenantItems {
        tenant: tenant().into(),
        hashes: [ItemHash::of_id(&id.to_string())].into(),
    }]
}

/// A batch of another coordinator.
fn foreign(sequence: Sequence) -> Batch {
    batch(Epoch(1), sequence)
}

/// A batch of the coordinator itself.
fn own(sequence: Sequence) -> Batch {
    batch(OWN, sequence)
}

fn batch(epoch: Epoch, sequence: Sequence) -> Batch {
    let id = BatchId { epoch, sequence };
    Batch::new(id, 0, items(1_000 + sequence as u32))
}
