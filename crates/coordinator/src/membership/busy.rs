//! Tells a counter that is late because of a backlog from a counter that is frozen or cut off.
//!
//! Invariant: this module is pure. A counter is busy only on recent evidence that its process runs,
//! and that its URL leads to it.

use std::time::Duration;

/// Counters announce themselves every second, so a frozen counter is soon unheard for longer.
const UNHEARD_MAX: Duration = Duration::from_millis(2_500);
/// A counter behind a firewall that drops requests announces itself, but never answers.
const UNANSWERED_MAX: Duration = Duration::from_secs(30);
/// The lag that shows a backlog although the queue is empty: the length of a queue omits the
/// batches that its counter has prefetched.
const BACKLOG_LAG_MS: u64 = 1_000;

/// What is known about a counter whose status did not arrive in time.
#[derive(Debug, Clone, Copy)]
pub(super) struct LateCounter {
    /// The time since its last announcement, if there was one.
    pub unheard_for: Option<Duration>,
    /// The time since its last status, or since its discovery.
    pub unanswered_for: Duration,
    pub queue_messages: u64,
    pub lag_ms: u64,
}

impl LateCounter {
    pub(super) fn is_busy(&self) -> bool {
        let runs = self.unheard_for.is_some_and(|time| time < UNHEARD_MAX);
        let has_backlog = self.queue_messages > 0 || self.lag_ms >= BACKLOG_LAG_MS;
        runs && has_backlog && self.unanswered_for < UNANSWERED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_counter_is_busy_only_if_it_runs_has_a_backlog_and_has_answered_lately() {
        let is_busy = |change: fn(&mut LateCounter)| {
            let mut counter = LateCounter {
                unheard_for: Some(Duration::from_secs(1)),
                unanswered_for: Duration::from_secs(5),
                queue_messages: 40,
                lag_ms: 0,
            };
            change(&mut counter);
            counter.is_busy()
        };
        assert!(is_busy(|_| ()));
        assert!(is_busy(|it| (it.queue_messages, it.lag_ms) = (0, 1_000)));
        assert!(!is_busy(|it| (it.queue_messages, it.lag_ms) = (0, 999)));
        assert!(!is_busy(|it| it.unheard_for = Some(UNHEARD_MAX)));
        assert!(!is_busy(|it| it.unheard_for = None));
        assert!(!is_busy(|it| it.unanswered_for = UNANSWERED_MAX));
    }
}
