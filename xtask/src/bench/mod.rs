//! `cargo xtask bench`: measures every claim about speed, side by side on the machine on which it
//! runs.
//!
//! `plan.toml` has the works and the tables; `measure` does a work. `plan`, `results`,
//! `report`, `tables`, `plot` and `chart` are pure.
//!
//! Invariant: no started process outlives the command, and the figures that the manual compares
//! are of one run.

mod chart;
mod machine;
mod measure;
mod plan;
mod plot;
mod processes;
mod report;
mod resources;
mod results;
mod servers;
mod setup;
mod tables;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use clap::Args;
use headcount_testkit::broker_node;

use crate::workspace::{
    BUILD_LIMIT, PUBLISHED_RESULTS, Workspace, output, run as run_command, stop_signal,
};
use crate::{pgo, tools};
use measure::Shared;
use plan::{Plan, Run, Scale};
use processes::check;
use results::Results;
use setup::{Tools, create, remove};

/// The names of a run's files.
const RESULTS: &str = "results.json";
const MARKDOWN: &str = "RESULTS.md";

/// The published plot, and the table that it shows.
const PLOT: &str = "docs/performance/peers.svg";
const PLOTTED: &str = "plot";

/// The published chart of figures by size.
const CHART: &str = "docs/performance/billing.svg";

/// The tables that a run prints if it does not publish.
const PRINTED: [&str; 2] = ["speed", "size"];

/// The fields of a result that can have its main rate, which a run prints as its progress.
const RATES: [&str; 5] = [
    "/items_per_s",
    "/requests_per_s",
    "/largest/spends_per_s",
    "/settled/spends_per_s",
    "/backfill/items_per_s",
];

/// What `cargo xtask bench` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// All figures of the manual and the README; rewrites them
    #[arg(long)]
    full: bool,
    /// Also what no page shows, such as the engine with a billion items
    #[arg(long)]
    extra: bool,
    /// Measure only these rows, which xtask/src/bench/plan.toml defines
    #[arg(long, value_name = "ROW,…", value_delimiter = ',')]
    rows: Vec<u8>,
    /// Replace the published figures of these rows
    #[arg(long, requires = "rows", conflicts_with = "output")]
    publish: bool,
    /// Number of rounds, instead of that of each work
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,
    /// Duration of each measurement of a rate
    #[arg(long, default_value = "3")]
    seconds: f64,
    /// Directory of the report; the manual then stays as it is
    #[arg(long, value_name = "FOLDER")]
    output: Option<PathBuf>,
    /// Fail if another system is missing, instead of installing it
    #[arg(long)]
    no_install: bool,
    /// Measure the last build
    #[arg(long)]
    no_build: bool,
    /// Measure this headcount instead of the checkout's; the report still names the checkout
    #[arg(long, value_name = "FILE", requires_all = ["output", "no_build"],
          conflicts_with = "publish")]
    program: Option<PathBuf>,
    /// Continue the last run, which was interrupted or failed, with the same commit and options
    #[arg(long)]
    resume: bool,
    /// Only write the report and the manual's figures again from results.json
    #[arg(long)]
    render: bool,
}

/// Measures and writes the report.
///
/// # Errors
/// Something is missing, fails or counts wrong, or a signal stops the command. The report contains
/// what was measured before.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    let plan = Plan::read()?;
    if options.render {
        return render(workspace, &plan, options.output.as_deref());
    }
    if !(options.seconds > 0.0 && options.seconds <= 600.0) {
        return Err("--seconds is more than 0 and at most 600".to_owned());
    }
    let scale = match (options.extra, options.full) {
        (true, _) => Scale::Extra,
        (false, true) => Scale::Full,
        (false, false) => Scale::Headline,
    };
    let runs = plan.runs(&options.rows, scale)?;
    let report = options.output.clone();
    let report = report.unwrap_or_else(|| workspace.target.join("bench/report"));
    let path = report.join(RESULTS);
    let earlier = options.resume.then(|| resumed(workspace, &path));
    let earlier = earlier.transpose()?;
    tools::prepare(workspace, &plan::needed(&runs), !options.no_install)?;
    broker_node::use_installation(workspace.target.join("tools/rabbitmq-4"));
    let tools = build(workspace, options, &runs)?;
    for dir in [&report, &tools.scratch] {
        create(dir)?;
    }
    let results = earlier.unwrap_or_else(|| Results {
        version: results::VERSION,
        machine: machine::describe(workspace),
        commit: workspace.commit(),
        command: command_line(),
        started: machine::now(workspace),
        ..Results::default()
    });
    let mut benchmark = Benchmark {
        tools: &tools,
        rounds: options.rounds,
        path: &path,
        earlier_seconds: results.seconds,
        started: Instant::now(),
        results,
        failures: Vec::new(),
    };
    let outcome = benchmark.measure(&runs);
    let cleared = remove(&tools.scratch);
    benchmark.save()?;
    let results = benchmark.results;
    let failures = benchmark.failures;
    write_report(&plan, &results, &report)?;
    outcome.and(cleared)?;
    if !failures.is_empty() {
        return Err(failures.join("\n"));
    }
    show(workspace, &plan, options, results)
}

