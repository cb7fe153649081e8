//! The consumer side of the log: a counter's sessions with the broker, and their deliveries.
//!
//! Invariant: nothing is delivered before the store has committed a possible loss.

mod commit_delay;
pub(crate) mod consumer;
mod flow;
mod peer_wait;
mod renewal;
pub(crate) mod session;
mod startup;
