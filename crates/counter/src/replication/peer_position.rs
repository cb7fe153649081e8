//! Asks a peer which batches it holds.
//!
//! Invariant: a long position gets the time that its length needs, so a slow network delays
//! catch-up but does not prevent it. A stalled peer costs only one timeout.

use std::time::Duration;

use tokio::time::timeout;

use headcount_rpc::{Coverage, Peer, ReadRequirement, listing_time};

/// The peer's coverage, or `None` if the peer does not answer. `ask_timeout` is the time for a
/// short answer.
pub(super) async fn ask_position(
    peer: &dyn Peer,
    requirement: &ReadRequirement,
    ask_timeout: Duration,
) -> Option<Coverage> {
    // With a revision, the answer lists only the epochs that have changed since.
    let epochs = match requirement.since {
        Some(_) => 0,
        None => timeout(ask_timeout, peer.status()).await.ok()?.ok()?.epochs,
    };
    let limit = requirement.wait + ask_timeout + listing_time(epochs);
    timeout(limit, peer.coverage(requirement)).await.ok()?.ok()
}
