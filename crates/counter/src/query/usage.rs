//! Answers usage and meter queries. Short scans run immediately, long scans a few at a time.
//!
//! Invariant: a scan ends when its query is dropped. A queued query pins no memtable and no file of
//! the store.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use futures_util::FutureExt;
use tokio::time::timeout;

use super::answer::CommittedGuard;
use super::turns::{ScanSlot, Turns};
use crate::LocalCounter;
use headcount_rpc::{
    Answer, Answering, Answers, MeterQuery, QueryError, ReadRequirement, SCAN_TIME_MAX, Scanned,
    Share, UsageQuery,
};
use headcount_store::usage::{RunScan, Scan, UsageOf};
use headcount_store::{PendingRead, StoreReader};

/// The most sightings that one scan reads: about half of [`SCAN_TIME_MAX`] on two processors, if
/// they belong to few distinct ids (docs/performance/profiles.md).
const SIGHTINGS_MAX: u64 = 2_000_000_000;

static TURNS: LazyLock<Turns> = LazyLock::new(Turns::default);

/// Ends a scan when it is dropped.
struct Cancellation(Arc<AtomicBool>);

impl Drop for Cancellation {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<R: StoreReader> Answers<UsageQuery> for LocalCounter<R> {
    fn read<'a>(
        &'a self,
        query: &'a UsageQuery,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, UsageQuery> {
        async move {
            let asked = UsageOf {
                tenants: query.tenants().to_vec(),
                period: query.period().clone(),
                measure: query.measure(),
                shape: query.shape(),
            };
            let begin = |committed: &CommittedGuard<'_>| self.reader.usage(committed, &asked);
            let Answer { coverage, value } =
                self.scanned(requirement, query.share(), begin).await?;
            let too_large = |sightings| Scanned::TooLarge {
                sightings,
                sightings_max: SIGHTINGS_MAX,
            };
            let value = value.map_or_else(too_large, Scanned::Usage);
            Ok(Answer { coverage, value })
        }
        .boxed()
    }
}

impl<R: StoreReader> Answers<MeterQuery> for LocalCounter<R> {
    fn read<'a>(
        &'a self,
        query: &'a MeterQuery,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, MeterQuery> {
        async move {
            let begin =
                |committed: &CommittedGuard<'_>| self.reader.meters(committed, &query.question);
            let Answer { coverage, value } =
                self.scanned(requirement, query.share(), begin).await?;
            let value = value.map_err(|_| QueryError::Busy)?;
            Ok(Answer { coverage, value })
        }
        .boxed()
    }
}

impl<R: StoreReader> LocalCounter<R> {
    /// Answers with the result of a scan, or with the number of its sightings if that is too large.
    async fn scanned<T: Send + 'static>(
        &self,
        requirement: &ReadRequirement,
        share: Share,
        begin: impl Fn(&CommittedGuard<'_>) -> PendingRead<Scan<T>>,
    ) -> Result<Answer<Result<T, u64>>, QueryError> {
        let scanned = self.scan_in_turn(requirement, share, begin);
        let scanned = timeout(requirement.wait + SCAN_TIME_MAX, scanned);
        let mut answer = scanned.await.map_err(|_| QueryError::Busy)??;
        // The value is a sum over all partitions, so it covers all of them or none.
        let covers = answer.coverage.has_batches();
        let partitions = answer.coverage.partitions.iter_mut();
        partitions.for_each(|(_, is_covered)| *is_covered = covers);
        Ok(answer)
    }

    async fn scan_in_turn<T: Send + 'static>(
        &self,
        requirement: &ReadRequirement,
        share: Share,
        begin: impl Fn(&CommittedGuard<'_>) -> PendingRead<Scan<T>>,
    ) -> Result<Answer<Result<T, u64>>, QueryError> {
        let mut with_turn = None;
        loop {
            let Answer { coverage, value } = self.answer(requirement, &begin).await?;
            let value = match value {
                Scan::Done(found) => Ok(found),
                Scan::Long { sightings, .. } if sightings > SIGHTINGS_MAX => Err(sightings),
                Scan::Long { run, .. } => {
                    let enter = || TURNS.enter(self.scans, share.clone());
                    let mut place = with_turn.take().map_or_else(enter, Ok)?;
                    if !place.has_turn() {
                        drop(run);
                        place.turn().await?;
                        with_turn = Some(place);
                        // An identical scan may have cached its result meanwhile.
                        continue;
                    }
                    Ok(scan(run, place).await?)
                }
            };
            return Ok(Answer { coverage, value });
        }
    }
}

/// Runs a scan, holding its slot until its threads have ended.
async fn scan<T: Send + 'static>(
    run: RunScan<T>,
    turn: ScanSlot<'static>,
) -> Result<T, QueryError> {
    let cancellation = Cancellation(Arc::default());
    let is_cancelled = Arc::clone(&cancellation.0);
    #[expect(
        clippy::disallowed_methods,
        reason = "one scan; its caller gets a panic as an error"
    )]
    let found = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        run(&is_cancelled)
    });
    let found = found
        .await
        .map_err(|error| QueryError::Store(error.to_string()))?;
    let found = found.map_err(|error| QueryError::Store(error.to_string()))?;
    found.ok_or(QueryError::Busy)
}
