//! `headcount completions` and `headcount man`.
//!
//! Invariant: both are generated from the parser of the command line, and contain no value from
//! the environment.

use std::fs;
use std::path::PathBuf;

use clap::{Args, Command, CommandFactory};
use clap_complete::Shell;

use super::command::CommandLine;
use crate::cli::output::print::print;
use crate::config::Sources;

/// The arguments of `headcount completions`.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// Shell to print the script for.
    pub shell: Shell,
}

/// The arguments of `headcount man`.
#[derive(Debug, Args)]
pub struct ManArgs {
    /// Directory for the pages, such as ~/.local/share/man/man1; created if missing.
    pub directory: PathBuf,
}

/// The parser, with the names of the environment variables.
fn parser() -> Command {
    Sources::new([], []).layer(CommandLine::command())
}

/// Prints the script for a shell. Returns whether it was written.
#[must_use]
pub fn completions(args: &CompletionsArgs) -> bool {
    // The generator would panic at a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut parser(), "headcount", &mut script);
    print(&String::from_utf8_lossy(&script))
}

/// Writes the man pages.
///
/// # Errors
/// The directory can't be written.
pub fn man(args: &ManArgs) -> Result<(), String> {
    let dir = &args.directory;
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(parser(), dir))
        .map_err(|why| format!("can't write man pages to {}: {why}", dir.display()))
}
