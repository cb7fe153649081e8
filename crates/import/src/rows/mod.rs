//! Turns the values of a row into an event, in the same way for every format.
//!
//! Invariant: ids and tenants keep the bytes of their cells, except that composite ids are joined,
//! and the service would accept every item.

mod last_row;
mod other_cells;
mod reading;

use std::borrow::{Borrow, Cow};

use headcount_model::{
    BYTE_ORDER_MARK, CheckedTenant, Decimal, NameError, check_item_id, is_csv_escaped,
};

use self::last_row::RunningSum;
pub(crate) use self::other_cells::{amount_of, is_own_export};
pub(crate) use self::reading::NO_DIMENSION;
use crate::names::{is_named, parts};
use crate::path_columns::PathColumns;
use crate::quote::shown;
use crate::shown::Shown;
use crate::source::{Earlier, Source};
use crate::time::Times;
use crate::value::{NOT_TEXT, Value};
use crate::{
    Detected, Event, Format, Options, Problem, ReadError, ReadingOptions, Sink, Survey, TimeFault,
    Warning,
};

/// How many rows are searched for an unused time column, which may be empty in the first rows.
const SEARCHED_ROWS_MAX: u8 = 10;

/// The amounts and dimensions of a `--readings` row, with their names.
#[derive(Default)]
pub(crate) struct Posted {
    pub columns: ReadingOptions,
    pub values: Vec<Option<Decimal>>,
    pub dimensions: Vec<Cow<'static, str>>,
}

/// The number notation seen so far in one amount column.
#[derive(Clone, Default)]
struct Spelling {
    currency: String,
    /// The first ambiguous amount, such as `1.137`, with its line.
    ambiguous: Option<(u64, String)>,
    /// Whether an amount such as `2.55` has proved that the point is the decimal separator.
    has_point: bool,
}

