//! The command line, and the commands that are clients of a running service.
//!
//! Invariant: results go to standard output, everything else to standard error; an error is one
//! line.

#![expect(
    clippy::disallowed_methods,
    reason = "a command waits for all tasks that it starts"
)]

mod add;
mod admin;
mod client;
mod close;
mod counts;
mod demo;
mod load;
mod output;
mod parser;
mod placement;
mod readings;
mod spend;
mod taking_back;
mod usage;
mod void_check;

pub use add::{AddArgs, AddError, add};
pub(crate) use admin::backup::backup_retrying;
pub use admin::backup::{backup, restore};
pub use admin::keys::{KeyCommand, KeyError, key};
pub use admin::operator::{
    OperatorError, accept_loss, remake_queue, remove_counter, seal_cluster, skip_poison,
};
pub use admin::operator_args::*;
pub use admin::repartition::repartition;
pub use admin::salvage::salvage;
pub use admin::status::status;
pub use client::client_args::*;
pub use client::retry::RetryArgs;
pub use close::{CloseArgs, CloseError, close};
pub use counts::export::{
    ExportArgs, ExportFormat, ListArgs, ListError, TenantsArgs, export, tenants,
};
pub use counts::queries::{count, health, verify};
pub use demo::DemoArgs;
pub(crate) use demo::{Demo, DemoError};
pub use load::{AsPosted, LoadArgs, load};
pub(crate) use output::error_format::EXIT_USAGE;
pub use output::error_format::ErrorFormat;
pub use output::print::print;
pub use parser::command::*;
pub use parser::manuals::{CompletionsArgs, ManArgs, completions, man};
pub use placement::{PlacementCommand, placement};
pub use readings::{ReadingsArgs, ReadingsError, ReadingsFormat, readings};
pub use spend::{SpendArgs, spend};
pub use taking_back::*;
pub use usage::{CohortsArgs, PeriodArgs, UsageArgs, UsageError, ZoneGiven, cohorts, usage};

use std::ffi::OsString;
use std::io::IsTerminal;

use clap::error::{ContextKind, ContextValue};
use clap::{ArgMatches, CommandFactory, FromArgMatches};

use crate::config::Sources;

/// First arguments that are neither a command nor a setting of `serve`.
const HELP: [&str; 4] = ["-h", "--help", "-V", "--version"];

/// Parses the command line of this process, and determines the format of errors. `--help` and
/// `--version` end the process here. So do arguments that clap rejects if errors are printed as
/// text, with colours and suggestions.
///
/// # Errors
/// A one-line message about an invalid argument or setting.
pub fn parse(args: impl IntoIterator<Item = OsString>) -> (ErrorFormat, Result<Command, String>) {
    let (format, parsed) = parse_invocation(args);
    (format, parsed.map(|invocation| invocation.command))
}

/// A command, and what its exported arguments lack.
pub(crate) struct Invocation {
    pub(crate) command: Command,
    /// The `--retry-for-s` of `backup`.
    pub(crate) backup_retry: RetryArgs,
    /// All values, among them the further settings of a node.
    pub(crate) matches: ArgMatches,
}

/// Does the same as [`parse`].
pub(crate) fn parse_invocation(
    args: impl IntoIterator<Item = OsString>,
) -> (ErrorFormat, Result<Invocation, String>) {
    let sources = Sources::new(
        with_command(args.into_iter().collect()),
        std::env::vars_os(),
    );
    let format = ErrorFormat::of(&sources, std::io::stderr().is_terminal());
    (format, command_of(&sources, format))
}

/// Adds the command `serve` if there is none.
pub(crate) fn with_command(mut args: Vec<OsString>) -> Vec<OsString> {
    let is_setting = |arg: &OsString| {
        arg.as_encoded_bytes().starts_with(b"-") && !HELP.iter().any(|help| arg == help)
    };
    if args.get(1).is_none_or(is_setting) {
        args.insert(args.len().min(1), "serve".into());
    }
    args
}

fn command_of(sources: &Sources, format: ErrorFormat) -> Result<Invocation, String> {
    let mut parser = parser::help::laid_out(sources.layer(CommandLine::command()));
    let matches = parser.try_get_matches_from_mut(sources.args());
    if let Ok(matches) = &matches {
        parser::paths::refuse_urls(&parser, matches, sources)?;
    }
    let backup = matches
        .iter()
        .find_map(|all| all.subcommand_matches("backup"));
    let retry_for_s = backup.and_then(|flags| flags.get_one(RetryArgs::ID).copied());
    let backup_retry = RetryArgs {
        retry_for_s: retry_for_s.unwrap_or_default(),
    };
    let parsed =
        matches.and_then(|matches| Ok((CommandLine::from_arg_matches(&matches)?, matches)));
    match (parsed, sources.fault()) {
        (Err(error), _) if !error.use_stderr() => error.exit(),
        // Report an unusable source first: it can make required settings appear missing.
        (_, Some(fault)) => Err(fault.clone()),
        (Ok((CommandLine { command }, matches)), None) => match command.check() {
            Ok(()) => Ok(Invocation {
                command,
                backup_retry,
                matches,
            }),
            Err(invalid) => Err(sources.line(invalid.key, invalid.fault)),
        },
        (Err(error), None) => Err(sources
            .explain(&error)
            .unwrap_or_else(|| rejected(error, format))),
    }
}

/// Returns a clap error's first paragraph as one line. In text format, prints the error and exits
/// instead.
fn rejected(mut error: clap::Error, format: ErrorFormat) -> String {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        // The argument may be a URL with a password, passed without its flag.
        if error
            .get(kind)
            .is_some_and(|value| value.to_string().contains('@'))
        {
            error.insert(kind, ContextValue::String("(hidden)".to_owned()));
        }
    }
    if format == ErrorFormat::Text {
        let text = error.render().to_string();
        // The error repeats arguments, also in its tips, and clap would print them as they are.
        if crate::telemetry::terminal::shown_on(&std::io::stderr(), &text) != text {
            output::print::print_aside(text.trim_end());
            std::process::exit(error.exit_code());
        }
        error.exit();
    }
    let text = error.render().to_string();
    let lines = text.trim_start_matches("error: ").lines().map(str::trim);
    Vec::from_iter(lines.take_while(|line| !line.is_empty())).join(" ")
}
