//! How long a delivery may wait to share its commit and acknowledgement with later ones. Meanwhile
//! the queue still holds the batch, and a read that needs it causes the commit.
//!
//! Invariant: the counters of a process together commit about as often as a single one would,
//! unless the broker would then have to hold back deliveries.

use std::time::Duration;

/// The delay for each counter of a process.
const DELAY_EACH: Duration = Duration::from_millis(5);
/// The longest delay. Reads with `consistency=eventual` can be older by so much.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// The delay of one counter.
pub(super) struct CommitDelay {
    longest: Duration,
    /// The most unacknowledged batches with which that delay applies.
    unacknowledged_max: usize,
}

impl CommitDelay {
    /// The delay in a process with so many `counters`, for a consumer with this `prefetch`.
    pub(super) fn new(counters: usize, prefetch: u16) -> Self {
        let counters = u32::try_from(counters).unwrap_or(u32::MAX);
        Self {
            longest: (DELAY_EACH * counters).clamp(DELAY_EACH, DELAY_MAX),
            // The other half can arrive during the commit.
            unacknowledged_max: usize::from(prefetch / 2),
        }
    }

    /// The delay from now on, while so many `batches` are not acknowledged.
    pub(super) fn with_unacknowledged(&self, batches: usize) -> Duration {
        match batches <= self.unacknowledged_max {
            true => self.longest,
            false => DELAY_EACH,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_with_the_counters_until_the_prefetch_runs_out() {
        let delay_ms = |counters, prefetch, batches| {
            let delay = CommitDelay::new(counters, prefetch);
            delay.with_unacknowledged(batches).as_millis()
        };
        assert_eq!([0, 1, 4, 64].map(|it| delay_ms(it, 64, 1)), [5, 5, 20, 100]);
        assert_eq!([32, 33].map(|it| delay_ms(16, 64, it)), [80, 5]);
        assert_eq!(delay_ms(16, 1, 1), 5);
    }
}
