//! The commands for operators: keys, backups, the status, and repairs.
//!
//! Invariant: a command parses and prints. `node` and the crates `data-dir` and `backup` do the
//! work on stores and on the broker.

pub(crate) mod backup;
mod follow;
pub(crate) mod keys;
pub(crate) mod operator;
pub(crate) mod operator_args;
pub(crate) mod repartition;
pub(crate) mod salvage;
pub(crate) mod status;
