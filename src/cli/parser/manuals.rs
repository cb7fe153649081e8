//! `headcount completions` and `headcount man`.
//!
//! Invariant: both are generated from the parser of the command line, and contain no value from
//! the environment.

use std::fs;

use clap::{Command, CommandFactory};

use super::command::{CommandLine, CompletionsArgs, ManArgs};
use crate::cli::output::print::print;
use crate::config::Sources;

/// The parser, with the names of the environment variables.
fn parser() -> Command {
    Sources::new([], []).layer(CommandLine::command())
}

/// Prints the script for a shell. Returns whether it was written.
pub(crate) fn completions(args: &CompletionsArgs) -> bool {
    // The generator would panic at a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut parser(), "headcount", &mut script);
    print(&String::from_utf8_lossy(&script))
}

/// Writes the man pages.
///
/// # Errors
/// The directory can't be written.
pub(crate) fn man(args: &ManArgs) -> Result<(), String> {
    let dir = &args.directory;
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(parser(), dir))
        .map_err(|why| format!("can't write man pages to {}: {why}", dir.display()))
}
