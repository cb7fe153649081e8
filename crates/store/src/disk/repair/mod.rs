//! Examination and salvage of damaged files.
//!
//! Invariant: the store is stopped.

pub(crate) mod examine;
pub(crate) mod salvage;
