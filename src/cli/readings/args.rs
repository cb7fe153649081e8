//! The arguments of `headcount readings`.
//!
//! Invariant: a flag means what the parameter with its name means in the API.

use clap::{Args, ValueEnum};
use headcount_calendar::zone;
use headcount_client::ReadingsRequest;
use headcount_model::TenantName;
use jiff::tz::TimeZone;

use crate::cli::ListArgs;
use crate::cli::usage::{filter, name};

const PERIOD: &str = "Period";
const METERS: &str = "Meters";

/// The arguments of `headcount readings`.
#[derive(Debug, Args)]
#[command(
    mut_arg("consistency", |arg| arg.help("What the list must include. If a page is not exact, \
        the exit status is 1 unless the level is eventual")),
    mut_arg("after", |arg| arg.help("Token of a post that the list must include"))
)]
pub struct ReadingsArgs {
    /// Tenant whose readings to print; without one, all tenants.
    #[arg(value_name = "TENANT", conflicts_with = "prefix", allow_negative_numbers = true,
          value_parser = TenantName::new)]
    pub tenant: Option<TenantName>,
    /// Which tenants to list.
    #[command(flatten)]
    pub list: ListArgs,
    /// Order of each tenant's readings: asc has the oldest first, desc the newest.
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
    /// Beginning: a date such as 2025-05-01, or any instant. By default there is none.
    #[arg(long, value_name = "DATE", help_heading = PERIOD)]
    pub from: Option<String>,
    /// End, which is excluded. By default there is none; with --from, that of the present
    /// quarter-hour.
    #[arg(long, value_name = "DATE", help_heading = PERIOD)]
    pub to: Option<String>,
    /// Zone of --from and --to, such as Europe/Berlin. Times are printed in UTC.
    #[arg(long, value_name = "ZONE", help_heading = PERIOD, value_parser = zone)]
    pub tz: Option<TimeZone>,
    /// Print only readings with a value in this meter, and only that value. Repeatable.
    #[arg(long = "meter", value_name = "NAME", help_heading = METERS, value_parser = name)]
    pub meters: Vec<String>,
    /// Take only readings with this dimension, or without it if VALUE is empty. Repeat it for OR
    /// within a name, and AND between names.
    #[arg(long = "where", value_name = "NAME:VALUE", help_heading = METERS, value_parser = filter)]
    pub filters: Vec<(String, String)>,
}

/// A format of `headcount readings`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ReadingsFormat {
    /// A line for each reading, for people.
    Table,
    /// A header, and a row for each value, with the dimensions as a JSON object.
    Csv,
    /// One JSON object.
    Json,
    /// A JSON object per reading and line, which load --readings takes.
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

    /// What to ask of each tenant.
    pub(super) fn request(&self) -> ReadingsRequest {
        let zone = self.tz.as_ref().and_then(TimeZone::iana_name);
        ReadingsRequest {
            from: self.from.clone(),
            to: self.to.clone(),
            tz: zone.map(str::to_owned),
            meters: self.meters.clone(),
            filters: self.filters.clone(),
            descending: self.order == "desc",
            limit: None,
            consistency: self.list.consistency.clone(),
            after: self.list.after.clone(),
        }
    }
}
