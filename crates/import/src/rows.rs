//! Turns the values of a row into an event, in the same way for every format.
//!
//! Invariant: an item has the bytes of its values unchanged, and the service would accept it.

use std::borrow::{Borrow, Cow};

use headcount_model::{CheckedTenant, NameError, check_item_id};

use crate::event::shown;
use crate::time::{Moment, Times};
use crate::{Detected, Event, Format, Options, Problem, ReadError, Sink, Warning};

/// Why a cell is no id and no tenant.
pub(crate) const NOT_TEXT: &str = "is a date, a time or a boolean; format the column as text";

/// The id, the tenant or the time of a row, as its format has it.
#[derive(Debug, Clone)]
pub(crate) enum Value<'a> {
    Text(Cow<'a, [u8]>),
    /// What the format itself stores as a date or a time.
    #[cfg_attr(
        not(any(feature = "parquet", feature = "xlsx")),
        expect(dead_code, reason = "text has no such values")
    )]
    Time(Moment),
    Null,
    Missing,
    /// Why, as the end of a sentence that begins with `id`, `tenant` or `time`.
    Unusable(&'static str),
}

/// The rows of one file on their way to the sink.
pub(crate) struct Rows<'a> {
    pub name: &'a str,
    pub options: &'a Options,
    pub detected: Detected,
    /// Lines that were read to their end.
    pub lines: u64,
    pub trimmed: u64,
    /// The number of the current row in its JSON array.
    pub element: Option<u64>,
    /// Whether there was a row, valid or not.
    pub has_any: bool,
    times: Option<Times<'a>>,
    warned: Vec<Warning>,
    sink: Sink<'a>,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(name: &'a str, options: &'a Options, sink: Sink<'a>) -> Self {
        let mut rows = Self {
            name,
            options,
            detected: Detected::default(),
            lines: 0,
            trimmed: 0,
            element: None,
            has_any: false,
            times: options.time.as_ref().map(Times::new),
            warned: Vec::new(),
            sink,
        };
        rows.name_columns(options.wanted().into_iter().map(str::to_owned).collect());
        rows
    }

    /// Notes what the file calls the wanted columns.
    pub(crate) fn name_columns(&mut self, mut names: Vec<String>) {
        self.detected.time_column = names.pop_if(|_| self.options.time.is_some());
        self.detected.columns = names;
    }

    /// Tells what was detected.
    pub(crate) fn begin(&mut self, format: Format) -> Result<(), ReadError> {
        self.detected.format = format.name();
        (self.sink)(Event::Detected(&self.detected))
    }

    /// Takes a row, which has a `value` for each index of the wanted columns.
    #[inline]
    pub(crate) fn row<'v, V: Borrow<Value<'v>>>(
        &mut self,
        line: u64,
        value: impl Fn(usize) -> V,
    ) -> Result<(), ReadError> {
        let tenant = self.options.tenant.is_none().then(|| value(1));
        let time = self.options.time_index().map(&value);
        let (tenant, time) = (tenant.as_ref(), time.as_ref());
        self.item(
            line,
            value(0).borrow(),
            tenant.map(V::borrow),
            time.map(V::borrow),
        )
    }

    fn item(
        &mut self,
        line: u64,
        id: &Value<'_>,
        tenant: Option<&Value<'_>>,
        time: Option<&Value<'_>>,
    ) -> Result<(), ReadError> {
        self.has_any = true;
        if self.is_null(id) || tenant.is_some_and(|tenant| self.is_null(tenant)) {
            return (self.sink)(Event::Null);
        }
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
                Ok(seconds) => Some(seconds),
                Err(problem) => return self.invalid(line, &problem),
            },
        };
        for value in [Some(id), tenant.map(|_| name)].into_iter().flatten() {
            if let Some(kind) = Warning::of(value).or_else(|| self.garbled(value)) {
                self.warn(line, kind, value.as_bytes())?;
            }
        }
        (self.sink)(Event::Item {
            line,
            id,
            tenant: name,
            time,
        })
    }

    /// The Unix seconds of a row. A flag that the file's first time lacks ends the reading, even
    /// if invalid rows are skipped: all would be.
    fn time(&mut self, line: u64, value: &Value<'_>) -> Result<Result<i64, Problem>, ReadError> {
        let unusable = |why| Ok(Err(Problem::Unusable("time", why)));
        let (times, text) = match (&mut self.times, value) {
            (_, Value::Null) => return unusable("is null"),
            (None, _) | (_, Value::Missing) => return unusable("is missing"),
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
            Ok((seconds, warning)) => {
                let warning = warning.or(times.is_mixed().then_some(Warning::MixedTimes));
                if let Some(kind) = warning {
                    self.warn(line, kind, example().as_bytes())?;
                }
                Ok(Ok(seconds))
            }
            Err(fault) => {
                let ends = fault.lacks_flag() && !times.has_any();
                match Problem::Time(shown(example()), fault) {
                    problem if ends => Err(ReadError::Line(line, problem.to_string())),
                    problem => Ok(Err(problem)),
                }
            }
        }
    }

    /// Text in a single-byte encoding is hardly ever valid UTF-8 by chance.
    fn garbled(&self, value: &str) -> Option<Warning> {
        let encoding = self
            .options
            .encoding
            .filter(|it| it.is_single_byte() && !value.is_ascii())?;
        let is_used = self.detected.encoding == Some(encoding.name());
        (is_used && str::from_utf8(&encoding.encode(value).0).is_ok()).then_some(Warning::Garbled)
    }

    pub(crate) fn is_null(&self, value: &Value<'_>) -> bool {
        self.options.nulls.iter().any(|null| match value {
            Value::Text(text) => null.as_bytes() == &**text,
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
            Value::Text(bytes) => str::from_utf8(bytes).map_err(|_| self.not_text())?,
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
        (self.sink)(Event::Invalid {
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
        (self.sink)(Event::Warning {
            line,
            kind,
            example,
        })
    }

    /// Tells the totals, however the reading ended.
    pub(crate) fn finish(mut self, mut read: Result<(), ReadError>) -> Result<(), ReadError> {
        if read.is_ok() && !self.has_any {
            read = self.warn(self.lines.max(1), Warning::Empty, self.name.as_bytes());
        }
        let (lines, trimmed) = (self.lines, self.trimmed);
        read.and((self.sink)(Event::End { lines, trimmed }))
    }
}
