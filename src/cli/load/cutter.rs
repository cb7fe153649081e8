//! Groups the items of files into batches, and reports the reader's other events.
//!
//! Invariant: every item is in exactly one batch, in order, and waits for others at most
//! [`AGE_MAX`]. A batch has items of one file, for one path of the service. [`Message::Checked`] is
//! sent only after all files have passed, or before the first batch of a pipe of text.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headcount_import::{
    Detected, FileReadError, ImportedReading, ReaderEvent, RowProblem, Shown, Warning,
};
use headcount_model::PostKind;
use tokio::sync::mpsc;

use super::Load;
use super::batch::{SourceBatch, write_item, write_reading};
use super::checks::Checks;
use super::files::SourceError;
use super::held::Message;
use super::summary::TimeRange;
use super::voids::{Check, shown_by_item, shown_by_reading};

/// Size in bytes at which a batch is full, far below the service's limit on request bodies.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// How long an item waits for its batch to fill.
const AGE_MAX: Duration = Duration::from_secs(1);
/// Items of each argument that a dry run shows.
const PREVIEW_ITEMS_MAX: u64 = 5;

const MIXED: &str = "some rows are readings, and others are items or events; give each kind to a \
    command of its own, or name the ids of all rows with --id-column to take them for items";
const ALL_SKIPPED: &str = "none of its files has the columns";

/// Collects items into batches.
pub(super) struct Cutter<'a> {
    load: &'a Load,
    messages: &'a mpsc::Sender<Message>,
    /// The file, or the member of an archive, that is being read.
    pub file: Arc<str>,
    progress: FileProgress,
    argument: ArgumentProgress,
    /// The route of the current batch, or of the latest row.
    target: Option<PostKind>,
    body: Vec<u8>,
    lines: Vec<u64>,
    /// When the batch got its first item.
    begun: Instant,
    times: TimeRange,
    checks: Checks<'a>,
    /// Whether [`Message::Checked`] was sent.
    is_released: bool,
    /// In a void: the number of rows so far, and what the next row shows in unselected cells.
    rows: u64,
    shown: Shown,
    /// Whether a file needed `--tz`.
    is_zone_used: bool,
    /// The first file that did not need `--tz`, with a line and an example for the warning.
    unused_zone: Option<(Arc<str>, u64, String)>,
}

#[derive(Default)]
struct FileProgress {
    /// Whether the file is in a folder or an archive.
    is_part: bool,
    /// Whether reads may bypass [`super::input::Polled`], and so miss a stop request.
    may_seek: bool,
    has_items: bool,
    has_rows: bool,
    is_zone_unused: bool,
}

#[derive(Default)]
struct ArgumentProgress {
    is_pipe: bool,
    has_skipped: bool,
    items: u64,
    has_rows: bool,
    /// The warning that a part has no rows. Spark writes such parts, so it is held back.
    empty_part: Option<(Arc<str>, String)>,
    /// What a dry run showed last.
    detected: Option<Detected>,
}

impl<'a> Cutter<'a> {
    pub(super) fn new(load: &'a Load, messages: &'a mpsc::Sender<Message>) -> Self {
        Self {
            load,
            messages,
            file: "".into(),
            progress: FileProgress::default(),
            argument: ArgumentProgress::default(),
            target: None,
            body: Vec::new(),
            lines: Vec::new(),
            begun: Instant::now(),
            times: TimeRange::default(),
            checks: Checks::new(load),
            is_released: false,
            rows: 0,
            shown: Shown::default(),
            is_zone_used: false,
            unused_zone: None,
        }
    }

    /// Starts an argument. The files before a pipe do not wait for its end, which may never come.
    pub(super) fn begin_argument(&mut self, is_pipe: bool) -> Result<(), SourceError> {
        let sent = self.send();
        sent.map_err(|error| SourceError::new(&self.file, error))?;
        if is_pipe && !self.is_released && !self.file.is_empty() && !self.load.is_void() {
            self.checks.check()?;
            self.release()
                .map_err(|error| SourceError::new(&self.file, error))?;
        }
        self.argument = ArgumentProgress {
            is_pipe,
            ..ArgumentProgress::default()
        };
        self.checks.begin_argument();
        Ok(())
    }

