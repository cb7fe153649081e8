//! A backup directory: it receives a backup and keeps what later ones can share.
//!
//! Invariant: the files of the present backup do not change until its index is replaced.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::check::{check, is_damage};
use super::decoder::{BackupDecoder, Sink};
use super::encoder::BackupEncoder;
use super::index::{self, BackupIndex};
use super::journal_copy::{self, WithJournal};
use super::succession::Backup;
use super::{BACKUP_KEYS_FILE, BackupError, BackupFile, BackupLabel, BackupSummary};
use crate::StoreError;
use crate::disk::DiskOptions;
use crate::disk::files::manifest::Manifest;
use crate::disk::run::{Foot, Run};
use crate::fs::dir_lock::{DirLock, LOCK};
use crate::fs::open_dir::{Access, OpenDir};
use crate::fs::vfs::{DiskFile, Files, SYNC_BYTES, TEMPORARY};
use crate::origin::{self, OriginFile};
use crate::state::checkpoint;
use crate::state::cold_epochs;
use headcount_replication::Position;

/// Bytes that are compared at once.
const COMPARED_BYTES: u64 = 256 * 1024;

/// A directory that receives a backup. No other process can use it as long as this value lives.
pub struct BackupDir {
    _hold: DirLock,
    decoder: BackupDecoder,
    sink: FileSink,
    origin: Option<OriginFile>,
}

