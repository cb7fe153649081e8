//! The routes for amounts: posting, voiding and listing readings, and reading meters.
//!
//! Invariant: every read goes through [`meter_reads`], which limits concurrency and memory.

mod fold;
mod folded_reads;
pub(crate) mod meter_reads;
pub(crate) mod meter_total;
pub(crate) mod meters;
pub(crate) mod reading_list;
pub(crate) mod reading_lookup;
pub(crate) mod readings;
mod rows;
mod unknown_names;
