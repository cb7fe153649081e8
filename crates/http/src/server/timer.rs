//! The timer that hyper uses on one connection.
//!
//! Invariant: the first sleep ends by the deadline that hyper took over with the connection. Later
//! sleeps end at their own deadlines.
//!
//! hyper starts a sleep when it begins to wait for the head of a request, and drops the sleep when
//! the head has arrived. So a running sleep also shows that hyper is between two requests.
//!
//! Starting and cancelling a Tokio timer takes a lock that all workers share, but postponing one
//! does not. So the sleeps of a connection reuse one Tokio timer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use parking_lot::Mutex;

/// The timeout for the head of a connection's first request. It is short because a client that
/// connects and sends nothing keeps other clients out.
pub(crate) const FIRST_HEAD_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct State {
    /// The Tokio timer of the last sleep, once that sleep is dropped.
    kept: Option<Pin<Box<tokio::time::Sleep>>>,
    /// The deadline of the running sleep, unless that sleep is the first.
    next_head_deadline: Option<tokio::time::Instant>,
}

/// The timer of one connection. Clones share their state.
#[derive(Clone)]
pub(crate) struct ConnectionTimer {
    state: Arc<Mutex<State>>,
    /// The latest end of the first sleep.
    first_deadline: tokio::time::Instant,
}

impl ConnectionTimer {
    pub(crate) fn first_until(first_deadline: tokio::time::Instant) -> Self {
        Self {
            state: Arc::default(),
            first_deadline,
        }
    }

    /// If hyper has finished a request and waits for the next head, returns that head's deadline.
    pub(crate) fn next_head_deadline(&self) -> Option<tokio::time::Instant> {
        self.state.lock().next_head_deadline
    }
}

/// A sleep whose Tokio timer is returned to its connection on drop.
struct Borrowed {
    sleep: Option<Pin<Box<tokio::time::Sleep>>>,
    state: Arc<Mutex<State>>,
}

impl Timer for ConnectionTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let deadline: tokio::time::Instant = deadline.into();
        let mut state = self.state.lock();
        let sleep = match state.kept.take() {
            Some(mut sleep) => {
                state.next_head_deadline = Some(deadline);
                sleep.as_mut().reset(deadline);
                sleep
            }
            None => Box::pin(tokio::time::sleep_until(deadline.min(self.first_deadline))),
        };
        Box::pin(Borrowed {
            sleep: Some(sleep),
            state: Arc::clone(&self.state),
        })
    }

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into()
    }
}

impl Sleep for Borrowed {}

impl Future for Borrowed {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.sleep {
            Some(sleep) => sleep.as_mut().poll(context),
            None => Poll::Ready(()),
        }
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        *self.state.lock() = State {
            kept: self.sleep.take(),
            next_head_deadline: None,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn each_sleep_ends_when_it_should_though_the_timer_is_kept() {
        let timer = ConnectionTimer::first_until(tokio::time::Instant::now() + FIRST_HEAD_TIMEOUT);
        // A sleep that is dropped early, a later one, an earlier one, a much later one that is
        // dropped early, and one before that.
        let far = LONG.div_duration_f64(STEP) as u32;
        for (awaited, steps) in [(false, 5), (true, 3), (true, 1), (false, far), (true, 2)] {
            let begun = timer.now();
            let sleep = timer.sleep(STEP * steps);
            if awaited {
                tokio::time::timeout(LONG, sleep).await.expect("it ends");
                assert!(timer.now() - begun >= STEP * steps, "it ended too early");
            } else {
                let polled = tokio::time::timeout(Duration::ZERO, sleep).await;
                assert!(polled.is_err(), "it ended at once");
            }
        }
    }

    #[tokio::test]
    async fn only_the_first_sleep_is_cut_short() {
        let timer = ConnectionTimer::first_until(tokio::time::Instant::now() + STEP);
        let first = tokio::time::timeout(LONG, timer.sleep(2 * LONG)).await;
        assert!(first.is_ok(), "it lasted longer");
        let begun = timer.now();
        timer.sleep(3 * STEP).await;
        assert!(timer.now() - begun >= 3 * STEP, "it ended too early");
    }

    #[tokio::test]
    async fn two_sleeps_at_once_both_end() {
        let timer = ConnectionTimer::first_until(tokio::time::Instant::now() + FIRST_HEAD_TIMEOUT);
        drop(timer.sleep(STEP));
        let both = async { tokio::join!(timer.sleep(STEP), timer.sleep(2 * STEP)) };
        tokio::time::timeout(LONG, both).await.expect("they end");
    }
}
