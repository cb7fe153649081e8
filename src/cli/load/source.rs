//! Reads the files of a load, one after another.
//!
//! Invariant: the order of day and month is checked in all regular files before any item is sent.
//! The number of batches read ahead is bounded.

use std::cell::RefCell;
use std::io::IsTerminal;
use std::sync::atomic::Ordering;

use headcount_import::{Input, ReadError, Survey, read_part_among};
use thiserror::Error;
use tokio::sync::mpsc;

use super::batch::SourceBatch;
use super::cutter::Cutter;
use super::files::{Argument, Named};
use super::input::Polled;
use super::{Load, survey};

/// The reason why a file can't be read to its end.
#[derive(Debug, Error)]
#[error("{file}{} {error}", if begins_with_line(.error) { ',' } else { ':' })]
pub struct SourceError {
    file: String,
    pub(super) error: ReadError,
}

fn begins_with_line(error: &ReadError) -> bool {
    matches!(error, ReadError::Line(..) | ReadError::NeedsFormat(_))
}

impl SourceError {
    fn new(file: &str, error: ReadError) -> Self {
        let file = file.to_owned();
        Self { file, error }
    }
}

/// Reads the files and sends their batches to `batches`. A load ends at the first error; a dry run
/// goes on with the next file.
pub(super) fn read_files(
    load: &Load,
    batches: &mpsc::Sender<SourceBatch>,
) -> Result<(), SourceError> {
    let arguments = Vec::from_iter(load.args.files.iter().map(|name| Argument::list(name)));
    if let Some(order) = Survey::of_order(&load.options) {
        refuse_by(order, files_of(&arguments), load)?;
    }
    let (cutter, mut failure) = (RefCell::new(Cutter::new(load, batches)), None);
    // Returns whether to go on.
    let mut fail = |error: SourceError| {
        let is_of_all = matches!(error.error, ReadError::NeedsFormat(_));
        if let Some(earlier) = failure.replace(error) {
            load.report.error(&earlier.to_string());
        }
        load.args.dry_run && !is_of_all && !load.stop.load(Ordering::Relaxed)
    };
    let mut arguments = arguments.into_iter();
    'all: while let Some(Argument { name, files }) = arguments.next() {
        let files = match files.map_err(|error| fail(SourceError::new(name, error))) {
            Ok(files) => files,
            Err(true) => continue,
            Err(false) => break,
        };
        for (at, named) in files.iter().enumerate() {
            let later = files[at + 1..].iter().chain(files_of(arguments.as_slice()));
            let read = match read_file(named, load, &cutter) {
                Err(ReadError::NeedsFormat(formats)) => refuse_by(*formats, later, load),
                read => read.map_err(|error| SourceError::new(&cutter.borrow().file, error)),
            };
            if read.is_err_and(|error| !fail(error)) {
                break 'all;
            }
        }
        cutter.borrow_mut().end_argument(name);
    }
    failure.map_or(Ok(()), Err)?;
    cutter.into_inner().end_load();
    Ok(())
}

fn files_of<'a>(arguments: &'a [Argument<'_>]) -> impl Iterator<Item = &'a Named> {
    arguments
        .iter()
        .flat_map(|argument| argument.files.iter().flatten())
}

/// Adds the times in `files` to `survey`, and fails if they need a different time format.
fn refuse_by<'f>(
    survey: Survey,
    files: impl Iterator<Item = &'f Named>,
    load: &Load,
) -> Result<(), SourceError> {
    let survey = survey::add_files(survey, files, load);
    let survey = survey.map_err(|error| SourceError::new("the check of the times", error))?;
    match survey.refused_file().map(str::to_owned) {
        Some(file) => Err(SourceError::new(
            &file,
            ReadError::NeedsFormat(Box::new(survey)),
        )),
        None => Ok(()),
    }
}

fn read_file(named: &Named, load: &Load, cutter: &RefCell<Cutter<'_>>) -> Result<(), ReadError> {
    let (name, part) = (named.name.as_str(), named.part.as_ref());
    cutter.borrow_mut().begin_file(name, part.is_some());
    let file = &named.open()?;
    let is_regular = file.metadata()?.is_file();
    if file.is_terminal() {
        load.report
            .note("reading what you type until Ctrl-D; to read a file, name it");
    }
    let tick = || cutter.borrow_mut().tick(is_regular);
    let input = Input {
        name,
        bytes: Box::new(Polled::new(file, is_regular, load, &tick)),
        file: is_regular.then_some(file),
    };
    let (arguments, options) = (&load.args.files, &load.options);
    let read = read_part_among(input, part, arguments, options, &mut |event| {
        cutter.borrow_mut().take(event)
    });
    // The items before a fault are loaded too.
    read.and(cutter.borrow_mut().send())
}
