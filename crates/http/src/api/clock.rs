//! A plausibility check of the node's clock.
//!
//! Invariant: a clock that shows a time before this release is never used to timestamp items, or to
//! reject a timestamp as being in the future. Such requests get 503, so that the sender retries.

use jiff::Timestamp;

use crate::error::Problem;
use headcount_runtime::clock::now_ms;

/// The first day of the month of this release, 2027-01-01, in milliseconds since the Unix epoch.
const RELEASED_MS: u64 = 1_798_761_600_000;

/// Fails if the clock shows a time before this release.
pub(super) fn check() -> Result<(), Problem> {
    match now_ms() {
        RELEASED_MS.. => Ok(()),
        now_ms => Err(problem(now_ms)),
    }
}

#[cold]
fn problem(now_ms: u64) -> Problem {
    let now = Timestamp::from_second((now_ms / 1_000).cast_signed()).unwrap_or_default();
    Problem::wrong_clock(format!(
        "The clock of this node shows {now}, which is before its release, so it dates nothing. Set \
         the machine's clock, then resend the request."
    ))
}
