//! Encodings, hashes and tables that the other modules build on.
//!
//! Invariant: nothing here knows a store.

pub(crate) mod bytes;
pub(crate) mod hash;
pub(crate) mod hash_index;
pub(crate) mod huge_pages;
