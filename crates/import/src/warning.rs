//! Warnings that a file is probably misread.
//!
//! Invariant: a warning never changes a value: a changed id would count a second time.

use crate::quote::shown;

/// What exporters write for a missing value, matched case-insensitively.
const NULLS: [&str; 19] = [
    "NULL",
    "\\N",
    "NA",
    "N/A",
    "NaN",
    "None",
    "nil",
    "undefined",
    "<NA>",
    "(null)",
    "<nil>",
    "-",
    "#N/A",
    "#REF!",
    "#VALUE!",
    "#DIV/0!",
    "#NAME?",
    "#NUM!",
    "#NULL!",
];

/// The labels of subtotal rows in spreadsheets, matched case-insensitively.
const TOTALS: [&str; 11] = [
    "total",
    "totals",
    "subtotal",
    "sub-total",
    "sous-total",
    "gesamtsumme",
    "summe",
    "zwischensumme",
    "gesamt",
    "ergebnis",
    "gesamtergebnis",
];

const SUBTOTAL: &str = "looks like a row of subtotals, whose amounts are added like any others; \
    if it is one, remove such rows from the file";
const DECIMAL: &str = "looks like an integer that was exported as a decimal; it counts as written, \
    apart from the same number without the decimal part";
const EXPONENT: &str = "looks like a long number that a spreadsheet rounded, so that different \
    values may count as one; export the column as text";
const LOST_DIGITS: &str = "is a number so long that its last digits are lost, so that different \
    values may count as one; export the column as text";
const SKIPPED_TIME: &str = "does not exist in the zone of --tz, whose clocks skip it; it counts \
    as if they had not been set forward yet. Check that the file has that zone's times";
const REPEATED_TIME: &str =
    "occurs twice in the zone of --tz, whose clocks are set back; it counts as the first";
const MIXED_TIMES: &str = "is in a column that has both dates and text; if a spreadsheet \
    converted only some, check that it did not swap their days and months";
const INT96: &str = "is a column of INT96, which does not tell its zone and is read in that of \
    --tz; if Spark or Hive wrote it, use --tz UTC";
const ERROR_CELL: &str = "looks like a spreadsheet's error, and counts like any other value; \
    correct the formula, or leave such rows out with --null";
const DIMENSION_ERROR_CELL: &str = "looks like a spreadsheet's error, and counts like any other \
    value; correct the formula, or load such rows without this dimension by --null COLUMN=TEXT";
const UNCALCULATED: &str = "has formulas whose stored result is 0, as pandas and XlsxWriter leave \
    those that were never calculated, so all such rows count as one; recalculate the workbook in a \
    spreadsheet and save it";
const RESPELT: &str = "counts without the quotes of JSON or the trailing zeros of a decimal. \
    Earlier releases kept them, so their load of this file counted other ids or tenants; if there \
    was one, void those, or start the tenant over";
const CLOUD_EVENT: &str = "marks a CloudEvent, but the file is read by its columns. POST /events \
    counts source, a space and id, so an event that is also posted counts twice, and void misses \
    it. Unless an earlier load has counted the file, give it as JSON without a field tenant and \
    without flags for columns";
const UNDATED: &str = "is a CloudEvent without a time, so it is dated now, as by POST /events; \
    another load dates it again";
const SWAPPED_TIME: &str = "fits --time-format only with day and month swapped; if the other rows \
    have that order too, those up to the 12th count in wrong months";
const TICKS: &str = "looks like .NET's ticks, but counts as a Unix time in nanoseconds, around \
    1990; for ticks, use --time-format ticks and --tz";
const UNUSED_ZONE: &str = "of --tz applies to no row: each time has an offset or is a Unix time, \
    which is in UTC. If they are local times all the same, export them without an offset";
const OTHER_IN_PATH: &str = "is the row's own tenant, and counts, but its folder names another one";
const MERGED_TENANT: &str = "is the tenant in the file's path, but its rows count for that of \
    --tenant; omit the flag to keep the tenants apart";
