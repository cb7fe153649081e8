//! The events and errors that reading a file yields.
//!
//! Invariant: text from a file is quoted and shortened in every message.

use std::borrow::Cow;
use std::fmt;
use std::io;

use headcount_model::{Decimal, NameError};
use serde::Serialize;
use thiserror::Error;

use crate::quote::{listed, shown};
use crate::{ROW_BYTES_MAX, ReadingOptions, Shown, Suspect, TimeFault, Warning};

/// One output of the reader. Lines count from 1; in Parquet and xlsx they are rows.
#[derive(Debug)]
pub enum ReaderEvent<'a> {
    /// The following events belong to this archive member. The name starts with the archive's name.
    Member(&'a str),
    /// A cancellation point during a check of the input, which yields no rows.
    Checking,
    /// The detected format. Sent before the first row, and again if a nested array is found later.
    Detected(&'a Detected),
    /// With [`crate::ImportOptions::for_void`]: what the next row shows in cells that no flag
    /// selects.
    Shown(&'a Shown),
    /// A valid item.
    Item {
        /// Where its row begins.
        line: u64,
        /// Its id.
        id: &'a str,
        /// Its tenant.
        tenant: &'a str,
        /// Its time in Unix seconds, if [`crate::ImportOptions::time`] is set or it is a
        /// CloudEvent.
        time: Option<i64>,
    },
    /// A valid reading, in place of an item, if [`crate::ImportOptions::readings`] is set.
    Reading {
        /// Where its row begins.
        line: u64,
        /// The reading.
        reading: ImportedReading<'a>,
    },
    /// A row that is left out: by [`crate::ImportOptions::nulls`], or as a total or a footer.
    Null,
    /// An amount of the row that the next `Null` reports, if that row lacks its id or tenant.
    LeftOut {
        /// Its meter.
        meter: &'a str,
        /// The amount.
        value: Decimal,
    },
    /// An invalid row.
    Invalid {
        /// Where it begins.
        line: u64,
        /// The row's position in a JSON array, from 1: a line may hold many rows.
        element: Option<u64>,
        /// What is wrong.
        problem: &'a RowProblem,
    },
    /// A column's cells have settled its spelling.
    Decided {
        /// The line of the deciding cell.
        line: u64,
        /// That cell, quoted.
        example: &'a str,
        /// The flag that says the same.
        flag: &'a str,
    },
    /// The unit of amounts in the next reading.
    Unit {
        /// Where its row begins.
        line: u64,
        /// The unit.
        unit: Unit<'a>,
    },
    /// No row of a JSON file has a field that the options name. Another file may.
    NoField {
        /// The first row's line.
        line: u64,
        /// The field.
        name: &'a str,
        /// The error, if no file has the field.
        why: &'a str,
    },
    /// A pipe's rows wait from here on, until a column's spelling is settled.
    Waiting {
        /// The line of the doubtful cell.
        line: u64,
        /// The cell, and the flags that would settle it.
        doubt: &'a str,
    },
    /// A sign that the file may be misread. Each kind is reported once per file.
    Warning {
        /// The line of the first occurrence.
        line: u64,
        /// The kind.
        kind: Warning,
        /// The text in question, quoted.
        example: &'a str,
    },
    /// A suspicious value of a dimension. Each kind is reported once per file and column.
    DimensionWarning {
        /// The line of the first occurrence.
        line: u64,
        /// The column, as the options name it.
        column: &'a str,
        /// The kind.
        kind: Warning,
        /// The value, as it is loaded.
        value: &'a str,
    },
    /// No more of the file is read, for whatever reason.
    End {
        /// Lines read, including headers and blank lines.
        lines: u64,
        /// Rows from which spaces around a field were removed.
        trimmed: u64,
        /// Rows that still waited for a spelling, and so have become no event.
        waiting: u64,
    },
}

/// A valid reading.
#[derive(Debug, Clone, Copy)]
pub struct ImportedReading<'a> {
    /// Its id; with [`ReadingOptions::id_from_row`], the hash of its row.
    pub id: &'a str,
    /// Its tenant.
    pub tenant: &'a str,
    /// Its time in Unix milliseconds, if [`crate::ImportOptions::time`] is set.
    pub time_ms: Option<i64>,
    /// Its revision.
    pub revision: u64,
    /// The names of the values and dimensions: from the options or, with
    /// [`ReadingOptions::as_posted`], from the row.
    pub columns: &'a ReadingOptions,
    /// An amount for each of [`ReadingOptions::values`], unless it is left out.
    pub values: &'a [Option<Decimal>],
    /// A text for each of [`ReadingOptions::dimensions`]; empty if the dimension is absent.
    pub dimensions: &'a [Cow<'a, str>],
    /// Whether the row is a post or an export, whose names no spreadsheet has changed.
    pub has_exact_names: bool,
    /// Whether a cell of the row has the word `Total`.
    pub says_total: bool,
}

