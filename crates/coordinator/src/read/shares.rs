//! Limits a coordinator's concurrent usage reads per [`Share`], such as an API key or a tenant.
//!
//! Invariant: a read queues here only behind reads of its own share, unless it needs a large amount
//! of memory that other shares hold.
//!
//! A read also takes permits from global pools: for a barrier, for a request to a counter, for
//! waiting there, and for the disk. A share's limits together fill no pool. The counters
//! schedule the scans themselves, because only a counter knows whether a scan is long. Reads of
//! totals need no scan, and have separate permits so that they never queue behind scans. So do
//! turns of spends.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::{ReadError, ReadOptions};
use headcount_model::UsageMeasure;
use headcount_rpc::Share;

/// Maximum number of concurrent scanning reads per share. Further reads wait, each holding a
/// connection.
const SHARE_READS_MAX: usize = 32;

/// The corresponding limit for reads of totals, which take milliseconds.
const SHARE_TOTALS_MAX: usize = 8;

/// The corresponding limit for the questions of turns. One key usually spends for all tenants, and
/// in a cluster each question takes a round trip.
const SHARE_TURNS_MAX: usize = 64;

/// Maximum memory for the large reads of one share, in bytes. The global limit is twice as much.
pub(crate) const SHARE_BYTES_MAX: usize = 64 << 20;

/// Maximum wait for a permit: the greatest timeout that a client may ask for.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Which permits a read takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PermitLane {
    /// Reads that scan events or readings.
    Scans,
    /// Reads of stored totals.
    Totals,
    /// The questions of turns of spends.
    Turns,
    /// A permit for each byte.
    Memory,
    /// A permit for each byte that a ranking or a total keeps between pages. These reads hold the
    /// permits while they wait for a page's memory, so a common budget could deadlock.
    FoldMemory,
}

/// Memory from the budget of a share and from the global budget.
pub(crate) type MemoryPermit = [OwnedSemaphorePermit; 2];

impl From<UsageMeasure> for PermitLane {
    fn from(measure: UsageMeasure) -> Self {
        match measure {
            UsageMeasure::Distinct => Self::Scans,
            UsageMeasure::New => Self::Totals,
        }
    }
}

/// The permits of the shares that have reads in progress.
pub(crate) struct ReadShares {
    shares: Mutex<HashMap<(Share, PermitLane), Weak<Semaphore>>>,
    memory: Arc<Semaphore>,
    fold_memory: Arc<Semaphore>,
}

impl Default for ReadShares {
    fn default() -> Self {
        Self {
            shares: Mutex::default(),
            memory: Arc::new(Semaphore::new(2 * SHARE_BYTES_MAX)),
            fold_memory: Arc::new(Semaphore::new(2 * SHARE_BYTES_MAX)),
        }
    }
}

/// Acquires `count` permits, and deducts the wait from the read's timeout.
async fn acquire(
    permits: Arc<Semaphore>,
    count: u32,
    options: &mut ReadOptions,
) -> Result<OwnedSemaphorePermit, ReadError> {
    if let Ok(permit) = Arc::clone(&permits).try_acquire_many_owned(count) {
        return Ok(permit);
    }
    let began = Instant::now();
    let permit = tokio::select! {
        biased;
        permit = timeout(WAIT_MAX, permits.acquire_many_owned(count)) => permit,
        () = options.patience_ends() => return Err(ReadError::Abandoned),
    };
    options.timeout = options.timeout.saturating_sub(began.elapsed());
    let permit = permit.ok().and_then(Result::ok);
    permit.ok_or(ReadError::TooManyScans)
}

impl ReadShares {
    /// Waits for a permit of `share`.
    pub(crate) async fn admit(
        &self,
        share: (Share, PermitLane),
        options: &mut ReadOptions,
    ) -> Result<OwnedSemaphorePermit, ReadError> {
        acquire(self.of(share), 1, options).await
    }

    /// Reserves memory from the budget of `share`, then from the global budget. A read that needs
    /// more than a share's budget takes that whole budget.
    pub(crate) async fn reserve(
        &self,
        (share, lane): (Share, PermitLane),
        bytes: usize,
        options: &mut ReadOptions,
    ) -> Result<MemoryPermit, ReadError> {
        let bytes = bytes.min(SHARE_BYTES_MAX) as u32;
        let global = match lane {
            PermitLane::FoldMemory => &self.fold_memory,
            _ => &self.memory,
        };
        let own = acquire(self.of((share, lane)), bytes, options).await?;
        Ok([own, acquire(Arc::clone(global), bytes, options).await?])
    }

