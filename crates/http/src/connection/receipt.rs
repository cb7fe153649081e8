//! Tells a client that has left from a client that has only closed its sending side.
//!
//! Invariant: a client counts as gone only if its system has refused a response.
//!
//! Both clients send the same FIN. They differ only once the response is written: a closed socket
//! answers with a reset (RFC 1122 §4.2.2.13), and a half-closed one acknowledges.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use headcount_net::WriteHalf;

/// The first pause between two looks at the socket. Each further pause is twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The last pause. All pauses add up to a second, which exceeds a round trip.
const PAUSE_MAX: Duration = Duration::from_millis(512);

/// What depends on whether the responses of a connection arrive.
#[derive(Default)]
pub(super) struct ResponseReceipt {
    /// At most one for each request that the socket's buffer held when the client closed its side.
    if_refused: Mutex<Vec<Box<dyn FnOnce() + Send>>>,
    /// A failed write clears the socket's error, so the failure is kept here.
    has_failed_write: AtomicBool,
}

impl ResponseReceipt {
    pub(super) fn if_refused(&self, action: impl FnOnce() + Send + 'static) {
        self.if_refused.lock().push(Box::new(action));
    }

    pub(super) fn note_failed_write(&self) {
        self.has_failed_write.store(true, Ordering::Relaxed);
    }

    /// Runs the actions if the client refuses what was written to `socket`. Must be called after
    /// the last response.
    pub(super) async fn settle(&self, socket: &WriteHalf) {
        let actions = std::mem::take(&mut *self.if_refused.lock());
        if actions.is_empty() {
            return;
        }
        if self.has_failed_write.load(Ordering::Relaxed) || is_reset(socket).await {
            for action in actions {
                action();
            }
        }
    }
}

/// Closes the connection, and waits for the client's system to acknowledge that or to reset it.
async fn is_reset(socket: &WriteHalf) -> bool {
    // On a Unix socket, the write itself fails.
    let WriteHalf::Tcp(half) = socket else {
        return false;
    };
    // Fails only if the connection has ended already.
    let _ = socket.shutdown();
    let stream = half.as_ref();
    let mut pause = PAUSE_MIN;
    // No event marks the acknowledgement, but a connection that has ended has no peer.
    while stream.peer_addr().is_ok() && pause <= PAUSE_MAX {
        sleep(pause).await;
        pause *= 2;
    }
    matches!(stream.take_error(), Ok(Some(_)))
}
