//! What a history shows: wrong answers, losses, and how long each fault interrupted the service.
//!
//! Invariant: every recorded answer is checked again here. Whoever wrote the history is not
//! believed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use headcount_checker::history::{Event, Replay};
use headcount_checker::spends::{Outcome, SpendEvent, SpendLedger};
use headcount_checker::{Consistency, Shown};

use crate::faults::Kind;
use crate::history::{Entry, Line, Start, read};

/// The longest time from the end of the last fault to the exact answer of a strong read that began
/// after it, in milliseconds. The recorded runs need at most 16 s, their faults included.
pub(crate) const STRONG_READ_AFTER_FAULTS_MAX_MS: u64 = 30_000;

/// A fault that happened, with its times in milliseconds.
#[derive(Debug, Clone)]
pub(crate) struct Fault {
    pub kind: Kind,
    pub begin_ms: u64,
    pub end_ms: u64,
    /// The longest interruptions from the start of this fault to that of the next.
    pub without: Times,
    /// The number of posts and reads that were answered with 503 in the same time.
    pub unavailable: u64,
}

/// A time in milliseconds for each kind of success: an acknowledged post, an exact read, an exact
/// strong read, and a decided spend.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Times {
    pub write_ms: u64,
    pub read_ms: u64,
    pub strong_read_ms: u64,
    /// `None` before the first decision.
    pub spend_ms: Option<u64>,
}

impl Times {
    fn with(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            write_ms: combine(self.write_ms, other.write_ms),
            read_ms: combine(self.read_ms, other.read_ms),
            strong_read_ms: combine(self.strong_read_ms, other.strong_read_ms),
            spend_ms: other
                .spend_ms
                .map(|ms| combine(self.spend_ms.unwrap_or(0), ms)),
        }
    }
}

/// What happened in one second.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Second {
    pub posts: u64,
    pub exact_reads: u64,
}

/// The sum of a run.
#[derive(Debug, Default)]
pub(crate) struct Analysis {
    pub start: Start,
    pub seconds: Vec<Second>,
    pub faults: Vec<Fault>,
    /// When the last fault was over.
    pub over_ms: u64,
    pub posts: u64,
    /// The number of distinct items that were acknowledged.
    pub items: u64,
    /// The number of distinct sightings that were acknowledged.
    pub sightings: u64,
    pub exact_reads: u64,
    /// Those of them that were of usage.
    pub exact_usage_reads: u64,
    pub other_reads: u64,
    /// Items that a node lacked at the end, and items that it counted too much.
    pub lost: u64,
    pub doubled: u64,
    pub wrong_exact_answers: u64,
    pub spends: SpendLedger,
    /// Wrong decisions, and quotas with wrong readings at the end.
    pub wrong_spends: u64,
    /// Descriptions of everything that was wrong.
    pub findings: Vec<String>,
    /// Processes that ended by themselves, with their status.
    pub ended: Vec<String>,
    /// The number of items that every node had at the end.
    pub verified: Option<u64>,
    /// The number of closings, if they added up to the sums of the meters.
    pub closings: Option<u32>,
    /// The strong reads without an answer so far.
    pub strong_reads: BTreeSet<u64>,
    /// Those of them that began after the latest fault had ended; `None` while it lasts.
    pub strong_reads_after_fault: Option<BTreeSet<u64>>,
    /// The time from the end of the latest fault to the first exact answer to one of those.
    pub recovery_ms: Option<u64>,
    /// When something last succeeded.
    pub last: Times,
}

/// Checks a history.
pub(crate) fn analyse(path: &Path) -> Analysis {
    let mut analysis = Analysis::default();
    let mut replay = None;
    read(path, |line| analysis.take(line, &mut replay));
    if let Some(replay) = &replay {
        let tenants = replay.ledger.tenants();
        let items = tenants.map(|(tenant, _)| replay.ledger.acknowledged(tenant));
        analysis.items = items.sum();
        let sightings = replay.ledger.possible_sightings();
        analysis.sightings = sightings.filter(|(.., must)| *must).count() as u64;
    }
    analysis
}

