//! The spends that wait for their tenant's next turn.
//!
//! Invariant: a tenant has a queue exactly while one task takes its turns, so memory does not grow
//! with the tenants that have ever spent. A turn ends only when its append has ended, even if all
//! its callers have timed out: the next turn would not see a batch that lands later.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::backend::{Backend, Spender};
use super::decide::Decision;
use super::gather::{Gathered, TurnReader, gather};
use super::limit::{Spend, TURN_SPENDS_MAX, WAITING_BYTES_MAX, WAITING_MAX};
use super::lock::{Cluster, Holder, Lock, LockedTurn};
use super::outbound::Outbound;
use super::sweep::{Sweeper, release_overdue};
use super::turn::{self, Decided, SpendError};
use crate::write::admission::{Submitter, Ticket};
use crate::{PartitionedCoordinator, Sender, WriteError};
use headcount_model::{GroupedItems, Horizon, TenantName, TenantSpan, Version};
use headcount_replication::Token;
use headcount_rpc::SpendForwarder;
use headcount_rpc::messages::SpendVerdict;

/// How long a shutdown waits for the last turns, and how often it looks.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_INTERVAL: Duration = Duration::from_millis(10);

pub(super) type SpendResult = Result<Decided, SpendError>;

struct Waiting {
    spend: Spend,
    bytes: usize,
    spender: Spender,
    /// Counts the spend as a waiting post, until the turn's append takes over.
    ticket: Option<Ticket>,
    done: oneshot::Sender<SpendResult>,
}

/// The decisions of a turn, before its readings are appended.
struct Draft<'c> {
    /// `None` on a single node.
    tenure: Option<LockedTurn<'c>>,
    decisions: Vec<Decision>,
    items: GroupedItems,
}

/// Decides the spends of all tenants.
pub struct Spends<B = PartitionedCoordinator> {
    pub(super) backend: B,
    queues: Mutex<HashMap<TenantName, VecDeque<Waiting>>>,
    /// Set when a log ends during an append. That batch may appear at the next start of the
    /// process.
    has_log_ended: AtomicBool,
    is_closed: AtomicBool,
    /// The horizon that the last turn has read.
    horizon: Mutex<Horizon>,
    sweeper: Sweeper,
    pub(super) cluster: Option<Cluster>,
    pub(super) outbound: Outbound,
}

impl<B: Backend> Spends<B> {
    /// Decides the spends of a single node, which needs no lock.
    pub fn new(backend: B) -> Self {
        Self {
            backend,
            queues: Mutex::default(),
            has_log_ended: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            horizon: Mutex::default(),
            sweeper: Sweeper::default(),
            cluster: None,
            outbound: Outbound::default(),
        }
    }

    /// Decides spends only while this process holds `lock`, and otherwise sends them to the holder.
    pub fn in_cluster(backend: B, lock: Arc<dyn Lock>, forwarder: Arc<dyn SpendForwarder>) -> Self {
        let coordinator = backend.coordinator().clone();
        Self {
            cluster: Some(Cluster::new(coordinator, lock, forwarder)),
            ..Self::new(backend)
        }
    }

    pub(super) fn lock(&self) -> Option<&dyn Lock> {
        self.cluster.as_ref().map(|cluster| &*cluster.lock)
    }

    fn tenure(&self) -> Option<u64> {
        self.lock()?.tenure()
    }

    /// Releases the estimates of all tenants as they become overdue.
    pub async fn keep_sweeping(&self) -> ! {
        self.sweeper.run(&self.backend, || self.tenure()).await
    }

    /// The coordinator that decides the cluster's spends, as far as this process knows.
    pub fn holder(&self) -> Option<Holder> {
        self.lock()?.holder()
    }

    /// Why the cluster's spends cannot be decided, as far as this process knows.
    pub fn outage(&self) -> Option<String> {
        self.lock()?.outage()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Rejects further spends, finishes the turns of the waiting spends, and releases the lock.
    pub async fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while self.tenants() > 0 && Instant::now() < deadline {
            sleep(CLOSE_INTERVAL).await;
        }
        if let Some(lock) = self.lock() {
            lock.release().await;
        }
    }

    /// Decides a spend in this process, within the coordinator's limits and timeout for posts.
    /// Neither takes the lock nor forwards.
    ///
    /// # Errors
    /// [`SpendError`]. After [`WriteError::TimedOut`], the reading may still be admitted.
    pub async fn spend(self: &Arc<Self>, spender: Spender, spend: Spend) -> SpendResult {
        self.spend_since(Instant::now(), spender, spend).await
    }