    /// Reserves the memory for a page if it is available without waiting.
    pub(crate) fn try_reserve(&self, share: Share, bytes: usize) -> Option<MemoryPermit> {
        let bytes = bytes.min(SHARE_BYTES_MAX) as u32;
        let take = |budget: Arc<Semaphore>| budget.try_acquire_many_owned(bytes).ok();
        Some([
            take(self.of((share, PermitLane::Memory)))?,
            take(Arc::clone(&self.memory))?,
        ])
    }

    fn of(&self, share: (Share, PermitLane)) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if let Some(permits) = shares.get(&share).and_then(Weak::upgrade) {
            return permits;
        }
        shares.retain(|_, permits| permits.strong_count() > 0);
        let permits = Arc::new(Semaphore::new(match share.1 {
            PermitLane::Scans => SHARE_READS_MAX,
            PermitLane::Totals => SHARE_TOTALS_MAX,
            PermitLane::Turns => SHARE_TURNS_MAX,
            PermitLane::Memory | PermitLane::FoldMemory => SHARE_BYTES_MAX,
        }));
        shares.insert(share, Arc::downgrade(&permits));
        permits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Consistency;

    #[tokio::test]
    async fn pages_get_free_memory_at_once_even_beside_a_fold() {
        let reads = ReadShares::default();
        let share = |key: &str| Share::Key(key.into());
        let mut options = ReadOptions::new(Consistency::Session, Duration::ZERO);
        let fold = reads
            .reserve(
                (share("a"), PermitLane::FoldMemory),
                usize::MAX,
                &mut options,
            )
            .await;
        assert!(fold.is_ok());
        let first = reads.try_reserve(share("a"), usize::MAX).expect("free");
        assert!(reads.try_reserve(share("a"), 1).is_none());
        let _second = reads.try_reserve(share("b"), usize::MAX).expect("free");
        assert!(reads.try_reserve(share("c"), 1).is_none());
        drop(first);
        assert!(reads.try_reserve(share("c"), usize::MAX).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_leaves_the_queue_when_its_caller_has_no_more_patience() {
        let reads = ReadShares::default();
        let second = Duration::from_secs(1);
        let _all = reads.try_reserve(Share::Listing, usize::MAX).expect("free");
        let (limit, patience) = tokio::sync::watch::channel(None);
        let mut options = ReadOptions::new(Consistency::Session, Duration::ZERO);
        options.patience = Some(patience);
        let leave = async {
            tokio::time::sleep(5 * second).await;
            limit.send_replace(Some(second));
        };
        let began = Instant::now();
        let share = (Share::Listing, PermitLane::Memory);
        let (queued, ()) = tokio::join!(reads.reserve(share, 1, &mut options), leave);
        assert_eq!(queued.err(), Some(ReadError::Abandoned));
        assert_eq!(began.elapsed(), 6 * second);
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_waits_only_for_its_own_share_and_within_its_timeout() {
        let reads = ReadShares::default();
        let second = Duration::from_secs(1);
        let admit_for = async |key: &str, measure| {
            let mut options = ReadOptions::new(Consistency::Session, 5 * second);
            let share = (Share::Key(key.to_owned()), measure);
            let permit = reads.admit(share, &mut options).await;
            permit.ok().map(|permit| (options.timeout, permit))
        };
        let admit = async |key: &str| admit_for(key, PermitLane::Scans).await;
        let mut held = Vec::new();
        for _ in 0..SHARE_READS_MAX {
            held.push(admit("a").await.expect("a permit"));
        }
        assert_eq!(
            admit("b").await.map(|admitted| admitted.0),
            Some(5 * second)
        );
        assert_eq!(
            admit_for("a", PermitLane::Totals)
                .await
                .map(|admitted| admitted.0),
            Some(5 * second)
        );
        assert!(admit("a").await.is_none());
        let end = async {
            tokio::time::sleep(second).await;
            held.clear();
        };
        let (admitted, ()) = tokio::join!(admit("a"), end);
        assert_eq!(admitted.map(|admitted| admitted.0), Some(4 * second));
        admit("c").await;
        assert_eq!(reads.shares.lock().len(), 1, "idle shares are forgotten");
    }
}