    pub(super) fn begin_file(&mut self, name: &str, is_part: bool) -> Result<(), FileReadError> {
        self.send()?;
        self.file = name.into();
        self.checks.begin_file(&self.file);
        self.progress = FileProgress {
            is_part,
            ..FileProgress::default()
        };
        Ok(())
    }

    fn begin_member(&mut self, name: &str) -> Result<(), FileReadError> {
        self.begin_file(name, true)?;
        self.progress.may_seek = true;
        Ok(())
    }

    fn end_file(&mut self, lines: u64, trimmed: u64, waiting: u64) {
        let totals = &self.load.totals;
        totals.read_valid.add(waiting);
        totals.lines.add(lines);
        totals.trimmed.add(trimmed);
        self.checks.end_file(self.progress.has_rows);
        self.argument.has_rows |= self.progress.has_rows;
        self.is_zone_used |= self.progress.has_items && !self.progress.is_zone_unused;
    }

    pub(super) fn end_argument(&mut self) -> Result<(), FileReadError> {
        match self.argument.empty_part.take() {
            _ if self.argument.has_rows => {}
            Some((file, example)) => self.load.report.warning(&file, 1, Warning::Empty, &example),
            None if self.argument.has_skipped => {
                return Err(FileReadError::File(ALL_SKIPPED.into()));
            }
            None => {}
        }
        Ok(())
    }

    /// Runs the checks that need all rows, and sends the last batch unless the load is refused. A
    /// pipe's rows before its `failure` are loaded if they pass, as their writer can't send them
    /// again.
    pub(super) fn end_load(mut self, failure: Option<SourceError>) -> Result<(), SourceError> {
        let checked = self.checks.check();
        if checked.is_ok() && (failure.is_none() || self.is_streaming()) {
            // The receiver reports why it has ended.
            let _ = self.send().and_then(|()| self.release());
        } else {
            self.take_batch();
        }
        if let (Some(earlier), Err(_)) = (&failure, &checked) {
            self.load.report.error(&earlier.to_string());
        }
        checked.and(failure.map_or(Ok(()), Err))?;
        if let Some((file, line, example)) = self.unused_zone.filter(|_| !self.is_zone_used) {
            (self.load.report).warning(&file, line, Warning::UnusedZone, &example);
        }
        Ok(())
    }

    /// Whether rows are posted as they arrive. A void is permanent, so it awaits even a pipe's end.
    fn is_streaming(&self) -> bool {
        self.argument.is_pipe && !self.progress.may_seek && !self.load.is_void()
    }

    fn release(&mut self) -> Result<(), FileReadError> {
        if std::mem::replace(&mut self.is_released, true) {
            return Ok(());
        }
        (self.messages.blocking_send(Message::Checked)).map_err(|_| FileReadError::Stopped)
    }

