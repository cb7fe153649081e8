//! The files of a closing, and their encodings.
//!
//! Invariant: whatever a release has written into these files stays readable.

pub(crate) mod charge;
mod decode;
pub(crate) mod entries;
pub(crate) mod index;
pub(crate) mod line;
pub(crate) mod manifest;
pub(crate) mod totals;
