//! Reads the files of a load, one after another, and pipes last.
//!
//! Invariant: no row of a file may be posted until all files are read and checked. The number of
//! batches read ahead is bounded.

use std::cell::RefCell;
use std::io::IsTerminal;
use std::sync::atomic::Ordering;

use headcount_import::{FileReadError, Input, read};
use tokio::sync::mpsc;

use super::Load;
use super::cutter::Cutter;
use super::files::{Argument, SourceError, UnopenedFile};
use super::held::Message;
use super::input::Polled;

/// Reads the files and sends their batches to `messages`. A load ends at the first error; a dry run
/// goes on with the next file.
pub(super) fn read_files(load: &Load, messages: &mpsc::Sender<Message>) -> Result<(), SourceError> {
    let mut arguments = Vec::from_iter(load.args.files.iter().map(|name| Argument::list(name)));
    arguments.sort_by_key(|argument| argument.is_pipe);
    let cutter = RefCell::new(Cutter::new(load, messages));
    let mut failure = None;
    // Returns whether to go on.
    let mut fail = |error: SourceError| {
        if let Some(earlier) = failure.replace(error) {
            load.report.error(&earlier.to_string());
        }
        load.args.dry_run && !load.stop.load(Ordering::Relaxed)
    };
    'all: for Argument {
        name,
        files,
        is_pipe,
    } in arguments
    {
        let begun = cutter.borrow_mut().begin_argument(is_pipe);
        let files = match begun
            .and(files.map_err(|error| SourceError::new(name, error)))
            .map_err(&mut fail)
        {
            Ok(files) => files,
            Err(true) => continue,
            Err(false) => break,
        };
        for named in &files {
            let read = read_file(named, load, &cutter);
            if read.is_err_and(|error| !fail(SourceError::new(&cutter.borrow().file, error))) {
                break 'all;
            }
        }
        let ended = cutter.borrow_mut().end_argument();
        if ended.is_err_and(|error| !fail(SourceError::new(name, error))) {
            break;
        }
    }
    cutter.into_inner().end_load(failure)
}

fn read_file(
    named: &UnopenedFile,
    load: &Load,
    cutter: &RefCell<Cutter<'_>>,
) -> Result<(), FileReadError> {
    let name = named.name.as_str();
    let part = named.part.as_ref();
    cutter.borrow_mut().begin_file(name, part.is_some())?;
    let file = &named.open()?;
    let is_regular = file.metadata()?.is_file();
    if file.is_terminal() {
        load.report
            .note("reading what you type until Ctrl-D; to read a file, name it");
    }
    let tick = || cutter.borrow_mut().tick();
    let input = Input {
        name,
        bytes: Box::new(Polled::new(file, is_regular, load, &tick)),
        file: is_regular.then_some(file),
    };
    read(input, part, &load.args.files, &load.options, &mut |event| {
        cutter.borrow_mut().take(event)
    })
}
