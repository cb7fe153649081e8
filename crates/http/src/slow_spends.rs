//! Tells `headcount status` whether this node's recent spends were slow, and why.
//!
//! Invariant: spends are slow by the shares of the alert `HeadcountSpendsSlow`. The spends around a
//! move of the lock do not count, and the alert waits longer than a move delays them.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::backlog;
use headcount_coordinator::CounterInfo;
use headcount_coordinator::spend::{Backend, Holder, Spends};

/// A spend that takes longer is slow. The clients give up after 5 s.
const SLOW: Duration = Duration::from_secs(1);
/// Spends are slow if more than this share of them is, in percent.
const SLOW_PERCENT_MAX: u64 = 5;
/// Fewer slow spends are no pattern: a limit's first spend scans.
const SLOW_SPENDS_MIN: u64 = 10;
/// How long spends are kept, in slots of a second, and how long a move of the lock is shown.
const WINDOW_S: u64 = 60;
/// A move or a backlog explains the spends that end this close to it. Counters are sampled at this
/// interval, and the spends that waited for a holder end within this time.
const MARGIN_S: u64 = 5;
/// How many of the latest moves excuse slow spends. A lock that keeps moving is a problem.
const MOVES_MAX: usize = 2;

/// The spends that have ended within one second.
#[derive(Clone, Copy, Default)]
struct Slot {
    /// The seconds since the node's start.
    second: u64,
    spends: u64,
    slow: u64,
    abandoned: u64,
    /// Whether spends were seen to wait for a backlog.
    has_backlog: bool,
}

impl Slot {
    /// A lower bound of the spends that were slow or abandoned; most abandoned spends are slow too.
    fn delayed(&self) -> u64 {
        self.slow.max(self.abandoned)
    }
}

/// A change of the lock's holder, or a time without one.
struct Move {
    from: Holder,
    /// The second in which the former holder was last seen.
    began_s: u64,
    /// The second in which its successor was first seen.
    ended_s: u64,
    /// Whether spends waited for a backlog just after the move. A holder whose barriers time out
    /// gives up the lock, so the backlog is the cause and the move only a symptom.
    met_backlog: bool,
}

impl Move {
    fn explains(&self, slot: &Slot) -> bool {
        !self.met_backlog && around(self.began_s, self.ended_s).contains(&slot.second)
    }
}

fn around(first_s: u64, last_s: u64) -> RangeInclusive<u64> {
    first_s.saturating_sub(MARGIN_S)..=last_s + MARGIN_S
}

/// The spends of the last minute, and what may have delayed them. Times are seconds since the
/// node's start.
struct Window {
    slots: [Slot; WINDOW_S as usize],
    /// The latest holder of the lock, and when it was last seen.
    holder: Option<(Holder, u64)>,
    /// Whether the lock was seen without a holder since then. The same coordinator may take it
    /// again, as after the loss of a broker node.
    is_vacant: bool,
    moves: VecDeque<Move>,
    /// Names the latest backlog for which spends waited.
    backlog: String,
}

impl Window {
    fn new() -> Self {
        Self {
            slots: [Slot::default(); WINDOW_S as usize],
            holder: None,
            is_vacant: false,
            moves: VecDeque::new(),
            backlog: String::new(),
        }
    }

    fn slot(&mut self, now_s: u64) -> &mut Slot {
        let slot = &mut self.slots[(now_s % WINDOW_S) as usize];
        if slot.second < now_s {
            *slot = Slot {
                second: now_s,
                ..Slot::default()
            };
        }
        slot
    }

    fn recent(&self, now_s: u64) -> impl Iterator<Item = &Slot> + Clone {
        let slots = self.slots.iter();
        slots.filter(move |slot| now_s < slot.second + WINDOW_S)
    }

    fn note_spend(&mut self, took: Duration, now_s: u64) {
        let slot = self.slot(now_s);
        slot.spends += 1;
        slot.slow += u64::from(took > SLOW);
    }

    fn note_abandoned(&mut self, now_s: u64) {
        self.slot(now_s).abandoned += 1;
    }

    fn note_holder(&mut self, holder: Holder, now_s: u64) {
        let was_vacant = std::mem::take(&mut self.is_vacant);
        let former = self.holder.take();
        let former = former.filter(|(former, _)| was_vacant || *former != holder);
        self.holder = Some((holder, now_s));
        if let Some((from, began_s)) = former {
            self.moves.truncate(MOVES_MAX - 1);
            self.moves.push_front(Move {
                from,
                began_s,
                ended_s: now_s,
                met_backlog: false,
            });
        }
    }

