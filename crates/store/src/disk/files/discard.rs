//! Replaces a store by an empty one.
//!
//! Invariant: the discard takes effect at once, when its marker is written. An opening that finds
//! the marker removes whatever is left of the old store, so a crash never leaves a part of it.

use std::path::Path;

use super::{file_kind, manifest};
use crate::data_dir::DataDir;
use crate::fs::vfs::Files;
use crate::{StoreError, origin};

/// An empty file.
const MARKER: &str = "DISCARDED";

/// Makes the closed store in `dir` open empty the next time, without an origin.
///
/// # Errors
/// The directory is in use, or cannot be written.
pub fn discard(dir: &Path) -> Result<(), StoreError> {
    DataDir::open_existing(dir)?.files().replace(MARKER, &[])
}

/// Removes the files of a discarded store. Returns whether the store was discarded.
pub(crate) fn remove_store(files: &dyn Files) -> Result<bool, StoreError> {
    if !files.has(MARKER)? {
        return Ok(false);
    }
    for name in files.names()? {
        if file_kind::kind(&name).is_some() || [manifest::NAME, origin::NAME].contains(&&*name) {
            files.remove_file(&name)?;
        }
    }
    files.sync_names()?;
    Ok(true)
}

/// Ends a discard, after the new store was created and before its first commit.
pub(crate) fn finish(files: &dyn Files) -> Result<(), StoreError> {
    files.remove_file(MARKER)?;
    files.sync_names()
}
