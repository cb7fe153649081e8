//! Whether a coordinator is provably the only one, so that its reads need no barrier
//! (docs/internals/protocol.md#a-lone-coordinator).
//!
//! Invariant: while [`Solitude::is_alone`], no other coordinator has acknowledged a batch that the
//! last round lacks. The other coordinator would have waited (`write/audibility.rs`) until that
//! round was too old, or until this coordinator had heard it.

use std::time::Duration;

use tokio::time::Instant;

use crate::write::audibility::HEARD_FOR;

/// How long a round and an echo each prove that a coordinator is alone. Nodes announce themselves
/// every second.
const LEASE: Duration = Duration::from_millis(1_500);

/// What a coordinator's subscription to announcements has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hearing {
    /// Since when it has listened without a break, and has heard no other coordinator.
    pub quiet_since: Instant,
    /// When it sent the latest announcement that has come back. It has received every announcement
    /// that the broker routed before.
    pub echo_sent_at: Instant,
}

/// The evidence that a coordinator is alone.
#[derive(Debug, Default)]
pub(super) struct Solitude {
    pub hearing: Option<Hearing>,
    /// When the latest successful round began.
    pub round_began: Option<Instant>,
}

impl Solitude {
    pub(super) fn is_alone(&self, now: Instant) -> bool {
        let (Some(hearing), Some(round)) = (self.hearing, self.round_began) else {
            return false;
        };
        hearing.quiet_since + HEARD_FOR <= round && now < round.min(hearing.echo_sent_at) + LEASE
    }

    /// Whether to begin the next round now, so that no read has to wait for it.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.round_began
            .is_none_or(|round| round + LEASE / 2 <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::audibility::Audibility;
    use proptest::prelude::*;

    #[test]
    fn solitude_needs_silence_a_recent_round_and_a_recent_echo() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let is_alone = |quiet_since, echo_sent_at, round, now| {
            let quiet_since = at(quiet_since);
            let echo_sent_at = at(echo_sent_at);
            let hearing = Some(Hearing {
                quiet_since,
                echo_sent_at,
            });
            Solitude {
                hearing,
                round_began: Some(at(round)),
            }
            .is_alone(at(now))
        };
        assert!(is_alone(0, 5_000, 5_000, 6_499));
        assert!(!is_alone(1, 5_000, 5_000, 6_499));
        assert!(!is_alone(0, 4_999, 5_000, 6_499));
        assert!(!is_alone(0, 6_000, 5_000, 6_500));
    }

    proptest! {
        /// The writer's announcements are routed at some moment between sending and echo, and the
        /// reader has received those that were routed before it sent its own.
        #[test]
        fn nobody_is_alone_with_a_round_that_lacks_an_acknowledged_batch(
            announcements in prop::collection::vec((0..12_000_u64, 0..900_u64, 0..900_u64), 0..6),
            (round, batch_after, read_after) in (5_000..12_000_u64, 0..2_000_u64, 0..300_u64),
            echo_age in 0..2_000_u64,
        ) {
            let start = Instant::now();
            let at = |ms| start + Duration::from_millis(ms);
            let confirmed = round + batch_after;
            let mut audibility = Audibility::default();
            let mut times = Vec::from_iter(announcements.iter().map(|(sent, up, down)| {
                (sent + up + down, sent + up, *sent)
            }));
            times.sort_unstable();
            for (echoed, _, sent) in times.iter().filter(|(echoed, ..)| *echoed <= confirmed) {
                audibility.note_echo(at(*sent), at(*echoed));
            }
            let now = audibility.acknowledges_at(at(confirmed)) + Duration::from_millis(read_after);
            let echo_sent_at = now - Duration::from_millis(echo_age);
            let heard = times.iter().map(|(_, routed, _)| at(*routed));
            let quiet_since = heard.filter(|routed| *routed <= echo_sent_at).max().unwrap_or(start);
            let hearing = Some(Hearing { quiet_since, echo_sent_at });
            let solitude = Solitude { hearing, round_began: Some(at(round)) };
            prop_assert!(!solitude.is_alone(now));
        }
    }
}
