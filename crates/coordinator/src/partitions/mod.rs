//! A facade over the coordinators of all partitions. Each partition is a cluster of its own, with
//! its own log, counters and coordinator (docs/internals/partitions.md).
//!
//! Invariant: this module only splits requests and combines answers; each partition upholds its own
//! guarantees. With one partition, every call is delegated to that partition's coordinator.

mod erasure;
mod erasure_notices;
mod expiry;
mod large_post;
mod losses;
mod read;
mod shared_counts;
#[cfg(test)]
mod tests;
mod write;

pub use erasure::{CounterPurge, EraseError};

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{join_all, select_all};
use parking_lot::Mutex;

use crate::membership::erased::KnownErased;
use crate::pacing::Pacer;
use crate::read::shares::ReadShares;
use crate::write::admission::Admission;
use crate::{AdmissionLimits, Coordinator, CounterInfo, Fatal, LogState};
use headcount_model::{Partition, Partitioning};
use headcount_runtime::supervisor::UnaskedEnd;
use headcount_telemetry as telemetry;
use shared_counts::CountRounds;

/// The coordinators of all partitions; cheap to clone.
#[derive(Clone)]
pub struct PartitionedCoordinator {
    partitioning: Partitioning,
    /// Indexed by partition; never empty.
    parts: Arc<[Coordinator]>,
    /// Counts each post that waits to become durable once, however many partitions it touches.
    overall: Arc<Mutex<Admission>>,
    /// Coalesces concurrent count reads into shared queries.
    rounds: Arc<CountRounds>,
    pub(crate) shares: Arc<ReadShares>,
    erased: Arc<KnownErased>,
    /// `None` on a single node.
    pacer: Option<Pacer>,
}

/// An admission with one partition's limit of waiting posts. The partitions limit the bytes.
fn overall(part: &Coordinator) -> Arc<Mutex<Admission>> {
    Arc::new(Mutex::new(Admission::new(AdmissionLimits {
        waiting_bytes_max: usize::MAX,
        ..part.inner.writer.options.admission
    })))
}

/// Merges the partitions' caches of erased tenants into one shared cache.
fn share_erased(parts: &[Coordinator]) -> Arc<KnownErased> {
    let mut each = parts.iter().map(|part| part.inner.members.erased.lock());
    let shared = each
        .next()
        .map(|first| Arc::clone(&first))
        .unwrap_or_default();
    for mut own in each {
        let known = std::mem::replace(&mut *own, Arc::clone(&shared)).get();
        shared.add(
            known
                .iter()
                .flat_map(|tenants| tenants.iter().cloned())
                .collect(),
        );
    }
    shared
}

impl From<Coordinator> for PartitionedCoordinator {
    /// The coordinator of a cluster with one partition.
    fn from(only: Coordinator) -> Self {
        Self::of(Partitioning::SINGLE, [only].into())
    }
}

impl PartitionedCoordinator {
    /// Combines the coordinators of a cluster's partitions, in order. Their epochs must be
    /// [derived](headcount_replication::Epoch::in_partition) from the epoch of one incarnation.
    /// Returns `None` if `parts.len()` is not a valid number of partitions.
    pub fn new(parts: Vec<Coordinator>) -> Option<Self> {
        let partitioning = Partitioning::new(u16::try_from(parts.len()).ok()?)?;
        Some(Self::of(partitioning, parts.into()))
    }

    /// `parts` has a coordinator for each partition.
    fn of(partitioning: Partitioning, parts: Arc<[Coordinator]>) -> Self {
        Self {
            partitioning,
            overall: overall(&parts[0]),
            erased: share_erased(&parts),
            pacer: Pacer::of(&parts),
            parts,
            rounds: Arc::new(CountRounds::new()),
            shares: Arc::default(),
        }
    }

    /// Paces each post as if it were `factor` times as large. The simulator's posts are tiny.
    #[doc(hidden)]
    pub fn with_inflated_posts(mut self, factor: u16) -> Self {
        if let Some(pacer) = &mut self.pacer {
            pacer.inflation = factor.into();
        }
        self
    }

    /// How the items of the cluster are partitioned. A token names only these partitions.
    pub fn partitioning(&self) -> Partitioning {
        self.partitioning
    }

    /// The possible values of [`CounterInfo::partition`], in order.
    pub fn partitions(&self) -> impl Iterator<Item = Option<Partition>> {
        let all = self.partitioning.all();
        all.map(|partition| self.is_partitioned().then_some(partition))
    }

    /// The coordinator of each partition, in order.
    pub fn parts(&self) -> &[Coordinator] {
        &self.parts
    }

