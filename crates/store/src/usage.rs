//! Usage queries (ids per tenant and time bucket), and the scans that answer them.
//!
//! Invariant: a scan belongs to the commit in which it was begun, however late it runs.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::StoreError;
use headcount_model::{Period, TenantName, Usage, UsageKind, UsageMeasure};

/// A usage query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageOf {
    /// The tenants: ascending, each once, at most 65,535.
    pub tenants: Vec<TenantName>,
    /// The buckets.
    pub period: Period,
    /// Which ids the buckets count.
    pub measure: UsageMeasure,
    /// Which counts to return. It must [suit](UsageKind::suits) the period and the measure.
    pub shape: UsageKind,
}

/// Runs a long scan. Returns `None` early once the cancellation flag is set.
pub type RunScan<T = Vec<Usage>> =
    Box<dyn FnOnce(&AtomicBool) -> Result<Option<T>, StoreError> + Send>;

/// Is asked repeatedly once a read has turned out to be long, and tells whether the read may
/// continue.
pub type MayContinue = Arc<dyn Fn() -> bool + Send + Sync>;

/// A result, by default the usage of each tenant in order, or the scan that computes it.
pub enum Scan<T = Vec<Usage>> {
    /// There was little to read, or the answer was known.
    Done(T),
    /// There is much to read. Until it is run or dropped, the scan pins the memtables and the files
    /// of its commit.
    Long {
        /// About how many sightings it reads.
        sightings: u64,
        /// The scan.
        run: RunScan<T>,
    },
}

impl<T: Default> Scan<T> {
    /// Returns the usage, however long that takes.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn finish(self) -> Result<T, StoreError> {
        match self {
            Self::Done(usage) => Ok(usage),
            Self::Long { run, .. } => Ok(run(&AtomicBool::new(false))?.unwrap_or_default()),
        }
    }
}
