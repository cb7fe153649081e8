//! Files that are not text: those that are read, and those that are only named.
//!
//! Invariant: a build without the library of a format still recognises it, and names the feature.

#[cfg(feature = "parquet")]
mod parquet;
#[cfg(any(feature = "parquet", feature = "xlsx"))]
mod seekable;
#[cfg(feature = "xlsx")]
mod xlsx;

use std::fs::File;

use crate::buffer::Buffer;
use crate::rows::Rows;
use crate::{Format, ReadError};

/// What to do with a zip archive that is no workbook.
const OTHER_ZIP: &str = "if it is a zip archive of text, pipe it through unzip -p";

/// The first bytes of formats that are not read, and what to do.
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

/// The format of a file that begins with `head`; `None` for text.
pub(crate) fn detect(head: &[u8], named: Option<Format>) -> Result<Option<Format>, ReadError> {
    let what = match (named, head) {
        (Some(Format::Parquet | Format::Xlsx), _) => return Ok(named),
        (Some(_), _) => None,
        // A page header or the footer follows; text could begin with the four letters too.
        (_, [b'P', b'A', b'R', b'1', 0x15..=0x19 | 0x26, ..]) => return Ok(Some(Format::Parquet)),
        (_, [b'P', b'K', 3, 4, ..]) => return Ok(Some(Format::Xlsx)),
        _ if head.get(256..262) == Some(b"\0ustar") => Some("a tar archive; unpack it first"),
        _ => OTHERS
            .iter()
            .find(|(magic, _)| head.starts_with(magic))
            .map(|(_, what)| *what),
    };
    what.map_or(Ok(None), |what| {
        Err(ReadError::File(format!("the file is {what}")))
    })
}

#[cfg_attr(
    not(any(feature = "parquet", feature = "xlsx")),
    expect(unused_variables, reason = "nothing reads the file")
)]
pub(crate) fn read(
    format: Format,
    bytes: Buffer<'_>,
    file: Option<&File>,
    rows: &mut Rows<'_>,
) -> Result<(), ReadError> {
    let (what, otherwise) = match format {
        #[cfg(feature = "parquet")]
        Format::Parquet => {
            return seekable::with_file(bytes, file, |file| parquet::read(file, rows));
        }
        #[cfg(feature = "xlsx")]
        Format::Xlsx => return seekable::with_file(bytes, file, |file| xlsx::read(file, rows)),
        _ if format == Format::Xlsx => ("xlsx", OTHER_ZIP),
        _ => ("Parquet", "or export it as CSV"),
    };
    let feature = format.name();
    Err(ReadError::File(format!(
        "the file is {what}, which needs the cargo feature {feature}: build with cargo build \
         --release --features {feature}; {otherwise}"
    )))
}

/// A floating-point number of a type that has all integers below `exact_below`, as text.
#[cfg(any(feature = "parquet", feature = "xlsx"))]
fn number(
    value: impl Into<f64> + ToString + Copy,
    exact_below: f64,
) -> crate::rows::Value<'static> {
    use crate::rows::Value;
    match value.into().abs() {
        size if size.is_nan() => Value::Null,
        size if size < exact_below => Value::Text(value.to_string().into_bytes().into()),
        _ => {
            Value::Unusable("is a number so long that its last digits are lost; export it as text")
        }
    }
}
