//! Groups the items of files into batches, and reports the reader's other events.
//!
//! Invariant: every item is in exactly one batch, in order, and waits for others at most
//! [`AGE_MAX`]. A batch has items of one file, for one path of the service.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headcount_import::{Detected, Event, Problem, ReadError, Reading, RowIds, Shown, Warning};
use headcount_model::plural::agree;
use indicatif::HumanCount;
use tokio::sync::mpsc;

use super::Load;
use super::batch::{SourceBatch, write_item, write_reading};
use super::overlaps::Overlaps;
use super::summary::TimeRange;
use super::voids::{Check, shown_by_item, shown_by_reading};
use crate::cli::client::target::Target;

/// Size in bytes at which a batch is full, far below the service's limit on request bodies.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// How long an item waits for its batch to fill.
const AGE_MAX: Duration = Duration::from_secs(1);
/// How long to keep reading a pipe after a failure, to improve the suggested fix.
const LOOK_AHEAD_MAX: Duration = Duration::from_secs(2);
/// Items of each argument that a dry run shows.
const PREVIEW_ITEMS_MAX: u64 = 5;

const ARE_READINGS: &str = "the rows look like readings, but this would void the items and events \
    with the same ids; add --readings. If you do mean items, name their ids with --id-column. A \
    void cannot be undone";

/// Collects items into batches.
pub(super) struct Cutter<'a> {
    load: &'a Load,
    batches: &'a mpsc::Sender<SourceBatch>,
    /// The file, or the member of an archive, that is being read.
    pub file: Arc<str>,
    progress: FileProgress,
    argument: ArgumentProgress,
    target: Target,
    body: Vec<u8>,
    lines: Vec<u64>,
    /// When the batch got its first item.
    begun: Instant,
    times: TimeRange,
    row_ids: RowIds,
    /// The count of rows also seen in other files, as of the start of the current argument.
    in_other_files: u64,
    overlaps: Overlaps,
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
    is_zone_unused: bool,
    /// When the reader began only checking the file, without yielding items.
    checked_since: Option<Instant>,
}

#[derive(Default)]
struct ArgumentProgress {
    items: u64,
    has_rows: bool,
    /// The warning that a part has no rows. Spark writes such parts, so it is held back.
    empty_part: Option<(Arc<str>, String)>,
    /// What a dry run showed last.
    detected: Option<Detected>,
}

impl<'a> Cutter<'a> {
    pub(super) fn new(load: &'a Load, batches: &'a mpsc::Sender<SourceBatch>) -> Self {
        Self {
            load,
            batches,
            file: "".into(),
            progress: FileProgress::default(),
            argument: ArgumentProgress::default(),
            target: load.target,
            body: Vec::new(),
            lines: Vec::new(),
            begun: Instant::now(),
            times: TimeRange::default(),
            row_ids: RowIds::default(),
            in_other_files: 0,
            overlaps: Overlaps::default(),
            rows: 0,
            shown: Shown::default(),
            is_zone_used: false,
            unused_zone: None,
        }
    }

    /// Starts a file. The previous file's items must have been sent.
    pub(super) fn begin_file(&mut self, name: &str, is_part: bool) {
        self.file = name.into();
        self.row_ids.begin_file();
        self.progress = FileProgress {
            is_part,
            ..FileProgress::default()
        };
    }

