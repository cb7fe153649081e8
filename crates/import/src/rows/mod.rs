//! Turns the values of a row into an event, in the same way for every format.
//!
//! Invariant: ids and tenants keep the bytes of their cells, except that composite ids are joined,
//! and the service would accept every item.

mod currency;
mod export;
mod names;
mod other_cells;
mod reading;
mod time;
mod undated;
mod waiting;

use std::borrow::Borrow;

use headcount_model::{CheckedTenant, check_item_id};

pub(crate) use self::export::{EXPORTED_COLUMNS, NO_EXPORT};
pub(crate) use self::other_cells::amount_of;
pub(crate) use self::reading::NO_DIMENSION;
use self::undated::Table;
pub(crate) use self::undated::Undated;
use crate::names::{is_named, parts};
use crate::options::ColumnRole;
use crate::path_columns::PathColumns;
use crate::quote::shown;
use crate::source::{Earlier, InputSource};
use crate::survey::{Context, FileSurvey, HeldRows};
use crate::time::Times;
use crate::total::{is_label, is_like_id, says_total};
use crate::value::Value;
use crate::{
    Detected, FileFormat, FileReadError, ImportOptions, ReaderEvent, RowProblem, Sink, Warning,
};

/// How many rows are searched for unused times, which the first rows may lack.
const SEARCHED_ROWS_MAX: u8 = 10;

/// Validates the rows of one file, and sends the resulting events to the sink.
pub(crate) struct RowValidator<'a> {
    pub name: &'a str,
    pub options: &'a ImportOptions,
    /// [`ImportOptions::for_readings`], until they are used.
    for_readings: Option<&'a ImportOptions>,
    /// [`ImportOptions::wanted`].
    pub wanted: Vec<&'a str>,
    /// [`ImportOptions::nulls_by_column`].
    pub nulls: Vec<Vec<&'a str>>,
    pub path: &'a PathColumns,
    pub earlier: Earlier<'a>,
    pub detected: Detected,
    /// Whether `detected` must still be sent before the next row.
    pub is_detected_untold: bool,
    /// Lines that were read to their end.
    pub lines: u64,
    pub trimmed: u64,
    /// Of the current row.
    pub context: Context,
    /// Whether there was a row, valid or not.
    pub has_any: bool,
    /// Whether there was a valid row.
    pub has_items: bool,
    pub times: Option<Times<'a>>,
    /// How many more rows to search for an unused time column.
    pub searches_left: u8,
    /// The name of the time column that no flag selects, once it is found.
    pub unused_times: Option<String>,
    /// Whether the table has the header of one of Headcount's CSV exports, or the row is JSON in
    /// the form of a post.
    pub is_own_export: bool,
    survey: FileSurvey,
    /// The rows that wait for the survey.
    backlog: Option<HeldRows>,
    table: Table,
    /// How many rows without a time were named in a warning.
    undated_named: u8,
    /// With `--id-from-row`, the hash of the current row.
    pub row_hash: Value<'static>,
    warned: Vec<Warning>,
    /// The reported warnings about dimensions, each with its column.
    warned_dimensions: Vec<(Warning, String)>,
    sink: Sink<'a>,
}

impl<'a> RowValidator<'a> {
    pub(crate) fn new(source: InputSource<'a>, sink: Sink<'a>) -> Self {
        let options = source.options;
        let mut rows = Self {
            name: source.name,
            options,
            for_readings: source.for_readings,
            wanted: Vec::new(),
            nulls: Vec::new(),
            path: source.path,
            earlier: source.earlier,
            detected: Detected::default(),
            is_detected_untold: false,
            lines: 0,
            trimmed: 0,
            context: Context::default(),
            has_any: false,
            has_items: false,
            times: None,
            searches_left: 0,
            unused_times: None,
            is_own_export: false,
            survey: FileSurvey::new(options),
            backlog: None,
            table: Table::default(),
            undated_named: 0,
            row_hash: Value::Missing,
            warned: Vec::new(),
            warned_dimensions: Vec::new(),
            sink,
        };
        rows.set_options(options);
        rows
    }

