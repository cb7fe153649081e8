//! What a turn needs in a cluster: the lock, and everything that other coordinators acknowledged.
//!
//! Invariant: a turn's tenure is fixed before its barrier, and the turn appends only readings whose
//! pledge the broker has confirmed in that tenure. So every later holder sees those readings.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::rounds::SharedRequests;
use super::turn::SpendError;
use crate::{PartitionedCoordinator, ReadError, WriteError, WriteReceipt};
use headcount_model::{GroupedItems, TenantName};
use headcount_rpc::SpendForwarder;

/// How long a turn's barrier may take to reach a majority of the counters.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after a barrier the next one may wait for running turns.
const LINGER_MAX: Duration = Duration::from_millis(10);
/// How long barriers may fail before the holder leaves the lock to another coordinator.
const FAILING_MAX: Duration = Duration::from_secs(5);

/// The coordinator that holds the lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The name of the coordinator's process.
    pub name: String,
    /// The URL at which other nodes reach the coordinator.
    pub url: String,
}

/// The lock that allows one coordinator of a cluster to decide spends. A *tenure* is a time in
/// which a process holds the lock without interruption. A process numbers its tenures.
pub trait Lock: Send + Sync {
    /// Sets where the lock appends the pledges of former holders, before a tenure begins.
    fn append_through(&self, coordinator: PartitionedCoordinator);

    /// Replaces the readings that the turn of `tenant` may append, if `tenure` is current. The
    /// change binds later holders once [`Self::confirm`] has returned that tenure.
    fn pledge(&self, tenure: u64, tenant: &TenantName, readings: Option<GroupedItems>);

    /// Tries to take the lock until it has a holder.
    fn request(&self);

    /// The current tenure, if this process believes that it holds the lock.
    fn tenure(&self) -> Option<u64>;

    /// The current tenure, if it was confirmed so recently that a successor is unlikely, and if
    /// any successor would honour its pledges.
    fn recent_tenure(&self) -> Option<u64> {
        None
    }

    /// Returns a tenure that provably lasted until after the call began. Many turns call this at
    /// once.
    fn confirm(&self) -> BoxFuture<'_, Option<u64>>;

    /// This process during a tenure, and otherwise the coordinator that announces the lock.
    fn holder(&self) -> Option<Holder>;

    /// Ends the tenure if another coordinator could take over.
    fn resign(&self) {}

    /// What keeps this process from taking or confirming the lock, with the remedy.
    fn obstacle(&self) -> Option<String> {
        None
    }

    /// Records why a spend failed under the current holder, or with `None` that spends work.
    fn report(&self, _failure: Option<String>) {}

    /// Why spends cannot be decided, at this coordinator or at another.
    fn outage(&self) -> Option<String> {
        None
    }

    /// Releases the lock, and ignores later requests.
    fn release(&self) -> BoxFuture<'_, ()>;
}

/// The lock, with the barriers that the turns of all tenants share.
pub(super) struct Cluster {
    pub(super) lock: Arc<dyn Lock>,
    pub(super) forwarder: Arc<dyn SpendForwarder>,
    coordinator: PartitionedCoordinator,
    barriers: SharedRequests<Result<(), ReadError>>,
    /// The tenure whose latest barriers have all failed, and when the first of them began.
    failing: Mutex<Option<(u64, Instant)>>,
    /// The turns that have passed their barrier, and whose append has not ended.
    running_turns: watch::Sender<usize>,
    last_barrier_at: Mutex<Instant>,
}

/// A turn, with the tenure in which it began. The turn counts as running until this is dropped.
pub(super) struct LockedTurn<'c> {
    cluster: &'c Cluster,
    number: u64,
}

impl Cluster {
    pub(super) fn new(
        coordinator: PartitionedCoordinator,
        lock: Arc<dyn Lock>,
        forwarder: Arc<dyn SpendForwarder>,
    ) -> Self {
        lock.append_through(coordinator.clone());
        Self {
            lock,
            forwarder,
            coordinator,
            barriers: SharedRequests::new(),
            failing: Mutex::default(),
            running_turns: watch::Sender::new(0),
            last_barrier_at: Mutex::new(Instant::now()),
        }
    }

