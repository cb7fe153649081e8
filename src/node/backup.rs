//! Backups: of a node's store while it runs, and from a backup to a data directory.
//!
//! Invariant: a backup replaces an earlier one, and a data directory gets a store, only once
//! everything in it was recounted.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use thiserror::Error;
use tokio::time::Instant;

use super::NodeError;
use super::owner::Owner;
use super::stores::{options, refuse_file};
use super::system::{new_epoch, system};
use crate::config::StoreArgs;
use headcount_auth::ClusterSecret;
use headcount_client::ClientError;
use headcount_counter::{BackupChunks, CopyFiles};
use headcount_http::{BackupSecret, BackupStores, Backups};
use headcount_model::CounterName;
use headcount_rpc::messages::{BackupRequest, SECRET_FILE_NAME};
use headcount_rpc::{QueryError, SnapshotStream};
use headcount_rpc_client::request_backup;
use headcount_runtime::clock::now_ms;
use headcount_store::StoreError;
use headcount_store::disk::{
    BackupCheck, BackupDir, BackupError, BackupSummary, DiskOptions, DiskReader, RestoredDir,
};

/// The file of a backup directory with the name of the counter that was requested. All partitions
/// of a service that runs alone have the same name in their stores.
const COUNTER_FILE_NAME: &str = ".counter";

/// Bytes of a backup in one file that are read at once.
const INPUT_BYTES: usize = 256 * 1024;

