//! The arguments of `headcount readings`.
//!
//! Invariant: a flag means what the parameter with its name means in the API.

use clap::{Args, ValueEnum};
use headcount_calendar::zone;
use headcount_client::ReadingsParams;
use headcount_model::TenantName;
use jiff::tz::TimeZone;

use crate::cli::ListArgs;
use crate::cli::usage::{filter, name};

const PERIOD: &str = "Period";
const METERS: &str = "Meters";

/// The arguments of `headcount readings`.
#[derive(Debug, Args)]
#[command(
    mut_arg("after", |arg| arg.help("Wait until the list includes a post: pass the token from \
        that post's response"))
)]
pub(crate) struct ReadingsArgs {
    /// Tenant whose readings to print. Omit for all tenants.
    #[arg(value_name = "TENANT", conflicts_with = "prefix", allow_negative_numbers = true,
          value_parser = TenantName::new)]
    pub tenant: Option<TenantName>,
    /// Which tenants to list.
    #[command(flatten)]
    pub list: ListArgs,
    /// Order of each tenant's readings: asc (oldest first) or desc (newest first).
    #[arg(long, value_name = "ORDER", default_value = "asc", value_parser = ["asc", "desc"])]
    pub order: String,
    /// Format of the output.
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "table",
        ignore_case = true
    )]
    pub format: ReadingsFormat,
    /// Like --format json, with warnings and errors in JSON too.
    #[arg(long, conflicts_with = "format")]
    pub json: bool,
    /// Start of the period: a date such as 2025-05-01, or any timestamp. By default, the list has
    /// all readings that have not expired.
    #[arg(long, value_name = "DATE", help_heading = PERIOD)]
    pub from: Option<String>,
    /// End of the period (exclusive). With --from, defaults to the end of the current quarter-hour;
    /// otherwise unbounded.
    #[arg(long, value_name = "DATE", help_heading = PERIOD)]
    pub to: Option<String>,
    /// Time zone of --from and --to, such as Europe/Berlin. Times are always printed in UTC.
    #[arg(long, value_name = "ZONE", help_heading = PERIOD, value_parser = zone)]
    pub tz: Option<TimeZone>,
    /// Print only this meter's values, and skip readings that have none. Repeatable.
    #[arg(long = "meter", value_name = "NAME", help_heading = METERS, value_parser = name)]
    pub meters: Vec<String>,
    /// Include only readings whose dimension has this value, as in model:large; model: selects
    /// readings without a model. Repeatable: filters on one dimension are combined with OR, filters
    /// on different dimensions with AND.
    #[arg(long = "where", value_name = "NAME:VALUE", help_heading = METERS, value_parser = filter)]
    pub filters: Vec<(String, String)>,
}

/// A format of `headcount readings`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReadingsFormat {
    /// A table with one line per reading.
    Table,
    /// A header, and a row for each value, with the dimensions as a JSON object.
    Csv,
    /// One JSON object.
    Json,
    /// One JSON object per line for each reading; load --readings reads this format.
    #[value(alias = "jsonl")]
    Ndjson,
}

impl ReadingsArgs {
    /// The format to write.
    pub(super) fn layout(&self) -> ReadingsFormat {
        if self.json {
            ReadingsFormat::Json
        } else {
            self.format
        }
    }

    /// The parameters of each tenant's list.
    pub(super) fn params(&self) -> ReadingsParams {
        let zone = self.tz.iter().filter_map(TimeZone::iana_name);
        let mut params = ReadingsParams::default().consistency(self.list.consistency.level());
        params = self.list.after.iter().fold(params, ReadingsParams::after);
        params = self.from.iter().fold(params, ReadingsParams::start);
        params = self.to.iter().fold(params, ReadingsParams::to);
        params = zone.fold(params, ReadingsParams::tz);
        params = self.meters.iter().fold(params, ReadingsParams::meter);
        for (name, text) in &self.filters {
            params = params.filter(name, text);
        }
        if self.order == "desc" {
            params.descending()
        } else {
            params
        }
    }
}
