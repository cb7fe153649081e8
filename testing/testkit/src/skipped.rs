//! Tests that cannot run on this machine.
//!
//! Invariant: none passes unseen. In CI it fails; elsewhere it is named, with its reason.

use std::env;
use std::fs::File;
use std::io::{self, Write};

/// Environment variable with the file in which `cargo xtask` collects skipped tests, a line each.
pub const LIST_VARIABLE: &str = "SKIPPED";

/// Whether this is a run of CI, by the variable that CI services and `.ci/run` set.
pub fn is_ci() -> bool {
    !matches!(env::var("CI").as_deref(), Err(_) | Ok("" | "0" | "false"))
}

/// Records that the calling test returns without having run.
///
/// # Panics
/// In CI.
#[track_caller]
pub fn report(why: &str) {
    assert!(!is_ci(), "CI skips no test, and this one cannot run: {why}");
    let test = std::thread::current();
    let line = format!("{}: {why}\n", test.name().unwrap_or("a test"));
    let written = match env::var_os(LIST_VARIABLE) {
        Some(list) => {
            let list = File::options().create(true).append(true).open(list);
            list.and_then(|mut list| list.write_all(line.as_bytes()))
        }
        // libtest hides what a passing test prints with `eprintln!`.
        None => write!(io::stderr(), "SKIPPED {line}"),
    };
    written.expect("the skipped test is recorded");
}
