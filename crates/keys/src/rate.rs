//! How much may be used in a second, for example by a key.
//!
//! Invariant: over any longer time, at most the rate is used, plus a second's worth and one
//! request.
//!
//! This is the generic cell rate algorithm (ITU-T I.371, annex A) with one difference: a request is
//! accepted whole if there is no debt, and may cause one. Otherwise a request with more items than
//! the rate of a second would never be accepted.

use std::time::Duration;

use parking_lot::Mutex;

/// What may be used at once after a pause, as time at the rate.
const BURST: Duration = Duration::from_secs(1);

/// What is used, and what may be.
#[derive(Debug)]
pub struct Rate {
    per_s: u64,
    /// When everything used so far was earned, as time since that of [`Self::take`].
    earned_at: Mutex<Duration>,
}

impl Rate {
    /// Allows `per_s` a second, at least 1.
    pub fn new(per_s: u64) -> Self {
        Self {
            per_s: per_s.max(1),
            earned_at: Mutex::default(),
        }
    }

    /// Uses `count` at `now`, the time since any fixed moment.
    ///
    /// # Errors
    /// How long to wait.
    pub fn take(&self, count: u64, now: Duration) -> Result<(), Duration> {
        let mut earned_at = self.earned_at.lock();
        let debt = earned_at.saturating_sub(now + BURST);
        if !debt.is_zero() {
            return Err(debt);
        }
        *earned_at = (*earned_at).max(now).saturating_add(self.cost(count));
        Ok(())
    }

    /// Gives back what was used for nothing.
    pub(crate) fn give_back(&self, count: u64) {
        let mut earned_at = self.earned_at.lock();
        *earned_at = earned_at.saturating_sub(self.cost(count));
    }

    /// The time in which `count` is earned.
    fn cost(&self, count: u64) -> Duration {
        let cost = u128::from(count) * Duration::from_secs(1).as_nanos() / u128::from(self.per_s);
        Duration::from_nanos(u64::try_from(cost).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_request_is_accepted_whole_and_the_next_one_waits() {
        let rate = Rate::new(100);
        let at = Duration::from_secs;
        assert_eq!(rate.take(1_000, at(5)), Ok(()));
        assert_eq!(rate.take(1, at(5)), Err(at(9)));
        assert_eq!(rate.take(1, at(13)), Err(at(1)));
        assert_eq!(rate.take(1, at(14)), Ok(()));
        assert_eq!(rate.take(1_000, at(20)), Ok(()));
        rate.give_back(1_000);
        assert_eq!(rate.take(100, at(20)), Ok(()));
    }

    proptest! {
        #[test]
        fn a_key_uses_no_more_than_its_rate(
            per_s in 1..1_000u64,
            requests in prop::collection::vec((0..500u64, 1..300u64), 1..200),
        ) {
            let rate = Rate::new(per_s);
            let mut now = Duration::ZERO;
            let mut used = 0;
            let mut largest = 0;
            for (pause_ms, count) in requests {
                now += Duration::from_millis(pause_ms);
                if rate.take(count, now).is_ok() {
                    used += count;
                    largest = largest.max(count);
                }
            }
            let earned = per_s as f64 * (now + BURST).as_secs_f64() + largest as f64;
            prop_assert!(used as f64 <= earned + 1.0, "{used} of {earned}");
        }
    }
}
