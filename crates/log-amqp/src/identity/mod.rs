//! What identifies a cluster on its broker: its bootstrap, generations, layout and seal.
//!
//! Invariant: a broker that was replaced or restored is not taken for the one that a store knew.

pub(crate) mod bootstrap;
pub(crate) mod cluster_probe;
pub(crate) mod formats;
pub(crate) mod generation;
pub(crate) mod generation_queue;
pub(crate) mod layout;
pub(crate) mod sealing;
