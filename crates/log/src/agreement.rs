//! Which batch formats a log may carry.
//!
//! Invariant: the agreed version of a log never falls.

use crate::wire::VERSION_READ_MAX;

/// The newest batch format that all nodes of a log have agreed to. The default value describes a
/// node that has not reached the broker yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Agreement {
    /// The agreed version, or 0 without an agreement. Plain items need no agreement.
    pub version: u8,
    /// The nodes that have not announced this release's newest format. If empty, the agreement is
    /// complete or soon will be.
    pub awaited: Vec<String>,
}

impl Agreement {
    /// An agreement on the newest format that this release writes.
    pub const COMPLETE: Self = Self {
        version: VERSION_READ_MAX,
        awaited: Vec::new(),
    };
}
