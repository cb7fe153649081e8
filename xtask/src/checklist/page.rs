//! The page of the release checklist.
//!
//! Invariant: it is pure, and has a row for each stage and mutant. A row shows a pass only if no
//! code that touches its subject has changed since that run.

use std::collections::BTreeSet;

use super::history::{Hashes, History, Outcome, Resume, Run, Subject};

/// A stage or a mutant, with its runs.
pub struct Row<'a> {
    subject: Subject,
    /// The runs since the last change that touches the subject, oldest first.
    current: Vec<&'a Run>,
    /// Without a current run that finished: the latest one that did, which has the duration.
    outdated: Option<&'a Run>,
}

impl<'a> Row<'a> {
    pub fn new(history: &'a History, subject: Subject, hashes: &Hashes) -> Self {
        let current = history.on(&subject, hashes, Resume::Untouched);
        let finished = history.finished(&subject);
        let outdated = finished.filter(|run| !current.contains(run));
        Self {
            subject,
            current,
            outdated,
        }
    }

    /// Whether a release still waits for this subject.
    pub fn is_open(&self) -> bool {
        (self.current.last()).is_none_or(|run| run.outcome == Outcome::Failed)
    }

    fn markdown(&self) -> String {
        let name = match &self.subject {
            Subject::Stage(name) => format!("`{name}`"),
            Subject::Mutant(name) => format!("[{name}](../../testing/mutants/{name}.patch)"),
        };
        let Some((run, earlier)) = self.current.split_last() else {
            return match self.outdated {
                Some(Run { commit, .. }) => {
                    format!("| {name} | **changed since its last run** | | {commit} |\n")
                }
                None => format!("| {name} | **not run** | | |\n"),
            };
        };
        let word = match (&self.subject, run.outcome) {
            (Subject::Stage(_), Outcome::Failed) => "**failed**",
            (Subject::Stage(_), Outcome::Partial) => "**could not run in full:**",
            (Subject::Stage(_), Outcome::Passed) => "passed",
            (Subject::Mutant(_), Outcome::Failed) => "**not found**",
            (Subject::Mutant(_), _) => "found by",
        };
        let details = run.details.join("; ").replace('|', "\\|");
        let mut result = format!("{word} {details}").trim_end().to_owned();
        let failures = earlier.iter().filter(|run| run.outcome == Outcome::Failed);
        if let failures @ 1.. = failures.count() {
            result += &format!(" (earlier failures on this code: {failures})");
        }
        let time = time(run.seconds);
        let commit = &run.commit;
        format!("| {name} | {result} | {time} | {commit} |\n")
    }
}

fn time(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        _ => format!("{} min", (seconds + 30) / 60),
    }
}

/// The table of one kind of subject, below a sentence with its totals.
fn table(rows: &[&Row], noun: &str, verb: &str) -> String {
    let runs = rows.iter().filter_map(|row| row.current.last());
    let passed = Vec::from_iter(runs.filter(|run| run.outcome == Outcome::Passed));
    let time = time(passed.iter().map(|run| run.seconds).sum());
    format!(
        "{} of {} {noun}s {verb}, in {time}.\n\n\
         | {noun} | result | time | commit |\n|---|---|---|---|\n{}",
        passed.len(),
        rows.len(),
        String::from_iter(rows.iter().map(|row| row.markdown())),
    )
}

/// The whole page.
pub fn markdown(rows: &[Row]) -> String {
    let is_stage = |row: &&Row| matches!(row.subject, Subject::Stage(_));
    let (stages, mutants): (Vec<_>, Vec<_>) = rows.iter().partition(is_stage);
    let runs = rows.iter().filter_map(|row| row.current.last());
    let cores = BTreeSet::from_iter(runs.map(|run| run.cores));
    let cores = Vec::from_iter(cores.iter().map(usize::to_string)).join(" or ");
    format!(
        "# The checklist of release {version}\n\n\
         `cargo xtask checklist` writes this page from the \
         [recorded runs](../../docs/testing/README.md#long-runs).\n\
         A row names the commit that it ran on. Later commits may have changed the docs, but no \
         code that touches the row.\nA time includes the builds that the run needed, on {cores} \
         cores.\n\n\
         ## Stages\n\n{}\n## Mutants\n\n{}",
        table(&stages, "stage", "passed"),
        table(&mutants, "mutant", "were found"),
        version = env!("CARGO_PKG_VERSION"),
    )
}

#[cfg(test)]
mod tests {
    use super::super::history::tests::{hashes, history, run};
    use super::Outcome::{Failed, Partial, Passed};
    use super::*;

    #[test]
    fn each_state_of_a_subject_has_its_row() {
        let stage = |name: &str| Subject::Stage(name.into());
        let mutant = Subject::Mutant("m".into());
        let now = hashes("new", "x");
        let touched = hashes("old", "y");
        let with = |details: &str, run| Run {
            details: vec![details.into()],
            ..run
        };
        let history = history(&[
            run(&stage("kept"), 1, Passed, hashes("old", "x")),
            run(&stage("touched"), 2, Passed, touched.clone()),
            run(&stage("broken"), 3, Passed, touched),
            run(&stage("broken"), 4, Failed, now.clone()),
            run(&stage("flaky"), 5, Failed, now.clone()),
            run(&stage("flaky"), 600, Passed, now.clone()),
            with("a: no root", run(&stage("part"), 7, Partial, now.clone())),
            with("`a::b`", run(&mutant, 8, Passed, now.clone())),
        ]);
        let stages = ["kept", "touched", "broken", "flaky", "part", "new"].map(stage);
        let subjects = stages.into_iter().chain([mutant]);
        let rows = Vec::from_iter(subjects.map(|subject| Row::new(&history, subject, &now)));
        let page = markdown(&rows);
        for line in [
            "2 of 6 stages passed, in 10 min.",
            "| `kept` | passed | 1 s | c1 |",
            "| `touched` | **changed since its last run** | | c2 |",
            "| `broken` | **failed** | 4 s | c4 |",
            "| `flaky` | passed (earlier failures on this code: 1) | 10 min | c600 |",
            "| `part` | **could not run in full:** a: no root | 7 s | c7 |",
            "| `new` | **not run** | | |",
            "1 of 1 mutants were found, in 8 s.",
            "| [m](../../testing/mutants/m.patch) | found by `a::b` | 8 s | c8 |",
        ] {
            assert!(page.lines().any(|it| it == line), "{line}\n{page}");
        }
    }
}
