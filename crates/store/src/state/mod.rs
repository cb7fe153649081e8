//! What a store knows besides its keys: the staged batch, the committed totals and position, and
//! the files that keep them.
//!
//! Invariant: nothing here depends on runs or memtables.

pub(crate) mod checkpoint;
pub(crate) mod cold_epochs;
pub(crate) mod committed_state;
pub(crate) mod distinct;
pub(crate) mod earliest;
pub(crate) mod frames;
pub(crate) mod growth_sample;
pub(crate) mod key;
pub(crate) mod key_totals;
pub(crate) mod recent_epochs;
pub(crate) mod tenants;
pub(crate) mod write_batch;
