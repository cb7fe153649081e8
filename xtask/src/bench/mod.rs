//! `cargo xtask bench`: measures every claim about speed, side by side on the machine on which it
//! runs.
//!
//! `plan.toml` has the works and the goals; `measure` does a work. `plan`, `results` and `report`
//! are pure.
//!
//! Invariant: no started process outlives the command, and the report contains only data from the
//! raw results.

mod machine;
mod measure;
mod plan;
mod processes;
mod report;
mod results;
mod turns;

use std::env;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use headcount_testkit::ports;
use serde_json::Value;

use crate::cluster::{Cluster, Size};
use crate::releases;
use crate::tools;
use crate::workspace::{Workspace, output, run as run_command, stop_signal};
use measure::{Programs, Tools, create, remove};
use plan::{Plan, Run, Scale};
use processes::check;
use results::Results;
use turns::Side;

/// Timeout of a build.
const BUILD_LIMIT: Duration = Duration::from_secs(30 * 60);

/// What `cargo build` is told to make the program of the contenders.
const CONTENDERS: [&str; 2] = ["--release", "--manifest-path=benchmarks/compare/Cargo.toml"];

/// File name of the raw results, in the directory of the report.
const RESULTS: &str = "results.json";

/// What `cargo xtask bench` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Also the runs of 100 M items
    #[arg(long)]
    full: bool,
    /// Also the run of a billion items, which takes half an hour
    #[arg(long)]
    billion: bool,
    /// Measure only these rows of the table
    #[arg(long, value_name = "ROW,…", value_delimiter = ',',
          value_parser = clap::value_parser!(u8).range(1..=22))]
    rows: Vec<u8>,
    /// Number of rounds, for works that do not have their own
    #[arg(long, default_value = "3", value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Duration of each measurement of a rate, for works that do not have their own
    #[arg(long, default_value = "5")]
    seconds: f64,
    /// Directory of the report, instead of docs/reports
    #[arg(long, value_name = "FOLDER")]
    output: Option<PathBuf>,
    /// Fail if RabbitMQ, Redis or PostgreSQL are missing, instead of installing them
    #[arg(long)]
    no_install: bool,
    /// Measure the last build
    #[arg(long)]
    no_build: bool,
    /// Also compare with the programs of an earlier commit
    #[arg(long, value_name = "COMMIT")]
    against: Option<String>,
    /// Only write the report again from its results.json
    #[arg(long)]
    render: bool,
}

/// Measures everything and writes the report.
///
/// # Errors
/// Something is missing, fails or counts wrong, or a signal stops the command. The report contains
/// what was measured before.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    let plan = Plan::read()?;
    let report = workspace.root.join("docs/reports");
    let report = options.output.as_ref().unwrap_or(&report);
    let raw = report.join(RESULTS);
    if options.render {
        return write_report(&plan, &Results::read(&raw)?, report);
    }
    if !(options.seconds > 0.0 && options.seconds <= 600.0) {
        return Err("--seconds is more than 0 and at most 600".to_owned());
    }
    let scale = match (options.billion, options.full) {
        (true, _) => Scale::Billion,
        (false, true) => Scale::Full,
        (false, false) => Scale::Usual,
    };
    let runs = plan.runs(&options.rows, scale, options.against.is_some());
    tools::prepare(workspace, &plan::needed(&runs), !options.no_install)?;
    let before = options.against.as_ref();
    let before = before.map(|commit| build_earlier(workspace, commit));
    let tools = Tools {
        before: before.transpose()?,
        present: build(workspace, options)?,
        peers: workspace.root.join("benchmarks/compare/peers"),
        usage: usage_script(workspace),
        scratch: workspace.target.join("xtask/bench"),
        seconds: options.seconds,
        stop: stop_signal()?,
        side: Side::one_of(1),
    };
    for dir in [report, &tools.scratch] {
        create(dir)?;
    }
    let args: Vec<String> = env::args().skip(1).collect();
    let mut results = Results {
        version: results::VERSION,
        machine: machine::describe(workspace),
        commit: machine::commit(workspace),
        command: format!("cargo xtask {}", args.join(" ")),
        started: machine::now(workspace),
        ..Results::default()
    };
    let started = Instant::now();
    let mut benchmark = Benchmark {
        workspace,
        options,
        tools: &tools,
        results: &mut results,
        failures: Vec::new(),
    };
    let outcome = benchmark.measure(&runs);
    let failures = benchmark.failures;
    results.seconds = started.elapsed().as_secs();
    let cleared = remove(&tools.scratch);
    results.write(&raw)?;
    write_report(&plan, &results, report)?;
    outcome.and(cleared)?;
    match failures.is_empty() {
        true => Ok(()),
        false => Err(failures.join("\n")),
    }
}

/// The Python that has the peers of usage, and the script that it runs.
fn usage_script(workspace: &Workspace) -> [PathBuf; 2] {
    let python = workspace.target.join("tools/chdb/bin/python");
    [python, workspace.root.join("benchmarks/usage/usage.py")]
}

/// State of one run of the command.
struct Benchmark<'a> {
    workspace: &'a Workspace,
    options: &'a Options,
    tools: &'a Tools,
    results: &'a mut Results,
    /// Errors of failed works; the other works continue.
    failures: Vec<String>,
}

