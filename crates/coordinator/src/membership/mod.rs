//! The counters and other nodes that a coordinator knows, and what it has learned of each.
//!
//! Invariant: nothing here appends to the log or answers a client.

mod busy;
pub(crate) mod condition;
pub(crate) mod erased;
pub(crate) mod floor;
pub(crate) mod lag;
pub(crate) mod member;
pub(crate) mod members;
pub(crate) mod neighbours;
mod purging;
pub(crate) mod queue_placement;
