//! The contract of a store that can be backed up.
//!
//! Invariant: a refusal says whether waiting can help.

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::error::QueryError;
use crate::replica::SnapshotStream;

/// A store that can be backed up while it is used.
pub trait BackupSource: Send + Sync + 'static {
    /// Returns a backup that has everything that was acknowledged before, in the format of
    /// `headcount-store`. `has` identifies the runs that need not be sent.
    fn backup(&self, has: Vec<String>) -> BoxFuture<'_, Result<SnapshotStream, BackupRefused>>;
}

/// Whether waiting can make a backup possible. Sent as the `code` of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupObstacle {
    /// The node, the broker or another counter is down or behind.
    Outage,
    /// The store is not ready. That passes after an outage, but lasts after a loss.
    Unready,
    /// An operator must act.
    Lasting,
}

/// Why a backup did not begin.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BackupRefused {
    /// Another backup is being made.
    #[error("another backup is being made")]
    Busy,
    /// The store may lack acknowledged items.
    #[error("{1}")]
    NotComplete(BackupObstacle, String),
    /// There is no space for a checkpoint.
    #[error("the disk is full: {0}")]
    Full(String),
    /// The counter does not run, or its store can't be read.
    #[error(transparent)]
    Counter(#[from] QueryError),
}
