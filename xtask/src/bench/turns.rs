//! Contenders that run at the same time, and have the machine in short turns.
//!
//! The speed of a shared machine changes by a fifth from one second to the next, so runs that
//! follow each other cannot show a difference of a few percent. Turns give each contender the same
//! share of every second.
//!
//! Invariant: all contenders get the same time until the last one has finished, and no
//! process stays paused afterwards.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use headcount_testkit::reaper;
use serde_json::{Map, Value};

/// The length of a turn: short against the machine's changes, and long against a commit, a time
/// slice of the scheduler, and the refill of the processor's caches.
const TURN: Duration = Duration::from_millis(25);

/// The rates of a result, which count the turns of the others as time.
const RATES: [&str; 2] = ["items_per_s", "requests_per_s"];

/// The other fields of a result that pauses do not change.
const UNTIMED: [&str; 7] = [
    "checked",
    "disk_bytes_per_id",
    "in_doubt",
    "not_exact",
    "refused",
    "rewritten_per_id",
    "rss_max_bytes",
];

/// The processes of one contender.
#[derive(Debug, Clone)]
pub struct Side {
    /// The number of contenders that share the machine, including this one.
    pub sharers: u32,
    groups: Arc<Mutex<Vec<u32>>>,
}

impl Side {
    /// One of `sharers` contenders, which has no process yet.
    pub fn one_of(sharers: u32) -> Self {
        let groups = Arc::default();
        Self { sharers, groups }
    }

    /// Adds the process group with this number.
    pub fn add(&self, group: u32) {
        let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        groups.push(group);
    }

    fn set_paused(&self, is_paused: bool) {
        let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        groups.retain(|group| reaper::set_paused(*group, is_paused));
    }
}

/// Measures all `contenders` in turns. `measure` adds each process that it starts to its side.
/// Returns the results in the same order, with rates for each second of the contender's own turns,
/// and without latencies.
pub fn measure<C: Sync>(
    contenders: &[C],
    measure: impl Fn(&C, Side) -> Result<Value, String> + Sync,
) -> Vec<Result<Value, String>> {
    let sharers = contenders.len() as u32;
    let sides: Vec<Side> = contenders.iter().map(|_| Side::one_of(sharers)).collect();
    thread::scope(|scope| {
        let measure = &measure;
        let both = contenders.iter().zip(&sides);
        let threads = both.map(|(it, side)| scope.spawn(move || measure(it, side.clone())));
        let threads: Vec<_> = threads.collect();
        // A busy contender delays the end of its turn. Its next one is shorter by that.
        let mut turns = vec![(Duration::ZERO, Duration::ZERO); sides.len()];
        for turn in (0..sides.len()).cycle() {
            if threads.iter().all(thread::ScopedJoinHandle::is_finished) {
                break;
            }
            let others = sides.iter().enumerate().filter(|(at, _)| *at != turn);
            others.for_each(|(_, side)| side.set_paused(true));
            let ((due, had), began) = (&mut turns[turn], Instant::now());
            *due += TURN;
            sides[turn].set_paused(false);
            thread::sleep(due.saturating_sub(*had));
            *had += began.elapsed();
        }
        let results = threads.into_iter().map(|thread| {
            let result = thread.join().unwrap_or(Err("a panic".to_owned()))?;
            Ok(of_own_turns(&result, sharers))
        });
        results.collect()
    })
}

/// What a result says about the contender's own turns.
fn of_own_turns(result: &Value, sharers: u32) -> Value {
    let rates = RATES.into_iter().filter_map(|field| {
        let rate = result[field].as_f64()? * f64::from(sharers);
        Some((field, engine_rate(result, sharers).unwrap_or(rate).into()))
    });
    let untimed = UNTIMED.into_iter();
    let untimed = untimed.filter_map(|field| Some((field, result.get(field)?.clone())));
    let written = result.get("written");
    let written = written.map(|posts| ("written", of_own_turns(posts, sharers)));
    let fields = rates.chain(untimed).chain(written);
    let fields = fields.map(|(field, value)| (field.to_owned(), value));
    Value::Object(fields.collect::<Map<_, _>>())
}

/// The items per second of an engine. Its own rate leaves out the time in which it generates
/// batches, and with it a random number of pauses.
fn engine_rate(result: &Value, sharers: u32) -> Option<f64> {
    let number = |field| result[field].as_f64();
    let own_seconds = number("wall_seconds")? / f64::from(sharers);
    Some(number("items")? / (own_seconds - number("generate_seconds")?))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use headcount_testkit::wait::until_blocking;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_result_has_the_rates_of_its_own_turns_and_no_latency() {
        let result = json!({
            "requests_per_s": 10.0,
            "latency_us": {"p99": 25_000},
            "refused": 1,
            "written": {"items_per_s": 3.0},
        });
        let own = json!({"requests_per_s": 20.0, "refused": 1, "written": {"items_per_s": 6.0}});
        assert_eq!(of_own_turns(&result, 2), own);
        let engine = json!({
            "items": 12,
            "items_per_s": 1.0,
            "wall_seconds": 8.0,
            "generate_seconds": 1.0,
        });
        assert_eq!(of_own_turns(&engine, 2), json!({"items_per_s": 4.0}));
    }

    #[test]
    fn each_contender_is_paused_and_resumed() {
        let results = measure(&[1.0, 2.0], |rate, side| {
            let mut child = reaper::spawn(Command::new("sleep").arg("600"));
            side.add(child.id());
            let stat = format!("/proc/{}/stat", child.id());
            for state in [") T ", ") S ", ") T "] {
                // A look as long as a turn cannot fall into step with the turns.
                let look = |_| {
                    thread::sleep(TURN / 10);
                    let stat = std::fs::read_to_string(&stat).expect("it runs");
                    stat.contains(state)
                };
                until_blocking(state, || (0..10).any(look).then_some(()).ok_or("another"));
            }
            reaper::kill(&mut child);
            Ok(json!({"items_per_s": rate}))
        });
        let doubled = [2.0, 4.0].map(|rate| Ok(json!({"items_per_s": rate})));
        assert_eq!(results, doubled);
    }
}
