//! Decodes the stream of a backup, and hands its files on.
//!
//! Invariant: only files that the index contains are handed on, each once. It holds no more than an
//! index in memory.

use std::collections::BTreeSet;

use super::index::{self, BackupIndex};
use super::{
    BackupError, BackupFile, BackupLabel, END, EntryHead, INDEX, MAGIC, PREAMBLE_BYTES, VERSION,
};
use crate::util::bytes::ByteCursor;

/// Where the files of a backup go.
pub(super) trait Sink {
    /// The backup begins.
    fn begin(&mut self, index: &BackupIndex) -> Result<(), BackupError>;
    /// A file begins.
    fn begin_file(&mut self, file: BackupFile) -> Result<(), BackupError>;
    /// The next bytes of that file.
    fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError>;
    /// The file is whole.
    fn end_file(&mut self) -> Result<(), BackupError>;
}

/// What the next bytes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Preamble,
    Head,
    Content { left: u64 },
    Checksum,
    Nothing,
}

/// Decodes one stream for a [`BackupDir`](super::BackupDir), a
/// [`RestoredDir`](super::RestoredDir), or a [`BackupCheck`].
pub(super) struct BackupDecoder {
    expected: Expected,
    /// The part of a field that has arrived, or of the index.
    field: Vec<u8>,
    head: EntryHead,
    crc: crc32fast::Hasher,
    entries: u64,
    index: Option<BackupIndex>,
    received: BTreeSet<BackupFile>,
}

impl Default for BackupDecoder {
    fn default() -> Self {
        Self {
            expected: Expected::Preamble,
            field: Vec::new(),
            head: EntryHead {
                kind: 0,
                number: 0,
                content_bytes: 0,
            },
            crc: crc32fast::Hasher::new(),
            entries: 0,
            index: None,
            received: BTreeSet::new(),
        }
    }
}

