//! Looks for usage that a closing would leave out, or bill twice.
//!
//! Invariant: a check warns or refuses, and never changes an amount.

pub(crate) mod meter_checks;
pub(crate) mod neighbours;
pub(crate) mod omissions;
pub(crate) mod unbilled;
