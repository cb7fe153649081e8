//! Tells a follower what is new in a store.
//!
//! Invariant: only synced commits are sent, and only of the lineage that the answer names. No file
//! stays open after the answer.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::super::encoder::{Content, Entry, open};
use super::super::index::{BackupIndex, Following};
use super::super::{BackupError, BackupFile};
use super::message::{Changes, FilePart, JournalEnd, Records, Step, Wanted, fingerprint};
use crate::StoreError;
use crate::data_dir::Identity;
use crate::disk::DiskReader;
use crate::disk::files::journal::SegmentReader;
use crate::disk::run::block::BLOCK_BYTES;
use crate::fs::vfs::Files;

/// An answer ends after this many bytes of records, and has at most as many of other files.
const BYTES_MAX: usize = if cfg!(test) { 16 << 10 } else { 8 << 20 };

impl DiskReader {
    /// Answers the [request](super::FollowedDir::request) of a follower at the Unix time `now_ms`.
    ///
    /// # Errors
    /// The request is malformed, the store may lack items, or a file can't be read.
    pub fn changes(&self, request: &[u8], now_ms: u64) -> Result<Vec<u8>, BackupError> {
        let wanted = Wanted::decode(request);
        let wanted = wanted.ok_or(BackupError::Malformed("a request of another release"))?;
        let shared = &*self.shared;
        let files = &*shared.files;
        shared.check_dir()?;
        if shared.is_poisoned() {
            return Err(StoreError::Poisoned.into());
        } else if !shared.committed.read().complete() {
            return Err(BackupError::Incomplete);
        }
        let identity = Identity::read_from(files)?;
        // While the manifest is locked, its files and segments exist, and no lineage begins.
        let manifest = shared.manifest.lock();
        let journal = LiveJournal {
            files,
            lineage: shared.lineage.load(Ordering::Relaxed),
            first_segment: manifest.first_segment,
            last_commit: shared.commit.load(Ordering::Acquire),
        };
        let index = BackupIndex {
            taken_at_ms: now_ms,
            identity,
            manifest: manifest.clone(),
            following: Some(Following {
                lineage: journal.lineage,
                purge_mark: shared.life.wrapping_add(shared.state().purge.steps()),
                generation: 0,
            }),
        };
        let version = shared.version();
        let run = |file| (version.runs.iter()).find(|run| BackupFile::Run(run.number) == file);
        let fingerprints = (index.files().filter_map(run)).map(|run| fingerprint(run));
        let entry = |file| match run(file) {
            Some(run) => Ok((file, Content::Run(Arc::clone(run)), run.disk_bytes())),
            None => open(files, file),
        };
        let missing = index.files().filter(|file| !wanted.has.contains(file));
        let missing = missing.map(entry).collect::<Result<_, _>>()?;
        let records = match wanted.file_bytes_max {
            0 => Vec::new(),
            _ => journal.records_after(wanted.journal)?,
        };
        drop(manifest);
        let changes = Changes {
            last_commit: journal.last_commit,
            fingerprints: fingerprints.collect(),
            records,
            parts: parts_of(missing, &wanted)?,
            index,
        };
        Ok(changes.encode()?)
    }
}

/// The next bytes of the `missing` files. Small files come last, because they are replaced soonest.
fn parts_of(mut missing: Vec<Entry>, wanted: &Wanted) -> Result<Vec<FilePart>, StoreError> {
    let offset_of = |file| (wanted.partial.filter(|it| it.0 == file)).map_or(0, |it| it.1);
    missing.sort_by_key(|(file, _, bytes)| Reverse((offset_of(*file), *bytes)));
    let mut room = BYTES_MAX.min(wanted.file_bytes_max as usize);
    let mut parts = Vec::new();
    for (file, content, file_bytes) in missing {
        let offset = offset_of(file);
        let left = file_bytes.saturating_sub(offset);
        let is_last = left <= room as u64;
        let whole_blocks = room / BLOCK_BYTES * BLOCK_BYTES;
        let mut bytes = vec![0; if is_last { left as usize } else { whole_blocks }];
        content.read_at(&mut bytes, offset)?;
        room -= bytes.len();
        if is_last || !bytes.is_empty() {
            parts.push(FilePart {
                file,
                offset,
                is_last,
                bytes,
            });
        }
        if !is_last {
            break;
        }
    }
    Ok(parts)
}

/// The journal of a store whose manifest is locked.
struct LiveJournal<'f> {
    files: &'f dyn Files,
    lineage: u64,
    first_segment: u64,
    last_commit: u64,
}

impl LiveJournal<'_> {
    fn records_after(&self, end: Option<JournalEnd>) -> Result<Vec<Records>, StoreError> {
        let mut end = end.filter(|end| end.lineage == self.lineage);
        let mut all = Vec::new();
        let mut room = BYTES_MAX;
        while room > 0 && !end.is_some_and(|it| it.reaches(self.first_segment, self.last_commit)) {
            let records = self.next_records(end, room)?;
            room = room.saturating_sub(records.bytes.len());
            end = Some(records.end);
            all.push(records);
        }
        Ok(all)
    }

    fn next_records(&self, end: Option<JournalEnd>, room: usize) -> Result<Records, StoreError> {
        if let Some(end) = end {
            if let Some(mut reader) = self.open(end.segment)? {
                reader.resume(end.bytes, end.next_commit);
                let records = self.copy(Step::Append, (end.segment, reader), room)?;
                if !records.bytes.is_empty() {
                    return Ok(records);
                }
            }
            let next = end.segment.saturating_add(1);
            match self.open(next)? {
                Some(reader) if reader.next_commit() == end.next_commit => {
                    return self.copy(Step::Next, (next, reader), room);
                }
                Some(reader) if end.segment >= self.first_segment => {
                    return Err(reader.bad_end("commits before this segment cannot be read"));
                }
                _ => {}
            }
        }
        let reader = SegmentReader::open(self.files, self.first_segment)?;
        self.copy(Step::Restart, (self.first_segment, reader), room)
    }

    /// `None` if the segment was flushed, and its file is gone or used again.
    fn open(&self, segment: u64) -> Result<Option<SegmentReader>, StoreError> {
        match SegmentReader::open(self.files, segment) {
            Err(_) if segment < self.first_segment => {
                Ok(SegmentReader::open_spare(self.files, segment))
            }
            opened => opened.map(Some),
        }
    }

    fn copy(
        &self,
        step: Step,
        (segment, mut reader): (u64, SegmentReader),
        room: usize,
    ) -> Result<Records, StoreError> {
        let mut bytes = match step {
            Step::Append => Vec::new(),
            Step::Next | Step::Restart => reader.head_of_copy(),
        };
        while bytes.len() < room
            && reader.next_commit() <= self.last_commit
            && reader.copy_next(&mut bytes)?
        {}
        let end = JournalEnd {
            lineage: self.lineage,
            segment,
            bytes: reader.position,
            next_commit: reader.next_commit(),
        };
        Ok(Records { step, end, bytes })
    }
}

impl JournalEnd {
    /// Whether the copied journal continues a manifest, and has the last commit.
    pub(super) fn reaches(&self, first_segment: u64, last_commit: u64) -> bool {
        self.segment >= first_segment && self.next_commit > last_commit
    }
}
