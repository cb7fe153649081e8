//! Converts the stores of earlier releases, and rebuilds the rows that a salvage dropped.
//!
//! Invariant: a migration takes effect by one manifest update. If interrupted, it begins again.

pub(crate) mod first_ledger;
pub(crate) mod first_lines;
pub(crate) mod numbered_tenants;
