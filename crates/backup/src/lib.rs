//! Takes, follows, restores, verifies and salvages the backups of a service.
//!
//! Invariant: a backup replaces an earlier one, and a data directory gets a store, only once
//! every checksum in it was verified.

mod client;
mod cut;
mod follow;
mod keys;
mod repair;
mod restore;
mod set;

pub use client::{Cause, back_up, back_up_to};
pub use follow::{FollowEvent, await_follower, follow, is_followed};
pub use repair::FoundBackup;
pub use restore::{ForCounter, TornBackup, restore};

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use headcount_client::ClientError;
use headcount_data_dir::DirError;
use headcount_data_dir::repartition::RepartitionError;
use headcount_replication::{Division, Service};
use headcount_rpc::QueryError;
use headcount_store::StoreError;
use headcount_store::disk::{BackupError, BackupSummary};

/// The file in a backup directory that records the requested counter's name. The stores can't
/// supply that name, because all partitions of `serve` record the same one.
const COUNTER_FILE_NAME: &str = ".counter";

/// What to do if a backup can't be restored.
const AFTER_DAMAGE: &str = "restore another copy. Without one, `headcount salvage --data-dir \
                            BACKUP --to NEW` keeps everything that can be read";

/// What was backed up or restored.
#[derive(Debug, Default)]
pub struct Copied {
    /// Each store, in the order of their partitions.
    pub stores: Vec<BackupSummary>,
    /// The stores' service, as far as known.
    pub service: Service,
    /// The cluster's partition settings, if the restore was for a counter.
    pub division: Option<Division>,
    /// Whether the restored service had API keys.
    pub needs_keys: bool,
    /// Whether the data directory has those keys now.
    pub has_keys: bool,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

impl Copied {
    /// Sums all stores. A tenant may span stores, so `tenants` is the maximum instead of the sum.
    pub fn total(&self) -> BackupSummary {
        let each = |field: fn(&BackupSummary) -> u64| self.stores.iter().map(field);
        BackupSummary {
            taken_at_ms: each(|store| store.taken_at_ms).min().unwrap_or_default(),
            counter: Vec::from_iter(self.stores.iter().map(|store| &*store.counter)).join(","),
            tenants: each(|store| store.tenants).max().unwrap_or_default(),
            items: each(|store| store.items).sum(),
            sightings: each(|store| store.sightings).sum(),
            reading_ids: each(|store| store.reading_ids).sum(),
            erased: self
                .stores
                .iter()
                .map(|store| store.erased)
                .max()
                .unwrap_or_default(),
            bytes: each(|store| store.bytes).sum(),
            received_bytes: each(|store| store.received_bytes).sum(),
        }
    }
}

/// The reason why a backup was not made or restored.
#[derive(Debug, Error)]
pub enum CopyError {
    /// The node refused, or did not answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The node stopped sending.
    #[error("the backup ended early: {0}; see the node's log, then run the command again")]
    Interrupted(#[from] QueryError),
    /// What was received can't be used or written.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup itself is damaged.
    #[error("the backup can't be used: {0}; {AFTER_DAMAGE}")]
    Damaged(StoreError),
    /// The data directory is complete, but belongs to root.
    #[error("{}: can't be given to the owner of its place: {source}", dir.display())]
    Owner {
        /// The data directory.
        dir: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A file, a directory or a node is not what the command needs.
    #[error("{name}: {why}")]
    Input {
        /// The name of the file, directory or node.
        name: String,
        /// What is wrong, and what to do.
        why: String,
    },
    /// Standard input or standard output failed.
    #[error("{0}: {1}")]
    Stream(&'static str, io::Error),
    /// These partitions are not backed up; others may be.
    #[error("these partitions keep their last backup:\n{}", .0.join("\n"))]
    Partly(Vec<String>),
    /// The data directory does not hold a complete, stopped service.
    #[error(transparent)]
    Source(#[from] RepartitionError),
    /// A directory can't be used.
    #[error(transparent)]
    Dir(#[from] DirError),
}

impl From<StoreError> for CopyError {
    fn from(error: StoreError) -> Self {
        Self::Backup(error.into())
    }
}

fn unusable(name: impl ToString, why: impl ToString) -> CopyError {
    CopyError::Input {
        name: name.to_string(),
        why: why.to_string(),
    }
}
