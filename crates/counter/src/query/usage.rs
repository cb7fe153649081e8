//! Answers the queries that scan. Short scans run immediately, long scans a few at a time.
//!
//! Invariant: a scan ends when its query is dropped, except for one seeding of a running total in
//! each store. A queued query pins no memtable and no file of the store.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::answer::CommittedGuard;
use super::turns::{Number, ScanSlot, Turns};
use crate::LocalCounter;
use headcount_rpc::{
    Answer, Answering, Answers, ItemsQuery, MeterQuery, QueryError, ReadRequirement, SCAN_TIME_MAX,
    ScannedUsage, Share, UsageQuery,
};
use headcount_store::usage::{MayContinue, RunScan, Scan, UsageOf};
use headcount_store::{PendingRead, StoreReader};

/// The most sightings that one scan reads: about half of [`SCAN_TIME_MAX`] on two processors, if
/// they belong to few distinct ids.
const SIGHTINGS_MAX: u64 = 2_000_000_000;

static TURNS: LazyLock<Turns> = LazyLock::new(Turns::default);

/// What a query shares with the threads that read for it.
struct ScanState {
    counter: Number,
    share: Share,
    /// Taken when the read turns out to be long, and held until its threads have ended.
    slot: Mutex<Option<ScanSlot<'static>>>,
    is_cancelled: AtomicBool,
}

impl ScanState {
    fn enter(&self) -> Result<ScanSlot<'static>, QueryError> {
        TURNS.enter(self.counter, self.share.clone())
    }

    /// Whether the read has a turn as a long scan, or gets one without waiting.
    fn may_continue(&self) -> bool {
        let mut slot = self.slot.lock();
        *slot = slot.take().or_else(|| self.enter().ok());
        slot.as_mut().is_some_and(ScanSlot::has_turn) && !self.is_cancelled.load(Ordering::Relaxed)
    }
}

/// Ends a scan when it is dropped.
struct Cancellation(Arc<ScanState>);

impl Drop for Cancellation {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, Ordering::Relaxed);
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
            let begin = |committed: &CommittedGuard<'_>, _| self.reader.usage(committed, &asked);
            let Answer { coverage, value } =
                self.scanned(requirement, query.share(), begin).await?;
            let too_large = |sightings| ScannedUsage::TooLarge {
                sightings,
                sightings_max: SIGHTINGS_MAX,
            };
            let value = value.map_or_else(too_large, ScannedUsage::Usage);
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
            let begin = |committed: &CommittedGuard<'_>, may_continue| {
                self.reader.meters(committed, &query.question, may_continue)
            };
            let Answer { coverage, value } =
                self.scanned(requirement, query.share(), begin).await?;
            let value = value.map_err(|_| QueryError::Busy)?;
            if query.question.begins_before(value.horizon) {
                return Err(QueryError::Expired(value.horizon));
            }
            Ok(Answer { coverage, value })
        }
        .boxed()
    }
}

impl<R: StoreReader> Answers<ItemsQuery> for LocalCounter<R> {
    fn read<'a>(
        &'a self,
        query: &'a ItemsQuery,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, ItemsQuery> {
        async move {
            let begin = |committed: &CommittedGuard<'_>, _| {
                self.reader.look_up_many(committed, &query.items)
            };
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
        begin: impl Fn(&CommittedGuard<'_>, MayContinue) -> PendingRead<Scan<T>>,
    ) -> Result<Answer<Result<T, u64>>, QueryError> {
        let scanned = self.scan_in_turn(requirement, share, begin);
        let scanned = timeout(requirement.wait + SCAN_TIME_MAX, scanned);
        scanned.await.map_err(|_| QueryError::Busy)?
    }

    async fn scan_in_turn<T: Send + 'static>(
        &self,
        requirement: &ReadRequirement,
        share: Share,
        begin: impl Fn(&CommittedGuard<'_>, MayContinue) -> PendingRead<Scan<T>>,
    ) -> Result<Answer<Result<T, u64>>, QueryError> {
        let state = Arc::new(ScanState {
            counter: self.scans,
            share,
            slot: Mutex::default(),
            is_cancelled: AtomicBool::new(false),
        });
        let _cancellation = Cancellation(Arc::clone(&state));
        let begin = |committed: &CommittedGuard<'_>| {
            let state = Arc::clone(&state);
            begin(committed, Arc::new(move || state.may_continue()))
        };
        loop {
            let Answer { coverage, value } = self.answer(requirement, &begin).await?;
            let value = match value {
                Scan::Done(found) => Ok(found),
                Scan::Long { sightings, .. } if sightings > SIGHTINGS_MAX => Err(sightings),
                Scan::Long { run, .. } => {
                    let place = state.slot.lock().take();
                    let mut place = place.map_or_else(|| state.enter(), Ok)?;
                    if !place.has_turn() {
                        drop(run);
                        place.turn().await?;
                        *state.slot.lock() = Some(place);
                        // An identical scan may have cached its result meanwhile.
                        continue;
                    }
                    Ok(scan(run, place, Arc::clone(&state)).await?)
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
    state: Arc<ScanState>,
) -> Result<T, QueryError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "one scan; its caller gets a panic as an error"
    )]
    let found = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        run(&state.is_cancelled)
    });
    let found = found
        .await
        .map_err(|error| QueryError::Store(error.to_string()))?;
    let found = found.map_err(|error| QueryError::Store(error.to_string()))?;
    found.ok_or(QueryError::Busy)
}
