//! Finds an up-to-date counter to compare a restored store with.
//!
//! Invariant: a counter has a store's history only if it has the cold epochs too. A lagging counter
//! would mistake the cluster's own backup for a fork.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use headcount_replication::{BatchId, Requirement};
use headcount_rpc::{ColdEpochs, ColdPages, Coverage, Peer, QueryError, ReadRequirement};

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
    let whole = ReadRequirement {
        whole_position: true,
        cold: ColdEpochs::Digest,
        ..ReadRequirement::default()
    };
    let own = restored.coverage(&whole).await?;
    // The cold epochs may be too many for a request, so they are compared here.
    let requirement = &ReadRequirement {
        batches: own.covered.clone(),
        wait: COVER_WAIT,
        ..whole
    };
    let history = &with_cold_epochs(restored, own).await?;
    let has_history = |live: Witness| async move {
        let coverage = live.coverage(requirement).await?;
        if !coverage.is_full() {
            return Ok(false);
        }
        let held = with_cold_epochs(&*live, coverage).await?;
        Ok(history.minus(&held).is_empty())
    };
    Ok(first(witnesses, has_history).await)
}

/// The first of the witnesses to apply `barrier`, and so everything that was in its queue.
pub(super) async fn first_to_apply(witnesses: &[Witness], barrier: BatchId) -> Option<Witness> {
    let requirement = &ReadRequirement {
        barriers: vec![barrier],
        wait: BARRIER_WAIT,
        cold: ColdEpochs::Omitted,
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

/// All batches that an answer of `counter` covers, including the cold epochs that it left out.
async fn with_cold_epochs(
    counter: &dyn Peer,
    coverage: Coverage,
) -> Result<Requirement, QueryError> {
    let mut batches = coverage.covered;
    if let Some(digest) = coverage.cold {
        batches.union_with(&ColdPages::new(*digest).read_all(counter).await?);
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_counter::CounterTask;
    use headcount_log::LocalLog;
    use headcount_replication::{Epoch, Position};
    use headcount_store::Store;
    use headcount_store::disk::DiskOptions;
    use headcount_store::disk::sim_disk::SimDisk;

    /// A counter with 1,000 cold epochs. The last has `last` batches, and each other epoch has one.
    async fn counter(name: &str, last: u64) -> (LocalLog, Witness) {
        let mut position = Position::default();
        let older = (1..1_000).map(|epoch| (epoch, 1));
        for (epoch, sequence) in older.chain((1..=last).map(|sequence| (1_000, sequence))) {
            let id = BatchId {
                epoch: Epoch(epoch),
                sequence,
            };
            position.record(id, 0);
        }
        let options = DiskOptions {
            memory_bytes_max: 1 << 16,
            live_epochs_max: 1,
            ..DiskOptions::default()
        };
        let opened = SimDisk::default().open(options);
        let mut store = opened.expect("opened");
        store.begin_ingest().expect("begun");
        store.finish_ingest(&position, true).expect("ingested");
        let (log, deliveries) = headcount_log::local();
        let (task, counter) = CounterTask::new(name.into(), 1, store, deliveries);
        #[expect(clippy::disallowed_methods, reason = "the task ends with the test")]
        tokio::spawn(task.run());
        let whole = ReadRequirement {
            whole_position: true,
            cold: ColdEpochs::Digest,
            ..ReadRequirement::default()
        };
        let counter: Witness = Arc::new(counter);
        let coverage = counter.coverage(&whole).await.expect("an answer");
        assert!(coverage.covered.is_empty(), "all epochs are cold");
        (log, counter)
    }

    #[tokio::test]
    async fn a_counter_that_lags_in_a_cold_epoch_is_no_witness() {
        let (_log, restored) = counter("restored", 2).await;
        let (_log, lagging) = counter("lagging", 1).await;
        let (_log, ahead) = counter("ahead", 3).await;
        let among = async |witnesses: &[Witness]| {
            let found = first_with_history(witnesses, &*restored).await;
            found.expect("an answer").map(|live| live.name().to_owned())
        };
        assert_eq!(among(&[Arc::clone(&lagging)]).await, None);
        assert_eq!(among(&[lagging, ahead]).await.as_deref(), Some("ahead"));
    }
}
