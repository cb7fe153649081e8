//! The hot paths: their time with `cargo bench --package headcount-hot-paths`, their instructions
//! with `cargo xtask instructions`.
//!
//! Invariant: both measure the same cases, and only the work of a case, not its preparation.

#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "these are tests"
)]

mod cases;
mod fixtures;

use std::env;
use std::fs;
use std::hint::black_box;
use std::process::Command;
use std::time::Duration;

use criterion::{BatchSize, Criterion, Throughput};

/// Measures cases.
pub enum Meter {
    /// Measures time, over many repetitions.
    Clock(Box<Criterion>),
    /// Does the work of the named case once, if there is one, and collects the names of all cases.
    Once(Option<String>, Vec<&'static str>),
}

impl Meter {
    /// Measures `work`, which processes `items` items, on the value that `prepare` returns.
    pub fn case<I, O>(
        &mut self,
        name: &'static str,
        items: u32,
        mut prepare: impl FnMut() -> I,
        mut work: impl FnMut(&mut I) -> O,
    ) {
        let criterion = match self {
            Self::Clock(criterion) => criterion,
            Self::Once(wanted, names) => {
                names.push(name);
                if wanted.as_deref() == Some(name) {
                    let mut input = prepare();
                    counted(|| work(&mut input));
                }
                return;
            }
        };
        criterion
            .benchmark_group("hot paths")
            .sample_size(20)
            .throughput(Throughput::Elements(items.into()))
            .warm_up_time(Duration::from_millis(300))
            .measurement_time(Duration::from_secs(1))
            .bench_function(name, |bencher| {
                bencher.iter_batched_ref(&mut prepare, &mut work, BatchSize::PerIteration);
            });
    }
}

/// Callgrind counts from the entry of this function to its return, on the calling thread.
#[inline(never)]
fn counted<T>(work: impl FnOnce() -> T) -> T {
    black_box(work())
}

/// The instructions of the case `name`, which runs in another process of this program under
/// callgrind.
fn count(name: &str) -> u64 {
    let program = env::current_exe().expect("this program");
    let profile = tempfile::NamedTempFile::new().expect("a file");
    let status = Command::new("valgrind")
        .args(["-q", "--tool=callgrind", "--collect-atstart=no"])
        .arg("--toggle-collect=*counted*")
        .arg(format!("--callgrind-out-file={}", profile.path().display()))
        .arg(program)
        .args(["--once", name])
        .status();
    assert!(status.expect("valgrind").success(), "{name} failed");
    let profile = fs::read_to_string(profile.path()).expect("a profile");
    let sum = profile
        .lines()
        .find_map(|line| line.strip_prefix("summary: "));
    sum.expect("a sum").trim().parse().expect("a number")
}

fn main() {
    let mut args = env::args().skip(1);
    match (args.next().as_deref(), args.next()) {
        (Some("--once"), wanted) => {
            headcount_store::repeat_seeds();
            cases::all(&mut Meter::Once(wanted, Vec::new()));
        }
        (Some("--instructions"), Some(output)) => {
            let mut meter = Meter::Once(None, Vec::new());
            cases::all(&mut meter);
            let Meter::Once(_, names) = meter else { return };
            let lines = names
                .iter()
                .map(|name| format!("{name} = {}\n", count(name)));
            fs::write(output, lines.collect::<String>()).expect("written");
        }
        _ => {
            let mut meter = Meter::Clock(Box::new(Criterion::default().configure_from_args()));
            cases::all(&mut meter);
            cases::waiting(&mut meter);
        }
    }
}
