//! The shared state of a run: the seeded generator, virtual time, the clients' ledger, and the
//! trace of events (the "story").
//!
//! Invariant: a run depends only on its seed.

use std::cell::Cell;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headcount_checker::{Dice, Ledger};
use headcount_runtime::clock;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::plan::Plan;
use crate::spends::Tally;

/// The trace length at which client requests are dropped from the older half.
const STORY_LINES_MAX: usize = 4_000;

/// The wall clock at the beginning of a run, since the Unix epoch.
const WALL_CLOCK: Duration = Duration::from_secs(1_800_000_000);
/// Virtual seconds between two jumps of the wall clock.
const JUMP_INTERVAL_S: u64 = 7;
/// By how many seconds the wall clock is ahead after a jump.
const AHEAD_S: [u64; 6] = [0, 2, 60, 3_600, 86_400, 31_536_000];

thread_local! {
    /// When the run of this thread began, and its seed.
    static BEGUN: Cell<Option<(Instant, u64)>> = const { Cell::new(None) };
}

/// Whether the wall clock of the run on this thread jumps forward and back.
pub(crate) fn clock_jumps() -> bool {
    BEGUN.get().is_some_and(|(_, seed)| seed % 2 == 1)
}

/// The wall clock of the run on this thread.
fn wall_clock() -> Duration {
    let Some((begun, seed)) = BEGUN.get() else {
        return WALL_CLOCK;
    };
    let elapsed = begun.elapsed();
    let jumps = elapsed.as_secs() / JUMP_INTERVAL_S;
    let drawn = Dice::seeded(seed ^ jumps << 40).below(AHEAD_S.len() as u64);
    WALL_CLOCK + elapsed + Duration::from_secs(AHEAD_S[drawn as usize] * u64::from(clock_jumps()))
}

/// Formats the virtual time of this thread's run for the trace.
pub(crate) fn now() -> String {
    let elapsed = BEGUN.get().map(|(begun, _)| begun.elapsed());
    format!("{:10.3}", elapsed.unwrap_or_default().as_secs_f64())
}

/// Whether a line of the trace is a client request.
pub(crate) fn is_of_client(line: &str) -> bool {
    matches!(
        line.split_whitespace().nth(1),
        Some("writer" | "reader" | "spender")
    )
}

/// The shared state of one run.
pub(crate) struct World {
    pub ledger: Mutex<Ledger>,
    dice: Mutex<Dice>,
    begun: Instant,
    history: Mutex<History>,
    is_over: AtomicBool,
    /// Whether answers are temporarily allowed to lack items.
    is_lenient: AtomicBool,
}

/// Everything that happened in a run.
#[derive(Default)]
struct History {
    digest: DefaultHasher,
    /// The last events.
    story: Vec<String>,
    /// Older events, without client requests.
    earlier: Vec<String>,
    violation: Option<String>,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// A hash of all events, equal for two runs of the same seed.
    pub digest: u64,
    pub story: Vec<String>,
    /// The first promise that was broken.
    pub violation: Option<String>,
    /// Virtual time from the beginning to the end.
    pub lasted: Duration,
    pub spends: Tally,
}

impl Outcome {
    /// The result of a run that panicked, whose trace is lost.
    pub(crate) fn panicked(plan: &Plan) -> Self {
        Self {
            digest: 0,
            story: vec![plan.to_string()],
            violation: Some("a panic, which is above".to_owned()),
            lasted: Duration::ZERO,
            spends: Tally::default(),
        }
    }
}

impl World {
    pub(crate) fn new(seed: u64, coordinators: usize) -> Arc<Self> {
        let begun = Instant::now();
        BEGUN.set(Some((begun, seed)));
        clock::SIMULATED.set(Some(wall_clock));
        Arc::new(Self {
            ledger: Mutex::new(Ledger::new(coordinators)),
            dice: Mutex::new(Dice::seeded(seed)),
            begun,
            history: Mutex::default(),
            is_over: AtomicBool::new(false),
            is_lenient: AtomicBool::new(false),
        })
    }

    /// A random number below `end`.
    pub(crate) fn below(&self, end: u64) -> u64 {
        self.dice.lock().below(end)
    }

    /// Returns true with a probability of `percent` in 100.
    pub(crate) fn happens(&self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// A generator for one client, so that its choices do not depend on when others draw.
    pub(crate) fn dice(&self) -> Dice {
        Dice::seeded(self.below(u64::MAX))
    }

    /// 16 random bytes, as a number.
    pub(crate) fn random(&self) -> u128 {
        let half = || u128::from(self.below(u64::MAX));
        (half() << 64) | half()
    }

    /// Waits for a random time of at most `most_ms`.
    pub(crate) async fn pause(&self, most_ms: u64) {
        let micros = self.below(most_ms * 1_000 + 1);
        tokio::time::sleep(Duration::from_micros(micros)).await;
    }

    /// Virtual time since the beginning.
    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Records an event.
    pub(crate) fn tell(&self, event: impl Display) {
        let line = format!("{} {event}", now());
        let mut history = self.history.lock();
        history.digest.write(line.as_bytes());
        if history.story.len() == STORY_LINES_MAX {
            let History { story, earlier, .. } = &mut *history;
            let older = story.drain(..STORY_LINES_MAX / 2);
            earlier.extend(older.filter(|line| !is_of_client(line)));
        }
        history.story.push(line);
    }

    /// Records that a promise was broken. It ends the run.
    pub(crate) fn violated(&self, what: impl Display) {
        self.tell(format_args!("VIOLATION: {what}"));
        let violation = &mut self.history.lock().violation;
        violation.get_or_insert_with(|| what.to_string());
        self.end();
    }

    /// Tells the clients and the hardships to stop.
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Sets whether answers are allowed to lack items.
    pub(crate) fn set_lenient(&self, is_lenient: bool) {
        self.is_lenient.store(is_lenient, Ordering::Relaxed);
    }

    pub(crate) fn is_lenient(&self) -> bool {
        self.is_lenient.load(Ordering::Relaxed)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.history.lock().violation.is_some()
    }

    pub(crate) fn outcome(&self, spends: Tally) -> Outcome {
        let history = self.history.lock();
        Outcome {
            digest: history.digest.finish(),
            story: [&history.earlier[..], &history.story].concat(),
            violation: history.violation.clone(),
            lasted: self.begun.elapsed(),
            spends,
        }
    }
}

/// One incarnation of a node. A dead node's tasks cannot be stopped, so their outgoing calls block
/// forever instead.
#[derive(Clone, Default)]
pub(crate) struct Life(Arc<AtomicBool>);

impl Life {
    pub(crate) fn end(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns at once while the node lives, and never after its death.
    pub(crate) async fn check(&self) {
        if self.is_over() {
            std::future::pending::<()>().await;
        }
    }
}