/// A currency, or what else keeps amounts from being added up. All units of one `tenant` and
/// `meter` in a load must agree.
#[derive(Debug, Clone, Copy)]
pub struct Unit<'a> {
    /// The tenant of the row.
    pub tenant: &'a str,
    /// The meter whose amount shows the unit; empty for a column of units.
    pub meter: &'a str,
    /// Its symbol or code.
    pub name: &'a str,
    /// What to do if units differ.
    pub remedy: &'static str,
}

/// How a file is read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Detected {
    /// The name of a [`crate::FileFormat`].
    pub format: &'static str,
    /// `gzip`, `zstd` or `zip`.
    pub compression: Option<&'static str>,
    /// The encoding of text.
    pub encoding: Option<&'static str>,
    /// The character between fields.
    pub delimiter: Option<char>,
    /// The sheet of a workbook.
    pub sheet: Option<String>,
    /// The array of a JSON object that has the rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub array: Option<String>,
    /// The line of the header.
    pub header_line: Option<u64>,
    /// The id column (empty with `--id-from-row`), then the tenant column unless `--tenant` is set.
    pub columns: Vec<String>,
    /// The column of the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_column: Option<String>,
    /// The columns of the values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub value_columns: Vec<String>,
    /// The columns of the dimensions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dimension_columns: Vec<String>,
}

impl fmt::Display for Detected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column = |at: usize, what| match self.columns.get(at)?.as_str() {
            "" => Some(format!("{what} from the row")),
            name => Some(format!("{what} from {}", shown(name))),
        };
        let all = |names: &[String], what| {
            (!names.is_empty()).then(|| format!("{what} from {}", listed(names)))
        };
        let parts = [
            self.compression.map(str::to_owned),
            self.encoding.map(str::to_owned),
            self.delimiter
                .map(|delimiter| format!("delimiter {delimiter:?}")),
            self.sheet
                .as_ref()
                .map(|sheet| format!("sheet {}", shown(sheet))),
            (self.array.as_ref()).map(|array| format!("rows from the array {}", shown(array))),
            self.header_line
                .map(|line| format!("header on line {line}")),
            column(0, "id"),
            column(1, "tenant"),
            (self.time_column.as_ref()).map(|name| format!("time from {}", shown(name))),
            all(&self.value_columns, "values"),
            all(&self.dimension_columns, "dimensions"),
        ];
        f.write_str(self.format)?;
        parts
            .iter()
            .flatten()
            .try_for_each(|part| write!(f, ", {part}"))
    }
}

