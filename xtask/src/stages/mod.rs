//! `cargo xtask test` and `check`: their stages and tools. `xtask/stages.sh` has the scripts.
//!
//! Invariant: `test` compiles the workspace once, `check` has the rest of CI, and `--all` has every
//! stage. All stages use the committed lock files, and the committed corpus is not changed.

mod run;

use clap::Args;

use self::Level::{All, Check, Test};
use crate::workspace::Workspace;
use crate::{changed, checklist};
use run::Chosen;

/// What `cargo xtask test` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    how: How,
    /// Only the stages that need nothing but Rust and a C compiler
    #[arg(long, conflicts_with_all = ["all", "only"])]
    quick: bool,
    /// Every stage: also those of `check`, all clusters, the torture, fuzzing and the packages
    #[arg(long, conflicts_with = "only")]
    all: bool,
    /// The stages that the changes since a commit touch, of any level [default: since the upstream
    /// branch, or else since HEAD]
    #[arg(long, value_name = "COMMIT", conflicts_with_all = ["quick", "all", "only"])]
    changed: Option<Option<String>>,
    /// Run only these stages, of any level
    #[arg(long, value_name = "STAGE,…", value_delimiter = ',',
          value_parser = STAGES.map(|(name, ..)| name))]
    only: Vec<String>,
}

/// How stages are run.
#[derive(Debug, Default, Args)]
pub struct How {
    /// Install the tools that are missing (also when CI is set)
    #[arg(long)]
    install: bool,
    /// Long versions of the tests (HEADCOUNT_TEST_LONG=1)
    #[arg(long)]
    long: bool,
    /// Test against the system's RabbitMQ, or against version 4 (needs root, micromamba or conda)
    /// [default: depends on the stage]
    #[arg(long, value_name = "VERSION", value_parser = ["system", "4"])]
    broker: Option<String>,
    /// Go on with the next stage after a failure
    #[arg(long)]
    keep_going: bool,
    #[command(flatten)]
    checklist: checklist::Options,
}

impl How {
    /// The tools of a stage. Tests control either broker with the system's Erlang.
    fn tools(&self, stage @ (.., tools): &Stage) -> Vec<&'static str> {
        let mut tools: Vec<_> = tools.split_whitespace().collect();
        match self.broker.as_deref() {
            Some("system") => tools.retain(|tool| *tool != BROKER_4),
            Some(_) if takes_any_broker(stage) => tools.push(BROKER_4),
            _ => {}
        }
        tools
    }
}

impl Options {
    fn chooses(&self, (name, level, _): &Stage) -> bool {
        match (self.only.is_empty(), self.quick) {
            (false, _) => self.only.iter().any(|only| only == name),
            (true, true) => QUICK.contains(name),
            (true, false) => self.all || self.how.long || *level == Test,
        }
    }
}

/// Which command runs a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Test,
    Check,
    All,
}

/// The stages of `--quick`. They share one build.
const QUICK: [&str; 4] = ["fmt", "tidy", "unit", "doc-tests"];

const SYSTEM_BROKER: &str = "rabbitmq";
const BROKER_4: &str = "rabbitmq-4";

/// The stage that `--broker` does not change.
const SYSTEM_BROKER_ONLY: &str = "kubernetes";

/// A stage: its name, its level, and the tools that it needs beside a C compiler.
type Stage = (&'static str, Level, &'static str);

/// Each level begins with the stages that need no tools, and so run during the installation.
const STAGES: [Stage; 39] = [
    ("build", Test, ""),
    ("tidy", Test, ""),
    ("unit", Test, ""),
    ("corpus", Test, ""),
    (
        "integration",
        Test,
        "http-clients cloudevents syslog-ng faketime",
    ),
    ("risks", Test, "rabbitmq"),
    ("fmt", Check, ""),
    ("clippy", Check, ""),
    ("doc", Check, ""),
    ("doc-tests", Check, ""),
    ("deny", Check, "cargo-deny"),
    ("deploy", Check, "hadolint promtool"),
    ("web", Check, "web"),
    ("python", Check, "ruff mypy clients"),
    ("storage", Check, "http-clients restic"),
    ("contract", Check, "rabbitmq"),
    ("clients", Check, "clients web http-clients"),
    ("browser", Check, "http-clients playwright"),
    ("simulator", Check, ""),
    // After the simulator, whose build in `.ci/run` would slow these tests down.
    (
        "cluster",
        Check,
        "rabbitmq rabbitmq-4 haproxy promtool http-clients playwright",
    ),
    ("upgrade", Check, "rabbitmq"),
    ("stress", All, ""),
    ("races", All, ""),
    ("simulator-long", All, ""),
    ("schemathesis", All, "schemathesis"),
    ("clients-hosts", All, "clients web http-clients"),
    ("clients-runtimes", All, "clients web http-clients runtimes"),
    (
        "browser-rest",
        All,
        "http-clients playwright rabbitmq rabbitmq-4 promtool",
    ),
    ("generators", All, "generators java web"),
    ("litellm", All, "litellm"),
    ("plain-import", All, ""),
    (
        "cluster-all",
        All,
        "rabbitmq rabbitmq-4 haproxy promtool http-clients",
    ),
    (
        "cluster-long",
        All,
        "rabbitmq rabbitmq-4 promtool http-clients",
    ),
    ("kubernetes", All, "rabbitmq kubernetes"),
    ("torture", All, "rabbitmq rabbitmq-4"),
    ("semver", All, "cargo-semver-checks"),
    ("instructions", All, "valgrind"),
    ("fuzz", All, "c++ cargo-fuzz"),
    ("packages", All, "actionlint http-clients"),
];