    pub(super) fn take(&mut self, event: ReaderEvent<'_>) -> Result<(), FileReadError> {
        let Load { totals, report, .. } = self.load;
        let may_stop = self.progress.may_seek || matches!(event, ReaderEvent::Checking);
        self.progress.has_rows |= matches!(
            event,
            ReaderEvent::Item { .. }
                | ReaderEvent::Reading { .. }
                | ReaderEvent::Null
                | ReaderEvent::Invalid { .. }
        );
        match event {
            ReaderEvent::Item {
                line,
                id,
                tenant,
                time,
            } => self.add(line, id, tenant, time)?,
            ReaderEvent::Reading { line, reading } => self.add_reading(line, reading)?,
            ReaderEvent::Shown(shown) => self.shown.clone_from(shown),
            ReaderEvent::Null => totals.left_out.add(1),
            ReaderEvent::LeftOut { meter, value } => {
                self.load.amounts.lock().leave_out(meter, value)
            }
            ReaderEvent::Invalid {
                line,
                element,
                problem,
            } => self.reject(line, element, problem)?,
            ReaderEvent::Warning {
                line,
                kind,
                example,
            } => self.warn(line, kind, example),
            ReaderEvent::DimensionWarning {
                line,
                column,
                kind,
                value,
            } => report.dimension_warning(&self.file, line, column, kind, value),
            ReaderEvent::Member(name) => self.begin_member(name)?,
            ReaderEvent::Decided {
                line,
                example,
                flag,
            } => report.decided(&self.file, line, example, flag),
            ReaderEvent::Waiting { line, doubt } => report.waiting(&self.file, line, doubt),
            // A void must accept the files of a wrong load.
            ReaderEvent::Unit { .. } if self.load.is_void() => {}
            ReaderEvent::Unit { line, unit } => self.checks.add_unit(line, unit)?,
            ReaderEvent::NoField { line, name, why } => {
                self.checks.add_lacking_field(line, name, why)
            }
            ReaderEvent::Checking => {}
            ReaderEvent::Detected(detected) => self.detected(detected),
            ReaderEvent::End {
                lines,
                trimmed,
                waiting,
            } => self.end_file(lines, trimmed, waiting),
        }
        if may_stop {
            self.load.check_stop()
        } else {
            Ok(())
        }
    }

    fn detected(&mut self, detected: &Detected) {
        self.progress.may_seek |= detected.encoding.is_none();
        if self.progress.may_seek {
            self.load.report.without_bytes();
        }
        let is_news = self.argument.items < PREVIEW_ITEMS_MAX
            || self.argument.detected.as_ref() != Some(detected);
        if self.load.args.dry_run && is_news {
            self.load.report.detected(&self.file, detected);
            self.argument.detected = Some(detected.clone());
        }
    }

    fn reject(
        &self,
        line: u64,
        element: Option<u64>,
        problem: &RowProblem,
    ) -> Result<(), FileReadError> {
        let Load {
            args,
            totals,
            report,
            ..
        } = self.load;
        totals.read_invalid.add(1);
        totals.refused.add(1);
        let place = element
            .map(|index| format!("element {index}: "))
            .unwrap_or_default();
        let detail = format!("{place}{problem}");
        if !args.skip_invalid && !args.dry_run {
            return Err(FileReadError::Line(line, detail));
        }
        report.rejected(&self.file, line, &problem.kind(), &detail);
        Ok(())
    }

    fn warn(&mut self, line: u64, kind: Warning, example: &str) {
        let file = Arc::clone(&self.file);
        let load = self.load;
        match kind {
            Warning::UnusedTimes if load.is_void() => {}
            // The look-up proves that the ids are those of the load.
            _ if load.check == Check::LookUp && kind.concerns_only_ids() => {}
            Warning::Empty if self.progress.is_part => {
                self.argument
                    .empty_part
                    .get_or_insert((file, example.to_owned()));
            }
            Warning::Skipped => {
                self.argument.has_skipped = true;
                load.report
                    .caution(&format!("{file}: {}", kind.message("it")));
            }
            Warning::UnusedZone => {
                self.progress.is_zone_unused = true;
                self.unused_zone
                    .get_or_insert((file, line, example.to_owned()));
            }
            _ => self.load.report.warning(&file, line, kind, example),
        }
    }

    /// Notes a row of a void for its check.
    fn note_for_check(
        &mut self,
        line: u64,
        names: [&str; 2],
        shown: Shown,
    ) -> Result<(), FileReadError> {
        let place = (self.rows, &self.file, line);
        self.rows += 1;
        Ok(self.load.voiding.add(names, place, shown)?)
    }

    /// Sets the route of the row on `line`.
    #[inline]
    fn aim_at(&mut self, line: u64, target: PostKind) -> Result<(), FileReadError> {
        if self.target == Some(target) {
            return Ok(());
        } else if (self.target).is_some_and(|it| it.is_of_readings() != target.is_of_readings()) {
            return Err(FileReadError::Line(line, MIXED.to_owned()));
        }
        self.send()?;
        self.target = Some(target);
        *self.load.target.lock() = target;
        Ok(())
    }

