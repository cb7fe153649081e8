//! When, and at which coordinator, a failed request is sent again. The batching client and all
//! commands decide here.
//!
//! Invariant: only a request that may succeed later or elsewhere is sent again, only for a limited
//! time, and never before its coordinator's `Retry-After`, up to a limit.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::ClientError;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The longest `Retry-After` that is obeyed. A proxy's page for maintenance may ask for an hour.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

/// Why a coordinator is left alone, and for how long.
#[derive(Debug, Clone)]
struct Pause {
    since: Instant,
    backoff: Duration,
    /// Its `Retry-After`.
    asked: Duration,
    error: ClientError,
}

/// The coordinators of a client, by number. Its requests share what they learn about them.
#[derive(Debug)]
pub(crate) struct Coordinators {
    current: usize,
    pauses: Vec<Option<Pause>>,
}

impl Coordinators {
    pub(crate) fn new(count: usize) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            current: 0,
            pauses: vec![None; count],
        }))
    }

    pub(crate) fn prefer_next(&mut self) {
        self.current = (self.current + 1) % self.pauses.len();
    }

    /// Chooses the coordinator that is ready first, preferably the current one.
    fn choose(&mut self, now: Instant, except: &[usize]) -> (usize, Duration) {
        let wait = |node: &usize| match &self.pauses[*node] {
            Some(pause) => pause
                .backoff
                .max(pause.asked)
                .saturating_sub(now - pause.since),
            None => Duration::ZERO,
        };
        let nodes = (self.current..self.pauses.len()).chain(0..self.current);
        let nodes = nodes.filter(|node| !except.contains(node));
        let node = nodes.min_by_key(wait).unwrap_or_default();
        self.current = node;
        (node, wait(&node))
    }

    fn pause(&mut self, node: usize, backoff: Duration, error: ClientError, now: Instant) {
        let (is_limited, asked) = match error {
            ClientError::Unavailable {
                status,
                retry_after,
                ..
            } => (status == 429, retry_after),
            _ => (false, None),
        };
        let jitter = f64::from(RandomState::new().hash_one(node) as u8) / 512.0;
        let pause = Some(Pause {
            since: now,
            backoff: backoff.mul_f64(0.5 + jitter),
            asked: asked.unwrap_or_default().min(RETRY_AFTER_MAX),
            error,
        });
        if is_limited {
            // A rate limit is meant for the key, so failing over would evade it.
            self.pauses.fill(pause);
        } else {
            self.pauses[node] = pause;
            self.current = (node + 1) % self.pauses.len();
        }
    }
}

/// The attempts of one request.
#[derive(Debug)]
pub struct Retries {
    coordinators: Arc<Mutex<Coordinators>>,
    /// The coordinator of the present attempt.
    pub(crate) node: usize,
    begun: Instant,
    limit: Duration,
    failures: usize,
    /// The URLs at which something else than a coordinator has answered.
    foreign: Vec<usize>,
    backoff: Duration,
}

