//! Bytes that are written once and then copied: in memory while they are few, else in a file.
//!
//! Invariant: the file has no name, so it cannot outlive the process.

use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};

use headcount_runtime::writeback::SyncingWriter;

/// The most bytes that stay in memory.
const MEMORY_BYTES_MAX: usize = 256 << 10;

pub(crate) struct Spool {
    scratch: PathBuf,
    /// The first bytes.
    file: Option<SyncingWriter>,
    /// The bytes that follow the file.
    memory: Vec<u8>,
    bytes: u64,
}

impl Spool {
    /// The file will be in the folder `scratch`.
    pub(crate) fn new(scratch: &Path) -> Self {
        Self {
            scratch: scratch.to_owned(),
            file: None,
            memory: Vec::new(),
            bytes: 0,
        }
    }

    /// The number of bytes so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Copies all bytes, and returns their number.
    pub(crate) fn copy_to(self, output: &mut impl Write) -> io::Result<u64> {
        if let Some(mut file) = self.file.map(SyncingWriter::into_inner) {
            file.rewind()?;
            io::copy(&mut file, output)?;
        }
        output.write_all(&self.memory)?;
        Ok(self.bytes)
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.memory.len() + bytes.len() <= MEMORY_BYTES_MAX {
            self.memory.extend_from_slice(bytes);
        } else {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(SyncingWriter::new(tempfile::tempfile_in(&self.scratch)?)),
            };
            file.write_all(&self.memory)?;
            file.write_all(bytes)?;
            self.memory.clear();
        }
        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_order_across_memory_and_file() {
        let mut spool = Spool::new(&std::env::temp_dir());
        let mut written = Vec::new();
        for (byte, count) in (0..).zip([3, MEMORY_BYTES_MAX, 5, 12 * MEMORY_BYTES_MAX, 0, 7]) {
            spool.write_all(&vec![byte; count]).unwrap();
            written.extend(vec![byte; count]);
        }
        let mut copied = Vec::new();
        assert_eq!(spool.copy_to(&mut copied).unwrap(), written.len() as u64);
        assert!(copied == written);
    }
}
