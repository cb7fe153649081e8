//! Backpressure on the socket of a consumer's connection. RabbitMQ limits only the number of
//! deliveries, not their size, and lapin buffers everything it reads.
//!
//! Invariant: once a limit is set, reading overshoots the window by at most one `read` call.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
#[cfg(any(feature = "tls", test))]
use std::{
    io,
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;
use tokio::sync::Notify;

/// How many bytes may be read before the consumer must renew the window.
const WINDOW_BYTES: usize = 2 << 20;

const UNLIMITED: usize = usize::MAX;

/// How much of a socket may be read. At first there is no limit.
#[derive(Debug)]
pub(crate) struct ReadWindow {
    left_bytes: AtomicUsize,
    /// Whether the connection's owner is gone, so that the window will never be renewed.
    is_abandoned: AtomicBool,
    reader: AtomicWaker,
    exhausted: Notify,
}

impl Default for ReadWindow {
    fn default() -> Self {
        Self {
            left_bytes: AtomicUsize::new(UNLIMITED),
            is_abandoned: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            exhausted: Notify::new(),
        }
    }
}

impl ReadWindow {
    /// Allows [`WINDOW_BYTES`] from now on.
    pub(crate) fn renew(&self) {
        self.set(WINDOW_BYTES);
    }

    /// Removes the limit.
    pub(crate) fn lift(&self) {
        self.set(UNLIMITED);
    }

    fn set(&self, bytes: usize) {
        self.left_bytes.store(bytes, SeqCst);
        self.reader.wake();
    }

    /// Makes reads fail once the window is exhausted. Otherwise they would block forever, keeping
    /// the socket open and its deliveries unacknowledged.
    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, SeqCst);
        self.reader.wake();
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.left_bytes.load(SeqCst) == 0
    }

    /// Waits until nothing may be read. One task at a time may wait.
    pub(crate) async fn exhausted(&self) {
        while !self.is_exhausted() {
            self.exhausted.notified().await;
        }
    }
}

/// The methods that the socket calls. Without the `tls` feature, lapin owns the socket and they are
/// unused.
#[cfg(any(feature = "tls", test))]
impl ReadWindow {
    /// Ready when the socket may be read.
    pub(crate) fn poll_open(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        self.reader.register(context.waker());
        match self.left_bytes.load(SeqCst) {
            1.. => Poll::Ready(Ok(())),
            0 if self.is_abandoned.load(SeqCst) => {
                Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
            }
            0 => Poll::Pending,
        }
    }

    /// Subtracts the bytes that were read from the window.
    pub(crate) fn spend(&self, bytes: usize) {
        let less = |left: usize| (left != UNLIMITED).then(|| left.saturating_sub(bytes));
        let before = self.left_bytes.try_update(SeqCst, SeqCst, less);
        if before.is_ok_and(|before| before <= bytes) {
            self.exhausted.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn reading_pauses_until_the_window_is_renewed_or_abandoned() {
        let window = ReadWindow::default();
        let context = Context::from_waker(Waker::noop());
        let state = || window.poll_open(&context).map(|open| open.is_ok());
        window.spend(usize::MAX);
        assert_eq!(state(), Poll::Ready(true));

        window.renew();
        let mut exhausted = Box::pin(window.exhausted());
        window.spend(WINDOW_BYTES - 1);
        assert_eq!((&mut exhausted).now_or_never(), None);
        window.spend(9);
        assert_eq!(exhausted.now_or_never(), Some(()));
        assert_eq!(state(), Poll::Pending);

        window.renew();
        window.abandon();
        assert_eq!(state(), Poll::Ready(true), "the goodbye is still read");
        window.spend(WINDOW_BYTES);
        assert_eq!(state(), Poll::Ready(false));
    }
}
