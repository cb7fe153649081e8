//! Admission: limits the posts that wait for a batch, which bounds memory here and the backlog in
//! the log.
//!
//! Invariant: the bytes and posts that are admitted and not released never exceed the limits,
//! except for one oversized post. A sender's further posts leave part of each limit free for other
//! senders. Nothing is admitted while the log does not accept appends.
//!
//! A sender may hold [`HELD_PER_FREE`] times as much as stays free, like a port in the shared
//! buffer of a switch ("dynamic thresholds"). So a lone sender gets seven eighths of a limit, two
//! busy senders converge to seven fifteenths each, and a further sender still finds room.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::WriteError;
use headcount_model::{GroupedItems, ITEM_HASH_BYTES, TenantItems};

/// How many times as much as stays free of a limit one sender may hold.
const HELD_PER_FREE: usize = 7;

/// Divisor of the limits: up to this fraction, posts are not counted by sender. So a post needs no
/// look-up while the queue is short.
const UNTRACKED_DIVISOR: usize = 16;

/// A sender is minor if it has at most one in this many of the bytes that are counted by sender.
const MINOR_DIVISOR: usize = 4;

/// Whoever has one share of the limits on waiting posts, such as an API key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sender(u64);

impl Sender {
    /// Posts with the same `id` have the same sender.
    pub const fn new(id: u64) -> Self {
        Self(id)
    }
}

/// On whose behalf a post waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Submitter {
    /// No sender is known, as for erasures. Only the limits apply.
    Unknown,
    /// The post must fit into the sender's share.
    Request(Sender),
    /// The append of spends that were admitted before. It counts towards the sender's share, but
    /// only the limits can reject it, because the turn may have spends of other senders.
    Turn(Sender),
}

impl Submitter {
    fn sender(self) -> Option<Sender> {
        match self {
            Self::Unknown => None,
            Self::Request(sender) | Self::Turn(sender) => Some(sender),
        }
    }
}

/// What one sender has waiting.
#[derive(Debug, Clone, Copy, Default)]
struct Held {
    bytes: usize,
    posts: usize,
}

/// How an admitted post is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Charge {
    bytes: usize,
    /// 1, or 0 for the [bytes of a part](Ticket::split_off).
    posts: usize,
    sender: Option<Sender>,
    /// Whether the post is in [`Admission::senders`].
    is_tracked: bool,
    /// Whether the post is the one in [`Admission::oversized_bytes`].
    is_oversized: bool,
}

/// Limits on admitted posts that are not durable yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdmissionLimits {
    /// Maximum memory of the waiting items, in bytes.
    pub waiting_bytes_max: usize,
    /// Maximum number of waiting posts.
    pub waiting_posts_max: usize,
}

/// The state of the log, as far as admission and readiness depend on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogState {
    /// Whether the log is reachable. If not, posts wait for it, up to the limits.
    pub connected: bool,
    /// Whether the log accepts appends. It does not while its broker is short of memory or disk.
    pub writable: bool,
    /// Whether the log confirms appends in time. If not, posts wait for it, up to the limits.
    pub confirms: bool,
    /// The counter with the longest queue, if that queue exceeds its limit.
    pub lagging: Option<String>,
}

impl Default for LogState {
    fn default() -> Self {
        Self {
            connected: true,
            writable: true,
            confirms: true,
            lagging: None,
        }
    }
}

/// Why the log takes nothing: neither batches, nor the barriers of exact reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogOutage {
    /// The broker is not reachable.
    Disconnected,
    /// The broker is short of memory or disk.
    Alarm,
    /// The broker has not confirmed an append for seconds.
    Unconfirmed,
}

impl LogState {
    /// Why the log takes nothing, if so.
    pub fn outage(&self) -> Option<LogOutage> {
        if !self.connected {
            Some(LogOutage::Disconnected)
        } else if !self.writable {
            Some(LogOutage::Alarm)
        } else {
            (!self.confirms).then_some(LogOutage::Unconfirmed)
        }
    }
}

