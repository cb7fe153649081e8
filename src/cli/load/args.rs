//! The arguments of `headcount load`.
//!
//! Invariant: a flag about the files applies to all of them.

use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches};
use headcount_calendar::zone;
use headcount_import::{
    Encoding, Format, NamedColumn, Options, Quotes, ReadingOptions, TimeFormat, TimeOptions,
    parse_delimiter, parse_encoding,
};
use headcount_model::{REVISION_MAX, TenantName};
use headcount_units::{time, whole};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cli::client::target::Target;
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
pub struct LoadArgs {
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
    /// Skip invalid rows instead of stopping. Skipped rows are reported, and make the exit status
    /// 1.
    #[arg(long)]
    pub skip_invalid: bool,
    /// How a quote is escaped inside a quoted field. With none, quotes are ordinary characters.
    #[arg(long, value_name = "HOW", default_value = "doubled", value_parser = quotes())]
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
    /// Column that holds the time, which makes the rows events for `headcount usage`. Accepts
    /// dates, times such as 2025-05-01T12:00:00Z, and Unix times. To join a date column and a time
    /// column, list both, as in Date,Time.
    #[arg(long, value_name = "COLUMN", help_heading = TIMES, group = TIMED)]
    pub time_column: Option<String>,
    /// Time zone for times without an offset, such as UTC or Europe/Berlin.
    #[arg(long, value_name = "ZONE", help_heading = TIMES, requires = TIMED,
          value_parser = zone)]
    pub tz: Option<TimeZone>,
    /// Format of the times: a strptime pattern such as '%d/%m/%Y %H:%M', excel or excel1904 for
    /// spreadsheet serial dates, or ticks for .NET ticks.
    #[arg(long, value_name = "FORMAT", help_heading = TIMES, requires = TIMED,
          value_parser = TimeFormat::new)]
    pub time_format: Option<TimeFormat>,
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
    /// Decimal separator of amounts written as text: '.' or ','. Setting it also allows formatted
    /// amounts, such as 1,137 or 1.137,50, $5.00 and (5.00).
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
    /// Exit with 0 even if readings differ from stored ones with the same id and revision, or if
    /// corrections lose against a greater revision.
    #[arg(long, help_heading = READINGS)]
    pub allow_conflicts: bool,
    /// Derive each id from the row's content, for files without ids. Identical rows within one file
    /// or folder all count, but overlapping exports count once. Uses up to 100 bytes of memory per
    /// row, for at most 20 million rows.
    #[arg(long, help_heading = READINGS, requires = "value_columns", conflicts_with = "id_column")]
    pub id_from_row: bool,
    /// Format of the files.
    #[arg(long, value_name = "FORMAT", help_heading = DETECTED, value_parser = formats())]
    pub format: Option<String>,
    /// Field separator: a character, or the word tab.
    #[arg(long, value_name = "CHAR", help_heading = DETECTED, value_parser = parse_delimiter)]
    pub delimiter: Option<u8>,
    /// Encoding of files without a byte order mark, such as windows-1252. UTF-8 and UTF-16 are
    /// detected.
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
pub struct AsPosted(pub bool);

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
            "Load JSON readings, in the format of headcount readings and POST /readings. A row \
             without an id or a time, or with an unknown field, is invalid",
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
    let value = |format: Format| {
        PossibleValue::new(format.name()).aliases((format == Format::Ndjson).then_some(JSONL))
    };
    Format::ALL.map(value).into()
}

fn quotes() -> impl TypedValueParser<Value = Quotes> {
    let named = |name| {
        Quotes::ALL
            .into_iter()
            .find(|quotes| quotes.name() == name)
            .unwrap_or_default()
    };
    PossibleValuesParser::new(Quotes::ALL.map(Quotes::name)).map(named)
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

    pub(super) fn options(&self, target: Target) -> Options {
        // Readings from a file never default to the current time.
        let default_time = self.has_values().then(|| "time".to_owned());
        Options {
            format: match self.format.as_deref() {
                Some(JSONL) => Some(Format::Ndjson),
                name => Format::ALL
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
            skip_invalid: self.skip_invalid,
            for_void: target.is_void(),
            time: self
                .time_column
                .clone()
                .or(default_time)
                .map(|column| TimeOptions {
                    column,
                    zone: self.tz.clone(),
                    format: self.time_format.clone(),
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
