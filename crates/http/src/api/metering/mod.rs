//! The routes for amounts: posting, voiding and listing readings, and reading meters.
//!
//! Invariant: every read goes through the coordinator's planner, which limits concurrency and
//! memory.

pub(crate) mod meter_total;
pub(crate) mod meters;
pub(crate) mod reading_list;
pub(crate) mod reading_lists;
pub(crate) mod reading_lookup;
pub(crate) mod readings;
mod rows;
