//! The arguments of `headcount load`.
//!
//! Invariant: a flag about the files applies to all of them.

use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches};
use headcount_calendar::zone;
use headcount_import::{
    Encoding, FileFormat, ImportOptions, NamedColumn, Quotes, ReadingOptions, TimeFormat,
    TimeOptions, TimeSuffix, parse_delimiter, parse_encoding,
};
use headcount_model::{PostKind, REVISION_MAX, TenantName};
use headcount_units::{time, whole};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cli::{KeyArgs, UrlArgs};

const COLUMNS: &str = "Columns";
const TIMES: &str = "Times";
const READINGS: &str = "Readings";
const DETECTED: &str = "Detected unless set";
/// The clap group of the flags that give rows a time.
const TIMED: &str = "timed";
/// The id of `--readings` of `load`.
const AS_POSTED: &str = "as_posted";
/// Another name of NDJSON.
const JSONL: &str = "jsonl";

/// The arguments of `headcount load`.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new(TIMED).multiple(true))]
pub(crate) struct LoadArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// File, zip archive or folder to load; - is standard input.
    #[arg(value_name = "FILE", default_value = "-")]
    pub files: Vec<String>,
    /// Show the detected format, the first items and every problem, without posting anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Skip invalid rows instead of refusing their file. Skipped rows are reported, and make the
    /// exit status 1.
    #[arg(long)]
    pub skip_invalid: bool,
    /// How a quote is escaped inside a quoted field. With none, quotes are ordinary characters.
    #[arg(long, value_name = "HOW", default_value = "doubled", 
          value_parser = one_of(Quotes::ALL, Quotes::name))]
    pub quotes: Quotes,
    /// Items per request.
    #[arg(long, value_name = "N", default_value = "10000",
          value_parser = whole::<usize>(1..=100_000))]
    pub batch_items: usize,
    /// Maximum number of requests in flight.
    #[arg(long, value_name = "N", default_value = "4", value_parser = whole::<usize>(1..=256))]
    pub connections: usize,
    /// How long to retry a batch before giving up.
    #[arg(long, value_name = "TIME", default_value = "5min",
          value_parser = time("s", Duration::ZERO..=Duration::from_secs(86_400)))]
    pub retry_for_s: Duration,
    /// Print the summary as a JSON object, and warnings and rejected rows as JSON lines on standard
    /// error.
    #[arg(long)]
    pub json: bool,
    /// Column that holds the id: a name, a dotted JSON path such as user.id, or with --no-header a
    /// number starting at 1. List several for a composite id, as in invoice,line. Defaults to id.
    #[arg(long, value_name = "COLUMN", help_heading = COLUMNS)]
    pub id_column: Option<String>,
    /// Column that holds the tenant. Defaults to tenant.
    #[arg(long, value_name = "COLUMN", help_heading = COLUMNS)]
    pub tenant_column: Option<String>,
    /// Use this tenant for all rows, instead of a tenant column.
    #[arg(long, value_name = "NAME", help_heading = COLUMNS, conflicts_with = "tenant_column",
          value_parser = TenantName::new)]
    pub tenant: Option<TenantName>,
    /// Treat the first row as data, not as column names.
    #[arg(long, help_heading = COLUMNS)]
    pub no_header: bool,
    /// Text that marks a missing value, such as NULL, or '' for an empty field. A row with a
    /// missing id or tenant is skipped; a missing amount or dimension is dropped from its row. With
    /// this flag, null and absent fields in JSON or Parquet are missing too. COLUMN=TEXT applies to
    /// one column only. Repeatable.
    #[arg(long = "null", value_name = "TEXT", help_heading = COLUMNS)]
    #[arg(allow_negative_numbers = true)]
    pub nulls: Vec<String>,
    /// Text that counts as written, although it looks like a missing value, an error, a row of
    /// totals or a rounded number, such as NA for Namibia. Total accepts every row with a time that
    /// looks like a total. Repeatable.
    #[arg(long = "literal", value_name = "TEXT", help_heading = COLUMNS)]
    #[arg(allow_negative_numbers = true)]
    pub literals: Vec<String>,
    /// Keep tenants apart that differ only in letter case, Unicode form, outer spaces, a final
    /// period or a notation like 42.0, instead of refusing their files.
    #[arg(long, help_heading = COLUMNS)]
    pub distinct_tenants: bool,
    /// Column that holds the time, which makes the rows events for `headcount usage`. Accepts
    /// dates, times such as 2025-05-01T12:00:00Z, and Unix times. To join a date column and a time
    /// column, list both, as in Date,Time.
    #[arg(long, value_name = "COLUMN", help_heading = TIMES, group = TIMED)]
    pub time_column: Option<String>,
    /// Time zone for times without an offset, such as UTC or Europe/Berlin.
    #[arg(long, value_name = "ZONE", help_heading = TIMES, requires = TIMED,
          value_parser = zone)]
    pub tz: Option<TimeZone>,
    /// Format of the times, if the column does not show it: a strptime pattern such as '%d/%m/%Y',
    /// which a time of day may follow, excel or excel1904 for spreadsheet serial dates, or ticks
    /// for .NET ticks.
    #[arg(long, value_name = "FORMAT", help_heading = TIMES, requires = TIMED,
          value_parser = TimeFormat::new)]
    pub time_format: Option<TimeFormat>,
    /// What -09:00 means in 08:00-09:00, if the column does not show it. A range counts at its
    /// start.
    #[arg(long, value_name = "MEANING", help_heading = TIMES, requires = TIMED,
          value_parser = one_of(TimeSuffix::ALL, TimeSuffix::name))]
    pub time_suffix: Option<TimeSuffix>,
    /// Whether the rows are readings in the form of a post.
    #[command(flatten)]
    pub as_posted: AsPosted,
    /// Column that holds an amount, which makes the rows readings for `headcount usage --meter`.
    /// The meter is named after the column, unless you name it as in units=Quantity. With this
    /// flag, --time-column defaults to time. Repeatable.
    #[arg(long = "value-column", value_name = "[METER=]COLUMN", help_heading = READINGS,
          group = TIMED, value_parser = NamedColumn::new)]
    pub value_columns: Vec<NamedColumn>,
    /// Column by which the amounts can be grouped and filtered. Repeatable.
    #[arg(long = "dimension-column", value_name = "[NAME=]COLUMN", help_heading = READINGS,
          requires = "value_columns", value_parser = NamedColumn::new)]
    pub dimension_columns: Vec<NamedColumn>,
    /// Decimal separator of amounts written as text, if their column does not show it: '.' or ','.
    #[arg(long, value_name = "CHAR", help_heading = READINGS, requires = "value_columns",
          value_parser = decimal)]
    pub decimal: Option<char>,
    /// Revision of all readings; defaults to 0. To correct an earlier load, load the same ids with
    /// a higher revision.
    #[arg(long, value_name = "N", help_heading = READINGS, requires = "value_columns",
          value_parser = whole::<u64>(0..=REVISION_MAX))]
    pub revision: Option<u64>,
    /// Column that holds each reading's revision: a whole number, or the time of the last update.
    #[arg(long, value_name = "COLUMN", help_heading = READINGS, requires = "value_columns",
          conflicts_with = "revision")]
    pub revision_column: Option<String>,
    /// Accept readings that differ from other rows or from stored readings with the same id and
    /// revision, and corrections that lose against a greater revision.
    #[arg(long, help_heading = READINGS)]
    pub allow_conflicts: bool,
    /// Derive each id from the row's content, for files without ids. Identical rows within one file
    /// all count, but rows that several arguments share count once. For at most 20 million rows.
    #[arg(long, help_heading = READINGS, requires = "value_columns", conflicts_with = "id_column")]
    pub id_from_row: bool,
    /// The files of a folder or a zip are the parts of one export: identical rows in several of
    /// them all count.
    #[arg(long, help_heading = READINGS, requires = "id_from_row")]
    pub parts: bool,
    /// Format of the files.
    #[arg(long, value_name = "FORMAT", help_heading = DETECTED, value_parser = formats())]
    pub format: Option<String>,
    /// Field separator: a character, or the word tab.
    #[arg(long, value_name = "CHAR", help_heading = DETECTED, value_parser = parse_delimiter)]
    pub delimiter: Option<u8>,
    /// Encoding of files without a byte order mark, such as windows-1252 or utf-16le. Defaults
    /// to utf-8.
    #[arg(long, value_name = "NAME", help_heading = DETECTED, value_parser = parse_encoding)]
    pub encoding: Option<Encoding>,
    /// Sheet to read from an xlsx workbook.
    #[arg(long, value_name = "NAME", help_heading = DETECTED)]
    pub sheet: Option<String>,
    /// Number of lines to skip before the table.
    #[arg(long, value_name = "N", help_heading = DETECTED)]
    pub skip_lines: Option<u64>,
}

