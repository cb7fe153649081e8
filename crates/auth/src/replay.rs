//! The numbers of requests that were seen: a sliding window of bits (RFC 6479).
//!
//! Invariant: no number is accepted twice, and a number that is higher than all before is accepted.

/// The number of words of the window.
const WORDS: u64 = 16;

/// The numbers of one asker that were seen.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReplayWindow {
    newest: u64,
    seen: [u64; WORDS as usize],
}

impl ReplayWindow {
    /// Whether `number` is seen for the first time. Numbers far below the newest one count as seen.
    pub(crate) fn accept(&mut self, number: u64) -> bool {
        let word = number / 64;
        let newest_word = self.newest / 64;
        if word > newest_word {
            let first = newest_word + 1;
            for passed in first..=word.min(newest_word.saturating_add(WORDS)) {
                self.seen[(passed % WORDS) as usize] = 0;
            }
        } else if newest_word - word >= WORDS {
            return false;
        }
        self.newest = self.newest.max(number);
        let bit = 1 << (number % 64);
        let seen = &mut self.seen[(word % WORDS) as usize];
        let is_new = *seen & bit == 0;
        *seen |= bit;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_number_is_accepted_twice_and_recent_ones_are_accepted_once(
            steps in prop::collection::vec((0..2_000u64, 0..1_500u64), 1..400),
            start in prop_oneof![Just(0), 0..1_000_000u64, Just(u64::MAX - 900_000)],
        ) {
            let mut window = ReplayWindow::default();
            let mut accepted = BTreeSet::new();
            let mut base = start;
            for (ahead, back) in steps {
                base += ahead;
                let number = base.saturating_sub(back);
                let newest = accepted.last().copied().unwrap_or(0);
                let is_accepted = window.accept(number);
                prop_assert!(!is_accepted || accepted.insert(number), "{number} twice");
                let is_recent = number + (WORDS - 1) * 64 > newest;
                prop_assert!(is_accepted || !is_recent || accepted.contains(&number), "{number}");
            }
        }
    }
}
