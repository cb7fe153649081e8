//! The commands that take back: `void`, `erase` and `purge`.
//!
//! Invariant: the exit status is 0 only if the service acknowledged all that was asked for.

mod erase;
mod purge;
mod void;

pub use erase::{EraseArgs, EraseError, erase};
pub use purge::{PurgeArgs, PurgeError, purge};
pub use void::{VoidArgs, VoidError, void};

use super::print::print_error;
use super::retry::{Retry, RetryArgs};
use headcount_client::ClientError;

/// Sends a request until it succeeds, or the time for retries is over.
async fn retried<T>(
    args: RetryArgs,
    request: impl AsyncFn() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut retry = Retry::new(args);
    loop {
        match request().await {
            Ok(answer) => return Ok(answer),
            Err(error) => retry.after(error, print_error).await?,
        }
    }
}
