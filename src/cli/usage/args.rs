//! The arguments of `headcount usage`.
//!
//! Invariant: a flag means what the parameter with its name means in the API. Only `--from` has a
//! default of its own.

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, ValueEnum};
use headcount_calendar::{Step, zone};
use headcount_client::UsageRequest;
use headcount_model::{Measure, TenantName};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cli::ListArgs;

const PERIOD: &str = "Period";

/// The arguments of `headcount usage`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// Tenant whose usage to print; without one, all tenants.
    #[arg(value_name = "TENANT", conflicts_with = "prefix", allow_negative_numbers = true,
          value_parser = TenantName::new)]
    pub tenant: Option<TenantName>,
    /// Which tenants to list.
    #[command(flatten)]
    pub list: ListArgs,
    /// What to count.
    #[arg(long, value_name = "WHAT", default_value = Measure::default().as_str(),
          value_parser = measures())]
    pub measure: String,
    /// Format of the output.
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "table",
        ignore_case = true
    )]
    pub format: UsageFormat,
    /// Like --format json, with warnings and errors in JSON too.
    #[arg(long, conflicts_with = "format")]
    pub json: bool,
    /// Beginning: a date such as 2025-05-01, or an instant on a quarter-hour. By default the first
    /// day of this month.
    #[arg(long, value_name = "DATE", help_heading = PERIOD)]
    pub from: Option<String>,
    /// End, which is excluded. By default that of the present quarter-hour.
    #[arg(long, value_name = "DATE", help_heading = PERIOD, requires = "from")]
    pub to: Option<String>,
    /// Length of a bucket, counted from --from. Without it, the period is one bucket.
    #[arg(long, value_name = "STEP", help_heading = PERIOD,
          value_parser = Step::ALL.map(Step::as_str))]
    pub step: Option<String>,
    /// Zone of the dates, such as Europe/Berlin. By default the offset of --from, or else UTC.
    #[arg(long, value_name = "ZONE", help_heading = PERIOD, value_parser = zone)]
    pub tz: Option<TimeZone>,
}

fn measures() -> PossibleValuesParser {
    let value = |it: &Measure| PossibleValue::new(it.as_str()).help(it.meaning());
    PossibleValuesParser::new(Measure::ALL.iter().map(value))
}

/// A format of `headcount usage`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum UsageFormat {
    /// Counts with bars, for people.
    Table,
    /// A header, and a row for each tenant and bucket.
    Csv,
    /// One JSON object.
    Json,
    /// A JSON object per tenant and line.
    #[value(alias = "jsonl")]
    Ndjson,
}

impl UsageArgs {
    /// What to ask for when the clock shows `now`.
    pub(super) fn request(&self, now: Timestamp) -> UsageRequest {
        let zone = self.tz.clone().unwrap_or(TimeZone::UTC);
        let month = || zone.to_datetime(now).date().first_of_month().to_string();
        UsageRequest {
            from: self.from.clone().unwrap_or_else(month),
            to: self.to.clone(),
            step: self.step.clone(),
            tz: self
                .tz
                .as_ref()
                .and_then(TimeZone::iana_name)
                .map(str::to_owned),
            measure: Some(self.measure.clone()),
            consistency: self.list.consistency.clone(),
            after: self.list.after.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: UsageArgs,
    }

    #[test]
    fn the_present_month_is_that_of_the_zone() {
        let now = "2025-05-31T23:00:00Z".parse().unwrap();
        for (tz, from) in [("UTC", "2025-05-01"), ("Europe/Berlin", "2025-06-01")] {
            let line = Line::parse_from(["usage", "--tz", tz]);
            assert_eq!(line.args.request(now).from, from);
        }
    }
}
