//! The files of a store besides its runs: manifest, journal and generation.
//!
//! Invariant: the manifest alone decides which files belong to the store.

pub(crate) mod discard;
pub(crate) mod file_kind;
pub(crate) mod generation;
pub(crate) mod journal;
pub(crate) mod manifest;
pub(crate) mod record;