/// Why a row is invalid. Unless noted, a leading `&str` names the field: `id`, `tenant` or `time`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RowProblem {
    /// The row exceeds `ROW_BYTES_MAX`.
    #[error("longer than {ROW_BYTES_MAX} bytes")]
    TooLong,
    /// A JSON value exceeds the same limit.
    #[error(
        "longer than {ROW_BYTES_MAX} bytes; if the rows are inside it, take all of them out \
         first, as with jq .data for an array, or jq '[.[]]' for an object of rows (before 1.7, jq \
         rounds long numbers)"
    )]
    JsonTooLong,
    /// A quoted field has no closing quote.
    #[error(
        "the quote that opens a field here is never closed within the 1 MiB of a row; close it, or \
         use --quotes none if quotes are text"
    )]
    Unclosed,
    /// A quoted field continues after its closing quote.
    #[error(
        "there is text after the closing quote of a field; inside quotes, write each quote twice, \
         or use --quotes backslash or --quotes none"
    )]
    BehindQuote,
    /// The wrong number of fields: actual, then expected.
    #[error(
        "wrong number of fields: {0} instead of {1}; look for a missing field or line end, an \
         extra delimiter, or one that should be in quotes"
    )]
    Width(usize, usize),
    /// The row is not a JSON object.
    #[error("{0}")]
    Json(String),
    /// The row is a CloudEvent that the service would refuse, for this reason.
    #[error("as a CloudEvent: {0}")]
    CloudEvent(String),
    /// The bytes are not text in this encoding.
    #[error("it is not {0}; name the file's encoding, such as --encoding windows-1252")]
    Encoding(&'static str),
    /// The field has no value; the second string says whether it is null, missing or empty.
    #[error("{0} {1}; --null '' leaves such rows out")]
    NoValue(&'static str, &'static str),
    /// No row so far has the field.
    #[error("{0}")]
    NoField(String),
    /// The value is of a kind that can't be used; the second text says which.
    #[error("{0} {1}")]
    Unusable(&'static str, &'static str),
    /// The text breaks a rule of ids and tenants.
    #[error("{0} {1}: {2}")]
    Name(&'static str, NameError, String),
    /// An invalid event time: the quoted value, and the reason.
    #[error("time {0} {1}")]
    Time(String, TimeFault),
    /// A `value` or a `dimension`, its text and column, and why it can't be used.
    #[error("{0} {1} {2}")]
    Cell(&'static str, String, &'static str),
    /// The value stands for others, or has been changed by an export.
    #[error("{} {}", .0, .2.message(.1))]
    Suspect(&'static str, String, Suspect),
    /// A cell of a pipe is spelt unlike the rows before it, as the text says.
    #[error("{0}")]
    Contradiction(String),
    /// The row has an amount, but no time, as the inner problem says. The text is its first cell.
    #[error(
        "{0}. The row {1} is no total either, because the rows with a time have another sum; \
         correct or remove it"
    )]
    NoTotal(Box<RowProblem>, String),
}

impl RowProblem {
    /// The message without what varies from row to row. The number of kinds is bounded.
    pub fn kind(&self) -> String {
        match self {
            Self::Width(..) => "wrong number of fields".to_owned(),
            Self::Json(_) => "not a JSON object".to_owned(),
            Self::CloudEvent(_) => "not a valid CloudEvent".to_owned(),
            Self::NoField(_) => "a field is missing".to_owned(),
            Self::Name(what, error, _) => format!("{what} {error}"),
            Self::Time(_, fault) => format!("time {}", fault.kind()),
            Self::Cell(what, _, why) => format!("a {what} {why}"),
            Self::Suspect(what, _, suspect) => format!("{what} {}", suspect.text()),
            Self::Contradiction(_) => "spelt unlike the rows before it".to_owned(),
            Self::NoTotal(problem, _) => problem.kind(),
            other => other.to_string(),
        }
    }
}

/// Why the rest of a file is not read.
#[derive(Debug, Error)]
pub enum FileReadError {
    /// The caller has cancelled the read.
    #[error("the reading was stopped")]
    Stopped,
    /// An error of the operating system.
    #[error(transparent)]
    Io(io::Error),
    /// The file as a whole can't be used.
    #[error("{0}")]
    File(String),
    /// The file can't be used from this line on.
    #[error("line {0}: {1}")]
    Line(u64, String),
}

impl From<io::Error> for FileReadError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
    }
}
