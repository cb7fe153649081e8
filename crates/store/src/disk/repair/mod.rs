//! Examination and salvage of damaged files.
//!
//! Invariant: it changes only a store that is stopped.

pub(crate) mod examine;
mod intact_records;
pub(crate) mod ledger_check;
mod loss;
pub(crate) mod lost_readings;
mod meters_check;
pub(crate) mod orphans;
mod restored_ids;
pub(crate) mod salvage;
mod summaries_check;
