//! Serves the backups of a node's stores.
//!
//! Invariant: without a cluster secret, only who may read the data directory gets a backup.

use std::fs::File;
use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::NodeError;
use super::system::system;
use headcount_auth::ClusterSecret;
use headcount_data_dir::last_backup::LastBackupFile;
use headcount_data_dir::origins::union;
use headcount_data_dir::system::new_epoch;
use headcount_http::{BackupSecret, BackupStores, Backups, LastBackup};
use headcount_log_amqp::division_to_keep;
use headcount_replication::{Division, Origin};
use headcount_rpc::messages::{BackupPlan, PlannedStore, SECRET_FILE_NAME};
use headcount_runtime::clock::now_ms;
use headcount_store::disk::DiskReader;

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

/// Keeps the time of the last backup in the data directory.
struct LastInFile {
    complete: LastBackupFile,
    followed: LastBackupFile,
}

impl LastBackup for LastInFile {
    fn taken_at_ms(&self) -> Option<u64> {
        self.complete.taken_at_ms()
    }

    fn record(&self, taken_at_ms: u64) {
        self.complete.record(taken_at_ms);
    }

    fn followed_to_ms(&self) -> Option<u64> {
        self.followed.taken_at_ms()
    }

    fn record_followed(&self, as_of_ms: u64) {
        self.followed.record(as_of_ms);
    }
}

/// Sets up the serving of backups of the stores in `data_dir`.
pub(super) fn serve_backups(
    stores: impl Into<BackupStores>,
    cluster: Option<ClusterSecret>,
    data_dir: &Path,
    lender: Option<DiskReader>,
) -> Result<Backups, NodeError> {
    let secret = backup_secret(cluster, data_dir, lender)?;
    Ok(Backups::of_stores(stores, secret).with_last(LastInFile {
        complete: LastBackupFile::open(data_dir),
        followed: LastBackupFile::of_follower(data_dir),
    }))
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
