//! The commands that print counts: `count`, `tenants`, `export`, and also `health` and `verify`.
//!
//! Invariant: these commands change nothing.

pub(crate) mod export;
pub(crate) mod listing;
pub(crate) mod queries;
