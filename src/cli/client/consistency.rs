//! The `--consistency` flag of the commands that only read.
//!
//! Invariant: without the flag, a command needs only one counter, and retries an inexact answer.

use clap::Args;
use headcount_client::command::ServiceClient;

/// How a command reads.
#[derive(Debug, Args)]
pub(crate) struct ConsistencyArgs {
    /// How to read: session (exact, or marked), strong (confirmed by a majority of the counters, or
    /// an error) or eventual (no guarantee, no waiting). By default, a session read is retried
    /// until it is exact. Except with eventual, the exit status is 1 if the result is not exact.
    #[arg(long, value_name = "LEVEL", value_parser = ["session", "strong", "eventual"])]
    consistency: Option<String>,
}

impl ConsistencyArgs {
    /// The parameter `consistency` of the command's reads.
    pub(crate) fn level(&self) -> &str {
        self.consistency.as_deref().unwrap_or("session")
    }

    /// Makes `service` retry and look up names as the flag asks.
    pub(crate) fn applied_to(&self, mut service: ServiceClient) -> ServiceClient {
        if self.level() != "strong" {
            service.api = service.api.with_session_lookups();
        }
        match self.consistency {
            None => service.requiring_exact(),
            Some(_) => service,
        }
    }
}
