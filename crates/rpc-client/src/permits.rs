//! Limits for requests to one remote counter: how many may be in flight, and how long each may wait
//! there.
//!
//! Invariant: an early request (for the current state) never queues behind a late request (a long
//! poll for coverage). A query that gets no late permit is still answered by its deadline.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::address::ANSWER_GRACE;
use crate::failure::RequestFailure;
use headcount_rpc::QueryError;
use headcount_telemetry as telemetry;

/// How long a query may wait in its first request, and how long a group of counts may delay the
/// next group. A commit that the query causes takes less time, and another request costs more.
pub(crate) const MOMENT: Duration = Duration::from_millis(10);

/// Maximum requests in flight that are answered at once: single items, lists of tenants, whole
/// positions. Further ones wait for a permit. As many again may be answered after a
/// [moment](MOMENT). One API key may run 104 reads, which must leave room for other keys.
const LOOK_UPS_MAX: usize = 128;

/// Maximum requests in flight that wait for coverage; further ones wait for a permit. Each uses a
/// connection.
const WAITING_MAX: usize = 128;

/// Maximum queries that have or wait for such a permit; further ones are rejected.
pub(crate) const WAITING_HERE_MAX: usize = 1_024;

/// Interval at which a query that waits for a permit repeats its first request.
const ASK_AGAIN_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum requests in flight that wait for barriers; further ones wait for a permit. Their limit
/// is separate, because a counter that is not complete leaves the other requests waiting but can
/// still prove a barrier.
const PROVING_MAX: usize = 16;

/// Separate concurrency limits for one counter's early, late and barrier requests.
pub(crate) struct RequestPermits {
    look_ups: Arc<Semaphore>,
    moments: Arc<Semaphore>,
    pub(crate) waiting: Arc<Semaphore>,
    pub(crate) waiting_here: Semaphore,
    proving: Arc<Semaphore>,
}

impl Default for RequestPermits {
    fn default() -> Self {
        Self {
            look_ups: Arc::new(Semaphore::new(LOOK_UPS_MAX)),
            moments: Arc::new(Semaphore::new(LOOK_UPS_MAX)),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            waiting_here: Semaphore::new(WAITING_HERE_MAX),
            proving: Arc::new(Semaphore::new(PROVING_MAX)),
        }
    }
}

/// Counts a query in the metric while the query holds or awaits a late permit.
struct WaitingQuery<'c> {
    _here: SemaphorePermit<'c>,
}

impl<'c> WaitingQuery<'c> {
    fn new(here: SemaphorePermit<'c>) -> Self {
        metrics::gauge!(telemetry::QUERIES_WAITING).increment(1.0);
        Self { _here: here }
    }
}

impl Drop for WaitingQuery<'_> {
    fn drop(&mut self) {
        metrics::gauge!(telemetry::QUERIES_WAITING).decrement(1.0);
    }
}

impl RequestPermits {
    /// A permit for a request that waits for barriers.
    pub(crate) async fn proving(
        &self,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, RequestFailure> {
        permit(&self.proving, deadline).await
    }

    /// A permit for an early request that may `wait` at the counter.
    pub(crate) async fn early(
        &self,
        wait: Duration,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, RequestFailure> {
        let permits = if wait.is_zero() {
            &self.look_ups
        } else {
            &self.moments
        };
        permit(permits, deadline).await
    }

    /// Returns the early answer, if it covers the requirement or the time is up; otherwise the late
    /// answer, once there is a permit for it. Until then, the early request is repeated at
    /// intervals.
    pub(crate) async fn early_or_late<A, E, L>(
        &self,
        deadline: Instant,
        is_full: impl Fn(&A) -> bool,
        ask_early: impl Fn() -> E,
        ask_late: impl Fn(OwnedSemaphorePermit) -> L,
    ) -> Result<A, RequestFailure>
    where
        E: Future<Output = Result<A, RequestFailure>>,
        L: Future<Output = Result<A, RequestFailure>>,
    {
        let busy = || RequestFailure::Answer(QueryError::Busy);
        let mut waiting = None;
        loop {
            let early = ask_early().await;
            let may_wait = Instant::now() < deadline;
            let early = match early {
                Ok(answer) if is_full(&answer) || !may_wait => return Ok(answer),
                Ok(answer) => Some(answer),
                Err(RequestFailure::TimedOut) if may_wait => None,
                Err(failure) => return Err(failure),
            };
            if waiting.is_none() {
                let here = self.waiting_here.try_acquire().map_err(|_| busy())?;
                waiting = Some(WaitingQuery::new(here));
            }
            let until = deadline.min(Instant::now() + ASK_AGAIN_INTERVAL);
            let permit = timeout_at(until, Arc::clone(&self.waiting).acquire_owned()).await;
            let Ok(Ok(permit)) = permit else {
                match early {
                    Some(answer) if Instant::now() >= deadline => return Ok(answer),
                    _ => continue,
                }
            };
            return match (ask_late(permit).await, early) {
                // The counter rejected the request before the query's time was up. The early answer
                // does not replace the wait that the query allows.
                (Err(RequestFailure::Answer(QueryError::Busy)), _) => Err(busy()),
                (Err(_), Some(early)) => Ok(early),
                (late, _) => late,
            };
        }
    }
}

/// A permit of `permits` for a query with a `deadline`.
async fn permit(
    permits: &Arc<Semaphore>,
    deadline: Instant,
) -> Result<OwnedSemaphorePermit, RequestFailure> {
    timeout_at(deadline + ANSWER_GRACE, Arc::clone(permits).acquire_owned())
        .await
        .map_err(|_| RequestFailure::unreachable("too many queries are waiting for it"))?
        .map_err(|_| RequestFailure::TimedOut)
}
