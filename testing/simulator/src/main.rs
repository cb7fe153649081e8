//! Runs whole clusters in virtual time, one seed after the other, and checks what clients see.
//!
//! Invariant: the exit status is 0 only if no seed broke a promise.

#![allow(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a tool that reports; it waits for its threads"
)]

#[path = "../../../tests/contract/broker.rs"]
mod broker;
#[path = "../../../tests/contract/broker_faults.rs"]
mod broker_faults;
mod clients;
mod cluster;
mod contents;
mod coverage;
mod deletions;
mod expiry;
mod hardship;
mod lasting_faults;
mod link;
mod losses;
mod machine;
mod missed_move;
mod moves;
mod operator;
mod plan;
mod readings;
mod restores;
mod run;
mod scenarios;
mod spends;
mod steps;
mod surroundings;
mod twins;
mod usage;
mod world;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use parking_lot::Mutex;
use tracing::Level;

use hardship::Hardship;
use plan::Plan;
use scenarios::Scenario;
use spends::Tally;
use world::Outcome;

/// Simulates whole clusters with faults, and checks every answer.
#[derive(Parser)]
#[command(bin_name = "cargo xtask sim")]
struct Args {
    /// Number of seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed; random by default.
    #[arg(long)]
    seed_base: Option<u64>,
    /// Number of seeds that run at the same time.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Start no further seed after this time, in seconds.
    #[arg(long)]
    limit_s: Option<u64>,
    /// Run only the seeds that draw this hardship, such as CounterIsRemoved.
    #[arg(long, value_name = "HARDSHIP", value_parser = Hardship::named)]
    only: Option<Hardship>,
    /// Run these named scenarios instead of drawn faults, in turn; all if none is named.
    #[arg(long, value_name = "NAME", num_args = 0.., conflicts_with_all = ["only", "quiet"])]
    scenarios: Option<Vec<Scenario>>,
    /// Let clients also post events and read usage. This changes the run that a seed produces.
    #[arg(long)]
    events: bool,
    /// The same as --events, and further clients void ids, erase tenants and purge.
    #[arg(long)]
    deletions: bool,
    /// The same as --deletions, and further clients post, correct and void readings.
    #[arg(long, conflicts_with = "scenarios")]
    readings: bool,
    /// With --readings, let an operator expire and purge the earliest readings.
    #[arg(long, requires = "readings", conflicts_with = "spends")]
    expiry: bool,
    /// Let further clients spend against hard limits, and aim further faults at the spend lock.
    #[arg(long, conflicts_with_all = ["scenarios", "quiet"])]
    spends: bool,
    /// Inject no faults, to measure the speed of the simulation.
    #[arg(long)]
    quiet: bool,
    /// Go on after a seed that fails, and print only what was wrong.
    #[arg(long)]
    keep_going: bool,
    /// Print what happened in each seed, with thousands of requests.
    #[arg(long)]
    story: bool,
    /// Print the product's log, down to this level.
    #[arg(long, value_name = "LEVEL")]
    log: Option<Level>,
    /// Maximum number of runs spent on shrinking a failing seed.
    #[arg(long, value_name = "N", default_value_t = 60)]
    shrink: usize,
    /// Print how often each message of the product's log was reached, and which never was.
    #[arg(long)]
    coverage: bool,
}

impl Args {
    fn is_chosen(&self, seed: u64) -> bool {
        let is_drawn = |only| Plan::draw(seed).hardships.contains(&only);
        self.only.is_none_or(is_drawn)
    }

    /// Whether to count branches. Off by default in a quiet run, which measures speed.
    fn counts_branches(&self) -> bool {
        !self.quiet || self.coverage
    }

    fn plan(&self, seed: u64) -> Plan {
        let in_turn = |all: &[Scenario]| Plan::of(all[(seed % all.len() as u64) as usize], seed);
        let plan = match self.scenarios.as_deref() {
            Some([]) => in_turn(Scenario::value_variants()),
            Some(named) => in_turn(named),
            None if self.quiet => Plan::quiet(seed),
            None => Plan::draw(seed),
        };
        let plan = if self.spends {
            plan.with_spends()
        } else {
            plan
        };
        Plan {
            has_events: self.events || self.deletions || self.readings,
            has_deletions: self.deletions || self.readings,
            has_readings: self.readings,
            has_expiry: self.expiry,
            ..plan
        }
    }
}

/// Seeds between two reports of progress.
const PROGRESS: u64 = 500;
/// One seed in this many runs twice, to check determinism.
const REPEATED: u64 = 20;
/// The number of final lines of a failing seed's trace that are printed unfiltered.
const LAST_LINES: usize = 20;

