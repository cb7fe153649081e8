//! Runs the chosen stages, records their results, and prints a summary.
//!
//! Invariant: a command succeeds only if each chosen stage has passed, now or in a run that
//! `--resume` accepts.

use std::fmt::Write as _;
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use headcount_testkit::{ports, skipped};

use super::{How, Stage, function, takes_any_broker};
use crate::checklist::{Checklist, Entry, Outcome, Run, Subject};
use crate::tools::{self, Missing};
use crate::workspace::{Workspace, run as run_command};
use crate::{changed, releases};

/// Timeout of a stage. The slowest is `cluster-all`, on two cores.
const LIMIT: Duration = Duration::from_secs(2 * 60 * 60);

/// The timeout with `--long`.
const LONG_LIMIT: Duration = Duration::from_secs(8 * 60 * 60);

/// The stage whose tests the slice of `cluster` would only repeat.
const UNSLICED: &str = "cluster-all";

/// A stage, and the options that it runs with.
#[derive(Debug, Clone, Copy)]
pub struct Chosen<'a> {
    pub stage: Stage,
    pub how: &'a How,
}

impl Entry for Chosen<'_> {
    /// A pass on one broker, or of the short tests, says nothing about the others.
    fn subject(&self) -> Subject {
        let name = self.stage.0;
        let broker = (self.how.broker.as_ref()).filter(|_| takes_any_broker(&self.stage));
        let broker = broker.map(|version| format!(" --broker {version}"));
        let long = if self.how.long { " --long" } else { "" };
        Subject::Stage(format!("{name}{}{long}", broker.unwrap_or_default()))
    }

    fn depends_on(&self, path: &str) -> bool {
        changed::stages_of(path).any(|name| name == self.stage.0)
    }

    /// The script without the functions of the other stages. Many stages call that of `build`.
    fn definition(&self) -> String {
        let own = [self.stage.0, "build"].map(function);
        let mut definition = String::new();
        let mut is_in_other_stage = false;
        for line in include_str!("../../stages.sh").lines() {
            if let Some((name, _)) = line.split_once("() {") {
                is_in_other_stage |= name.starts_with("stage_") && !own.iter().any(|it| it == name);
            }
            if is_in_other_stage {
                let is_last = line == "}" || (line.starts_with("stage_") && line.ends_with('}'));
                is_in_other_stage = !is_last;
            } else if !line.is_empty() && !line.starts_with('#') {
                definition.extend([line, "\n"]);
            }
        }
        definition
    }

    fn timeout(&self) -> Duration {
        if self.how.long { LONG_LIMIT } else { LIMIT }
    }
}

/// What became of the stages of one command.
#[derive(Default)]
struct Summary<'a> {
    table: String,
    /// The tests and checks that could not run, each with its reason.
    skips: Vec<String>,
    failed: Vec<&'static str>,
    postponed: Vec<Chosen<'a>>,
}

impl<'a> Summary<'a> {
    fn add_line(&mut self, name: &str, duration: Duration, result: &str) {
        let seconds = duration.as_secs_f64();
        // Writing to a `String` can't fail.
        let _ = writeln!(self.table, "{name:<16} {seconds:>9.1} s  {result}");
    }

    fn add_earlier(&mut self, run: Run) {
        let result = format!("passed earlier, at {}", run.commit);
        self.add_line(
            run.subject.name(),
            Duration::from_secs(run.seconds),
            &result,
        );
        self.skips.extend(run.details);
    }

    /// Postpones a stage that would not end within `--minutes`. Returns whether it may start.
    fn admit(&mut self, checklist: &Checklist, chosen: &Chosen<'a>) -> bool {
        let duration = checklist.duration(chosen);
        let has_time = checklist.has_time_for(duration);
        if !has_time {
            self.add_line(chosen.stage.0, duration, "would not fit, so not started");
            self.postponed.push(*chosen);
        }
        has_time
    }

    fn print(&self) {
        println!("\n{}", self.table);
        if !self.skips.is_empty() {
            let count = self.skips.len();
            let list = self.skips.join("\n  ");
            println!("{count} SKIPPED, which fails in CI:\n  {list}");
        }
    }

    fn verdict(&self, checklist: &Checklist) -> Result<(), String> {
        let postponed = Vec::from_iter(self.postponed.iter().map(|chosen| chosen.stage.0));
        match (&*self.failed.join(","), &*postponed.join(",")) {
            ("", "") => Ok(()),
            ("", postponed) => Err(format!(
                "no time was left for {postponed}; {}",
                checklist.advice(&self.postponed)
            )),
            (failed, _) => Err(format!("stage {failed} failed; the details are above")),
        }
    }
}

