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
mod failure;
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

pub use backup::{BackupClient, report_backup, request_backup, request_backup_plan};
pub use backup_plan::find_backup_plan;
pub use counter::RemoteCounter;
pub use failure::{BackupFailure, is_outage};
pub use loss::LossClient;
pub use node::NodeClient;
pub use proof::Authentication;
pub use spend::SpendClient;
