//! Decides which posts may be appended now, and how long the others wait. Does no I/O.
//!
//! Invariant: a post waits only while the window is full and the counters make progress.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

/// The bytes of posts that may be on their way to the counters: about 4,000 readings or 40,000
/// items. A spend waits for this backlog, and for the one post or part that may exceed the window.
pub(crate) const WINDOW_BYTES: u64 = 512 << 10;

/// The least distance between two milestones. With several milestones in a window, the window opens
/// before the counters run out of work.
const MILESTONE_BYTES: u64 = WINDOW_BYTES / 4;

/// The most milestones that are kept. A later milestone implies the earlier ones.
const MILESTONES_MAX: usize = 16;

/// The longest wait of a post. The clients' timeouts are 15 s and more.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(3);

/// The rate at which one connection can post behind any backlog, until [`WAIT_MAX`] applies. A post
/// of ten readings thus waits for at most 60 ms.
const BYTES_PER_SECOND_MIN: f64 = 16_384.0;

/// How long a post would take at [`BYTES_PER_SECOND_MIN`].
pub(super) fn slowest_time(bytes: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN)
}

/// How long a post of `bytes` may wait. Most of `timeout` is left for the append.
pub(super) fn wait_max(bytes: u64, timeout: Duration) -> Duration {
    slowest_time(bytes).min(WAIT_MAX).min(timeout / 3)
}

/// Which waiting posts pass first, whenever they are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// Overtakes the posts of the senders that have caused the backlog.
    First,
    Normal,
}

/// A waiting post. Posts pass in this order, so a short post overtakes the posts of a backfill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WaitKey {
    priority: Priority,
    /// The post's arrival plus its [`slowest_time`], like the finish time of fair queueing.
    due: Instant,
    arrival: u64,
}

/// A point in the log, and the bytes of all posts up to that point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Milestone<P> {
    pub point: P,
    bytes: u64,
}

/// What the counters that a spend needs have made of a milestone, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MilestoneProgress {
    /// No majority is applying batches, so waiting would help nobody.
    Stalled,
    /// A majority is on its way to the milestone.
    Behind,
    /// A majority has applied everything up to the milestone.
    Applied,
}

/// The posts between the coordinator and the counters. `P` is a point in the log, and `W` wakes a
/// post. The byte counts are totals since the start.
pub(super) struct PostBacklog<P, W> {
    passed_bytes: u64,
    appended_bytes: u64,
    applied_bytes: u64,
    /// The milestones that are not known to be applied, oldest first.
    milestones: VecDeque<Milestone<P>>,
    is_stalled: bool,
    waiting: BTreeMap<WaitKey, (u64, W)>,
    arrivals: u64,
}

impl<P: Clone, W> PostBacklog<P, W> {
    pub(super) fn new() -> Self {
        Self {
            passed_bytes: 0,
            appended_bytes: 0,
            applied_bytes: 0,
            milestones: VecDeque::new(),
            is_stalled: false,
            waiting: BTreeMap::new(),
            arrivals: 0,
        }
    }

    /// Whether a post may pass without waiting.
    pub(super) fn has_room(&self) -> bool {
        self.is_stalled || self.passed_bytes - self.applied_bytes < WINDOW_BYTES
    }

    /// Lets a post pass, whether or not there is room. [`Self::note_appended`] must follow.
    pub(super) fn pass(&mut self, bytes: u64) {
        self.passed_bytes += bytes;
    }

    /// Holds a post until there is room, or until it is [withdrawn](Self::withdraw).
    pub(super) fn hold(
        &mut self,
        bytes: u64,
        priority: Priority,
        due: Instant,
        waker: W,
    ) -> WaitKey {
        self.arrivals += 1;
        let key = WaitKey {
            priority,
            due,
            arrival: self.arrivals,
        };
        self.waiting.insert(key, (bytes, waker));
        key
    }

    /// Stops holding a post. Returns `false` if the post has already passed.
    pub(super) fn withdraw(&mut self, key: WaitKey) -> bool {
        self.waiting.remove(&key).is_some()
    }

    /// Notes that the append of a post has ended, however it ended. `point` returns the end of the
    /// log. Returns whether there is a new milestone.
    pub(super) fn note_appended(&mut self, bytes: u64, point: impl FnOnce() -> P) -> bool {
        self.appended_bytes += bytes;
        debug_assert!(self.appended_bytes <= self.passed_bytes);
        let newest = self.milestones.back();
        let covered_bytes = newest.map_or(self.applied_bytes, |newest| newest.bytes);
        if self.appended_bytes - covered_bytes < MILESTONE_BYTES {
            return false;
        }
        if self.milestones.len() == MILESTONES_MAX {
            self.milestones.pop_back();
        }
        self.milestones.push_back(Milestone {
            point: point(),
            bytes: self.appended_bytes,
        });
        true
    }

    /// The milestone about which the counters must be asked next.
    pub(super) fn next_milestone(&self) -> Option<Milestone<P>> {
        self.milestones.front().cloned()
    }

