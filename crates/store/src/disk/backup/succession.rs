//! Whether a backup may replace another.
//!
//! Invariant: a backup is replaced only by a backup that has all of its batches, whatever kinds of
//! data they hold. Key counts alone decide only if either history cannot be read.

use std::iter::Peekable;
use std::sync::Arc;

use super::check::{is_damage, reader_of};
use super::index::BackupIndex;
use super::journal_copy::WithJournal;
use super::{BackupError, BackupFile};
use crate::data_dir::LOCAL_COUNTER;
use crate::disk::DiskOptions;
use crate::disk::chunk::record::ReadingRecord;
use crate::fs::vfs::Files;
use crate::state::{checkpoint, cold_epochs};
use crate::{AllItems, AllReadings, Snapshot, StoreError, StoreReader};
use headcount_model::{GroupName, ItemHash, TenantName, Version};
use headcount_replication::Position;

/// A whole backup, and the directory of its files.
#[derive(Clone, Copy)]
pub(super) struct Backup<'a> {
    pub files: &'a Arc<dyn Files>,
    pub index: &'a BackupIndex,
}

impl Backup<'_> {
    /// Refuses to replace an `older` backup that may be the only copy of something.
    pub(super) fn check_succeeds(self, older: Self) -> Result<(), BackupError> {
        let is_same_store = self.is_of_same_store(older);
        let has_its_keys = self.keys() >= older.keys();
        let succeeds = match self.contains(older)? {
            Some(false) => false,
            // A position includes batches whose loss was accepted, which only a cluster does.
            Some(true) if !is_same_store && self.is_of_cluster() && older.is_of_cluster() => {
                self.has_content_of(older)?
            }
            Some(true) => has_its_keys || self.index.manifest.has_deletions,
            None => has_its_keys || is_same_store,
        };
        if succeeds {
            Ok(())
        } else {
            Err(BackupError::Forked {
                path: older.files.dir_path().to_owned(),
            })
        }
    }

    /// Whether this backup has every batch of `older`; `None` if either history cannot be read.
    pub(super) fn contains(self, older: Self) -> Result<Option<bool>, StoreError> {
        let Some(before) = older.history()? else {
            return Ok(None);
        };
        Ok(self
            .history()?
            .map(|history| history.contains_history(&before)))
    }

    /// Whether merging `older` into this backup would change nothing. Reads both backups.
    fn has_content_of(self, older: Self) -> Result<bool, StoreError> {
        let reader = |backup: Self| reader_of(backup.files, backup.index, DiskOptions::default());
        let compare = || {
            let newer = reader(self)?;
            let older = reader(older)?;
            contains(newer.snapshot()?, older.snapshot()?)
        };
        match compare() {
            // The newer backup was just checked, so `older` is damaged and must stay replaceable.
            Err(error) if is_damage(&error) => Ok(self.keys() >= older.keys()),
            contains => contains,
        }
    }

    fn is_of_cluster(self) -> bool {
        self.index.identity.counter != LOCAL_COUNTER
    }

    fn keys(self) -> u64 {
        self.index.label().keys
    }

    fn is_of_same_store(self, other: Self) -> bool {
        let path = self.files.dir_path();
        self.index.check_same_store(other.index, path).is_ok()
    }

    /// The applied batches. `None` if the backup has the legacy format or is damaged, so that the
    /// next backup can replace it.
    fn history(self) -> Result<Option<Position>, StoreError> {
        let manifest = &self.index.manifest;
        if manifest.is_former {
            return Ok(None);
        }
        for file in self.index.files() {
            if !matches!(file, BackupFile::Run(_)) && !self.files.has(&file.name())? {
                return Ok(None);
            }
        }
        let read = || {
            let number = manifest.checkpoint;
            let commit = manifest.commit;
            let mut position = match number {
                0 => Position::default(),
                _ => checkpoint::read(&**self.files, number, commit)?.position,
            };
            cold_epochs::read(&**self.files, manifest.epochs, &mut position)?;
            if let Some(journal) = WithJournal::of(self.files, self.index) {
                let read = journal.each_commit(|commit| {
                    for &(id, checksum) in &commit.records {
                        position.record(id, checksum);
                    }
                });
                // The commits before damage are still a history that must not be lost.
                read.or_else(|error| is_damage(&error).ok_or(error))?;
            }
            Ok(position)
        };
        match read() {
            Err(error) if is_damage(&error) => Ok(None),
            read => read.map(Some),
        }
    }
}

/// Whether `newer` contains or hides each key of `older`, and no reading of `older` would supersede
/// a reading of `newer`.
fn contains(newer: Snapshot, older: Snapshot) -> Result<bool, StoreError> {
    let erased = Arc::clone(newer.committed.erased());
    let horizon = newer.committed.horizon();
    let mut held = keys(newer.items).peekable();
    for key in keys(older.items) {
        let key = key?;
        while take_if(&mut held, |held_key| *held_key < key)?.is_some() {}
        let is_obsolete = erased.hides(&key.0) || key.0.horizon().is_some_and(|its| its <= horizon);
        if take_if(&mut held, |held_key| *held_key == key)?.is_none() && !is_obsolete {
            return Ok(false);
        }
    }
    let mut held = readings(newer.readings).peekable();
    let mut record = ReadingRecord::default();
    let mut last_id = None;
    for reading in readings(older.readings) {
        let (id, version, text) = reading?;
        if last_id.replace(id.clone()).as_ref() != Some(&id) {
            record = ReadingRecord::default();
            while take_if(&mut held, |(other, ..)| *other < id)?.is_some() {}
            while let Some((_, version, text)) = take_if(&mut held, |(other, ..)| *other == id)? {
                record.add(&version, &text);
            }
        }
        if record.yields_to(&version, &text, horizon) && !erased.hides(&id.0) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// An id, one of its versions, and its text.
type Reading = ((TenantName, ItemHash), Version, String);

fn readings(all: AllReadings) -> impl Iterator<Item = Result<Reading, StoreError>> {
    all.flat_map(|read| match read {
        Ok(some) => Vec::from_iter(some.iter().map(|(tenant, row)| {
            Ok(((tenant.into(), row.hash), row.version(), row.id.to_owned()))
        })),
        Err(error) => vec![Err(error)],
    })
}

type Key = (GroupName, ItemHash);

fn keys(groups: AllItems) -> impl Iterator<Item = Result<Key, StoreError>> {
    groups.flat_map(|group| match group {
        Ok(group) => Vec::from_iter(
            group
                .hashes
                .iter()
                .map(|hash| Ok((group.tenant.clone(), *hash))),
        ),
        Err(error) => vec![Err(error)],
    })
}

/// Takes the next key if it is wanted.
fn take_if<K>(
    keys: &mut Peekable<impl Iterator<Item = Result<K, StoreError>>>,
    is_wanted: impl FnOnce(&K) -> bool,
) -> Result<Option<K>, StoreError> {
    keys.next_if(|next| next.as_ref().map_or(true, is_wanted))
        .transpose()
}