/// Runs `cargo xtask test`.
///
/// # Errors
/// A tool is missing, or a stage fails.
pub fn test(workspace: &Workspace, options: &Options) -> Result<(), String> {
    let Some(base) = &options.changed else {
        return run(workspace, &options.how, |stage| options.chooses(stage));
    };
    let paths = workspace.changed_paths(base.as_deref())?;
    if paths.is_empty() {
        return Err("nothing has changed; name an earlier commit, as in --changed=HEAD~1".into());
    }
    let names = changed::stages(paths.iter().map(String::as_str));
    println!("stages: {}", Vec::from_iter(names.clone()).join(","));
    run(workspace, &options.how, |stage| names.contains(stage.0))
}

/// Runs `cargo xtask check`.
///
/// # Errors
/// A tool is missing, or a stage fails.
pub fn check(workspace: &Workspace, how: &How) -> Result<(), String> {
    run(workspace, how, |(_, level, _)| *level == Check)
}

fn run(workspace: &Workspace, how: &How, chooses: impl Fn(&Stage) -> bool) -> Result<(), String> {
    run::run(workspace, how, STAGES.into_iter().filter(chooses).collect())
}

/// The stages of `--all`, for the checklist.
pub fn all(how: &How) -> Vec<impl checklist::Entry> {
    STAGES.map(|stage| Chosen { stage, how }).to_vec()
}

/// Whether `--broker` changes the broker of a stage.
fn takes_any_broker(&(name, _, tools): &Stage) -> bool {
    tools.contains(SYSTEM_BROKER) && name != SYSTEM_BROKER_ONLY
}

