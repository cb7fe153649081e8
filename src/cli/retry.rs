//! Retries of the requests of client commands. Batches from files have their own.
//!
//! Invariant: only a request that may succeed later is sent again, and only for a limited time.

use std::time::{Duration, Instant};

use clap::Args;

use super::print::{print_error, print_json_error};
use super::step::{BACKOFF_MIN, longer, retry_after, wait};
use headcount_client::ClientError;
use headcount_units::time;

/// How long a command retries.
#[derive(Debug, Clone, Copy, Args)]
pub struct RetryArgs {
    /// How long to retry a request that gets no answer, 5xx, 429 or 408.
    #[arg(long, value_name = "TIME", default_value = "10s",
          value_parser = time("s", Duration::ZERO..=Duration::from_secs(86_400)))]
    pub retry_for_s: Duration,
}

/// The attempts of one request.
pub(super) struct Retry {
    limit: Duration,
    backoff: Duration,
    /// The limit runs from the first failure, so that a request that timed out is retried too.
    failed_at: Option<Instant>,
}

impl Retry {
    pub(super) fn new(args: RetryArgs) -> Self {
        Self {
            limit: args.retry_for_s,
            backoff: BACKOFF_MIN,
            failed_at: None,
        }
    }

    /// Waits until the next attempt is due, or returns `error` if there is none. `tell` gets a
    /// line about the first failure.
    pub(super) async fn after(
        &mut self,
        error: ClientError,
        tell: impl FnOnce(&str),
    ) -> Result<(), ClientError> {
        let is_first = self.failed_at.is_none();
        let passed = self.failed_at.get_or_insert_with(Instant::now).elapsed();
        let Some(delay) = delay(&error, self.backoff, self.limit.saturating_sub(passed)) else {
            return Err(error);
        };
        if is_first {
            tell(&format!("{error}; retrying for up to {:?}", self.limit));
        }
        tokio::time::sleep(delay).await;
        self.backoff = longer(self.backoff);
        Ok(())
    }
}

/// The delay before the next attempt, if there is one.
fn delay(error: &ClientError, backoff: Duration, left: Duration) -> Option<Duration> {
    (error.is_retryable() && !left.is_zero()).then(|| wait(backoff, retry_after(error), 1.0, left))
}

/// What to do about an error that does not say it, as the end of its line.
pub(super) fn remedy(error: &ClientError) -> &'static str {
    match error.is_retryable() {
        true => "; check --url and `headcount status`, then run the command again",
        false => "",
    }
}

/// Writes a warning to standard error.
pub(super) fn warn(text: &str, json: bool) {
    match json {
        true => print_json_error(&serde_json::json!({ "warning": text })),
        false => print_error(text),
    }
}
