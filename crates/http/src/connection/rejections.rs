//! Slows down clients who send rejected requests again and again.
//!
//! Invariant: only responses that reject a request wait, and only while more of them are due than
//! clients with a mistake cause. So those who answer each rejection with the next request leave the
//! processors to the others.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::time::Instant;

use headcount_keys::Rate;

/// The number of rejections in a second that are sent at once.
const AT_ONCE_PER_S: u64 = 1_000;
/// How long each further one waits at least.
const DELAY: Duration = Duration::from_secs(1);
/// How many of those that wait get different delays, a millisecond apart. Otherwise all would be
/// sent at the same time, again and again.
const DELAYS: u32 = 1_000;

/// The rejections of one listener.
#[derive(Debug)]
pub(crate) struct Rejections {
    rate: Rate,
    begun: Instant,
    /// The number of those that had to wait.
    late: AtomicU32,
}

impl Default for Rejections {
    fn default() -> Self {
        Self {
            rate: Rate::new(AT_ONCE_PER_S),
            begun: Instant::now(),
            late: AtomicU32::new(0),
        }
    }
}

impl Rejections {
    /// How long a response with this status waits, if it does.
    pub(crate) fn delay(&self, status: StatusCode) -> Option<Duration> {
        self.delay_at(status, || self.begun.elapsed())
    }

    /// The same at this time since the listener began, which is read only for a rejection.
    fn delay_at(&self, status: StatusCode, now: impl FnOnce() -> Duration) -> Option<Duration> {
        if !status.is_client_error() || self.rate.take(1, now()).is_ok() {
            return None;
        }
        let turn = self.late.fetch_add(1, Ordering::Relaxed) % DELAYS;
        Some(DELAY + Duration::from_millis(turn.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rejections_wait_and_only_while_there_are_many() {
        let rejections = Rejections::default();
        let delay = |status, ms| rejections.delay_at(status, || Duration::from_millis(ms));
        for _ in 0..=AT_ONCE_PER_S {
            assert_eq!(delay(StatusCode::BAD_REQUEST, 0), None);
        }
        assert_eq!(delay(StatusCode::BAD_REQUEST, 0), Some(DELAY));
        let later = DELAY + Duration::from_millis(1);
        assert_eq!(delay(StatusCode::UNAUTHORIZED, 0), Some(later));
        assert_eq!(delay(StatusCode::OK, 0), None);
        assert_eq!(delay(StatusCode::SERVICE_UNAVAILABLE, 0), None);
        assert_eq!(delay(StatusCode::NOT_FOUND, 10), None);
    }
}
