//! The `--retry-for-s` flag, and the messages about retries and failed requests.
//!
//! Invariant: a long command gives up early only while the service has never answered.

use std::time::Duration;

use clap::{Arg, Args};

use crate::cli::output::print::{print_error, print_json_error};
use headcount_client::command::RetryLimits;
pub(crate) use headcount_client::command::remedy;
use headcount_units::time;

const RETRY_MAX: Duration = Duration::from_secs(86_400);
/// `--retry-for-s auto`. The later limit is longer than a failover of the broker.
const AUTO: RetryLimits = RetryLimits {
    first: Duration::from_secs(10),
    later: Duration::from_secs(300),
};

/// How long a command retries.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RetryArgs {
    /// How long to retry a request that gets no response, 5xx, 429 or 408.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = limits)]
    pub retry_for_s: RetryLimits,
}

impl RetryArgs {
    /// The id of the flag.
    pub(crate) const ID: &str = "retry_for_s";

    /// The limit of a request that the command retries itself.
    pub(crate) fn limit(self) -> Duration {
        self.retry_for_s.later
    }
}

fn limits(text: &str) -> Result<RetryLimits, String> {
    time("s", Duration::ZERO..=RETRY_MAX)(text).map(RetryLimits::of)
}

/// Makes `flag` the `--retry-for-s` of a command that may run for long, and so outlasts an outage.
pub(crate) fn of_long_command(flag: Arg) -> Arg {
    let parse = |text: &str| match text {
        "auto" => Ok(AUTO),
        _ => limits(text),
    };
    flag.long("retry-for-s")
        .value_name("TIME")
        .default_value("auto")
        .value_parser(parse)
        .help(
            "How long to retry a request that gets no response, 5xx, 429 or 408. auto is 5min, but \
             gives up within 10s if the service has not answered yet",
        )
}

/// Writes a warning to standard error.
pub(crate) fn warn(text: &str, json: bool) {
    if json {
        print_json_error(&serde_json::json!({ "warning": text }))
    } else {
        print_error(text)
    }
}

/// Shows the cause of an outage as a warning.
pub(crate) fn warner(json: bool) -> impl Fn(&str) + Send + Sync {
    move |text| warn(text, json)
}
