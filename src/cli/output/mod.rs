//! How commands print results, tables and errors.
//!
//! Invariant: results go to standard output, and everything else to standard error.

pub(crate) mod error_format;
pub(crate) mod print;
pub(crate) mod progress;
pub(crate) mod table;