impl BackupDir {
    /// Opens the directory, or makes it. Repairs a damaged index, and drops a damaged origin.
    ///
    /// # Errors
    /// It is in use, has other files than a backup, or can't be read.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let dir = OpenDir::open_or_make(path);
        let dir = dir.map_err(StoreError::io("open or create directory", path))?;
        let files: &dyn Files = &dir;
        refuse_foreign_files(files)?;
        let hold = DirLock::take(&dir)?;
        // Only now, because another process may just have replaced it.
        let known = match BackupIndex::read(files) {
            Err(error) if is_damage(&error) => Some(repair_index(files, &error)?),
            read => read?,
        };
        if origin::read(files).is_err_and(|error| is_damage(&error)) {
            files.remove_file(origin::NAME)?;
        }
        // Leftovers of an interrupted backup would take space that the next backup needs.
        remove_unused(files, known.as_ref())?;
        Ok(Self {
            _hold: hold,
            decoder: BackupDecoder::default(),
            sink: FileSink::new(Arc::new(dir), known, false),
            origin: None,
        })
    }

    /// Sets the origin of the backup that is received.
    pub fn with_origin(self, origin: Option<OriginFile>) -> Self {
        Self { origin, ..self }
    }

    /// The metadata of the backup in the directory `path`; `None` if there is no backup.
    ///
    /// # Errors
    /// A file can't be read.
    pub fn label(path: &Path) -> Result<Option<BackupLabel>, BackupError> {
        Self::label_of(path, None)
    }

    /// The generations of a follower's backups in the directory `path`, the newest first.
    pub fn generations(path: &Path) -> Vec<u64> {
        let Ok(dir) = OpenDir::open(path, Access::ReadOnly) else {
            return Vec::new();
        };
        let generation = |name: &String| BackupIndex::read_named(&dir, name).ok()??.generation();
        let names = index::names_in(&dir).unwrap_or_default();
        names.iter().filter_map(generation).collect()
    }

    /// Like [`Self::label`], for the newest backup of one of the [`Self::generations`].
    ///
    /// # Errors
    /// A file can't be read.
    pub fn label_of(
        path: &Path,
        generation: Option<u64>,
    ) -> Result<Option<BackupLabel>, BackupError> {
        let dir = match OpenDir::open(path, Access::ReadOnly) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            dir => dir.map_err(StoreError::io("open directory", path))?,
        };
        let files: Arc<dyn Files> = Arc::new(dir);
        let Some(mut index) = BackupIndex::read_of(&*files, generation)? else {
            return Ok(None);
        };
        let last = WithJournal::of(&files, &index).and_then(|journal| journal.last());
        index.taken_at_ms = (index.taken_at_ms).max(last.map_or(0, |head| head.as_of_ms));
        let mut origin = origin::read(&*files)?;
        // A crash or an earlier release may have replaced the index but not the origin, and a
        // backup with different items needs a different epoch.
        if let Some(restored) = origin
            .as_mut()
            .and_then(|file| file.origin.restored.as_mut())
        {
            restored.epoch.0 ^= u128::from(index.taken_at_ms) << 64;
            if let Some(head) = last {
                restored.epoch.0 ^= u128::from(head.next_commit);
                restored.taken_at_ms = index.taken_at_ms;
            }
        }
        Ok(Some(index.label().with_origin(origin)))
    }

    /// Checks that the backup in `newer` may replace another store's backup in `older`.
    ///
    /// # Errors
    /// [`BackupError::Forked`] if `newer` lacks part of the older history, or a file can't be read.
    pub fn check_succeeds(newer: &Path, older: &Path) -> Result<(), BackupError> {
        compare(newer, older, |newer, older| newer.check_succeeds(older)).map(drop)
    }

    /// Verifies the checksums of all files, and identifies the intact runs: they need not be sent
    /// again. Runs of the former format are of no use for the next backup.
    ///
    /// # Errors
    /// A file can't be read.
    pub fn has(&self) -> Result<Vec<String>, BackupError> {
        let manifest = self.sink.known.as_ref().map(|known| &known.manifest);
        let Some(manifest) = manifest.filter(|manifest| !manifest.is_former) else {
            return Ok(Vec::new());
        };
        Ok(intact_runs(&self.sink.files, manifest)?)
    }

    /// Takes the next bytes of the stream.
    ///
    /// # Errors
    /// The bytes are not what was sent, are a backup of another store, or can't be written.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let pushed = self.decoder.push(bytes, &mut self.sink);
        pushed.inspect_err(|error| give_back_space(&*self.sink.files, error))
    }

    /// Checks the received backup, then replaces the previous backup with it.
    ///
    /// # Errors
    /// The stream was truncated, a file is missing or damaged, counts are wrong, or the previous
    /// backup has batches that the new one lacks. The previous backup is unchanged; the next backup
    /// replaces any damaged file in it.
    pub fn finish(self, options: DiskOptions) -> Result<BackupSummary, BackupError> {
        let (index, received) = self.decoder.finish()?;
        let files = &self.sink.files;
        let summary = match check(files, &index, options, &received, self.sink.received_bytes) {
            Err(BackupError::Store(StoreError::Damaged { path, .. })) => {
                let name = path.file_name().and_then(|name| name.to_str());
                if let Some(name) = name.filter(|name| is_of_backup(name)) {
                    mark_damaged(&**files, name)?;
                }
                return Err(BackupError::Decayed { path });
            }
            checked => checked?,
        };
        if let Some(known) = &self.sink.known {
            let [received, before] = [&index, known].map(|index| Backup { files, index });
            if let Err(error) = received.check_succeeds(before) {
                remove_unused(&**files, Some(known))?;
                return Err(error);
            }
        }
        files.sync_names()?;
        let replaced = files.replace(index::NAME, &index.encode()?);
        let replaced = replaced.map_err(BackupError::from);
        replaced.inspect_err(|error| give_back_space(&**files, error))?;
        // Remove unused files first, to free space for the origin file.
        remove_unused(&**files, Some(&index))?;
        if let Some(origin) = &self.origin {
            origin::write(&**files, origin)?;
        }
        files.replace(index::SPARE, &index.encode()?)?;
        Ok(summary)
    }

    /// Encodes the backup of a directory.
    ///
    /// # Errors
    /// The directory has no backup, or a file can't be read.
    pub fn read(path: &Path) -> Result<BackupEncoder, BackupError> {
        Self::read_of(path, None)
    }

    /// Like [`Self::read`], for the newest backup of one of the [`Self::generations`].
    ///
    /// # Errors
    /// The directory has no such backup, or a file can't be read.
    pub fn read_of(path: &Path, generation: Option<u64>) -> Result<BackupEncoder, BackupError> {
        let dir = OpenDir::open(path, Access::ReadOnly);
        let dir = dir.map_err(StoreError::io("open directory", path))?;
        Ok(encode(&(Arc::new(dir) as _), generation)?)
    }
}

