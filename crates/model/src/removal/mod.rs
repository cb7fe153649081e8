//! The values with which tenants are erased, readings expire, and files are purged.
//!
//! Invariant: a removal is a key like any other, so replicas agree on removals by union.

pub(crate) mod erased;
pub(crate) mod horizon;
pub(crate) mod purge;
