//! The journal: the commits since the last checkpoint, in numbered segments, one segment per
//! memtable.
//!
//! Invariant: the records of a segment are the commits from its base on, without a gap. The bytes
//! after the last record are zeros, records of older segments with their own salts, or remains of
//! records without their headers: of a record that was in flight when the process or the machine
//! died, and of records for which there was no space.
//!
//! Layout of a segment, little-endian: header, [`HEAD_BYTES`]: magic `HCJS`, version (u32), segment
//! (u64), base (u64, the number of its first commit), salt (u64, random), bytes after the header
//! when the segment was made (u64; the file never has fewer), CRC-32 of these (u32), zeros; then
//! records (see [`super::record`]). A segment gets its name after its header is on disk.
//!
//! Overwriting and syncing is almost twice as fast as appending. Therefore a segment grows by zeros
//! that are written ahead of the records, and a flushed segment becomes the space of the next one:
//! its old records do not have the new salt.

use super::record::{self, ALIGN_BYTES, Commit, RecordHead};
use crate::fs::vfs::{DiskFile, FileId, Files, TEMPORARY};
use crate::state::earliest::Earliest;
use crate::util::bytes::{FileSignature, append_checksum, layout};
use crate::util::hash::random;
use crate::{Key, StoreError, WriteBatch};

/// Version 3: readings are packed.
pub(crate) const FORMAT: FileSignature = FileSignature {
    magic: b"HCJS",
    version: 3,
    what: "a journal segment",
};
/// Version 2: the numbers of tenants are those of the segment. Readings are named.
const WITH_NAMES: FileSignature = FileSignature {
    version: 2,
    ..FORMAT
};

pub(crate) const HEAD_BYTES: usize = 64;
/// Bytes of the header before its checksum.
pub(crate) const HEAD_FIELDS_BYTES: usize = FORMAT.magic.len() + 4 + SegmentHead::BYTES;
/// Size in bytes of one write of zeros, and of one read in the search after the last record.
const CHUNK_BYTES: usize = 256 * 1024;

/// Returns the file name of a segment.
pub(crate) fn name(segment: u64) -> String {
    format!("journal-{segment:016x}")
}

/// Returns the file name of the spare segment: a flushed segment that becomes the space of the next
/// one. Its content is not needed.
pub(crate) fn spare_name() -> String {
    format!("journal-spare{TEMPORARY}")
}

layout! {
    /// The fields of a segment's header after its start.
    struct SegmentHead {
        segment: u64,
        /// The number of the first commit.
        base: u64,
        salt: u64,
        /// Bytes after the header when the segment was made.
        behind_bytes: u64,
    }
}

impl SegmentHead {
    fn seal(&self, version: u32) -> Vec<u8> {
        let format = FileSignature { version, ..FORMAT };
        let mut head = [format.start().as_slice(), &self.encode()].concat();
        append_checksum(&mut head);
        head.resize(HEAD_BYTES, 0);
        head
    }
}

/// The segment that commits are appended to.
pub(crate) struct Journal {
    /// `false` for a segment of version 2.
    pub(crate) takes_readings: bool,
    file: DiskFile,
    /// The file's name, and its identity at the time it was opened.
    name: String,
    id: FileId,
    pub(crate) segment: u64,
    /// The number that the next appended commit must have.
    next_commit: u64,
    salt: u64,
    position: u64,
    /// The length of the file. All bytes before it were written at least once.
    written: u64,
    /// The number of zero bytes written after a record that extends the file.
    pub(crate) ahead_bytes: u64,
    record: Vec<u8>,
}

impl Journal {
    /// Makes a new segment with `base` as its first commit. Reuses the spare segment of
    /// `spare_bytes`, if there is one.
    pub(crate) fn create(
        files: &dyn Files,
        segment: u64,
        base: u64,
        ahead_bytes: u64,
        spare_bytes: Option<u64>,
    ) -> Result<Self, StoreError> {
        let temporary = match spare_bytes {
            Some(_) => spare_name(),
            None => format!("{}{TEMPORARY}", name(segment)),
        };
        let made = Self::make(files, segment, base, ahead_bytes, &temporary, spare_bytes);
        made.inspect_err(|error| {
            if error.is_full() && spare_bytes.is_none() {
                // If the removal fails, the next attempt overwrites the file, or the next opening
                // removes it.
                let _ = files.remove(&temporary);
            }
        })
    }

