//! What identifies a cluster on its broker: its bootstrap, generations, layout and seal.
//!
//! Invariant: a replaced or restored broker is never mistaken for the broker that a store last
//! used.

pub(crate) mod bootstrap;
pub(crate) mod cluster_probe;
pub(crate) mod generation;
pub(crate) mod generation_queue;
pub(crate) mod layout;
pub(crate) mod sealing;
pub(crate) mod sentinels;
