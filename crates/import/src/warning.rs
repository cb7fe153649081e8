//! Warnings that a file is probably misread.
//!
//! Invariant: a warning never changes a value: a changed id would count a second time.

use headcount_model::shell_flag;

use crate::quote::shown;

const TOTALS: &str = "is left out as a total or a footer, because its row lacks a time, an id or a \
    tenant, and adds no amount to the others";
const DECIMAL: &str = "looks like an integer that was exported as a decimal; it counts as written, \
    apart from the same number without the decimal part";
const SKIPPED_TIME: &str = "does not exist in the zone of --tz, whose clocks skip it; it counts \
    as if they had not been set forward yet. Check that the file has that zone's times";
const REPEATED_TIME: &str =
    "occurs twice in the zone of --tz, whose clocks are set back; it counts as the first";
const MIXED_TIMES: &str = "is in a column that has both dates and text; if a spreadsheet \
    converted only some, check that it did not swap their days and months";
const INT96: &str = "is a column of INT96, which does not tell its zone and is read in that of \
    --tz; if Spark or Hive wrote it, use --tz UTC";
const RESPELT: &str = "counts without the quotes of JSON or the trailing zeros of a decimal. \
    Earlier releases kept them, so their load of this file counted other ids or tenants; if there \
    was one, void those, or start the tenant over";
const CLOUD_EVENT: &str = "marks a CloudEvent, but the file is read by its columns. POST /events \
    counts source, a space and id, so an event that is also posted counts twice, and void misses \
    it. Unless an earlier load has counted the file, give it as JSON without a field tenant and \
    without flags for columns";
const UNDATED: &str = "is a CloudEvent without a time, so it is dated now, as by POST /events; \
    another load dates it again";
const UNUSED_ZONE: &str = "of --tz applies to no row: each time has an offset or is a Unix time, \
    which is in UTC. If they are local times all the same, export them without an offset";
const OTHER_IN_PATH: &str = "is the row's own tenant, and counts, but its folder names another one";
const MERGED_TENANT: &str = "is the tenant in the file's path, but its rows count for that of \
    --tenant; omit the flag to keep the tenants apart";
const SEVERAL_ARRAYS: &str = "is read for its rows in more than one object. That is right for \
    pages of an export; if the objects are the rows, name their fields with --id-column and \
    --tenant-column";
const ESCAPED: &str = "is read with its apostrophe, which a CSV export may have added to keep \
    spreadsheets from computing the cell; it then differs from the original. To load an \
    export, write it with --format ndjson";
const QUOTED_ROWS: &str = "is one quoted field, but its lines look like rows; if they are, remove \
    the stray quote and load the file again";
const GUESSED_HEADER: &str = "is taken for the header, as no flag names a column; if it is not the \
    one of the load, the ids are others: add the load's --time-column";

/// A kind of warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Warning {
    /// `NULL` as a dimension, or as a part of an id.
    Null,
    /// `5.0`.
    Decimal,
    /// `1,234`.
    Grouped,
    /// `="005"`.
    Formula,
    /// White space at an end of a value that is not trimmed.
    Padded,
    /// A total or a footer, which is left out.
    Totals,
    /// A file in a folder or an archive, such as a README, that is skipped.
    Skipped,
    /// A row with the names of the columns, which is not clearly a header.
    Header,
    /// A later header that differs from the one before it.
    OtherHeader,
    /// A line above the header that could be a row.
    Title,
    /// A quoted field whose lines could be rows.
    QuotedRows,
    /// A column of floating-point numbers.
    Float,
    /// A local time that its zone skips.
    SkippedTime,
    /// A local time that occurs twice in its zone.
    RepeatedTime,
    /// A sheet with both dates and text in its column of times.
    MixedTimes,
    /// A column of Parquet's legacy INT96 timestamps that is read in a zone other than UTC.
    Int96,
    /// A Parquet JSON or decimal value whose text differs from what an older release counted.
    Respelt,
    /// A CloudEvent that is read by its columns.
    CloudEvent,
    /// A CloudEvent without a time.
    Undated,
    /// A time column in a load without `--time-column`.
    UnusedTimes,
    /// A `--tz` that no time in the file needs. Reported at the end of the file.
    UnusedZone,
    /// A tenant that differs from the one in the file's path.
    OtherInPath,
    /// A tenant in the file's path that differs from `--tenant`.
    MergedTenant,
    /// A second object whose array is read for rows.
    SeveralArrays,
    /// A header that is guessed, because no flag names a column.
    GuessedHeader,
    /// A file without rows.
    Empty,
    /// `'-a` in a table, as a CSV export writes `-a`.
    Escaped,
    /// A byte order mark at the start of a value, but not of its row.
    Marked,
}

