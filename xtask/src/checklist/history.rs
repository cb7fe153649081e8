//! The recorded runs of stages and mutants, and what they mean for the next command.
//!
//! Invariant: it is pure. Only the latest run on some code counts for that code, so a failure
//! cancels an earlier pass.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// What `--resume` accepts instead of a new run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Resume {
    /// What has passed on this code
    Same,
    /// Also what has passed on earlier code, unless the changes since then touch it
    Untouched,
}

/// What was run: a stage with the options that affect it, or a mutant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    Stage(String),
    Mutant(String),
}

impl Subject {
    pub fn name(&self) -> &str {
        let (Self::Stage(name) | Self::Mutant(name)) = self;
        name
    }
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// A stage passed, or a mutant was found.
    Passed,
    /// Nothing failed, but the machine could not run a part.
    Partial,
    Failed,
}

/// The code that a subject ran on. A hash is empty if its files changed during a run that passed.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Hashes {
    /// The hash of all code.
    pub code: String,
    /// The hash of the files whose change touches the subject.
    pub inputs: String,
}

impl Hashes {
    /// The hashes that a pass can claim if it began with `self` and ended with `end`.
    pub fn unchanged_until(self, end: &Self) -> Self {
        let kept = |hash: String, end: &str| if hash == end { hash } else { String::new() };
        Self {
            code: kept(self.code, &end.code),
            inputs: kept(self.inputs, &end.inputs),
        }
    }
}

/// One run, and one line of the history. Runs are ordered by their end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Run {
    /// Milliseconds since the Unix epoch.
    pub ended_ms: u64,
    #[serde(flatten)]
    pub subject: Subject,
    pub outcome: Outcome,
    /// What could not run and why, or what became of a mutant.
    pub details: Vec<String>,
    /// The duration, with the builds that the run needed.
    pub seconds: u64,
    pub cores: usize,
    pub commit: String,
    pub hashes: Hashes,
}

/// All known runs, oldest first.
#[derive(Debug, Default)]
pub struct History(Vec<Run>);

impl History {
    /// Parses a run from each line. A line that a crash has cut off only costs a repeated run.
    pub fn parse(lines: &str) -> Self {
        let runs = lines.lines().map(serde_json::from_str::<Run>);
        let mut runs = Vec::from_iter(runs.flatten());
        runs.sort();
        runs.dedup();
        Self(runs)
    }

    /// The runs of a subject, oldest first.
    fn of(&self, subject: &Subject) -> Vec<&Run> {
        Vec::from_iter(self.0.iter().filter(|run| run.subject == *subject))
    }

    /// The runs of a subject on code that `resume` takes for the code with `hashes`, oldest first.
    pub fn on(&self, subject: &Subject, hashes: &Hashes, resume: Resume) -> Vec<&Run> {
        let is_accepted = |ran_on: &Hashes| match resume {
            Resume::Same => ran_on.code == hashes.code,
            Resume::Untouched => ran_on.inputs == hashes.inputs,
        };
        let runs = self.of(subject).into_iter();
        Vec::from_iter(runs.filter(|run| is_accepted(&run.hashes)))
    }

    /// The run that stands for a new one. With `needs_all_parts`, a partial run does not.
    pub fn passed(
        &self,
        subject: &Subject,
        hashes: &Hashes,
        resume: Resume,
        needs_all_parts: bool,
    ) -> Option<&Run> {
        let latest = self.on(subject, hashes, resume).pop();
        latest.filter(|run| match run.outcome {
            Outcome::Passed => true,
            Outcome::Partial => !needs_all_parts,
            Outcome::Failed => false,
        })
    }

    /// The latest run that has the subject's full duration, on any code. A failure ends early.
    pub fn finished(&self, subject: &Subject) -> Option<&Run> {
        let mut runs = self.of(subject).into_iter();
        runs.rfind(|run| run.outcome != Outcome::Failed)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::Outcome::{Failed, Partial, Passed};
    use super::*;

    pub fn hashes(code: &str, inputs: &str) -> Hashes {
        let code = code.to_owned();
        let inputs = inputs.to_owned();
        Hashes { code, inputs }
    }

    pub fn run(subject: &Subject, ended_ms: u64, outcome: Outcome, hashes: Hashes) -> Run {
        Run {
            ended_ms,
            subject: subject.clone(),
            outcome,
            details: Vec::new(),
            seconds: ended_ms,
            cores: 2,
            commit: format!("c{ended_ms}"),
            hashes,
        }
    }

    pub fn history(runs: &[Run]) -> History {
        let line = |run| serde_json::to_string(run).expect("JSON") + "\n";
        History::parse(&String::from_iter(runs.iter().map(line)))
    }

    fn unit() -> Subject {
        Subject::Stage("unit".into())
    }

    #[test]
    fn a_pass_counts_for_its_subject_and_its_code() {
        let history = history(&[run(&unit(), 1, Passed, hashes("a", "x"))]);
        let passed = |subject, hashes, resume| history.passed(&subject, &hashes, resume, false);
        assert!(passed(unit(), hashes("a", "x"), Resume::Same).is_some());
        assert!(passed(unit(), hashes("b", "x"), Resume::Same).is_none());
        assert!(passed(unit(), hashes("b", "x"), Resume::Untouched).is_some());
        assert!(passed(unit(), hashes("b", "y"), Resume::Untouched).is_none());
        let namesake = Subject::Mutant("unit".into());
        assert!(passed(namesake, hashes("a", "x"), Resume::Same).is_none());
    }

    #[test]
    fn a_later_failure_cancels_a_pass_and_keeps_its_duration() {
        let code = hashes("a", "x");
        let history = history(&[
            run(&unit(), 9, Failed, code.clone()),
            run(&unit(), 5, Passed, code.clone()),
        ]);
        assert_eq!(history.passed(&unit(), &code, Resume::Same, false), None);
        assert_eq!(history.finished(&unit()).map(|run| run.seconds), Some(5));
    }

    #[test]
    fn a_partial_run_does_not_count_where_every_test_must_run() {
        let code = hashes("a", "x");
        let history = history(&[run(&unit(), 1, Partial, code.clone())]);
        let passed = |all_parts| history.passed(&unit(), &code, Resume::Same, all_parts);
        assert_eq!((passed(false).is_some(), passed(true)), (true, None));
    }

    #[test]
    fn a_repeated_line_is_one_run_and_a_torn_line_is_none() {
        let line = serde_json::to_string(&run(&unit(), 1, Passed, hashes("a", "x"))).expect("JSON");
        let history = History::parse(&format!("{line}\n{}\n{line}\n", &line[..40]));
        assert_eq!(history.of(&unit()).len(), 1);
    }
}
