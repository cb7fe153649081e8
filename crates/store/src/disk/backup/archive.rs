//! A single-file backup, presented as a read-only backup directory.
//!
//! Invariant: it ignores the checksums of entries, so that damage inside a file costs only the
//! blocks that it touches. Files behind a damaged entry head are missing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{BackupCheck, BackupError, BackupFile, EntryHead, INDEX, MAGIC, PREAMBLE_BYTES, index};
use crate::fs::vfs::{FileId, Files, RawFile};
use crate::util::bytes::ByteCursor;
use crate::{StoreError, origin};

/// Bytes that are read at once to check the stream.
const READ_BYTES: usize = 256 * 1024;
/// More entries than any manifest has files.
const ENTRIES_MAX: usize = 1 << 16;
const CHECKSUM_BYTES: u64 = 4;

/// See the module documentation.
pub(super) struct Archive {
    path: PathBuf,
    file: Arc<File>,
    /// Everything behind the origin.
    stream: Range<u64>,
    members: BTreeMap<String, Range<u64>>,
}

impl Archive {
    /// Lists the files in `path`; `None` if no backup stream begins where an origin could end.
    pub(super) fn open(path: &Path) -> io::Result<Option<Self>> {
        let file = File::open(path)?;
        let mut start = Vec::new();
        (&file).take(origin::BYTES_MAX).read_to_end(&mut start)?;
        let Some(stream_at) = memchr::memmem::find(&start, &MAGIC) else {
            return Ok(None);
        };
        let stream = stream_at as u64..file.metadata()?.len();
        let origin = (stream.start > 0).then(|| (origin::NAME.to_owned(), 0..stream.start));
        let mut members = BTreeMap::from_iter(origin);
        let mut at = stream.start + PREAMBLE_BYTES as u64;
        while members.len() < ENTRIES_MAX
            && let Some((name, content_bytes)) = entry_at(&file, at)
        {
            let from = at + EntryHead::BYTES as u64;
            let to = from.saturating_add(content_bytes).min(stream.end);
            members.insert(name, from..to);
            at = to + CHECKSUM_BYTES;
        }
        Ok(Some(Self {
            path: path.to_owned(),
            file: Arc::new(file),
            stream,
            members,
        }))
    }

    /// Checks the stream as a restore does.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        let mut check = BackupCheck::default();
        let mut bytes = vec![0; READ_BYTES];
        for at in self.stream.clone().step_by(READ_BYTES) {
            bytes.truncate((self.stream.end - at) as usize);
            let read = self.file.read_exact_at(&mut bytes, at);
            read.map_err(StoreError::io("read", &self.path))?;
            check.push(&bytes)?;
        }
        check.finish()
    }
}

/// The name and length of the file whose entry begins at `offset`.
fn entry_at(file: &File, offset: u64) -> Option<(String, u64)> {
    let mut bytes = [0; EntryHead::BYTES];
    file.read_exact_at(&mut bytes, offset).ok()?;
    let head = EntryHead::decode(&mut ByteCursor::new(&bytes))?;
    let name = match head.kind {
        INDEX => index::NAME.to_owned(),
        kind => BackupFile::of_entry(kind, head.number)?.name(),
    };
    Some((name, head.content_bytes))
}

pub(super) fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Files for Archive {
    fn dir_path(&self) -> &Path {
        &self.path
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn RawFile>> {
        let range = self.members.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(Member {
            whole: self.file.clone(),
            range: range.clone(),
        }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.members.keys().cloned().collect())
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

    fn id_of(&self, _: &str) -> io::Result<FileId> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_dir(&self) -> io::Result<()> {
        read_only()
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

/// A part of a file, read as a file.
pub(super) struct Member {
    pub(super) whole: Arc<dyn RawFile>,
    pub(super) range: Range<u64>,
}

impl RawFile for Member {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.saturating_add(bytes.len() as u64) > self.len()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.whole.read_at(bytes, self.range.start + offset)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.range.end.saturating_sub(self.range.start))
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        read_only()
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn sync(&self) -> io::Result<()> {
        read_only()
    }

    fn id(&self) -> io::Result<FileId> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
