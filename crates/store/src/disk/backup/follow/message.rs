//! What a follower and a store send each other.
//!
//! Invariant: no input causes a panic. Neither message is stored, so only one version is read.
//!
//! Both have a magic and a version, their fields in little-endian order, and a CRC-32. A list
//! begins with its length (u32), and so do bytes.

use super::super::BackupFile;
use super::super::index::BackupIndex;
use crate::StoreError;
use crate::util::bytes::{ByteCursor, FileSignature, append_checksum, layout};

const WANTED: FileSignature = FileSignature {
    magic: b"HCFW",
    version: 1,
    what: "a follower's request",
};
const CHANGES: FileSignature = FileSignature {
    magic: b"HCFC",
    version: 1,
    what: "a store's changes",
};

layout! {
    /// The end of the copied journal.
    pub(super) struct JournalEnd {
        lineage: u64,
        segment: u64,
        bytes: u64,
        next_commit: u64,
    }
}

/// A follower's request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    /// The most bytes of runs and checkpoints. With 0, not even records are sent.
    pub(super) file_bytes_max: u32,
    pub(super) journal: Option<JournalEnd>,
    pub(super) has: Vec<BackupFile>,
    /// A file of which the follower has this many bytes.
    pub(super) partial: Option<(BackupFile, u64)>,
}

/// How some records relate to the end of the copied journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// They follow in the same segment.
    Append,
    /// They follow in the next segment, and begin with its header.
    Next,
    /// The commits between are gone. They begin with the header of the manifest's first segment.
    Restart,
}

/// Records of one segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Records {
    pub(super) step: Step,
    /// The end of the journal after them.
    pub(super) end: JournalEnd,
    pub(super) bytes: Vec<u8>,
}

/// Bytes of a run or a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FilePart {
    pub(super) file: BackupFile,
    pub(super) offset: u64,
    pub(super) is_last: bool,
    pub(super) bytes: Vec<u8>,
}

/// A store's answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Changes {
    /// Its generation is left to the follower.
    pub(super) index: BackupIndex,
    pub(super) last_commit: u64,
    /// The [`fingerprint`] of each run of the index.
    pub(super) fingerprints: Vec<u32>,
    pub(super) records: Vec<Records>,
    pub(super) parts: Vec<FilePart>,
}

/// Tells apart two runs with one number, which a store writes only after it went back in time.
pub(super) fn fingerprint(run: &crate::disk::run::Run) -> u32 {
    crc32fast::hash(run.fingerprint().as_bytes())
}

fn put_list<T>(out: &mut Vec<u8>, list: &[T], mut put: impl FnMut(&mut Vec<u8>, &T)) {
    out.extend((list.len() as u32).to_le_bytes());
    list.iter().for_each(|it| put(out, it));
}

fn take_list<'b, T>(
    cursor: &mut ByteCursor<'b>,
    mut take: impl FnMut(&mut ByteCursor<'b>) -> Option<T>,
) -> Option<Vec<T>> {
    (0..cursor.count(1)?).map(|_| take(cursor)).collect()
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

fn take_bytes<'b>(cursor: &mut ByteCursor<'b>) -> Option<&'b [u8]> {
    cursor.count(1).and_then(|bytes| cursor.take(bytes))
}

fn put_file(out: &mut Vec<u8>, file: BackupFile) {
    let (kind, number) = file.entry();
    out.push(kind);
    out.extend(number.to_le_bytes());
}

fn take_file(cursor: &mut ByteCursor<'_>) -> Option<BackupFile> {
    BackupFile::of_entry(cursor.u8()?, cursor.u64()?)
}

impl Wanted {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = WANTED.start();
        out.extend(self.file_bytes_max.to_le_bytes());
        put_list(&mut out, self.journal.as_slice(), |out, end| {
            out.extend(end.encode())
        });
        put_list(&mut out, &self.has, |out, file| put_file(out, *file));
        put_list(&mut out, self.partial.as_slice(), |out, (file, bytes)| {
            put_file(out, *file);
            out.extend(bytes.to_le_bytes());
        });
        append_checksum(&mut out);
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let cursor = &mut WANTED.fields(bytes)?;
        Some(Self {
            file_bytes_max: cursor.u32()?,
            journal: take_list(cursor, JournalEnd::decode)?.pop(),
            has: take_list(cursor, take_file)?,
            partial: take_list(cursor, |it| Some((take_file(it)?, it.u64()?)))?.pop(),
        })
    }
}

impl Changes {
    pub(super) fn encode(&self) -> Result<Vec<u8>, StoreError> {
        let mut out = CHANGES.start();
        put_bytes(&mut out, &self.index.encode()?);
        out.extend(self.last_commit.to_le_bytes());
        put_list(&mut out, &self.fingerprints, |out, it| {
            out.extend(it.to_le_bytes())
        });
        put_list(&mut out, &self.records, |out, records| {
            out.push(records.step as u8);
            out.extend(records.end.encode());
            put_bytes(out, &records.bytes);
        });
        put_list(&mut out, &self.parts, |out, part| {
            put_file(out, part.file);
            out.extend(part.offset.to_le_bytes());
            out.push(part.is_last.into());
            put_bytes(out, &part.bytes);
        });
        append_checksum(&mut out);
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let cursor = &mut CHANGES.fields(bytes)?;
        let records = |it: &mut ByteCursor<'_>| {
            Some(Records {
                step: *[Step::Append, Step::Next, Step::Restart].get(usize::from(it.u8()?))?,
                end: JournalEnd::decode(it)?,
                bytes: take_bytes(it)?.to_vec(),
            })
        };
        let part = |it: &mut ByteCursor<'_>| {
            Some(FilePart {
                file: take_file(it)?,
                offset: it.u64()?,
                is_last: it.bool()?,
                bytes: take_bytes(it)?.to_vec(),
            })
        };
        Some(Self {
            index: BackupIndex::decode(take_bytes(cursor)?).filter(|it| it.following.is_some())?,
            last_commit: cursor.u64()?,
            fingerprints: take_list(cursor, ByteCursor::u32)?,
            records: take_list(cursor, records)?,
            parts: take_list(cursor, part)?,
        })
    }
}