fn main() -> ExitCode {
    let args = Args::parse();
    if let Err(why) = check_instrument() {
        println!("{why}");
        return ExitCode::FAILURE;
    }
    // `getrandom` is deterministic here, so real entropy comes from the standard library.
    let base = args
        .seed_base
        .unwrap_or_else(|| RandomState::new().build_hasher().finish() >> 32);
    if args.counts_branches() || args.log.is_some() {
        coverage::start(args.log);
    }
    println!("seeds {base} to {}", base + args.seeds.saturating_sub(1));
    let begun = Instant::now();
    let next = AtomicU64::new(0);
    let done = AtomicU64::new(0);
    let failed = AtomicBool::new(false);
    let simulated_ms = AtomicU64::new(0);
    let tally = Mutex::new(Tally::default());
    let work = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let is_late = args
                .limit_s
                .is_some_and(|limit| begun.elapsed() >= Duration::from_secs(limit));
            let is_over = failed.load(Ordering::Relaxed) && !args.keep_going;
            if number >= args.seeds || is_late || is_over {
                return;
            }
            if !args.is_chosen(base + number) {
                continue;
            }
            match simulate(base + number, &args) {
                Ok(Outcome { lasted, spends, .. }) => {
                    *tally.lock() += spends;
                    simulated_ms.fetch_add(lasted.as_millis() as u64, Ordering::Relaxed);
                    let done = done.fetch_add(1, Ordering::Relaxed) + 1;
                    if done.is_multiple_of(PROGRESS) {
                        let rate = done as f64 / begun.elapsed().as_secs_f64();
                        println!("{done} of {} seeds hold, {rate:.1} a second", args.seeds);
                    }
                }
                Err(story) => {
                    failed.store(true, Ordering::Relaxed);
                    println!("{story}");
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..args.jobs {
            scope.spawn(work);
        }
    });
    let done = done.into_inner();
    report(&args, done, simulated_ms.into_inner(), begun.elapsed());
    let lacks_spends = args.spends && !report_spends(tally.into_inner(), done);
    ExitCode::from(u8::from(failed.into_inner() || lacks_spends))
}

fn report(args: &Args, seeds: u64, simulated_ms: u64, took: Duration) {
    let took = took.as_secs_f64();
    let simulated = simulated_ms as f64 / 1_000.0;
    println!(
        "{seeds} seeds hold; {simulated:.0} s of virtual time in {took:.1} s ({:.0} times as fast)",
        simulated / took
    );
    if args.counts_branches() {
        print!("{}", coverage::report(args.coverage));
    }
}

/// Prints the tally of spend outcomes, and returns whether the coverage is sufficient.
fn report_spends(tally: Tally, seeds: u64) -> bool {
    print!("{tally}");
    let missing = tally.missing(seeds);
    if let Some(outcome) = missing {
        println!("no seed has reached any {outcome}, so the rule of spends is not tested");
    }
    missing.is_none()
}

/// Checks the simulator's own preconditions before any seed runs.
fn check_instrument() -> Result<(), String> {
    if cfg!(not(tokio_unstable)) {
        let why =
            "built without the flag `tokio_unstable`, so seeds do not repeat: unset RUSTFLAGS";
        return Err(why.to_owned());
    }
    run::check_broker().map_err(|why| format!("the model of the broker is wrong: {why}"))
}

/// Leaves out what clients did, except just before the first violation.
fn shorten(mut story: Vec<String>) -> Vec<String> {
    let violation = story.iter().position(|line| line.contains("VIOLATION"));
    story.truncate(violation.map_or(story.len(), |at| at + 1));
    let last = story.split_off(story.len().saturating_sub(LAST_LINES));
    story.retain(|line| !world::is_of_client(line));
    [story, last].concat()
}

/// Runs one seed. Returns the outcome, or the trace of the failure.
fn simulate(seed: u64, args: &Args) -> Result<Outcome, String> {
    let plan = args.plan(seed);
    let scenario = plan
        .scenario
        .and_then(|scenario| scenario.to_possible_value());
    let scenario = scenario.map(|scenario| format!(" --scenarios {}", scenario.get_name()));
    let loads: String = plan.loads().map(|load| format!(" --{load}")).collect();
    let options = scenario.unwrap_or_default() + &loads;
    let run = |plan: &Plan| match catch_unwind(AssertUnwindSafe(|| run::run(plan))) {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(_) => Ok(Outcome::panicked(plan)),
    };
    let outcome = run(&plan)?;
    if let Some(violation) = outcome.violation.as_ref().filter(|_| args.keep_going) {
        return Err(format!("seed {seed} fails: {violation}{options}"));
    }
    if outcome.violation.is_some() {
        let fails = |plan: &Plan| run(plan).is_ok_and(|outcome| outcome.violation.is_some());
        let outcome = run(&plan.shrink(args.shrink, fails))?;
        let story = if args.story {
            outcome.story
        } else {
            shorten(outcome.story)
        };
        let violation = outcome.violation.unwrap_or_default();
        return Err(format!(
            "{}\n\nseed {seed} fails: {violation}\nrun it again: cargo xtask sim --seeds 1 \
             --seed-base {seed}{options}",
            story.join("\n")
        ));
    }
    if args.story {
        println!("{}", outcome.story.join("\n"));
    }
    if seed.is_multiple_of(REPEATED) {
        let again = run(&plan)?;
        if again.digest != outcome.digest {
            let mut pairs = outcome.story.iter().zip(&again.story);
            let differs = pairs.find(|(one, other)| one != other);
            return Err(format!("seed {seed} does not repeat: {differs:#?}"));
        }
    }
    Ok(outcome)
}
