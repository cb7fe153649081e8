//! How a counter answers: from its last commit, or after waiting for a later one.
//!
//! Invariant: nothing here changes the store.

pub(crate) mod answer;
mod conflicts;
pub(crate) mod erasure;
pub(crate) mod local;
pub(crate) mod progress;
pub(crate) mod turns;
pub(crate) mod usage;
pub(crate) mod waiting;
