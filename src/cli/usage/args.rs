//! The arguments of `headcount usage`, and the period of `headcount cohorts`.
//!
//! Invariant: a flag means what the parameter with its name means in the API. Only `--from` and
//! `--where` have defaults of their own.

use clap::builder::{ArgPredicate, PossibleValue, PossibleValuesParser};
use clap::{Args, ValueEnum};
use headcount_calendar::{BucketStep, zone};
use headcount_client::{MeterParams, MeterTenants, UsageParams};
use headcount_model::{
    Aggregate, BUCKETS_MAX, Decimal, TenantName, UsageMeasure, check_meter_name,
};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::cli::ListArgs;
use crate::cli::client::meter_hint::MeterHint;
use crate::config::InvalidSetting;

const PERIOD: &str = "Period";
const METERS: &str = "Meters";
/// The measures that only meters have, with their meanings. The first is the default.
const AGGREGATES: [(&str, &str); 5] = [
    ("sum", "with --meter, the sum of the amounts"),
    ("count", "with --meter, the number of readings"),
    ("max", "with --meter, the largest amount"),
    ("latest", "with --meter, the most recent amount"),
    ("digest", "with --meter, a checksum of the readings"),
];

/// The arguments of `headcount usage`.
#[derive(Debug, Args)]
#[command(
    mut_arg("from", |arg| arg.help("Start of the period: a date such as 2025-05-01, or a timestamp \
        on a quarter-hour. Defaults to the first day of this month. With --meter, --from and --to \
        may be any timestamp"))
)]
pub(crate) struct UsageArgs {
    /// Tenant whose usage to print. Omit for all tenants.
    #[arg(value_name = "TENANT", conflicts_with = "prefix", allow_negative_numbers = true,
          value_parser = TenantName::new)]
    pub tenant: Option<TenantName>,
    /// Which tenants to list.
    #[command(flatten)]
    pub list: ListArgs,
    /// What to count. With --meter, the default is sum.
    #[arg(long, value_name = "WHAT", default_value = UsageMeasure::default().as_str(),
          default_value_if("meter", ArgPredicate::IsPresent, AGGREGATES[0].0),
          requires_ifs = AGGREGATES.map(|(name, _)| (name, "meter")), value_parser = measures())]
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
    /// The period.
    #[command(flatten)]
    pub period: PeriodArgs,
    /// Count over a rolling window of N steps. With --step day --window 30, each day shows the ids
    /// of the 30 days up to and including that day, even days before --from. The total still covers
    /// only the period.
    #[arg(long, value_name = "N", help_heading = PERIOD, allow_negative_numbers = true,
          value_parser = steps)]
    pub window: Option<u32>,
    /// Print the amounts of this meter instead of a count of ids. The estimates of open
    /// reservations are left out, unless --by or --where names headcount_reserved.
    #[arg(long, value_name = "NAME", help_heading = METERS, value_parser = name)]
    pub meter: Option<String>,
    /// With --measure distinct: the dimension whose values to count, such as user.
    #[arg(long, value_name = "NAME", help_heading = METERS, requires = "meter",
          value_parser = name)]
    pub of: Option<String>,
    /// Comma-separated dimensions to group by, such as model,region.
    #[arg(long, value_name = "NAMES", help_heading = METERS, requires = "meter",
          value_delimiter = ',', value_parser = name)]
    pub by: Vec<String>,
    /// Include only readings whose dimension has this value, as in model:large; model: selects
    /// readings without a model. Repeatable: filters on one dimension are combined with OR, filters
    /// on different dimensions with AND.
    #[arg(long = "where", value_name = "NAME:VALUE", help_heading = METERS, requires = "meter",
          value_parser = filter)]
    pub filters: Vec<(String, String)>,
    /// List only tenants whose total has reached this amount.
    #[arg(long, value_name = "AMOUNT", help_heading = METERS, requires = "meter",
          allow_negative_numbers = true, value_parser = amount)]
    pub at_least: Option<Decimal>,
    /// Print only the N tenants with the greatest totals, up to 1000. With a tenant or --total,
    /// rank the groups of --by instead.
    #[arg(long, value_name = "N", help_heading = METERS, requires = "meter",
          allow_negative_numbers = true, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub top: Option<u16>,
    /// Add up the sums or counts of all tenants, or of the tenants with --prefix.
    #[arg(long, help_heading = METERS, requires = "meter",
          conflicts_with_all = ["tenant", "at_least"])]
    pub total: bool,
}

