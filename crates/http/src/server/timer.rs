//! The timer that hyper uses on one connection.
//!
//! Invariant: the wait for the first head ends by the deadline that hyper took over with the
//! connection. Later waits end at their own deadlines.
//!
//! hyper starts one sleep for the first head of a request, and resets that sleep whenever it begins
//! to wait for another. So a reset also shows that hyper is between two requests. hyper does not
//! document this, and the tests of the front check it.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;

/// The timeout for the head of a connection's first request. It is short because a client that
/// connects and sends nothing keeps other clients out.
pub(crate) const FIRST_HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The timer of one connection. Clones share their state.
#[derive(Clone)]
pub(crate) struct ConnectionTimer {
    next_head_deadline: Arc<Mutex<Option<tokio::time::Instant>>>,
    /// The latest end of the wait for the first head.
    first_deadline: Instant,
}

impl ConnectionTimer {
    pub(crate) fn first_until(first_deadline: tokio::time::Instant) -> Self {
        Self {
            next_head_deadline: Arc::default(),
            first_deadline: first_deadline.into(),
        }
    }

    /// If hyper has finished a request and waits for the next head, returns that head's deadline.
    pub(crate) fn next_head_deadline(&self) -> Option<tokio::time::Instant> {
        *self.next_head_deadline.lock()
    }

    /// Notes that the awaited head has arrived, which hyper does not tell its timer.
    pub(crate) fn note_head(&self) {
        *self.next_head_deadline.lock() = None;
    }
}

impl Timer for ConnectionTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        TokioTimer::new().sleep_until(deadline.min(self.first_deadline))
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        *self.next_head_deadline.lock() = Some(deadline.into());
        TokioTimer::new().reset(sleep, deadline);
    }

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn only_the_wait_for_the_first_head_is_cut_short() {
        let begun = tokio::time::Instant::now();
        let timer = ConnectionTimer::first_until(begun + STEP);
        let mut sleep = timer.sleep(60 * STEP);
        (&mut sleep).await;
        assert_eq!((begun.elapsed(), timer.next_head_deadline()), (STEP, None));

        timer.reset(&mut sleep, timer.now() + 3 * STEP);
        assert_eq!(timer.next_head_deadline(), Some(begun + 4 * STEP));
        sleep.await;
        assert_eq!(begun.elapsed(), 4 * STEP);
        timer.note_head();
        assert_eq!(timer.next_head_deadline(), None);
    }
}
