//! The barriers of a partition. Callers that arrive while one barrier is in flight share the next
//! one, which goes to the recipients of all of them.
//!
//! Invariant: a barrier gets its id only after all callers that share it have asked. So a barrier
//! that got its id before a machine was cloned or rolled back is never returned to a caller that
//! asks later.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};

use crate::WriteError;
use crate::shutdown::Shutdown;
use headcount_log::{Log, Recipients};
use headcount_replication::{BarrierEpochs, Batch, BatchId};
use headcount_runtime::clock::now_ms;
use headcount_runtime::supervisor::{Ended, Supervisor, Task};

/// The sequence of a barrier, which is the only batch of its epoch.
const ONLY: u64 = 1;

/// A barrier that has its id, and may still be on its way to the log.
pub(crate) struct Barrier {
    pub(crate) id: BatchId,
    /// The recipients that the caller asked for.
    pub(crate) recipients: Recipients,
    is_durable: watch::Receiver<bool>,
}

impl Barrier {
    /// Waits until the log has confirmed the barrier.
    pub(crate) async fn durable(mut self) -> Result<BatchId, WriteError> {
        let confirmed = self.is_durable.wait_for(|is_durable| *is_durable).await;
        confirmed.map(|_| self.id).map_err(|_| WriteError::LogEnded)
    }
}

/// A caller that waits for the next barrier.
struct BarrierRequest {
    recipients: Recipients,
    named: oneshot::Sender<Barrier>,
}

/// Handle to request barriers of one partition.
pub(crate) struct Barriers {
    asking: mpsc::Sender<BarrierRequest>,
}

impl Barriers {
    /// Starts a task that appends barriers to `log`. It ends when this handle is dropped, when the
    /// log ends, or when the coordinator must stop. At most `waiting_max` callers may wait for the
    /// next barrier.
    pub(crate) fn start(
        log: impl Log,
        epochs: BarrierEpochs,
        waiting_max: usize,
        shutdown: Arc<Shutdown>,
        supervisor: &Supervisor,
    ) -> Self {
        let waiting_max = waiting_max.max(1);
        let (asking, mut asked) = mpsc::channel(waiting_max);
        supervisor.spawn(Task::Barriers, async move {
            let mut waiting: Vec<BarrierRequest> = Vec::new();
            while asked.recv_many(&mut waiting, waiting_max).await > 0 {
                waiting.retain(|request| !request.named.is_closed());
                let each = waiting.iter().map(|request| request.recipients.clone());
                let Some(all) = each.reduce(Recipients::union) else {
                    continue;
                };
                let id = BatchId {
                    epoch: epochs.draw(),
                    sequence: ONLY,
                };
                let confirmed = watch::Sender::new(false);
                for BarrierRequest { recipients, named } in waiting.drain(..) {
                    let is_durable = confirmed.subscribe();
                    // A caller that stopped waiting needs no result.
                    let _ = named.send(Barrier {
                        id,
                        recipients,
                        is_durable,
                    });
                }
                if !append(&log, id, all, &shutdown).await {
                    return shutdown.task_exit();
                }
                confirmed.send_replace(true);
            }
            Ended::Done
        });
        Self { asking }
    }

    /// Begins to append a barrier that gets its id after this call began.
    pub(crate) async fn begin(&self, recipients: Recipients) -> Result<Barrier, WriteError> {
        let (named, barrier) = oneshot::channel();
        let asked = self.asking.send(BarrierRequest { recipients, named }).await;
        asked.map_err(|_| WriteError::LogEnded)?;
        barrier.await.map_err(|_| WriteError::LogEnded)
    }
}

/// Appends a barrier. Returns `false` if the log can take no further appends.
async fn append(log: &impl Log, id: BatchId, recipients: Recipients, shutdown: &Shutdown) -> bool {
    if shutdown.is_fatal() {
        return false;
    }
    let barrier = Arc::new(Batch::new(id, now_ms(), Vec::new()));
    let appended = log.append_barrier(barrier, recipients).await;
    appended
        .map_err(|error| {
            tracing::error!(%error, "barrier append failed");
            shutdown.note_append_error(error);
        })
        .is_ok()
}