    fn make(
        files: &dyn Files,
        segment: u64,
        base: u64,
        ahead_bytes: u64,
        temporary: &str,
        spare_bytes: Option<u64>,
    ) -> Result<Self, StoreError> {
        let name = name(segment);
        let (file, written) = match spare_bytes {
            Some(bytes) => {
                let file = files.open_file(temporary)?;
                // After a sync that failed in an earlier process, the end of the file may not be on
                // disk, though it can be read. The header will say that it is.
                file.write_at(&[0], bytes - 1)?;
                (file, bytes)
            }
            None => {
                let file = files.create_file(temporary)?;
                let end = HEAD_BYTES as u64 + ahead_bytes;
                file.write_zeros(HEAD_BYTES as u64, end)?;
                (file, end)
            }
        };
        let head = SegmentHead {
            segment,
            base,
            salt: random(),
            behind_bytes: written - HEAD_BYTES as u64,
        };
        file.write_at(&head.seal(FORMAT.version), 0)?;
        file.sync()?;
        files.settle_name(temporary, &name)?;
        let file = file.renamed(files.path(&name));
        Ok(Self {
            takes_readings: true,
            id: file.id()?,
            file,
            name,
            segment,
            next_commit: base,
            salt: head.salt,
            position: HEAD_BYTES as u64,
            written,
            ahead_bytes,
            record: Vec::new(),
        })
    }

    /// Makes one commit durable. If there is no space for it ([`StoreError::Full`]), the journal
    /// does not change.
    pub(crate) fn append(
        &mut self,
        commit: u64,
        staged: &WriteBatch,
        keys: &[Key],
        older: &[Earliest],
    ) -> Result<(), StoreError> {
        // Recovery refuses a segment with a gap or a repetition.
        assert_eq!(commit, self.next_commit, "commits must be consecutive");
        if !record::encode(&mut self.record, self.salt, commit, staged, keys, older) {
            return Err(StoreError::CommitTooLarge {
                bytes_max: record::PAYLOAD_BYTES_MAX as u64,
            });
        }
        let end = self.position + self.record.len() as u64;
        if end > self.written {
            self.file.write_zeros(end, end + self.ahead_bytes)?;
            self.written = end + self.ahead_bytes;
        }
        if let Err(error) = self.file.write_at(&self.record, self.position) {
            if error.is_full() {
                self.retract().map_err(StoreError::final_now)?;
            }
            return Err(error);
        }
        self.file.sync()?;
        self.position = end;
        self.next_commit = commit.wrapping_add(1);
        // Releases the memory of a huge commit.
        self.record.shrink_to(CHUNK_BYTES);
        Ok(())
    }

    /// Ensures that no opening takes the last record, which failed for lack of space, for a commit.
    /// It may be written completely except for the zeros at its end. Without its header it is not a
    /// record. A partial header never matches its checksum, so it can stay.
    #[cold]
    fn retract(&self) -> Result<(), StoreError> {
        let mut head = [0; record::HEAD_BYTES];
        if self.file.len()? < self.position + head.len() as u64 {
            return Ok(());
        }
        self.file.read_at(&mut head, self.position)?;
        if !self.record.starts_with(&head) {
            return Ok(());
        }
        self.file
            .write_at(&[0; record::HEAD_BYTES], self.position)?;
        // The sync must end before the commit is reported as failed.
        self.file.sync()
    }

    /// Replaces the segment by a copy that ends after its last record. If there is no space for the
    /// copy ([`StoreError::Full`]), the journal does not change.
    pub(crate) fn trim(&mut self, files: &dyn Files) -> Result<(), StoreError> {
        let temporary = format!("{}{TEMPORARY}", self.name);
        let copied = self.copy_records(files, &temporary);
        let copied = copied.and_then(|()| files.settle_name(&temporary, &self.name));
        if copied.as_ref().is_err_and(StoreError::is_full) {
            files.remove_if_there(&temporary)?;
        }
        copied?;
        self.file = files.open_file(&self.name)?;
        (self.id, self.written) = (self.file.id()?, self.position);
        Ok(())
    }

    fn copy_records(&self, files: &dyn Files, name: &str) -> Result<(), StoreError> {
        let head = SegmentHead {
            segment: self.segment,
            base: SegmentReader::open(files, self.segment)?.next_commit(),
            salt: self.salt,
            behind_bytes: self.position - HEAD_BYTES as u64,
        };
        let file = files.create_file(name)?;
        file.write_at(&head.seal(FORMAT.version), 0)?;
        let mut chunk = vec![0; CHUNK_BYTES];
        for at in (HEAD_BYTES as u64..self.position).step_by(CHUNK_BYTES) {
            chunk.truncate((self.position - at) as usize);
            self.file.read_at(&mut chunk, at)?;
            file.write_at(&chunk, at)?;
        }
        file.sync()
    }

