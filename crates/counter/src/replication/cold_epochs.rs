//! Reports a counter's cold epochs, which are kept only on disk, and compares them with a peer's.
//!
//! Invariant: a comparison finds every batch that the peer has and this counter lacks, whichever
//! epochs are cold on either side. Only one page and the missing batches are held in memory.

use std::time::Duration;

use crate::LocalCounter;
use crate::catch_up::Holding;
use headcount_replication::Requirement;
use headcount_rpc::{
    ColdEpochs, ColdPages, Coverage, PAGE_EPOCHS_MAX, QueryError, ReadRequirement, Replica,
};
use headcount_store::{StoreError, StoreReader, StoredPosition};

impl<R: StoreReader> LocalCounter<R> {
    /// The position of the last commit.
    pub(crate) fn position(&self) -> StoredPosition {
        self.reader.committed().position().clone()
    }

    /// Reads from a position of this counter, on disk where necessary.
    pub(crate) async fn read_position<T: Send + 'static>(
        &self,
        position: StoredPosition,
        read: impl FnOnce(&StoredPosition) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, QueryError> {
        self.finish(self.reader.read_position(position, read)).await
    }

    /// The epochs in `batches` that `position` does not fully cover.
    pub(crate) async fn lacking(
        &self,
        position: StoredPosition,
        batches: Requirement,
    ) -> Result<Requirement, QueryError> {
        self.read_position(position, move |own| {
            Ok(batches.beyond(&own.part_of(&batches)?))
        })
        .await
    }

    /// This counter's position, restricted to the epochs in `named` and the epochs with holes.
    pub(crate) async fn holding(&self, named: Requirement) -> Result<Holding, QueryError> {
        let (complete, own) = {
            let committed = self.reader.committed();
            (committed.complete(), committed.position().clone())
        };
        let mut position = own.live().with_holes();
        position.union_with(
            &self
                .read_position(own, move |own| own.part_of(&named))
                .await?,
        );
        Ok(Holding { complete, position })
    }

    /// Expands the cold-epoch digest in `coverage` into the form that the query requested.
    pub(crate) async fn report_cold(
        &self,
        coverage: &mut Coverage,
        asked: &ColdEpochs,
    ) -> Result<(), QueryError> {
        let (after, limit) = match asked {
            ColdEpochs::Digest | ColdEpochs::Omitted => return Ok(()),
            ColdEpochs::Named => (None, usize::MAX),
            ColdEpochs::Page(after) => (after.as_deref().map(|(_, epoch)| *epoch), PAGE_EPOCHS_MAX),
        };
        let position = self.position();
        if position.cold().as_ref() != coverage.cold.as_deref() {
            return Err(QueryError::cold_epochs_changed());
        }
        let cold = self
            .read_position(position, move |own| own.cold_page(after, limit))
            .await?;
        if *asked == ColdEpochs::Named {
            coverage.covered.union_with(&cold);
            coverage.cold = None;
        } else {
            coverage.covered = cold;
        }
        Ok(())
    }

    /// Requests a peer's position, omitting cold epochs that this counter fully covers. `timeout`
    /// applies to each request, on top of the requirement's wait. Returns `None` if the peer does
    /// not answer, and an error if the comparison fails after the first answer.
    pub(crate) async fn compare_with(
        &self,
        peer: &dyn Replica,
        mut requirement: ReadRequirement,
        timeout: Duration,
    ) -> Result<Option<Coverage>, QueryError> {
        (requirement.whole_position, requirement.cold) = (true, ColdEpochs::Digest);
        let answer = within(requirement.wait + timeout, peer.coverage(&requirement));
        let Ok(mut coverage) = answer.await else {
            return Ok(None);
        };
        let Some(theirs) = coverage.cold.take() else {
            return Ok(Some(coverage));
        };
        let position = self.position();
        let named = coverage.covered.clone();
        let ours = self.read_position(position.clone(), move |own| own.digest_without(&named));
        if ours.await? == *theirs {
            return Ok(Some(coverage));
        }
        tracing::debug!(
            peer = peer.name(),
            "cold epochs of a peer differ; listing them"
        );
        let mut pages = ColdPages::new(*theirs);
        let mut lacking = Requirement::default();
        while let Some(page) = within(timeout, pages.next(peer)).await? {
            lacking.union_with(&self.lacking(position.clone(), page).await?);
        }
        coverage.covered.union_with(&lacking);
        Ok(Some(coverage))
    }
}

