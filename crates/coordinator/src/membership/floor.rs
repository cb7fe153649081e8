//! The read floor, and how a counter differs from it.

use headcount_replication::Requirement;
use headcount_rpc::{Coverage, Revision};

/// The batches that every exact answer must cover, in addition to batches shown to clients since
/// the last raise.
///
/// The floor has an entry for every incarnation of every coordinator, too many to send with each
/// read. A counter that has covered the floor once covers it for the rest of its incarnation.
#[derive(Default)]
pub(crate) struct Floor {
    /// How many times the floor was raised.
    pub number: u64,
    /// The batches found by the startup read or added by raises.
    pub batches: Requirement,
    /// The batches added by the last raise.
    pub raised: Requirement,
}

/// How a state of a counter differs from the floor.
#[derive(Clone)]
pub(crate) struct FloorDifference {
    /// The revision of the counter that was compared.
    pub revision: Revision,
    /// The epochs in which the counter has more than the floor.
    pub beyond: Requirement,
    /// The epochs in which the counter has less than the floor, up to a limit.
    pub lacking: Requirement,
    /// Whether `lacking` was truncated at the limit.
    pub lacks_more: bool,
}

impl FloorDifference {
    /// Compares the floor with an answer that has a counter's whole position.
    pub(crate) fn of(whole: &Coverage, floor: &Floor, lacking_max: usize) -> Self {
        let lacking = floor.batches.beyond(&whole.covered);
        Self {
            revision: whole.revision(),
            beyond: whole.covered.beyond(&floor.batches),
            lacking: lacking.iter().take(lacking_max).collect(),
            lacks_more: lacking.len() > lacking_max,
        }
    }
}