    /// Checks that the segment's name still leads to this file. If not, the next start would not
    /// find its commits.
    pub(crate) fn check_name(&self, files: &dyn Files) -> Result<(), StoreError> {
        files.check_name(&self.name, &self.file, self.id)
    }

    /// Size of header and records so far, in bytes.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Size of the file in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.written
    }

    /// Whether the segment contains no commit.
    pub(crate) fn is_empty(&self) -> bool {
        self.position == HEAD_BYTES as u64
    }
}

/// Reads a segment at opening. It writes nothing before [`Self::into_journal`].
pub(crate) struct SegmentReader {
    version: u32,
    file: DiskFile,
    segment: u64,
    salt: u64,
    len: u64,
    /// The offset of the last commit's record, if there is one.
    last_at: Option<u64>,
    /// The offset of the next record.
    pub(crate) position: u64,
    next_commit: u64,
}

impl SegmentReader {
    /// Opens the segment and checks its header.
    pub(crate) fn open(files: &dyn Files, segment: u64) -> Result<Self, StoreError> {
        match Self::open_as(files, segment, &FORMAT) {
            Err(StoreError::Version { found, .. }) if found == WITH_NAMES.version => {
                Self::open_as(files, segment, &WITH_NAMES)
            }
            opened => opened,
        }
    }

    /// Opens a segment of this format.
    pub(crate) fn open_as(
        files: &dyn Files,
        segment: u64,
        format: &FileSignature,
    ) -> Result<Self, StoreError> {
        Self::of_file(files.open_file(&name(segment))?, segment, format)
    }

    /// Opens a flushed segment, if its file is still the spare one. The next segment may overwrite
    /// the records at any time, which their salt and checksums show.
    pub(crate) fn open_spare(files: &dyn Files, segment: u64) -> Option<Self> {
        Self::of_file(files.open_file(&spare_name()).ok()?, segment, &FORMAT).ok()
    }

    fn of_file(file: DiskFile, segment: u64, format: &FileSignature) -> Result<Self, StoreError> {
        let len = file.len()?;
        let mut head = [0; HEAD_BYTES];
        if len < HEAD_BYTES as u64 {
            return Err(file.damaged(len, "the file is shorter than its header"));
        }
        file.read_at(&mut head, 0)?;
        file.check_start(format, &head)?;
        let head = format
            .fields(&head[..HEAD_FIELDS_BYTES + 4])
            .and_then(|mut fields| SegmentHead::decode(&mut fields))
            .filter(|head| head.segment == segment)
            .ok_or_else(|| file.damaged(0, "the header is corrupt"))?;
        if len < (HEAD_BYTES as u64).saturating_add(head.behind_bytes) {
            return Err(file.damaged(len, "the file is shorter than when it was made"));
        }
        Ok(Self {
            version: format.version,
            file,
            segment,
            salt: head.salt,
            len,
            last_at: None,
            position: HEAD_BYTES as u64,
            next_commit: head.base,
        })
    }

    /// The number of the next commit.
    pub(crate) fn next_commit(&self) -> u64 {
        self.next_commit
    }

    /// Makes an error about the record that was read last.
    pub(crate) fn bad_record(&self, detail: &str) -> StoreError {
        self.file
            .damaged(self.last_at.unwrap_or(self.position), detail)
    }

    /// Makes an error about the bytes after the last record, or about the header if there is no
    /// record.
    pub(crate) fn bad_end(&self, detail: &str) -> StoreError {
        self.file.damaged(self.position, detail)
    }

    /// Reads the next commit. Returns `None` at the end of the valid records.
    pub(crate) fn next(&mut self) -> Result<Option<Commit>, StoreError> {
        let Some((head, payload)) = self.record_at(self.position)? else {
            return Ok(None);
        };
        if head.commit != self.next_commit {
            let detail = format!("commit {} is missing", self.next_commit);
            return Err(self.file.damaged(self.position, detail));
        }
        let commit = Commit::decode(&payload).ok_or_else(|| {
            self.file
                .damaged(self.position, "the record of a commit has an invalid field")
        })?;
        self.last_at = Some(self.position);
        self.position += head.record_bytes();
        self.next_commit += 1;
        Ok(Some(commit))
    }

