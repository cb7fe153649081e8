//! Positions with very many epochs: how long one takes to arrive, and whether a counter has one.
//!
//! Invariant: a positive result holds for one incarnation of the counter.

use std::time::Duration;

use crate::error::QueryError;
use crate::replica::Replica;
use crate::requirement::ReadRequirement;
use headcount_replication::Requirement;

/// The most epochs that a counter is asked to wait for: about a megabyte. A counter that lacks more
/// needs a snapshot, which takes longer than any wait.
const AWAITED_EPOCHS_MAX: usize = 16_384;

/// Time for one epoch of a position to be encoded, sent and decoded: its 75 bytes at 2 Mbit/s.
const EPOCH_TIME: Duration = Duration::from_micros(300);

/// Maximum additional time for an answer that lists a whole position.
pub const LISTING_TIME_MAX: Duration = Duration::from_secs(120);

/// Additional time for an answer that lists this many epochs.
pub fn listing_time(epochs: u64) -> Duration {
    let epochs = u32::try_from(epochs).unwrap_or(u32::MAX);
    (EPOCH_TIME * epochs).min(LISTING_TIME_MAX)
}

/// Whether `replica` is complete, and has all of `batches` within `wait`.
///
/// # Errors
/// The counter does not answer.
pub async fn comes_to_hold(
    replica: &dyn Replica,
    batches: &Requirement,
    wait: Duration,
) -> Result<bool, QueryError> {
    // A stalled counter fails here, and not after the time that a long position gets.
    replica.status().await?;
    let before = replica.coverage(&ReadRequirement::whole()).await?;
    let lacking = batches.beyond(&before.covered);
    if lacking.len() > AWAITED_EPOCHS_MAX {
        return Ok(false);
    }
    let rest = ReadRequirement {
        batches: lacking,
        wait,
        since: Some(before.revision()),
        ..ReadRequirement::default()
    };
    let after = replica.coverage(&rest).await?;
    Ok(after.has_batches && after.continues(before.revision()))
}