impl Warning {
    /// The warning about the value of an id, a tenant or a dimension, if there is one.
    pub(crate) fn of(value: &str) -> Option<Self> {
        if value.starts_with(char::is_whitespace) || value.ends_with(char::is_whitespace) {
            return Some(Self::Padded);
        }
        let Some(rest) = after_digits(value.strip_prefix('-').unwrap_or(value)) else {
            return value.starts_with("=\"").then_some(Self::Formula);
        };
        let fraction = rest
            .strip_prefix(['.', ','])
            .filter(|digits| !digits.is_empty())?;
        let is_group = |group: &str| group.len() == 3 && after_digits(group) == Some("");
        if rest.starts_with(',') && fraction.split(',').all(is_group) {
            return Some(Self::Grouped);
        }
        (fraction.bytes().all(|byte| byte == b'0')).then_some(Self::Decimal)
    }

    /// Whether the only risk is that ids are not the intended ones, and so unknown to the service.
    pub fn concerns_only_ids(self) -> bool {
        matches!(
            self,
            Self::Decimal
                | Self::Grouped
                | Self::Formula
                | Self::Padded
                | Self::Marked
                | Self::Float
                | Self::CloudEvent
                | Self::GuessedHeader
        )
    }

    /// The message, which begins with the example. That is quoted already, except for the column of
    /// [`Self::UnusedTimes`].
    pub fn message(self, example: &str) -> String {
        match self {
            Self::UnusedTimes => {
                let flag = shell_flag("--time-column", example);
                format!("{} {} {flag}", shown(example), self.text())
            }
            _ => format!("{example} {}", self.text()),
        }
    }

    /// The message about `value` in the column of a dimension.
    pub fn dimension_message(self, column: &str, value: &str) -> String {
        let subject = format!("{} in the column {}", shown(value), shown(column));
        match self {
            Self::Null => format!(
                "{subject} {}; {} loads such rows without this dimension",
                self.text(),
                shell_flag("--null", &format!("{column}={value}"))
            ),
            _ => self.message(&subject),
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Null => "looks like a missing value, and counts like any other",
            Self::UnusedTimes => "has times, which are not read; to count the rows by them, add",
            Self::Totals => TOTALS,
            Self::Skipped => "is skipped, because it has this name and lacks the columns",
            Self::Decimal => DECIMAL,
            Self::Grouped => {
                "has thousands separators; it counts as written, apart from the plain number"
            }
            Self::Formula => "looks like a spreadsheet's formula; it counts as written",
            Self::Padded => "begins or ends with white space; it counts as written",
            Self::Header => {
                "could be a header, but is read as a row; give files with different columns as \
                 separate arguments, and use --no-header only for files that have none"
            }
            Self::OtherHeader => {
                "is taken for another header; if it is a row, use --skip-lines and --no-header"
            }
            Self::Title => {
                "is above the header and not loaded; if it is a row, move the header to the top"
            }
            Self::QuotedRows => QUOTED_ROWS,
            Self::Float => {
                "is a column of floating-point numbers; whole ones count as their digits, without \
                 a decimal part"
            }
            Self::SkippedTime => SKIPPED_TIME,
            Self::RepeatedTime => REPEATED_TIME,
            Self::MixedTimes => MIXED_TIMES,
            Self::Int96 => INT96,
            Self::Respelt => RESPELT,
            Self::CloudEvent => CLOUD_EVENT,
            Self::Undated => UNDATED,
            Self::UnusedZone => UNUSED_ZONE,
            Self::OtherInPath => OTHER_IN_PATH,
            Self::MergedTenant => MERGED_TENANT,
            Self::SeveralArrays => SEVERAL_ARRAYS,
            Self::GuessedHeader => GUESSED_HEADER,
            Self::Escaped => ESCAPED,
            Self::Marked => "begins with an invisible byte order mark; it counts as written",
            Self::Empty => "has no rows",
        }
    }
}

/// What follows the digits with which `text` begins; `None` if there are none.
pub(crate) fn after_digits(text: &str) -> Option<&str> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (digits > 0).then(|| &text[digits..])
}