/// Publishes the results of a whole run or of some rows, or else prints the main tables.
fn show(
    workspace: &Workspace,
    plan: &Plan,
    options: &Options,
    mut results: Results,
) -> Result<(), String> {
    let path = workspace.root.join(PUBLISHED_RESULTS);
    if options.publish {
        results = Results::read(&path)?.updated(results);
    } else if !options.rows.is_empty() {
        return Ok(());
    }
    if options.publish || (options.full || options.extra) && options.output.is_none() {
        results.write(&path)?;
        return publish(workspace, plan, &results);
    }
    PRINTED.iter().try_for_each(|name| {
        println!("\n{}", tables::markdown(plan.table(name)?, &results));
        Ok(())
    })
}

fn command_line() -> String {
    let args: Vec<String> = env::args().skip(1).collect();
    format!("cargo xtask {}", args.join(" "))
}

/// The results in `path`, if this command can add to them.
fn resumed(workspace: &Workspace, path: &Path) -> Result<Results, String> {
    fn measuring(command: &str) -> impl Iterator<Item = &str> {
        let others = ["--resume", "--no-build", "--no-install"];
        command
            .split(' ')
            .filter(move |word| !others.contains(word))
    }
    let results = Results::read(path).map_err(|why| format!("{why}; omit --resume"))?;
    let commit = workspace.commit();
    let command = command_line();
    if results.commit != commit || !measuring(&results.command).eq(measuring(&command)) {
        return Err(format!(
            "the last run was `{}` of commit `{}`; repeat that with --resume, or omit --resume",
            results.command, results.commit
        ));
    }
    Ok(results)
}

/// Writes the report in `output` again, or else the published one with the manual's figures.
fn render(workspace: &Workspace, plan: &Plan, output: Option<&Path>) -> Result<(), String> {
    match output {
        Some(dir) => write_report(plan, &Results::read(&dir.join(RESULTS))?, dir),
        None => {
            let results = Results::read(&workspace.root.join(PUBLISHED_RESULTS))?;
            publish(workspace, plan, &results)
        }
    }
}

/// State of one run of the command.
struct Benchmark<'a> {
    tools: &'a Tools,
    /// The number of rounds of all works, if it was given.
    rounds: Option<u32>,
    /// Where the results are saved after each measurement.
    path: &'a Path,
    /// The duration of the run before it was resumed.
    earlier_seconds: u64,
    started: Instant,
    results: Results,
    /// Errors of failed works; the other works continue.
    failures: Vec<String>,
}

