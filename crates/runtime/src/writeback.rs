//! A writer for large files on a disk that a service may share.
//!
//! Invariant: at most [`DIRTY_BYTES_MAX`] of the file are written but not synced.
//!
//! The sync of a commit waits for whatever the file system is writing back, so one large sync
//! stalls posts. See "A shared disk" in `docs/operating/sizing.md`.

use std::fs::File;
use std::io::{self, ErrorKind, Write};

/// The most bytes that are written to a file between two syncs.
pub const DIRTY_BYTES_MAX: u64 = 2 << 20;

/// Writes to a file, and syncs it after each [`DIRTY_BYTES_MAX`]. Does not buffer.
#[derive(Debug)]
pub struct SyncingWriter {
    file: File,
    dirty_bytes: u64,
}

impl SyncingWriter {
    /// Writes to `file` at its present position.
    pub fn new(file: File) -> Self {
        Self {
            file,
            dirty_bytes: 0,
        }
    }

    /// The file, whose last bytes are not synced.
    pub fn into_inner(self) -> File {
        self.file
    }
}

impl Write for SyncingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.dirty_bytes == DIRTY_BYTES_MAX {
            match self.file.sync_data() {
                // Some file systems cannot sync, and writing to them is no error.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::InvalidInput | ErrorKind::Unsupported
                    ) => {}
                synced => synced?,
            }
            self.dirty_bytes = 0;
        }
        let room = (DIRTY_BYTES_MAX - self.dirty_bytes) as usize;
        let written = self.file.write(&bytes[..bytes.len().min(room)])?;
        self.dirty_bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `/dev/null` takes any write, and refuses to sync.
    #[test]
    fn no_write_exceeds_the_limit_of_dirty_bytes() {
        let file = File::options().write(true).open("/dev/null").unwrap();
        let mut writer = SyncingWriter::new(file);
        let limit = DIRTY_BYTES_MAX as usize;
        let bytes = vec![0; 2 * limit];
        let written = [7, 2 * limit, 2 * limit, 7].map(|len| writer.write(&bytes[..len]).unwrap());
        assert_eq!(written, [7, limit - 7, limit, 7]);
    }
}
