//! A file that can seek, for the formats that have their index at the end.
//!
//! Invariant: a temporary copy has no name, so it is gone however the process ends.

use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;

use memchr::memmem::{find, find_iter};

use crate::FileReadError;
use crate::buffer::Buffer;

/// Returns `file`, or else a temporary copy of `bytes`, limited to `bytes_max`.
pub(crate) fn open(
    bytes: Buffer<'_>,
    file: Option<&File>,
    bytes_max: u64,
) -> Result<File, FileReadError> {
    let mut file = match file {
        Some(file) => file.try_clone()?,
        None => copy(bytes, bytes_max)?,
    };
    file.rewind()?;
    Ok(file)
}

pub(crate) fn no_copy(error: io::Error) -> FileReadError {
    FileReadError::File(format!(
        "no temporary copy can be made ({error}); set TMPDIR"
    ))
}

/// Copies the input. Rejects concatenated files, of which the libraries would read only one.
fn copy(mut bytes: Buffer<'_>, mut bytes_left: u64) -> Result<File, FileReadError> {
    /// Size of the record that ends a zip archive.
    const ZIP_END_BYTES: usize = 22;
    let mut copy = tempfile::tempfile().map_err(no_copy)?;
    loop {
        let has_more = bytes.extend()?;
        let part = bytes.buffered();
        let mut after_zips =
            find_iter(part, b"PK\x05\x06").filter_map(|at| part.get(at + ZIP_END_BYTES..));
        // An uncompressed nested archive would match too, but is very rare in a workbook.
        if find(part, b"\0PAR1PAR1\x15").is_some()
            || after_zips.any(|rest| rest.starts_with(b"PK\x03\x04"))
        {
            let why = "Parquet, xlsx and zip can't be joined; give the files as separate arguments";
            return Err(FileReadError::File(why.to_owned()));
        }
        // Hold back a tail: the boundary between two files may straddle two reads.
        let done = part
            .len()
            .saturating_sub(usize::from(has_more) * 2 * ZIP_END_BYTES);
        bytes_left = bytes_left.checked_sub(done as u64).ok_or_else(|| {
            FileReadError::File("it is too large for a temporary copy; unpack it first".to_owned())
        })?;
        copy.write_all(&part[..done]).map_err(no_copy)?;
        bytes.consume(done);
        if !has_more {
            return Ok(copy);
        }
    }
}

/// Reads a file from a position of its own, so that several readers can share it.
#[derive(Clone)]
pub(crate) struct ReadAt<'f> {
    file: &'f File,
    position: u64,
}

impl<'f> ReadAt<'f> {
    pub(crate) fn new(file: &'f File, position: u64) -> Self {
        Self { file, position }
    }
}

impl Read for ReadAt<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(into, self.position)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for ReadAt<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(by) => self.position.checked_add_signed(by),
            SeekFrom::End(by) => self.file.metadata()?.len().checked_add_signed(by),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