/// Runs `stages` until one fails, and prints how long each took, and what was skipped.
pub fn run(workspace: &Workspace, how: &How, stages: Vec<Stage>) -> Result<(), String> {
    let has_slice = stages.iter().all(|stage| stage.0 != UNSLICED);
    let checklist = Checklist::open(workspace, &how.checklist)?;
    let mut chosen = Vec::from_iter(stages.into_iter().map(|stage| Chosen { stage, how }));
    let mut summary = Summary::default();
    for run in checklist.remove_passed(&mut chosen) {
        summary.add_earlier(run);
    }
    // Also before the installation, so that a stage that cannot fit costs no tools.
    chosen.retain(|chosen| summary.admit(&checklist, chosen));
    let stages = Vec::from_iter(chosen.iter().map(|chosen| chosen.stage));
    let needed = Vec::from_iter(stages.iter().flat_map(|stage| how.tools(stage)));
    tools::prepare(workspace, &["cc"], how.install)?;
    let missing = Missing::find(workspace, &needed, how.install)?;
    let run_one = |&stage: &Stage| {
        let chosen = Chosen { stage, how };
        if !summary.admit(&checklist, &chosen) {
            return Ok(());
        }
        let start = checklist.start();
        let begun = Instant::now();
        let (outcome, skips) = run_stage(workspace, chosen, has_slice);
        checklist.record(&start, &chosen, begun.elapsed(), outcome, skips.clone())?;
        summary.skips.extend(skips);
        if outcome != Outcome::Failed {
            summary.add_line(stage.0, begun.elapsed(), "passed");
            return Ok(());
        }
        summary.add_line(stage.0, begun.elapsed(), "FAILED");
        summary.failed.push(stage.0);
        if how.keep_going {
            return Ok(());
        }
        summary.verdict(&checklist)
    };
    let ended = run_while_installing(&stages, || missing.install(workspace), run_one);
    summary.print();
    ended.and_then(|()| summary.verdict(&checklist))
}

/// Runs `stages` in order. The first stage that needs a tool waits for `install`. A failure waits
/// too, because an interrupted package manager needs a repair.
pub fn run_while_installing(
    stages: &[Stage],
    install: impl FnOnce() -> Result<(), String> + Send,
    mut run: impl FnMut(&Stage) -> Result<(), String>,
) -> Result<(), String> {
    let without_tools = stages.iter().take_while(|(.., tools)| tools.is_empty());
    let (early, late) = stages.split_at(without_tools.count());
    thread::scope(|scope| {
        let installation = scope.spawn(install);
        early.iter().try_for_each(&mut run)?;
        installation
            .join()
            .map_err(|_| "the installation panicked")?
    })?;
    late.iter().try_for_each(run)
}

/// Returns the outcome, and the tests and checks that could not run.
fn run_stage(workspace: &Workspace, chosen: Chosen, has_slice: bool) -> (Outcome, Vec<String>) {
    let name = chosen.stage.0;
    let how = chosen.how;
    println!("\n=== {name} ===");
    let list = workspace.target.join(format!("skipped-{}", process::id()));
    // Tests around a broker often wait for elections, timeouts and restarts.
    let threads = 1 + thread::available_parallelism().map_or(1, usize::from);
    let script = format!(". xtask/stages.sh; set -x; {}", function(name));
    let may_install = tools::may_install(how.install);
    let mut shell = workspace.shell(&script);
    shell
        .env("PORT", ports::free_port().to_string())
        .env(skipped::LIST_VARIABLE, &list)
        .env("THREADS", threads.to_string())
        .env("BROKER", how.broker.as_deref().unwrap_or_default())
        .env("INSTALL", if may_install { "1" } else { "" })
        .env("SLICE", if has_slice { "1" } else { "" });
    if how.long {
        shell.env("HEADCOUNT_TEST_LONG", "1");
    }
    let release = (name == "upgrade").then(|| releases::build_oldest_rolling(workspace));
    let ended = release.transpose().and_then(|release| {
        shell.envs(release.map(|program| (releases::VARIABLE, program)));
        run_command(&mut shell, chosen.timeout())
    });
    let skips = fs::read_to_string(&list).unwrap_or_default();
    let _ = fs::remove_file(list);
    let outcome = match ended {
        Ok(()) if skips.is_empty() => Outcome::Passed,
        Ok(()) => Outcome::Partial,
        Err(why) => {
            eprintln!("xtask: {name}: {why}");
            Outcome::Failed
        }
    };
    (outcome, skips.lines().map(str::to_owned).collect())
}
