//! `headcount close`: closes a period into a folder, and prints what it bills.
//!
//! Invariant: standard output depends on the closing's files alone, so a repeated run prints the
//! same.

mod args;
mod report;

use std::sync::Arc;

use headcount_books::{ClosingEvent, Error};
use headcount_model::plural::counted;
use indicatif::HumanCount;
use parking_lot::Mutex;
use thiserror::Error;

pub(crate) use self::args::CloseArgs;
use super::client::connect::connect;
use super::client::retry::{remedy, warn};
use super::output::progress::ProgressLine;

/// Why a period was not closed.
#[derive(Debug, Error)]
#[error("{0}{remedy}", remedy = remedy_of(.0))]
pub(crate) struct CloseError(#[from] Error);

fn remedy_of(error: &Error) -> &'static str {
    match error {
        Error::Service(error) | Error::Tenant(_, error) => remedy(error),
        _ => "",
    }
}

/// How far a closing has come.
#[derive(Default)]
struct State {
    stage: String,
    readings: u64,
}

/// Closes a period. Returns whether its totals were printed.
///
/// # Errors
/// Nothing was closed.
pub(crate) async fn close(args: &CloseArgs) -> Result<bool, CloseError> {
    let progress = Arc::new(ProgressLine::after_delay(args.json));
    let json = args.json;
    let shown = Arc::clone(&progress);
    let state = Mutex::new(State::default());
    let tell = move |event: ClosingEvent<'_>| {
        let mut state = state.lock();
        match event {
            ClosingEvent::Stage(stage) => stage.clone_into(&mut state.stage),
            ClosingEvent::Listed(readings) => state.readings += readings as u64,
            ClosingEvent::Warning(text) => shown.suspend(|| report::caution(text, json)),
        }
        let readings = counted(HumanCount(state.readings), "reading");
        shown.show(format!("{}, {readings} listed", state.stage));
    };
    let shown = Arc::clone(&progress);
    let on_wait = move |text: &str| shown.suspend(|| warn(text, json));
    let service = connect(&args.node, &args.key, args.retry.retry_for_s, on_wait);
    let service = service.map_err(Error::Service)?;
    let options = args.options();
    let closing = headcount_books::close(&service, &options, tell);
    let closed = progress.during(closing).await;
    progress.clear();
    let closing = closed?;
    for warning in report::warnings(&closing.manifest) {
        report::caution(&warning, json);
    }
    if args.dry_run {
        warn("dry run: nothing was closed", json);
    }
    Ok(if json {
        report::added(&closing).inspect(|text| warn(text, json));
        report::print_ndjson(&closing)?
    } else {
        report::print_tables(&closing, args.dry_run)?
    })
}