    pub(crate) fn is_partitioned(&self) -> bool {
        self.parts.len() > 1
    }

    fn part(&self, partition: Partition) -> &Coordinator {
        &self.parts[usize::from(partition.0)]
    }

    fn each(&self) -> impl Iterator<Item = (Partition, &Coordinator)> {
        self.partitioning.all().zip(&*self.parts)
    }

    /// Whether the posts of some partition wait, because other coordinators may not have heard of
    /// this one.
    pub fn delays_posts(&self) -> bool {
        self.parts.iter().any(Coordinator::delays_posts)
    }

    /// Whether posts are admitted.
    pub fn is_open(&self) -> bool {
        self.parts.iter().all(Coordinator::is_open)
    }

    /// Whether shutdown of this process was requested.
    pub fn is_leaving(&self) -> bool {
        self.parts.iter().any(Coordinator::is_leaving)
    }

    /// The unexpected end of a task of this process, if there was one.
    pub fn unasked_end(&self) -> Option<UnaskedEnd> {
        self.parts.iter().find_map(Coordinator::unasked_end)
    }

    /// The combined state of the logs: each field has its worst value in any partition.
    pub fn log_state(&self) -> LogState {
        let states = self.parts.iter().map(Coordinator::log_state);
        let worse = |one: LogState, other: LogState| LogState {
            connected: one.connected && other.connected,
            writable: one.writable && other.writable,
            confirms: one.confirms && other.confirms,
            lagging: one.lagging.or(other.lagging),
        };
        states.reduce(worse).unwrap_or_default()
    }

    /// Resolves with the reason once a partition's coordinator must stop; the process must then
    /// exit.
    pub async fn fatal(&self) -> Fatal {
        let fatal = self.parts.iter().map(|part| part.fatal().boxed());
        select_all(fatal).await.0
    }

    /// Stops admission; admitted posts continue. Also ends the background tasks.
    pub fn close(&self) {
        self.parts.iter().for_each(Coordinator::close);
    }

    /// Sets the gauges of the process that depend on all partitions.
    pub fn report(&self) {
        let waiting = self.parts.iter().map(|part| part.inner.writer.waiting());
        let add =
            |(posts, bytes), (more_posts, more_bytes)| (posts + more_posts, bytes + more_bytes);
        let (posts, bytes) = waiting.fold((0, 0), add);
        metrics::gauge!(telemetry::POSTS_WAITING).set(posts as f64);
        metrics::gauge!(telemetry::POSTS_WAITING_BYTES).set(bytes as f64);
        let has_broker = |part: &Coordinator| part.inner.reader.rounds.is_log_shared();
        if self.parts.iter().any(has_broker) {
            // Each partition's publisher overwrites these gauges, and may not know of an alarm.
            let log = self.log_state();
            let flag = |is: bool| f64::from(u8::from(is));
            metrics::gauge!(telemetry::BROKER_CONNECTED).set(flag(log.connected));
            metrics::gauge!(telemetry::BROKER_BLOCKED).set(flag(!log.writable));
        }
    }

    /// The current view of every known counter, by partition and name.
    pub async fn counters(&self) -> Vec<CounterInfo> {
        let asked = self.parts.iter().map(Coordinator::counters);
        self.with_partitions(join_all(asked).await)
    }

    /// The counters without a URL: in-process counters, and counters not seen yet.
    pub async fn local_counters(&self) -> Vec<CounterInfo> {
        let asked = self.parts.iter().map(Coordinator::local_counters);
        self.with_partitions(join_all(asked).await)
    }

    /// Queries counters until one in each partition satisfies `wanted`.
    ///
    /// # Errors
    /// All counters of the partitions in which no counter satisfies `wanted`.
    pub async fn find_counter(
        &self,
        wanted: impl Fn(&CounterInfo) -> bool,
    ) -> Result<(), Vec<CounterInfo>> {
        let found = self.parts.iter().map(|part| part.find_counter(&wanted));
        let found = join_all(found).await;
        if found.iter().all(Result::is_ok) {
            return Ok(());
        }
        let others = found
            .into_iter()
            .map(|result| result.err().unwrap_or_default());
        Err(self.with_partitions(others.collect()))
    }

    /// Flattens the lists, and labels each counter with its partition.
    fn with_partitions(&self, by_partition: Vec<Vec<CounterInfo>>) -> Vec<CounterInfo> {
        let each = self.partitions().zip(by_partition);
        let each = each.flat_map(|(partition, counters)| {
            counters.into_iter().map(move |counter| CounterInfo {
                partition,
                ..counter
            })
        });
        each.collect()
    }
}
