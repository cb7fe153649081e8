//! Reads the files of a load and cuts their items into batches.
//!
//! Invariant: every item of every file is in exactly one batch, in order, and waits for others at
//! most [`AGE_MAX`]. The number of batches read ahead is bounded.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headcount_import::{Event, Input, ReadError};
use thiserror::Error;
use tokio::sync::mpsc;

use super::Load;
use super::batch::{SourceBatch, write_item};
use super::input::Polled;
use super::summary::TimeRange;
use crate::cli::target::Target;

/// Size in bytes at which a batch is full, far below the service's limit on request bodies.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// How long an item waits for its batch to fill.
const AGE_MAX: Duration = Duration::from_secs(1);
/// Items of each file that a dry run shows.
const PREVIEW_ITEMS_MAX: u64 = 5;

/// The reason why a file can't be read to its end.
#[derive(Debug, Error)]
#[error("{file}{} {error}", if matches!(.error, ReadError::Line(..)) { ',' } else { ':' })]
pub struct SourceError {
    file: String,
    pub(super) error: ReadError,
}

/// Reads the files one after another and sends their batches to `batches`. A load ends at the
/// first error; a dry run goes on with the next file.
pub(super) fn read_files(
    load: &Load,
    batches: &mpsc::Sender<SourceBatch>,
) -> Result<(), SourceError> {
    let mut failure = None;
    for file in &load.args.files {
        let cutter = RefCell::new(Cutter {
            file: file.as_str().into(),
            load,
            batches,
            body: Vec::new(),
            lines: Vec::new(),
            begun: Instant::now(),
            items: 0,
            times: TimeRange::default(),
            may_seek: false,
        });
        let read = read_file(file, load, &cutter);
        // The items before a fault are loaded too.
        if let Err(error) = read.and(cutter.borrow_mut().send()) {
            let file = file.clone();
            if let Some(earlier) = failure.replace(SourceError { file, error }) {
                load.report.error(&earlier.to_string());
            }
            if !load.args.dry_run || load.stop.load(Ordering::Relaxed) {
                break;
            }
        }
    }
    failure.map_or(Ok(()), Err)
}

fn read_file(name: &str, load: &Load, cutter: &RefCell<Cutter<'_>>) -> Result<(), ReadError> {
    let file = &match name {
        "-" => File::from(io::stdin().as_fd().try_clone_to_owned()?),
        path => File::open(path)?,
    };
    let kind = file.metadata()?.file_type();
    if kind.is_dir() {
        let why = format!(
            "it is a directory; name its files, as in {}/*",
            name.trim_end_matches('/')
        );
        return Err(ReadError::File(why));
    }
    if file.is_terminal() {
        load.report
            .note("reading what you type until Ctrl-D; to read a file, name it");
    }
    let tick = || cutter.borrow_mut().send_if_old();
    let input = Input {
        name,
        bytes: Box::new(Polled::new(file, kind.is_file(), load, &tick)),
        file: kind.is_file().then_some(file),
    };
    headcount_import::read(input, &load.args.options(), &mut |event| {
        cutter.borrow_mut().take(event)
    })
}

/// Collects the items of one file into batches.
struct Cutter<'a> {
    file: Arc<str>,
    load: &'a Load,
    batches: &'a mpsc::Sender<SourceBatch>,
    body: Vec<u8>,
    lines: Vec<u64>,
    /// When the batch got its first item.
    begun: Instant,
    items: u64,
    times: TimeRange,
    /// Whether the format is read past [`Polled`], which would notice a stop.
    may_seek: bool,
}

impl Cutter<'_> {
    fn take(&mut self, event: Event<'_>) -> Result<(), ReadError> {
        let Load {
            args,
            totals,
            report,
            stop,
            ..
        } = self.load;
        match event {
            Event::Item {
                line,
                id,
                tenant,
                time,
            } => self.add(line, id, tenant, time)?,
            Event::Null => totals.left_out.add(1),
            Event::Invalid {
                line,
                element,
                problem,
            } => {
                totals.read_invalid.add(1);
                totals.refused.add(1);
                let place = element
                    .map(|it| format!("element {it}: "))
                    .unwrap_or_default();
                let detail = format!("{place}{problem}");
                if !args.skip_invalid && !args.dry_run {
                    return Err(ReadError::Line(line, detail));
                }
                report.rejected(&self.file, line, &problem.kind(), &detail);
            }
            Event::Warning {
                line,
                kind,
                example,
            } => report.warning(&self.file, line, kind, example),
            Event::Detected(detected) => {
                self.may_seek = detected.encoding.is_none();
                if self.may_seek {
                    report.without_bytes();
                }
                if args.dry_run {
                    report.detected(&self.file, detected);
                }
            }
            Event::End { lines, trimmed } => {
                totals.lines.add(lines);
                totals.trimmed.add(trimmed);
            }
        }
        match self.may_seek && stop.load(Ordering::Relaxed) {
            true => Err(ReadError::Stopped),
            false => Ok(()),
        }
    }

    fn add(
        &mut self,
        line: u64,
        id: &str,
        tenant: &str,
        time: Option<i64>,
    ) -> Result<(), ReadError> {
        self.items += 1;
        if self.load.args.dry_run && self.items <= PREVIEW_ITEMS_MAX {
            let time = time.map(|seconds| self.load.args.shown_time(seconds));
            self.load.report.item(&self.file, line, id, tenant, time);
        }
        if let Some(seconds) = time {
            self.times.add(seconds);
        }
        if self.lines.is_empty() {
            self.begun = Instant::now();
        }
        self.lines.push(line);
        let time = time.filter(|_| self.load.target == Target::Events);
        write_item(&mut self.body, id, tenant, time);
        if self.lines.len() >= self.load.args.batch_items || self.body.len() >= BATCH_BYTES_MAX {
            self.send()?;
        }
        Ok(())
    }

    fn send_if_old(&mut self) -> Result<(), ReadError> {
        match self.begun.elapsed() >= AGE_MAX {
            true => self.send(),
            false => Ok(()),
        }
    }

    /// Sends the collected items, if there are any.
    fn send(&mut self) -> Result<(), ReadError> {
        if self.lines.is_empty() {
            return Ok(());
        }
        self.load.totals.read_valid.add(self.lines.len() as u64);
        self.load.totals.times.lock().extend(self.times);
        let batch = SourceBatch {
            file: Arc::clone(&self.file),
            lines: std::mem::take(&mut self.lines),
            body: std::mem::take(&mut self.body).into(),
        };
        self.batches
            .blocking_send(batch)
            .map_err(|_| ReadError::Stopped)
    }
}
