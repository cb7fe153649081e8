//! The progress of a long operation, on standard error.
//!
//! Invariant: a terminal gets a spinner, which is cleared at the end. A log gets at most one line
//! per [`NOTICE_EVERY`].

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use parking_lot::Mutex;

use crate::cli::output::print::print_error;

/// Interval between lines of progress without a terminal.
const NOTICE_EVERY: Duration = Duration::from_secs(10);

pub(super) struct Progress {
    spinner: ProgressBar,
    next_notice: Mutex<Instant>,
}

impl Progress {
    /// Shows `waiting` on a terminal. A log gets the first text that follows.
    pub(super) fn new(waiting: &'static str) -> Self {
        let spinner = if std::io::stderr().is_terminal() {
            ProgressBar::new_spinner()
        } else {
            ProgressBar::hidden()
        };
        spinner.set_message(waiting);
        let next_notice = Mutex::new(Instant::now());
        Self {
            spinner,
            next_notice,
        }
    }

    /// For an operation that is usually too quick to be worth a line in a log.
    pub(super) fn after_delay() -> Self {
        let progress = Self::new("");
        *progress.next_notice.lock() += NOTICE_EVERY;
        progress
    }

    pub(super) fn show(&self, text: String) {
        self.spinner.set_message(text);
        self.tick();
    }

    /// Shows that the operation is still running.
    pub(super) fn tick(&self) {
        self.spinner.tick();
        let (text, mut next_notice) = (self.spinner.message(), self.next_notice.lock());
        if self.spinner.is_hidden() && !text.is_empty() && Instant::now() >= *next_notice {
            *next_notice = Instant::now() + NOTICE_EVERY;
            print_error(&text);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.spinner.finish_and_clear();
    }
}