const TABLE_LOG: &str = "is the log of this file's table, and is not read, so files that it has \
    removed or never committed count too; export the table, and load that";
const SEVERAL_ARRAYS: &str = "is read for its rows in more than one object. That is right for \
    pages of an export; if the objects are the rows, name their fields with --id-column and \
    --tenant-column";
const POINT: &str = "counts with decimals, but its point may stand between thousands; --decimal . \
    confirms it, and --decimal , with --revision corrects it";
const CURRENCIES: &str = "has another currency than the rows above, and is added to them as it \
    is; load each currency into a meter of its own";
const ROUNDED_AMOUNT: &str = "looks like an amount that a spreadsheet rounded, and counts as \
    written; export the column as numbers without an exponent";
const UNCALCULATED_AMOUNTS: &str = "has only formulas whose stored result is 0, as if they were \
    never calculated; recalculate the workbook, save it, and load it with --revision";
const NO_FIELD: &str = "is in no row, so no reading has it; if the name is wrong, correct it and \
    load the file with --revision";
const UNUSED_VALUES: &str = "has amounts, which are not read: the rows are taken for items or \
    events. To take them for readings, add --readings, or --value-column to load a table";
const ESCAPED: &str = "is read with its apostrophe, which a CSV export may have added to keep \
    spreadsheets from computing the cell; it then differs from the original. To load an \
    export, write it with --format ndjson";
const SUM_OF_ROWS: &str = "in the last row is the sum of the rows above, and counts like any \
    other amount. If the row is their total, remove it from the file, and void it if it was \
    loaded, which cannot be undone";
const QUOTED_ROWS: &str = "is one quoted field, but its lines look like rows; if they are, remove \
    the stray quote and load the file again";
const GARBLED: &str = "looks like UTF-8 that --encoding garbles; omit the flag for this file";
const GUESSED_HEADER: &str = "is taken for the header, as no flag names a column; if it is not the \
    one of the load, the ids are others: add the load's --time-column";

/// A kind of warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Warning {
    /// This marker of a missing value.
    Null(&'static str),
    /// `5.0`.
    Decimal,
    /// `1.23457E+15`.
    Exponent,
    /// `1,234`.
    Grouped,
    /// `="005"`.
    Formula,
    /// White space at an end of a value that is not trimmed.
    Padded,
    /// `Total`.
    Total,
    /// A cell of a reading like `Subtotal` or `large Total`.
    Subtotal,
    /// A row with the names of the columns, which is not clearly a header.
    Header,
    /// A later header that differs from the one before it.
    OtherHeader,
    /// UTF-8 that is read in another encoding.
    Garbled,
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
    /// `#SPILL!`, or an error in another language.
    ErrorCell,
    /// A formula with a placeholder for its result.
    Uncalculated,
    /// A Parquet JSON or decimal value whose text differs from what an older release counted.
    Respelt,
    /// A CloudEvent that is read by its columns.
    CloudEvent,
    /// A CloudEvent without a time.
    Undated,
    /// An invalid time that the format would read with day and month swapped.
    SwappedTime,
    /// A Unix time that is likely .NET's ticks.
    Ticks,
    /// A time column in a load without `--time-column`.
    UnusedTimes,
    /// A `--tz` that no time in the file needs. Reported at the end of the file.
    UnusedZone,
    /// A tenant that differs from the one in the file's path.
    OtherInPath,
    /// A tenant in the file's path that differs from `--tenant`.
    MergedTenant,
    /// A table's transaction log, which lists its current files but is not read.
    TableLog,
    /// A second object whose array is read for rows.
    SeveralArrays,
    /// Amounts like `1.137` without `--decimal`. Reported at the end of the file.
    Point,
    /// A second currency in a column.
    Currencies,
    /// An amount like `1.23457E+15`.
    RoundedAmount,
    /// A column of amounts whose formulas all have a placeholder for their result.
    UncalculatedAmounts,
    /// A value or a dimension that no JSON row has. Reported at the end of the file.
    NoField,
    /// A header that is guessed, because no flag names a column.
    GuessedHeader,
    /// A file without rows.
    Empty,
    /// A posted reading, or the header of exported readings, in a load of items or events.
    UnusedValues,
    /// `'-a` in a table, as a CSV export writes `-a`.
    Escaped,
    /// A byte order mark at the start of a value, but not of its row.
    Marked,
    /// A last row whose amount is the sum of the others. Reported at the end of the file.
    SumOfRows,
    /// A dimension that is stored as a float with too few digits. As an id, it would be invalid.
    LostDigits,
}

