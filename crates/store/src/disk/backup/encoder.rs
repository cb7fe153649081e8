//! Encodes a backup: of a store that is in use, or of a backup directory.
//!
//! Invariant: all files are open before the first byte is sent, so none of them can disappear.
//! Nothing follows an error.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::index::BackupIndex;
use super::{BackupFile, END, EntryHead, INDEX, MAGIC, VERSION};
use crate::StoreError;
use crate::data_dir::Identity;
use crate::disk::engine::reader::DiskReader;
use crate::disk::engine::shared::SharedEngine;
use crate::disk::engine::unflushed::Unflushed;
use crate::disk::files::manifest::{Manifest, RunEntry};
use crate::disk::run::Run;
use crate::disk::run::filters::Filters;
use crate::fs::memory_file::MemoryFile;
use crate::fs::vfs::{DiskFile, Files};

/// Bytes that are read and sent at once: a multiple of the blocks of runs.
const CHUNK_BYTES: u64 = 256 * 1024;

/// Memory for the filter of a run that only a backup has: enough for the two largest memtables.
const FILTER_BYTES_MAX: u64 = 32 << 20;

/// The content of an entry.
pub(super) enum Content {
    Bytes(Vec<u8>),
    /// The run is not removed while it is read.
    Run(Arc<Run>),
    File(DiskFile),
    End,
}

impl Content {
    pub(super) fn read_at(&self, bytes: &mut [u8], offset: u64) -> Result<(), StoreError> {
        match self {
            Self::Bytes(all) => {
                let from = offset as usize;
                bytes.copy_from_slice(&all[from..from + bytes.len()]);
                Ok(())
            }
            Self::Run(run) => run.read_intact_at(bytes, offset),
            Self::File(file) => file.read_at(bytes, offset),
            Self::End => Ok(()),
        }
    }
}

/// A file of a backup, with its length.
pub(super) type Entry = (BackupFile, Content, u64);

/// Encodes one backup chunk by chunk, in the format that its module describes.
pub struct BackupEncoder {
    entries: VecDeque<(EntryHead, Content)>,
    /// The part of the first entry's content that was sent.
    sent: u64,
    crc: crc32fast::Hasher,
    has_begun: bool,
}

impl BackupEncoder {
    fn new(
        index: &BackupIndex,
        files: impl IntoIterator<Item = Result<Entry, StoreError>>,
    ) -> Result<Self, StoreError> {
        let index = index.encode()?;
        let head = |kind, number, content_bytes| EntryHead {
            kind,
            number,
            content_bytes,
        };
        let of_index = head(INDEX, 0, index.len() as u64);
        let mut entries = VecDeque::from([(of_index, Content::Bytes(index))]);
        for file in files {
            let (file, content, bytes) = file?;
            let (kind, number) = file.entry();
            entries.push_back((head(kind, number, bytes), content));
        }
        entries.push_back((head(END, entries.len() as u64, 0), Content::End));
        Ok(Self {
            entries,
            sent: 0,
            crc: crc32fast::Hasher::new(),
            has_begun: false,
        })
    }

    /// A whole backup from its directory, with these segments of the journal.
    pub(super) fn of_dir(
        files: &dyn Files,
        index: &BackupIndex,
        segments: Range<u64>,
    ) -> Result<Self, StoreError> {
        let all = index.files().chain(segments.map(BackupFile::Segment));
        Self::new(index, all.map(|file| open(files, file)))
    }

    fn chunk(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        let Some((head, content)) = self.entries.front() else {
            return Ok(None);
        };
        let mut out = Vec::new();
        if !std::mem::replace(&mut self.has_begun, true) {
            out.extend_from_slice(&MAGIC);
            out.extend_from_slice(&VERSION.to_le_bytes());
        }
        if self.sent == 0 {
            self.crc = crc32fast::Hasher::new();
            self.crc.update(&head.encode());
            out.extend_from_slice(&head.encode());
        }
        let bytes = CHUNK_BYTES.min(head.content_bytes - self.sent);
        let from = out.len();
        out.resize(from + bytes as usize, 0);
        content.read_at(&mut out[from..], self.sent)?;
        self.crc.update(&out[from..]);
        self.sent += bytes;
        if self.sent == head.content_bytes {
            out.extend_from_slice(&self.crc.clone().finalize().to_le_bytes());
            self.entries.pop_front();
            self.sent = 0;
        }
        Ok(Some(out))
    }
}

impl Iterator for BackupEncoder {
    type Item = Result<Vec<u8>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let chunk = self.chunk().transpose();
        if let Some(Err(_)) = chunk {
            self.entries.clear();
        }
        chunk
    }
}