/// The flag `--readings` of `load`. `void` has the same arguments, and a flag of its own by that
/// name.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AsPosted(pub bool);

impl FromArgMatches for AsPosted {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches!(
            matches.try_get_one(AS_POSTED),
            Ok(Some(&true))
        )))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for AsPosted {
    fn augment_args(command: Command) -> Command {
        const CONFLICTS: &str = "id_column tenant_column time_column value_columns \
            dimension_columns decimal revision_column id_from_row nulls no_header quotes delimiter \
            sheet";
        if (command.get_arguments()).any(|arg| arg.get_long() == Some("readings")) {
            return command;
        }
        let flag = Arg::new(AS_POSTED)
            .long("readings")
            .group(TIMED)
            .action(ArgAction::SetTrue);
        let flag = flag.help_heading(READINGS).help(
            "Require readings in the format of headcount readings or POST /readings, which are \
             also recognised without this flag",
        );
        command.arg(flag.conflicts_with_all(CONFLICTS.split_whitespace()))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn decimal(text: &str) -> Result<char, &'static str> {
    let point = text.parse().ok().filter(|point| matches!(point, '.' | ','));
    point.ok_or("use . for amounts like 1,137.50, or , for those like 1.137,50")
}

fn formats() -> PossibleValuesParser {
    let value = |format: FileFormat| {
        PossibleValue::new(format.name()).aliases((format == FileFormat::Ndjson).then_some(JSONL))
    };
    FileFormat::ALL.map(value).into()
}

/// A parser of the `name`s of `all`.
fn one_of<T: Copy + Send + Sync + 'static, const N: usize>(
    all: [T; N],
    name: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    let named = move |given: String| {
        all.into_iter()
            .find(|one| name(*one) == given)
            .ok_or("unknown")
    };
    PossibleValuesParser::new(all.map(name)).try_map(named)
}

