//! The appending end: a publisher for each partition, and a monitor of the counters' queues.
//!
//! Invariant: an append succeeds only once every queue that it is for has confirmed it.

mod outcome;
mod partition_publisher;
pub(crate) mod publisher;
mod queue_monitor;
pub(crate) mod state;
