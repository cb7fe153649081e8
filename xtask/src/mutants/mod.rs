//! `cargo xtask mutants`: seeds the faults of `testing/mutants/` in a copy of the code, one at a
//! time, and checks that the test or the simulator that each patch names finds it.
//!
//! Invariant: a mutant counts as killed only if its killer fails with it and passes without it.

mod patch;
mod report;
mod scratch;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;

use crate::workspace::{Workspace, run as run_command};
use patch::{Killer, Mutant};
use report::{FIRST_SEED, Fate, Finder, Judged};
use scratch::Scratch;

/// The page that has the summary.
const SUMMARY: &str = "docs/testing/README.md";
/// Timeout of a build, and of a killer.
const LIMIT: Duration = Duration::from_secs(30 * 60);

/// What `cargo xtask mutants` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Run only these mutants
    names: Vec<String>,
    /// Only check that each patch still applies to the working tree
    #[arg(long)]
    only_check: bool,
}

/// Runs the mutants. A run of all renews the summary.
///
/// # Errors
/// A mutant survives or could not be decided, or a killer fails without its mutant.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    if options.only_check {
        let mut tidy = Command::new("cargo");
        tidy.args(["test", "--locked", "--test", "tidy", "each_mutant"]);
        return run_command(tidy.current_dir(&workspace.root), LIMIT);
    }
    let commit = workspace.commit();
    let mutants = patch::read(&workspace.root, &options.names)?;
    let bench = Bench::new(workspace)?;
    let mut all = Vec::new();
    for mutant in mutants {
        let judged = bench.judge(mutant)?;
        println!("{}: {}", judged.mutant.name, report::tell(&judged));
        all.push(judged);
    }
    bench.check_killers(&all)?;
    if options.names.is_empty() {
        let path = workspace.root.join(SUMMARY);
        let page =
            fs::read_to_string(&path).map_err(|why| format!("can't read {SUMMARY}: {why}"))?;
        let page = report::replace_summary(&page, &report::markdown(&all, &commit))
            .ok_or_else(|| format!("{SUMMARY} lacks the markers around the summary"))?;
        fs::write(path, page).map_err(|why| format!("can't write {SUMMARY}: {why}"))?;
    }
    let alive = all
        .iter()
        .filter(|judged| !matches!(judged.fate, Fate::Killed(_)));
    let alive: Vec<&str> = alive.map(|judged| judged.mutant.name.as_str()).collect();
    if alive.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "not found: {}; write a test that finds each, or remove those that change nothing that \
             anybody can observe",
            alive.join(", ")
        ))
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

    /// Seeds one fault and runs its killer.
    fn judge(&self, mutant: Mutant) -> Result<Judged, String> {
        let name = &mutant.name;
        self.scratch.renew()?;
        self.scratch
            .apply(&self.patches.join(format!("{name}.patch")))?;
        let (fate, seconds) = match self.build(name, &mutant.killer) {
            Err(_) => (Fate::Undecided("it does not build".to_owned()), 0.0),
            Ok(()) => {
                let begun = Instant::now();
                let fate = self.fate(name, &mutant.killer)?;
                (fate, begun.elapsed().as_secs_f64())
            }
        };
        Ok(Judged {
            mutant,
            fate,
            seconds,
        })
    }

    fn fate(&self, name: &str, killer: &Killer) -> Result<Fate, String> {
        let options = match killer {
            Killer::Test(_) => Vec::new(),
            Killer::Simulator(seeds, _) => simulation(*seeds, FIRST_SEED),
        };
        let Err(why) = self.logged(name, self.cargo(killer).args(options)) else {
            return Ok(Fate::Survived);
        };
        let log = fs::read(self.log(name)).map_err(|why| format!("can't read a log: {why}"))?;
        let found = report::finder(killer, &String::from_utf8_lossy(&log));
        Ok(found.map_or(Fate::Undecided(why), Fate::Killed))
    }

    /// Checks that everything that killed a mutant passes without one.
    fn check_killers(&self, all: &[Judged]) -> Result<(), String> {
        self.scratch.renew()?;
        let name = "without a mutant";
        let mut checked = BTreeSet::new();
        for Judged { mutant, fate, .. } in all {
            let options = match fate {
                Fate::Killed(Finder::Test(_)) => Vec::new(),
                Fate::Killed(Finder::Seed(seed)) => simulation(1, *seed),
                Fate::Survived | Fate::Undecided(_) => continue,
            };
            let killer = &mutant.killer;
            if !checked.insert((killer, options.clone())) {
                continue;
            }
            self.build(name, killer)
                .and_then(|()| self.logged(name, self.cargo(killer).args(options)))
                .map_err(|why| {
                    let (name, log) = (&mutant.name, self.log(name));
                    let log = log.display();
                    format!("the killer of {name} fails without it too: {why}; see {log}")
                })?;
        }
        Ok(())
    }

    fn build(&self, name: &str, killer: &Killer) -> Result<(), String> {
        let mut cargo = self.cargo(killer);
        match killer {
            Killer::Test(_) => cargo.arg("--no-run"),
            Killer::Simulator(..) => cargo.args(["--seeds", "0"]),
        };
        self.logged(name, &mut cargo)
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
        // Shrinking a failed case can take minutes, and only the failure counts.
        cargo.env("PROPTEST_MAX_SHRINK_ITERS", "0");
        match killer {
            Killer::Test(arguments) => cargo
                .args(["test", "--locked", "--target-dir"])
                .arg(&self.target)
                .args(arguments)
                .current_dir(&self.scratch.tree),
            // Its directory has the compiler's flags that it needs.
            Killer::Simulator(_, options) => cargo
                .args(["run", "--release", "--locked", "--target-dir"])
                .arg(self.target.join("simulator"))
                .arg("--")
                .args(options)
                .current_dir(self.scratch.tree.join("testing/simulator")),
        };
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
    let (seeds, first) = (seeds.to_string(), first.to_string());
    ["--seeds", &seeds, "--seed-base", &first, "--jobs", "2"]
        .map(str::to_owned)
        .to_vec()
}
