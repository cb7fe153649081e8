//! The producer side of the log: a publisher, and a monitor of the counters' queues.
//!
//! Invariant: an append succeeds only after every target queue has confirmed the batch.

mod outcome;
mod partition_publisher;
pub(crate) mod publisher;
mod queue_monitor;
pub(crate) mod state;
