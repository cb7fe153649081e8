//! Finds an up-to-date counter to compare a restored store with.
//!
//! Invariant: a lagging counter is never chosen, because it would
//! mistake the cluster's own backup for a fork.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use headcount_replication::BatchId;
use headcount_rpc::{AllEpochs, Peer, QueryError, ReadRequirement, comes_to_hold};

/// How long a counter that is behind gets to apply the batches of a restored store.
const COVER_WAIT: Duration = Duration::from_secs(2);
/// How long the counters get to apply their queues, in each attempt.
const BARRIER_WAIT: Duration = Duration::from_secs(20);

/// A counter whose items a merge must not harm.
pub(super) type Witness = Arc<dyn Peer>;

/// The first of the witnesses to show that it has every batch of `restored`.
///
/// # Errors
/// `restored` does not answer.
pub(super) async fn first_with_history(
    witnesses: &[Witness],
    restored: &dyn Peer,
) -> Result<Option<Witness>, QueryError> {
    let history = &restored.coverage(&ReadRequirement::whole()).await?.covered;
    let has_history =
        |live: Witness| async move { comes_to_hold(&*live, history, COVER_WAIT).await };
    Ok(first(witnesses, has_history).await)
}

/// The first of the witnesses to apply `barrier`, and so everything that was in its queue.
pub(super) async fn first_to_apply(witnesses: &[Witness], barrier: BatchId) -> Option<Witness> {
    let requirement = &ReadRequirement {
        barriers: vec![barrier],
        wait: BARRIER_WAIT,
        all_epochs: AllEpochs::Omitted,
        ..ReadRequirement::default()
    };
    let has_applied =
        |live: Witness| async move { Ok(live.coverage(requirement).await?.is_full()) };
    first(witnesses, has_applied).await
}

/// Checks all witnesses concurrently, and returns the first that passes.
async fn first<F>(witnesses: &[Witness], check: impl Fn(Witness) -> F) -> Option<Witness>
where
    F: Future<Output = Result<bool, QueryError>>,
{
    let mut checks = FuturesUnordered::new();
    for witness in witnesses {
        let passes = check(Arc::clone(witness));
        checks.push(async move { (witness, passes.await) });
    }
    while let Some((witness, passes)) = checks.next().await {
        if passes.unwrap_or(false) {
            return Some(Arc::clone(witness));
        }
    }
    None
}
