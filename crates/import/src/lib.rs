//! Reads items from files as people export them. Bytes flow one way: decompression, decoding, the
//! format's reader, then the checks of `rows`.
//!
//! Invariant: every row becomes exactly one [`Event`] (an item, a null or a problem), in order.
//! Input that ends with an error never yields its unfinished last row. The memory for text does not
//! grow with the file.

mod binary;
mod buffer;
mod columns;
mod decode;
mod decompress;
mod event;
mod json;
mod options;
mod rows;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod warning;

use std::fs::File;
use std::io::Read;

use buffer::Buffer;
pub use event::{Detected, Event, Problem, ReadError};
pub use options::{Encoding, Format, Options, Quotes, parse_delimiter, parse_encoding};
use rows::Rows;
pub use time::{TimeFault, TimeFormat, TimeOptions};
pub use warning::Warning;

/// Maximum size of a row in bytes, far more than an item needs.
pub const ROW_BYTES_MAX: usize = 1024 * 1024;

/// What to read.
pub struct Input<'a> {
    /// The name, as it would be typed in a command.
    pub name: &'a str,
    /// The content. An error that holds a [`ReadError`] is returned as that.
    pub bytes: Box<dyn Read + 'a>,
    /// The same content, if it is a regular file. Formats that need to seek otherwise get a copy.
    pub file: Option<&'a File>,
}

/// Receives what is read. An error, such as [`ReadError::Stopped`], ends the reading.
pub type Sink<'a> = &'a mut dyn FnMut(Event<'_>) -> Result<(), ReadError>;

/// Reads an input to its end.
///
/// # Errors
/// The rest of the input can't be read, or the sink wants no more.
pub fn read<'a>(input: Input<'a>, options: &'a Options, sink: Sink<'a>) -> Result<(), ReadError> {
    let mut rows = Rows::new(input.name, options, sink);
    let (mut bytes, compression) = decompress::open(Buffer::new(input.bytes))?;
    rows.detected.compression = compression;
    let read = match binary::detect(bytes.head()?, options.format)? {
        Some(format) => {
            let file = input.file.filter(|_| compression.is_none());
            binary::read(format, bytes, file, &mut rows)
        }
        None => {
            let (mut text, encoding) = decode::open(bytes, options.encoding)?;
            rows.detected.encoding = Some(encoding.name());
            read_text(&mut text, &mut rows)
        }
    };
    rows.finish(read)
}

fn read_text(text: &mut Buffer<'_>, rows: &mut Rows<'_>) -> Result<(), ReadError> {
    while rows.lines < rows.options.skip_lines && text.has_more()? {
        text.skip_line()?;
        rows.lines += 1;
    }
    let layout = match rows.options.format {
        Some(Format::Ndjson | Format::Json) => None,
        _ => table::detect::layout(text, rows)?,
    };
    match layout {
        Some(layout) => table::delimited::read(text, layout, rows),
        None => json::read(text, rows),
    }
}
