//! `cargo xtask mutants`: seeds the faults of `testing/mutants/` in a copy of the code, one at a
//! time, and checks that the simulator finds each.
//!
//! Invariant: a mutant counts as killed only if its killer fails with it and passes without it.

mod patch;
mod report;
mod scratch;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;

use crate::checklist::{self, Checklist, Entry, Outcome, Subject};
use crate::workspace::{Workspace, run as run_command};
use patch::{Killer, Mutant};
use report::{FIRST_SEED, Fate, Judged};
use scratch::Scratch;

/// Timeout of a build, and of a killer.
const LIMIT: Duration = Duration::from_secs(30 * 60);

/// The mutants of a round share one build of the unchanged code, and are recorded after that check.
/// An interruption loses at most one round.
const ROUND_MUTANTS_MAX: usize = 12;

/// What `cargo xtask mutants` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Run only these mutants
    names: Vec<String>,
    /// Only check that each patch still applies to the working tree
    #[arg(long)]
    only_check: bool,
    #[command(flatten)]
    checklist: checklist::Options,
}

/// Runs the mutants, and records what became of each.
///
/// # Errors
/// A mutant survives, could not be decided, or did not fit.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    if options.only_check {
        let mut tidy = Command::new("cargo");
        tidy.args(["test", "--locked", "--test", "tidy", "each_mutant"]);
        return run_command(tidy.current_dir(&workspace.root), LIMIT);
    }
    let checklist = Checklist::open(workspace, &options.checklist)?;
    let mut waiting = patch::read(&workspace.root, &options.names)?;
    for run in checklist.remove_passed(&mut waiting) {
        println!("{}: found earlier, at {}", run.subject.name(), run.commit);
    }
    let bench = Bench::new(workspace)?;
    let mut alive = Vec::new();
    while let round @ [_, ..] = &*take_round(&mut waiting, &checklist) {
        let start = checklist.start();
        for judged in bench.judge_all(round)? {
            let mutant = &judged.mutant;
            let details = report::details(&judged.fate);
            let (outcome, words) = match judged.fate {
                Fate::Killed(_) => (Outcome::Passed, "found by"),
                Fate::Survived | Fate::Undecided(_) => (Outcome::Failed, "NOT FOUND"),
            };
            println!("{}: {words} {details}", mutant.name);
            checklist.record(&start, mutant, judged.duration, outcome, vec![details])?;
            alive.extend((outcome == Outcome::Failed).then_some(judged.mutant.name));
        }
    }
    match (&*alive.join(", "), waiting.len()) {
        ("", 0) => Ok(()),
        ("", left) => Err(format!(
            "no time was left for {left} mutants; {}",
            checklist.advice(&waiting)
        )),
        (alive, _) => Err(format!(
            "not found: {alive}; extend the simulator to find each, or remove those that change \
             nothing that anybody can observe. The logs are in {}",
            bench.directory.display()
        )),
    }
}

/// All mutants by name, for the checklist.
///
/// # Errors
/// A patch is invalid.
pub fn all(workspace: &Workspace) -> Result<Vec<impl Entry + use<>>, String> {
    let mut mutants = patch::read(&workspace.root, &[])?;
    mutants.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(mutants)
}

/// Takes the next mutants that together end within `--minutes`.
fn take_round(waiting: &mut Vec<Mutant>, checklist: &Checklist) -> Vec<Mutant> {
    let mut total = Duration::ZERO;
    let fitting = waiting.extract_if(.., |mutant| {
        let duration = checklist.duration(mutant);
        let has_time = checklist.has_time_for(total + duration);
        if has_time {
            total += duration;
        }
        has_time
    });
    fitting.take(ROUND_MUTANTS_MAX).collect()
}

impl Entry for Mutant {
    fn subject(&self) -> Subject {
        Subject::Mutant(self.name.clone())
    }

    fn depends_on(&self, path: &str) -> bool {
        self.is_touched_by(path)
    }

    fn timeout(&self) -> Duration {
        LIMIT
    }
}

/// The copy of the code, and the directories of its builds and logs.
struct Bench {
    scratch: Scratch,
    /// The build directory of the copy. Cargo takes crates of the copy for those of the working
    /// tree if both are built in one directory.
    target: PathBuf,
    directory: PathBuf,
    patches: PathBuf,
}

impl Bench {
    fn new(workspace: &Workspace) -> Result<Self, String> {
        let directory = workspace.target.join("mutants");
        Ok(Self {
            scratch: Scratch::new(workspace, &directory)?,
            target: directory.join("target"),
            directory,
            patches: workspace.root.join(patch::DIRECTORY),
        })
    }

