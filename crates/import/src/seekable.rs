//! A file that can seek, for the formats that have their index at the end.
//!
//! Invariant: a temporary copy has no name, so it is gone however the process ends.

use std::fs::File;
use std::io::{BufRead, Seek, Write};

use memchr::memmem::{find, find_iter};

use crate::ReadError;
use crate::buffer::Buffer;

/// Calls `read` with `file`, or else with a copy of `bytes`.
pub(super) fn with_file(
    bytes: Buffer<'_>,
    file: Option<&File>,
    read: impl FnOnce(File) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let mut file = match file {
        Some(file) => file.try_clone()?,
        None => copy(bytes)?,
    };
    file.rewind()?;
    // The libraries panic on some damaged files.
    let read = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| read(file)));
    read.unwrap_or_else(|_| {
        Err(ReadError::File(
            "the file is damaged; export it again".to_owned(),
        ))
    })
}

/// Copies one file. Of several that were joined, the libraries would read only one.
fn copy(mut bytes: Buffer<'_>) -> Result<File, ReadError> {
    /// Size of the record that ends a zip archive.
    const ZIP_END_BYTES: usize = 22;
    let failed = |error| {
        ReadError::File(format!(
            "no temporary copy can be made ({error}); set TMPDIR"
        ))
    };
    let mut copy = tempfile::tempfile().map_err(failed)?;
    loop {
        let has_more = bytes.extend()?;
        let part = bytes.buffered();
        let mut after_zips =
            find_iter(part, b"PK\x05\x06").filter_map(|at| part.get(at + ZIP_END_BYTES..));
        // An uncompressed member that is an archive itself is too rare in a workbook to allow for.
        if find(part, b"\0PAR1PAR1\x15").is_some()
            || after_zips.any(|it| it.starts_with(b"PK\x03\x04"))
        {
            let why = "Parquet and xlsx files can't be joined; give them as separate arguments";
            return Err(ReadError::File(why.to_owned()));
        }
        // A seam may lie between two reads.
        let done = part
            .len()
            .saturating_sub(usize::from(has_more) * 2 * ZIP_END_BYTES);
        copy.write_all(&part[..done]).map_err(failed)?;
        bytes.consume(done);
        if !has_more {
            return Ok(copy);
        }
    }
}
