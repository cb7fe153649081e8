//! Clients of counters and coordinators in other processes, over HTTP.
//!
//! Invariant: an unknown outcome is never reported as success, and everything that may be retried
//! says so.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests spawn tasks directly")
)]

mod address;
mod backup;
mod backup_plan;
mod counter;
mod erasure;
mod failure;
mod follow;
mod known;
mod lanes;
mod loss;
mod node;
mod permits;
mod pool;
mod proof;
mod query_batcher;
#[cfg(test)]
mod scripted_server;
mod spend;
mod stragglers;

pub use backup::BackupClient;
pub use counter::RemoteCounter;
pub use erasure::ErasureClient;
pub use failure::BackupFailure;
pub use follow::FollowClient;
pub use loss::LossClient;
pub use node::NodeClient;
pub use spend::SpendClient;
