//! How far a counter is behind, in time.
//!
//! Invariant: while batches wait in its queue and the counter applies none, its lag grows with the
//! clock.

use tokio::time::Instant;

use headcount_rpc::Status;

/// Lag at which a warning is logged. The alert `HeadcountCounterLagging` has the same threshold.
const BEHIND_MS: u64 = 60_000;

/// Lag below which a counter has caught up again.
const CAUGHT_UP_MS: u64 = 5_000;

/// The last observed progress of one counter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LagClock {
    /// The number of batches that the counter has applied.
    applied: u64,
    /// The lag that the counter last reported, in milliseconds.
    reported_ms: u64,
    /// When the current value of `applied` was first seen.
    since: Option<Instant>,
    /// Whether the counter fell behind and has not caught up since.
    is_behind: bool,
}

/// A transition that is worth logging.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LagChange {
    FellBehind,
    CaughtUp,
}

impl LagClock {
    /// Notes the status of the counter at `now`.
    pub(crate) fn note(&mut self, status: &Status, now: Instant) {
        if self.since.is_none() || status.applied != self.applied {
            (self.applied, self.since) = (status.applied, Some(now));
        }
        self.reported_ms = status.lag_ms;
    }

    /// The lag at `now`, in milliseconds. `waits_since` is when the counter's queue became
    /// non-empty. Returns `None` if the queue is empty and no status was ever seen.
    pub(crate) fn lag_ms(&self, waits_since: Option<Instant>, now: Instant) -> Option<u64> {
        match (waits_since, self.since) {
            (None, None) => None,
            (None, Some(_)) => Some(self.reported_ms),
            (Some(waits), since) => {
                let stalled_for = now.duration_since(since.map_or(waits, |since| since.max(waits)));
                Some(self.reported_ms.max(stalled_for.as_millis() as u64))
            }
        }
    }

    /// Returns a change if the counter, which is `lag_ms` behind, has fallen behind or caught up
    /// since the last call.
    pub(crate) fn change(&mut self, lag_ms: u64) -> Option<LagChange> {
        let (is_behind, change) = if self.is_behind {
            (lag_ms >= CAUGHT_UP_MS, LagChange::CaughtUp)
        } else {
            (lag_ms >= BEHIND_MS, LagChange::FellBehind)
        };
        let has_changed = std::mem::replace(&mut self.is_behind, is_behind) != is_behind;
        has_changed.then_some(change)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_lag_grows_while_batches_wait_and_none_is_applied() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let status = |applied| Status {
            applied,
            lag_ms: 5,
            ..Status::default()
        };
        let mut clock = LagClock::default();
        assert_eq!(clock.lag_ms(None, start), None);
        assert_eq!(
            clock.lag_ms(Some(start), after(9)),
            Some(9_000),
            "never seen"
        );
        clock.note(&status(7), start);
        clock.note(&status(7), after(600));
        assert_eq!(clock.lag_ms(None, after(600)), Some(5), "nothing waits");
        assert_eq!(clock.lag_ms(Some(after(590)), after(600)), Some(10_000));
        clock.note(&status(8), after(610));
        assert_eq!(clock.lag_ms(Some(after(590)), after(611)), Some(1_000));
        // The counter has applied all that it received. Only the queue length reveals a backlog.
        let idle = Status {
            lag_ms: 0,
            ..status(8)
        };
        clock.note(&idle, after(700));
        assert_eq!(clock.lag_ms(None, after(700)), Some(0));
        assert_eq!(clock.lag_ms(Some(after(690)), after(700)), Some(10_000));
    }

    #[test]
    fn each_change_is_reported_once() {
        let mut clock = LagClock::default();
        let lags = [0, 59_999, 60_000, 90_000, 5_000, 4_999, 0, 59_999];
        let changes = lags.map(|lag_ms| clock.change(lag_ms));
        let (behind, caught_up) = (Some(LagChange::FellBehind), Some(LagChange::CaughtUp));
        let expected = [None, None, behind, None, None, caught_up, None, None];
        assert_eq!(changes, expected);
    }
}
