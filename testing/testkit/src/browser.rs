//! Chromium with the dashboard, used as people do by a scenario of `browser.py`.
//!
//! Invariant: a scenario that fails, or says something else than expected, fails the test.

use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};

use crate::{process, reaper};

/// The scenarios.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/browser.py");
/// Python with Playwright, below the directory of all builds.
const PYTHON: &str = "tools/playwright/bin/python";

/// A scenario that runs.
#[derive(Debug)]
pub struct Browser {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Browser {
    /// Starts a scenario. Its first argument is the URL of a node.
    pub fn start(scenario: &str, args: &[&str]) -> Self {
        let python = process::builds().join(PYTHON);
        assert!(
            python.exists(),
            "{} does not exist; cargo xtask test --install --only browser installs it",
            python.display()
        );
        let mut command = Command::new(python);
        command.arg(SCRIPT).arg(scenario).args(args);
        let mut process = reaper::spawn(command.stdout(Stdio::piped()));
        let output = process.stdout.take().expect("piped");
        Self {
            process,
            lines: BufReader::new(output).lines(),
        }
    }

    /// Waits for the next line of the scenario, `ok` at its end.
    #[track_caller]
    pub fn expect(&mut self, expected: &str) {
        let line = self.lines.next();
        let line = line.expect("the scenario failed: see above");
        assert_eq!(line.expect("text"), expected);
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        reaper::kill(&mut self.process);
    }
}