    fn set_options(&mut self, options: &'a ImportOptions) {
        self.options = options;
        (self.wanted, self.nulls) = (options.wanted(), options.nulls_by_column());
        let times = |time| Times::new(time, options.readings.is_some());
        self.times = options.time.as_ref().map(times);
        self.searches_left = u8::from(options.time.is_none()) * SEARCHED_ROWS_MAX;
        self.survey = FileSurvey::new(options);
        self.name_columns(options.wanted().into_iter().map(str::to_owned).collect());
    }

    #[inline]
    pub(crate) fn tell(&mut self, event: ReaderEvent<'_>) -> Result<(), FileReadError> {
        if self.is_detected_untold && !matches!(event, ReaderEvent::Checking) {
            self.tell_detected()?;
        }
        (self.sink)(event)
    }

    /// Notes what the file calls the wanted columns.
    pub(crate) fn name_columns(&mut self, mut names: Vec<String>) {
        let keys = self.options.keys();
        let readings = self.options.readings.as_ref();
        names.pop_if(|_| readings.is_some_and(|readings| readings.revision_column.is_some()));
        self.detected.dimension_columns = names.split_off(keys + self.options.meters());
        self.detected.value_columns = names.split_off(keys);
        self.detected.time_column = names.pop_if(|_| self.options.time.is_some());
        self.detected.columns = names;
    }

    /// Whether a flag names this column.
    pub(crate) fn is_wanted(&self, name: &str) -> bool {
        let mut all = self
            .wanted
            .iter()
            .flat_map(|column| parts(column).chain([*column]));
        all.any(|wanted| is_named(name.as_bytes(), wanted))
    }

    /// Whether no flag names a column that would identify the header, as in `void --id-from-row`.
    pub(crate) fn names_nothing(&self) -> bool {
        self.options.has_id_from_row()
            && self.wanted[1..].iter().all(|column| self.path.has(column))
    }

    /// Whether the file has a plain row, see [`Earlier`]; `None` if that can't be known.
    pub(crate) fn has_plain_rows(&mut self) -> Result<Option<bool>, FileReadError> {
        let again = match self.earlier {
            _ if self.has_items => return Ok(Some(true)),
            Earlier::Asked => return Ok(Some(true)),
            Earlier::Unknown | Earlier::Probe => return Ok(None),
            Earlier::Ask(again) => again,
        };
        let mut has_one = false;
        let read = again(&mut |event| {
            has_one |= matches!(
                event,
                ReaderEvent::Item { .. } | ReaderEvent::Reading { .. }
            );
            if has_one {
                Err(FileReadError::Stopped)
            } else {
                self.tell(ReaderEvent::Checking)
            }
        });
        match read {
            Err(FileReadError::Stopped) if !has_one => Err(FileReadError::Stopped),
            // Any other error would have ended a load of plain rows at the same row.
            _ => Ok(Some(has_one)),
        }
    }

    /// Sets the format, notes a currency in the file's path, and sends `ReaderEvent::Detected`.
    pub(crate) fn begin(&mut self, format: FileFormat) -> Result<(), FileReadError> {
        self.detected.format = format.name();
        let path = self.path;
        let names = Vec::from_iter(self.path.names().map(str::to_owned));
        if let Some(at) = self.currency_column(&names) {
            self.note_currency(&path.value(&names[at]));
        }
        self.tell_detected()
    }

    #[cold]
    fn tell_detected(&mut self) -> Result<(), FileReadError> {
        self.is_detected_untold = false;
        let detected = self.detected.clone();
        self.tell(ReaderEvent::Detected(&detected))
    }

    /// Processes a row. `value` returns the value for an index of the wanted columns.
    #[inline]
    pub(crate) fn row<'v, V: Borrow<Value<'v>>>(
        &mut self,
        line: u64,
        value: impl Fn(usize) -> V,
    ) -> Result<(), FileReadError> {
        self.has_any = true;
        if matches!(self.earlier, Earlier::Probe) {
            let is_missing = |at| matches!(value(at).borrow(), Value::Missing);
            let lacks_columns = (0..self.options.keys()).any(is_missing);
            return lacks_columns.ok_or(FileReadError::Stopped);
        }
        let is_surveyed = self.times.is_some() || self.options.meters() > 0;
        if is_surveyed && self.must_wait(line, &value)? {
            return Ok(());
        }
        self.check_row(line, value)
    }