    pub(super) async fn spend_since(
        self: &Arc<Self>,
        began: Instant,
        spender: Spender,
        spend: Spend,
    ) -> SpendResult {
        if self.is_closed() {
            return Err(SpendError::not_holder());
        }
        self.check_peers(&spend.version)?;
        let bytes = spend.bytes();
        let (ticket, timeout) = admit(self.backend.coordinator(), spender.sender, &spend, bytes)
            .map_err(SpendError::Write)?;
        let (done, decided) = oneshot::channel();
        self.enqueue(Waiting {
            spend,
            bytes,
            spender,
            ticket: Some(ticket),
            done,
        })
        .map_err(SpendError::Write)?;
        match timeout_at(began + timeout, decided).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Err(SpendError::Write(WriteError::TimedOut)),
        }
    }

    /// Rejects a reservation while a coordinator of release 0.11 runs. That coordinator would add
    /// the estimate to its sums, and as the lock's holder would store it as an ordinary reading.
    pub(super) fn check_peers(&self, version: &Version) -> Result<(), SpendError> {
        if !version.is_provisional() {
            return Ok(());
        }
        let first = &self.backend.coordinator().parts()[0];
        match first.inner.members.neighbours.lock().without_estimates() {
            Some(url) => Err(SpendError::Write(WriteError::OlderCoordinator(
                url.to_owned(),
            ))),
            None => Ok(()),
        }
    }

    fn enqueue(self: &Arc<Self>, waiting: Waiting) -> Result<(), WriteError> {
        match self.queues.lock().entry(waiting.spend.tenant.clone()) {
            Entry::Occupied(queue) if is_full(queue.get()) => {
                return Err(WriteError::Overloaded);
            }
            Entry::Occupied(mut queue) => queue.get_mut().push_back(waiting),
            Entry::Vacant(queue) => {
                let turns = Arc::clone(self).take_turns(queue.key().clone());
                queue.insert([waiting].into());
                #[expect(
                    clippy::disallowed_methods,
                    reason = "ends with its queue; callers get a panic as an error"
                )]
                tokio::spawn(turns);
            }
        }
        Ok(())
    }

    async fn take_turns(self: Arc<Self>, tenant: TenantName) {
        let mut oldest = Vec::new();
        while self.refill(&tenant, &mut oldest) {
            let turn = AssertUnwindSafe(self.take_turn(&tenant, oldest));
            oldest = turn.catch_unwind().await.unwrap_or_default();
        }
    }

    /// Moves spends whose callers still wait to `oldest`. If there are none, removes the queue and
    /// returns `false`.
    fn refill(&self, tenant: &TenantName, oldest: &mut Vec<Waiting>) -> bool {
        let is_awaited = |waiting: &Waiting| !waiting.done.is_closed();
        oldest.retain(is_awaited);
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get_mut(tenant) {
            let next = std::iter::from_fn(|| queue.pop_front()).filter(is_awaited);
            oldest.extend(next.take(TURN_SPENDS_MAX - oldest.len()));
        }
        if oldest.is_empty() {
            queues.remove(tenant);
        }
        !oldest.is_empty()
    }

    /// Answers at least one of the `oldest` spends, and returns the others.
    async fn take_turn(&self, tenant: &TenantName, mut oldest: Vec<Waiting>) -> Vec<Waiting> {
        let mut later = oldest.split_off(turn::fitting(&spends_of(&oldest)));
        match self.decide(tenant, &mut oldest, &mut later).await {
            Ok((decisions, token)) => {
                for (waiting, decision) in oldest.into_iter().zip(decisions) {
                    let token = token.clone();
                    let _ = waiting.done.send(Ok(Decided { decision, token }));
                }
            }
            Err(error) => {
                for waiting in oldest {
                    let _ = waiting.done.send(Err(error.clone()));
                }
            }
        }
        later
    }

    /// Returns durable decisions about `turn`, or an error for all of its spends.
    async fn decide(
        &self,
        tenant: &TenantName,
        turn: &mut Vec<Waiting>,
        later: &mut Vec<Waiting>,
    ) -> Result<(Vec<Decision>, Token), SpendError> {
        if self.has_log_ended.load(Ordering::Acquire) {
            return Err(SpendError::Write(WriteError::Closed));
        }
        let may_have_overdue = self.sweeper.is_due(self.tenure());
        let mut draft = self.draft(tenant, turn, later).await?;
        let mut verdicts = draft.decisions.iter().map(|decision| decision.verdict);
        if may_have_overdue && verdicts.any(|verdict| verdict == SpendVerdict::Refused) {
            // An overdue estimate must refuse nothing, even if the sweep is behind.
            drop(draft);
            let own = TenantSpan::One(tenant.clone());
            let key = turn[0].spender.key.as_deref();
            release_overdue(&self.backend, key, own).boxed().await?;
            draft = self.draft(tenant, turn, later).boxed().await?;
        }
        for waiting in &mut *turn {
            waiting.ticket = None;
        }
        let readings = draft.items.readings().chunk().rows();
        let estimates = readings.filter(|row| row.precedence().is_provisional());
        let deadlines = estimates.filter_map(|row| row.version().parts().release_at_ms());
        let deadline_ms = deadlines.min();
        let sender = turn[0].spender.sender;
        let write = |items| self.backend.coordinator().write_turn(sender, items);
        let written = match draft.tenure {
            Some(tenure) => tenure.append(write, tenant, draft.items).boxed().await,
            None => Ok(write(draft.items).await),
        };
        deadline_ms.inspect(|deadline_ms| self.sweeper.note_deadline(*deadline_ms));
        if written == Ok(Err(WriteError::LogEnded)) {
            self.has_log_ended.store(true, Ordering::Release);
        }
        let token = written?.map_err(SpendError::Write)?.token;
        Ok((draft.decisions, token))
    }

    /// Decides `turn` without appending anything. First moves the spends that need too many reads
    /// to `later`, and answers and removes the spends with a limit that cannot be read.
    async fn draft(
        &self,
        tenant: &TenantName,
        turn: &mut Vec<Waiting>,
        later: &mut Vec<Waiting>,
    ) -> Result<Draft<'_>, SpendError> {
        let tenure = match &self.cluster {
            // Boxed, because it would enlarge the turns of a single node.
            Some(cluster) => Some(cluster.begin_turn().boxed().await?),
            None => None,
        };
        let Gathered {
            taken,
            state,
            unreadable,
        } = self.gather(tenant, turn).await?;
        later.splice(..0, turn.drain(taken..));
        for at in (0..turn.len()).rev() {
            match unreadable.error_of(&turn[at].spend) {
                Some(error) if turn.len() == 1 => return Err(error),
                Some(error) => _ = turn.remove(at).done.send(Err(error)),
                None => {}
            }
        }
        let (decisions, items) = turn::decide(state, &spends_of(turn));
        Ok(Draft {
            tenure,
            decisions,
            items,
        })
    }

    /// Reads the totals of a turn. Which limits are caps depends on the horizon, which only the
    /// read shows, so the first turn after an expiry may read twice.
    async fn gather(
        &self,
        tenant: &TenantName,
        turn: &mut [Waiting],
    ) -> Result<Gathered, SpendError> {
        let mark_caps = |turn: &mut [Waiting], horizon| {
            let changed = turn.iter_mut().map(|it| it.spend.mark_caps(horizon));
            changed.fold(false, |any, has_changed| any | has_changed)
        };
        let mut horizon = *self.horizon.lock();
        mark_caps(turn, horizon);
        loop {
            let reader = TurnReader {
                backend: &self.backend,
                key: turn[0].spender.key.as_deref(),
            };
            let gathered = gather(&reader, tenant, &spends_of(turn)).await?;
            if gathered.state.horizon == horizon {
                return Ok(gathered);
            }
            horizon = gathered.state.horizon;
            *self.horizon.lock() = horizon;
            if !mark_caps(turn, horizon) {
                return Ok(gathered);
            }
        }
    }

    /// The number of tenants that have a queue.
    pub(super) fn tenants(&self) -> usize {
        self.queues.lock().len()
    }
}

/// Counts a spend of `bytes` as a waiting post. Also returns how long the spend may wait.
pub(super) fn admit(
    coordinator: &PartitionedCoordinator,
    sender: Option<Sender>,
    spend: &Spend,
    bytes: usize,
) -> Result<(Ticket, Duration), WriteError> {
    let parts = coordinator.parts();
    // Each partition has a share of the limits on waiting posts.
    let part = &parts[usize::from(spend.hash.0[0]) % parts.len()];
    let writer = &part.inner.writer;
    let submitter = sender.map_or(Submitter::Unknown, Submitter::Request);
    let ticket = Ticket::new(writer.admission()?, submitter, bytes)?;
    Ok((ticket, writer.options.accept_timeout))
}

fn is_full(queue: &VecDeque<Waiting>) -> bool {
    let bytes: usize = queue.iter().map(|waiting| waiting.bytes).sum();
    queue.len() >= WAITING_MAX || bytes >= WAITING_BYTES_MAX
}

fn spends_of(waiting: &[Waiting]) -> Vec<&Spend> {
    waiting.iter().map(|waiting| &waiting.spend).collect()
}
