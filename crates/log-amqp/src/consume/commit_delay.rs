//! How long a delivery may wait to share its commit and acknowledgement with later ones. Meanwhile
//! the queue still holds the batch, and a read that needs it causes the commit.
//!
//! Invariant: many partitions do not make commits small, unless the broker would otherwise have to
//! hold back deliveries.

use std::time::Duration;

/// The delay for each partition of the cluster, and the whole delay when the prefetch runs out.
const DELAY_EACH: Duration = Duration::from_millis(5);
/// The delay with few partitions. Each commit costs an fsync, and its acknowledgement costs the
/// broker another.
const DELAY_MIN: Duration = Duration::from_millis(25);
/// The longest delay. Reads that do not wait can be older by so much.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// The delay of one counter.
pub(super) struct CommitDelay {
    longest: Duration,
    /// The most unacknowledged batches with which that delay applies.
    unacknowledged_max: usize,
}

impl CommitDelay {
    /// The delay in a cluster with so many `partitions`, for a consumer with this `prefetch`.
    pub(super) fn new(partitions: u16, prefetch: u16) -> Self {
        Self {
            longest: (DELAY_EACH * u32::from(partitions)).clamp(DELAY_MIN, DELAY_MAX),
            // The other half can arrive during the commit.
            unacknowledged_max: usize::from(prefetch / 2),
        }
    }

    /// The delay from now on, while so many `batches` are not acknowledged.
    pub(super) fn with_unacknowledged(&self, batches: usize) -> Duration {
        if batches <= self.unacknowledged_max {
            self.longest
        } else {
            DELAY_EACH
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_with_the_partitions_until_the_prefetch_runs_out() {
        let delay_ms = |partitions, prefetch, batches| {
            let delay = CommitDelay::new(partitions, prefetch);
            delay.with_unacknowledged(batches).as_millis()
        };
        assert_eq!(
            [1, 8, 64].map(|partitions| delay_ms(partitions, 64, 1)),
            [25, 40, 100]
        );
        assert_eq!([32, 33].map(|batches| delay_ms(16, 64, batches)), [80, 5]);
        assert_eq!(delay_ms(16, 1, 1), 5);
    }
}
