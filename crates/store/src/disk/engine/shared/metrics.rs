//! Metric handles of a store: where its time goes.
//!
//! Invariant: they are created after the process's recorder is installed; otherwise nothing is
//! recorded.

use std::time::Instant;

use headcount_telemetry as telemetry;
use metrics::Histogram;

/// The handles; see the module.
pub(crate) struct StoreMetrics {
    /// Lookups of an insert's keys in the runs.
    pub(crate) lookups: Histogram,
    pub(crate) flushes: Histogram,
    pub(crate) compactions: Histogram,
    /// Waits of commits for a flush.
    pub(crate) stalls: Histogram,
}

impl StoreMetrics {
    pub(crate) fn new() -> Self {
        Self {
            lookups: metrics::histogram!(telemetry::STORE_LOOKUP_SECONDS),
            flushes: metrics::histogram!(telemetry::STORE_FLUSH_SECONDS),
            compactions: metrics::histogram!(telemetry::STORE_COMPACTION_SECONDS),
            stalls: metrics::histogram!(telemetry::STORE_STALL_SECONDS),
        }
    }
}

/// Runs and times `work`.
pub(crate) fn timed<T>(seconds: &Histogram, work: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let done = work();
    seconds.record(begun.elapsed());
    done
}
