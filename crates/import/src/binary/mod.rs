//! Detects binary formats. Parquet and xlsx are read; others get an error that names them.
//!
//! Invariant: a build without the library of a format still recognises it, and names the feature.

#[cfg(any(feature = "parquet", feature = "xlsx"))]
mod float;
#[cfg(feature = "parquet")]
mod parquet;
#[cfg(feature = "parquet")]
mod parquet_pages;
#[cfg(feature = "parquet")]
mod parquet_types;
#[cfg(feature = "xlsx")]
mod xlsx;
#[cfg(feature = "xlsx")]
mod xlsx_meter;

use std::fs::File;

use crate::rows::RowValidator;
use crate::{FileFormat, FileReadError};

/// The magic bytes of unsupported formats, each with advice for the user.
const OTHERS: [(&[u8], &str); 10] = [
    (b"\x1f\x8b", "compressed twice; decompress it first"),
    (
        b"BZh91AY&",
        "compressed with bzip2; pipe it through bzip2 -dc",
    ),
    (b"\xfd7zXZ\0", "compressed with xz; pipe it through xz -dc"),
    (
        b"\x04\x22\x4d\x18",
        "compressed with lz4; pipe it through lz4 -dc",
    ),
    (b"7z\xbc\xaf", "a 7z archive; unpack it first"),
    (
        b"\xd0\xcf\x11\xe0",
        "an xls workbook, or one with a password; save it as xlsx or CSV",
    ),
    (
        b"SQLite format 3\0",
        "an SQLite database; export a table with sqlite3 -csv -header",
    ),
    (b"Obj\x01", "Avro; export it as CSV, JSON or Parquet"),
    (b"ARROW1\0", "Arrow; export it as CSV, JSON or Parquet"),
    (b"%PDF-", "a PDF; export the data as CSV"),
];

/// The format of a file that begins with `head`; `None` for text and for zip.
pub(crate) fn detect(
    head: &[u8],
    named: Option<FileFormat>,
) -> Result<Option<FileFormat>, FileReadError> {
    let what = match (named, head) {
        (Some(FileFormat::Parquet | FileFormat::Xlsx), _) => return Ok(named),
        (Some(_), _) => None,
        // A page header or the footer follows; text could begin with the four letters too.
        (_, [b'P', b'A', b'R', b'1', 0x15..=0x19 | 0x26, ..]) => {
            return Ok(Some(FileFormat::Parquet));
        }
        _ if head.get(256..262) == Some(b"\0ustar") => Some("a tar archive; unpack it first"),
        _ => OTHERS
            .iter()
            .find(|(magic, _)| head.starts_with(magic))
            .map(|(_, what)| *what),
    };
    what.map_or(Ok(None), |what| {
        Err(FileReadError::File(format!("the file is {what}")))
    })
}

#[cfg_attr(
    not(any(feature = "parquet", feature = "xlsx")),
    expect(unused_variables, reason = "nothing reads the file")
)]
pub(crate) fn read(
    format: FileFormat,
    file: File,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let read = || match format {
        #[cfg(feature = "parquet")]
        FileFormat::Parquet => parquet::read(file, rows),
        #[cfg(feature = "xlsx")]
        FileFormat::Xlsx => xlsx::read(&file, rows),
        _ => Err(lacks_feature(format)),
    };
    // The libraries panic on some damaged files.
    let read = std::panic::catch_unwind(std::panic::AssertUnwindSafe(read));
    read.unwrap_or_else(|_| {
        Err(FileReadError::File(
            "the file is damaged; export it again".to_owned(),
        ))
    })
}

fn lacks_feature(format: FileFormat) -> FileReadError {
    let feature = format.name();
    let what = if format == FileFormat::Parquet {
        "Parquet"
    } else {
        feature
    };
    FileReadError::File(format!(
        "the file is {what}, which needs the cargo feature {feature}: build with cargo build \
         --release --features {feature}; or export it as CSV"
    ))
}
