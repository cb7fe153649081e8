//! The `--retry-for-s` flag, and the messages about retries and failed requests.
//!
//! Invariant: the client's [`Retries`] alone decides whether and when a request is sent again.

use std::time::Duration;

use clap::{Arg, Args};

use crate::cli::output::print::{print_error, print_json_error};
use headcount_client::{ClientError, Retries};
use headcount_units::time;

const RETRY_MAX: Duration = Duration::from_secs(86_400);
/// Stands for `--retry-for-s auto`. Programs construct [`RetryArgs`], so it can't get a field.
const AUTO: Duration = Duration::MAX;
/// With `auto`, the limit of a command's first request, so that a wrong `--url` fails quickly.
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(10);
/// With `auto`, the limit of all later requests: longer than a failover of the broker.
const LATER_REQUEST_MAX: Duration = Duration::from_secs(300);

/// How long a command retries.
#[derive(Debug, Clone, Copy, Args)]
pub struct RetryArgs {
    /// How long to retry a request that gets no response, 5xx, 429 or 408.
    #[arg(long, value_name = "TIME", default_value = "10s",
          value_parser = time("s", Duration::ZERO..=RETRY_MAX))]
    pub retry_for_s: Duration,
}

impl RetryArgs {
    /// The id of the flag.
    pub(crate) const ID: &str = "retry_for_s";

    /// The limit of a request.
    pub(crate) fn limit(self) -> Duration {
        match self.retry_for_s {
            AUTO => LATER_REQUEST_MAX,
            given => given,
        }
    }

    /// The arguments for a command's first request.
    pub(crate) fn at_first(self) -> Self {
        let retry_for_s = match self.retry_for_s {
            AUTO => FIRST_REQUEST_MAX,
            given => given,
        };
        Self { retry_for_s }
    }
}

/// Makes `flag` the `--retry-for-s` of a command that may run for long, and so outlasts an outage.
pub(crate) fn of_long_command(flag: Arg) -> Arg {
    let given = time("s", Duration::ZERO..=RETRY_MAX);
    let parse = move |text: &str| {
        if text == "auto" {
            Ok(AUTO)
        } else {
            given(text)
        }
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

/// Retry state for one request. Only the first failure is reported to the user.
pub(crate) struct Retry {
    retries: Retries,
    /// The time limit to announce at the first failure; `None` once announced.
    unannounced_limit: Option<Duration>,
}

impl Retry {
    pub(crate) fn new(args: RetryArgs) -> Self {
        Self {
            retries: Retries::new(args.limit()),
            unannounced_limit: Some(args.limit()),
        }
    }

    /// Waits until the next attempt is due, or returns `error` if there is none.
    pub(crate) async fn after(
        &mut self,
        error: ClientError,
        tell: impl FnOnce(&str),
    ) -> Result<(), ClientError> {
        let delay = self.retries.after(error.clone())?;
        if let Some(limit) = self.unannounced_limit.take() {
            tell(&format!("{error}; retrying for up to {limit:?}"));
        }
        tokio::time::sleep(delay).await;
        Ok(())
    }
}

/// Sends a request until it succeeds, or the time for retries is over.
pub(crate) async fn retried<T>(
    args: RetryArgs,
    tell: impl Fn(&str),
    request: impl AsyncFn() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut retry = Retry::new(args);
    loop {
        match request().await {
            Ok(answer) => return Ok(answer),
            Err(error) => retry.after(error, &tell).await?,
        }
    }
}

/// Advice to append to a retryable error's message; empty for other errors.
pub(crate) fn remedy(error: &ClientError) -> &'static str {
    if error.is_retryable() {
        "; check --url and `headcount status`, then run the command again"
    } else {
        ""
    }
}

/// An error with its remedy, for a command that reads the period from `--from` on.
pub(crate) fn period_error(error: &ClientError) -> String {
    match error.expired_before() {
        Some(horizon) => format!(
            "rejected with 410: the start of the period has expired; use --from {horizon} or later"
        ),
        None => format!("{error}{}", remedy(error)),
    }
}

/// Writes a warning to standard error.
pub(crate) fn warn(text: &str, json: bool) {
    if json {
        print_json_error(&serde_json::json!({ "warning": text }))
    } else {
        print_error(text)
    }
}