impl Warning {
    /// The warning about the value of an id, a tenant or a dimension, if there is one.
    pub(crate) fn of(value: &str) -> Option<Self> {
        if value.starts_with(char::is_whitespace) || value.ends_with(char::is_whitespace) {
            return Some(Self::Padded);
        }
        if let Some(rest) = after_digits(value.strip_prefix('-').unwrap_or(value)) {
            return Self::of_number(rest);
        }
        // Most ids return here.
        if value.as_bytes().last()?.is_ascii_digit() {
            // LibreOffice's errors.
            return value.starts_with("Err:5").then_some(Self::ErrorCell);
        }
        let is = |word: &&str| word.eq_ignore_ascii_case(value);
        let null = NULLS.into_iter().find(is).map(Self::Null);
        null.or(is_error_cell(value).then_some(Self::ErrorCell))
            .or(value.starts_with("=\"").then_some(Self::Formula))
            .or(["Total", "Totals", "Subtotal", "Grand total"]
                .iter()
                .any(is)
                .then_some(Self::Total))
    }

    /// The warning if a reading's cell looks like the label of a subtotal row.
    pub(crate) fn of_label(text: &str) -> Option<Self> {
        let text = text.trim().trim_end_matches(':');
        let is_one = |word: &str| TOTALS.iter().any(|total| total.eq_ignore_ascii_case(word));
        let (first, last) = (text.split(' ').next()?, text.rsplit(' ').next()?);
        // Many real names begin with `Total`, but few continue in these ways.
        let rest = text[first.len()..].trim_matches([' ', '(', ')']);
        let is_currency = rest.len() == 3 && rest.bytes().all(|byte| byte.is_ascii_uppercase());
        let is_qualified = is_currency || rest.starts_with("for ") || rest == "général";
        let is_introduced = ["subtotal", "summe"]
            .iter()
            .any(|word| first.eq_ignore_ascii_case(word));
        // As in AWS's `InvoiceTotal`.
        let is_ended = is_one(last) || last.ends_with("Total") || text == "Sum";
        (is_ended || is_introduced || is_one(first) && is_qualified).then_some(Self::Subtotal)
    }

    /// The warning about a value that begins with digits. `rest` is what follows them.
    fn of_number(rest: &str) -> Option<Self> {
        let is_digits = |text| after_digits(text) == Some("");
        let Some(fraction) = rest.strip_prefix(['.', ',']) else {
            // Without the sign, `12e45` is more likely hexadecimal.
            let exponent = rest.strip_prefix(['e', 'E'])?.strip_prefix('+')?;
            return is_digits(exponent).then_some(Self::Exponent);
        };
        if let Some(exponent) = after_digits(fraction)?.strip_prefix(['e', 'E']) {
            return is_digits(exponent.trim_start_matches(['+', '-'])).then_some(Self::Exponent);
        }
        if rest.starts_with(',')
            && fraction
                .split(',')
                .all(|group| group.len() == 3 && is_digits(group))
        {
            return Some(Self::Grouped);
        }
        fraction
            .bytes()
            .all(|byte| byte == b'0')
            .then_some(Self::Decimal)
    }

    /// Whether the only risk is that ids are not the intended ones, and so unknown to the service.
    #[must_use]
    pub fn concerns_only_ids(self) -> bool {
        matches!(
            self,
            Self::Decimal
                | Self::Grouped
                | Self::Formula
                | Self::Padded
                | Self::Garbled
                | Self::Marked
                | Self::Float
                | Self::CloudEvent
                | Self::GuessedHeader
        )
    }