/// Encodes the backup in `files`.
pub(in crate::disk) fn encode(
    files: &Arc<dyn Files>,
    generation: Option<u64>,
) -> Result<BackupEncoder, StoreError> {
    let index = BackupIndex::read_of(&**files, generation)?;
    let mut index = index.ok_or_else(|| StoreError::Foreign {
        path: files.dir_path().to_owned(),
        detail: "not a backup directory: it has no file BACKUP".to_owned(),
    })?;
    let Some(journal) = WithJournal::of(files, &index) else {
        return BackupEncoder::of_dir(&**files, &index, 0..0);
    };
    journal.each_commit(|_| {})?;
    index.taken_at_ms = (index.taken_at_ms).max(journal.last().map_or(0, |head| head.as_of_ms));
    BackupEncoder::of_dir(&*journal, &index, journal.segments())
}

/// Replaces a damaged index by its spare copy. Without an index, nothing would show whether the
/// directory has changes that the service lacks.
fn repair_index(files: &dyn Files, damage: &StoreError) -> Result<BackupIndex, StoreError> {
    let spare = BackupIndex::read_spare(files).ok_or_else(|| StoreError::Foreign {
        path: files.dir_path().to_owned(),
        detail: format!("{damage}; back up into a new directory"),
    })?;
    files.replace(index::NAME, &spare.encode()?)?;
    Ok(spare)
}

/// Removes what was received for a backup that has filled its disk. If that fails, the next backup
/// does it.
fn give_back_space(files: &dyn Files, error: &BackupError) {
    if matches!(error, BackupError::Store(StoreError::Full(_))) {
        let _ = BackupIndex::read(files).and_then(|known| remove_unused(files, known.as_ref()));
    }
}

/// Calls `judge` with the backups in two directories; `None` if either has no backup.
fn compare<T>(
    newer: &Path,
    older: &Path,
    judge: impl for<'a> FnOnce(Backup<'a>, Backup<'a>) -> Result<T, BackupError>,
) -> Result<Option<T>, BackupError> {
    let open = |path: &Path| {
        let dir = OpenDir::open(path, Access::ReadOnly);
        let dir = dir.map_err(StoreError::io("open directory", path))?;
        let files: Arc<dyn Files> = Arc::new(dir);
        Ok::<_, StoreError>(BackupIndex::read(&*files)?.map(|index| (files, index)))
    };
    let (Some(newer), Some(older)) = (open(newer)?, open(older)?) else {
        return Ok(None);
    };
    let [newer, older] = [&newer, &older].map(|(files, index)| Backup { files, index });
    judge(newer, older).map(Some)
}

/// The name prefix of a marker for a damaged file. The damaged file is kept until it has been
/// received again.
pub(super) const DAMAGED: &str = ".damaged-";

pub(super) fn mark_damaged(files: &dyn Files, name: &str) -> Result<(), StoreError> {
    files.create_file(&format!("{DAMAGED}{name}")).map(drop)
}

/// Verifies the checksums of all files, and marks those that are damaged. Returns the fingerprints
/// of the intact runs.
pub(super) fn intact_runs(
    files: &Arc<dyn Files>,
    manifest: &Manifest,
) -> Result<Vec<String>, StoreError> {
    let mut has = Vec::new();
    // These two are sent each time, and a damaged copy would look like a fork.
    read_or_mark(&**files, BackupFile::Epochs(manifest.epochs), || {
        cold_epochs::read(&**files, manifest.epochs, &mut Position::default())
    })?;
    read_or_mark(
        &**files,
        BackupFile::Checkpoint(manifest.checkpoint),
        || checkpoint::read(&**files, manifest.checkpoint, manifest.commit),
    )?;
    for entry in &manifest.runs {
        has.extend(read_or_mark(
            &**files,
            BackupFile::Run(entry.number),
            || {
                let run = Run::open(Arc::clone(files), entry.number, entry.keys)?;
                run.verify_checksums().map(|()| run.fingerprint())
            },
        )?);
    }
    Ok(has)
}

