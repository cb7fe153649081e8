//! A file of checksummed frames: the container format of checkpoints and of cold epochs.
//!
//! Invariant: a frame that a reader returns was written at that offset. The reader keeps one frame
//! in memory at a time, and never more bytes than the file has.
//!
//! Layout, little-endian: magic (of a checkpoint `HCCP`), version (u32), number (u64), CRC-32 of
//! these; then frames, each with the length of its content in bytes (u32), CRC-32 (u32) of its
//! offset in the file (u64) and its content, content.

use crate::StoreError;
use crate::fs::vfs::{DiskFile, Files, SYNC_BYTES};
use crate::util::bytes::{ByteCursor, FileSignature, layout};

/// Version 2: tenants are in runs.
pub(crate) const FORMAT: FileSignature = FileSignature {
    magic: b"HCCP",
    version: 2,
    what: "a checkpoint",
};
pub(crate) const HEAD_BYTES: usize = 20;
/// Size in bytes at which a frame ends.
const FRAME_BYTES: usize = 64 * 1024;

layout! {
    /// What precedes the content of a frame.
    struct FrameHead {
        content_bytes: u32,
        crc: u32,
    }
}

/// Writes a file of frames.
pub(crate) struct FrameWriter {
    file: DiskFile,
    at: u64,
    /// The content of the current frame.
    pub(crate) frame: Vec<u8>,
}

impl FrameWriter {
    pub(crate) fn create(
        files: &dyn Files,
        name: &str,
        number: u64,
        format: &FileSignature,
    ) -> Result<Self, StoreError> {
        let file = files.create_file(name)?;
        file.write_at(&format.numbered_head(number), 0)?;
        Ok(Self {
            file,
            at: HEAD_BYTES as u64,
            frame: Vec::new(),
        })
    }

    /// Ends the frame if it has reached its size.
    pub(crate) fn end_full_frame(&mut self) -> Result<(), StoreError> {
        if self.frame.len() >= FRAME_BYTES {
            self.end_frame()?;
        }
        Ok(())
    }

    /// Ends the frame, unless it is empty.
    pub(crate) fn end_frame(&mut self) -> Result<(), StoreError> {
        if self.frame.is_empty() {
            return Ok(());
        }
        let bytes = frame(self.at, &self.frame);
        self.file.write_at(&bytes, self.at)?;
        let parts_synced = self.at / SYNC_BYTES;
        self.at += bytes.len() as u64;
        self.frame.clear();
        if self.at / SYNC_BYTES > parts_synced {
            self.file.sync()?;
        }
        Ok(())
    }

    /// Ends the last frame and syncs the file. Returns the length of the file.
    pub(crate) fn finish(mut self) -> Result<u64, StoreError> {
        self.end_frame()?;
        self.file.sync()?;
        Ok(self.at)
    }
}

/// Encodes a frame with this content at offset `at`.
pub(crate) fn frame(at: u64, content: &[u8]) -> Vec<u8> {
    let head = FrameHead {
        content_bytes: content.len() as u32,
        crc: checksum(at, content),
    };
    [&head.encode(), content].concat()
}

fn checksum(at: u64, content: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&at.to_le_bytes());
    crc.update(content);
    crc.finalize()
}

/// Reads the frames of a file one by one, so that little memory is needed beyond the committed
/// state.
pub(crate) struct FrameReader {
    file: DiskFile,
    pub(crate) len: u64,
    /// The offsets of the frame in `frame` and of the next frame.
    at: u64,
    next: u64,
    pub(crate) frame: Vec<u8>,
}

impl FrameReader {
    /// Opens a file, which must have `format` and `number`.
    pub(crate) fn open(
        files: &dyn Files,
        name: &str,
        number: u64,
        format: &FileSignature,
    ) -> Result<Self, StoreError> {
        let file = files.open_file(name)?;
        let len = file.len()?;
        if len < HEAD_BYTES as u64 {
            return Err(file.damaged(len, "the file is shorter than its header"));
        }
        file.check_numbered_head(format, number)?;
        Ok(Self {
            file,
            len,
            at: 0,
            next: HEAD_BYTES as u64,
            frame: Vec::new(),
        })
    }

    /// Loads the next frame. Returns `false` at the end of the file.
    pub(crate) fn load(&mut self) -> Result<bool, StoreError> {
        self.at = self.next;
        if self.at == self.len {
            return Ok(false);
        }
        let content_at = self.at + FrameHead::BYTES as u64;
        if content_at > self.len {
            return Err(self.bad("the file is truncated"));
        }
        let mut head = [0; FrameHead::BYTES];
        self.file.read_at(&mut head, self.at)?;
        let Some(head) = FrameHead::decode(&mut ByteCursor::new(&head)) else {
            return Ok(false);
        };
        self.next = content_at + u64::from(head.content_bytes);
        if self.next > self.len {
            return Err(self.bad("a frame extends beyond the end of the file"));
        }
        self.frame.resize(head.content_bytes as usize, 0);
        self.file.read_at(&mut self.frame, content_at)?;
        if head.crc != checksum(self.at, &self.frame) {
            return Err(self.bad("a frame does not match its checksum"));
        }
        Ok(true)
    }

    /// Makes an error about the frame that was loaded last.
    pub(crate) fn bad(&self, detail: &str) -> StoreError {
        self.file.damaged(self.at, detail)
    }
}