    /// Afterwards, session reads include all that any coordinator acknowledged before the call.
    pub(super) async fn begin_turn(&self) -> Result<LockedTurn<'_>, SpendError> {
        let number = self.lock.tenure().ok_or_else(SpendError::not_holder)?;
        if let Err(error) = self
            .barriers
            .share(self.linger(), self.barrier(number))
            .await
        {
            let obstacle = self.lock.obstacle();
            return Err(obstacle.map_or(SpendError::Barrier(error), SpendError::NoHolder));
        }
        self.running_turns.send_modify(|turns| *turns += 1);
        Ok(LockedTurn {
            cluster: self,
            number,
        })
    }

    /// Whether `tenure` lasted until after this call began.
    async fn is_confirmed(&self, tenure: u64) -> bool {
        self.lock.confirm().await == Some(tenure)
    }

    /// Waits briefly for the running turns, so that more turns share the next barrier, batch and
    /// confirmation. Each of those costs the broker a commit, however few spends it serves.
    async fn linger(&self) {
        let until = *self.last_barrier_at.lock() + LINGER_MAX;
        let mut running = self.running_turns.subscribe();
        let _ = timeout_at(until, running.wait_for(|turns| *turns == 0)).await;
    }

    /// Catches up, and tells the lock whether the counters were reached.
    async fn barrier(&self, tenure: u64) -> Result<(), ReadError> {
        let began = Instant::now();
        let caught_up = self.catch_up().await;
        *self.last_barrier_at.lock() = Instant::now();
        match &caught_up {
            _ if self.lock.tenure() != Some(tenure) => {}
            Ok(()) => {
                *self.failing.lock() = None;
                self.lock.report(None);
            }
            // An overload is no reason to move the lock.
            Err(ReadError::TooManyStrong | ReadError::TooManyWaiting) => {}
            Err(error) => self.note_failure(tenure, began, error),
        }
        caught_up
    }

    fn note_failure(&self, tenure: u64, began: Instant, error: &ReadError) {
        let why = format!("the holder of the lock could not read from the counters: {error}");
        self.lock.report(Some(why));
        let mut failing = self.failing.lock();
        failing.take_if(|(earlier, _)| *earlier != tenure);
        let (_, since) = failing.get_or_insert((tenure, began));
        // A running turn would have to answer 503.
        if since.elapsed() >= FAILING_MAX && *self.running_turns.borrow() == 0 {
            self.lock.resign();
        }
    }

    /// Begins the barriers of all partitions before it asks for any report, so that the queries to
    /// a node can share one request. Each partition needs a majority of its own counters.
    async fn catch_up(&self) -> Result<(), ReadError> {
        let deadline = Instant::now() + BARRIER_TIMEOUT;
        let parts = self.coordinator.parts();
        let begun = parts
            .iter()
            .map(|part| part.inner.reader.begin_barrier(deadline));
        let each = parts.iter().zip(try_join_all(begun).await?);
        let reported = each.map(|(part, barrier)| part.inner.reader.catch_up(barrier, deadline));
        try_join_all(reported).await?;
        Ok(())
    }
}

impl LockedTurn<'_> {
    /// Appends the turn's readings so that every later holder sees them. The inner result is the
    /// append's.
    pub(super) async fn append<F: Future<Output = Result<WriteReceipt, WriteError>>>(
        self,
        write: impl FnOnce(GroupedItems) -> F,
        tenant: &TenantName,
        readings: GroupedItems,
    ) -> Result<Result<WriteReceipt, WriteError>, SpendError> {
        let Self { cluster, number } = self;
        let is_recent = async || {
            cluster.lock.recent_tenure() == Some(number) || cluster.is_confirmed(number).await
        };
        if cluster.lock.tenure() != Some(number) || readings.is_empty() && !is_recent().await {
            return Err(SpendError::not_holder());
        }
        if readings.is_empty() {
            return Ok(write(readings).await);
        }
        cluster.lock.pledge(number, tenant, Some(readings.clone()));
        if !cluster.is_confirmed(number).await {
            // The pledge may have reached a successor.
            return Err(SpendError::LockLost);
        }
        let written = write(readings).await;
        if written == Err(WriteError::LogEnded) {
            // The batch can still land, so the pledge stays.
            return Ok(written);
        }
        cluster.lock.pledge(number, tenant, None);
        // The next barrier may begin during a confirmation.
        drop(self);
        let is_final = match written {
            // A replaced broker has lost the pledge, so a successor there may miss this append.
            Ok(_) => is_recent().await,
            // Until the withdrawal is confirmed, a successor may store what was rejected here.
            Err(_) => cluster.is_confirmed(number).await,
        };
        is_final.then_some(written).ok_or(SpendError::LockLost)
    }
}

impl Drop for LockedTurn<'_> {
    fn drop(&mut self) {
        self.cluster.running_turns.send_modify(|turns| *turns -= 1);
    }
}
