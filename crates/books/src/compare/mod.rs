//! Compares the service with the books, to find the tenants and periods that have changed.
//!
//! Invariant: a period is left unlisted only if its digests equal those of the books.

pub(crate) mod search;
pub(crate) mod survey;
pub(crate) mod tenant;
