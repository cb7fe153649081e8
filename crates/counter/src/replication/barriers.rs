//! Barriers through a counter's own queue.
//!
//! Invariant: once barriers have passed, the counter has committed everything that was appended to
//! its queue before them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_all;
use thiserror::Error;
use tokio::time::Instant;

use crate::LocalCounter;
use headcount_log::Log;
use headcount_replication::{BarrierEpochs, Batch, BatchId};
use headcount_runtime::clock;
use headcount_store::StoreReader;

/// Timeout for a barrier to pass through the queue.
pub(crate) const BARRIER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait before sending another barrier. The delay doubles each time, so that a long
/// queue receives few barriers.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// Sends barriers through the queue of one counter. Cheap to clone.
#[derive(Clone)]
pub struct Barriers<R, L> {
    own: LocalCounter<R>,
    log: L,
    epochs: BarrierEpochs,
    timeout: Duration,
}

/// No barrier passed through the log in time. It may have been purged; send others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("no barrier passed through the log in time")]
pub struct NoBarrier;

impl<R: StoreReader, L: Log> Barriers<R, L> {
    /// The barriers of the counter `own`, which are appended to `log`, each under one of `epochs`.
    pub fn new(own: LocalCounter<R>, log: L, epochs: BarrierEpochs) -> Self {
        Self {
            own,
            log,
            epochs,
            timeout: BARRIER_TIMEOUT,
        }
    }

    /// Sets the barrier timeout.
    #[cfg(test)]
    pub(crate) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Appends a barrier and waits for it to pass through this counter's queue. Keeps sending new
    /// barriers, in case the queue was created or purged in the meantime. Returns the barriers that
    /// a peer must have passed too.
    ///
    /// # Errors
    /// No barrier passed in time.
    pub async fn pass(&self) -> Result<Vec<BatchId>, NoBarrier> {
        let deadline = Instant::now() + self.timeout;
        let mut sent = Vec::new();
        let mut pause = FIRST_PAUSE;
        while Instant::now() < deadline {
            let until = deadline.min(Instant::now() + pause);
            match tokio::time::timeout_at(until, self.append()).await {
                Ok(appended) => sent.push(vec![appended?]),
                // The broker is slow. It may still confirm this barrier, and the next waits behind
                // it.
                Err(_) if sent.is_empty() => {
                    pause *= 2;
                    continue;
                }
                Err(_) => {}
            }
            let passing = sent
                .iter()
                .map(|barriers| self.own.passed(barriers, until).boxed());
            let (has_passed, at, _) = select_all(passing).await;
            if has_passed {
                return Ok(sent.swap_remove(at));
            }
            if Instant::now() < until {
                // The counter's task has ended.
                break;
            }
            pause *= 2;
        }
        Err(NoBarrier)
    }

    async fn append(&self) -> Result<BatchId, NoBarrier> {
        let id = BatchId {
            epoch: self.epochs.draw(),
            sequence: 1,
        };
        let batch = Arc::new(Batch::new(id, clock::now_ms(), Vec::new()));
        self.log.append(batch).await.map_err(|_| NoBarrier)?;
        Ok(id)
    }
}
