//! The cold epochs of a counter: how it reports them, and how it compares them with a peer's.
//!
//! Invariant: a comparison misses no batch that the peer has and this counter lacks, whichever
//! epochs are cold on either side. It keeps in memory one page, and what this counter lacks.

use std::time::Duration;

use super::LocalCounter;
use super::catch_up::Holding;
use headcount_model::Requirement;
use headcount_rpc::{
    ColdEpochs, ColdPages, Coverage, PAGE_EPOCHS_MAX, QueryError, ReadRequirement, Replica,
};
use headcount_store::{StoreError, StoreReader, StoredPosition};

impl<R: StoreReader> LocalCounter<R> {
    /// The position of the last commit.
    pub(super) fn position(&self) -> StoredPosition {
        self.reader.committed().position().clone()
    }

    /// Reads from a position of this counter, on disk where necessary.
    pub(super) async fn read_position<T: Send + 'static>(
        &self,
        position: StoredPosition,
        read: impl FnOnce(&StoredPosition) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, QueryError> {
        self.finish(self.reader.read_position(position, read)).await
    }

    /// The epochs of `batches` of which `position` does not have everything.
    pub(super) async fn lacking(
        &self,
        position: StoredPosition,
        batches: Requirement,
    ) -> Result<Requirement, QueryError> {
        self.read_position(position, move |own| {
            Ok(batches.beyond(&own.part_of(&batches)?))
        })
        .await
    }

    /// What this counter holds of the epochs that `named` has, and of those with holes.
    pub(super) async fn holding(&self, named: Requirement) -> Result<Holding, QueryError> {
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

    /// Reports the cold epochs, whose digest `coverage` has, as a query asked for them.
    pub(super) async fn report_cold(
        &self,
        coverage: &mut Coverage,
        asked: &ColdEpochs,
    ) -> Result<(), QueryError> {
        let (after, limit) = match asked {
            ColdEpochs::Digest | ColdEpochs::Omitted => return Ok(()),
            ColdEpochs::Named => (None, usize::MAX),
            ColdEpochs::Page(after) => (after.as_deref().copied(), PAGE_EPOCHS_MAX),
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

    /// Asks a peer what it holds. The answer leaves out the peer's cold epochs of which this
    /// counter has everything. `timeout` applies to each request, in addition to its wait. Returns
    /// `None` if the peer does not answer, and an error if it does but the comparison fails.
    pub(super) async fn compare_with(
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
        let (position, named) = (self.position(), coverage.covered.clone());
        let ours = self.read_position(position.clone(), move |own| own.digest_without(&named));
        if ours.await? == *theirs {
            return Ok(Some(coverage));
        }
        tracing::debug!(
            peer = peer.name(),
            "cold epochs of a peer differ; listing them"
        );
        let (mut pages, mut lacking) = (ColdPages::new(*theirs), Requirement::default());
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
#[path = "cold_epochs_tests.rs"]
mod tests;
