//! Computes what a closing bills one tenant, from the tenant's list and the earlier closings.
//!
//! Invariant: nothing here asks the service.

pub(crate) mod accounts;
pub(crate) mod diff;
pub(crate) mod draft;
pub(crate) mod losses;
pub(crate) mod memos;
pub(crate) mod net;
pub(crate) mod partial_matches;
pub(crate) mod stretch;
pub(crate) mod tally;