impl Benchmark<'_> {
    /// Does all works: those that follow one another on the same cluster, or on none, in rounds.
    fn measure(&mut self, runs: &[Run<'_>]) -> Result<(), String> {
        for runs in runs.chunk_by(|one, next| one.shared_cluster() == next.shared_cluster()) {
            let order = plan::remaining(&plan::in_rounds(runs, self.rounds), &self.results);
            let Some(size) = order.first().and_then(|(_, run)| run.shared_cluster()) else {
                self.rounds(&order, None)?;
                continue;
            };
            let dir = self.tools.scratch.join("cluster");
            let (cluster, url) = self.tools.cluster(size, &dir)?;
            let shared = Shared::new(&cluster, url, &dir);
            self.rounds(&order, Some(&shared)).and(cluster.stop())?;
        }
        Ok(())
    }

    fn save(&mut self) -> Result<(), String> {
        self.results.seconds = self.earlier_seconds + self.started.elapsed().as_secs();
        self.results.write(self.path)
    }

    fn rounds(&mut self, order: &[(u32, Run<'_>)], shared: Option<&Shared>) -> Result<(), String> {
        for &(round, run) in order {
            // Writes back the data of the previous work, so that this one does not wait for it.
            let _ = output(&mut Command::new("sync"));
            let key = run.key();
            let started = Instant::now();
            let measured = self.tools.measure(run, shared, &self.results);
            check(&self.tools.stop)?;
            match measured {
                Ok(result) => {
                    let rate = |field: &&str| result.pointer(field)?.as_f64();
                    let rate = RATES.iter().filter_map(rate).fold(0.0, f64::max);
                    let took = started.elapsed();
                    println!("round {round}: {key:<30} {rate:>12.0}/s in {took:.1?}");
                    self.results.add(&key, round, result);
                    self.save()?;
                }
                Err(why) => {
                    println!("round {round}: {key:<30} failed: {why}");
                    self.failures.push(format!("{key}, round {round}: {why}"));
                }
            }
        }
        Ok(())
    }
}

/// Builds the programs, unless the last build is asked for.
fn build(workspace: &Workspace, options: &Options, runs: &[Run<'_>]) -> Result<Tools, String> {
    let target = workspace.target.join("bench");
    let has_package = runs.iter().any(|run| run.contender == "package");
    if !options.no_build {
        // The default members would add the features of tests, such as Tokio's `test-util`.
        workspace.build("release", ["--package", "headcount"])?;
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--locked", "--release"]);
        cargo.arg("--manifest-path=benchmarks/compare/Cargo.toml");
        cargo.arg("--target-dir").arg(&target);
        run_command(cargo.current_dir(&workspace.root), BUILD_LIMIT)?;
        if has_package {
            pgo::build(workspace, !options.no_install)?;
        }
    }
    if has_package && !pgo::program(workspace).exists() {
        return Err("the packages' program is not built; omit --no-build".to_owned());
    }
    let headcount = match &options.program {
        // The servers run in other directories, so the path must be absolute.
        Some(program) => fs::canonicalize(program)
            .map_err(|why| format!("can't find {}: {why}", program.display()))?,
        None => workspace.target.join("release/headcount"),
    };
    Ok(Tools {
        workspace: workspace.clone(),
        headcount,
        package: pgo::program(workspace),
        contenders: target.join("release/headcount-bench"),
        installed: workspace.target.join("tools/peers/bin"),
        scratch: workspace.target.join("xtask/bench"),
        seconds: options.seconds,
        stop: stop_signal()?,
    })
}

fn write_report(plan: &Plan, results: &Results, dir: &Path) -> Result<(), String> {
    write(&dir.join(MARKDOWN), &report::markdown(plan, results))
}

/// The files of the checkout that show `results`, with the content that they must have.
fn published(
    root: &Path,
    plan: &Plan,
    results: &Results,
) -> Result<Vec<(PathBuf, String)>, String> {
    let mut files = vec![
        (root.join(PLOT), plot::svg(plan.table(PLOTTED)?, results)?),
        (root.join(CHART), chart::svg(&plan.chart, results)?),
    ];
    for name in tables::PAGES {
        let path = root.join(name);
        let page = fs::read_to_string(&path).map_err(|why| why.to_string());
        let page = page.and_then(|page| tables::fill(&page, plan, results));
        files.push((path, page.map_err(|why| format!("{name}: {why}"))?));
    }
    Ok(files)
}

fn publish(workspace: &Workspace, plan: &Plan, results: &Results) -> Result<(), String> {
    let files = published(&workspace.root, plan, results)?;
    workspace.write_report(MARKDOWN, &report::markdown(plan, results))?;
    files.iter().try_for_each(|(path, text)| write(path, text))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|why| format!("can't write {}: {why}", path.display()))?;
    println!("wrote {}", path.display());
    Ok(())
}