impl Analysis {
    /// Whether every promise was kept, no process ended by itself, strong reads came back in time,
    /// and the run reached its end.
    pub(crate) fn holds(&self) -> bool {
        let is_right = self.findings.is_empty() && self.verified == Some(self.items);
        is_right && self.ended.is_empty() && self.has_recovered()
    }

    /// Whether a strong read was exact in time after the last fault.
    pub(crate) fn has_recovered(&self) -> bool {
        let is_in_time = |ms| ms <= STRONG_READ_AFTER_FAULTS_MAX_MS;
        self.faults.is_empty() || self.recovery_ms.is_some_and(is_in_time)
    }

    /// The faults by kind: how often each happened, and its longest interruptions.
    pub(crate) fn kinds(&self) -> BTreeMap<Kind, (u64, Times)> {
        let mut kinds = BTreeMap::new();
        for fault in &self.faults {
            let (count, longest) = kinds.entry(fault.kind).or_insert((0, Times::default()));
            *count += 1;
            *longest = longest.with(fault.without, u64::max);
        }
        kinds
    }

    fn take(&mut self, line: Line<'_>, replay: &mut Option<Replay>) {
        let ms = line.ms;
        match line.entry {
            Entry::Start(start) => {
                *replay = Some(Replay::new(start.coordinators));
                self.start = start;
            }
            Entry::Client(event) => {
                self.see(ms, &event);
                let replay = replay.as_mut().expect("the first line is the start");
                if let Err(violation) = replay.tell(event) {
                    self.wrong_exact_answers += 1;
                    self.findings.push(violation.to_string());
                }
            }
            Entry::Spend(event) => self.see_spend(ms, &event),
            Entry::FaultBegins { kind, .. } => {
                self.note_pause(ms);
                (self.strong_reads_after_fault, self.recovery_ms) = (None, None);
                self.faults.push(Fault {
                    kind,
                    begin_ms: ms,
                    end_ms: ms,
                    without: Times::default(),
                    unavailable: 0,
                });
            }
            Entry::FaultEnds => {
                self.faults.last_mut().expect("it began").end_ms = ms;
                self.strong_reads_after_fault = Some(BTreeSet::new());
            }
            Entry::FaultsAreOver => {
                self.note_pause(ms);
                self.over_ms = ms;
            }
            Entry::Ended { who, status } => self.ended.push(format!("{who}: {status}")),
            Entry::Difference { who, lost, doubled } => {
                self.lost = self.lost.max(lost);
                self.doubled = self.doubled.max(doubled);
                self.findings
                    .push(format!("{who} at the end: {lost} lost, {doubled} doubled"));
            }
            Entry::Failure(text) => self.findings.push(text),
            Entry::Billed { closings } => self.closings = Some(closings),
            Entry::Verified { items } => self.verified = Some(items),
        }
    }

    /// Counts what succeeded.
    fn see(&mut self, ms: u64, event: &Event<'_>) {
        let second = (ms / 1_000) as usize;
        if self.seconds.len() <= second {
            self.seconds.resize(second + 1, Second::default());
        }
        match event {
            Event::Acknowledged { .. } | Event::AcknowledgedEvents { .. } => {
                self.note_pause(ms);
                self.last.write_ms = ms;
                self.posts += 1;
                self.seconds[second].posts += 1;
            }
            Event::Begun { number, read } if read.consistency == Consistency::Strong => {
                self.strong_reads.insert(*number);
                if let Some(after) = &mut self.strong_reads_after_fault {
                    after.insert(*number);
                }
            }
            Event::Judged { number, answer, .. } if answer.exact => {
                self.note_pause(ms);
                self.last.read_ms = ms;
                if self.strong_reads.remove(number) {
                    self.last.strong_read_ms = ms;
                }
                let after = self.strong_reads_after_fault.as_mut();
                if after.is_some_and(|after| after.remove(number)) {
                    let since_end = self.faults.last().map(|fault| ms - fault.end_ms);
                    self.recovery_ms = self.recovery_ms.or(since_end);
                }
                self.exact_reads += 1;
                self.exact_usage_reads += u64::from(matches!(answer.shown, Shown::Usage { .. }));
                self.seconds[second].exact_reads += 1;
            }
            Event::Judged { .. } => self.other_reads += 1,
            Event::Unavailable(_) if self.over_ms == 0 => {
                if let Some(fault) = self.faults.last_mut() {
                    fault.unavailable += 1;
                }
            }
            _ => {}
        }
    }

