//! The checklist in a real git checkout.
//!
//! Invariant: each test has a checkout of its own.

use super::*;
use crate::workspace::{BUILD_LIMIT, run};

/// A stage that depends on the folder of its name.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Stage(&'static str);

impl Entry for Stage {
    fn subject(&self) -> Subject {
        Subject::Stage(self.0.to_owned())
    }

    fn depends_on(&self, path: &str) -> bool {
        path.starts_with(self.0)
    }

    fn timeout(&self) -> Duration {
        Duration::from_mins(120)
    }
}

const STAGES: [Stage; 2] = [Stage("a"), Stage("b")];

struct Checkout {
    workspace: Workspace,
    _directory: tempfile::TempDir,
}

impl Checkout {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path().into();
        let target = directory.path().join("target");
        let checkout = Self {
            workspace: Workspace { root, target },
            _directory: directory,
        };
        checkout.sh(
            "git init -q; echo target > .gitignore; mkdir -p a b docs/performance
            echo 1 | tee a/x b/x README.md >/dev/null; commit",
        );
        checkout
    }

    fn sh(&self, script: &str) {
        let script = format!(
            "export GIT_CONFIG_GLOBAL=/dev/null
            commit() {{ git add .; git -c user.name=a -c user.email=a@a.example commit -qm a; }}
            {script}"
        );
        run(&mut self.workspace.shell(&script), BUILD_LIMIT).expect("a script");
    }

    fn open(&self, resume: Option<Resume>, minutes: Option<u32>) -> Checklist<'_> {
        Checklist::open(&self.workspace, &Options { resume, minutes }).expect("a history")
    }

    /// Records a pass of three minutes, during which `script` runs.
    fn pass(&self, stage: Stage, script: &str) {
        self.record(stage, script, Outcome::Passed);
    }

    fn record(&self, stage: Stage, script: &str, outcome: Outcome) {
        let checklist = self.open(None, None);
        let start = checklist.start();
        let duration = Duration::from_mins(3);
        self.sh(script);
        let recorded = checklist.record(&start, &stage, duration, outcome, Vec::new());
        recorded.expect("recorded");
    }

    fn left(&self, resume: Option<Resume>) -> String {
        let mut stages = STAGES.to_vec();
        self.open(resume, None).remove_passed(&mut stages);
        stages.iter().map(|stage| stage.0).collect()
    }
}

#[test]
fn docs_and_commits_keep_a_result_and_every_change_of_code_drops_it() {
    let checkout = Checkout::new();
    checkout.pass(STAGES[0], "");
    assert_eq!(checkout.left(None), "ab");
    checkout.sh("touch a/notes.md docs/performance/peers.svg target/x; commit; echo 2 > README.md");
    assert_eq!(checkout.left(Some(Resume::Same)), "b");
    for change in ["echo 2 > b/x", "touch 'b/new é'", "rm b/x", "mv b/x b/y"] {
        checkout.sh(change);
        assert_eq!(checkout.left(Some(Resume::Same)), "ab", "{change}");
        assert_eq!(checkout.left(Some(Resume::Untouched)), "b", "{change}");
        checkout.sh("git clean -qf; git checkout -q b");
        assert_eq!(checkout.left(Some(Resume::Same)), "b", "{change}");
    }
    checkout.sh("echo 2 > a/x");
    assert_eq!(checkout.left(Some(Resume::Untouched)), "ab");
}

#[test]
fn a_run_during_which_the_code_changed_counts_for_no_code() {
    let checkout = Checkout::new();
    checkout.pass(STAGES[0], "echo 2 > a/x");
    assert_eq!(checkout.left(Some(Resume::Untouched)), "ab");
    checkout.sh("git checkout -q .");
    assert_eq!(checkout.left(Some(Resume::Untouched)), "ab");
}

#[test]
fn an_edit_elsewhere_during_a_run_keeps_its_pass_and_its_failure() {
    let checkout = Checkout::new();
    checkout.pass(STAGES[0], "echo 2 > b/x");
    assert_eq!(checkout.left(Some(Resume::Same)), "ab");
    assert_eq!(checkout.left(Some(Resume::Untouched)), "b");
    checkout.record(STAGES[0], "echo 2 > a/x", Outcome::Failed);
    checkout.sh("git checkout -q .");
    assert_eq!(checkout.left(Some(Resume::Untouched)), "ab");
}

#[test]
fn an_entry_fits_by_its_last_duration_or_else_by_its_timeout() {
    let checkout = Checkout::new();
    checkout.pass(STAGES[0], "");
    checkout.sh("echo 2 > a/x");
    let fitting = |minutes| {
        let checklist = checkout.open(None, minutes);
        STAGES.map(|stage| checklist.has_time_for(checklist.duration(&stage)))
    };
    assert_eq!(fitting(Some(2)), [false, false]);
    assert_eq!(fitting(Some(100)), [true, false]);
    assert_eq!(fitting(Some(200)), [true, true]);
    assert_eq!(fitting(None), [true, true]);
    let advice = checkout.open(None, Some(2)).advice(&STAGES);
    assert!(advice.ends_with("--minutes 121 or more"), "{advice}");
}

#[test]
fn the_report_is_in_the_build_directory_and_fails_while_an_entry_is_open() {
    let checkout = Checkout::new();
    let workspace = &checkout.workspace;
    let report = || report(workspace, &STAGES, &STAGES[..0]);
    checkout.pass(STAGES[0], "");
    assert!(report().is_err_and(|why| why.starts_with("1 entries")));
    checkout.pass(STAGES[1], "");
    assert_eq!(report(), Ok(()));
    let page = fs::read_to_string(workspace.target.join("reports/checklist.md")).expect("a page");
    assert!(page.contains("2 of 2 stages passed") && !page.contains(", changed"));
    assert_eq!(workspace.changed_paths(Some("HEAD")), Ok(Vec::new()));
}