/// Calls `read`, and marks `file` if that finds damage. `None` if the file is missing or damaged.
fn read_or_mark<T>(
    files: &dyn Files,
    file: BackupFile,
    read: impl FnOnce() -> Result<T, StoreError>,
) -> Result<Option<T>, StoreError> {
    match is_usable(files, &file.name())?.then(read).transpose() {
        Err(error) if is_damage(&error) => mark_damaged(files, &file.name()).map(|()| None),
        read => read,
    }
}

/// Whether a file is there and was not found to be damaged.
fn is_usable(files: &dyn Files, name: &str) -> Result<bool, StoreError> {
    Ok(files.has(name)? && !files.has(&format!("{DAMAGED}{name}"))?)
}

/// Removes the files of a backup that `index` does not name, and their marks. What a follower has
/// left stays until another backup replaces it.
fn remove_unused(files: &dyn Files, index: Option<&BackupIndex>) -> Result<(), StoreError> {
    if index.is_some_and(|index| index.following.is_some()) {
        return Ok(());
    }
    // A follower's indexes take precedence, so they must go before their files, the newest last.
    for name in index::names_in(files)?.iter().rev() {
        if name != index::NAME {
            files.remove_file(name)?;
            files.sync_names()?;
        }
    }
    let used = index.into_iter().flat_map(BackupIndex::files);
    let used: BTreeSet<String> = used.map(BackupFile::name).collect();
    for name in files.names()? {
        let of = name.strip_prefix(DAMAGED).unwrap_or(&name);
        if is_of_backup(of) && !used.contains(of) && of != index::NAME {
            files.remove_file(&name)?;
        }
    }
    Ok(())
}

/// Whether a backup directory may have a file of this name, also after an interrupted backup.
pub(super) fn is_of_backup(name: &str) -> bool {
    let name = name.strip_suffix(TEMPORARY).unwrap_or(name);
    let number = name
        .split_once('-')
        .map(|(_, text)| u64::from_str_radix(text, 16));
    let is_file = |number| {
        let files = [
            BackupFile::Run(number),
            BackupFile::Checkpoint(number),
            BackupFile::Epochs(number),
        ];
        files.iter().any(|file| file.name() == name)
    };
    name == index::NAME
        || index::number_of(name).is_some()
        || journal_copy::of_name(name).is_some()
        || matches!(number, Some(Ok(number)) if is_file(number))
}

/// Refuses a directory that has no backup, but other files.
pub(super) fn refuse_foreign_files(files: &dyn Files) -> Result<(), StoreError> {
    if !index::names_in(files)?.is_empty() {
        return Ok(());
    }
    let path = files.dir_path();
    let harmless = [LOCK, "lost+found", origin::NAME, BACKUP_KEYS_FILE];
    let is_foreign = |name: &&String| {
        let name = name.strip_suffix(TEMPORARY).unwrap_or(name);
        !name.starts_with('.') && !harmless.contains(&name)
    };
    match (files.names()?)
        .iter()
        .filter(is_foreign)
        .find(|name| !is_of_backup(name))
    {
        Some(name) => Err(StoreError::Foreign {
            path: path.to_owned(),
            detail: format!("not an empty directory or backup directory: it contains {name:?}"),
        }),
        None => Ok(()),
    }
}

/// Writes the files of a backup into a directory.
pub(super) struct FileSink {
    pub(super) files: Arc<dyn Files>,
    /// The backup that the directory has.
    known: Option<BackupIndex>,
    /// Whether files of the former format are of use.
    takes_former: bool,
    writing: Option<Writing>,
    pub(super) received_bytes: u64,
}

