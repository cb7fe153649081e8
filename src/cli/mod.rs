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

pub(crate) use add::add;
pub(crate) use admin::backup::{backup, restore};
pub(crate) use admin::keys::key;
pub(crate) use admin::operator::{
    accept_loss, remake_queue, remove_counter, seal_cluster, skip_poison,
};
pub(crate) use admin::operator_args::*;
pub(crate) use admin::repartition::repartition;
pub(crate) use admin::salvage::salvage;
pub(crate) use admin::status::status;
pub(crate) use client::client_args::*;
pub(crate) use client::retry::RetryArgs;
pub(crate) use close::close;
pub(crate) use counts::export::{ListArgs, export, tenants};
pub(crate) use counts::queries::{count, health, verify};
pub(crate) use demo::{Demo, DemoArgs, DemoError};
pub(crate) use load::{LoadArgs, load};
pub(crate) use output::error_format::{EXIT_USAGE, ErrorFormat};
pub(crate) use output::print::print;
pub(crate) use parser::command::*;
pub(crate) use parser::manuals::{completions, man};
pub(crate) use placement::placement;
pub(crate) use readings::readings;
pub(crate) use spend::spend;
pub(crate) use taking_back::*;
pub(crate) use usage::{cohorts, usage};

use std::ffi::OsString;
use std::io::IsTerminal;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, FromArgMatches};

use crate::config::Sources;

/// First arguments that are neither a command nor a setting of `serve`.
const HELP: [&str; 4] = ["-h", "--help", "-V", "--version"];

/// Parses the command line of this process, and determines the format of errors. `--help` and
/// `--version` end the process here. So do arguments that clap rejects if errors are printed as
/// text, with colours and suggestions.
///
/// # Errors
/// A one-line message about an invalid argument or setting.
pub(crate) fn parse(
    args: impl IntoIterator<Item = OsString>,
) -> (ErrorFormat, Result<Command, String>) {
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

fn command_of(sources: &Sources, format: ErrorFormat) -> Result<Command, String> {
    let mut parser = parser::help::laid_out(sources.layer(CommandLine::command()));
    let matches = parser.try_get_matches_from_mut(sources.args());
    if let Ok(matches) = &matches {
        parser::paths::refuse_urls(&parser, matches, sources)?;
    }
    let parsed = matches.and_then(|matches| CommandLine::from_arg_matches(&matches));
    match (parsed, sources.fault()) {
        (Err(error), _) if !error.use_stderr() => error.exit(),
        // Report an unusable source first: it can make required settings appear missing.
        (_, Some(fault)) => Err(fault.clone()),
        (Ok(CommandLine { command }), None) => match command.check() {
            Ok(()) => Ok(command),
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