    pub(super) fn end_argument(&mut self, name: &str) {
        let (load, in_other_files) = (self.load, self.row_ids.in_other_files());
        let repeated = in_other_files - std::mem::replace(&mut self.in_other_files, in_other_files);
        if repeated > 0 && !load.target.is_void() {
            load.report.caution(&format!(
                "{name}: its files share rows, of which {} {} again. That is right for the \
                 parts of one export. Give overlapping exports as separate arguments, as in \
                 exports/*. Loading again removes no row that has counted twice: the manual has \
                 the remedy under \"A wrong load\"",
                HumanCount(repeated),
                agree(repeated, "counts", "count")
            ));
        }
        if let Some((times, first)) = self.overlaps.end_argument() {
            load.report.caution(&format!(
                "{name}: it and an earlier argument have different rows at {} of their common \
                 times, first at {}. All of these count, so a row with a restated cell counts \
                 twice; if there are such, load only the latest export of each time",
                HumanCount(times as u64),
                load.args.shown_time(first)
            ));
        }
        self.row_ids.end_argument();
        self.load.amounts.lock().end_argument();
        let ended = std::mem::take(&mut self.argument);
        if let Some((file, example)) = ended.empty_part.filter(|_| !ended.has_rows) {
            self.load.report.warning(&file, 1, Warning::Empty, &example);
        }
    }

    /// Reports the warnings that depend on all files.
    pub(super) fn end_load(self) {
        if let Some((file, line, example)) = self.unused_zone.filter(|_| !self.is_zone_used) {
            self.load
                .report
                .warning(&file, line, Warning::UnusedZone, &example);
        }
    }

