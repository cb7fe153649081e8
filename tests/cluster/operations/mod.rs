//! What operators do and see.
//!
//! Invariant: commands and settings come from the manual where it has them.

pub(crate) mod alerts;
pub(crate) mod operator;
pub(crate) mod procedures;
pub(crate) mod rolling;
pub(crate) mod runbooks;
pub(crate) mod shares;
pub(crate) mod status;
pub(crate) mod three_machines;
pub(crate) mod unready_backup;
pub(crate) mod upgrade;
