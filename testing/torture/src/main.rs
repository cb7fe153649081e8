//! Breaks every part of a running cluster while clients post and read, and checks what they see.
//!
//! Invariant: the exit status is 0 only if nothing was lost or doubled, every exact answer and
//! every spend's decision was right, strong reads came back in time after the last fault, and the
//! run reached its end.

#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "a test that is a program: a fault of the surroundings ends it"
)]

mod analysis;
mod books;
mod clocks;
mod evidence;
mod faults;
mod history;
mod nemesis;
mod plot;
mod report;
mod run;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Break every part of a running cluster, and check what its clients see
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask torture")]
struct Args {
    /// How long faults happen
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// Let only these kinds of faults happen
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',')]
    only: Vec<faults::Kind>,
    /// How long each fault lasts; by default a random time of up to 12 seconds
    #[arg(long, value_name = "SECONDS")]
    fault_s: Option<u64>,
    /// Posts a second, as many reads, and at most as many spends
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
    /// Number of counters
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(2..=9))]
    counters: u64,
    /// Number of nodes of RabbitMQ
    #[arg(long, default_value = "3", value_parser = ["1", "3"])]
    broker_nodes: String,
    /// Start with this program of release 0.11 or later, and upgrade every node before other faults
    #[arg(long, value_name = "PROGRAM")]
    upgrade_from: Option<PathBuf>,
    /// Directory of the report
    #[arg(long, default_value = "target/torture")]
    out: PathBuf,
    /// Directory of the history and of the nodes' logs
    #[arg(long, default_value = "target/torture")]
    state: PathBuf,
    /// Check this history again instead of running a cluster
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let history = match &args.history {
        Some(history) => history.clone(),
        None => run::run(&args),
    };
    let analysis = analysis::analyse(&history);
    let text = report::write(&analysis, &args.out);
    println!("{text}\nThe history is {}.", history.display());
    if !analysis.holds() && args.history.is_none() {
        let kept = evidence::keep(&args.state, &history, &text);
        println!("The logs of this run are kept in {}.", kept.display());
    }
    if analysis.holds() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_consistent() {
        <super::Args as clap::CommandFactory>::command().debug_assert();
    }
}
