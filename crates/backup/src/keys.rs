//! The copy of a single node's API keys in its backup directory.
//!
//! Invariant: only its owner can read the file, and it is replaced atomically. It has the hashes of
//! the keys, not their texts.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::{CopyError, unusable};
use headcount_rpc::messages::BackupPlan;
use headcount_store::disk::BACKUP_KEYS_FILE;

/// Brings the copy in `dir` up to date. Call this only once the backup is known to be of the
/// service of `plan`.
pub(crate) fn keep(dir: &Path, plan: &BackupPlan) -> Result<(), CopyError> {
    let path = dir.join(BACKUP_KEYS_FILE);
    let kept = match &plan.keys {
        Some(_) if has_keys_of(dir, plan) => Ok(()),
        Some(text) => replace(dir, text),
        // A node that can no longer read its keys may be losing its disk.
        None if plan.needs_keys || !path.exists() => Ok(()),
        None => fs::remove_file(&path),
    };
    kept.map_err(|error| unusable(path.display(), error))
}

/// Whether the copy in `dir` has the keys of `plan`, if that has any.
pub(crate) fn has_keys_of(dir: &Path, plan: &BackupPlan) -> bool {
    let copy = || fs::read_to_string(dir.join(BACKUP_KEYS_FILE)).ok();
    plan.keys.is_none() || plan.keys == copy()
}

fn replace(dir: &Path, text: &str) -> io::Result<()> {
    let temporary = dir.join(format!(".{BACKUP_KEYS_FILE}.tmp"));
    let mut options = File::options();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, dir.join(BACKUP_KEYS_FILE))?;
    File::open(dir)?.sync_all()
}
