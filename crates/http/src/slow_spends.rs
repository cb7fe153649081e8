//! Tells `headcount status` whether this node's recent spends were slow.
//!
//! Invariant: spends are slow by the rule of the alert `HeadcountSpendsSlow`.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A spend that takes longer is slow. The clients give up after 5 s.
const SLOW: Duration = Duration::from_secs(1);
/// Spends are slow if more than this share of them is, in percent.
const SLOW_PERCENT_MAX: u64 = 5;
/// Fewer slow spends are no pattern: a limit's first spend scans.
const SLOW_SPENDS_MIN: u64 = 10;
/// The last minute is kept in slots of ten seconds.
const SLOT_S: u64 = 10;
const SLOTS: u64 = 6;

/// The spends that have ended within one slot.
#[derive(Clone, Copy, Default)]
struct Slot {
    /// The slots before this one, since the node's start.
    number: u64,
    spends: u64,
    slow: u64,
    abandoned: u64,
}

/// The spends of the last minute.
pub(crate) struct RecentSpends {
    began: Instant,
    slots: Mutex<[Slot; SLOTS as usize]>,
}

impl RecentSpends {
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            slots: Mutex::default(),
        }
    }

    fn slot_number(&self) -> u64 {
        self.began.elapsed().as_secs() / SLOT_S
    }

    /// Notes a spend that has ended. `is_abandoned` is whether its caller had left.
    pub(crate) fn note(&self, took: Duration, is_abandoned: bool) {
        let number = self.slot_number();
        let slot = &mut self.slots.lock()[(number % SLOTS) as usize];
        if slot.number < number {
            *slot = Slot {
                number,
                ..Slot::default()
            };
        }
        slot.spends += 1;
        slot.slow += u64::from(took > SLOW);
        slot.abandoned += u64::from(is_abandoned);
    }

    /// What is wrong, if too many spends were slow or abandoned.
    pub(crate) fn why_slow(&self) -> Option<String> {
        let (slots, now) = (*self.slots.lock(), self.slot_number());
        let recent = || slots.iter().filter(|slot| now - slot.number < SLOTS);
        let spends: u64 = recent().map(|slot| slot.spends).sum();
        let slow: u64 = recent().map(|slot| slot.slow).sum();
        let abandoned: u64 = recent().map(|slot| slot.abandoned).sum();
        let are_many =
            |count: u64| count >= SLOW_SPENDS_MIN && 100 * count > SLOW_PERCENT_MAX * spends;
        (are_many(slow) || are_many(abandoned)).then(|| {
            format!(
                "Of {spends} spends in the last minute, {slow} took more than {SLOW:?}, and the \
                 callers of {abandoned} left before the answer. Check the CPU and the disks of the \
                 nodes and the broker, and whether limits scan"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn spends_are_slow_while_over_a_twentieth_of_the_last_minute_were() {
        for (took, is_abandoned) in [(2 * SLOW, false), (Duration::ZERO, true)] {
            let recent = RecentSpends::new();
            (0..9).for_each(|_| recent.note(took, is_abandoned));
            assert_eq!(recent.why_slow(), None);
            (0..190).for_each(|_| recent.note(SLOW, false));
            recent.note(took, is_abandoned);
            assert_eq!(recent.why_slow(), None);
            advance(Duration::from_secs(59)).await;
            recent.note(took, is_abandoned);
            assert!(recent.why_slow().is_some_and(|why| why.contains("Of 201")));
            advance(Duration::from_secs(1)).await;
            assert_eq!(recent.why_slow(), None);
        }
    }
}