/// A period and its buckets.
#[derive(Debug, Args)]
pub(crate) struct PeriodArgs {
    /// Start of the period: a date such as 2025-05-01, or a timestamp on a quarter-hour. Defaults
    /// to the first day of this month.
    #[arg(long, value_name = "DATE", help_heading = PERIOD)]
    pub from: Option<String>,
    /// End of the period (exclusive). Defaults to the end of the current quarter-hour.
    #[arg(long, value_name = "DATE", help_heading = PERIOD, requires = "from")]
    pub to: Option<String>,
    /// Split the period into buckets of this length, starting at --from. By default the whole
    /// period is one bucket.
    #[arg(long, value_name = "STEP", help_heading = PERIOD,
          value_parser = BucketStep::ALL.map(BucketStep::as_str))]
    pub step: Option<String>,
    /// Time zone of the dates, such as Europe/Berlin. Defaults to the offset in --from, or else
    /// UTC.
    #[arg(long, value_name = "ZONE", help_heading = PERIOD, value_parser = zone)]
    pub tz: Option<TimeZone>,
}

impl PeriodArgs {
    /// The start of the period. `now` determines the default.
    pub(super) fn start(&self, now: Timestamp) -> String {
        let zone = self.tz.clone().unwrap_or(TimeZone::UTC);
        let month = || zone.to_datetime(now).date().first_of_month().to_string();
        self.from.clone().unwrap_or_else(month)
    }

    fn zone_name(&self) -> Option<&str> {
        self.tz.as_ref()?.iana_name()
    }

    pub(super) fn params(&self, now: Timestamp) -> UsageParams {
        let mut params = UsageParams::new(self.start(now));
        params = self.to.iter().fold(params, UsageParams::to);
        params = self.step.iter().fold(params, UsageParams::step);
        self.zone_name().into_iter().fold(params, UsageParams::tz)
    }

    /// Makes the command that `hint` suggests read this period.
    pub(super) fn added_to<'a>(&self, hint: MeterHint<'a>, now: Timestamp) -> MeterHint<'a> {
        hint.with_period(&self.start(now), self.to.as_deref(), self.zone_name())
    }
}

pub(super) fn steps(text: &str) -> Result<u32, String> {
    let is_allowed = |count: &u32| (1..=BUCKETS_MAX).contains(&(*count as usize));
    let steps = text.parse().ok().filter(is_allowed);
    steps.ok_or_else(|| format!("it must be a number of steps from 1 to {BUCKETS_MAX}"))
}

pub(in crate::cli) fn name(text: &str) -> Result<String, String> {
    check_meter_name(text).map_err(|why| format!("a meter or a dimension {why}"))?;
    Ok(text.to_owned())
}

pub(in crate::cli) fn filter(text: &str) -> Result<(String, String), String> {
    let (dimension, value) = text
        .split_once(':')
        .ok_or("it needs a colon, as in model:large")?;
    Ok((name(dimension)?, value.to_owned()))
}

fn amount(text: &str) -> Result<Decimal, String> {
    Decimal::sum(text).map_err(|why| format!("it {why}"))
}

fn measures() -> PossibleValuesParser {
    let value = |measure: &UsageMeasure| {
        let mut help = measure.meaning().to_owned();
        if *measure == UsageMeasure::Distinct {
            help += "; with --meter, the distinct values of the dimension named by --of";
        }
        PossibleValue::new(measure.as_str()).help(help)
    };
    let of_meters = AGGREGATES.map(|(name, meaning)| PossibleValue::new(name).help(meaning));
    PossibleValuesParser::new(UsageMeasure::ALL.iter().map(value).chain(of_meters))
}

/// A format of `headcount usage`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum UsageFormat {
    /// A table with a bar chart.
    Table,
    /// A header, and a row for each tenant, group and bucket.
    Csv,
    /// One JSON object.
    Json,
    /// One JSON object per line for each tenant.
    #[value(alias = "jsonl")]
    Ndjson,
}

impl UsageArgs {
    /// Checks the flags that depend on each other.
    pub(in crate::cli) fn check(&self) -> Result<(), InvalidSetting> {
        self.check_window()?;
        self.check_total()?;
        self.check_top()?;
        self.check_of()
    }

    /// Whether the output lists tenants, rather than showing one tenant or the total.
    pub(super) fn lists_tenants(&self) -> bool {
        self.tenant.is_none() && !self.total
    }

    /// The dimensions that the flags name.
    pub(super) fn dimensions(&self) -> impl Iterator<Item = &String> {
        let filtered = self.filters.iter().map(|(name, _)| name);
        self.by.iter().chain(filtered).chain(&self.of)
    }

    /// Checks that the measure of a total adds up.
    fn check_total(&self) -> Result<(), InvalidSetting> {
        if self.total && !matches!(self.measure.as_str(), "sum" | "count") {
            let key = "measure";
            let fault = "--total needs --measure sum or --measure count";
            return Err(InvalidSetting { key, fault });
        }
        Ok(())
    }

