//! Administrative operations, run by an operator, a retiring replica or a restore.
//!
//! Invariant: each operation checks its preconditions first, and explains any refusal.

pub(crate) mod barrier;
pub(crate) mod operator;
pub(crate) mod remake;
pub(crate) mod seal;
pub(crate) mod survey;
