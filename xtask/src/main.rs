//! Development tasks: `cargo xtask test` and `check` run everything that a change must pass.
//!
//! Invariant: the exit status is 0 only if the task did everything that it was asked to do.

#![allow(
    clippy::disallowed_methods,
    clippy::print_stderr,
    clippy::print_stdout,
    unreachable_pub,
    reason = "it prints to its caller, and waits for all processes that it starts"
)]

mod bench;
mod changed;
mod checklist;
mod cluster;
mod dist;
mod instructions;
mod macos;
mod mutants;
mod pgo;
mod procedures;
mod releases;
#[cfg(test)]
mod slice_tests;
mod stages;
mod tools;
mod torture;
mod workspace;

use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;

use workspace::Workspace;

/// Timeout of a simulation, with the build of the simulator.
const SIMULATION_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Timeout of the replay of placements.
const SCALE_LIMIT: Duration = Duration::from_secs(10 * 60);

/// Development tasks
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Build once, and run the main tests; stop at the first failure
    Test(stages::Options),
    /// Run the rest of CI: lints, storage, contracts, clients, browser, faults and the simulator
    Check(stages::How),
    /// Build the release from which the upgrade tests start, ahead of their stage
    OldestRelease,
    /// Run RabbitMQ, a coordinator and three counters as plain processes, until Ctrl-C
    Cluster(cluster::Options),
    /// Build the archive, the wheel, the .deb and the clients' packages into target/packages
    Dist(dist::Options),
    /// Count the hot paths' instructions and compare them with their baseline
    Instructions {
        /// Install valgrind if it is missing (also when CI is set)
        #[arg(long)]
        install: bool,
        /// Write the counts as the new baseline
        #[arg(long)]
        renew: bool,
    },
    /// Simulate whole clusters with faults, and check every answer; --help tells the options
    #[command(disable_help_flag = true)]
    Sim {
        /// Options of the simulator
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Check that the program compiles for macOS
    Macos {
        /// Options of cargo
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Compute how partitions spread over up to 200 counters, and what failures do to them
    Scale,
    /// Seed known faults, and check that a test or the simulator finds each
    Mutants(mutants::Options),
    /// Write the report of all stages and mutants from their recorded runs; fail if one is open
    Checklist,
    /// Break every part of a running cluster, check what its clients see, and write a report
    Torture(torture::Options),
    /// Follow each procedure of the manual on a real cluster, and write a report
    Procedures(procedures::Options),
    /// Measure Headcount side by side with other systems
    Bench(bench::Options),
}

fn main() -> ExitCode {
    let task = Task::parse();
    let outcome = Workspace::find().and_then(|workspace| match task {
        Task::Test(options) => stages::test(&workspace, &options),
        Task::Check(how) => stages::check(&workspace, &how),
        Task::OldestRelease => releases::build_oldest_rolling(&workspace).map(drop),
        Task::Cluster(options) => cluster::run(&workspace, &options),
        Task::Dist(options) => dist::run(&workspace, &options),
        Task::Instructions { install, renew } => {
            tools::prepare(&workspace, &["cc", "valgrind"], install)?;
            if renew {
                instructions::renew(&workspace)
            } else {
                instructions::compare(&workspace)
            }
        }
        Task::Sim { options } => simulate(&workspace, &options),
        Task::Macos { options } => macos::run(&workspace, &options),
        Task::Scale => scale(&workspace),
        Task::Mutants(options) => mutants::run(&workspace, &options),
        Task::Checklist => report_checklist(&workspace),
        Task::Torture(options) => torture::run(&workspace, &options),
        Task::Procedures(options) => procedures::run(&workspace, &options),
        Task::Bench(options) => bench::run(&workspace, &options),
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask: {message}");
            ExitCode::FAILURE
        }
    }
}

fn report_checklist(workspace: &Workspace) -> Result<(), String> {
    let how = stages::How::default();
    checklist::report(workspace, &stages::all(&how), &mutants::all(workspace)?)
}

/// Builds the simulator and runs it. Its directory has the compiler's flags that it needs.
fn simulate(workspace: &Workspace, options: &[String]) -> Result<(), String> {
    let mut cargo = Command::new("cargo");
    cargo
        .args(["run", "--release", "--locked", "--quiet", "--target-dir"])
        .arg(workspace.target.join("simulator"))
        .arg("--")
        .args(options)
        .current_dir(workspace.root.join("testing/simulator"));
    workspace::run(&mut cargo, SIMULATION_LIMIT)
}

/// Builds the replay of placements and runs it.
fn scale(workspace: &Workspace) -> Result<(), String> {
    let program = workspace.build("release", ["--package", "headcount-scale"])?;
    workspace::run(&mut Command::new(program), SCALE_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        <Task as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn an_unknown_stage_is_refused() {
        let parse = |stages| Task::try_parse_from(["xtask", "test", "--only", stages]);
        assert!(parse("fmt,unit").is_ok());
        assert!(parse("fmt,nonesuch").is_err());
    }
}