impl Benchmark<'_> {
    /// Does all works: those that follow one another on the same cluster, or on none, in rounds.
    fn measure(&mut self, runs: &[Run<'_>]) -> Result<(), String> {
        for runs in runs.chunk_by(Run::is_beside) {
            match runs.first().and_then(|run| run.cluster) {
                Some(_) => self.with_clusters(runs)?,
                None => self.rounds(runs, |_| String::new())?,
            }
        }
        Ok(())
    }

    fn rounds(&mut self, runs: &[Run<'_>], url: impl Fn(Run<'_>) -> String) -> Result<(), String> {
        let order = plan::in_rounds(runs, self.options.rounds);
        let take_turns = |one: &(u32, Run<'_>), next: &(u32, Run<'_>)| {
            one.1.work.turns && (one.0, &one.1.work.name) == (next.0, &next.1.work.name)
        };
        for together in order.chunk_by(take_turns) {
            check(&self.tools.stop)?;
            // Writes back the data of the previous work, so that this one does not wait for it.
            let _ = output(&mut Command::new("sync"));
            let (tools, results, started) = (self.tools, &*self.results, Instant::now());
            let measured = match together {
                [(_, run)] => vec![tools.measure(*run, &url(*run), results)],
                several => turns::measure(several, |(_, run), side| {
                    tools.measure_in_turns(*run, side, results)
                }),
            };
            check(&self.tools.stop)?;
            for (run, measured) in together.iter().zip(measured) {
                self.record(*run, measured, started.elapsed());
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        (round, run): (u32, Run<'_>),
        measured: Result<Value, String>,
        took: Duration,
    ) {
        let key = run.key();
        match measured {
            Ok(result) => {
                let rate = |field| result[field].as_f64().unwrap_or(0.0);
                let rate = rate("items_per_s").max(rate("requests_per_s"));
                println!("round {round}: {key:<30} {rate:>12.0}/s in {took:.1?}");
                self.results.add(&key, round, result);
            }
            Err(why) => {
                println!("round {round}: {key:<30} failed: {why}");
                self.failures.push(format!("{key}, round {round}: {why}"));
            }
        }
    }

    fn with_clusters(&mut self, runs: &[Run<'_>]) -> Result<(), String> {
        let tools = self.tools;
        let needs = |run: &Run<'_>| (run.is_before(), run.cluster);
        let mut clusters: Vec<((bool, Option<Size>), String, Cluster)> = Vec::new();
        let mut outcome = Ok(());
        // Contenders that are compared within a round need their clusters at the same time.
        for run in runs {
            let is_new = clusters.iter().all(|(of, ..)| *of != needs(run));
            let Some(size) = run.cluster.filter(|_| is_new) else {
                continue;
            };
            let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free_port()));
            let dir = tools.scratch.join(format!("cluster-{}", clusters.len()));
            let mut cluster = Cluster::new(self.workspace, &dir, true)?;
            let program = &tools.programs(*run).headcount;
            let started = cluster.start(program, listen, size, &tools.stop);
            clusters.push((needs(run), format!("http://{listen}"), cluster));
            if let Err(why) = started {
                self.failures.push(format!("{}: {why}", run.key()));
                outcome = Err(why);
            }
        }
        let url = |run: Run<'_>| {
            let url = clusters.iter().find(|(of, ..)| *of == needs(&run));
            url.map(|(_, url, _)| url.clone()).unwrap_or_default()
        };
        let outcome = match outcome {
            Ok(()) => self.rounds(runs, url),
            Err(_) => check(&tools.stop),
        };
        let stopped = clusters.into_iter().map(|(.., cluster)| cluster.stop());
        stopped.fold(outcome, Result::and)
    }
}

/// Builds the programs of this commit, unless the last build is asked for.
fn build(workspace: &Workspace, options: &Options) -> Result<Programs, String> {
    let target = workspace.target.join("bench");
    if !options.no_build {
        workspace.build("dist", ["--bin", "headcount"])?;
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--locked"]).args(CONTENDERS);
        cargo.arg("--target-dir").arg(&target);
        run_command(cargo.current_dir(&workspace.root), BUILD_LIMIT)?;
    }
    Ok(Programs {
        headcount: workspace.target.join("dist/headcount"),
        contenders: target.join("release/headcount-bench"),
    })
}

/// Builds the programs of an earlier commit in the same way.
fn build_earlier(workspace: &Workspace, commit: &str) -> Result<Programs, String> {
    // In commits without the profile `dist`, `release` has its settings.
    let profile = "--config=profile.dist.inherits='release'";
    let dist = [profile, "--profile=dist", "--bin=headcount"];
    let build = |args: &[&str], program| releases::build_with(workspace, commit, args, program);
    let mut has_old_path = workspace.shell("git cat-file -e \"$0:bench/Cargo.toml\"");
    let contenders = match crate::workspace::output(has_old_path.arg(commit)) {
        Some(_) => ["--release", "--manifest-path=bench/Cargo.toml"],
        None => CONTENDERS,
    };
    Ok(Programs {
        headcount: build(&dist, "dist/headcount")?,
        contenders: build(&contenders, "release/headcount-bench")?,
    })
}

fn write_report(plan: &Plan, results: &Results, output: &Path) -> Result<(), String> {
    let path = output.join("RESULTS.md");
    fs::write(&path, report::markdown(plan, results))
        .map_err(|why| format!("can't write {}: {why}", path.display()))?;
    println!("the report is {}", path.display());
    Ok(())
}
