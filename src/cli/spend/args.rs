//! The arguments of `headcount spend`.
//!
//! Invariant: no part of a limit or a reading is ignored. An unknown or repeated name is an error.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use clap::{ArgAction, Args};
use jiff::Timestamp;

use crate::cli::usage::{filter, name};
use crate::cli::{KeyArgs, RetryArgs, UrlArgs};
use headcount_calendar::{Numbers, parse_instant_ms};
use headcount_client::{Limit, Reading};
use headcount_model::Decimal;

/// The most limits that the service takes with a spend.
const LIMITS_MAX: usize = 16;

const LIMIT_HELP: &str = "\
A limit, such as meter=tokens,max=1000,from=2025-05-01. Give 1 to 16. A limit whose where names \
another value than the reading has is skipped. The fields, separated by commas:

meter=NAME        the meter (required)
max=AMOUNT        the greatest total allowed (required)
from=DATE         start of the period (default: open; required after an expiry)
to=DATE           end of the period, excluded (default: open)
tz=ZONE           time zone of the dates (default: UTC)
measure=MEASURE   sum (default), count or distinct
of=NAME           the dimension that distinct counts
where=NAME:VALUE  count only such readings; repeatable
per=NAME          like where, with the value of --dimension";

/// The arguments of `headcount spend`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct SpendArgs {
    /// Tenant whose limits apply.
    #[arg(value_name = "TENANT", required = true, allow_negative_numbers = true)]
    pub(super) tenant: Option<String>,
    /// Id of the reading. A repeated id passes every limit, so never let customers choose ids.
    #[arg(value_name = "ID", required = true, allow_negative_numbers = true)]
    pub(super) id: Option<String>,
    /// Amounts to spend, such as tokens=800.
    #[arg(value_name = "METER=AMOUNT", required = true, value_parser = value)]
    values: Vec<(String, String)>,
    #[arg(long = "limit", value_name = "FIELDS", required = true, help = LIMIT_HELP)]
    pub(super) limits: Vec<String>,
    /// A dimension of the reading, such as user=ann. Repeatable.
    #[arg(long = "dimension", value_name = "NAME=VALUE", value_parser = pair)]
    dimensions: Vec<(String, String)>,
    /// Time of the reading: a time such as 2025-05-01T12:00:00Z, a Unix time, or now.
    #[arg(long, value_name = "TIME", default_value = "now", value_parser = time)]
    pub(super) time: Timestamp,
    #[command(flatten)]
    pub(super) node: UrlArgs,
    #[command(flatten)]
    pub(super) key: KeyArgs,
    #[command(flatten)]
    pub(super) retry: RetryArgs,
    /// Print a JSON object.
    #[arg(long)]
    pub(super) json: bool,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    // Clap's own -h would answer an id such as -hX3 with the help, and exit status 0.
    #[arg(short = 'h', conflicts_with_all = ["tenant", "id", "values", "limits"], hide = true)]
    short_help: bool,
}

impl SpendArgs {
    /// The reading and its limits, or an error message.
    pub(super) fn request(&self, tenant: &str, id: &str) -> Result<(Reading, Vec<Limit>), String> {
        if self.limits.len() > LIMITS_MAX {
            return Err(format!("--limit may be given at most {LIMITS_MAX} times"));
        }
        let ms = u64::try_from(self.time.as_millisecond()).map_err(|_| "--time is too early")?;
        let mut reading = Reading::new(tenant, id).at(UNIX_EPOCH + Duration::from_millis(ms));
        reading.values = unique("meter", &self.values)?;
        reading.dimensions = unique("dimension", &self.dimensions)?;
        let parse =
            |text: &String| limit(text, &reading).map_err(|why| format!("--limit {text:?}: {why}"));
        let limits = self.limits.iter().map(parse).collect::<Result<_, _>>()?;
        Ok((reading, limits))
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or("it needs = between the name and the value")?;
    Ok((name(key)?, value.to_owned()))
}

fn value(text: &str) -> Result<(String, String), String> {
    let (meter, amount) = pair(text)?;
    Decimal::value(&amount).map_err(|why| format!("the amount {why}"))?;
    Ok((meter, amount))
}

fn time(text: &str) -> Result<Timestamp, String> {
    let ms = match text {
        "now" => Timestamp::now().as_millisecond(),
        _ => parse_instant_ms(text, Numbers::Json, None).map_err(|why| format!("it {why}"))?,
    };
    Timestamp::from_millisecond(ms).map_err(|error| error.to_string())
}

fn unique(kind: &str, pairs: &[(String, String)]) -> Result<BTreeMap<String, String>, String> {
    let mut values = BTreeMap::new();
    for (key, value) in pairs {
        if values.insert(key.clone(), value.clone()).is_some() {
            return Err(format!("the {kind} {key:?} is given twice"));
        }
    }
    Ok(values)
}

fn limit(text: &str, reading: &Reading) -> Result<Limit, String> {
    let mut fields = Vec::new();
    let mut filters = Vec::new();
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("where", text)) => {
                filters.push(filter(text).map_err(|why| format!("where: {why}"))?)
            }
            Some(("per", name)) => {
                let value = reading.dimensions.get(name).filter(|text| !text.is_empty());
                let value = value.ok_or_else(|| format!("per needs --dimension {name}=VALUE"))?;
                filters.push((name.to_owned(), value.clone()));
            }
            Some((key, value)) => fields.push((key.to_owned(), value.to_owned())),
            None => return Err(format!("{field:?} is not a field like max=1000")),
        }
    }
    let mut fields = unique("field", &fields)?;
    let [Some(meter), Some(max), measure, of] =
        ["meter", "max", "measure", "of"].map(|key| fields.remove(key))
    else {
        return Err("a limit needs meter and max, as in meter=tokens,max=1000".to_owned());
    };
    Decimal::sum(&max).map_err(|why| format!("max {why}"))?;
    let mut limit = match (measure.as_deref(), of) {
        (None | Some("sum"), None) => Limit::sum(meter, max),
        (Some("count"), None) => Limit::count(meter, max),
        (Some("distinct"), Some(of)) => Limit::distinct(meter, of, max),
        _ => return Err("use measure=sum, measure=count or measure=distinct,of=NAME".to_owned()),
    };
    for (key, value) in fields {
        limit = match key.as_str() {
            "from" => limit.from(value),
            "to" => limit.to(value),
            "tz" => limit.tz(value),
            _ => return Err(format!("unknown field {key:?}; --help lists the fields")),
        };
    }
    for (name, value) in filters {
        limit = limit.filter(name, value);
    }
    Ok(limit)
}
