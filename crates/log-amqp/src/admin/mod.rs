//! Operations that only an operator starts.
//!
//! Invariant: each checks first, and says why it refuses.

pub(crate) mod operator;
pub(crate) mod remake;
pub(crate) mod seal;
