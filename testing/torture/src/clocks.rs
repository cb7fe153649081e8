//! Clocks that go wrong: libfaketime shifts the wall clock of single processes while they run.
//!
//! Invariant: monotonic clocks are right, as on a machine whose time is set.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use headcount_testkit::faketime;

/// The clocks of the nodes.
pub(crate) struct Clocks {
    library: PathBuf,
    /// Has a file for each process, with the shift of its clock.
    dir: PathBuf,
}

impl Clocks {
    /// `None` if libfaketime is not installed.
    pub(crate) fn find(dir: &Path) -> Option<Self> {
        let library = faketime::library()?;
        fs::create_dir_all(dir).expect("a directory");
        let dir = dir.canonicalize().expect("it exists");
        Some(Self { library, dir })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Gives a process its own clock, from its next start on.
    pub(crate) fn give(&self, name: &str, command: &mut Command) {
        self.shift(name, 0);
        faketime::preload(command, &self.library);
        command
            .env("FAKETIME_TIMESTAMP_FILE", self.file(name))
            .env("FAKETIME_CACHE_DURATION", "1");
    }

    /// Sets the clock of a process this number of seconds ahead, or back.
    pub(crate) fn shift(&self, name: &str, seconds: i64) {
        // Replaced at once, because the process may read it at any time.
        let new = self.file(&format!("{name}.new"));
        fs::write(&new, format!("{seconds:+}\n")).expect("written");
        fs::rename(new, self.file(name)).expect("replaced");
    }
}