/// Decides whether a post is admitted. Does no I/O.
#[derive(Debug)]
pub(crate) struct Admission {
    limits: AdmissionLimits,
    /// The bytes of admitted posts that are not released.
    pub bytes: usize,
    /// The number of admitted posts that are not released.
    pub posts: usize,
    /// The posts that were admitted while the queue was long. Has at most one entry for each post.
    senders: HashMap<Sender, Held>,
    /// The sum of the bytes in `senders`.
    tracked_bytes: usize,
    /// The part of `bytes` that does not count towards the limit: a sender's only post that is too
    /// large for its share. Otherwise one large post would lock all others out, and a flood of
    /// small posts would lock out every large one. 0 if there is no such post.
    oversized_bytes: usize,
    /// `false` once the process shuts down: everything is rejected.
    pub is_open: bool,
    pub log: LogState,
}

impl Admission {
    /// Creates an admission that has admitted nothing yet.
    pub(crate) fn new(limits: AdmissionLimits) -> Self {
        Self {
            limits,
            bytes: 0,
            posts: 0,
            senders: HashMap::new(),
            tracked_bytes: 0,
            oversized_bytes: 0,
            is_open: true,
            log: LogState::default(),
        }
    }

    /// Checks whether any append is allowed.
    pub(crate) fn check_open(&self) -> Result<(), WriteError> {
        if !self.is_open {
            return Err(WriteError::Closed);
        }
        if !self.log.writable {
            return Err(WriteError::LogBlocked);
        }
        Ok(())
    }

    /// Admits a post of `bytes`, which must be released later, or rejects it without a change.
    fn admit(&mut self, submitter: Submitter, bytes: usize) -> Result<Charge, WriteError> {
        self.check_open()?;
        if let Some(name) = &self.log.lagging {
            return Err(WriteError::CountersLag(name.clone()));
        }
        if self.posts >= self.limits.waiting_posts_max {
            return Err(WriteError::Overloaded);
        }
        let is_long = self.posts >= self.limits.waiting_posts_max / UNTRACKED_DIVISOR
            || self.bytes.saturating_add(bytes) > self.limits.waiting_bytes_max / UNTRACKED_DIVISOR;
        let mut charge = Charge {
            bytes,
            posts: 1,
            sender: submitter.sender(),
            is_tracked: false,
            is_oversized: false,
        };
        if is_long {
            charge = self.admit_to_long_queue(submitter, charge)?;
        }
        self.bytes += bytes;
        self.posts += 1;
        Ok(charge)
    }

    /// Checks the byte limit and the sender's share, and counts the post for its sender.
    fn admit_to_long_queue(
        &mut self,
        submitter: Submitter,
        mut charge: Charge,
    ) -> Result<Charge, WriteError> {
        let bytes = charge.bytes;
        let bytes_max = self.limits.waiting_bytes_max;
        let counted = (self.bytes - self.oversized_bytes).saturating_add(bytes);
        let fits = counted <= bytes_max;
        let is_admitted = if let Submitter::Request(sender) = submitter {
            let share = |free: usize| free.saturating_mul(HELD_PER_FREE);
            let bytes_share = share(bytes_max.saturating_sub(counted)).min(bytes_max);
            let posts_share = share(self.limits.waiting_posts_max - self.posts - 1);
            if let Some(held) = self.senders.get(&sender) {
                held.posts < posts_share && held.bytes.saturating_add(bytes) <= bytes_share
            } else {
                charge.is_oversized = bytes > bytes_share && self.oversized_bytes == 0;
                fits || charge.is_oversized
            }
        } else {
            fits || self.posts == 0
        };
        if !is_admitted {
            return Err(WriteError::Overloaded);
        }
        if charge.is_oversized {
            self.oversized_bytes = bytes;
        }
        if let Some(sender) = charge.sender {
            let held = self.senders.entry(sender).or_default();
            held.bytes += bytes;
            held.posts += 1;
            self.tracked_bytes += bytes;
            charge.is_tracked = true;
        }
        Ok(charge)
    }

