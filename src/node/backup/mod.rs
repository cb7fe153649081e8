//! Serves backups from a node, and defines the types shared by backup and restore.
//!
//! Invariant: a backup replaces an earlier one, and a data directory gets a store, only once
//! every checksum in it was verified.

pub(crate) mod client;
mod cut;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod set;

use std::fs::File;
use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use thiserror::Error;

use super::data_dir::last_backup::LastBackupFile;
use super::data_dir::origins::union;
use super::system::{new_epoch, system};
use super::{NodeError, RepartitionError};
use headcount_auth::ClusterSecret;
use headcount_client::ClientError;
use headcount_http::{BackupSecret, BackupStores, Backups};
use headcount_log_amqp::division_to_keep;
use headcount_model::{Division, Origin, Service};
use headcount_rpc::QueryError;
use headcount_rpc::messages::{BackupPlan, PlannedStore, SECRET_FILE_NAME};
use headcount_runtime::clock::now_ms;
use headcount_store::StoreError;
use headcount_store::disk::{BackupError, BackupSummary, DiskReader};

/// The file in a backup directory that records the requested counter's name. The stores can't
/// supply that name, because all partitions of `serve` record the same one.
pub(super) const COUNTER_FILE_NAME: &str = ".counter";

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
    /// What the operator should know.
    pub warnings: Vec<String>,
}

impl Copied {
    /// Sums all stores. A tenant may span stores, so `tenants` is the maximum instead of the sum.
    #[must_use]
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
    Node(#[from] NodeError),
}

impl From<StoreError> for CopyError {
    fn from(error: StoreError) -> Self {
        Self::Backup(error.into())
    }
}

pub(super) fn unusable(name: impl ToString, why: impl ToString) -> CopyError {
    CopyError::Input {
        name: name.to_string(),
        why: why.to_string(),
    }
}

/// The secret that authorizes backups: the cluster's secret, or else a secret written to `data_dir`
/// for local operators. On a full disk, `lender` provides the space for that file.
fn backup_secret(
    cluster: Option<ClusterSecret>,
    data_dir: &Path,
    lender: Option<DiskReader>,
) -> Result<BackupSecret, NodeError> {
    if let Some(secret) = cluster {
        return Ok(BackupSecret::OfCluster(secret));
    }
    let text = new_epoch()?.to_string();
    let secret = ClusterSecret::new(&text).map_err(|error| NodeError::System {
        what: "a secret for backups",
        detail: error.to_string(),
    })?;
    let path = std::path::absolute(data_dir.join(SECRET_FILE_NAME));
    let path = path.map_err(|error| system("the data directory", &error))?;
    let write = move || -> io::Result<PathBuf> {
        // Leave an identical file alone: another operator may be reading it.
        if std::fs::read(&path).is_ok_and(|present| present == text.as_bytes()) {
            return Ok(path.clone());
        }
        let mut options = File::options();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&path)?.write_all(text.as_bytes())?;
        Ok(path.clone())
    };
    let write = move || match (write(), &lender) {
        (Err(error), Some(lender)) if matches!(error.kind(), StorageFull | QuotaExceeded) => {
            lender.lend_space(&write).map_err(io::Error::other)?
        }
        (written, _) => written,
    };
    Ok(BackupSecret::OfFile(secret, Box::new(write)))
}

/// Sets up the serving of backups of the stores in `data_dir`.
pub(super) fn serve_backups(
    stores: impl Into<BackupStores>,
    cluster: Option<ClusterSecret>,
    data_dir: &Path,
    lender: Option<DiskReader>,
) -> Result<Backups, NodeError> {
    let secret = backup_secret(cluster, data_dir, lender)?;
    Ok(Backups::of_stores(stores, secret).with_last(LastBackupFile::open(data_dir)))
}

/// Builds a node's backup plan from each store's counter name and origin.
pub(super) fn plan_of(stores: &[(String, Origin)], division: Option<&Division>) -> BackupPlan {
    let planned = |(counter, origin): &(String, Origin)| PlannedStore {
        counter: counter.clone(),
        partition: origin.partition,
        url: None,
    };
    BackupPlan {
        now_ms: now_ms(),
        partitions: stores
            .first()
            .map_or(1, |(_, origin)| origin.partitioning.count()),
        service: union(stores.iter().map(|(_, origin)| &origin.service)),
        division: division.and_then(|division| String::from_utf8(division_to_keep(division)).ok()),
        stores: stores.iter().map(planned).collect(),
        ..BackupPlan::default()
    }
}
