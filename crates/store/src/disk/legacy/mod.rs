//! Readers of the legacy format, whose runs have no tenant names.
//!
//! Invariant: nothing here writes; `engine::migrations::numbered_tenants` converts what it reads.

pub(crate) mod checkpoint;
pub(crate) mod run;

use crate::Key;
use headcount_model::GroupName;
use headcount_replication::Position;

/// What a former store has besides its runs.
#[derive(Default)]
pub(crate) struct LegacyState {
    /// The number of tenants in the checkpoint, which have the lowest numbers.
    pub checkpoint_tenants: u32,
    /// The tenants that the journal adds, in order of their numbers.
    pub journal_tenants: Vec<GroupName>,
    /// The keys of the journal, ascending.
    pub keys: Vec<Key>,
    pub items: u64,
    pub position: Position,
    pub complete: bool,
    pub commit: u64,
}
