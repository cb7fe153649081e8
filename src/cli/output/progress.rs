//! The progress of a long operation, on standard error.
//!
//! Invariant: a terminal gets a spinner, which is cleared at the end. A log gets at most one line
//! per [`NOTICE_EVERY`].

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use parking_lot::Mutex;

use super::print::{print_error, print_json_error};

/// Interval between lines of progress without a terminal.
const NOTICE_EVERY: Duration = Duration::from_secs(10);
/// Interval between two steps of the spinner in [`ProgressLine::during`].
const TICK_EVERY: Duration = Duration::from_millis(250);

pub(crate) struct ProgressLine {
    spinner: ProgressBar,
    next_notice: Mutex<Instant>,
    /// Whether a log gets JSON.
    is_json: bool,
}

impl ProgressLine {
    /// Shows `waiting` on a terminal. A log gets the first text that follows.
    pub(crate) fn new(waiting: &'static str) -> Self {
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
            is_json: false,
        }
    }

    /// For an operation that is usually too quick to be worth a line in a log.
    pub(crate) fn after_delay(is_json: bool) -> Self {
        let mut progress = Self::new("");
        progress.is_json = is_json;
        *progress.next_notice.lock() += NOTICE_EVERY;
        progress
    }

    pub(crate) fn show(&self, text: String) {
        self.spinner.set_message(text);
        self.tick();
    }

    /// Shows that the operation is still running.
    pub(crate) fn tick(&self) {
        self.spinner.tick();
        let text = self.spinner.message();
        let mut next_notice = self.next_notice.lock();
        if self.spinner.is_hidden() && !text.is_empty() && Instant::now() >= *next_notice {
            *next_notice = Instant::now() + NOTICE_EVERY;
            if self.is_json {
                print_json_error(&serde_json::json!({ "progress": text }));
            } else {
                print_error(&text);
            }
        }
    }

    /// Runs `work`, and repeats the last text while the work reports nothing new.
    pub(crate) async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(TICK_EVERY, &mut work).await {
                Ok(done) => return done,
                Err(_) => self.tick(),
            }
        }
    }

    /// Hides the spinner while `print` writes to standard error.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        self.spinner.suspend(print);
    }

    /// Removes the spinner, as dropping does.
    pub(crate) fn clear(&self) {
        self.spinner.finish_and_clear();
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.clear();
    }
}