/// A file that is being received, under a temporary name.
struct Writing {
    name: String,
    /// Whether the present backup has a file of this name.
    is_known: bool,
    file: DiskFile,
    written: u64,
    synced: u64,
}

impl FileSink {
    pub(super) fn new(
        files: Arc<dyn Files>,
        known: Option<BackupIndex>,
        takes_former: bool,
    ) -> Self {
        Self {
            files,
            known,
            takes_former,
            writing: None,
            received_bytes: 0,
        }
    }
}

impl Sink for FileSink {
    fn begin(&mut self, index: &BackupIndex) -> Result<(), BackupError> {
        if index.manifest.is_former && !self.takes_former {
            return Err(BackupError::Former);
        }
        let Some(known) = &self.known else {
            return Ok(());
        };
        known.check_same_store(index, self.files.dir_path())?;
        // Both only grow in the history of one store.
        let moment = |index: &BackupIndex| (index.manifest.commit, index.manifest.next_number);
        let before = moment(known);
        let now = moment(index);
        if now.0 < before.0 || now.1 < before.1 {
            return Err(BackupError::Forked {
                path: self.files.path(index::NAME),
            });
        }
        Ok(())
    }

    fn begin_file(&mut self, file: BackupFile) -> Result<(), BackupError> {
        let name = file.name();
        let known = self.known.iter().flat_map(BackupIndex::files);
        let is_known = known.into_iter().any(|known| known == file);
        self.writing = Some(Writing {
            is_known: is_known && is_usable(&*self.files, &name)?,
            file: self.files.create_file(&format!("{name}{TEMPORARY}"))?,
            name,
            written: 0,
            synced: 0,
        });
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        if let Some(writing) = &mut self.writing {
            writing.file.write_at(bytes, writing.written)?;
            writing.written += bytes.len() as u64;
            self.received_bytes += bytes.len() as u64;
            // One sync at the end of a large file could take longer than the sender waits, and
            // would delay the commits of a service on the same disk.
            if writing.written - writing.synced >= SYNC_BYTES {
                writing.file.sync()?;
                writing.synced = writing.written;
            }
        }
        Ok(())
    }

    fn end_file(&mut self) -> Result<(), BackupError> {
        let Some(writing) = self.writing.take() else {
            return Ok(());
        };
        let temporary = format!("{}{TEMPORARY}", writing.name);
        let forked = || BackupError::Forked {
            path: self.files.path(&writing.name),
        };
        if !writing.is_known {
            let mark = format!("{DAMAGED}{}", writing.name);
            // The intact blocks of a damaged run may be the only copy of another history.
            let before = self.files.open_file(&writing.name).ok();
            let foot = before.as_ref().and_then(Foot::read);
            if self.files.has(&mark)? && foot.is_some() && foot != Foot::read(&writing.file) {
                return Err(forked());
            }
            writing.file.sync()?;
            self.files.rename_file(&temporary, &writing.name)?;
            return Ok(self.files.remove_if_there(&mark)?);
        }
        // Only a store that went back to an earlier state writes other content under that name.
        let before = self.files.open_file(&writing.name)?;
        if !have_same_content(&writing.file, &before)? {
            return Err(forked());
        }
        Ok(self.files.remove_file(&temporary)?)
    }
}

fn have_same_content(one: &DiskFile, other: &DiskFile) -> Result<bool, StoreError> {
    let bytes = one.len()?;
    if other.len()? != bytes {
        return Ok(false);
    }
    for from in (0..bytes).step_by(COMPARED_BYTES as usize) {
        let length = COMPARED_BYTES.min(bytes - from) as usize;
        let mut left = vec![0; length];
        let mut right = vec![0; length];
        one.read_at(&mut left, from)?;
        other.read_at(&mut right, from)?;
        if left != right {
            return Ok(false);
        }
    }
    Ok(true)
}
