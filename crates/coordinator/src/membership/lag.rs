//! How far a counter is behind, in time.
//!
//! Invariant: while batches wait in its queue and the counter applies none, its lag grows with the
//! clock. No time of another machine is subtracted from a time of this one.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use headcount_replication::{Epoch, Sequence};
use headcount_rpc::Status;

/// Lag at which a warning is logged. The alert `HeadcountCounterLagging` has the same threshold.
const BEHIND_MS: u64 = 60_000;

/// Lag below which a counter has caught up again.
const CAUGHT_UP_MS: u64 = 5_000;

/// The least time between two remembered ends of a queue.
const TAIL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum remembered ends of a queue. Beyond it, every second one is forgotten.
const TAILS_MAX: usize = 1_024;

/// The end of a queue at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tail {
    at: Instant,
    /// The value of [`LagClock::taken`] at which the counter has passed this end.
    taken: u64,
}

/// The last observed progress of one counter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LagClock {
    /// The number of batches that the counter has applied or skipped in its incarnation.
    applied: u64,
    /// The same over all incarnations that were seen.
    taken: u64,
    /// The ends of the queue that the counter has not passed, oldest first.
    tails: VecDeque<Tail>,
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
        let applied = status.applied.saturating_add(status.redeliveries);
        if self.since.is_some() {
            // A restarted counter counts from 0.
            let more = applied.checked_sub(self.applied).unwrap_or(applied);
            self.taken = self.taken.saturating_add(more);
        }
        if self.since.is_none() || applied != self.applied {
            (self.applied, self.since) = (applied, Some(now));
        }
        self.reported_ms = status.lag_ms;
    }

    /// Notes that the queue has `messages` at `now`, and has not been empty since `waits_since`.
    pub(crate) fn note_queue(&mut self, messages: u64, waits_since: Option<Instant>, now: Instant) {
        let Some(waits_since) = waits_since else {
            return self.tails.clear();
        };
        let is_passed = |tail: &Tail| tail.taken <= self.taken || tail.at < waits_since;
        while self.tails.front().is_some_and(is_passed) {
            self.tails.pop_front();
        }
        let taken = self.taken.saturating_add(messages);
        let is_new = |last: &Tail| taken > last.taken && now >= last.at + TAIL_INTERVAL;
        if self.tails.back().is_none_or(is_new) {
            // Without any status, nothing is known to have left the queue.
            let is_first = self.since.is_none() && self.tails.is_empty();
            let at = if is_first { waits_since } else { now };
            self.tails.push_back(Tail { at, taken });
        }
        if self.tails.len() > TAILS_MAX {
            self.tails = self.tails.iter().copied().step_by(2).collect();
        }
    }

    /// The lag at `now`, in milliseconds. `waits_since` is when the counter's queue became
    /// non-empty. Returns `None` if the queue is empty and no status was ever seen.
    pub(crate) fn lag_ms(&self, waits_since: Option<Instant>, now: Instant) -> Option<u64> {
        match (waits_since, self.since) {
            (None, None) => None,
            (None, Some(_)) => Some(self.reported_ms),
            (Some(waits), since) => {
                let stalled_for = now.duration_since(since.map_or(waits, |since| since.max(waits)));
                let queued_for = self.tails.front().map(|tail| now.duration_since(tail.at));
                let waited = stalled_for.max(queued_for.unwrap_or_default());
                Some(self.reported_ms.max(waited.as_millis() as u64))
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

/// When this coordinator's batches were confirmed. The length of a queue omits the batches that are
/// on their way to its counter, so only these times show a slow network.
#[derive(Debug, Default)]
pub(crate) struct OwnBatches {
    /// The coordinator's epoch, as a status spells it.
    epoch: String,
    /// When each last confirmed sequence was first seen, oldest first.
    confirmed: Vec<(Sequence, Instant)>,
}

impl OwnBatches {
    pub(crate) fn note(&mut self, epoch: Epoch, confirmed: Sequence, now: Instant) {
        if confirmed <= self.confirmed.last().map_or(0, |(last, _)| *last) {
            return;
        }
        if self.confirmed.len() >= TAILS_MAX {
            self.confirmed = self.confirmed.iter().copied().step_by(2).collect();
        }
        self.epoch = epoch.to_string();
        self.confirmed.push((confirmed, now));
    }

    /// How long a batch that the counter lacks has been confirmed, at least. 0 if the counter last
    /// applied another coordinator's batch.
    pub(crate) fn lag_ms(&self, status: &Status, now: Instant) -> u64 {
        let own = (status.last_applied.as_ref()).filter(|(epoch, _)| *epoch == self.epoch);
        let lacking = own.and_then(|(_, applied)| {
            (self.confirmed.iter()).find(|(sequence, _)| sequence > applied)
        });
        lacking.map_or(0, |(_, at)| now.duration_since(*at).as_millis() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_lags_by_the_age_of_the_oldest_own_batch_that_it_lacks() {
        let mut own = OwnBatches::default();
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        for (seconds, confirmed) in [(0, 10), (1, 20), (2, 20)] {
            own.note(Epoch(1), confirmed, after(seconds));
        }
        let lags = [(1, 9), (1, 10), (1, 20), (2, 9)].map(|(epoch, sequence)| {
            let status = Status {
                last_applied: Some((Epoch(epoch).to_string(), sequence)),
                ..Status::default()
            };
            own.lag_ms(&status, after(9))
        });
        assert_eq!(lags, [9_000, 8_000, 0, 0]);
    }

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

    /// The lag in seconds after each of `samples`, which are a second apart and have the applied
    /// batches and the length of the queue.
    fn lags_s(samples: impl Iterator<Item = (u64, u64)>) -> Vec<u64> {
        let start = Instant::now();
        let mut clock = LagClock::default();
        let lags = samples.zip(0..).map(|((applied, messages), second)| {
            let now = start + Duration::from_secs(second);
            let waits_since = (messages > 0).then_some(start);
            let status = Status {
                applied,
                ..Status::default()
            };
            clock.note(&status, now);
            clock.note_queue(messages, waits_since, now);
            assert!(clock.tails.len() <= TAILS_MAX);
            clock.lag_ms(waits_since, now).expect("known") / 1_000
        });
        lags.collect()
    }

    #[test]
    fn a_backlog_shows_while_the_counter_makes_progress() {
        let steady = |messages| lags_s((0..200).map(|second| (10 * second, messages)))[199];
        assert_eq!((steady(5), steady(900)), (0, 89));
        let half_as_fast = lags_s((0..5_000).map(|second| (10 * second, 10 * second)));
        assert!((2_300..=2_500).contains(&half_as_fast[4_999]));
        let restart = [(70, 10), (70, 20), (70, 30), (5, 25), (15, 15), (30, 0)];
        assert_eq!(lags_s(restart.into_iter()), [0, 1, 2, 3, 3, 0]);
    }

    #[test]
    fn each_change_is_reported_once() {
        let mut clock = LagClock::default();
        let lags = [0, 59_999, 60_000, 90_000, 5_000, 4_999, 0, 59_999];
        let changes = lags.map(|lag_ms| clock.change(lag_ms));
        let behind = Some(LagChange::FellBehind);
        let caught_up = Some(LagChange::CaughtUp);
        let expected = [None, None, behind, None, None, caught_up, None, None];
        assert_eq!(changes, expected);
    }
}