impl DiskReader {
    /// Backs up the last checkpoint, after waiting for any checkpoint in progress. If the last
    /// requested checkpoint ran out of space, backs up the last commit instead. Leaves out the runs
    /// with these [fingerprints](super::BackupDir::has). `taken_at_ms` is when the backup began.
    ///
    /// # Errors
    /// When a file cannot be read, when there is no space even for a manifest, or when the store is
    /// poisoned.
    pub fn backup(&self, has: &[String], taken_at_ms: u64) -> Result<BackupEncoder, StoreError> {
        let shared = &*self.shared;
        let numbers = if has_checkpoint(shared)? {
            None
        } else {
            Some(take_numbers(shared)?)
        };
        let files = &*shared.files;
        let identity = Identity::read_from(files)?;
        // The files of the manifest exist as long as it is locked, and remain readable once they
        // are open.
        let manifest = shared.manifest.lock();
        let version = shared.version();
        let runs = version.runs.iter();
        let runs = runs.filter(|run| !has.contains(&run.fingerprint()));
        let mut entries = Vec::from_iter(runs.map(|run| {
            let content = Content::Run(Arc::clone(run));
            (BackupFile::Run(run.number), content, run.disk_bytes())
        }));
        let mut index = BackupIndex {
            taken_at_ms,
            identity,
            manifest: manifest.clone(),
            following: None,
        };
        for file in index.files() {
            match file {
                BackupFile::Run(_) => {}
                BackupFile::Checkpoint(_) | BackupFile::Epochs(_) if numbers.is_some() => {}
                _ => entries.push(open(files, file)?),
            }
        }
        let unflushed = numbers.map(|numbers| (Unflushed::of(shared), numbers));
        drop(manifest);
        if let Some((unflushed, (of_run, of_checkpoint))) = unflushed {
            entries.extend(flush_in_memory(
                &unflushed,
                of_run,
                of_checkpoint,
                &mut index.manifest,
            )?);
        }
        BackupEncoder::new(&index, entries.into_iter().map(Ok))
    }
}

/// Whether the files have the last commit for which a checkpoint was requested.
fn has_checkpoint(shared: &SharedEngine) -> Result<bool, StoreError> {
    match wait_for_checkpoint(shared) {
        Err(error) if error.is_full() => return Ok(false),
        waited => waited?,
    }
    let manifest = shared.manifest.lock();
    // After an upgrade, a run may have the rows of commits that only the journal has.
    let wanted = shared.backup_commit.load(Ordering::Acquire);
    Ok(manifest.commit >= wanted.max(manifest.last_derived()))
}

/// Allocates file numbers for a backup-only run and checkpoint, and persists that in the manifest.
/// If the store reused them after a restart, its next backup would look like a fork.
fn take_numbers(shared: &SharedEngine) -> Result<(u64, u64), StoreError> {
    let numbers = (shared.take_number()?, shared.take_number()?);
    let recorded = shared.or_in_last_reserve(|| shared.change_manifest(|_| {}).map(drop));
    match recorded {
        Err(error) if !error.is_full() => {
            shared.fail(error.clone());
            Err(error)
        }
        recorded => recorded.map(|()| numbers),
    }
}

/// Makes the files that a flush would write, and adds them to `manifest`.
fn flush_in_memory(
    unflushed: &Unflushed,
    of_run: u64,
    of_checkpoint: u64,
    manifest: &mut Manifest,
) -> Result<Vec<Entry>, StoreError> {
    let memory = MemoryFile::default();
    let written = |file| {
        let content = memory.take();
        let bytes = content.len() as u64;
        (file, Content::Bytes(content), bytes)
    };
    // Using the store's filter budget would shrink its other filters permanently.
    let filters = Filters::new(FILTER_BYTES_MAX);
    let run = unflushed.write_run(Arc::new(memory.clone()), of_run, &filters)?;
    manifest.runs.extend(run.as_ref().map(RunEntry::from));
    let mut entries = Vec::from_iter(run.map(|_| written(BackupFile::Run(of_run))));
    unflushed.image.write(&memory, of_checkpoint)?;
    entries.push(written(BackupFile::Checkpoint(of_checkpoint)));
    manifest.commit = unflushed.image.commit;
    let horizon = unflushed.image.committed.horizon();
    manifest.set_checkpoint(of_checkpoint, horizon);
    Ok(entries)
}

/// Opens a file of a backup, and returns it with its length.
pub(super) fn open(files: &dyn Files, file: BackupFile) -> Result<Entry, StoreError> {
    let open = files.open_file(&file.name())?;
    let bytes = open.len()?;
    Ok((file, Content::File(open), bytes))
}

/// Waits until the flush that runs now has ended.
fn wait_for_checkpoint(shared: &SharedEngine) -> Result<(), StoreError> {
    let mut state = shared.state();
    let awaited = state.flush.as_ref().map(|flush| flush.image.commit);
    while let Some(flush) = &state.flush
        && Some(flush.image.commit) <= awaited
    {
        // The writer receives the cause.
        if shared.is_poisoned() || shared.is_stopping() {
            return Err(StoreError::Poisoned);
        }
        if state.flush_waits {
            shared.check_space()?;
        }
        shared.wait(&mut state);
    }
    Ok(())
}
