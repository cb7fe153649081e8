//! Turns the values of a row into an event, in the same way for every format.
//!
//! Invariant: an item has the bytes of its values unchanged, and the service would accept it.

use std::borrow::Cow;

use headcount_model::{CheckedTenant, NameError, check_item_id};

use crate::event::shown;
use crate::{Detected, Event, Format, Options, Problem, ReadError, Sink, Warning};

/// The id or the tenant of a row, as its format has it.
#[derive(Debug, Clone)]
pub(crate) enum Value<'a> {
    Text(Cow<'a, [u8]>),
    Null,
    Missing,
    /// Why, as the end of a sentence that begins with `id` or `tenant`.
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
    warned: Vec<Warning>,
    sink: Sink<'a>,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(name: &'a str, options: &'a Options, sink: Sink<'a>) -> Self {
        let columns = options.wanted().into_iter().map(str::to_owned).collect();
        Self {
            name,
            options,
            detected: Detected {
                columns,
                ..Detected::default()
            },
            lines: 0,
            trimmed: 0,
            element: None,
            has_any: false,
            warned: Vec::new(),
            sink,
        }
    }

    /// Tells what was detected.
    pub(crate) fn begin(&mut self, format: Format) -> Result<(), ReadError> {
        self.detected.format = format.name();
        (self.sink)(Event::Detected(&self.detected))
    }

    /// Takes a row. It has no `tenant` if the options give one.
    pub(crate) fn row(
        &mut self,
        line: u64,
        id: &Value<'_>,
        tenant: Option<&Value<'_>>,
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
        for value in [Some(id), tenant.map(|_| name)].into_iter().flatten() {
            if let Some(kind) = Warning::of(value).or_else(|| self.garbled(value)) {
                self.warn(line, kind, value.as_bytes())?;
            }
        }
        (self.sink)(Event::Item {
            line,
            id,
            tenant: name,
        })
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

    fn is_null(&self, value: &Value<'_>) -> bool {
        self.options.nulls.iter().any(|null| match value {
            Value::Text(text) => null.as_bytes() == &**text,
            Value::Null | Value::Missing => true,
            Value::Unusable(_) => false,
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