impl BackupDecoder {
    /// Takes the next bytes of the stream.
    pub(super) fn push(&mut self, bytes: &[u8], sink: &mut dyn Sink) -> Result<(), BackupError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            rest = match self.expected {
                Expected::Content { left } => self.take_content(rest, left, sink)?,
                Expected::Nothing => return Err(BackupError::Malformed("bytes follow its end")),
                _ => self.take_field(rest, sink)?,
            };
        }
        Ok(())
    }

    /// The index of the whole backup, and the files that were received.
    pub(super) fn finish(self) -> Result<(BackupIndex, BTreeSet<BackupFile>), BackupError> {
        match self.index {
            Some(index) if self.expected == Expected::Nothing => Ok((index, self.received)),
            _ => Err(BackupError::Truncated),
        }
    }

    fn take_content<'b>(
        &mut self,
        bytes: &'b [u8],
        left: u64,
        sink: &mut dyn Sink,
    ) -> Result<&'b [u8], BackupError> {
        let count = left.min(bytes.len() as u64);
        let (some, rest) = bytes.split_at(count as usize);
        self.crc.update(some);
        match self.head.kind {
            INDEX => self.field.extend_from_slice(some),
            _ => sink.write(some)?,
        }
        self.expect_content(left - count);
        Ok(rest)
    }

    fn expect_content(&mut self, left: u64) {
        self.expected = match left {
            0 => Expected::Checksum,
            left => Expected::Content { left },
        };
    }

    /// Takes bytes of a field of fixed length, and decodes it once it is whole.
    fn take_field<'b>(
        &mut self,
        bytes: &'b [u8],
        sink: &mut dyn Sink,
    ) -> Result<&'b [u8], BackupError> {
        let (before, length) = match self.expected {
            Expected::Preamble => (0, PREAMBLE_BYTES),
            Expected::Head => (0, EntryHead::BYTES),
            // The content of an index precedes it.
            _ if self.head.kind == INDEX => (self.head.content_bytes as usize, 4),
            _ => (0, 4),
        };
        let missing = before + length - self.field.len();
        let (some, rest) = bytes.split_at(missing.min(bytes.len()));
        self.field.extend_from_slice(some);
        if self.field.len() == before + length {
            let field = std::mem::take(&mut self.field);
            match self.expected {
                Expected::Preamble => self.begin(&field)?,
                Expected::Head => self.begin_entry(&field, sink)?,
                _ => self.end_entry(&field, sink)?,
            }
        }
        Ok(rest)
    }

    fn begin(&mut self, preamble: &[u8]) -> Result<(), BackupError> {
        let mut cursor = ByteCursor::new(preamble);
        if cursor.array() != Some(MAGIC) {
            return Err(BackupError::NotABackup);
        }
        self.expected = Expected::Head;
        match cursor.u32() {
            Some(VERSION) => Ok(()),
            other => Err(BackupError::Version(other.unwrap_or_default())),
        }
    }

    fn begin_entry(&mut self, head: &[u8], sink: &mut dyn Sink) -> Result<(), BackupError> {
        self.crc = crc32fast::Hasher::new();
        self.crc.update(head);
        let decoded = EntryHead::decode(&mut ByteCursor::new(head));
        self.head = decoded.ok_or(BackupError::Malformed("an entry without a head"))?;
        let EntryHead {
            kind,
            number,
            content_bytes,
        } = self.head;
        self.expect_content(content_bytes);
        let Some(index) = &self.index else {
            let is_index = (kind, number) == (INDEX, 0) && content_bytes <= index::BYTES_MAX;
            let why = BackupError::Malformed("it does not begin with an index");
            return if is_index { Ok(()) } else { Err(why) };
        };
        if (kind, number, content_bytes) == (END, self.entries, 0) {
            return Ok(());
        }
        let file = BackupFile::of_entry(kind, number);
        let file = file.ok_or(BackupError::Malformed("an entry of an unknown kind"))?;
        if !index.may_have(file) || !self.received.insert(file) {
            return Err(BackupError::Malformed(
                "a file that its index does not contain",
            ));
        }
        sink.begin_file(file)
    }

    fn end_entry(&mut self, field: &[u8], sink: &mut dyn Sink) -> Result<(), BackupError> {
        let (content, checksum) = field.split_at(field.len() - 4);
        if self.crc.clone().finalize().to_le_bytes() != checksum {
            return Err(BackupError::Checksum(self.entries));
        }
        self.entries += 1;
        self.expected = Expected::Head;
        match self.head.kind {
            INDEX => {
                let index = BackupIndex::decode(content);
                let index = index.ok_or(BackupError::Malformed("an invalid index"))?;
                sink.begin(&index)?;
                self.index = Some(index);
            }
            END => self.expected = Expected::Nothing,
            _ => sink.end_file()?,
        }
        Ok(())
    }
}

/// Checks a whole stream that is stored elsewhere: it contains every file of its index, unchanged.
#[derive(Default)]
pub struct BackupCheck {
    decoder: BackupDecoder,
}

/// Keeps nothing.
struct Nowhere;

impl Sink for Nowhere {
    fn begin(&mut self, _: &BackupIndex) -> Result<(), BackupError> {
        Ok(())
    }

    fn begin_file(&mut self, _: BackupFile) -> Result<(), BackupError> {
        Ok(())
    }

    fn write(&mut self, _: &[u8]) -> Result<(), BackupError> {
        Ok(())
    }

    fn end_file(&mut self) -> Result<(), BackupError> {
        Ok(())
    }
}

impl BackupCheck {
    /// Checks the next bytes.
    ///
    /// # Errors
    /// The bytes are not what was sent.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.decoder.push(bytes, &mut Nowhere)
    }

    /// The backup's metadata, once its index has arrived.
    pub fn label(&self) -> Option<BackupLabel> {
        self.decoder.index.as_ref().map(BackupIndex::label)
    }

    /// Checks that the stream is whole.
    ///
    /// # Errors
    /// It is truncated, or lacks a file.
    pub fn finish(self) -> Result<(), BackupError> {
        let (index, received) = self.decoder.finish()?;
        match index.files().find(|file| !received.contains(file)) {
            Some(file) => Err(BackupError::Missing(file.name())),
            None => Ok(()),
        }
    }
}