    /// Processes a row whose cells have one reading.
    #[inline]
    fn check_row<'v, V: Borrow<Value<'v>>>(
        &mut self,
        line: u64,
        value: impl Fn(usize) -> V,
    ) -> Result<(), FileReadError> {
        let tenant = self.options.tenant.is_none().then(|| value(1));
        let time = self.options.time_index().map(&value);
        let tenant = tenant.as_ref();
        let time = time.as_ref();
        let more = Vec::from_iter((self.options.keys()..self.wanted.len()).map(&value));
        self.item(
            line,
            value(0).borrow(),
            tenant.map(V::borrow),
            time.map(V::borrow),
            &more,
        )
    }

    fn item<'v>(
        &mut self,
        line: u64,
        id: &Value<'_>,
        tenant: Option<&Value<'_>>,
        time: Option<&Value<'_>>,
        more: &[impl Borrow<Value<'v>>],
    ) -> Result<(), FileReadError> {
        let is_undated = match time {
            Some(time) => !time.has_digit(),
            None => id.is_empty() || tenant.is_some_and(Value::is_empty),
        };
        if self.is_null(0, id) || tenant.is_some_and(|tenant| self.is_null(1, tenant)) {
            let amounts = self.tell_left_out(more)?;
            if !is_undated {
                self.add_dated(line, id, &amounts)?;
            }
            return self.null();
        }
        let amounts = self.amounts(line, more)?;
        let id_text = self.name(ColumnRole::Id, id, check_item_id);
        let name = match tenant {
            Some(value) => self.name(ColumnRole::Tenant, value, |text| {
                CheckedTenant::new(text).map(drop)
            }),
            None => Ok(self.options.tenant.as_deref().unwrap_or_default().into()),
        };
        let ms = time
            .map(|value| self.time(line, value))
            .transpose()?
            .transpose();
        if !is_undated {
            self.add_dated(line, id, &amounts.values)?;
        }
        let (id_text, name, ms) = match (&id_text, &name, &ms) {
            (Ok(id), Ok(name), Ok(ms)) => (&**id, &**name, *ms),
            (.., Err(problem)) | (_, Err(problem), _) | (Err(problem), ..)
                if is_undated && !amounts.is_malformed && !self.is_like_usage(id, tenant) =>
            {
                let id = id.filled().filter(|_| !self.options.has_id_from_row());
                let others = more.iter().map(|value| -> &Value<'_> { value.borrow() });
                let others = [tenant, time].into_iter().flatten().chain(others);
                let cells = id.into_iter().chain(others.filter_map(Value::filled));
                let mut row = Undated::new(line, id.unwrap_or_default(), cells, problem.clone());
                row.says_total |= self.context.says_total;
                row.amounts = amounts.values;
                return self.add_undated(row);
            }
            (Err(problem), ..) | (_, Err(problem), _) | (.., Err(problem)) => {
                return self.invalid(line, problem);
            }
        };
        if !matches!(id, Value::Joined(_)) {
            self.check_spelling(line, id_text)?;
        }
        if tenant.is_some() {
            self.check_spelling(line, name)?;
        }
        if self.reads_shown() {
            self.tell_shown()?;
        }
        match &self.options.readings {
            Some(options) => self.reading(line, [id_text, name], ms, options, amounts, more),
            None => self.valid(line, id_text, name, ms.map(|ms| ms / 1_000)),
        }
    }

    /// Whether a row without a time is like usage all the same. Exports give their totals and
    /// footers no id, or words for one. Where no amount can tell, a tenant is a sign of usage too,
    /// and so may be the other parts of a composite id.
    fn is_like_usage(&self, id: &Value<'_>, tenant: Option<&Value<'_>>) -> bool {
        let id = id.filled().filter(|_| !self.options.has_id_from_row());
        let tenant = tenant.and_then(Value::filled);
        let is_total = |cell: &[u8]| str::from_utf8(cell).is_ok_and(is_label);
        let has_total = id.is_some_and(says_total) || tenant.is_some_and(is_total);
        let has_other_names = tenant.is_some() || id.is_none() && self.wanted[0].contains(',');
        self.is_own_export
            || id.is_some_and(is_like_id)
            || self.options.meters() == 0 && has_other_names && !has_total
    }

    /// Sends a validated item to the sink.
    #[inline]
    pub(crate) fn valid(
        &mut self,
        line: u64,
        id: &str,
        tenant: &str,
        time: Option<i64>,
    ) -> Result<(), FileReadError> {
        self.note_valid(line, tenant)?;
        self.tell(ReaderEvent::Item {
            line,
            id,
            tenant,
            time,
        })
    }

    #[inline]
    pub(crate) fn note_valid(&mut self, line: u64, tenant: &str) -> Result<(), FileReadError> {
        (self.has_any, self.has_items) = (true, true);
        if self.path.is_empty() {
            Ok(())
        } else {
            self.check_tenant_in_path(line, tenant)
        }
    }

    fn check_tenant_in_path(&mut self, line: u64, tenant: &str) -> Result<(), FileReadError> {
        let path = self.path;
        let is_given = self.options.tenant.is_some();
        let in_path = path.value(if is_given { "tenant" } else { self.wanted[1] });
        match in_path.filled().filter(|name| *name != tenant.as_bytes()) {
            Some(other) if is_given => self.warn(line, Warning::MergedTenant, other),
            Some(_) => self.warn(line, Warning::OtherInPath, tenant.as_bytes()),
            None => Ok(()),
        }
    }

    pub(crate) fn null(&mut self) -> Result<(), FileReadError> {
        self.has_any = true;
        self.tell(ReaderEvent::Null)
    }

    /// Whether `--null` leaves out this value of the wanted column with index `at`.
    pub(crate) fn is_null(&self, at: usize, value: &Value<'_>) -> bool {
        self.nulls[at].iter().any(|null| match value {
            Value::Text(text) => null.as_bytes() == &**text,
            Value::Joined(text) => null.as_bytes() == text,
            Value::Number(text) | Value::Rounded(text) => null == text,
            Value::Null | Value::Missing => true,
            Value::Time(_) | Value::Unusable(_) => false,
        })
    }

    /// The problem of bytes that are not text.
    pub(crate) fn not_text(&self) -> RowProblem {
        let binary = RowProblem::Unusable("a value", "is binary; export the column as text");
        self.detected.encoding.map_or(binary, RowProblem::Encoding)
    }

    pub(crate) fn invalid(&mut self, line: u64, problem: &RowProblem) -> Result<(), FileReadError> {
        self.has_any = true;
        let element = self.context.element;
        self.tell(ReaderEvent::Invalid {
            line,
            element,
            problem,
        })
    }

    pub(crate) fn warn(
        &mut self,
        line: u64,
        kind: Warning,
        example: &[u8],
    ) -> Result<(), FileReadError> {
        if self.warned.contains(&kind) {
            return Ok(());
        }
        self.warned.push(kind);
        let example = &match kind {
            Warning::UnusedTimes => String::from_utf8_lossy(example).into_owned(),
            _ => shown(example),
        };
        self.tell(ReaderEvent::Warning {
            line,
            kind,
            example,
        })
    }

    /// Sends the end-of-file warnings and, even after an error, the totals.
    pub(crate) fn finish(
        mut self,
        mut read: Result<(), FileReadError>,
    ) -> Result<(), FileReadError> {
        let last = self.lines.max(1);
        if read.is_ok() && !self.has_any {
            read = self.warn(last, Warning::Empty, self.name.as_bytes());
        }
        read = read.and_then(|()| self.end_survey());
        read = read.and_then(|()| self.end_table());
        let zone = self.times.as_ref().and_then(Times::unused_zone);
        if let Some(zone) = zone.filter(|_| read.is_ok() && self.has_items) {
            read = self.warn(last, Warning::UnusedZone, zone.as_bytes());
        }
        read.and(self.tell_end())
    }

    fn tell_end(&mut self) -> Result<(), FileReadError> {
        let lines = self.lines;
        let trimmed = self.trimmed;
        let waiting = self.backlog.as_ref().map_or(0, |backlog| backlog.len);
        self.tell(ReaderEvent::End {
            lines,
            trimmed,
            waiting,
        })
    }
}