/// Validates the rows of one file, and sends the resulting events to the sink.
pub(crate) struct Rows<'a> {
    pub name: &'a str,
    pub options: &'a Options,
    /// [`Options::wanted`].
    pub wanted: Vec<&'a str>,
    /// [`Options::nulls_by_column`].
    pub nulls: Vec<Vec<&'a str>>,
    pub path: &'a PathColumns,
    pub earlier: Earlier<'a>,
    pub detected: Detected,
    /// Whether `detected` must still be sent before the next row.
    pub is_detected_untold: bool,
    /// Lines that were read to their end.
    pub lines: u64,
    pub trimmed: u64,
    /// The number of the current row in its JSON array.
    pub element: Option<u64>,
    /// Whether there was a row, valid or not.
    pub has_any: bool,
    /// Whether there was a valid row.
    pub has_items: bool,
    pub times: Option<Times<'a>>,
    /// How many more rows to search for an unused time column.
    pub searches_left: u8,
    /// The name of the time column that no flag selects, once it is found.
    pub unused_times: Option<String>,
    /// In a void, what the current row shows.
    pub shown: Shown,
    /// Whether the table has the header of one of Headcount's CSV exports.
    pub is_own_export: bool,
    /// One for each meter.
    spellings: Vec<Spelling>,
    /// One for each meter.
    sums: Vec<RunningSum>,
    /// With `--id-from-row`, the hash of the current row.
    pub row_hash: Value<'static>,
    /// Whether the current row is a CloudEvent that is read as a reading.
    pub is_cloud_event: bool,
    /// The `revision` field of the current CloudEvent or `--readings` row, or why it is invalid.
    pub own_revision: Result<Option<u64>, &'static str>,
    /// With `--readings`, the amounts and dimensions of the current row.
    pub posted: Posted,
    /// While a survey of time formats runs, it gets the times, and the sink gets no rows.
    survey: &'a mut Option<Survey>,
    warned: Vec<Warning>,
    /// The reported warnings about dimensions, each with its column.
    warned_dimensions: Vec<(Warning, String)>,
    sink: Sink<'a>,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(source: Source<'a>, survey: &'a mut Option<Survey>, sink: Sink<'a>) -> Self {
        let options = source.options;
        let mut rows = Self {
            name: source.name,
            options,
            wanted: options.wanted(),
            nulls: options.nulls_by_column(),
            path: source.path,
            earlier: source.earlier,
            detected: Detected::default(),
            is_detected_untold: false,
            lines: 0,
            trimmed: 0,
            element: None,
            has_any: false,
            has_items: false,
            times: (options.time.as_ref()).map(|time| Times::new(time, options.readings.is_some())),
            searches_left: u8::from(options.time.is_none()) * SEARCHED_ROWS_MAX,
            unused_times: None,
            shown: Shown::default(),
            is_own_export: false,
            spellings: vec![Spelling::default(); options.meters()],
            sums: vec![RunningSum::default(); options.meters()],
            row_hash: Value::Missing,
            is_cloud_event: false,
            own_revision: Ok(None),
            posted: Posted::default(),
            survey,
            warned: Vec::new(),
            warned_dimensions: Vec::new(),
            sink,
        };
        rows.name_columns(options.wanted().into_iter().map(str::to_owned).collect());
        rows
    }

    #[inline]
    pub(crate) fn tell(&mut self, event: Event<'_>) -> Result<(), ReadError> {
        if self.is_detected_untold && !matches!(event, Event::Checking) {
            self.tell_detected()?;
        }
        (self.sink)(match self.survey {
            None => event,
            Some(_) => Event::Checking,
        })
    }

    /// Notes what the file calls the wanted columns.
    pub(crate) fn name_columns(&mut self, mut names: Vec<String>) {
        let (keys, readings) = (self.options.keys(), self.options.readings.as_ref());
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

    /// Warns if the column names show that the table holds CloudEvents or exported readings.
    pub(crate) fn check_names(&mut self, line: u64, names: &[String]) -> Result<(), ReadError> {
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        self.is_own_export = is_own_export(names);
        if has("specversion") {
            self.warn(line, Warning::CloudEvent, b"specversion")?;
        }
        if self.options.readings.is_none() && has("meter") && has("value") {
            self.warn(line, Warning::UnusedValues, b"value")?;
        }
        Ok(())
    }

    /// Whether the file has a plain row, see [`Earlier`]; `None` if that can't be known.
    pub(crate) fn has_plain_rows(&mut self) -> Result<Option<bool>, ReadError> {
        let again = match self.earlier {
            _ if self.has_items => return Ok(Some(true)),
            Earlier::Asked => return Ok(Some(true)),
            Earlier::Unknown => return Ok(None),
            Earlier::Ask(again) => again,
        };
        let mut has_one = false;
        let read = again(&mut |event| {
            has_one |= matches!(event, Event::Item { .. } | Event::Reading { .. });
            if has_one {
                Err(ReadError::Stopped)
            } else {
                self.tell(Event::Checking)
            }
        });
        match read {
            Err(ReadError::Stopped) if !has_one => Err(ReadError::Stopped),
            // Any other error would have ended a load of plain rows at the same row.
            _ => Ok(Some(has_one)),
        }
    }

    /// Sets the format, and sends `Event::Detected`.
    pub(crate) fn begin(&mut self, format: Format) -> Result<(), ReadError> {
        self.detected.format = format.name();
        self.tell_detected()
    }

    #[cold]
    fn tell_detected(&mut self) -> Result<(), ReadError> {
        self.is_detected_untold = false;
        let detected = self.detected.clone();
        self.tell(Event::Detected(&detected))
    }

    /// Processes a row. `value` returns the value for an index of the wanted columns.
    #[inline]
    pub(crate) fn row<'v, V: Borrow<Value<'v>>>(
        &mut self,
        line: u64,
        value: impl Fn(usize) -> V,
    ) -> Result<(), ReadError> {
        let tenant = self.options.tenant.is_none().then(|| value(1));
        let time = self.options.time_index().map(&value);
        let (tenant, time) = (tenant.as_ref(), time.as_ref());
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
    ) -> Result<(), ReadError> {
        self.has_any = true;
        if self.survey.is_some() {
            return self.survey_time(line, time);
        }
        if self.is_null(0, id) || tenant.is_some_and(|tenant| self.is_null(1, tenant)) {
            self.tell_left_out(line, more)?;
            return self.null();
        }
        let is_joined = matches!(id, Value::Joined(_));
        let name = match tenant {
            Some(value) => self.text("tenant", value, |text| CheckedTenant::new(text).map(drop)),
            None => Ok(self.options.tenant.as_deref().unwrap_or_default()),
        };
        let (id, name) = match (self.text("id", id, check_item_id), name) {
            (Ok(id), Ok(name)) => (id, name),
            (Err(problem), _) | (_, Err(problem)) => return self.invalid(line, &problem),
        };
        let time = match time {
            None => None,
            Some(value) => match self.time(line, value)? {
                Ok(ms) => Some(ms),
                Err(_) if self.survey.is_some() => return self.tell(Event::Checking),
                Err(problem) => return self.invalid(line, &problem),
            },
        };
        if !is_joined {
            self.check_spelling(line, id)?;
        }
        if tenant.is_some() {
            self.check_spelling(line, name)?;
        }
        if self.reads_shown() {
            self.tell_shown()?;
        }
        match &self.options.readings {
            Some(options) => self.reading(line, id, name, time, options, more),
            None => self.valid(line, id, name, time.map(|ms| ms / 1_000)),
        }
    }

    /// Sends a validated item to the sink.
    #[inline]
    pub(crate) fn valid(
        &mut self,
        line: u64,
        id: &str,
        tenant: &str,
        time: Option<i64>,
    ) -> Result<(), ReadError> {
        self.note_valid(line, tenant)?;
        self.tell(Event::Item {
            line,
            id,
            tenant,
            time,
        })
    }

    #[inline]
    pub(crate) fn note_valid(&mut self, line: u64, tenant: &str) -> Result<(), ReadError> {
        (self.has_any, self.has_items) = (true, true);
        if let Some(log) = self.path.log {
            self.warn(line, Warning::TableLog, log.as_bytes())?;
        }
        if self.path.is_empty() {
            Ok(())
        } else {
            self.check_tenant_in_path(line, tenant)
        }
    }

    fn check_tenant_in_path(&mut self, line: u64, tenant: &str) -> Result<(), ReadError> {
        let (path, is_given) = (self.path, self.options.tenant.is_some());
        let in_path = path.value(if is_given { "tenant" } else { self.wanted[1] });
        match in_path.filled().filter(|name| *name != tenant.as_bytes()) {
            Some(other) if is_given => self.warn(line, Warning::MergedTenant, other),
            Some(_) => self.warn(line, Warning::OtherInPath, tenant.as_bytes()),
            None => Ok(()),
        }
    }

    pub(crate) fn null(&mut self) -> Result<(), ReadError> {
        self.has_any = true;
        self.tell(Event::Null)
    }

    #[inline]
    pub(crate) fn check_spelling(&mut self, line: u64, value: &str) -> Result<(), ReadError> {
        match Warning::of(value).or_else(|| self.altered(value)) {
            // An export from the service has ids and tenants exactly as they were counted.
            Some(kind) if kind != Warning::Garbled && self.options.as_posted() => Ok(()),
            Some(kind) => self.warn(line, kind, value.as_bytes()),
            None => Ok(()),
        }
    }

    fn survey_time(&mut self, line: u64, time: Option<&Value<'_>>) -> Result<(), ReadError> {
        if let Some(survey) = self.survey
            && let Some(Ok(text)) = time.and_then(Value::filled).map(str::from_utf8)
        {
            survey.take(self.name, line, text.trim());
            if survey.is_settled() {
                return Err(ReadError::Stopped);
            }
        }
        self.tell(Event::Checking)
    }

    /// The time of a row in Unix milliseconds. If the file's first time needs a missing flag, the
    /// read fails even with `--skip-invalid`, since every row would be skipped. A time in a rare
    /// format is only an invalid row.
    fn time(&mut self, line: u64, value: &Value<'_>) -> Result<Result<i64, Problem>, ReadError> {
        let unusable = |why| Ok(Err(Problem::Unusable("time", why)));
        let (times, text) = match (&mut self.times, value) {
            (_, Value::Null) => return unusable("is null"),
            (None, _)
            | (_, Value::Missing | Value::Joined(_) | Value::Number(_) | Value::Rounded(_)) => {
                return unusable("is missing");
            }
            (_, Value::Unusable(NOT_TEXT)) => return unusable("is a duration or a boolean"),
            (_, Value::Unusable(why)) => return unusable(why),
            (Some(times), Value::Time(_)) => (times, ""),
            (Some(times), Value::Text(bytes)) => match str::from_utf8(bytes).map(str::trim) {
                Ok("") => return unusable("is empty"),
                Ok(text) => (times, text),
                Err(_) => return Ok(Err(self.not_text())),
            },
        };
        let dated = match value {
            Value::Time(moment) => times.of_stored(*moment),
            _ => times.of_text(text),
        };
        let example = || match value {
            Value::Time(moment) => moment.to_string(),
            _ => text.to_owned(),
        };
        match dated {
            Ok((ms, warning)) => {
                let warning = warning.or(times.is_mixed().then_some(Warning::MixedTimes));
                if let Some(kind) = warning {
                    self.warn(line, kind, example().as_bytes())?;
                }
                Ok(Ok(ms))
            }
            Err(fault) => {
                let is_first = fault.lacks_flag() && !times.has_any();
                let ends = is_first && times.speaks_for_all(text);
                let may_survey = ends || is_first && !self.options.skip_invalid;
                if times.fits_swapped(text) {
                    self.warn(line, Warning::SwappedTime, text.as_bytes())?;
                }
                match Problem::Time(shown(example()), fault) {
                    // Which format to suggest depends on the other rows.
                    problem @ Problem::Time(_, TimeFault::NeedsFormat(_)) if may_survey => {
                        self.tell_end()?;
                        *self.survey = Some(Survey::of_formats(self.name, line, text));
                        Ok(Err(problem))
                    }
                    Problem::Time(time, TimeFault::NeedsFormat(_)) if is_first => {
                        Ok(Err(Problem::Time(time, TimeFault::Form)))
                    }
                    problem if ends => Err(ReadError::Line(line, problem.to_string())),
                    problem => Ok(Err(problem)),
                }
            }
        }
    }

    /// Detects text that has changed on its way into the file or out of it.
    fn altered(&self, value: &str) -> Option<Warning> {
        let json = [Format::Json.name(), Format::Ndjson.name()];
        if is_csv_escaped(value) && !self.reads_shown() && !json.contains(&self.detected.format) {
            return Some(Warning::Escaped);
        }
        if value.starts_with(BYTE_ORDER_MARK) {
            return Some(Warning::Marked);
        }
        self.garbled(value)
    }

    /// Detects UTF-8 that was decoded as a single-byte encoding. Real text in such an encoding is
    /// hardly ever valid UTF-8 by chance.
    pub(crate) fn garbled(&self, value: &str) -> Option<Warning> {
        let encoding = self
            .options
            .encoding
            .filter(|encoding| encoding.is_single_byte() && !value.is_ascii())?;
        let is_used = self.detected.encoding == Some(encoding.name());
        (is_used && str::from_utf8(&encoding.encode(value).0).is_ok()).then_some(Warning::Garbled)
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

    fn text<'v>(
        &self,
        what: &'static str,
        value: &'v Value<'_>,
        check: impl Fn(&str) -> Result<(), NameError>,
    ) -> Result<&'v str, Problem> {
        let text = match value {
            Value::Text(bytes) => match str::from_utf8(bytes).map_err(|_| self.not_text())? {
                cell if self.reads_shown() => self.unescaped(what, cell)?,
                text => text,
            },
            Value::Joined(bytes) => str::from_utf8(bytes).map_err(|_| self.not_text())?,
            Value::Number(text) | Value::Rounded(text) => text,
            Value::Null => return Err(Problem::NoValue(what, "is null")),
            Value::Missing => return Err(Problem::NoValue(what, "is missing")),
            Value::Time(_) => return Err(Problem::Unusable(what, NOT_TEXT)),
            Value::Unusable(why) => return Err(Problem::Unusable(what, why)),
        };
        match check(text) {
            Ok(()) => Ok(text),
            Err(NameError::Empty) => Err(Problem::NoValue(what, "must not be empty")),
            Err(error) => Err(Problem::Name(what, error, shown(text))),
        }
    }

    /// The problem of bytes that are not text.
    pub(crate) fn not_text(&self) -> Problem {
        let binary = Problem::Unusable("a value", "is binary; export the column as text");
        self.detected.encoding.map_or(binary, Problem::Encoding)
    }

    pub(crate) fn invalid(&mut self, line: u64, problem: &Problem) -> Result<(), ReadError> {
        self.has_any = true;
        let element = self.element;
        self.tell(Event::Invalid {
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
    ) -> Result<(), ReadError> {
        if self.warned.contains(&kind) {
            return Ok(());
        }
        self.warned.push(kind);
        let example = &shown(example);
        self.tell(Event::Warning {
            line,
            kind,
            example,
        })
    }

    /// Sends the end-of-file warnings and, even after an error, the totals.
    pub(crate) fn finish(mut self, mut read: Result<(), ReadError>) -> Result<(), ReadError> {
        if let Some(survey) = self.survey {
            let is_settled = survey.is_settled();
            survey.end_file();
            return if is_settled { Ok(()) } else { read };
        }
        let last = self.lines.max(1);
        if read.is_ok() && !self.has_any {
            read = self.warn(last, Warning::Empty, self.name.as_bytes());
        }
        read = read.and_then(|()| self.check_points());
        read = read.and_then(|()| self.check_last_row());
        let zone = self.times.as_ref().and_then(Times::unused_zone);
        if let Some(zone) = zone.filter(|_| read.is_ok() && self.has_items) {
            read = self.warn(last, Warning::UnusedZone, zone.as_bytes());
        }
        read.and(self.tell_end())
    }

    fn tell_end(&mut self) -> Result<(), ReadError> {
        let (lines, trimmed) = (self.lines, self.trimmed);
        self.tell(Event::End { lines, trimmed })
    }
}