/// The shell function of a stage.
fn function(stage: &str) -> String {
    format!("stage_{}", stage.replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::run::run_while_installing;
    use super::*;
    use crate::checklist::Entry;

    fn options(flags: &[&str]) -> Options {
        let command = Options::augment_args(Command::new("test").no_binary_name(true));
        Options::from_arg_matches(&command.get_matches_from(flags)).expect("valid")
    }

    fn chosen(flags: &[&str]) -> Vec<Stage> {
        let options = options(flags);
        let stages = STAGES.into_iter();
        stages.filter(|stage| options.chooses(stage)).collect()
    }

    #[test]
    fn each_level_has_its_stages_and_the_quick_one_needs_no_tools() {
        assert_eq!(chosen(&["--all"]), STAGES);
        let usual = Vec::from_iter(chosen(&[]).into_iter().map(|(name, ..)| name)).join(" ");
        assert_eq!(usual, "build tidy unit corpus integration risks");
        assert_eq!(chosen(&["--only", "fuzz"]).len(), 1);
        let quick = chosen(&["--quick"]);
        assert_eq!(quick.len(), QUICK.len());
        assert!(quick.iter().all(|(.., tools)| tools.is_empty()));
    }

    #[test]
    fn a_stage_needs_rabbitmq_4_only_if_it_runs_on_it() {
        let needing = |flags: &[&str]| {
            let how = options(flags).how;
            let mut stages = chosen(flags);
            stages.retain(|stage| how.tools(stage).contains(&BROKER_4));
            assert!((stages.iter()).all(|stage| how.tools(stage).contains(&SYSTEM_BROKER)));
            Vec::from_iter(stages.iter().map(|stage| stage.0)).join(" ")
        };
        assert_eq!(needing(&[]), "");
        assert_eq!(needing(&["--broker=4"]), "risks");
        let usual = "cluster browser-rest cluster-all cluster-long torture";
        assert_eq!(needing(&["--all"]), usual);
        let all = format!("risks contract {usual}").replace("cluster ", "cluster upgrade ");
        assert_eq!(needing(&["--all", "--broker=4"]), all);
        assert_eq!(needing(&["--all", "--broker=system"]), "");
    }

    #[test]
    fn a_result_is_recorded_with_the_options_that_affect_its_stage() {
        let names = |flags: &[&str]| {
            let how = &options(flags).how;
            let subject = |stage| Chosen { stage, how }.subject().name().to_owned();
            Vec::from_iter(chosen(flags).into_iter().map(subject)).join(",")
        };
        assert_eq!(names(&["--only=unit,risks", "--resume"]), "unit,risks");
        let on_4 = names(&["--only=unit,risks,kubernetes", "--broker=4"]);
        assert_eq!(on_4, "unit,risks --broker 4,kubernetes");
        assert_eq!(names(&["--only=fuzz", "--long"]), "fuzz --long");
    }

    #[test]
    fn a_stage_is_defined_by_its_function_and_the_shared_parts_of_the_script() {
        let how = &How::default();
        for stage in STAGES {
            let definition = Chosen { stage, how }.definition();
            let functions = definition.lines().filter(|line| line.starts_with("stage_"));
            assert_eq!(functions.count(), if stage.0 == "build" { 1 } else { 2 });
            for part in [&function(stage.0), "RELEASE=", "slice() {", "sim() {"] {
                assert!(definition.contains(part), "{}: {part}", stage.0);
            }
            assert_eq!(definition.contains("hadolint"), stage.0 == "deploy");
        }
    }

    #[test]
    fn a_chosen_broker_overrides_the_default_of_a_command() {
        let workspace = Workspace::find().expect("built here");
        let script = r#". xtask/stages.sh; on "$0" sh -c 'echo "[$HEADCOUNT_TEST_BROKER_ROOT]"'"#;
        for (default, chosen, end) in [
            ("system", "", "[]\n"),
            ("4", "", "/rabbitmq-4]\n"),
            ("system", "4", "/rabbitmq-4]\n"),
            ("4", "system", "[]\n"),
        ] {
            let mut shell = workspace.shell(script);
            let ran = headcount_testkit::process::run(shell.arg(default).env("BROKER", chosen), "");
            assert!(ran.stdout.ends_with(end), "{default}, {chosen}: {ran:?}");
        }
    }

    #[test]
    fn the_build_overlaps_the_installation_and_a_stage_with_tools_does_not() {
        let (built, has_built) = std::sync::mpsc::channel();
        let install = move || {
            let limit = headcount_testkit::wait::TEST_TIMEOUT;
            has_built.recv_timeout(limit).expect("the build runs");
            Err("no network".to_owned())
        };
        let mut ran = Vec::new();
        let outcome = run_while_installing(&chosen(&["--only", "build,risks"]), install, |stage| {
            ran.push(stage.0);
            built.send(()).map_err(|why| why.to_string())
        });
        assert_eq!(outcome, Err("no network".to_owned()));
        assert_eq!(ran, ["build"]);
    }

    #[test]
    fn stages_and_their_scripts_are_the_same() {
        let lines = include_str!("../../stages.sh").lines();
        let defined = lines.filter_map(|line| Some(line.split_once("() {")?.0));
        let mut defined = Vec::from_iter(defined.filter(|function| function.starts_with("stage_")));
        let mut listed = STAGES.map(|(name, ..)| function(name));
        defined.sort_unstable();
        listed.sort_unstable();
        assert_eq!(defined, listed);
    }

    #[test]
    fn the_jobs_on_github_have_each_stage_once_and_the_long_ones_weekly() {
        let workflow = include_str!("../../../.github/workflows/ci.yml");
        let matrices = Vec::from_iter(workflow.split("  stages:\n").skip(1));
        assert_eq!(matrices.len(), 2);
        for (matrix, is_weekly) in matrices.into_iter().zip([false, true]) {
            let jobs = matrix
                .lines()
                .map_while(|line| line.trim().strip_prefix("- "));
            let mut listed = Vec::from_iter(jobs.flat_map(|job| job.split(',')));
            let stages = STAGES
                .iter()
                .filter(|(_, level, _)| (*level == All) == is_weekly);
            let mut stages = Vec::from_iter(stages.map(|(name, ..)| *name));
            listed.sort_unstable();
            stages.sort_unstable();
            assert_eq!(listed, stages);
        }
    }

    #[test]
    fn the_image_has_the_toolchain_of_the_workspace() {
        let toolchain = include_str!("../../../rust-toolchain.toml");
        let dockerfile = include_str!("../../../Dockerfile");
        let (_, rest) = toolchain.split_once("channel = \"").expect("a channel");
        let (channel, _) = rest.split_once('"').expect("a string");
        assert!(dockerfile.contains(&format!("/rust:{channel}-slim-")));
    }
}
