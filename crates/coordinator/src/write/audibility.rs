//! When a coordinator may acknowledge a batch, although another one may believe that it is alone
//! (docs/internals/protocol.md#a-lone-coordinator).
//!
//! Invariant: after [`Audibility::acknowledges_at`], no other coordinator can give an exact answer
//! without the batch.

use std::time::Duration;

use tokio::time::Instant;

/// How long an unheard coordinator delays an acknowledgement. The excess over the lease of a
/// lone reader allows for the broker's routing.
const NOTICE: Duration = Duration::from_secs(2);
/// For how long after it was sent an announcement keeps other coordinators from being alone.
pub(crate) const HEARD_FOR: Duration = Duration::from_secs(5);

/// The time in which no other coordinator can believe that it is alone, because it has either heard
/// this one, or has not heard itself for too long.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Audibility(Option<(Instant, Instant)>);

impl Audibility {
    /// Notes that an announcement of this coordinator has come back from the broker.
    pub(crate) fn note_echo(&mut self, sent_at: Instant, received_at: Instant) {
        let from = received_at + NOTICE;
        let until = sent_at + HEARD_FOR;
        self.0 = Some(match self.0 {
            Some((earlier, end)) if from <= end => (earlier.min(from), end.max(until)),
            _ => (from, until),
        });
    }

    /// When a batch that the log confirmed at `confirmed_at` may be acknowledged. Without
    /// announcements, that is when every round that lacks the batch is too old.
    pub(crate) fn acknowledges_at(self, confirmed_at: Instant) -> Instant {
        match self.0 {
            Some((from, until)) if confirmed_at.max(from) < until => confirmed_at.max(from),
            _ => confirmed_at + NOTICE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coordinator_that_is_heard_acknowledges_at_once() {
        let start = Instant::now();
        let mut audibility = Audibility::default();
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(audibility.acknowledges_at(at(100)), at(2_100));
        for sent in [0, 1_000, 2_000, 3_000] {
            audibility.note_echo(at(sent), at(sent + 10));
        }
        let delays = [500, 2_010, 7_999, 8_000].map(|ms| audibility.acknowledges_at(at(ms)));
        assert_eq!(delays, [2_010, 2_010, 7_999, 10_000].map(at));
    }
}