    pub(super) fn take(&mut self, event: Event<'_>) -> Result<(), ReadError> {
        let Load { totals, stop, .. } = self.load;
        let may_stop = self.progress.may_seek || matches!(event, Event::Checking);
        self.argument.has_rows |= matches!(
            event,
            Event::Item { .. } | Event::Reading { .. } | Event::Null | Event::Invalid { .. }
        );
        match event {
            Event::Item {
                line,
                id,
                tenant,
                time,
            } => self.add(line, id, tenant, time)?,
            Event::Reading { line, reading } => self.add_reading(line, reading)?,
            Event::Shown(shown) => self.shown.clone_from(shown),
            Event::Null => totals.left_out.add(1),
            Event::LeftOut { meter, value } => self.load.amounts.lock().leave_out(meter, value),
            Event::Invalid {
                line,
                element,
                problem,
            } => self.reject(line, element, problem)?,
            Event::Warning {
                line,
                kind,
                example,
            } => self.warn(line, kind, example)?,
            Event::DimensionWarning {
                line,
                column,
                kind,
                value,
            } => (self.load.report).dimension_warning(&self.file, line, column, kind, value),
            Event::Member(name) => {
                self.send()?;
                self.begin_file(name, true);
                self.progress.may_seek = true;
            }
            Event::Checking => drop(self.progress.checked_since.get_or_insert_with(Instant::now)),
            Event::Detected(detected) => self.detected(detected),
            Event::End { lines, trimmed } => {
                totals.lines.add(lines);
                totals.trimmed.add(trimmed);
                self.is_zone_used |= self.progress.has_items && !self.progress.is_zone_unused;
            }
        }
        if may_stop && stop.load(Ordering::Relaxed) {
            Err(ReadError::Stopped)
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

    fn reject(&self, line: u64, element: Option<u64>, problem: &Problem) -> Result<(), ReadError> {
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
            return Err(ReadError::Line(line, detail));
        }
        report.rejected(&self.file, line, &problem.kind(), &detail);
        Ok(())
    }

    fn warn(&mut self, line: u64, kind: Warning, example: &str) -> Result<(), ReadError> {
        let (file, load) = (Arc::clone(&self.file), self.load);
        match kind {
            Warning::UnusedValues if load.target.is_void() && load.args.id_column.is_none() => {
                return Err(ReadError::Line(line, ARE_READINGS.to_owned()));
            }
            Warning::UnusedValues | Warning::UnusedTimes if load.target.is_void() => {}
            // The look-up proves that the ids are those of the load.
            _ if load.check == Check::LookUp && kind.concerns_only_ids() => {}
            Warning::Empty if self.progress.is_part => {
                self.argument
                    .empty_part
                    .get_or_insert((file, example.to_owned()));
            }
            Warning::UnusedZone => {
                self.progress.is_zone_unused = true;
                self.unused_zone
                    .get_or_insert((file, line, example.to_owned()));
            }
            _ => self.load.report.warning(&file, line, kind, example),
        }
        Ok(())
    }

    /// Notes a row of a void for its check.
    fn note_for_check(
        &mut self,
        line: u64,
        names: [&str; 2],
        shown: Shown,
    ) -> Result<(), ReadError> {
        let place = (self.rows, &self.file, line);
        self.rows += 1;
        Ok(self.load.voiding.add(names, place, shown)?)
    }

    fn add(
        &mut self,
        line: u64,
        id: &str,
        tenant: &str,
        time: Option<i64>,
    ) -> Result<(), ReadError> {
        // CloudEvents have times without `--time-column`.
        let target = match self.load.target {
            Target::Voids => Target::Voids,
            _ => Target::adding(time.is_some()),
        };
        if target != self.target {
            self.send()?;
            self.target = target;
        }
        if self.load.check == Check::LookUp {
            let shown = shown_by_item(time, &std::mem::take(&mut self.shown));
            self.note_for_check(line, [tenant, id], shown)?;
        }
        let (start, posted) = (self.body.len(), time.filter(|_| target == Target::Events));
        write_item(&mut self.body, id, tenant, posted);
        self.added(line, start, time.map(|seconds| seconds * 1_000))
    }

    fn add_reading(&mut self, line: u64, reading: Reading<'_>) -> Result<(), ReadError> {
        let (load, start) = (self.load, self.body.len());
        let of_row = load
            .args
            .id_from_row
            .then(|| self.row_ids.next(line, reading.id));
        let of_row = of_row.transpose()?;
        match &of_row {
            Some((_, is_shared)) => load.amounts.lock().add_row(&reading, *is_shared),
            None => load.amounts.lock().add(&reading, &self.file, line),
        }
        let id = of_row.as_ref().map_or(reading.id, |(id, _)| id.as_str());
        if !load.target.is_void() {
            load.sample.lock().add(&Reading { id, ..reading });
            let mut revisions = load.revisions.lock();
            let [least, most] = revisions.unwrap_or([reading.revision; 2]);
            *revisions = Some([least.min(reading.revision), most.max(reading.revision)]);
            if let Some(ms) = reading
                .time_ms
                .filter(|_| of_row.is_some() && load.args.files.len() > 1)
            {
                self.overlaps.add(reading.tenant, ms, id);
            }
        }
        if load.check == Check::LookUp {
            let shown = shown_by_reading(&reading, std::mem::take(&mut self.shown));
            self.note_for_check(line, [reading.tenant, id], shown)?;
        }
        if load.target.is_void() {
            write_item(&mut self.body, id, reading.tenant, None);
        } else {
            write_reading(&mut self.body, &Reading { id, ..reading });
        }
        self.added(line, start, reading.time_ms)
    }

    /// Records the item that was just appended to the body at offset `start`.
    #[inline]
    fn added(&mut self, line: u64, start: usize, time_ms: Option<i64>) -> Result<(), ReadError> {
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
    pub(super) fn tick(&mut self, is_regular: bool) -> Result<(), ReadError> {
        let checked_since = self.progress.checked_since.filter(|_| !is_regular);
        if checked_since.is_some_and(|since| since.elapsed() >= LOOK_AHEAD_MAX) {
            return Err(ReadError::Stopped);
        }
        if self.begun.elapsed() >= AGE_MAX {
            self.send()
        } else {
            Ok(())
        }
    }

    /// Sends the collected items, if there are any.
    pub(super) fn send(&mut self) -> Result<(), ReadError> {
        if self.lines.is_empty() {
            return Ok(());
        }
        self.load.totals.read_valid.add(self.lines.len() as u64);
        self.load.totals.times.lock().extend(self.times);
        let batch = SourceBatch {
            file: Arc::clone(&self.file),
            target: self.target,
            lines: std::mem::take(&mut self.lines),
            body: std::mem::take(&mut self.body).into(),
        };
        self.batches
            .blocking_send(batch)
            .map_err(|_| ReadError::Stopped)
    }
}
