//! Which batch formats a log may carry.
//!
//! Invariant: the agreed version of a log never falls.

use crate::wire::VERSION_READ_MAX;

/// The newest batch format that all nodes of a log have agreed to. The default is that of a node
/// which has not reached its broker yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Agreement {
    /// The version; 0 if there is none. Plain items need none.
    pub version: u8,
    /// The nodes that have not announced the newest format of this release. Without any, the
    /// agreement is complete, or only a matter of time.
    pub awaited: Vec<String>,
}

impl Agreement {
    /// The agreement to everything that this release writes.
    pub const COMPLETE: Self = Self {
        version: VERSION_READ_MAX,
        awaited: Vec::new(),
    };
}