impl LoadArgs {
    /// Whether an option is set that makes sense only for files.
    pub(in crate::cli) fn describes_files(&self) -> bool {
        let columns = [&self.id_column, &self.tenant_column, &self.time_column];
        columns.iter().any(|column| column.is_some())
            || !self.value_columns.is_empty()
            || self.id_from_row
            || self.skip_invalid
            || self.no_header
            || self.quotes != Quotes::default()
            || !self.nulls.is_empty()
            || !self.literals.is_empty()
            || self.distinct_tenants
            || self.format.is_some()
            || self.delimiter.is_some()
            || self.encoding.is_some()
            || self.sheet.is_some()
            || self.skip_lines.is_some()
    }

    /// Whether the rows have amounts.
    pub(super) fn has_values(&self) -> bool {
        self.as_posted.0 || !self.value_columns.is_empty()
    }

    pub(super) fn options(&self, target: PostKind) -> ImportOptions {
        // Readings from a file never default to the current time.
        let default_time = self.has_values().then(|| "time".to_owned());
        ImportOptions {
            format: match self.format.as_deref() {
                Some(JSONL) => Some(FileFormat::Ndjson),
                name => FileFormat::ALL
                    .into_iter()
                    .find(|format| Some(format.name()) == name),
            },
            delimiter: self.delimiter,
            quotes: self.quotes,
            encoding: self.encoding,
            sheet: self.sheet.clone(),
            skip_lines: self.skip_lines.unwrap_or(0),
            no_header: self.no_header,
            id_column: self.id_column.clone(),
            tenant_column: self.tenant_column.clone(),
            tenant: self.tenant.as_ref().map(|name| name.as_str().to_owned()),
            nulls: self.nulls.clone(),
            literals: self.literals.clone(),
            for_void: target.is_void(),
            time: self
                .time_column
                .clone()
                .or(default_time)
                .map(|column| TimeOptions {
                    column,
                    zone: self.tz.clone(),
                    format: self.time_format.clone(),
                    suffix: self.time_suffix,
                }),
            readings: target.is_of_readings().then(|| ReadingOptions {
                values: self.value_columns.clone(),
                dimensions: self.dimension_columns.clone(),
                decimal: self.decimal,
                id_from_row: self.id_from_row,
                revision: self.revision,
                revision_column: self.revision_column.clone(),
                as_posted: self.as_posted.0,
            }),
        }
    }

    /// Formats Unix milliseconds as RFC 3339 in the `--tz` zone, to match the file's local times.
    pub(super) fn shown_time(&self, ms: i64) -> String {
        let instant = Timestamp::from_millisecond(ms).unwrap_or_default();
        match self.tz.as_ref().map(|zone| zone.to_offset(instant)) {
            Some(offset) if !offset.is_zero() => instant.display_with_offset(offset).to_string(),
            _ => instant.to_string(),
        }
    }
}