    /// Releases an admitted post.
    fn release(&mut self, charge: Charge) {
        self.bytes -= charge.bytes;
        self.posts -= charge.posts;
        if charge.is_oversized {
            self.oversized_bytes -= charge.bytes;
        }
        if let Some(sender) = charge.sender.filter(|_| charge.is_tracked)
            && let Entry::Occupied(mut held) = self.senders.entry(sender)
        {
            self.tracked_bytes -= charge.bytes;
            held.get_mut().bytes -= charge.bytes;
            held.get_mut().posts -= charge.posts;
            if held.get().posts == 0 && held.get().bytes == 0 {
                held.remove();
            }
        }
        assert!(
            self.tracked_bytes.max(self.oversized_bytes) <= self.bytes,
            "the bytes of senders must be a part of the admitted bytes"
        );
    }
}

/// An admitted post's share of the limits. It is released on drop.
pub(crate) struct Ticket {
    admission: Arc<Mutex<Admission>>,
    charge: Charge,
    /// The post's ticket from the limit that all partitions share.
    overall: Option<Arc<Ticket>>,
}

impl Ticket {
    /// Admits a post of `bytes`, or rejects it.
    pub(crate) fn new(
        admission: &Arc<Mutex<Admission>>,
        submitter: Submitter,
        bytes: usize,
    ) -> Result<Self, WriteError> {
        let charge = admission.lock().admit(submitter, bytes)?;
        Ok(Self {
            admission: Arc::clone(admission),
            charge,
            overall: None,
        })
    }

    pub(crate) fn sender(&self) -> Option<Sender> {
        self.charge.sender
    }

    pub(crate) fn bytes(&self) -> usize {
        self.charge.bytes
    }

    /// Whether any sender can still get half of each limit, besides the part that it must leave
    /// free. That holds for the limit that all partitions share, too.
    pub(crate) fn leaves_half(&self) -> bool {
        let used_max = |limit: usize| (limit / 2).saturating_sub(limit / (HELD_PER_FREE + 1));
        let admission = self.admission.lock();
        let leaves_half = admission.bytes <= used_max(admission.limits.waiting_bytes_max)
            && admission.posts <= used_max(admission.limits.waiting_posts_max);
        drop(admission);
        leaves_half && self.overall.as_deref().is_none_or(Self::leaves_half)
    }

    /// Whether the queue is long, and mostly because of other senders.
    pub(crate) fn is_of_minor_sender(&self) -> bool {
        let sender = self.charge.sender.filter(|_| self.charge.is_tracked);
        sender.is_some_and(|sender| {
            let admission = self.admission.lock();
            let held = admission.senders.get(&sender);
            held.is_some_and(|held| held.bytes <= admission.tracked_bytes / MINOR_DIVISOR)
        })
    }

    /// Moves `bytes` to a ticket for a part of the post, so that they are released with that part.
    pub(crate) fn split_off(&mut self, bytes: usize) -> Self {
        self.charge.bytes -= bytes;
        Self {
            admission: Arc::clone(&self.admission),
            charge: Charge {
                bytes,
                posts: 0,
                ..self.charge
            },
            overall: self.overall.clone(),
        }
    }

    /// Attaches the post's ticket for all partitions, which is held until this one is dropped.
    pub(crate) fn with_overall(mut self, overall: &Arc<Self>) -> Self {
        self.overall = Some(Arc::clone(overall));
        self
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.admission.lock().release(self.charge);
    }
}

