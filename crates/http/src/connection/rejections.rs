//! Throttles clients that keep sending rejected requests.
//!
//! Invariant: only 4xx responses are delayed, and only above a rate that ordinary mistakes do not
//! reach. So a client that retries in a tight loop leaves CPU time for other clients.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::time::Instant;

use headcount_keys::Rate;

/// The number of rejections per second that are sent without delay.
const UNDELAYED_PER_S: u64 = 1_000;
/// The minimum delay of each further rejection.
const DELAY: Duration = Duration::from_secs(1);
/// The range of the jitter, in milliseconds. Without jitter, delayed clients would retry in
/// lockstep.
const JITTER_MS: u32 = 1_000;

/// The rejections of one listener.
#[derive(Debug)]
pub(crate) struct Rejections {
    rate: Rate,
    begun: Instant,
    /// The number of delayed rejections so far.
    late: AtomicU32,
}

impl Default for Rejections {
    fn default() -> Self {
        Self {
            rate: Rate::new(UNDELAYED_PER_S),
            begun: Instant::now(),
            late: AtomicU32::new(0),
        }
    }
}

impl Rejections {
    /// How long to delay a response with this status, if at all.
    pub(crate) fn delay(&self, status: StatusCode) -> Option<Duration> {
        self.delay_at(status, || self.begun.elapsed())
    }

    /// Like [`Self::delay`]. `now` returns the listener's uptime, and is called only for a
    /// rejection.
    fn delay_at(&self, status: StatusCode, now: impl FnOnce() -> Duration) -> Option<Duration> {
        if !status.is_client_error() || self.rate.take(1, now()).is_ok() {
            return None;
        }
        let turn = self.late.fetch_add(1, Ordering::Relaxed) % JITTER_MS;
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
        for _ in 0..=UNDELAYED_PER_S {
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
