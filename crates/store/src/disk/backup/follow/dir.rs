//! The backup directory of a follower.
//!
//! Invariant: an index is written after its files and its journal are synced, and only if its store
//! has the history of the index before. No file is renamed, so a program that copies the directory
//! finds each file that it has listed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::OFlags;

use super::super::check::is_damage;
use super::super::dir::{DAMAGED, refuse_foreign_files};
use super::super::index::{self, BackupIndex, Following};
use super::super::journal_copy::{self, CopyHead, SEGMENT_AT, WithJournal};
use super::super::succession::Backup;
use super::super::{BackupError, BackupFile};
use super::message::{Changes, FilePart, JournalEnd, Records, Step, Wanted, fingerprint};
use super::superseded::Superseded;
use crate::StoreError;
use crate::disk::run::Run;
use crate::fs::dir_lock::{LOCK, locked};
use crate::fs::open_dir::OpenDir;
use crate::fs::vfs::Files;
use crate::origin::{self, OriginFile};
use crate::state::checkpoint;

/// The file that the one follower of a directory locks.
pub(super) const FOLLOWER: &str = ".follower";
/// Stands for all copies of the journal in a mark of damage.
pub(super) const JOURNAL: &str = "journal";

/// Consecutive copies of segments.
#[derive(Clone, Copy)]
struct Chain {
    first_segment: u64,
    end: JournalEnd,
    as_of_ms: u64,
}

impl Chain {
    fn head(&self, is_continued: bool) -> CopyHead {
        CopyHead {
            bytes: self.end.bytes,
            next_commit: self.end.next_commit,
            as_of_ms: self.as_of_ms,
            is_continued: is_continued.into(),
        }
    }

    fn name(&self) -> String {
        journal_copy::name(self.end.lineage, self.end.segment)
    }

    /// Whether these copies are the journal of `index`.
    fn continues(&self, index: &BackupIndex) -> bool {
        index.following.map(|it| it.lineage) == Some(self.end.lineage)
            && (self.first_segment..=self.end.segment).contains(&index.manifest.first_segment)
    }
}

/// A directory that follows a store. After an error, it must be opened again.
pub struct FollowedDir {
    files: Arc<dyn Files>,
    _locks: Vec<File>,
    /// The indexes with the names of their files, the newest first.
    indexes: Vec<(String, BackupIndex)>,
    last_number: u64,
    origin: Option<OriginFile>,
    /// The whole files, with the fingerprints of runs.
    has: BTreeMap<BackupFile, Option<u32>>,
    partial: Option<(BackupFile, u64)>,
    chain: Option<Chain>,
    /// The store's index and last commit, by its latest answer.
    latest: Option<(BackupIndex, u64)>,
    superseded: Superseded,
}

