//! A counter: a replica that applies every batch exactly once to its store and answers queries.
//!
//! Invariant: the counts and the coverage of an answer come from the same commit.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests spawn tasks directly")
)]

pub mod catch_up;
mod query;
mod replication;
pub mod snapshot;
mod task;
#[cfg(test)]
mod test_reader;

pub use query::local::{LocalCounter, LogConnection};
pub use replication::anti_entropy::{
    AntiEntropy, AntiEntropyOptions, Cluster, Distrust, NotReached, Peers,
};
pub use replication::backup::{BackupChunks, Backups, CopyFiles, Lacking, PassBarriers};
pub use replication::barriers::{Barriers, NoBarrier};
pub use replication::handover::{Handover, NotHandedOver};
pub use task::apply::{Applied, apply};
pub use task::control::{ControlError, CounterControl};
pub use task::executor::host;
pub use task::{CounterError, CounterTask};