    fn see_spend(&mut self, ms: u64, event: &SpendEvent) {
        if matches!(event, SpendEvent::Answered { outcome, .. } if *outcome != Outcome::Unknown) {
            self.note_pause(ms);
            self.last.spend_ms = Some(ms);
        }
        if let Err(violation) = self.spends.tell(event) {
            self.wrong_spends += 1;
            self.findings.push(violation);
        }
    }

    /// Extends the pauses of the current fault up to this moment.
    fn note_pause(&mut self, ms: u64) {
        if self.over_ms > 0 {
            return;
        }
        if let Some(fault) = self.faults.last_mut() {
            let since = |longest: u64, last_ms: u64| longest.max(ms - last_ms.max(fault.begin_ms));
            fault.without = fault.without.with(self.last, since);
        }
    }
}

#[cfg(test)]
mod tests {
    use headcount_checker::Ledger;
    use headcount_checker::samples::{self, count, count_of};

    use super::*;

    /// A ledger that tells an analysis everything, at a time that the test sets.
    struct Script {
        analysis: Analysis,
        replay: Option<Replay>,
    }

    impl Script {
        fn new() -> Self {
            let mut script = Self {
                analysis: Analysis::default(),
                replay: None,
            };
            let coordinators = 1;
            let start = Start {
                coordinators,
                ..Start::default()
            };
            script.note(0, Entry::Start(start));
            script
        }

        fn note(&mut self, ms: u64, entry: Entry<'_>) {
            self.analysis.take(Line { ms, entry }, &mut self.replay);
        }

        /// Tells of what `act` does with a ledger that knows nothing else.
        fn act(&mut self, ms: u64, act: impl FnOnce(&mut Ledger)) {
            let (sender, events) = std::sync::mpsc::channel();
            let mut ledger = Ledger::new(1);
            ledger.listen(Box::new(move |event| {
                sender
                    .send(serde_json::to_string(&event).expect("text"))
                    .expect("received");
            }));
            act(&mut ledger);
            drop(ledger);
            for event in events {
                let event = serde_json::from_str(&event).expect("an event");
                self.note(ms, Entry::Client(event));
            }
        }

        fn post(&mut self, ms: u64, id: &str) {
            self.act(ms, |ledger| drop(ledger.posts(0, "t", &[id])));
        }

        fn read(&mut self, ms: u64, shown: Shown) {
            self.act(ms, |ledger| {
                let _ = ledger.reads(count_of("t"), shown);
            });
        }

        fn fault(&mut self, ms: u64, kind: Kind) {
            let whom = String::new();
            self.note(ms, Entry::FaultBegins { kind, whom });
        }
    }

