//! Operations that an operator starts, or a retirement or a restore.
//!
//! Invariant: each checks first, and says why it refuses.

pub(crate) mod barrier;
pub(crate) mod operator;
pub(crate) mod remake;
pub(crate) mod seal;
pub(crate) mod survey;
