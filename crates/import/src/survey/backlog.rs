//! Keeps the rows that wait until a column's spelling is settled.
//!
//! Invariant: the rows come back unchanged and in order. Beyond [`MEMORY_BYTES_MAX`] they are in a
//! temporary file that has no name.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use headcount_model::Decimal;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tempfile::SpooledTempFile;

use crate::time::{Moment, without_format};
use crate::value::Value;
use crate::{ReadingOptions, Shown};

const MEMORY_BYTES_MAX: usize = 4 << 20;
const BUFFER_BYTES: usize = 64 << 10;

/// The amounts and dimensions of a `--readings` row, with their names.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Posted {
    pub columns: ReadingOptions,
    pub values: Vec<Option<Decimal>>,
    pub dimensions: Vec<Cow<'static, str>>,
}

/// What is known about a row beside its wanted values.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Context {
    /// The number of the row in its JSON array.
    pub element: Option<u64>,
    /// In a table, or with `--id-from-row`: whether any of its cells has the word `Total`.
    pub says_total: bool,
    /// Its cell in a column of currencies that no flag selects.
    pub currency: Vec<u8>,
    /// Whether the row is a CloudEvent that is read as a reading.
    pub is_cloud_event: bool,
    /// The `revision` field of a CloudEvent or of a `--readings` row.
    pub revision: Option<u64>,
    pub has_invalid_revision: bool,
    /// In a void, what the row shows.
    pub shown: Shown,
    pub posted: Posted,
}

/// A row is its line, its context and its values, each as a tag, a length and bytes.
pub(crate) struct HeldRows {
    /// The number of rows.
    pub len: u64,
    rows: BufWriter<SpooledTempFile>,
    /// The reasons of [`Value::Unusable`], which are stored as their positions here.
    reasons: Vec<&'static str>,
}

pub(crate) struct Replay {
    rows: BufReader<SpooledTempFile>,
    reasons: Vec<&'static str>,
}

impl HeldRows {
    pub(crate) fn new() -> Self {
        Self {
            len: 0,
            rows: BufWriter::with_capacity(BUFFER_BYTES, SpooledTempFile::new(MEMORY_BYTES_MAX)),
            reasons: Vec::new(),
        }
    }

    /// Begins a row. Its values follow.
    pub(crate) fn begin_row(&mut self, line: u64, context: &Context) -> io::Result<()> {
        self.len += 1;
        self.rows.write_all(&line.to_ne_bytes())?;
        if *context == Context::default() {
            return self.write(b'0', b"");
        }
        self.write(b'c', &serde_json::to_vec(context)?)
    }

    pub(crate) fn add(&mut self, value: &Value<'_>) -> io::Result<()> {
        match value {
            Value::Text(bytes) => self.write(b't', bytes),
            Value::Joined(bytes) => self.write(b'j', bytes),
            Value::Number(text) => self.write(b'n', text.as_bytes()),
            Value::Rounded(text) => self.write(b'r', text.as_bytes()),
            Value::Time(moment) => self.write(b'd', moment.to_string().as_bytes()),
            Value::Null => self.write(b'0', b""),
            Value::Missing => self.write(b'-', b""),
            Value::Unusable(why) => {
                let known = self.reasons.iter().position(|reason| reason == why);
                let at = known.unwrap_or(self.reasons.len());
                self.reasons.extend(known.is_none().then_some(*why));
                self.write(b'u', at.to_string().as_bytes())
            }
        }
    }

    fn write(&mut self, tag: u8, bytes: &[u8]) -> io::Result<()> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.rows.write_all(&[tag])?;
        self.rows.write_all(&length.to_ne_bytes())?;
        self.rows.write_all(bytes)
    }

    pub(crate) fn replay(self) -> io::Result<Replay> {
        let mut rows = self.rows.into_inner()?;
        rows.rewind()?;
        Ok(Replay {
            rows: BufReader::with_capacity(BUFFER_BYTES, rows),
            reasons: self.reasons,
        })
    }
}

impl Replay {
    /// The next row's line and context. Its values replace `values`.
    pub(crate) fn next(&mut self, values: &mut [Value<'_>]) -> io::Result<Option<(u64, Context)>> {
        if self.rows.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let line = u64::from_ne_bytes(self.array()?);
        let context = match self.read()? {
            (b'c', json) => serde_json::from_slice(&json)?,
            _ => Context::default(),
        };
        for value in values {
            *value = self.value()?;
        }
        Ok(Some((line, context)))
    }

    fn value(&mut self) -> io::Result<Value<'static>> {
        let (tag, bytes) = self.read()?;
        let text = |bytes| String::from_utf8(bytes).map_err(io::Error::other);
        let value = match tag {
            b't' => Some(Value::Text(bytes.into())),
            b'j' => Some(Value::Joined(bytes)),
            b'n' => Some(Value::Number(text(bytes)?.into())),
            b'r' => Some(Value::Rounded(text(bytes)?.into())),
            b'd' => Some(moment(&text(bytes)?).map_or(Value::Unusable("is no time"), Value::Time)),
            b'0' => Some(Value::Null),
            b'-' => Some(Value::Missing),
            _ => (text(bytes)?.parse().ok())
                .and_then(|at: usize| self.reasons.get(at).copied().map(Value::Unusable)),
        };
        Ok(value.ok_or(io::ErrorKind::InvalidData)?)
    }

    fn read(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let [tag] = self.array()?;
        let mut bytes = vec![0; u32::from_ne_bytes(self.array()?) as usize];
        self.rows.read_exact(&mut bytes).map(|()| (tag, bytes))
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.rows.read_exact(&mut bytes).map(|()| bytes)
    }
}

/// Reads a displayed [`Moment`]. An instant beyond the calendar is displayed as a number.
fn moment(text: &str) -> Option<Moment> {
    let instant = text.parse::<Timestamp>().map(Moment::at);
    let other = || without_format(text).ok().filter(|_| text.contains(':'));
    instant.ok().or_else(other)
}
