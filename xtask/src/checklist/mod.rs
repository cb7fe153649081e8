//! The results of stages and mutants: recorded by every run, and used by `--resume` and
//! `--minutes`. `cargo xtask checklist` writes their report.
//!
//! Invariant: a pass stands for a new run only on code that was the same from its start to its
//! end. Nothing is written outside the build directory.

mod code;
mod history;
mod page;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use clap::Args;
use headcount_testkit::skipped;

use crate::workspace::Workspace;
use code::Code;
use history::{Hashes, History, Resume};
pub use history::{Outcome, Run, Subject};

/// The runs of this checkout, in the build directory.
const HISTORY: &str = "xtask/checklist.ndjson";

/// The name of the report.
const PAGE: &str = "checklist.md";

/// The options that spread a long run over several commands.
#[derive(Debug, Default, Args)]
#[group(skip)]
pub struct Options {
    /// Skip what has passed on this code; a change to the docs alone keeps the results
    #[arg(long, value_name = "WHAT", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "same")]
    resume: Option<Resume>,
    /// Start nothing that would end later than this, judging by its last duration
    #[arg(long, value_name = "N")]
    minutes: Option<u32>,
}

/// A stage or a mutant.
pub trait Entry {
    fn subject(&self) -> Subject;

    /// Whether a change to this file touches the entry.
    fn depends_on(&self, path: &str) -> bool;

    /// The entry's own part of a file that defines many entries.
    fn definition(&self) -> String {
        String::new()
    }

    /// The duration that `--minutes` assumes if none is recorded.
    fn timeout(&self) -> Duration;
}

/// The history, as one command uses and extends it.
pub struct Checklist<'a> {
    workspace: &'a Workspace,
    history: History,
    resume: Option<Resume>,
    deadline: Option<Instant>,
}

/// The state of the checkout before a run.
pub struct Start {
    code: Option<Code>,
    commit: String,
}

impl<'a> Checklist<'a> {
    /// Reads the history, and starts the clock of `--minutes`.
    ///
    /// # Errors
    /// The history is unreadable, or `--resume` lacks git.
    pub fn open(workspace: &'a Workspace, options: &Options) -> Result<Self, String> {
        if options.resume.is_some() && Code::read(workspace).is_none() {
            return Err(
                "--resume needs a git checkout, to see whether the code has changed".into(),
            );
        }
        let budget = options.minutes.map(|it| Duration::from_mins(it.into()));
        Ok(Self {
            workspace,
            history: read_history(workspace)?,
            resume: options.resume,
            deadline: budget.map(|budget| Instant::now() + budget),
        })
    }

    /// Removes the entries that `--resume` skips. Returns their earlier runs.
    pub fn remove_passed<E: Entry>(&self, entries: &mut Vec<E>) -> Vec<Run> {
        let mut runs = Vec::new();
        if let Some(resume) = self.resume
            && let Some(code) = Code::read(self.workspace)
        {
            entries.retain(|entry| {
                let subject = entry.subject();
                let hashes = hashes(&code, entry);
                let run = (self.history).passed(&subject, &hashes, resume, skipped::is_ci());
                runs.extend(run.cloned());
                run.is_none()
            });
        }
        runs
    }

    /// The time that an entry is expected to take.
    pub fn duration(&self, entry: &impl Entry) -> Duration {
        let finished = self.history.finished(&entry.subject());
        finished.map_or(entry.timeout(), |run| Duration::from_secs(run.seconds))
    }

    /// Whether work of this duration would end within `--minutes`.
    pub fn has_time_for(&self, duration: Duration) -> bool {
        (self.deadline).is_none_or(|deadline| Instant::now() + duration <= deadline)
    }

    /// How to go on with entries that did not fit.
    pub fn advice(&self, postponed: &[impl Entry]) -> String {
        let longest = postponed.iter().map(|entry| self.duration(entry)).max();
        let minutes = longest.unwrap_or_default().as_secs() / 60 + 1;
        format!("continue with --resume; the longest needs --minutes {minutes} or more")
    }

    /// Notes the code, for [`Self::record`].
    pub fn start(&self) -> Start {
        let code = Code::read(self.workspace);
        let commit = code.as_ref().map(|_| self.workspace.commit());
        Start {
            code,
            commit: commit.unwrap_or_default(),
        }
    }

    /// Appends a run to the history. Commands that run side by side may share the file.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn record(
        &self,
        start: &Start,
        entry: &impl Entry,
        duration: Duration,
        outcome: Outcome,
        details: Vec<String>,
    ) -> Result<(), String> {
        let of = |code: Option<&Code>| code.map(|code| hashes(code, entry)).unwrap_or_default();
        let before = of(start.code.as_ref());
        let after = Code::read(self.workspace);
        let hashes = match outcome {
            // A failure must cancel an earlier pass, whatever was edited meanwhile.
            Outcome::Failed => before.clone(),
            _ => before.clone().unchanged_until(&of(after.as_ref())),
        };
        if hashes != before {
            eprintln!("xtask: the code changed during this run, so --resume will repeat it");
        }
        let ended = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let run = Run {
            ended_ms: ended.as_millis().try_into().unwrap_or(u64::MAX),
            subject: entry.subject(),
            outcome,
            details,
            seconds: duration.as_secs() + 1,
            cores: thread::available_parallelism().map_or(1, usize::from),
            commit: start.commit.clone(),
            hashes,
        };
        let path = self.workspace.target.join(HISTORY);
        append(&path, &run).map_err(|why| format!("can't write {}: {why}", path.display()))
    }
}

fn hashes(code: &Code, entry: &impl Entry) -> Hashes {
    Hashes {
        code: code.hash.clone(),
        inputs: code.hash_of(&entry.definition(), |path| entry.depends_on(path)),
    }
}

fn append(path: &Path, run: &Run) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    // The leading line feed separates the run from a line that a crash has cut off.
    let line = format!("\n{}", serde_json::to_string(run)?);
    let mut file = File::options().create(true).append(true).open(path)?;
    file.write_all(line.as_bytes())
}

fn read_history(workspace: &Workspace) -> Result<History, String> {
    let path = workspace.target.join(HISTORY);
    match fs::read(&path) {
        Ok(bytes) => Ok(History::parse(&String::from_utf8_lossy(&bytes))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(History::default()),
        Err(why) => Err(format!("can't read {}: {why}", path.display())),
    }
}

/// Runs `cargo xtask checklist`: writes the report of the recorded runs.
///
/// # Errors
/// The report can't be written, or an entry has not passed since its last change.
pub fn report(
    workspace: &Workspace,
    stages: &[impl Entry],
    mutants: &[impl Entry],
) -> Result<(), String> {
    let code = Code::read(workspace).ok_or("the checklist needs a git checkout")?;
    let history = read_history(workspace)?;
    let stages = stages.iter().map(|it| (it.subject(), hashes(&code, it)));
    let mutants = mutants.iter().map(|it| (it.subject(), hashes(&code, it)));
    let row = |(subject, hashes)| page::Row::new(&history, subject, &hashes);
    let rows = Vec::from_iter(stages.chain(mutants).map(row));
    workspace.write_report(PAGE, &page::markdown(&rows))?;
    match rows.iter().filter(|row| row.is_open()).count() {
        0 => Ok(()),
        open => Err(format!(
            "{open} entries of {PAGE} are open; run `cargo xtask test --all` and `cargo xtask \
             mutants`, each with --resume=untouched"
        )),
    }
}
