//! Assembles the nodes of a cluster: a coordinator or a counter on a RabbitMQ log, which discovers
//! the other nodes.
//!
//! Invariant: nothing here opens a socket or a file. The caller gives the function that connects to
//! a discovered counter ([`Connect`]).

mod announced;
mod coordinator;
mod counter;
pub mod partitions;
mod remotes;
mod spend_lock;
mod unadmitted;

pub use coordinator::{CoordinatorNode, CoordinatorSettings};
pub use counter::{CounterNode, CounterSettings};
pub use partitions::PartitionMove;
pub use remotes::Connect;
pub use unadmitted::Unadmitted;