/// Approximate memory of a post's items while they wait, in bytes.
pub(crate) fn waiting_bytes(items: &GroupedItems) -> usize {
    /// Overhead per group: the headers of the name and the list, allocator rounding, and the
    /// group's entry in the batch.
    const GROUP_BYTES: usize = 160;
    let of_group = |group: &TenantItems| {
        GROUP_BYTES + group.tenant.as_str().len() + group.hashes.capacity() * ITEM_HASH_BYTES
    };
    items.groups().iter().map(of_group).sum::<usize>() + items.readings().memory_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::TenantName;

    const LIMITS: AdmissionLimits = AdmissionLimits {
        waiting_bytes_max: 100,
        waiting_posts_max: 4,
    };

    #[test]
    fn a_blocked_log_and_a_counter_that_lags_refuse_posts_until_they_recover() {
        let mut admission = Admission::new(LIMITS);
        let lagging = LogState {
            lagging: Some("c2".into()),
            ..LogState::default()
        };
        admission.log = lagging.clone();
        assert_eq!(
            admission.admit(Submitter::Unknown, 1),
            Err(WriteError::CountersLag("c2".into()))
        );
        assert_eq!(admission.check_open(), Ok(()));
        admission.log = LogState {
            writable: false,
            ..lagging
        };
        assert_eq!(
            admission.admit(Submitter::Unknown, 1),
            Err(WriteError::LogBlocked)
        );
        assert_eq!(admission.check_open(), Err(WriteError::LogBlocked));
        admission.log = LogState {
            connected: false,
            ..LogState::default()
        };
        assert!(
            admission.admit(Submitter::Unknown, 1).is_ok(),
            "posts may wait for an unreachable log"
        );
    }

    #[test]
    fn a_dropped_ticket_gives_its_share_back() {
        let admission = Arc::new(Mutex::new(Admission::new(LIMITS)));
        let ticket = |bytes| Ticket::new(&admission, Submitter::Unknown, bytes);
        let held = [ticket(60), ticket(40)];
        assert!(held.iter().all(Result::is_ok));
        assert_eq!(ticket(1).err(), Some(WriteError::Overloaded));
        drop(held);
        assert!(ticket(100).is_ok());
    }

    fn admission(waiting_bytes_max: usize, waiting_posts_max: usize) -> Arc<Mutex<Admission>> {
        Arc::new(Mutex::new(Admission::new(AdmissionLimits {
            waiting_bytes_max,
            waiting_posts_max,
        })))
    }

    fn post(to: &Arc<Mutex<Admission>>, sender: u64, bytes: usize) -> Option<Ticket> {
        Ticket::new(to, Submitter::Request(Sender(sender)), bytes).ok()
    }

    fn flood(to: &Arc<Mutex<Admission>>, sender: u64, bytes: usize) -> Vec<Ticket> {
        std::iter::from_fn(|| post(to, sender, bytes)).collect()
    }

    #[test]
    fn a_lone_sender_gets_seven_eighths_and_others_get_the_rest() {
        for to in [admission(8_000, 10_000), admission(usize::MAX, 800)] {
            let first = flood(&to, 1, 10);
            assert!((700..=707).contains(&first.len()), "{}", first.len());
            let second = flood(&to, 2, 10);
            assert!(second.len() >= 80, "{}", second.len());
            assert!(post(&to, 3, 10).is_some());
            assert!(Ticket::new(&to, Submitter::Turn(Sender(1)), 10).is_ok());
            assert!(!first[699].is_of_minor_sender() && second[0].is_of_minor_sender());
            drop((first, second));
            let to = to.lock();
            assert_eq!((to.senders.len(), to.tracked_bytes), (0, 0));
        }
    }

    #[test]
    fn turns_count_towards_the_share_of_their_sender() {
        let to = admission(usize::MAX, 16);
        let turn = |_| Ticket::new(&to, Submitter::Turn(Sender(1)), 1).expect("fits");
        let _turns = Vec::from_iter((0..15).map(turn));
        assert!(post(&to, 1, 1).is_none() && post(&to, 2, 1).is_some());
    }

    #[test]
    fn a_short_queue_is_not_counted_by_sender() {
        let to = admission(1_600, 160);
        let posts = Vec::from_iter((0..10).filter_map(|sender| post(&to, sender, 10)));
        assert_eq!((posts.len(), to.lock().senders.capacity()), (10, 0));
    }

    #[test]
    fn one_oversized_post_neither_locks_others_out_nor_is_locked_out() {
        let to = admission(8_000, 10_000);
        let oversized = post(&to, 1, 9_000).expect("admitted alone");
        assert!(post(&to, 1, 1_000).is_none());
        let small = flood(&to, 2, 10);
        assert_eq!(small.len(), 700);
        assert!(post(&to, 3, 9_000).is_none());
        drop(oversized);
        assert!(post(&to, 3, 9_000).is_some());
    }

    #[test]
    fn the_parts_of_a_post_release_their_bytes_in_any_order() {
        let to = admission(8_000, 10_000);
        let mut last = post(&to, 1, 9_000).expect("admitted alone");
        let [first, second] = [6_000, 2_000].map(|bytes| last.split_off(bytes));
        assert!(!last.leaves_half());
        drop(first);
        assert!(last.leaves_half());
        drop(last);
        assert_eq!(to.lock().tracked_bytes, 2_000);
        drop(second);
        let to = to.lock();
        assert_eq!((to.bytes, to.tracked_bytes, to.oversized_bytes), (0, 0, 0));
        assert_eq!((to.posts, to.senders.len()), (0, 0));
    }

    #[test]
    fn posts_that_pacing_may_hold_leave_half_of_the_limit_to_any_sender() {
        let to = admission(8_000, 10_000);
        let held = std::iter::from_fn(|| post(&to, 1, 1_000).filter(Ticket::leaves_half));
        let held = Vec::from_iter(held);
        assert_eq!(held.len(), 3);
        assert_eq!([1, 2].map(|sender| flood(&to, sender, 1_000).len()), [4, 4]);
    }

    /// The limit would not bound memory if it ignored the spare capacity of lists.
    #[test]
    fn waiting_items_count_as_much_as_the_memory_that_they_take() {
        for (chars, capacity) in [(1, 1), (60, 1), (60, 2), (1, 1_000)] {
            let mut items = TenantItems {
                tenant: TenantName::new(&"t".repeat(chars)).expect("valid").into(),
                hashes: Vec::with_capacity(capacity).into(),
            };
            items.hashes.push(headcount_model::NO_HASH);
            let memory = size_of::<TenantItems>() + chars + capacity * ITEM_HASH_BYTES;
            let bytes = waiting_bytes(&vec![items].into());
            assert!((memory..memory + 160).contains(&bytes), "{bytes}, {memory}");
        }
    }

    proptest! {
        #[test]
        fn waiting_posts_are_bounded_and_release_their_capacity(
            posts in prop::collection::vec(0_usize..150, 1..40),
        ) {
            let mut admission = Admission::new(LIMITS);
            let mut waiting: Vec<Charge> = Vec::new();
            let sum = |all: &[Charge]| all.iter().map(|charge| charge.bytes).sum::<usize>();
            for bytes in posts {
                match admission.admit(Submitter::Unknown, bytes) {
                    Ok(charge) => waiting.push(charge),
                    Err(refusal) => {
                        prop_assert_eq!(refusal, WriteError::Overloaded);
                        prop_assert!(waiting.len() == 4 || sum(&waiting) + bytes > 100);
                        admission.release(waiting.remove(0));
                    }
                }
                prop_assert!(waiting.len() <= 4);
                prop_assert!(waiting.len() <= 1 || sum(&waiting) <= 100);
            }
            for charge in waiting {
                admission.release(charge);
            }
            let huge = admission.admit(Submitter::Unknown, 1_000);
            prop_assert!(huge.is_ok(), "alone, even a huge post is admitted");
            admission.is_open = false;
            prop_assert_eq!(admission.admit(Submitter::Unknown, 0), Err(WriteError::Closed));
        }

        #[test]
        fn senders_exceed_the_byte_limit_by_at_most_one_post(
            posts in prop::collection::vec((0_u64..4, 1_usize..2_000), 1..200),
        ) {
            let to = admission(1_600, 32);
            let mut waiting = Vec::new();
            for (sender, bytes) in posts {
                match post(&to, sender, bytes >> (bytes % 8)) {
                    Some(ticket) => waiting.push(ticket),
                    None => drop(waiting.remove(bytes % waiting.len())),
                }
                let sizes = || waiting.iter().map(Ticket::bytes);
                prop_assert!(sizes().sum::<usize>() - sizes().max().unwrap_or(0) <= 1_600);
                prop_assert!(waiting.len() <= 32);
            }
        }
    }
}
