//! Lost disks, queues and brokers, and restores from backups.
//!
//! Invariant: a loss is repaired or reported, never served as an exact answer.

pub(crate) mod epochs;
pub(crate) mod forks;
pub(crate) mod harmful_history;
pub(crate) mod healing;
pub(crate) mod late_history;
pub(crate) mod loss_acceptance;
pub(crate) mod restore;