    /// The message, which begins with the example.
    #[must_use]
    pub fn message(self, example: &str) -> String {
        match self {
            Self::Null(_) => format!(
                "{example} {} --null '{}' leaves such rows out",
                self.text(),
                example.trim_matches('"')
            ),
            Self::UnusedTimes => format!("{example} {} --time-column {example}", self.text()),
            _ => format!("{example} {}", self.text()),
        }
    }

    /// The message about `value` in the column of a dimension.
    #[must_use]
    pub fn dimension_message(self, column: &str, value: &str) -> String {
        let subject = format!("{} in the column {}", shown(value), shown(column));
        match self {
            Self::Null(_) => format!(
                "{subject} {} --null '{}={value}' loads such rows without this dimension",
                self.text(),
                column.replace('\'', r"'\''")
            ),
            Self::ErrorCell => format!("{subject} {DIMENSION_ERROR_CELL}"),
            _ => self.message(&subject),
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Null(_) => "looks like a missing value, and counts like any other;",
            Self::UnusedTimes => "has times, which are not read; to count the rows by them, add",
            Self::Subtotal => SUBTOTAL,
            Self::Decimal => DECIMAL,
            Self::Exponent => EXPONENT,
            Self::LostDigits => LOST_DIGITS,
            Self::Grouped => {
                "has thousands separators; it counts as written, apart from the plain number"
            }
            Self::Formula => "looks like a spreadsheet's formula; it counts as written",
            Self::Padded => "begins or ends with white space; it counts as written",
            Self::Total => {
                "looks like a row of totals, and counts like any other; --null with that text \
                 leaves it out"
            }
            Self::Header => {
                "could be a header, but is read as a row; give files with different columns as \
                 separate arguments, and use --no-header only for files that have none"
            }
            Self::OtherHeader => {
                "is taken for another header; if it is a row, use --skip-lines and --no-header"
            }
            Self::Garbled => GARBLED,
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
            Self::ErrorCell => ERROR_CELL,
            Self::Uncalculated => UNCALCULATED,
            Self::Respelt => RESPELT,
            Self::CloudEvent => CLOUD_EVENT,
            Self::Undated => UNDATED,
            Self::SwappedTime => SWAPPED_TIME,
            Self::Ticks => TICKS,
            Self::UnusedZone => UNUSED_ZONE,
            Self::OtherInPath => OTHER_IN_PATH,
            Self::MergedTenant => MERGED_TENANT,
            Self::TableLog => TABLE_LOG,
            Self::SeveralArrays => SEVERAL_ARRAYS,
            Self::Point => POINT,
            Self::Currencies => CURRENCIES,
            Self::RoundedAmount => ROUNDED_AMOUNT,
            Self::UncalculatedAmounts => UNCALCULATED_AMOUNTS,
            Self::NoField => NO_FIELD,
            Self::GuessedHeader => GUESSED_HEADER,
            Self::UnusedValues => UNUSED_VALUES,
            Self::Escaped => ESCAPED,
            Self::Marked => "begins with an invisible byte order mark; it counts as written",
            Self::SumOfRows => SUM_OF_ROWS,
            Self::Empty => "has no rows",
        }
    }
}

/// Whether a value is like `#SPILL!`, `#WERT!`, `#¿NOMBRE?`, `#NV` or `####`, and no hashtag.
fn is_error_cell(value: &str) -> bool {
    const NOT_AVAILABLE: [&str; 5] = ["NV", "N/D", "N/B", "Н/Д", "GETTING_DATA"];
    value.strip_prefix('#').is_some_and(|rest| {
        rest.ends_with(['!', '?']) && !rest.contains(char::is_lowercase)
            || NOT_AVAILABLE.contains(&rest)
            || rest.len() > 2 && rest.bytes().all(|byte| byte == b'#')
    })
}

/// What follows the digits with which `text` begins; `None` if there are none.
fn after_digits(text: &str) -> Option<&str> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (digits > 0).then(|| &text[digits..])
}