impl Retries {
    /// For a request to one coordinator that begins now, and is retried for `limit`.
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self::over(Coordinators::new(1), limit)
    }

    pub(crate) fn over(coordinators: Arc<Mutex<Coordinators>>, limit: Duration) -> Self {
        Self {
            coordinators,
            node: 0,
            begun: Instant::now(),
            limit,
            failures: 0,
            foreign: Vec::new(),
            backoff: BACKOFF_MIN,
        }
    }

    /// Takes the error of an attempt. Returns the delay before the next one.
    ///
    /// # Errors
    /// The error, if a retry can't succeed or there is no time for one.
    pub fn after(&mut self, error: ClientError) -> Result<Duration, ClientError> {
        self.after_at(error, Instant::now())
    }

    fn after_at(&mut self, error: ClientError, now: Instant) -> Result<Duration, ClientError> {
        if error.is_foreign() {
            self.foreign.push(self.node);
            let has_others = self.foreign.len() < self.coordinators.lock().pauses.len();
            return if has_others {
                self.choose(now)
            } else {
                Err(error)
            };
        }
        if !error.is_retryable() {
            return Err(error);
        }
        let (node, backoff) = (self.node, self.backoff);
        self.coordinators.lock().pause(node, backoff, error, now);
        self.failures += 1;
        self.backoff = BACKOFF_MAX.min(backoff * 2);
        self.choose(now)
    }

    /// Chooses the coordinator of the next attempt. Returns the delay before it.
    pub(crate) fn choose(&mut self, now: Instant) -> Result<Duration, ClientError> {
        let mut coordinators = self.coordinators.lock();
        let (node, wait) = coordinators.choose(now, &self.foreign);
        self.node = node;
        let left = match self.failures {
            // A request whose first attempt timed out is retried too.
            0 | 1 => self.limit,
            _ => self.limit.saturating_sub(now - self.begun),
        };
        // A coordinator that hangs must not use up the turn of the others.
        let has_turn = self.failures < coordinators.pauses.len() && wait.is_zero();
        if let Some(pause) = coordinators.pauses[node].as_ref().filter(|_| !has_turn)
            && (left.is_zero() || pause.asked.saturating_sub(now - pause.since) > left)
        {
            return Err(pause.error.clone());
        }
        Ok(wait.min(left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn unavailable(retry_after: Option<Duration>) -> ClientError {
        ClientError::Unavailable {
            status: 503,
            detail: "later".into(),
            retry_after,
        }
    }

    /// The delays between attempts that each fail after `takes`.
    fn delays(limit: Duration, takes: Duration, error: &ClientError) -> Vec<Duration> {
        let mut retries = Retries::new(limit);
        let mut now = retries.begun;
        let delays = std::iter::from_fn(|| {
            now += takes;
            let delay = retries.after_at(error.clone(), now).ok()?;
            now += delay;
            Some(delay)
        });
        delays.collect()
    }

    #[test]
    fn delays_grow_differ_and_end_at_the_limit() {
        let all = delays(60 * SECOND, Duration::ZERO, &unavailable(None));
        assert_eq!(all.iter().sum::<Duration>(), 60 * SECOND);
        assert!((BACKOFF_MIN / 2..BACKOFF_MIN).contains(&all[0]), "{all:?}");
        let longest = &all[6..all.len() - 1];
        let range = BACKOFF_MAX / 2..BACKOFF_MAX;
        assert!(longest.iter().all(|delay| range.contains(delay)), "{all:?}");
        assert!(longest.iter().any(|delay| *delay != longest[0]), "{all:?}");
    }

    #[test]
    fn retry_after_is_obeyed_or_ends_the_request() {
        let with_limit = |limit| delays(limit, Duration::ZERO, &unavailable(Some(7 * SECOND)));
        assert_eq!(with_limit(20 * SECOND), [7 * SECOND; 2]);
        assert_eq!(with_limit(7 * SECOND), [7 * SECOND]);
        assert_eq!(with_limit(6 * SECOND), []);
    }

    #[test]
    fn a_long_retry_after_counts_as_the_limit() {
        let an_hour = unavailable(Some(3_600 * SECOND));
        assert_eq!(
            delays(25 * SECOND, Duration::ZERO, &an_hour),
            [RETRY_AFTER_MAX; 2]
        );
    }

    #[test]
    fn a_url_with_a_foreign_response_is_asked_once_while_others_are_retried() {
        let page = || ClientError::Unexpected("html".into());
        let mut retries = Retries::over(Coordinators::new(2), 60 * SECOND);
        let now = retries.begun;
        assert_eq!(retries.after_at(page(), now).ok(), Some(Duration::ZERO));
        assert_eq!(retries.node, 1);
        assert!(retries.after_at(unavailable(None), now).is_ok());
        assert_eq!(retries.node, 1);
        assert!(retries.after_at(page(), now).is_err());
    }

    #[test]
    fn a_timeout_is_retried_once_unless_nothing_is() {
        let timeout = ClientError::NoAnswer("timed out".into());
        assert_eq!(delays(SECOND, 60 * SECOND, &timeout).len(), 1);
        assert_eq!(delays(Duration::ZERO, Duration::ZERO, &timeout), []);
        let page = ClientError::Unexpected("html".into());
        assert_eq!(delays(SECOND, Duration::ZERO, &page), []);
    }
}
