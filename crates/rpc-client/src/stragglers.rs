//! Which queries to one counter stay out of groups, because they would delay a group.
//!
//! Invariant: this state only selects a route, and no answer relies on it. A restarted counter gets
//! a new client, and thereby a new state.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use headcount_rpc::Subject;

/// Maximum slow subjects that are remembered. One more replaces the oldest.
const SUBJECTS_MAX: usize = 256;

/// After this time, any sufficient answer readmits a straggler: the network may have become slower.
const COMPARISON_AGE_MAX: Duration = Duration::from_secs(10);

struct Deferral {
    at: Instant,
    /// The latency of the group, which includes the network and the wait for the straggler.
    group_latency: Duration,
}

#[derive(Default)]
struct State {
    /// Whether the last query that could wait for batches did not get them.
    is_behind: bool,
    slow: HashMap<Subject, Deferral>,
}

/// What earlier groups have shown about one counter.
#[derive(Default)]
pub(crate) struct Stragglers(Mutex<State>);

impl Stragglers {
    /// Whether a query may join a group.
    pub(crate) fn admits(&self, subject: &Subject, awaits_batches: bool) -> bool {
        let state = self.0.lock();
        let is_excluded = (awaits_batches && state.is_behind) || state.slow.contains_key(subject);
        !is_excluded
    }

    /// Records whether a query waited for batches in vain.
    pub(crate) fn set_behind(&self, is_behind: bool) {
        self.0.lock().is_behind = is_behind;
    }

    /// Records that a group was answered without a query about `subject`.
    pub(crate) fn note_deferred(&self, subject: Subject, group_latency: Duration) {
        let (slow, at) = (&mut self.0.lock().slow, Instant::now());
        if slow.len() >= SUBJECTS_MAX {
            let oldest = slow.values().map(|deferral| deferral.at).min();
            slow.retain(|_, deferral| Some(deferral.at) != oldest);
        }
        slow.insert(subject, Deferral { at, group_latency });
    }

    /// Records a sufficient answer to a query that was not admitted. A prompt answer readmits the
    /// subject.
    pub(crate) fn note_answered(&self, subject: &Subject, latency: Duration) {
        let slow = &mut self.0.lock().slow;
        let is_prompt = |deferral: &Deferral| {
            latency < deferral.group_latency || deferral.at.elapsed() > COMPARISON_AGE_MAX
        };
        if slow.get(subject).is_some_and(is_prompt) {
            slow.remove(subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const LATENCY: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn a_straggler_is_readmitted_by_a_prompt_or_much_later_answer() {
        let stragglers = Stragglers::default();
        for (pause, latency) in [
            (LATENCY, LATENCY / 2),
            (COMPARISON_AGE_MAX * 2, LATENCY * 2),
        ] {
            stragglers.note_deferred(Subject::Report, LATENCY);
            stragglers.note_answered(&Subject::Report, LATENCY * 2);
            advance(pause).await;
            assert!(!stragglers.admits(&Subject::Report, false));
            assert!(stragglers.admits(&Subject::Poll, false));
            stragglers.note_answered(&Subject::Report, latency);
            assert!(stragglers.admits(&Subject::Report, false));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn old_stragglers_are_forgotten() {
        let stragglers = Stragglers::default();
        for limit in 0..=SUBJECTS_MAX {
            stragglers.note_deferred(Subject::Listing { limit }, LATENCY);
            advance(LATENCY).await;
        }
        let admits = |limit| stragglers.admits(&Subject::Listing { limit }, false);
        assert_eq!([0, 1, SUBJECTS_MAX].map(admits), [true, false, false]);
    }
}