    /// The header for a copy that has only records. Call this before reading any.
    pub(crate) fn head_of_copy(&self) -> Vec<u8> {
        let head = SegmentHead {
            segment: self.segment,
            base: self.next_commit,
            salt: self.salt,
            behind_bytes: 0,
        };
        head.seal(self.version)
    }

    /// Continues where an earlier reader of this segment has stopped.
    pub(crate) fn resume(&mut self, position: u64, next_commit: u64) {
        (self.position, self.next_commit) = (position, next_commit);
    }

    /// Appends the next record to `out` as it is stored. Returns whether there was one.
    pub(crate) fn copy_next(&mut self, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        let record = self.record_at(self.position)?;
        let Some((head, payload)) = record.filter(|(it, _)| it.commit == self.next_commit) else {
            return Ok(false);
        };
        let end = out.len() + head.record_bytes() as usize;
        out.extend_from_slice(&head.seal());
        out.extend_from_slice(&payload);
        out.resize(end, 0);
        self.resume(self.position + head.record_bytes(), self.next_commit + 1);
        Ok(true)
    }

    /// Reads the record of this segment at `offset`. Returns `None` if there is no valid record.
    fn record_at(&self, offset: u64) -> Result<Option<(RecordHead, Vec<u8>)>, StoreError> {
        let mut head = [0; record::HEAD_BYTES];
        let payload_at = offset + record::HEAD_BYTES as u64;
        if payload_at > self.len {
            return Ok(None);
        }
        self.file.read_at(&mut head, offset)?;
        let Some(head) = RecordHead::unseal(&head).filter(|head| head.salt == self.salt) else {
            return Ok(None);
        };
        if head.payload_bytes as usize > record::PAYLOAD_BYTES_MAX {
            let detail = "the record of a commit exceeds the maximum length";
            return Err(self.file.damaged(offset, detail));
        }
        if payload_at + u64::from(head.payload_bytes) > self.len {
            return Ok(None);
        }
        let mut payload = vec![0; head.payload_bytes as usize];
        self.file.read_at(&mut payload, payload_at)?;
        let intact = crc32fast::hash(&payload) == head.payload_crc;
        Ok(intact.then_some((head, payload)))
    }

    /// Checks that no valid record follows the last one. One commit is in flight at a time, so an
    /// invalid record before a valid one was acknowledged earlier, and is damage rather than a torn
    /// write.
    pub(crate) fn check_tail(&self) -> Result<(), StoreError> {
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut at = self.position;
        while at < self.len {
            let bytes = chunk.len().min((self.len - at) as usize);
            self.file.read_at(&mut chunk[..bytes], at)?;
            for (slot, start) in (at..)
                .step_by(ALIGN_BYTES)
                .zip(chunk[..bytes].chunks(ALIGN_BYTES))
            {
                if start.starts_with(&record::MAGIC) && self.record_at(slot)?.is_some() {
                    let detail = format!(
                        "the record of a commit is corrupt, but a later one, at byte {slot}, \
                         is valid"
                    );
                    return Err(self.file.damaged(self.position, detail));
                }
            }
            at += bytes as u64;
        }
        Ok(())
    }

    /// Continues the segment after its last record.
    ///
    /// Writes the last record again: the process that wrote it may have died before the sync, or
    /// the sync may have failed, after which an operating system may treat its pages as clean
    /// (<https://lwn.net/Articles/752063/>). Overwrites the remains of a torn record with zeros.
    pub(crate) fn into_journal(self, ahead_bytes: u64) -> Result<Journal, StoreError> {
        if let Some(last_at) = self.last_at {
            let mut record = vec![0; (self.position - last_at).min(self.len - last_at) as usize];
            self.file.read_at(&mut record, last_at)?;
            self.file.write_at(&record, last_at)?;
        }
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut at = self.position;
        while at < self.len {
            let bytes = chunk.len().min((self.len - at) as usize);
            self.file.read_at(&mut chunk[..bytes], at)?;
            if chunk[..bytes].iter().any(|byte| *byte != 0) {
                tracing::debug!(at, "erasing the remains of a torn record");
                self.file.write_zeros(at, at + bytes as u64)?;
            }
            at += bytes as u64;
        }
        self.file.sync()?;
        Ok(Journal {
            takes_readings: self.version == FORMAT.version,
            id: self.file.id()?,
            file: self.file,
            name: name(self.segment),
            segment: self.segment,
            next_commit: self.next_commit,
            salt: self.salt,
            position: self.position,
            written: self.len.max(self.position),
            ahead_bytes,
            record: Vec::new(),
        })
    }
}