async fn within<T>(
    timeout: Duration,
    request: impl Future<Output = Result<T, QueryError>>,
) -> Result<T, QueryError> {
    let answer = tokio::time::timeout(timeout, request).await;
    answer.map_err(|_| QueryError::Unreachable("it does not answer in time".into()))?
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;
    use crate::{CounterTask, Handover, NotHandedOver};
    use headcount_log::{LocalLog, Log, local};
    use headcount_model::{ItemHash, TenantItems, TenantName};
    use headcount_replication::{Batch, BatchId, CounterName, Epoch, Position};
    use headcount_rpc::Peer;
    use headcount_store::Store;
    use headcount_store::disk::sim_disk::SimDisk;
    use headcount_store::disk::{DiskOptions, DiskReader};

    /// More than one page.
    const EPOCHS: u128 = PAGE_EPOCHS_MAX as u128 + 100;
    const LAST: u128 = EPOCHS - 1;
    const TIMEOUT: Duration = Duration::from_secs(60);

    fn id(epoch: u128, sequence: u64) -> BatchId {
        BatchId {
            epoch: Epoch(epoch),
            sequence,
        }
    }

    /// A counter with one batch of each of many epochs, and a second one of `longer`. All are cold.
    fn start(longer: &[u128]) -> (LocalLog, LocalCounter<DiskReader>) {
        let options = DiskOptions {
            memory_bytes_max: 1 << 16,
            ..DiskOptions::default()
        };
        let mut store = SimDisk::default().open(options).expect("opened");
        let mut position = Position::default();
        (0..EPOCHS).for_each(|epoch| position.record(id(epoch, 1), 0));
        longer
            .iter()
            .for_each(|&epoch| position.record(id(epoch, 2), 0));
        store.begin_ingest().expect("begun");
        store.finish_ingest(&position, true).expect("ingested");
        let (log, deliveries) = local();
        let (task, counter) = CounterTask::new("c".into(), 1, store, deliveries);
        tokio::spawn(task.run());
        assert!(counter.position().live().is_empty());
        (log, counter)
    }

    async fn append(log: &LocalLog, id: BatchId) {
        let tenant = TenantName::new("t").expect("valid");
        let hashes = [ItemHash::of_id("5")].into();
        let batch = Batch::new(
            id,
            0,
            vec![TenantItems {
                tenant: tenant.into(),
                hashes,
            }],
        );
        log.append(Arc::new(batch)).await.expect("appended");
    }

    fn batches(epoch: u128, last: u64) -> Requirement {
        let mut batches = Requirement::default();
        batches.add(Epoch(epoch), last);
        batches
    }

    async fn ask(
        counter: &LocalCounter<DiskReader>,
        batches: Requirement,
        wait: Duration,
    ) -> Coverage {
        let requirement = ReadRequirement {
            batches,
            wait,
            cold: ColdEpochs::Digest,
            ..ReadRequirement::default()
        };
        counter.coverage(&requirement).await.expect("an answer")
    }

    #[tokio::test]
    async fn the_epoch_of_a_token_is_looked_up_and_a_late_batch_is_awaited() {
        let (log, counter) = start(&[]);
        for (epoch, last, is_covered) in [(7, 1, true), (7, 2, false), (EPOCHS, 1, false)] {
            let coverage = ask(&counter, batches(epoch, last), Duration::ZERO).await;
            assert_eq!(coverage.is_full(), is_covered, "{epoch}, {last}");
        }
        let (coverage, ()) = tokio::join!(
            ask(&counter, batches(7, 2), TIMEOUT),
            append(&log, id(7, 2))
        );
        assert!(coverage.is_full());
        assert_eq!(coverage.covered, batches(7, 2));
    }

    #[tokio::test]
    async fn an_earlier_release_gets_all_epochs() {
        let (_log, counter) = start(&[]);
        let whole = ReadRequirement {
            whole_position: true,
            ..ReadRequirement::default()
        };
        let coverage = counter.coverage(&whole).await.expect("an answer");
        assert_eq!(
            (coverage.covered.len() as u128, coverage.cold),
            (EPOCHS, None)
        );
    }

    #[tokio::test]
    async fn a_comparison_finds_one_batch_among_cold_epochs() {
        let (log, own) = start(&[]);
        let (_log, peer) = start(&[LAST]);
        let compare = || own.compare_with(&peer, ReadRequirement::default(), TIMEOUT);
        assert_eq!(
            compare()
                .await
                .expect("compared")
                .expect("an answer")
                .covered,
            batches(LAST, 2)
        );
        // Now the epoch is live here and cold there, and the digests agree.
        append(&log, id(LAST, 2)).await;
        assert!(
            compare()
                .await
                .expect("compared")
                .expect("an answer")
                .covered
                .is_empty()
        );
        for (one, other) in [
            (own.position(), peer.position()),
            (peer.position(), own.position()),
        ] {
            assert_eq!(
                one.digest_without(&other.live().requirement()).ok(),
                other.cold()
            );
        }
    }

    #[tokio::test]
    async fn pages_fail_when_the_cold_epochs_change() {
        let (log, counter) = start(&[]);
        let mut pages = ColdPages::new(counter.position().cold().expect("cold epochs"));
        assert!(pages.next(&counter).await.expect("a page").is_some());
        append(&log, id(LAST, 2)).await;
        assert_eq!(
            pages.next(&counter).await,
            Err(QueryError::cold_epochs_changed())
        );
    }

    #[tokio::test]
    async fn a_replica_stays_while_its_successor_lacks_a_cold_batch() {
        let (_log, own) = start(&[LAST]);
        let (log, successor) = start(&[]);
        let peers = Arc::new(move || vec![Arc::new(successor.clone()) as Arc<dyn Peer>]);
        let handover = Handover::new(own, Arc::new(|| async { Ok(Vec::new()) }.boxed()), peers);
        let handover = handover.within(Duration::ZERO);
        let names = [CounterName::new("c").expect("valid")];
        assert!(matches!(
            handover.verify(&names).await,
            Err(NotHandedOver::Lacks(_))
        ));
        append(&log, id(LAST, 2)).await;
        assert_eq!(handover.verify(&names).await, Ok(()));
    }
}
