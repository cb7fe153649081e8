//! Reports on standard error what happens in the background, where no caller can take an error.
//!
//! Invariant: reporting never fails a post, and a lasting condition is written at most once in
//! [`REPEAT_MIN`].

use std::fmt::Display;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The least time between two lines about a lasting condition.
const REPEAT_MIN: Duration = Duration::from_secs(60);

pub(super) fn log(message: impl Display) {
    let _ = writeln!(io::stderr(), "headcount: {message}");
}

/// Each kind has its own throttle, so that a frequent warning cannot hide another.
#[derive(Default)]
pub(super) struct Warnings {
    pub service: Throttle,
    pub conflicts: Throttle,
    pub refusals: Throttle,
    pub outage: Throttle,
}

#[derive(Default)]
pub(super) struct Throttle {
    last_written: Mutex<Option<Instant>>,
}

impl Throttle {
    pub(super) fn log(&self, message: impl Display) {
        let mut last_written = self.last_written.lock();
        if last_written.is_some_and(|at| at.elapsed() < REPEAT_MIN) {
            return;
        }
        *last_written = Some(Instant::now());
        drop(last_written);
        log(message);
    }
}
