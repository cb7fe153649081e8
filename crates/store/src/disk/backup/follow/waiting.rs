//! What another process can learn about a directory while a follower keeps it.
//!
//! Invariant: nothing but a mark of damage is written.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;

use super::super::BackupError;
use super::super::dir::{DAMAGED, intact_runs, mark_damaged};
use super::super::index::{self, BackupIndex};
use super::super::journal_copy::WithJournal;
use super::dir::{FOLLOWER, FollowedDir, JOURNAL, is_lost};
use super::message::{Changes, Wanted};
use crate::StoreError;
use crate::fs::open_dir::{Access, OpenDir};
use crate::fs::vfs::Files;

fn open(path: &Path) -> Result<Arc<dyn Files>, StoreError> {
    let dir = OpenDir::open(path, Access::Full).map_err(StoreError::io("open directory", path))?;
    Ok(Arc::new(dir))
}

/// The last commit of a store at one moment.
pub struct StoreHead(Changes);

impl StoreHead {
    /// A request for [`DiskReader::changes`](crate::disk::DiskReader::changes) without data.
    pub fn request() -> Vec<u8> {
        Wanted::default().encode()
    }

    /// Decodes the answer to [`Self::request`].
    ///
    /// # Errors
    /// The answer is malformed.
    pub fn of_answer(answer: &[u8]) -> Result<Self, BackupError> {
        let changes = Changes::decode(answer).map(Self);
        changes.ok_or(BackupError::Malformed("changes of another release"))
    }

    /// Whether the backup in `path` has that commit, and no text that was purged before it.
    ///
    /// # Errors
    /// The backup is of another store, or can't be read.
    pub fn is_in(&self, path: &Path) -> Result<bool, BackupError> {
        let files = open(path)?;
        let Some(index) = BackupIndex::read(&*files)? else {
            return Ok(false);
        };
        index.check_same_store(&self.0.index, path)?;
        let lineage = |index: &BackupIndex| index.following.map(|it| it.lineage);
        let last = WithJournal::of(&files, &index).and_then(|journal| journal.last());
        let mark = |index: &BackupIndex| index.following.map(|it| it.purge_mark);
        let has_commit = lineage(&index) == lineage(&self.0.index)
            && mark(&index) == mark(&self.0.index)
            && last.is_some_and(|head| head.next_commit > self.0.last_commit);
        for name in index::names_in(&*files)? {
            let superseded = BackupIndex::read_named(&*files, &name).ok().flatten();
            if superseded.is_some_and(|it| mark(&it) != mark(&index)) {
                return Ok(false);
            }
        }
        Ok(has_commit || index.taken_at_ms > self.0.index.taken_at_ms)
    }
}

impl FollowedDir {
    /// Whether a follower has the directory open.
    pub fn is_followed(path: &Path) -> bool {
        let lock = File::open(path.join(FOLLOWER));
        lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Verifies every checksum of the backup in `path`. It marks damaged files, which the follower
    /// then receives again.
    ///
    /// # Errors
    /// [`BackupError::Decayed`], or a file can't be read.
    pub fn verify(path: &Path) -> Result<(), BackupError> {
        let files = open(path)?;
        let Some(index) = BackupIndex::read(&*files)? else {
            return Err(BackupError::NotABackup);
        };
        if let Some(journal) = WithJournal::of(&files, &index)
            && let Err(error) = journal.each_commit(|_| {})
        {
            is_lost(&error).ok_or(error)?;
            mark_damaged(&*files, JOURNAL)?;
            let path = files.path(JOURNAL);
            return Err(BackupError::Decayed { path });
        }
        // The follower may replace a marked file at once, so the marks alone do not tell.
        let is_whole = intact_runs(&files, &index.manifest)?.len() == index.manifest.runs.len();
        let names = files.names()?;
        let marked = names.iter().find_map(|name| name.strip_prefix(DAMAGED));
        let path = marked.map_or_else(|| path.to_owned(), |name| files.path(name));
        (is_whole && marked.is_none()).ok_or(BackupError::Decayed { path })
    }
}
