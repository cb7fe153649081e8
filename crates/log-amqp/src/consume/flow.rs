//! The channel from a session to the counter's task, and the signal to requeue all unacknowledged
//! deliveries. Each requeue starts a new *round*.
//!
//! Invariant: a delivery from an earlier round is never mistaken for its redelivery. One byte limit
//! bounds the buffered batches of all sessions.

use std::sync::Arc;

use lapin::Acker;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use headcount_log::{Delivered, DeliveryError};
use headcount_replication::Batch;

/// Maximum MiB of batches buffered for the counter's task: enough for two commits. More would not
/// raise throughput, and a backlog on the broker costs the counter nothing.
const WAITING_MIB_MAX: u16 = 16;

/// A message from a session to the counter's task.
pub(super) enum SessionItem {
    /// A batch, the size of its encoding, and the handle to acknowledge it.
    Batch {
        batch: Arc<Batch>,
        bytes: usize,
        acker: Acker,
        /// The batch's share of the buffer limit, released on drop.
        _reserved: OwnedSemaphorePermit,
    },
    /// An event of the log. `remembered` is notified when the counter's store has committed it.
    Event {
        event: Delivered,
        remembered: oneshot::Sender<()>,
    },
    /// The session failed, and no further one follows.
    Failed(DeliveryError),
}

/// Whether a session may consume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Flow {
    /// Incremented each time all unacknowledged deliveries are requeued.
    pub(super) round: u64,
    /// Whether consuming is paused until the store has space.
    pub(super) is_paused: bool,
}

/// The sending end of a session, for one round of [`Flow`].
#[derive(Clone)]
pub(super) struct Outbox {
    pub(super) round: u64,
    sender: mpsc::Sender<(u64, SessionItem)>,
    /// One permit per free KiB of the buffer, out of `kib_max`.
    free_kib: Arc<Semaphore>,
    kib_max: u32,
}

/// The receiver is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the counter accepts no more events")]
pub(super) struct Closed;

impl Outbox {
    /// Creates the outbox for round 0. The buffer holds one MiB per `prefetch` slot, since batches
    /// are rarely larger, up to [`WAITING_MIB_MAX`].
    pub(super) fn new(sender: mpsc::Sender<(u64, SessionItem)>, prefetch: u16) -> Self {
        let kib_max = u32::from(prefetch.clamp(1, WAITING_MIB_MAX)) * 1024;
        Self {
            round: 0,
            sender,
            free_kib: Arc::new(Semaphore::new(kib_max as usize)),
            kib_max,
        }
    }

    /// Reserves buffer space for a batch of `bytes`. An oversized batch reserves the whole buffer.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Closed> {
        let kib = bytes.div_ceil(1024).min(self.kib_max as usize) as u32;
        let reserved = Arc::clone(&self.free_kib).acquire_many_owned(kib).await;
        reserved.map_err(|_| Closed)
    }

    pub(super) async fn send(&self, item: SessionItem) -> Result<(), Closed> {
        let sent = self.sender.send((self.round, item)).await;
        sent.map_err(|_| Closed)
    }

    /// Sends an event and waits until the counter's store has committed it.
    pub(super) async fn commit_event(&self, event: Delivered) -> Result<(), Closed> {
        let (remembered, waiting) = oneshot::channel();
        self.send(SessionItem::Event { event, remembered }).await?;
        waiting.await.map_err(|_| Closed)
    }

    /// Waits until the receiver is closed.
    pub(super) async fn closed(&self) {
        self.sender.closed().await;
    }
}

/// Waits until consuming is not paused; returns the round.
pub(super) async fn wait_until_resumed(flow: &mut watch::Receiver<Flow>) -> u64 {
    let round = flow.wait_for(|flow| !flow.is_paused).await;
    match round.map(|flow| flow.round).ok() {
        Some(round) => round,
        None => std::future::pending().await,
    }
}

/// Waits until the counter asks to requeue the deliveries of `round`.
pub(super) async fn requeue_requested(flow: &mut watch::Receiver<Flow>, round: u64) {
    if flow.wait_for(|flow| flow.round != round).await.is_err() {
        std::future::pending::<()>().await;
    }
}
