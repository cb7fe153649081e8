//! The wheel's `headcount-server`: `uvx` and `pipx run` look for a program named as the package.
//!
//! Invariant: the `headcount` beside it replaces this process, and so gets its signals.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::{env, fs};

fn main() -> ExitCode {
    let error = match env::current_exe().and_then(fs::canonicalize) {
        Ok(own) => Command::new(own.with_file_name("headcount"))
            .args(env::args_os().skip(1))
            .exec(),
        Err(error) => error,
    };
    eprintln!("headcount-server: can't run headcount: {error}; install the wheel again");
    ExitCode::FAILURE
}
