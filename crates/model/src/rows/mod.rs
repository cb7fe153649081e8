//! Readings as packed rows, the form in which they travel from the parser to a run.
//!
//! Invariant: a row and the text of its [`Version`](crate::Version) convert into each other
//! without loss.
//!
//! A `row` borrows from a `chunk`, which keeps many rows in three buffers. A `batch` is a chunk
//! whose rows each have a tenant. The parser fills it through a `builder`, and the log and the
//! journal store it in the format of `packed`. Snapshots and earlier formats use `names` instead.

pub mod amounts;
pub(crate) mod batch;
pub(crate) mod builder;
pub(crate) mod chunk;
mod dictionary;
pub(crate) mod names;
mod packed;
pub(crate) mod row;
