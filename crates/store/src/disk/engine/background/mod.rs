//! The jobs of the background threads: flushes, compactions and purges.
//!
//! Invariant: a job communicates with the writer and the readers only through the shared state.

pub(crate) mod compaction;
pub(crate) mod compaction_thread;
pub(crate) mod flush;
pub(crate) mod purge;
pub(crate) mod purge_space;
pub(crate) mod tiers;
