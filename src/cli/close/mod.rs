//! `headcount close`: closes a period into a folder, and prints what it bills.
//!
//! Invariant: standard output depends on the closing's files alone, so a repeated run prints the
//! same.

mod args;
mod report;

use std::io::IsTerminal;

use headcount_books::{Error, Event};
use indicatif::{ProgressBar, ProgressStyle};
use thiserror::Error;

pub use self::args::CloseArgs;
use super::client::retry::{remedy, warn};

/// Why a period was not closed.
#[derive(Debug, Error)]
#[error("{0}{remedy}", remedy = remedy_of(.0))]
pub struct CloseError(#[from] Error);

fn remedy_of(error: &Error) -> &'static str {
    match error {
        Error::Service(error) | Error::Tenant(_, error) => remedy(error),
        _ => "",
    }
}

/// Closes a period. Returns whether its totals were printed.
///
/// # Errors
/// Nothing was closed.
pub async fn close(args: &CloseArgs) -> Result<bool, CloseError> {
    let style = ProgressStyle::with_template("{spinner} {msg}, readings: {human_pos}, {elapsed}");
    let progress = match (style, std::io::stderr().is_terminal()) {
        (Ok(style), true) => ProgressBar::no_length().with_style(style),
        _ => ProgressBar::hidden(),
    };
    let (bar, json) = (progress.clone(), args.json);
    let tell = move |event: Event<'_>| match event {
        Event::Stage(stage) => bar.set_message(stage.to_owned()),
        Event::Listed(entries) => bar.inc(entries as u64),
        Event::Warning(text) => bar.suspend(|| report::caution(text, json)),
        _ => {}
    };
    let closed = headcount_books::close(&args.options(), tell).await;
    progress.finish_and_clear();
    let closing = closed?;
    for warning in report::warnings(&closing.manifest) {
        report::caution(&warning, json);
    }
    if args.dry_run {
        warn("dry run: nothing was closed", json);
    }
    Ok(if json {
        report::print_ndjson(&closing)?
    } else {
        report::print_tables(&closing, args.dry_run)?
    })
}
