//! The directory with a backup of a whole service: a backup directory for each partition, called
//! `p3of8`, and the cluster's `.division`.
//!
//! Invariant: a partition that had a complete backup always has one. A backup from another replica
//! is downloaded to `p3of8.next`, which is read only while `p3of8` is missing.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::{CopyError, unusable};
use headcount_cluster::partitions::place;
use headcount_data_dir::consistency::PartitionOf;
use headcount_data_dir::partition_dirs::{is_used, named_dirs, part_of};
use headcount_model::plural::counted;
use headcount_model::{KEYS_FILE, Partitioning};
use headcount_store::disk::BACKUP_KEYS_FILE;
use headcount_store::{LOCK_FILE, StoreError, make_dir};

/// The file that a backup of all partitions locks.
const LOCK: &str = ".lock";

/// The file whose shared lock keeps a follower from deleting files. The manual names it.
const HOLD: &str = ".hold";

/// An empty marker file that exists while a reopening leaves the partitions inconsistent.
const TORN: &str = ".torn";

/// Where the backup of another replica is received.
pub(crate) fn next_dir(dir: &Path) -> PathBuf {
    dir.with_extension("next")
}

/// The directory with the backup of a partition.
pub(crate) fn dir_to_read(set: &Path, (partition, of): PartitionOf) -> PathBuf {
    let dir = set.join(place(partition, of));
    if !dir.exists() && next_dir(&dir).exists() {
        next_dir(&dir)
    } else {
        dir
    }
}

/// Like [`dir_to_read`], but first cleans up after an interrupted [`replace`].
pub(crate) fn dir_to_write(set: &Path, part: PartitionOf) -> io::Result<PathBuf> {
    let dir = set.join(place(part.0, part.1));
    let found = dir_to_read(set, part);
    if found != dir {
        fs::rename(found, &dir)?;
        File::open(set)?.sync_all()?;
    }
    discard_next(&dir)?;
    remove(&dir.with_extension("replaced"))?;
    Ok(dir)
}

/// Replaces `dir` with the complete backup in its [`next_dir`].
pub(crate) fn replace(set: &Path, dir: &Path) -> io::Result<()> {
    let replaced = dir.with_extension("replaced");
    fs::rename(dir, &replaced)?;
    fs::rename(next_dir(dir), dir)?;
    File::open(set)?.sync_all()?;
    remove(&replaced)
}

/// Deletes the [`next_dir`] of `dir`.
pub(crate) fn discard_next(dir: &Path) -> io::Result<()> {
    remove(&next_dir(dir))
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Whether the partitions may be from before and from after a reopening.
pub(crate) fn is_torn(set: &Path) -> bool {
    set.join(TORN).exists()
}

/// Creates or removes the marker that [`is_torn`] checks.
pub(crate) fn set_torn(set: &Path, is_now: bool) -> io::Result<()> {
    match (is_torn(set), is_now) {
        (false, true) => drop(File::create(set.join(TORN))?),
        (true, false) => fs::remove_file(set.join(TORN))?,
        _ => return Ok(()),
    }
    File::open(set)?.sync_all()
}

/// The partition count, according to the directory names in `set`.
pub(crate) fn partitioning(set: &Path) -> Result<Option<Partitioning>, CopyError> {
    let counts = named_dirs(set).filter_map(|dir| Some(part_of(&dir)?.1.count()));
    match *Vec::from_iter(BTreeSet::from_iter(counts)) {
        [] => Ok(None),
        [count] => Ok(Partitioning::new(count)),
        [one, other, ..] => Err(unusable(
            set.display(),
            format!("it has parts of {one} and of {other} partitions; keep each service apart"),
        )),
    }
}

/// Whether `dir` has the backup of a whole service.
pub(crate) fn is_set(dir: &Path) -> bool {
    dir.join(LOCK).exists() && !is_used(dir) && matches!(partitioning(dir), Ok(Some(_)))
}

/// Locks a backup set or a single store's backup against writers until the result is dropped. A
/// backup on a file system without locks is read anyway.
pub(crate) fn hold(dir: &Path) -> Result<Vec<File>, CopyError> {
    let locks = [LOCK, LOCK_FILE].map(|name| File::open(dir.join(name)));
    let mut locks = Vec::from_iter(locks.into_iter().flatten());
    let is_taken = |lock: &File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
    if locks.iter().any(is_taken) {
        Err(unusable(
            dir.display(),
            "a backup is being made there; try again once that has ended",
        ))
    } else {
        // A follower has this lock only while it deletes.
        locks.extend((File::open(dir.join(HOLD)).ok()).filter(|hold| hold.lock_shared().is_ok()));
        Ok(locks)
    }
}

/// Locks a follower's backup for deleting files; `None` while anybody [holds](hold) it.
pub(crate) fn lock_to_delete(dir: &Path) -> io::Result<Option<File>> {
    let mut options = File::options();
    let hold = options.write(true).create(true).truncate(false).mode(0o600);
    let hold = hold.open(dir.join(HOLD))?;
    // On a file system without locks, nobody can hold the backup.
    Ok((!matches!(hold.try_lock(), Err(TryLockError::WouldBlock))).then_some(hold))
}

/// The newest generation that a follower's backups of all partitions have.
pub(crate) fn common_generation(each: &[Vec<u64>]) -> Option<u64> {
    let is_common = |generation: &&u64| each.iter().all(|own| own.contains(generation));
    each.first()?.iter().find(is_common).copied()
}

/// Creates or opens a backup set, and locks out other backups until the result is dropped.
pub(crate) fn open(set: &Path, of: Partitioning) -> Result<File, CopyError> {
    let failed = |error| unusable(set.display(), error);
    make_dir(set).map_err(failed)?;
    let names = fs::read_dir(set).map_err(failed)?.flatten();
    let mut names = names.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let harmless = ["lost+found", LOCK_FILE, KEYS_FILE, BACKUP_KEYS_FILE];
    let has = match partitioning(set)? {
        _ if is_used(set) => Some("the data of a node".to_owned()),
        Some(found) if found == of => None,
        Some(found) => Some(format!(
            "a backup of {}, not of {}",
            counted(found.count(), "partition"),
            of.count()
        )),
        None => names
            .find(|name| !name.starts_with('.') && !harmless.contains(&&**name))
            .map(|name| format!("{name:?}, and no backup of all partitions")),
    };
    if let Some(has) = has {
        return Err(unusable(
            set.display(),
            format!("it has {has}; use an empty directory"),
        ));
    }
    let lock = File::create(set.join(LOCK)).map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { path: set.into() }.into()),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}
