//! The backup of one store, in a directory or a single file, opened to examine or salvage it.
//!
//! Invariant: the backup is only read, and only its index must be intact.

use std::path::Path;
use std::sync::Arc;

use super::BackupLabel;
use super::archive::Archive;
use super::check::reader_of;
use super::index::{self, BackupIndex};
use super::journal_copy::WithJournal;
use super::restore::create_dir;
use crate::disk::repair::examine::{Examination, examine_manifest};
use crate::disk::repair::salvage::{Salvaged, salvage_files, salvage_without_journal};
use crate::disk::{DiskOptions, DiskReader};
use crate::fs::open_dir::{Access, OpenDir};
use crate::fs::vfs::Files;
use crate::{StoreError, origin};

/// See the module documentation.
pub struct StoredBackup {
    files: Arc<dyn Files>,
    /// The same files, if the backup is a single file.
    archive: Option<Arc<Archive>>,
    /// The same files, if the backup is a follower's.
    journal: Option<Arc<WithJournal>>,
    index: BackupIndex,
}

impl StoredBackup {
    /// Whether `path` looks like the backup of one store.
    pub fn is_at(path: &Path) -> bool {
        let dir = OpenDir::open(path, Access::ReadOnly);
        dir.is_ok_and(|dir| index::names_in(&dir).is_ok_and(|names| !names.is_empty()))
            || path.is_file() && Archive::open(path).is_ok_and(|archive| archive.is_some())
    }

    /// Opens the backup at `path`.
    ///
    /// # Errors
    /// There is no backup, its index can't be read, or it has the format of the first release.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let refused = |detail: &str| StoreError::Foreign {
            path: path.to_owned(),
            detail: detail.to_owned(),
        };
        let archive = path.is_file().then(|| Archive::open(path)).transpose();
        let archive = archive
            .map_err(StoreError::io("read", path))?
            .flatten()
            .map(Arc::new);
        let files: Arc<dyn Files> = match &archive {
            Some(archive) => archive.clone(),
            None => {
                let dir = OpenDir::open(path, Access::ReadOnly);
                Arc::new(dir.map_err(StoreError::io("open directory", path))?)
            }
        };
        let mut index = match BackupIndex::read(&*files) {
            Ok(index) => {
                index.ok_or_else(|| refused("has no index of a backup; use another copy"))?
            }
            Err(damage) => BackupIndex::read_spare(&*files).ok_or(damage)?,
        };
        if index.manifest.is_former {
            return Err(refused(
                "the first release wrote this backup; headcount restore checks and converts it",
            ));
        }
        let journal = WithJournal::of(&files, &index);
        let last = journal.as_ref().and_then(|journal| journal.last());
        index.taken_at_ms = (index.taken_at_ms).max(last.map_or(0, |head| head.as_of_ms));
        Ok(Self {
            files: journal.clone().map_or(files, |journal| journal),
            archive,
            journal,
            index,
        })
    }

    /// The metadata, without the origin if that is damaged.
    pub fn label(&self) -> BackupLabel {
        match origin::read(&*self.files) {
            Ok(file) => self.index.label().with_origin(file),
            // The damage must not open a service that had keys.
            Err(_) => BackupLabel {
                needs_keys: true,
                ..self.index.label()
            },
        }
    }

    /// Examines all files, like [`examine`](crate::disk::examine).
    pub fn examine(&self, options: &DiskOptions) -> Examination {
        let files = &self.files;
        let mut found = examine_manifest(files, &self.index.manifest, options.filters_bytes_max());
        let damage = [
            BackupIndex::read(&**files).err(),
            origin::read(&**files).err(),
        ];
        damage.iter().flatten().for_each(|error| found.note(error));
        found.journal_damage = self.journal_damage().inspect(|error| found.note(error));
        // The stream would only report the damage of a file once more.
        let archive = self.archive.as_ref().filter(|_| found.damaged == 0);
        if let Some(Err(error)) = archive.map(|archive| archive.check()) {
            found.note(format_args!("{}: {error}", files.dir_path().display()));
        }
        found
    }

    fn journal_damage(&self) -> Option<StoreError> {
        self.journal.as_ref()?.each_commit(|_| {}).err()
    }

    /// Opens the backed-up store for reading.
    ///
    /// # Errors
    /// A file is damaged, or can't be read.
    pub fn reader(&self, options: DiskOptions) -> Result<DiskReader, StoreError> {
        reader_of(&self.files, &self.index, options)
    }

    /// Makes a data directory for `headcount serve` with everything that can be read.
    ///
    /// # Errors
    /// `to` is not empty, or can't be written.
    pub fn salvage(
        &self,
        to: &Path,
        now_ms: u64,
        options: &DiskOptions,
    ) -> Result<Salvaged, StoreError> {
        let dir = create_dir(to, now_ms)?;
        let manifest = self.index.manifest.clone();
        if self.journal.is_none() {
            return salvage_without_journal(&self.files, manifest, &dir.files(), options);
        }
        let mut salvaged = salvage_files(&self.files, manifest, &dir.files(), options)?;
        if salvaged.damaged.is_empty() {
            salvaged.damaged.extend(self.journal_damage());
        }
        Ok(salvaged)
    }
}
