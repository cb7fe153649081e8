//! Which periods a folder has, and which period a run closes.
//!
//! Invariant: these decisions are pure functions of the flags, the manifests and the horizon.

mod dates;
pub(crate) mod expiry;
pub(crate) mod periods;
pub(crate) mod plan;
