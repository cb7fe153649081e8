//! The `--retry-for-s` flag, and the messages about retries and failed requests.
//!
//! Invariant: the client's [`Retries`] alone decides whether and when a request is sent again.

use std::time::Duration;

use clap::Args;

use crate::cli::output::print::{print_error, print_json_error};
use headcount_client::{ClientError, Retries};
use headcount_units::time;

/// How long a command retries.
#[derive(Debug, Clone, Copy, Args)]
pub struct RetryArgs {
    /// How long to retry a request that gets no response, 5xx, 429 or 408.
    #[arg(long, value_name = "TIME", default_value = "10s",
          value_parser = time("s", Duration::ZERO..=Duration::from_secs(86_400)))]
    pub retry_for_s: Duration,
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
            retries: Retries::new(args.retry_for_s),
            unannounced_limit: Some(args.retry_for_s),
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
