//! Estimates when batches reached the counter, and so how long they have waited there.
//!
//! Invariant: this module is pure, and subtracts a batch's timestamp only from another timestamp of
//! the same coordinator. An offset between two machines' clocks never shows as lag.
//!
//! A batch for which the counter had to wait has just arrived. The later batches of its epoch
//! arrived at the intervals at which they were sealed. The coordinators measure the time that
//! batches spend in the broker's queue.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use headcount_replication::Epoch;

/// A counter that waits this long for a delivery has no prefetched batches. Shorter waits also
/// occur during a backlog, while a batch is decoded.
const IDLE_MIN: Duration = Duration::from_millis(100);
/// How much earlier than its predecessor in the queue a batch may be dated. This bounds the error
/// after a clock was set back. With 0, the jitter between coordinators would erode a real lag.
const OVERTAKING_MAX: Duration = Duration::from_millis(250);
/// Intervals are stretched by one part in this many, so that a slow clock builds up no lag.
const DRIFT_PARTS: u32 = 1_000;
/// Maximum epochs that are remembered.
const EPOCHS_MAX: usize = 256;

/// The latest batch of an epoch.
#[derive(Clone, Copy)]
struct Arrival {
    /// By the coordinator's clock.
    sealed_ms: u64,
    at: Instant,
}

/// The arrivals since the counter was last idle.
#[derive(Default)]
pub(super) struct Arrivals {
    by_epoch: BTreeMap<Epoch, Arrival>,
    latest: Option<Instant>,
    /// The time spent waiting since the latest batch.
    waited: Duration,
}

impl Arrivals {
    /// Notes a time in which the counter had nothing to do.
    pub(super) fn note_wait(&mut self, waited: Duration) {
        self.waited += waited;
    }

    /// Notes a batch that the counter takes at `now`, and returns when the batch arrived.
    pub(super) fn note_batch(&mut self, epoch: Epoch, sealed_ms: u64, now: Instant) -> Instant {
        let was_idle = std::mem::take(&mut self.waited) >= IDLE_MIN;
        if was_idle || self.by_epoch.len() >= EPOCHS_MAX {
            self.by_epoch.clear();
        }
        let latest = self.latest.filter(|_| !was_idle).unwrap_or(now);
        let at = self.by_epoch.get(&epoch).map_or(latest, |previous| {
            let interval = Duration::from_millis(sealed_ms.saturating_sub(previous.sealed_ms));
            let at = previous.at + (interval + interval / DRIFT_PARTS).min(now - previous.at);
            at.max(latest.checked_sub(OVERTAKING_MAX).unwrap_or(at))
        });
        self.by_epoch.insert(epoch, Arrival { sealed_ms, at });
        self.latest = Some(at);
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOCKS_MS: [u64; 3] = [1_000_000, 880_000, u64::MAX / 2];

    /// The wait of the last of 1,000 batches, which the counter takes every `take_ms`. `sealed`
    /// gives the epoch and the timestamp of each.
    fn last_wait_ms(take_ms: u64, sealed: impl Fn(u64) -> (u64, u64)) -> u128 {
        let start = Instant::now();
        let mut arrivals = Arrivals::default();
        let waits = (0..1_000).map(|number| {
            let now = start + Duration::from_millis(number * take_ms);
            let (epoch, sealed_ms) = sealed(number);
            (now - arrivals.note_batch(Epoch(epoch.into()), sealed_ms, now)).as_millis()
        });
        waits.fold(0, |_, wait| wait)
    }

    #[test]
    fn only_a_backlog_shows_whatever_the_clocks_of_the_coordinators() {
        for coordinators in 1..=3 {
            let sealed = |number: u64| {
                let epoch = number % coordinators;
                (epoch, CLOCKS_MS[epoch as usize] + 10 * number)
            };
            assert!(last_wait_ms(10, sealed) <= 20);
            assert!((19_900..20_100).contains(&last_wait_ms(30, sealed)));
        }
    }

    #[test]
    fn a_clock_that_is_set_is_no_lag() {
        for after_ms in CLOCKS_MS {
            let clock_ms = |number| if number < 500 { CLOCKS_MS[0] } else { after_ms };
            assert!(last_wait_ms(10, |number| (0, clock_ms(number) + 10 * number)) <= 10);
        }
        // The second coordinator is quiet for as long as its clock is set back.
        let sealed = |number| match number {
            1 | 999 => (1, 5),
            _ => (0, 10 * number),
        };
        assert!(last_wait_ms(10, sealed) <= 260);
    }

    #[test]
    fn a_batch_for_which_the_counter_waited_has_just_arrived() {
        let start = Instant::now();
        let mut arrivals = Arrivals::default();
        let later = start + Duration::from_secs(9);
        arrivals.note_batch(Epoch(1), 5, start);
        assert_eq!(arrivals.note_batch(Epoch(1), 5, later), start);
        arrivals.note_wait(IDLE_MIN);
        assert_eq!(arrivals.note_batch(Epoch(1), 5, later), later);
    }
}
