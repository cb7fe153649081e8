//! Encodings, hashes and tables that the other modules build on.
//!
//! Invariant: nothing here depends on a store.

pub(crate) mod bytes;
pub(crate) mod hash;
pub(crate) mod hash_index;
pub(crate) mod huge_pages;
pub(crate) mod search;
pub(crate) mod threads;
