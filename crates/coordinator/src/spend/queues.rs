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

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::limit::Spend;
use super::turn::{self, Backend, Decided, SpendError};
use crate::write::admission::Ticket;
use crate::{PartitionedCoordinator, WriteError};
use headcount_model::TenantName;

/// The most spends of one tenant that wait for a turn.
pub(super) const WAITING_MAX: usize = 1_024;
/// The most memory of these spends, so that one tenant cannot use up the budget of all posts.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// The most spends of a turn. Each admitted reading is compared with each total of the turn.
const TURN_SPENDS_MAX: usize = 128;

type Outcome<B> = Result<Decided, SpendError<<B as Backend>::Error>>;

struct Waiting<B: Backend> {
    spend: Spend,
    bytes: usize,
    backend: B,
    /// Counts the spend as a waiting post, until the turn's append takes over.
    ticket: Option<Ticket>,
    done: oneshot::Sender<Outcome<B>>,
}

/// Decides the spends of all tenants. Limits hold only if one instance gets all of a tenant's
/// spends.
pub struct Spends<B: Backend> {
    queues: Mutex<HashMap<TenantName, VecDeque<Waiting<B>>>>,
    /// Set when a log ends during an append. That batch may appear at the next start of the
    /// process.
    has_log_ended: AtomicBool,
}

impl<B: Backend> Default for Spends<B> {
    fn default() -> Self {
        Self {
            queues: Mutex::default(),
            has_log_ended: AtomicBool::new(false),
        }
    }
}

impl<B: Backend> Spends<B> {
    /// Decides a spend, within the coordinator's limits and timeout for posts.
    ///
    /// # Errors
    /// [`SpendError`]. After [`WriteError::TimedOut`], the reading may still be admitted.
    pub async fn spend(
        self: &Arc<Self>,
        coordinator: &PartitionedCoordinator,
        backend: B,
        spend: Spend,
    ) -> Outcome<B> {
        let parts = coordinator.parts();
        // Each partition has a share of the limits on waiting posts.
        let writer = &parts[usize::from(spend.hash.0[0]) % parts.len()]
            .inner
            .writer;
        let bytes = spend.bytes();
        let ticket = writer.admission().and_then(|to| Ticket::new(to, bytes));
        let (ticket, (done, decided)) =
            (Some(ticket.map_err(SpendError::Write)?), oneshot::channel());
        self.enqueue(Waiting {
            spend,
            bytes,
            backend,
            ticket,
            done,
        })
        .map_err(SpendError::Write)?;
        match tokio::time::timeout(writer.options.accept_timeout, decided).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Err(SpendError::Write(WriteError::TimedOut)),
        }
    }

    fn enqueue(self: &Arc<Self>, waiting: Waiting<B>) -> Result<(), WriteError> {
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
    fn refill(&self, tenant: &TenantName, oldest: &mut Vec<Waiting<B>>) -> bool {
        let is_awaited = |waiting: &Waiting<B>| !waiting.done.is_closed();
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
    async fn take_turn(&self, tenant: &TenantName, mut oldest: Vec<Waiting<B>>) -> Vec<Waiting<B>> {
        let (taken, reads) = turn::plan(&spends_of(&oldest));
        let later = oldest.split_off(taken);
        let tickets: Vec<_> = oldest
            .iter_mut()
            .map(|waiting| waiting.ticket.take())
            .collect();
        let decided = async {
            if self.has_log_ended.load(Ordering::Acquire) {
                return Err(SpendError::Write(WriteError::Closed));
            }
            let (backend, spends) = (&oldest[0].backend, spends_of(&oldest));
            let state = turn::read(backend, tenant, &spends, reads).await?;
            let (decisions, items) = turn::decide(state, &spends);
            drop(tickets);
            let written = backend.write(items).await;
            if written == Err(WriteError::LogEnded) {
                self.has_log_ended.store(true, Ordering::Release);
            }
            Ok((decisions, written.map_err(SpendError::Write)?.token))
        };
        match decided.await {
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

    /// The number of tenants that have a queue.
    #[cfg(test)]
    pub(super) fn tenants(&self) -> usize {
        self.queues.lock().len()
    }
}

fn is_full<B: Backend>(queue: &VecDeque<Waiting<B>>) -> bool {
    let bytes: usize = queue.iter().map(|waiting| waiting.bytes).sum();
    queue.len() >= WAITING_MAX || bytes >= WAITING_BYTES_MAX
}

fn spends_of<B: Backend>(waiting: &[Waiting<B>]) -> Vec<&Spend> {
    waiting.iter().map(|waiting| &waiting.spend).collect()
}