/// The reason why a backup was not made or restored.
#[derive(Debug, Error)]
pub enum CopyError {
    /// The node refused, or did not answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The node stopped sending.
    #[error("the backup ended early: {0}; run the command again")]
    Interrupted(#[from] QueryError),
    /// What was received can't be used or written.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup itself is damaged.
    #[error("the backup is damaged, as its copy shows: {0}; restore another one")]
    Damaged(StoreError),
    /// The data directory is complete, but belongs to root.
    #[error("{}: can't be given to the owner of its place: {source}", dir.display())]
    Owner {
        /// The data directory.
        dir: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// What should be a backup in one file can't be restored.
    #[error("{name}: {why}")]
    Input {
        /// The file, or standard input.
        name: String,
        /// What is wrong, and what to do.
        why: String,
    },
    /// Standard input or standard output failed.
    #[error("{0}: {1}")]
    Stream(&'static str, io::Error),
}

/// The secret for backups of the store in `data_dir`: that of the cluster, or else one for
/// operators on this machine, in a file in the data directory.
fn backup_secret(
    cluster: Option<ClusterSecret>,
    data_dir: &Path,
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
    let write = move || {
        // Another operator may be reading it.
        if std::fs::read(&path).is_ok_and(|present| present == text.as_bytes()) {
            return Ok(path.clone());
        }
        let mut options = File::options();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        options.open(&path)?.write_all(text.as_bytes())?;
        Ok(path.clone())
    };
    Ok(BackupSecret::OfFile(secret, Box::new(write)))
}

/// What serves backups of the stores in `data_dir` to operators.
pub(super) fn serve_backups(
    stores: impl Into<BackupStores>,
    cluster: Option<ClusterSecret>,
    data_dir: &Path,
) -> Result<Backups, NodeError> {
    let secret = backup_secret(cluster, data_dir)?;
    Ok(Backups::of_stores(stores, secret))
}

/// Copies the files of a store for backups.
pub(super) fn copy_files(reader: DiskReader) -> CopyFiles {
    Arc::new(move |has, taken_at_ms| {
        let chunks = reader.backup(has, taken_at_ms)?;
        Ok(Box::new(chunks) as BackupChunks)
    })
}

/// Requests a backup, and receives at most `bytes_per_s`: the node reads its files no faster than
/// that.
async fn receive(
    url: &str,
    secret: Option<&ClusterSecret>,
    request: &BackupRequest,
    bytes_per_s: usize,
) -> Result<SnapshotStream, ClientError> {
    let parts = request_backup(url, secret, request).await?;
    let (begun, mut bytes) = (Instant::now(), 0);
    let paced = parts.then(move |part| {
        bytes += part.as_ref().map_or(0, |part| part.len());
        let due = begun + Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64);
        async move {
            tokio::time::sleep_until(due).await;
            part
        }
    });
    Ok(paced.boxed())
}

/// Makes a backup of the store of the node at `url` in the directory `to`, at `bytes_per_s`. A node
/// with several stores needs the name of the `counter`.
/// `progress` gets the number of received bytes.
///
/// # Errors
/// [`CopyError`]. An earlier backup in the directory is unchanged.
pub async fn back_up(
    (url, counter): (&str, Option<&CounterName>),
    secret: Option<&ClusterSecret>,
    bytes_per_s: usize,
    to: &Path,
    mut progress: impl FnMut(u64),
) -> Result<BackupSummary, CopyError> {
    refuse_file(to, "--to, or write one file with --to - > FILE").map_err(BackupError::from)?;
    let mut dir = BackupDir::open(to)?;
    let request = BackupRequest {
        has: dir.has()?,
        counter: counter.cloned(),
    };
    let mut parts = receive(url, secret, &request, bytes_per_s).await?;
    let mut received = 0;
    while let Some(part) = parts.next().await {
        let part = part?;
        dir.push(&part)?;
        received += part.len() as u64;
        progress(received);
    }
    let mut summary = dir.finish(DiskOptions::default())?;
    if let Some(counter) = counter {
        summary.counter = counter.to_string();
        let written = std::fs::write(to.join(COUNTER_FILE_NAME), &summary.counter);
        written.map_err(|error| CopyError::Stream("the file .counter of the backup", error))?;
    }
    Ok(summary)
}

/// Writes a whole backup of such a store to `output`. Returns its length in bytes.
///
/// # Errors
/// [`CopyError`]. What was written can't be restored.
pub async fn back_up_to(
    (url, counter): (&str, Option<&CounterName>),
    secret: Option<&ClusterSecret>,
    bytes_per_s: usize,
    output: &mut impl Write,
) -> Result<u64, CopyError> {
    let failed = |error| CopyError::Stream("standard output", error);
    let request = BackupRequest {
        counter: counter.cloned(),
        ..BackupRequest::default()
    };
    let mut parts = receive(url, secret, &request, bytes_per_s).await?;
    let (mut check, mut received) = (BackupCheck::default(), 0);
    while let Some(part) = parts.next().await {
        let part = part?;
        check.push(&part)?;
        output.write_all(&part).map_err(failed)?;
        received += part.len() as u64;
    }
    output.flush().map_err(failed)?;
    check.finish()?;
    Ok(received)
}

/// Makes a data directory from the backup in the directory or file `from`.
///
/// # Errors
/// [`CopyError`].
pub fn restore(from: &Path, to: &StoreArgs) -> Result<BackupSummary, CopyError> {
    if !from.is_dir() {
        return restore_file(from, to);
    }
    let parts = BackupDir::read(from)?;
    let parts = parts.map(|part| Ok(part.map_err(BackupError::from)?));
    let mut summary = restore_parts(parts, to)?;
    if let Ok(counter) = std::fs::read_to_string(from.join(COUNTER_FILE_NAME)) {
        summary.counter = counter;
    }
    Ok(summary)
}

/// Makes a data directory from the backup that `input` has.
///
/// # Errors
/// [`CopyError`].
pub fn restore_from(input: &mut impl Read, to: &StoreArgs) -> Result<BackupSummary, CopyError> {
    restore_parts(parts_of(input, "standard input")?, to)
}

fn restore_file(path: &Path, to: &StoreArgs) -> Result<BackupSummary, CopyError> {
    let name = &path.display().to_string();
    let mut file = File::open(path).map_err(|error| unusable(name, error))?;
    // Checked first, so that a bad copy leaves no unfinished data directory, which would hinder the
    // next attempt. A pipe can be read only once.
    if path.is_file() {
        let damaged = |error| unusable(name, format!("{error}; restore another copy"));
        let mut check = BackupCheck::default();
        for part in parts_of(&mut file, name)? {
            check.push(&part?).map_err(damaged)?;
        }
        check.finish().map_err(damaged)?;
        file.rewind().map_err(|error| unusable(name, error))?;
    }
    restore_parts(parts_of(&mut file, name)?, to)
}

/// The parts of `input`, if it begins like a backup.
fn parts_of(
    input: &mut impl Read,
    name: &str,
) -> Result<impl Iterator<Item = Result<Vec<u8>, CopyError>>, CopyError> {
    let mut read = move || {
        let mut part = Vec::with_capacity(INPUT_BYTES);
        let filled = input
            .by_ref()
            .take(INPUT_BYTES as u64)
            .read_to_end(&mut part);
        filled.map(|_| part).map_err(|error| unusable(name, error))
    };
    let first = read()?;
    if let Some(why) = why_no_backup(&first) {
        return Err(unusable(
            name,
            format!("{}: {why}", BackupError::NotABackup),
        ));
    }
    let parts = std::iter::once(Ok(first)).chain(std::iter::repeat_with(read));
    Ok(parts.take_while(|part| !part.as_ref().is_ok_and(Vec::is_empty)))
}

/// What a file that begins with `head` is instead of a backup, and what to do.
fn why_no_backup(head: &[u8]) -> Option<&'static str> {
    Some(match head {
        [b'H', b'C', b'B', b'K', ..] => return None,
        [b'H', b'C', b'B', b'I', ..] => "it is one file of a backup directory; name the directory",
        [] => "it is empty; check the command that wrote it",
        [0x1f, 0x8b, ..] => "it is compressed; unpack it with gzip -d first",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed; unpack it with zstd -d first",
        _ if head.get(257..262) == Some(b"ustar") => "it is an archive; unpack it with tar first",
        _ => {
            "name a directory or a file that headcount backup wrote; a file of items is for \
             headcount load"
        }
    })
}

fn unusable(name: &str, why: impl ToString) -> CopyError {
    CopyError::Input {
        name: name.to_owned(),
        why: why.to_string(),
    }
}

fn restore_parts(
    parts: impl Iterator<Item = Result<Vec<u8>, CopyError>>,
    to: &StoreArgs,
) -> Result<BackupSummary, CopyError> {
    let path = &to.dir.data_dir;
    refuse_file(path, "--data-dir").map_err(BackupError::from)?;
    let owner = Owner::of(path);
    let mut dir = RestoredDir::create(path, now_ms())?;
    for part in parts {
        dir.push(&part?)?;
    }
    let summary = match dir.finish(options(to.memory_mb)) {
        Err(BackupError::Store(error @ StoreError::Damaged { .. })) => {
            return Err(CopyError::Damaged(error));
        }
        finished => finished?,
    };
    let taken = owner.take(path);
    taken.map_err(|source| CopyError::Owner {
        dir: path.clone(),
        source,
    })?;
    Ok(summary)
}
