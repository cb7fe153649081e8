//! Deliveries that a counter has applied but not committed.
//!
//! Invariant: pending deliveries are committed and acknowledged together, or not at all.

use tokio::time::Instant;

use headcount_log::DeliveryTag;
use headcount_log::LossEvidence;
use headcount_replication::{BatchId, KeptGeneration};

/// Number of items that makes a commit due, regardless of the delay that the log allows.
const COMMIT_ITEMS_MAX: usize = 1 << 16;

/// The weight of pending readings, in bytes, that triggers a commit.
const COMMIT_WEIGHT_MAX: usize = 8 << 20;

/// Deliveries that are applied and wait for a commit. By default there are none.
#[derive(Default)]
pub(crate) struct Pending {
    /// Deadline of the commit; `None` if nothing waits for it.
    pub due: Option<Instant>,
    /// The last delivery that the commit holds.
    pub up_to: DeliveryTag,
    pub items: usize,
    /// The weight of the pending readings, in bytes.
    pub weight: usize,
    /// How often the log reported a possible loss.
    pub losses: u64,
    /// Why batches may have been lost, as the log last reported.
    pub doubt: Option<LossEvidence>,
    pub barriers: Vec<BatchId>,
    /// When the newest batch reached the counter.
    pub arrived_at: Option<Instant>,
    /// Items counted for the first time.
    pub counted: u64,
    /// Items that had been counted before.
    pub duplicates: u64,
    /// Changes to known readings. They are not among the duplicates.
    pub corrections: u64,
    pub redeliveries: u64,
    pub forks: u64,
    /// The generation to record in the store with the commit.
    pub generation: Option<KeptGeneration>,
    /// Whether the commit must wake all waiting queries: it contains a loss acceptance, which may
    /// concern any batch, or a log event about the store.
    pub concerns_all: bool,
}

impl Pending {
    /// Whether the commit is due now.
    pub(crate) fn is_due(&self) -> bool {
        !self.barriers.is_empty()
            || self.concerns_all
            || self.items >= COMMIT_ITEMS_MAX
            || self.weight >= COMMIT_WEIGHT_MAX
            || self.due.is_some_and(|due| due <= Instant::now())
    }
}