    /// Notes the counters' progress towards `milestone`. Returns the wakers of the posts that pass.
    pub(super) fn note_progress(
        &mut self,
        milestone: &Milestone<P>,
        progress: MilestoneProgress,
    ) -> Vec<W> {
        if progress == MilestoneProgress::Applied {
            self.applied_bytes = milestone.bytes;
            self.milestones
                .retain(|later| later.bytes > milestone.bytes);
        }
        self.set_stalled(progress == MilestoneProgress::Stalled)
    }

    /// Sets whether pacing is suspended. Returns the wakers of the posts that pass.
    pub(super) fn set_stalled(&mut self, is_stalled: bool) -> Vec<W> {
        self.is_stalled = is_stalled;
        let mut wakers = Vec::new();
        while self.has_room()
            && let Some((_, (bytes, waker))) = self.waiting.pop_first()
        {
            self.pass(bytes);
            wakers.push(waker);
        }
        wakers
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_longest_wait_follows_the_size_and_leaves_time_for_the_append() {
        let ms = Duration::from_millis;
        let timeout = Duration::from_secs(10);
        assert_eq!(wait_max(2_048, timeout), ms(125));
        assert_eq!(wait_max(12 << 20, timeout), WAIT_MAX);
        assert_eq!(wait_max(12 << 20, ms(300)), ms(100));
    }

    #[test]
    fn posts_pass_as_they_are_due_until_the_window_is_full() {
        let mut backlog = PostBacklog::new();
        let now = Instant::now();
        backlog.pass(WINDOW_BYTES);
        assert!(backlog.note_appended(WINDOW_BYTES, || ()));
        let after = |seconds| now + Duration::from_secs(seconds);
        backlog.hold(WINDOW_BYTES, Priority::Normal, after(2), "first large");
        backlog.hold(WINDOW_BYTES, Priority::Normal, after(2), "second large");
        backlog.hold(1, Priority::Normal, after(1), "short");
        let milestone = backlog.next_milestone().expect("a milestone");
        let mut note = |progress| backlog.note_progress(&milestone, progress);
        assert!(note(MilestoneProgress::Behind).is_empty());
        assert_eq!(note(MilestoneProgress::Applied), ["short", "first large"]);
        assert_eq!(backlog.set_stalled(true), ["second large"]);
    }

    #[test]
    fn priority_orders_posts_before_their_due_time_does() {
        let mut backlog = PostBacklog::<(), _>::new();
        let now = Instant::now();
        let after_days = |days: u64| now + Duration::from_secs(days * 86_400);
        backlog.hold(1, Priority::Normal, now, "normal");
        backlog.hold(1, Priority::First, after_days(2), "first, due later");
        backlog.hold(1, Priority::First, after_days(1), "first");
        let passed = backlog.set_stalled(true);
        assert_eq!(passed, ["first", "first, due later", "normal"]);
    }

    #[derive(Debug, Clone)]
    enum Step {
        Arrive(u64),
        GiveUp,
        Append,
        Report(MilestoneProgress),
    }

    fn step() -> impl Strategy<Value = Step> {
        let progress = [
            MilestoneProgress::Stalled,
            MilestoneProgress::Behind,
            MilestoneProgress::Applied,
        ];
        prop_oneof![
            3 => (1..2 * WINDOW_BYTES).prop_map(Step::Arrive),
            3 => (1..WINDOW_BYTES / 8).prop_map(Step::Arrive),
            1 => Just(Step::GiveUp),
            6 => Just(Step::Append),
            2 => prop::sample::select(progress.to_vec()).prop_map(Step::Report),
        ]
    }

    proptest! {
        /// Otherwise a post would wait for its whole deadline in front of idle counters.
        #[test]
        fn whoever_waits_has_something_to_wait_for(steps in prop::collection::vec(step(), 0..300)) {
            let mut backlog = PostBacklog::new();
            let mut keys = Vec::new();
            let mut appending = VecDeque::new();
            for step in steps {
                match step {
                    Step::Arrive(bytes) if backlog.has_room() => {
                        backlog.pass(bytes);
                        appending.push_back(bytes);
                    }
                    Step::Arrive(bytes) => {
                        keys.push(backlog.hold(bytes, Priority::Normal, Instant::now(), bytes));
                    }
                    Step::GiveUp => _ = keys.pop().map(|key| backlog.withdraw(key)),
                    Step::Append => {
                        let bytes = appending.pop_front().unwrap_or(0);
                        backlog.note_appended(bytes, || ());
                    }
                    Step::Report(progress) => {
                        if let Some(milestone) = backlog.next_milestone() {
                            appending.extend(backlog.note_progress(&milestone, progress));
                        }
                    }
                }
                prop_assert!(backlog.milestones.len() <= MILESTONES_MAX);
                prop_assert!(backlog.waiting.is_empty() || !backlog.has_room());
                let is_idle = appending.is_empty() && backlog.milestones.is_empty();
                prop_assert!(backlog.has_room() || !is_idle);
            }
        }
    }
}