    /// Judges mutants, and then checks that whatever killed one passes without it.
    fn judge_all(&self, mutants: &[Mutant]) -> Result<Vec<Judged>, String> {
        let judged = mutants.iter().map(|mutant| self.judge(mutant.clone()));
        let mut all = judged.collect::<Result<Vec<_>, _>>()?;
        self.scratch.renew()?;
        let mut passes = BTreeMap::new();
        for judged in &mut all {
            let options = match judged.fate {
                Fate::Killed(seed) => simulation(1, seed),
                Fate::Survived | Fate::Undecided(_) => continue,
            };
            let mutant = &judged.mutant;
            let begun = Instant::now();
            let checked = passes.entry((mutant.killer.clone(), options.clone()));
            if !*checked.or_insert_with(|| self.passes_unchanged(mutant, options)) {
                judged.fate = Fate::Undecided("its killer fails without it too".to_owned());
            }
            judged.duration += begun.elapsed();
        }
        Ok(all)
    }

    /// Seeds one fault and runs its killer.
    fn judge(&self, mutant: Mutant) -> Result<Judged, String> {
        let name = &mutant.name;
        let begun = Instant::now();
        self.scratch.renew()?;
        let patch = self.patches.join(format!("{name}.patch"));
        let fate = if self.scratch.apply(&patch).is_err() {
            Fate::Undecided("its patch does not apply".to_owned())
        } else if self.build(name, &mutant.killer).is_err() {
            Fate::Undecided("it does not build".to_owned())
        } else {
            self.fate(name, &mutant.killer)?
        };
        Ok(Judged {
            mutant,
            fate,
            duration: begun.elapsed(),
        })
    }

    fn fate(&self, name: &str, killer: &Killer) -> Result<Fate, String> {
        let options = simulation(killer.seeds, FIRST_SEED);
        if self.logged(name, self.cargo(killer).args(options)).is_ok() {
            return Ok(Fate::Survived);
        }
        let log = fs::read(self.log(name)).map_err(|why| format!("can't read a log: {why}"))?;
        let found = report::failed_seed(&String::from_utf8_lossy(&log));
        Ok(found.map_or(
            Fate::Undecided("its killer fails without a verdict".into()),
            Fate::Killed,
        ))
    }

    /// Runs a mutant's killer on the unchanged code.
    fn passes_unchanged(&self, mutant: &Mutant, options: Vec<String>) -> bool {
        let name = format!("{}.unchanged", mutant.name);
        let killer = &mutant.killer;
        self.logged(&name, self.cargo(killer).args(options)).is_ok()
    }

    fn build(&self, name: &str, killer: &Killer) -> Result<(), String> {
        self.logged(name, self.cargo(killer).args(["--seeds", "0"]))
    }

    /// The command that builds and runs a killer in the copy.
    fn cargo(&self, killer: &Killer) -> Command {
        let mut cargo = Command::new("cargo");
        // The builds of two mutants differ in a few functions.
        cargo.env("CARGO_INCREMENTAL", "1");
        // With ThinLTO, rustc reuses objects that then fail to link: "undefined hidden symbol".
        cargo.envs(
            ["DEV", "RELEASE"].map(|profile| (format!("CARGO_PROFILE_{profile}_LTO"), "off")),
        );
        // Its directory has the compiler's flags that it needs.
        cargo
            .args(["run", "--release", "--locked", "--target-dir"])
            .arg(self.target.join("simulator"))
            .arg("--")
            .args(&killer.options)
            .current_dir(self.scratch.tree.join("testing/simulator"));
        cargo
    }

    fn log(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.log"))
    }

    /// Runs a command with its output in the log of this name.
    fn logged(&self, name: &str, command: &mut Command) -> Result<(), String> {
        let log = File::create(self.log(name)).and_then(|log| Ok((log.try_clone()?, log)));
        let (stdout, stderr) = log.map_err(|why| format!("can't write a log: {why}"))?;
        run_command(command.stdout(stdout).stderr(stderr), LIMIT)
    }
}

/// The options of a simulation.
fn simulation(seeds: u64, first: u64) -> Vec<String> {
    let seeds = seeds.to_string();
    let first = first.to_string();
    ["--seeds", &seeds, "--seed-base", &first, "--jobs", "2"]
        .map(str::to_owned)
        .to_vec()
}
