//! Reads items from files as people export them. Bytes flow one way: folder or archive,
//! decompression, decoding, the format's reader, the `survey` of spellings, then the checks of
//! `rows`.
//!
//! Invariant: every row becomes exactly one [`ReaderEvent`] (an item or a reading, a null or a
//! problem). Valid rows come in order. Input that ends with an error never yields its unfinished
//! last row. The memory for text does not grow with the file.
//!
//! The layers, from the bottom: values, options and errors (`value`, `options`, `event`);
//! `survey`; `rows`; `columns`; `hint`; the formats (`table`, `json`, `binary`); `reader`.
//!
//! The *wanted* columns are the columns that the options select: id, tenant, time and so on. A
//! *reading* is an item with a time, amounts, dimensions and a revision.

mod amount;
mod archive;
mod binary;
mod buffer;
mod columns;
mod companion;
mod decode;
mod decompress;
mod event;
mod folder;
mod hint;
mod joined;
mod json;
mod names;
mod narrow;
mod options;
mod path_columns;
mod quote;
mod reader;
mod row_id;
mod rows;
mod seekable;
mod seen_rows;
mod shown;
mod sort;
mod source;
mod survey;
mod suspect;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod total;
mod unused;
mod value;
mod warning;

use std::fs::File;
use std::io::Read;

pub use event::{Detected, FileReadError, ImportedReading, ReaderEvent, RowProblem, Unit};
pub use folder::{FolderFile, parts};
pub use options::{
    Encoding, FileFormat, ImportOptions, NamedColumn, Quotes, ReadingOptions, parse_delimiter,
    parse_encoding,
};
pub use reader::read;
pub use row_id::{RowId, RowIds};
pub use shown::{Shown, ShownTime};
pub use sort::{StringSorter, sorter};
pub use suspect::Suspect;
pub use time::{TimeFault, TimeFormat, TimeOptions, TimeSuffix};
pub use total::{is_near, says_total};
pub use warning::Warning;

/// Maximum size of a row in bytes, far more than an item needs.
const ROW_BYTES_MAX: usize = 1024 * 1024;

/// What to read.
pub struct Input<'a> {
    /// The name, as it would be typed in a command.
    pub name: &'a str,
    /// The content. An I/O error that wraps a [`FileReadError`] is unwrapped.
    pub bytes: Box<dyn Read + 'a>,
    /// The same content, if it is a regular file. Formats that need to seek otherwise get a copy.
    pub file: Option<&'a File>,
}

/// Receives the events. An error, such as [`FileReadError::Stopped`], aborts the read.
pub type Sink<'a> = &'a mut dyn FnMut(ReaderEvent<'_>) -> Result<(), FileReadError>;
