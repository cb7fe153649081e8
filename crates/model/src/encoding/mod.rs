//! Conventions for bytes, JSON and text that several crates share.
//!
//! Invariant: each convention is defined once, for its readers and its writers.

pub(crate) mod fields;
pub(crate) mod json;
pub(crate) mod json_writer;
pub(crate) mod text;
pub(crate) mod varint;
