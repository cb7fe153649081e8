//! The settings that may change while a node runs.
//!
//! Invariant: an invalid change is logged, and the last valid value stays.

pub(crate) mod certificate;
pub(crate) mod counters_file;
pub(crate) mod expiry;
pub(crate) mod keys;
pub(crate) mod scheme_watch;
