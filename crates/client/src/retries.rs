//! When, and at which coordinator, a failed request is sent again. The batching client and all
//! commands decide here.
//!
//! Invariant: only a request that may succeed later or elsewhere is sent again, only for a limited
//! time, and never before its coordinator's `Retry-After`, up to a limit.

use std::collections::BTreeMap;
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

/// The cause and length of a coordinator's backoff.
#[derive(Debug, Clone)]
struct Pause {
    since: Instant,
    backoff: Duration,
    /// The response's `Retry-After`.
    asked: Duration,
    error: ClientError,
}

impl Pause {
    fn new(error: ClientError, backoff: Duration, now: Instant) -> Self {
        let asked = match error {
            ClientError::Unavailable { retry_after, .. } => retry_after,
            _ => None,
        };
        let jitter = f64::from(RandomState::new().hash_one(now) as u8) / 512.0;
        Self {
            since: now,
            backoff: backoff.mul_f64(0.5 + jitter),
            asked: asked.unwrap_or_default().min(RETRY_AFTER_MAX),
            error,
        }
    }

    fn remaining(&self, now: Instant) -> Duration {
        let length = self.backoff.max(self.asked);
        length.saturating_sub(now - self.since)
    }
}

/// The backoff state of each coordinator, by index, shared by all requests of a client.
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

    fn pause(&mut self, node: usize, pause: Pause) {
        if matches!(pause.error, ClientError::Unavailable { status: 429, .. }) {
            // A rate limit is meant for the key, so failing over would evade it.
            self.pauses.fill(Some(pause));
        } else {
            self.pauses[node] = Some(pause);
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
    /// The URLs that lead to no coordinator.
    skipped: Vec<usize>,
    /// The pauses that delay only this request, by coordinator.
    own_pauses: BTreeMap<usize, Pause>,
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
            skipped: Vec::new(),
            own_pauses: BTreeMap::new(),
            backoff: BACKOFF_MIN,
        }
    }

    /// Records a failed attempt. Returns the delay before the next attempt.
    ///
    /// # Errors
    /// The error, if a retry can't succeed or there is no time for one.
    pub fn after(&mut self, error: ClientError) -> Result<Duration, ClientError> {
        self.after_at(error, Instant::now())
    }

    pub(crate) fn after_at(
        &mut self,
        error: ClientError,
        now: Instant,
    ) -> Result<Duration, ClientError> {
        if error.is_foreign() {
            return self.skip(error, now);
        }
        if !error.is_retryable() {
            return Err(error);
        }
        let pause = self.next_pause(error, now);
        self.coordinators.lock().pause(self.node, pause);
        self.choose(now)
    }

    /// Like [`Self::after`], for a retryable failure that must not delay other requests.
    pub(crate) fn pause_alone(
        &mut self,
        error: ClientError,
        now: Instant,
    ) -> Result<Duration, ClientError> {
        let pause = self.next_pause(error, now);
        self.own_pauses.insert(self.node, pause);
        self.choose(now)
    }

    /// Makes the client's next request begin at another coordinator.
    pub(crate) fn prefer_another(&self) {
        let mut coordinators = self.coordinators.lock();
        coordinators.current = (self.node + 1) % coordinators.pauses.len();
    }

    /// Continues without the present coordinator, or fails with `error` if no other is left.
    fn skip(&mut self, error: ClientError, now: Instant) -> Result<Duration, ClientError> {
        self.skipped.push(self.node);
        if self.skipped.len() >= self.coordinators.lock().pauses.len() {
            return Err(error);
        }
        self.choose(now)
    }

    fn next_pause(&mut self, error: ClientError, now: Instant) -> Pause {
        let pause = Pause::new(error, self.backoff, now);
        self.failures += 1;
        self.backoff = BACKOFF_MAX.min(self.backoff * 2);
        pause
    }

    /// Chooses the coordinator that is ready first, preferably the current one. Returns the delay
    /// before the next attempt.
    pub(crate) fn choose(&mut self, now: Instant) -> Result<Duration, ClientError> {
        let Coordinators { current, pauses } = &mut *self.coordinators.lock();
        let pause_of = |node: usize| {
            let both = pauses[node].iter().chain(self.own_pauses.get(&node));
            both.max_by_key(|pause| pause.remaining(now))
        };
        let wait_for = |node| pause_of(node).map_or(Duration::ZERO, |pause| pause.remaining(now));
        let nodes = (*current..pauses.len()).chain(0..*current);
        let nodes = nodes.filter(|node| !self.skipped.contains(node));
        let node = nodes.min_by_key(|node| wait_for(*node)).unwrap_or_default();
        (self.node, *current) = (node, node);
        let wait = wait_for(node);
        let left = match self.failures {
            // A request whose first attempt timed out is retried too.
            0 | 1 => self.limit,
            _ => self.limit.saturating_sub(now - self.begun),
        };
        // Try every coordinator once, even past the time limit.
        let has_turn = self.failures < pauses.len() && wait.is_zero();
        if let Some(pause) = pause_of(node).filter(|_| !has_turn)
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
        assert_eq!(with_limit(6 * SECOND), [Duration::ZERO; 0]);
    }

    #[test]
    fn a_long_retry_after_is_clamped() {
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
    fn a_timeout_is_retried_once_unless_retries_are_off() {
        let timeout = ClientError::NoAnswer("timed out".into());
        assert_eq!(delays(SECOND, 60 * SECOND, &timeout).len(), 1);
        assert_eq!(
            delays(Duration::ZERO, Duration::ZERO, &timeout),
            [Duration::ZERO; 0]
        );
        let page = ClientError::Unexpected("html".into());
        assert_eq!(delays(SECOND, Duration::ZERO, &page), [Duration::ZERO; 0]);
    }
}