    /// Checks that a ranking has either tenants or groups to rank.
    fn check_top(&self) -> Result<(), InvalidSetting> {
        let fault = match self.top {
            Some(_) if self.measure == Aggregate::Digest.as_str() => {
                "digests cannot be ranked; drop --top or --measure"
            }
            Some(_) if self.lists_tenants() && !self.by.is_empty() => {
                "to rank groups, name a tenant or add --total; to rank tenants, drop --by"
            }
            Some(_) if !self.lists_tenants() && self.by.is_empty() => {
                "it needs the dimension to rank; add one such as --by user"
            }
            _ => return Ok(()),
        };
        Err(InvalidSetting { key: "top", fault })
    }

    /// Checks that a meter has both `--measure distinct` and `--of`, or neither.
    fn check_of(&self) -> Result<(), InvalidSetting> {
        let is_distinct = self.measure == Aggregate::Distinct.as_str();
        let (key, fault) = match self.of {
            Some(_) if !is_distinct => ("of", "it needs --measure distinct"),
            None if is_distinct && self.meter.is_some() => (
                "measure",
                "with --meter, distinct needs the dimension to count; add one such as --of user",
            ),
            _ => return Ok(()),
        };
        Err(InvalidSetting { key, fault })
    }

    /// Checks that a window has steps of distinct ids.
    fn check_window(&self) -> Result<(), InvalidSetting> {
        let fault = match self.window {
            Some(_) if self.meter.is_some() => "meters have no window; drop --window or --meter",
            Some(_) if UsageMeasure::named(&self.measure) != Some(UsageMeasure::Distinct) => {
                "a window counts distinct ids; drop --window or --measure"
            }
            Some(_) if self.period.step.is_none() => "it counts steps; add one such as --step day",
            _ => return Ok(()),
        };
        let key = "window";
        Err(InvalidSetting { key, fault })
    }

    /// The format to write.
    pub(super) fn layout(&self) -> UsageFormat {
        match (self.json, self.format) {
            (false, format) if format != UsageFormat::Json => format,
            // One object, without a list around it.
            _ if !self.lists_tenants() && self.at_least.is_none() => UsageFormat::Ndjson,
            _ => UsageFormat::Json,
        }
    }

    /// The tenants whose meter is read.
    pub(super) fn meter_tenants(&self) -> MeterTenants {
        match &self.tenant {
            Some(tenant) => MeterTenants::One(tenant.as_str().to_owned()),
            None => MeterTenants::All {
                prefix: self.list.prefix.clone().unwrap_or_default(),
                at_least: self.at_least.map(|minimum| minimum.to_string()),
            },
        }
    }

    /// The read of a meter. `now` determines the default period.
    pub(super) fn meter_params(&self, meter: &str, now: Timestamp) -> MeterParams {
        let mut params = MeterParams::new(meter, self.params(now));
        params = self.by.iter().fold(params, MeterParams::by);
        params = self.of.iter().fold(params, MeterParams::distinct);
        for (name, text) in &self.filters {
            params = params.filter(name, text);
        }
        self.top
            .into_iter()
            .map(usize::from)
            .fold(params, MeterParams::top)
    }

    /// The period and the measure. `now` determines the default period.
    pub(super) fn params(&self, now: Timestamp) -> UsageParams {
        let mut params = self.period.params(now).measure(&self.measure);
        params = self.window.into_iter().fold(params, UsageParams::window);
        params = self.list.after.iter().fold(params, UsageParams::after);
        params.consistency(self.list.consistency.level())
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, Parser};

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: UsageArgs,
    }

    #[test]
    fn the_default_month_follows_the_time_zone() {
        let now = "2025-05-31T23:00:00Z".parse().unwrap();
        for (tz, from) in [("UTC", "2025-05-01"), ("Europe/Berlin", "2025-06-01")] {
            let line = Line::parse_from(["usage", "--tz", tz]);
            assert_eq!(line.args.period.start(now), from);
        }
    }

    #[test]
    fn only_a_zone_that_was_given_is_sent() {
        let given = Line::parse_from(["usage", "--tz", "UTC"]).args;
        assert_eq!(given.period.zone_name(), Some("UTC"));
        assert_eq!(Line::parse_from(["usage"]).args.period.zone_name(), None);
    }

    #[test]
    fn usage_and_cohorts_describe_the_period_alike() {
        let usage = UsageArgs::augment_args(Command::new("usage"));
        let period = PeriodArgs::augment_args(Command::new("cohorts"));
        for flag in period.get_arguments() {
            let mut flags = usage.get_arguments();
            let same = flags.find(|arg| arg.get_id() == flag.get_id()).unwrap();
            let [long, short] = [same, flag].map(|arg| arg.get_help().map(ToString::to_string));
            assert!(long.unwrap().starts_with(&short.unwrap()), "{flag}");
        }
    }
}
