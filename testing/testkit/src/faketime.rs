//! libfaketime, which changes the wall clock of one process.
//!
//! Invariant: monotonic clocks and the times of files stay right, as on a machine whose time is
//! set.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Where Debian and others install the library, below the directories of libraries.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// The library, if it is installed.
pub fn library() -> Option<PathBuf> {
    let arch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let dirs = [&*arch, "/usr/lib64", "/usr/lib"];
    let mut libraries = dirs.iter().map(|dir| Path::new(dir).join(LIBRARY));
    libraries.find(|path| path.exists())
}

/// Loads the library into a command. Its time is set by further variables.
pub fn preload(command: &mut Command, library: &Path) {
    command
        .env("LD_PRELOAD", library)
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("NO_FAKE_STAT", "1");
}
