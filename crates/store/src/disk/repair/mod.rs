//! Examination and salvage of damaged files.
//!
//! Invariant: the store is stopped.

pub(crate) mod examine;
mod loss;
pub(crate) mod orphans;
mod restored_ids;
pub(crate) mod salvage;
