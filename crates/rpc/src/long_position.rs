//! Checks that a counter has a set of batches that may be too long for a request.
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

/// Whether `replica` is complete, and has all of `batches` within `wait`.
///
/// # Errors
/// The counter does not answer.
pub async fn comes_to_hold(
    replica: &dyn Replica,
    batches: &Requirement,
    wait: Duration,
) -> Result<bool, QueryError> {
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