    #[test]
    fn downtime_is_attributed_to_a_fault_until_the_next_fault() {
        let mut script = Script::new();
        script.post(1_000, "a");
        script.read(1_000, count(1));
        script.fault(3_000, Kind::CounterKilled);
        script.read(3_500, count(1));
        script.note(5_000, Entry::FaultEnds);
        script.post(7_000, "b");
        script.post(7_500, "c");
        script.fault(8_000, Kind::CounterKilled);
        script.note(8_100, Entry::FaultEnds);
        script.fault(8_200, Kind::QueuePurged);
        script.note(8_300, Entry::FaultEnds);
        script.note(9_000, Entry::FaultsAreOver);
        script.post(60_000, "d");
        let kinds = script.analysis.kinds();
        // The second fault began while no read had succeeded since 3.5 s.
        let times = |write_ms, read_ms, strong_read_ms| Times {
            write_ms,
            read_ms,
            strong_read_ms,
            spend_ms: None,
        };
        let killed = (2, times(4_000, 4_500, 5_000));
        assert_eq!(kinds[&Kind::CounterKilled], killed);
        assert_eq!(kinds[&Kind::QueuePurged], (1, times(800, 800, 800)));
        assert_eq!(script.analysis.posts, 4);
    }

    #[test]
    fn a_strong_read_must_be_exact_in_time_after_the_last_fault() {
        let strong = |script: &mut Script, ms| {
            let mut read = samples::read(count_of("t"));
            read.consistency = Consistency::Strong;
            script.act(ms, |ledger| drop(ledger.reads_as(read, count(0))));
        };
        let limit = STRONG_READ_AFTER_FAULTS_MAX_MS;
        for (after_ms, holds) in [(limit, true), (limit + 1, false)] {
            let mut script = Script::new();
            script.note(0, Entry::Verified { items: 0 });
            for begin_ms in [1_000, 3_000] {
                script.fault(begin_ms, Kind::CounterKilled);
                strong(&mut script, begin_ms + 500);
                script.note(begin_ms + 1_000, Entry::FaultEnds);
                script.read(begin_ms + 1_100, count(0));
                assert!(!script.analysis.holds(), "no strong read since its end");
                strong(
                    &mut script,
                    if begin_ms == 1_000 {
                        2_200
                    } else {
                        4_000 + after_ms
                    },
                );
            }
            strong(&mut script, 90_000);
            assert_eq!(script.analysis.recovery_ms, Some(after_ms));
            assert_eq!(script.analysis.holds(), holds);
        }
    }

    #[test]
    fn spends_are_timed_and_checked_again() {
        let spend = |script: &mut Script, ms, outcome| {
            let number = ms;
            let quota = 0;
            let id = format!("s{ms}");
            let amount = 1;
            script.note(
                ms,
                Entry::Spend(SpendEvent::Attempted {
                    number,
                    quota,
                    id,
                    amount,
                }),
            );
            script.note(ms, Entry::Spend(SpendEvent::Answered { number, outcome }));
        };
        let mut script = Script::new();
        spend(&mut script, 500, Outcome::New(1));
        script.fault(1_000, Kind::CoordinatorKilled);
        spend(&mut script, 2_000, Outcome::Unknown);
        spend(&mut script, 4_000, Outcome::New(2));
        assert_eq!(script.analysis.faults[0].without.spend_ms, Some(3_000));
        assert_eq!(script.analysis.wrong_spends, 0);
        spend(&mut script, 5_000, Outcome::New(2));
        assert_eq!(
            script.analysis.findings,
            ["quota 0: the total is 2, not 3..=4"]
        );
    }

    #[test]
    fn wrong_answers_and_unfinished_runs_are_found() {
        let mut script = Script::new();
        script.post(1, "a");
        script.read(2, count(1));
        script.note(3, Entry::Verified { items: 1 });
        script.analysis.items = 1;
        assert!(script.analysis.holds());
        script.read(4, count(0));
        assert!(!script.analysis.holds());
        assert_eq!(script.analysis.wrong_exact_answers, 1);
        script.read(5, count(2));
        assert_eq!(script.analysis.wrong_exact_answers, 2);

        let mut unfinished = Script::new();
        unfinished.post(1, "a");
        unfinished.analysis.items = 1;
        assert!(!unfinished.analysis.holds());
        unfinished.note(3, Entry::Verified { items: 0 });
        assert!(!unfinished.analysis.holds(), "an item is lost");
    }
}
