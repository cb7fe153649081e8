//! A follower's copies of the segments of a journal, and the view in which they are a journal.
//!
//! Invariant: the bytes that a copy's head counts are synced, and never change. So a copy can be
//! read at any instant, and an invalid record among those bytes is damage.
//!
//! Layout of the file `journal-SEGMENT-LINEAGE`, little-endian: magic `HCJC`, version (u32, 1), a
//! [`CopyHead`], CRC-32 (u32) of these, and zeros up to byte 64. The segment follows, with its
//! header and its records. A file counts as absent until its head is written.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::archive::{Member, read_only};
use super::index::BackupIndex;
use crate::StoreError;
use crate::disk::files::journal::{self, SegmentReader};
use crate::disk::files::record::Commit;
use crate::fs::vfs::{DiskFile, FileId, Files, RawFile};
use crate::util::bytes::{FileSignature, append_checksum, layout};

const FORMAT: FileSignature = FileSignature {
    magic: b"HCJC",
    version: 1,
    what: "a copy of a journal segment",
};
/// Where the segment begins in its copy.
pub(super) const SEGMENT_AT: u64 = 64;
const HEAD_BYTES: usize = 8 + CopyHead::BYTES + 4;

layout! {
    /// How much of its segment a copy has.
    pub(super) struct CopyHead {
        bytes: u64,
        /// The number of the commit after these bytes.
        next_commit: u64,
        /// Everything that was acknowledged before this Unix time, in milliseconds, is copied.
        as_of_ms: u64,
        /// 1 if the copy of the next segment continues this one.
        is_continued: u8,
    }
}

impl CopyHead {
    /// Replaces the head of a copy, without a sync. A write within one sector is never torn.
    pub(super) fn write(&self, file: &DiskFile) -> Result<(), StoreError> {
        let mut bytes = [FORMAT.start().as_slice(), &self.encode()].concat();
        append_checksum(&mut bytes);
        file.write_at(&bytes, 0)
    }

    fn read(file: &DiskFile) -> Result<Option<Self>, StoreError> {
        let mut bytes = [0; HEAD_BYTES];
        if file.len()? >= SEGMENT_AT {
            file.read_at(&mut bytes, 0)?;
        }
        if bytes == [0; HEAD_BYTES] {
            return Ok(None);
        }
        file.check_start(&FORMAT, &bytes)?;
        let head = FORMAT
            .fields(&bytes)
            .and_then(|mut it| Self::decode(&mut it));
        let head = head.ok_or_else(|| file.damaged(0, "the header is corrupt"))?;
        match file.len()? {
            len if len - SEGMENT_AT < head.bytes => Err(file.damaged(len, "the file is truncated")),
            _ => Ok(Some(head)),
        }
    }
}

pub(super) fn name(lineage: u64, segment: u64) -> String {
    format!("{}-{lineage:016x}", journal::name(segment))
}

/// The lineage and the segment of the copy with this name.
pub(super) fn of_name(text: &str) -> Option<(u64, u64)> {
    let (segment, lineage) = text.strip_prefix("journal-")?.split_once('-')?;
    let [lineage, segment] = [lineage, segment].map(|it| u64::from_str_radix(it, 16).ok());
    (lineage.zip(segment)).filter(|(lineage, segment)| name(*lineage, *segment) == text)
}

/// The files of a backup directory, with the journal that continues one index as it is now.
pub(super) struct WithJournal {
    files: Arc<dyn Files>,
    lineage: u64,
    first_segment: u64,
    heads: Vec<CopyHead>,
    /// Why the journal ends before its last copy.
    pub(super) damage: Option<StoreError>,
}

impl WithJournal {
    /// `None` for a backup that no follower wrote.
    pub(super) fn of(files: &Arc<dyn Files>, index: &BackupIndex) -> Option<Arc<Self>> {
        let mut view = Self {
            files: Arc::clone(files),
            lineage: index.following?.lineage,
            first_segment: index.manifest.first_segment,
            heads: Vec::new(),
            damage: None,
        };
        view.damage = view.read_heads().err();
        Some(Arc::new(view))
    }

    fn read_heads(&mut self) -> Result<(), StoreError> {
        while self.heads.last().is_none_or(|last| last.is_continued == 1) {
            let name = name(self.lineage, self.segments().end);
            let is_first = self.heads.is_empty();
            // A copy of the directory lacks the files that were made after it was listed.
            if !is_first && !self.files.has(&name)? {
                break;
            }
            let file = self.files.open_file(&name)?;
            match CopyHead::read(&file)? {
                Some(head) => self.heads.push(head),
                None if is_first => return Err(file.damaged(0, "the header is missing")),
                None => break,
            }
        }
        Ok(())
    }

    pub(super) fn segments(&self) -> Range<u64> {
        self.first_segment..self.first_segment + self.heads.len() as u64
    }

    /// The head of the last segment.
    pub(super) fn last(&self) -> Option<CopyHead> {
        self.heads.last().copied()
    }

    /// Passes on every commit. Unlike a recovery, it takes no corrupt last record for a torn one.
    pub(super) fn each_commit(
        self: &Arc<Self>,
        mut take: impl FnMut(&Commit),
    ) -> Result<(), StoreError> {
        for (segment, head) in self.segments().zip(&self.heads) {
            let mut reader = SegmentReader::open(&**self, segment)?;
            while let Some(commit) = reader.next()? {
                take(&commit);
            }
            if reader.next_commit() != head.next_commit {
                return Err(reader.bad_end("the record of a commit is corrupt"));
            }
        }
        self.damage.clone().map_or(Ok(()), Err)
    }
}

impl Files for WithJournal {
    fn dir_path(&self) -> &Path {
        self.files.dir_path()
    }

    fn open(&self, wanted: &str) -> io::Result<Box<dyn RawFile>> {
        let mut segments = self.segments().zip(&self.heads);
        match segments.find(|(segment, _)| journal::name(*segment) == wanted) {
            Some((segment, head)) => Ok(Box::new(Member {
                whole: self.files.open(&name(self.lineage, segment))?.into(),
                range: SEGMENT_AT..SEGMENT_AT + head.bytes,
            })),
            None => self.files.open(wanted),
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = self.files.list()?;
        names.extend(self.segments().map(journal::name));
        Ok(names)
    }

    fn create(&self, _: &str) -> io::Result<Box<dyn RawFile>> {
        read_only()
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        read_only()
    }

    fn id_of(&self, name: &str) -> io::Result<FileId> {
        self.files.id_of(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        read_only()
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
}
