//! Tests of scans that run until they are cancelled.
//!
//! Invariant: this module has a single test, because the scan queue is global to the process.

use std::sync::atomic::AtomicBool;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::*;
use crate::query::turns::LONG_SCANS_MAX;
use headcount_model::{Period, Quarter, UsageMeasure};
use headcount_rpc::{ScannedUsage, UsageQuery};
use headcount_store::usage::{Scan, UsageOf};
use headcount_store::{Snapshot, StoreError, StoredCount};

/// A reader whose scans report their start (`true`) and end. A scan for `new` is too large.
#[derive(Clone)]
struct Endless(MemoryReader, UnboundedSender<bool>);

impl StoreReader for Endless {
    crate::test_reader::delegate_to!(0);

    fn usage(&self, _: &CommittedGuard<'_>, asked: &UsageOf) -> PendingRead<Scan> {
        let tell = self.1.clone();
        let run = Box::new(move |is_cancelled: &AtomicBool| {
            let _ = tell.send(true);
            while !is_cancelled.load(Ordering::Relaxed) {
                std::thread::sleep(Duration::from_millis(1));
            }
            let _ = tell.send(false);
            Ok(None)
        });
        let sightings = if asked.measure == UsageMeasure::New {
            u64::MAX
        } else {
            1
        };
        PendingRead::Known(Scan::Long { sightings, run })
    }

    fn committed(&self) -> CommittedGuard<'_> {
        self.0.committed()
    }

    fn look_up(
        &self,
        at: &CommittedGuard<'_>,
        of: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool> {
        self.0.look_up(at, of, hash)
    }

    fn counts(&self, at: &CommittedGuard<'_>, of: &[TenantName]) -> PendingRead<Vec<u64>> {
        self.0.counts(at, of)
    }

    fn list(&self, at: &CommittedGuard<'_>, range: &TenantRange) -> PendingRead<Vec<StoredCount>> {
        self.0.list(at, range)
    }

    fn snapshot(&self) -> Result<Snapshot, StoreError> {
        self.0.snapshot()
    }
}

#[tokio::test]
async fn long_scans_take_turns_are_limited_and_end_with_their_query() {
    let (log, counter) = start(true);
    let (tell, mut told) = unbounded_channel();
    let counter = counter.clone().reading(Endless(counter.reader, tell));
    let scan = |measure| {
        let period = Period::new(vec![Quarter::FIRST, Quarter::LAST]).expect("valid");
        let query = UsageQuery::of(tenant(), period, measure);
        let counter = counter.clone();
        async move { counter.read(&query, &ReadRequirement::default()).await }.boxed()
    };
    let mut admitted = Vec::from_iter((0..LONG_SCANS_MAX).map(|_| scan(UsageMeasure::Distinct)));
    assert!(
        admitted
            .iter_mut()
            .all(|scan| scan.now_or_never().is_none())
    );
    assert_eq!(
        (told.recv().await, told.recv().await),
        (Some(true), Some(true))
    );

    assert_eq!(
        scan(UsageMeasure::Distinct).now_or_never(),
        Some(Err(QueryError::Busy))
    );
    let refused = scan(UsageMeasure::New)
        .now_or_never()
        .expect("at once")
        .expect("answers");
    assert!(matches!(refused.value, ScannedUsage::TooLarge { .. }));
    log.append(batch(1)).await.expect("appended");
    let counted = contains(&counter, 1, required(1, LONG)).await;
    assert!(counted.expect("answers").value.counted);

    drop(admitted.remove(0));
    assert_eq!(told.recv().await, Some(false), "no third scan had begun");
    tokio::select! {
        told = told.recv() => assert_eq!(told, Some(true), "the next one has its turn"),
        answer = &mut admitted[1] => panic!("{answer:?}"),
    }
}