    fn note_backlog(&mut self, backlog: String, now_s: u64) {
        self.slot(now_s).has_backlog = true;
        self.backlog = backlog;
        for moved in &mut self.moves {
            moved.met_backlog |= now_s <= moved.ended_s + MARGIN_S;
        }
    }

    /// Describes the lock's latest move, if that is recent.
    fn lock_moved(&self, now_s: u64) -> Option<String> {
        let latest = self.moves.front()?;
        let Holder { name, url } = &latest.from;
        let ago_s = now_s.saturating_sub(latest.ended_s);
        let explained = self.recent(now_s).filter(|slot| latest.explains(slot));
        let delayed: u64 = explained.map(Slot::delayed).sum();
        (ago_s < WINDOW_S).then(|| {
            format!("{ago_s} s ago, from {name} at {url}. Spends delayed at this node: {delayed}")
        })
    }

    /// What is wrong, if too many spends were slow or abandoned.
    fn why_slow(&self, has_outage: bool, now_s: u64) -> Option<String> {
        let is_excused = |slot: &Slot| self.moves.iter().any(|moved| moved.explains(slot));
        let counted = self.recent(now_s).filter(|slot| !is_excused(slot));
        let sum = |count: fn(&Slot) -> u64| counted.clone().map(count).sum::<u64>();
        let spends: u64 = self.recent(now_s).map(|slot| slot.spends).sum();
        let slow = sum(|slot| slot.slow);
        let abandoned = sum(|slot| slot.abandoned);
        let are_many =
            |count: u64| count >= SLOW_SPENDS_MIN && 100 * count > SLOW_PERCENT_MAX * spends;
        if !are_many(slow) && !are_many(abandoned) {
            return None;
        }
        let near_backlog = counted.clone().filter(|slot| self.is_near_backlog(slot));
        let advice = if 2 * near_backlog.map(Slot::delayed).sum::<u64>() > sum(Slot::delayed) {
            format!(
                "They waited for the backlog of the counter {}. Let the counters catch up, and \
                 send large posts more slowly",
                self.backlog
            )
        } else if has_outage {
            "First repair what keeps spends from being decided".to_owned()
        } else {
            "Check the CPU and the disks of the nodes and the broker, and whether limits scan"
                .to_owned()
        };
        Some(format!(
            "Of {spends} spends in the last minute, {slow} took more than {SLOW:?}, and the \
             callers of {abandoned} left before the answer. {advice}"
        ))
    }

    fn is_near_backlog(&self, slot: &Slot) -> bool {
        let near = around(slot.second, slot.second);
        let mut others = self.slots.iter();
        others.any(|other| other.has_backlog && near.contains(&other.second))
    }
}

/// The spends of the last minute.
pub(crate) struct RecentSpends {
    began: Instant,
    window: Mutex<Window>,
}

impl RecentSpends {
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            window: Mutex::new(Window::new()),
        }
    }

    fn now_s(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    /// Notes a spend that has ended.
    pub(crate) fn note(&self, took: Duration) {
        let now_s = self.now_s();
        self.window.lock().note_spend(took, now_s);
    }

    /// Notes that the caller of a noted spend had left.
    pub(crate) fn note_abandoned(&self) {
        let now_s = self.now_s();
        self.window.lock().note_abandoned(now_s);
    }

    /// Notes who holds the lock. Must be called about every second, so that moves are dated.
    pub(crate) fn note_holder(&self, holder: Option<Holder>) {
        let mut window = self.window.lock();
        match holder {
            Some(holder) => window.note_holder(holder, self.now_s()),
            None => window.is_vacant = true,
        }
    }
}

/// What a node tells operators about spends.
pub(crate) struct SpendReport {
    pub(crate) holder: Option<Holder>,
    /// Why spends cannot be decided.
    pub(crate) outage: Option<String>,
    pub(crate) why_slow: Option<String>,
    /// When and from where the lock has just moved.
    pub(crate) lock_moved: Option<String>,
}

