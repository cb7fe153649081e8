//! `cargo xtask torture`: starts the torture machine of `testing/torture`.
//!
//! Invariant: unless `--debug` is given, the program is the release build that benchmarks measure.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;

use crate::workspace::{BUILD_LIMIT, Workspace, run as run_command};
use crate::{releases, tools};

/// Timeout of a run, with all checks.
const LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// What `cargo xtask torture` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Install the tools that are missing (also when CI is set), with libfaketime for wrong clocks
    #[arg(long)]
    install: bool,
    /// Use the system's RabbitMQ, or version 4 (needs root, micromamba or conda)
    #[arg(long, value_name = "VERSION", default_value = "system", value_parser = ["system", "4"])]
    broker: String,
    /// Use a build without optimization, which the tests have too
    #[arg(long)]
    debug: bool,
    /// Build this commit (0.11 or later), start with it, and upgrade every node before other faults
    #[arg(long, value_name = "COMMIT")]
    upgrade_from: Option<String>,
    /// Options of the torture machine, after --
    #[arg(last = true)]
    options: Vec<String>,
    /// How long faults happen
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Directory of the report
    #[arg(long, value_name = "DIR", default_value = "target/torture")]
    out: String,
}

/// Builds the program and the torture machine, and runs it.
///
/// # Errors
/// A tool is missing, a build fails, or a promise was broken.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    let mut needed = vec!["cc", "rabbitmq"];
    if tools::may_install(options.install) {
        needed.push("faketime");
    }
    if options.broker == "4" {
        needed.push("rabbitmq-4");
    }
    tools::prepare(workspace, &needed, options.install)?;
    let (program, torture) = build(workspace, options.debug)?;
    let mut command = Command::new(torture);
    if let Some(commit) = &options.upgrade_from {
        let program = if options.debug {
            releases::build_with(workspace, commit, &[], "debug/headcount")?
        } else {
            releases::build(workspace, commit)?
        };
        command.arg("--upgrade-from").arg(program);
    }
    command
        .args(["--minutes", &options.minutes.to_string()])
        .args(["--out", &options.out])
        .arg("--state")
        .arg(workspace.target.join("torture"))
        .args(&options.options)
        .env("CARGO_BIN_EXE_headcount", program)
        .env("HEADCOUNT_TORTURE_COMMAND", options.command())
        .env("HEADCOUNT_TORTURE_COMMIT", workspace.commit())
        .current_dir(&workspace.root);
    if options.broker == "4" {
        let root = workspace.target.join("tools/rabbitmq-4");
        command.env("HEADCOUNT_TEST_BROKER_ROOT", root);
    }
    run_command(&mut command, LIMIT)
}

/// Builds the program and the torture machine. Returns their paths.
fn build(workspace: &Workspace, is_debug: bool) -> Result<(PathBuf, PathBuf), String> {
    if !is_debug {
        let program = workspace.build("release", ["--package", "headcount"])?;
        let torture = workspace.build("release", ["--package", "headcount-torture"])?;
        return Ok((program, torture));
    }
    // With a test, dependencies have the features with which the tests have compiled them.
    let mut cargo = workspace.shell("cargo build --locked --workspace --bins --test cluster");
    run_command(&mut cargo, BUILD_LIMIT)?;
    let dir = workspace.target.join("debug");
    Ok((dir.join("headcount"), dir.join("headcount-torture")))
}

impl Options {
    /// The command that runs the same again.
    fn command(&self) -> String {
        let mut command = format!("cargo xtask torture --minutes {}", self.minutes);
        if self.broker != "system" {
            command += &format!(" --broker {}", self.broker);
        }
        if self.debug {
            command += " --debug";
        }
        if let Some(commit) = &self.upgrade_from {
            command += &format!(" --upgrade-from {commit}");
        }
        if !self.options.is_empty() {
            command += &format!(" -- {}", self.options.join(" "));
        }
        command
    }
}
