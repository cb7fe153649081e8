//! Makes a data directory from a backup.
//!
//! Invariant: a restore that ends leaves a store only if everything in it was read and counted.

use std::path::Path;
use std::sync::Arc;

use super::check::check;
use super::decoder::BackupDecoder;
use super::dir::FileSink;
use super::index::BackupIndex;
use super::{BackupError, BackupSummary};
use crate::data_dir::{DataDir, ExpectedOwner, LOCAL_COUNTER};
use crate::disk::engine::migrations::numbered_tenants;
use crate::disk::files::journal::Journal;
use crate::disk::files::manifest::{self, Manifest};
use crate::disk::{DiskOptions, DiskStore};
use crate::fs::vfs::Files;
use crate::{Store, StoreError};
use headcount_replication::Origin;

/// A new data directory that receives a backup. It belongs to `headcount serve`, until a counter
/// adopts it.
pub struct RestoredDir {
    dir: DataDir,
    decoder: BackupDecoder,
    sink: FileSink,
}

impl RestoredDir {
    /// Makes the directory at `path`, which must be missing or empty.
    ///
    /// # Errors
    /// It is not empty, or can't be made.
    pub fn create(path: &Path, now_ms: u64) -> Result<Self, BackupError> {
        let dir = create_dir(path, now_ms)?;
        Ok(Self {
            sink: FileSink::new(dir.files(), None, true),
            dir,
            decoder: BackupDecoder::default(),
        })
    }

    /// Records the origin (service and partition) of the restored store.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn keep_origin(&self, origin: &Origin) -> Result<(), BackupError> {
        Ok(self.dir.keep_origin(origin)?)
    }

    /// Takes the next bytes of the stream.
    ///
    /// # Errors
    /// The bytes are not what was sent, or can't be written.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.decoder.push(bytes, &mut self.sink)
    }

    /// Recounts the received backup, then makes it the store of the data directory.
    ///
    /// # Errors
    /// The stream was truncated, a file is missing or damaged, or counts are wrong.
    pub fn finish(self, options: DiskOptions) -> Result<BackupSummary, BackupError> {
        let (index, _) = self.decoder.finish()?;
        let files = Arc::clone(&self.sink.files);
        let manifest = &index.manifest;
        let check_all = |index: &BackupIndex| {
            let all = index.files().collect();
            check(&files, index, options, &all, self.sink.received_bytes)
        };
        if manifest.is_former || index.following.is_some() {
            let checked = || {
                if manifest.is_former {
                    numbered_tenants::upgrade_backup(&files, &options, manifest)?;
                } else {
                    flush_journal(&files, manifest, options)?;
                }
                check_all(&BackupIndex {
                    manifest: Manifest::read(&*files)?,
                    following: None,
                    ..index.clone()
                })
            };
            return checked().inspect_err(|_| drop(files.remove(manifest::NAME)));
        }
        let summary = check_all(&index)?;
        let segment = manifest.first_segment;
        let base = manifest.commit.saturating_add(1);
        Journal::create(&*files, segment, base, options.journal_ahead_bytes, None)?;
        manifest.write(&*files)?;
        Ok(summary)
    }
}

/// Replays a follower's journal into runs, in which the checks can count it.
fn flush_journal(
    files: &Arc<dyn Files>,
    manifest: &Manifest,
    options: DiskOptions,
) -> Result<(), StoreError> {
    manifest.write(&**files)?;
    let store = DiskStore::open_files(Arc::clone(files), None, options)?;
    let commit = store.commit;
    store.close()?;
    // On a full disk, a store closes without its last flush.
    if Manifest::read(&**files)?.commit < commit {
        let full = std::io::ErrorKind::StorageFull.into();
        return Err(StoreError::writing("restore into", files.dir_path())(full));
    }
    Ok(())
}

/// Makes a data directory of `headcount serve` whose store is yet to be written.
pub(super) fn create_dir(path: &Path, now_ms: u64) -> Result<DataDir, StoreError> {
    let owner = ExpectedOwner {
        cluster: None,
        counter: LOCAL_COUNTER.to_owned(),
        adopt: false,
        now_ms,
    };
    let mut dir = DataDir::create(path, &owner)?;
    // Until the manifest is written, no node may take the directory for a new one.
    dir.note_store_made()?;
    Ok(dir)
}