impl SpendReport {
    /// Notes the holder and the backlog of `counters`, and then judges the last minute.
    pub(crate) fn observe(
        spends: &Spends<impl Backend>,
        recent: &RecentSpends,
        counters: &[CounterInfo],
    ) -> Self {
        let holder = spends.holder();
        let outage = spends.outage();
        let backlog = backlog::delaying_spends(counters);
        recent.note_holder(holder.clone());
        let mut window = recent.window.lock();
        let now_s = recent.now_s();
        if let Some(backlog) = backlog {
            window.note_backlog(backlog, now_s);
        }
        Self {
            why_slow: window.why_slow(outage.is_some(), now_s),
            lock_moved: window.lock_moved(now_s),
            holder,
            outage,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Window {
        fn note_ended(&mut self, took: Duration, is_abandoned: bool, now_s: u64) {
            self.note_spend(took, now_s);
            if is_abandoned {
                self.note_abandoned(now_s);
            }
        }
    }

    fn holder(name: &str) -> Holder {
        Holder {
            name: name.into(),
            url: format!("http://{name}"),
        }
    }

    fn note_slow(window: &mut Window, spends: u64, now_s: u64) {
        (0..spends).for_each(|_| window.note_ended(2 * SLOW, true, now_s));
    }

    #[track_caller]
    fn assert_has(text: Option<String>, part: &str) {
        assert!(
            text.as_ref().is_some_and(|it| it.contains(part)),
            "{text:?}"
        );
    }

    #[test]
    fn spends_are_slow_while_over_a_twentieth_of_the_last_minute_were() {
        for (took, is_abandoned) in [(2 * SLOW, false), (Duration::ZERO, true)] {
            let mut window = Window::new();
            (0..9).for_each(|_| window.note_ended(took, is_abandoned, 0));
            assert_eq!(window.why_slow(false, 0), None);
            (0..190).for_each(|_| window.note_ended(SLOW, false, 0));
            window.note_ended(took, is_abandoned, 0);
            assert_eq!(window.why_slow(false, 0), None);
            window.note_ended(took, is_abandoned, 59);
            assert_has(window.why_slow(false, 59), "Of 201");
            assert_eq!(window.why_slow(false, 60), None);
        }
    }

    #[test]
    fn a_move_of_the_lock_is_shown_for_a_minute_and_excuses_only_the_spends_around_it() {
        let mut window = Window::new();
        window.note_holder(holder("a"), 1);
        window.note_holder(holder("a"), 100);
        note_slow(&mut window, 100, 101);
        assert_eq!(window.lock_moved(101), None);
        assert_has(window.why_slow(true, 101), "First repair");
        window.note_holder(holder("b"), 102);
        note_slow(&mut window, 30, 107);
        assert_eq!(window.why_slow(false, 107), None);
        let moved = "5 s ago, from a at http://a. Spends delayed at this node: 130";
        assert_has(window.lock_moved(107), moved);
        note_slow(&mut window, 10, 108);
        assert_has(window.why_slow(false, 108), "10 took more");
        assert_has(window.lock_moved(161), "59 s ago");
        assert_eq!(window.lock_moved(162), None);
    }

    #[test]
    fn a_lock_that_returns_to_its_holder_has_moved_too() {
        let recent = RecentSpends::new();
        for (name, has_moved) in [
            (None, false),
            (Some("a"), false),
            (None, false),
            (Some("a"), true),
        ] {
            recent.note_holder(name.map(holder));
            assert_eq!(recent.window.lock().lock_moved(0).is_some(), has_moved);
        }
    }

    #[test]
    fn a_lock_that_keeps_moving_is_no_excuse() {
        let mut window = Window::new();
        window.note_holder(holder("a"), 0);
        for (name, now_s, is_slow) in [("b", 15, false), ("a", 30, false), ("b", 45, true)] {
            note_slow(&mut window, 10, now_s - 8);
            window.note_holder(holder(name), now_s);
            assert_eq!(window.why_slow(false, now_s).is_some(), is_slow);
        }
    }

    #[test]
    fn a_move_during_a_backlog_does_not_hide_the_backlog() {
        for (backlog_s, is_slow) in [(15, true), (16, false)] {
            let mut window = Window::new();
            window.note_holder(holder("a"), 9);
            window.note_holder(holder("b"), 10);
            note_slow(&mut window, 20, 12);
            window.note_backlog("c1".into(), backlog_s);
            let names_backlog = window.why_slow(false, 20).map(|why| why.contains("c1"));
            assert_eq!(names_backlog, is_slow.then_some(true));
        }
    }

    #[test]
    fn a_backlog_is_named_after_its_end_if_most_slow_spends_met_it() {
        let mut window = Window::new();
        window.note_backlog("c1".into(), 10);
        note_slow(&mut window, 20, 15);
        for has_outage in [false, true] {
            assert_has(window.why_slow(has_outage, 50), "backlog of the counter c1");
        }
        note_slow(&mut window, 20, 16);
        assert_has(window.why_slow(false, 50), "Check the CPU");
    }
}