    fn add(
        &mut self,
        line: u64,
        id: &str,
        tenant: &str,
        time: Option<i64>,
    ) -> Result<(), FileReadError> {
        self.checks.add_names(line, id, tenant)?;
        // CloudEvents have times without `--time-column`.
        let target = match time {
            _ if self.load.is_void() => PostKind::Voids,
            Some(_) => PostKind::Events,
            None => PostKind::Items,
        };
        self.aim_at(line, target)?;
        if self.load.check == Check::LookUp {
            let shown = shown_by_item(time, &std::mem::take(&mut self.shown));
            self.note_for_check(line, [tenant, id], shown)?;
        }
        let start = self.body.len();
        let posted = time.filter(|_| target == PostKind::Events);
        write_item(&mut self.body, id, tenant, posted);
        self.added(line, start, time.map(|seconds| seconds * 1_000))
    }

    fn add_reading(
        &mut self,
        line: u64,
        reading: ImportedReading<'_>,
    ) -> Result<(), FileReadError> {
        let target = if self.load.is_void() {
            PostKind::ReadingVoids
        } else {
            PostKind::Readings
        };
        self.aim_at(line, target)?;
        let load = self.load;
        let start = self.body.len();
        let of_row = self.checks.add_reading(line, &reading)?;
        let id = of_row.as_deref().unwrap_or(reading.id);
        if !load.is_void() {
            load.sample.lock().add(&ImportedReading { id, ..reading });
            let mut revisions = load.revisions.lock();
            let [least, most] = revisions.unwrap_or([reading.revision; 2]);
            *revisions = Some([least.min(reading.revision), most.max(reading.revision)]);
        }
        if load.check == Check::LookUp {
            let shown = shown_by_reading(&reading, std::mem::take(&mut self.shown));
            self.note_for_check(line, [reading.tenant, id], shown)?;
        }
        if load.is_void() {
            write_item(&mut self.body, id, reading.tenant, None);
        } else {
            write_reading(&mut self.body, &ImportedReading { id, ..reading });
        }
        self.added(line, start, reading.time_ms)
    }

    /// Records the item that was just appended to the body at offset `start`.
    #[inline]
    fn added(
        &mut self,
        line: u64,
        start: usize,
        time_ms: Option<i64>,
    ) -> Result<(), FileReadError> {
        self.progress.has_items = true;
        self.argument.items += 1;
        if self.load.args.dry_run && self.argument.items <= PREVIEW_ITEMS_MAX {
            let time = time_ms.map(|ms| self.load.args.shown_time(ms));
            self.load
                .report
                .item(&self.file, line, &self.body[start..], time);
        }
        if let Some(ms) = time_ms {
            self.times.add(ms);
        }
        if self.lines.is_empty() {
            self.begun = Instant::now();
        }
        self.lines.push(line);
        if self.lines.len() >= self.load.args.batch_items || self.body.len() >= BATCH_BYTES_MAX {
            self.send()?;
        }
        Ok(())
    }

    /// Called before each wait for input.
    pub(super) fn tick(&mut self) -> Result<(), FileReadError> {
        if self.begun.elapsed() >= AGE_MAX {
            self.send()
        } else {
            Ok(())
        }
    }

    /// Sends the collected items, if there are any.
    fn send(&mut self) -> Result<(), FileReadError> {
        let Some(batch) = self.take_batch() else {
            return Ok(());
        };
        if self.is_streaming() {
            self.release()?;
        }
        (self.messages.blocking_send(Message::Batch(batch))).map_err(|_| FileReadError::Stopped)
    }

    /// Counts the collected items as read, and takes them.
    fn take_batch(&mut self) -> Option<SourceBatch> {
        self.load.totals.read_valid.add(self.lines.len() as u64);
        self.load.totals.times.lock().extend(self.times);
        Some(SourceBatch {
            target: self.target.filter(|_| !self.lines.is_empty())?,
            file: Arc::clone(&self.file),
            lines: std::mem::take(&mut self.lines),
            body: std::mem::take(&mut self.body).into(),
        })
    }
}
