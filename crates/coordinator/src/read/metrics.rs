//! Metrics that every read updates. They are looked up once, because a lookup by name costs more
//! than the update.
//!
//! Invariant: the handles are created after the process's metrics recorder is set; otherwise
//! nothing is recorded.

use metrics::Counter;

use crate::Consistency;
use headcount_telemetry as telemetry;

/// Handles of the metrics.
pub(crate) struct ReadMetrics {
    /// Indexed by consistency, then by whether the read was exact.
    reads: [[Counter; 2]; 3],
}

impl ReadMetrics {
    pub(crate) fn new() -> Self {
        let reads = |consistency: Consistency| {
            ["false", "true"].map(|exact| {
                metrics::counter!(
                    telemetry::READS,
                    "consistency" => consistency.as_str(),
                    "exact" => exact,
                )
            })
        };
        Self {
            reads: [
                Consistency::Session,
                Consistency::Strong,
                Consistency::Eventual,
            ]
            .map(reads),
        }
    }

    /// The counter of reads with this consistency and exactness.
    pub(crate) fn reads(&self, consistency: Consistency, exact: bool) -> &Counter {
        let of_consistency = match consistency {
            Consistency::Session | Consistency::CaughtUp => &self.reads[0],
            Consistency::Strong => &self.reads[1],
            Consistency::Eventual => &self.reads[2],
        };
        &of_consistency[usize::from(exact)]
    }
}
