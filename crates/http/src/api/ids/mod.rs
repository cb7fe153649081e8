//! The routes for distinct ids: posting and voiding items and events, and reading their counts.
//!
//! Invariant: every answer to a read says whether it is exact.

pub(crate) mod cohorts;
pub(crate) mod counts;
pub(crate) mod events;
pub(crate) mod items;
pub(crate) mod tenants;
pub(crate) mod usage;
pub(crate) mod voids;