impl FollowedDir {
    /// Opens the directory, or makes it.
    ///
    /// # Errors
    /// It is in use, has other files than a backup, or can't be read.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let dir = OpenDir::open_or_make(path);
        let dir = dir.map_err(StoreError::io("open or create directory", path))?;
        refuse_foreign_files(&dir)?;
        let lock = |name, take: fn(&File) -> _| {
            let place = path.join(name);
            let file = dir.open_file_at(name, OFlags::RDWR | OFlags::CREATE);
            let file = file.map_err(StoreError::io("open", &place))?;
            locked(take(&file), path, &place).map(|_| file)
        };
        // The shared lock keeps out other backups, but not a restore.
        let _locks = vec![
            lock(FOLLOWER, File::try_lock)?,
            lock(LOCK, File::try_lock_shared)?,
        ];
        let opened = Self::of_files(Arc::new(dir))?;
        Ok(Self { _locks, ..opened })
    }

    pub(in crate::disk) fn of_files(files: Arc<dyn Files>) -> Result<Self, BackupError> {
        let names = index::names_in(&*files)?;
        let last_number = names.first().and_then(|name| index::number_of(name));
        let mut indexes = Vec::new();
        for name in names {
            match BackupIndex::read_named(&*files, &name) {
                Err(error) if is_damage(&error) && !indexes.is_empty() => {}
                read => indexes.extend(read?.map(|index| (name, index))),
            }
        }
        let mut dir = Self {
            origin: origin::read(&*files).ok().flatten(),
            files,
            _locks: Vec::new(),
            indexes,
            last_number: last_number.unwrap_or(0),
            has: BTreeMap::new(),
            partial: None,
            chain: None,
            latest: None,
            superseded: Superseded::default(),
        };
        if let Some((name, newest)) = dir.indexes.first().cloned() {
            newest.manifest.refuse_former(&*dir.files)?;
            // A killed follower may not have synced this index, whose predecessors will be deleted.
            dir.files.open_file(&name)?.sync()?;
            dir.files.sync_names()?;
            for file in newest.files() {
                match dir.open_received(&newest, file) {
                    Ok(fingerprint) => drop(dir.has.insert(file, fingerprint)),
                    Err(error) if is_lost(&error) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            dir.chain = chain_of(&dir.files, &newest)?;
        }
        Ok(dir)
    }

    fn newest(&self) -> Option<&BackupIndex> {
        self.indexes.first().map(|(_, index)| index)
    }

    /// Checks that a file of `index` opens. Returns its fingerprint if it is a run.
    fn open_received(
        &self,
        index: &BackupIndex,
        file: BackupFile,
    ) -> Result<Option<u32>, StoreError> {
        let mut runs = index.manifest.runs.iter();
        match runs.find(|run| BackupFile::Run(run.number) == file) {
            Some(entry) => Run::open(Arc::clone(&self.files), entry.number, entry.keys)
                .map(|run| Some(fingerprint(&run))),
            None => self.files.open_file(&file.name()).map(|_| None),
        }
    }

    /// The next request for [`DiskReader::changes`](crate::disk::DiskReader::changes). Its answer
    /// has at most `file_bytes_max` besides the journal.
    ///
    /// # Errors
    /// The directory can't be listed.
    pub fn request(&mut self, file_bytes_max: u32) -> Result<Vec<u8>, BackupError> {
        let names = self.files.names()?;
        let is_marked = |name: &str| names.contains(&format!("{DAMAGED}{name}"));
        (self.has).retain(|file, _| names.contains(&file.name()) && !is_marked(&file.name()));
        if is_marked(JOURNAL) {
            self.chain = None;
            self.files.remove_file(&format!("{DAMAGED}{JOURNAL}"))?;
        }
        let newest = self.indexes.first().map(|(_, index)| index);
        let first_segment = (self.latest.as_ref()).map_or(0, |it| it.0.manifest.first_segment);
        // Flushed segments are of use only to the present backup.
        self.chain.take_if(|chain| {
            chain.end.segment < first_segment && !newest.is_some_and(|it| chain.continues(it))
        });
        let wanted = Wanted {
            file_bytes_max,
            journal: self.chain.map(|chain| chain.end),
            has: self.has.keys().copied().collect(),
            partial: self.partial,
        };
        Ok(wanted.encode())
    }

    /// Writes the answer to the last request. Returns its bytes of records and of other files.
    ///
    /// # Errors
    /// The answer is of another store or of another history, or can't be written.
    pub fn take(&mut self, answer: &[u8]) -> Result<[usize; 2], BackupError> {
        let changes = Changes::decode(answer);
        let changes = changes.ok_or(BackupError::Malformed("changes of another release"))?;
        self.check_continues(&changes)?;
        let lineage = |index: &BackupIndex| index.following.map(|it| it.lineage);
        let is_new = |(before, _): &(_, _)| lineage(before) != lineage(&changes.index);
        let has_new_lineage = self.latest.as_ref().is_some_and(is_new);
        let newest = self.indexes.first().map(|(_, index)| index);
        self.has.retain(|file, fingerprint| {
            // Only a fingerprint shows that a file is the same in a new lineage.
            changes.index.may_have(*file) && (fingerprint.is_some() || !has_new_lineage)
                || newest.is_some_and(|index| index.may_have(*file))
        });
        for records in &changes.records {
            self.append(records)?;
        }
        self.partial
            .take_if(|(file, _)| !changes.index.may_have(*file));
        for part in &changes.parts {
            self.write_part(&changes.index, part)?;
        }
        self.latest = Some((changes.index, changes.last_commit));
        Ok([
            changes.records.iter().map(|it| it.bytes.len()).sum(),
            changes.parts.iter().map(|it| it.bytes.len()).sum(),
        ])
    }

    /// Refuses the changes of another store, or of one that went back, before any is written.
    fn check_continues(&self, changes: &Changes) -> Result<(), BackupError> {
        let path = self.files.dir_path();
        let now = &changes.index.manifest;
        let mut runs = now.runs.iter().zip(&changes.fingerprints);
        let mut is_forked = runs.any(|(run, fingerprint)| {
            (self.has.get(&BackupFile::Run(run.number))).is_some_and(|it| *it != Some(*fingerprint))
        });
        if let Some(newest) = self.newest() {
            newest.check_same_store(&changes.index, path)?;
            let before = &newest.manifest;
            is_forked |= now.commit < before.commit || now.next_number < before.next_number;
        }
        let path = path.to_owned();
        (!is_forked).ok_or(BackupError::Forked { path })
    }

    fn append(&mut self, Records { step, end, bytes }: &Records) -> Result<(), BackupError> {
        let before = self.chain.filter(|_| *step != Step::Restart);
        let chain = Chain {
            first_segment: before.map_or(end.segment, |it| it.first_segment),
            end: *end,
            as_of_ms: before.map_or(0, |it| it.as_of_ms),
        };
        let (file, offset) = match before.filter(|_| *step == Step::Append) {
            Some(before) => (self.files.open_file(&chain.name())?, before.end.bytes),
            None => (self.files.create_file(&chain.name())?, 0),
        };
        if offset + bytes.len() as u64 != end.bytes {
            return Err(BackupError::Malformed("records that leave a gap"));
        }
        file.write_at(bytes, SEGMENT_AT + offset)?;
        file.sync()?;
        chain.head(false).write(&file)?;
        file.sync()?;
        if let Some(before) = before.filter(|_| *step == Step::Next) {
            self.files.sync_names()?;
            let previous = self.files.open_file(&before.name())?;
            before.head(true).write(&previous)?;
            previous.sync()?;
        }
        self.superseded.note_growth(&chain.name());
        self.chain = Some(chain);
        Ok(())
    }

    fn write_part(&mut self, index: &BackupIndex, part: &FilePart) -> Result<(), StoreError> {
        let name = part.file.name();
        let file = match part.offset {
            0 => self.files.create_file(&name)?,
            _ => self.files.open_file(&name)?,
        };
        file.write_at(&part.bytes, part.offset)?;
        file.sync()?;
        self.superseded.note_growth(&name);
        self.partial = (!part.is_last).then(|| (part.file, part.offset + part.bytes.len() as u64));
        if part.is_last {
            self.has
                .insert(part.file, self.open_received(index, part.file)?);
            self.files.remove_if_there(&format!("{DAMAGED}{name}"))?;
        }
        Ok(())
    }

    /// The store's latest index, if the copied journal continues it up to the last commit.
    fn latest_with_journal(&self) -> Option<&BackupIndex> {
        let (index, last_commit) = self.latest.as_ref()?;
        let chain = self.chain.filter(|chain| chain.continues(index))?;
        (chain
            .end
            .reaches(index.manifest.first_segment, *last_commit))
        .then_some(index)
    }

    /// Whether the latest answer has left anything to receive.
    pub fn is_behind(&self) -> bool {
        let lacks_a_file =
            |index: &BackupIndex| index.files().any(|it| !self.has.contains_key(&it));
        self.latest_with_journal().is_none_or(lacks_a_file)
    }

    /// The index that [`Self::install`] would write.
    fn due(&self, generation: u64) -> Option<BackupIndex> {
        let mut index = self
            .latest_with_journal()
            .filter(|_| !self.is_behind())?
            .clone();
        index.following = (index.following).map(|it| Following { generation, ..it });
        let is_same =
            |it: &BackupIndex| (&it.manifest, it.following) == (&index.manifest, index.following);
        (!self.newest().is_some_and(is_same)).then_some(index)
    }

    /// Whether [`Self::install`] has anything to do.
    pub fn is_due(&self, generation: u64) -> bool {
        self.due(generation).is_some()
    }

    /// Makes the store's latest files the backup, if they are all there.
    ///
    /// # Errors
    /// The backup has batches that the store lacks, or a file can't be read or written.
    pub fn install(&mut self, generation: u64, origin: &OriginFile) -> Result<(), BackupError> {
        let Some(index) = self.due(generation) else {
            return Ok(());
        };
        let files = &self.files;
        if index.manifest.checkpoint != 0 {
            checkpoint::read(&**files, index.manifest.checkpoint, index.manifest.commit)?;
        }
        if let Some(before) = self.newest().filter(|_| !self.has_lineage()) {
            let [new, old] = [&index, before].map(|index| Backup { files, index });
            new.check_succeeds(old)?;
        }
        self.keep_origin(origin)?;
        self.files.sync_names()?;
        self.last_number += 1;
        let name = index::numbered_name(self.last_number);
        index.write_named(&*self.files, &name)?;
        self.indexes.insert(0, (name, index));
        Ok(())
    }

    /// Records a changed origin. Call this only while the backup [has the
    /// lineage](Self::has_lineage) of the store.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn keep_origin(&mut self, origin: &OriginFile) -> Result<(), BackupError> {
        if self.origin.as_ref() != Some(origin) {
            origin::write(&*self.files, origin)?;
            self.origin = Some(origin.clone());
        }
        Ok(())
    }

    /// Whether the backup is of the store's present lineage, and so known to be of its history.
    pub fn has_lineage(&self) -> bool {
        let lineage = |index: &BackupIndex| Some(index.following?.lineage);
        let latest = self.latest.as_ref().and_then(|(index, _)| lineage(index));
        latest.is_some() && latest == self.newest().and_then(lineage)
    }

    /// Whether the backup is of `generation`, and has every commit of the latest answer.
    pub fn is_current(&self, generation: u64) -> bool {
        let is_continued = |newest: &BackupIndex| {
            newest.generation() == Some(generation)
                && self.chain.is_some_and(|chain| chain.continues(newest))
                && newest.files().all(|file| self.has.contains_key(&file))
        };
        self.latest_with_journal().is_some() && self.newest().is_some_and(is_continued)
    }

    /// Records that a [current](Self::is_current) backup has everything that was acknowledged
    /// before `as_of_ms`. Only messages depend on that time, so it needs no sync.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn stamp(&mut self, as_of_ms: u64) -> Result<(), BackupError> {
        if let Some(chain) = &mut self.chain {
            chain.as_of_ms = as_of_ms;
            (chain.head(false)).write(&self.files.open_file(&chain.name())?)?;
        }
        Ok(())
    }

    /// The generations of the backups, the newest first.
    pub fn generations(&self) -> Vec<u64> {
        (self.indexes.iter().filter_map(|(_, it)| it.generation())).collect()
    }

    /// Deletes the files that nothing needs any more. The newest backup of `generation` stays. With
    /// `is_full`, nothing stays for programs that copy the directory.
    ///
    /// # Errors
    /// A file can't be deleted.
    pub fn tidy(&mut self, generation: Option<u64>, is_full: bool) -> Result<(), BackupError> {
        let latest = self.latest.as_ref().map(|(index, _)| index);
        let has_generation = |(_, index): &(_, BackupIndex)| index.generation() == generation;
        let needed = 1 + self.indexes.iter().position(has_generation).unwrap_or(0);
        let needed = if generation.is_some() {
            needed
        } else {
            self.indexes.len()
        };
        let files = &*self.files;
        Ok((self.superseded).remove(files, &mut self.indexes, (needed, is_full), latest)?)
    }
}

/// Whether a file must be received again, which overwrites it. Unlike a local disk, a network mount
/// reports an I/O error for a file that is intact.
pub(super) fn is_lost(error: &StoreError) -> bool {
    match error {
        StoreError::Io(error) => error.source.kind() == ErrorKind::NotFound,
        _ => is_damage(error),
    }
}

/// The copies that continue `index`, as far as their heads are intact.
fn chain_of(files: &Arc<dyn Files>, index: &BackupIndex) -> Result<Option<Chain>, StoreError> {
    let Some((journal, following)) = WithJournal::of(files, index).zip(index.following) else {
        return Ok(None);
    };
    if let Some(error) = journal.damage.as_ref().filter(|error| !is_lost(error)) {
        return Err(error.clone());
    }
    Ok(journal.last().map(|head| Chain {
        first_segment: journal.segments().start,
        end: JournalEnd {
            lineage: following.lineage,
            segment: journal.segments().end - 1,
            bytes: head.bytes,
            next_commit: head.next_commit,
        },
        as_of_ms: head.as_of_ms,
    }))
}
