//! Reads the nested array of rows from an object that exceeds the size limit of a row.
//!
//! Invariant: the array is spilled to a temporary file. No row is read until the end of the object
//! has shown that there is no second array.

use std::fs::File;
use std::io::{BufRead, Seek, Write};

use memchr::memchr;

use super::scan::JsonScanner;
use crate::buffer::Buffer;
use crate::seekable::no_copy;
use crate::{FileReadError, ROW_BYTES_MAX};

pub(super) struct Long {
    /// Whether the object's closing brace was found.
    pub is_complete: bool,
    /// Line ends within the object.
    pub line_ends: u64,
    pub array: Option<Array>,
}

/// An object's only array member, if its first element is an object.
pub(super) struct Array {
    pub json: File,
    /// The enclosing object, with `[]` in place of the array.
    pub around: Vec<u8>,
    /// Line ends before the array.
    pub line_ends: u64,
}

/// Separates the first array of an object from the rest.
#[derive(Default)]
struct Splitter {
    scanner: JsonScanner,
    arrays: usize,
    is_in_array: bool,
    /// The first byte in the array that is not white space.
    first: Option<u8>,
    line_ends_before: u64,
    around: Vec<u8>,
    /// The bytes of the array that are not yet in the temporary file.
    array: Vec<u8>,
}

impl Splitter {
    /// Returns the offset after the object, if it ends within these next bytes.
    fn end(&mut self, bytes: &[u8]) -> Option<usize> {
        bytes
            .iter()
            .position(|&byte| self.ends_with(byte))
            .map(|at| at + 1)
    }

    fn ends_with(&mut self, byte: u8) -> bool {
        let before = self.scanner.depth;
        let is_end = self.scanner.end(&[byte]).is_some();
        if (before, byte, self.scanner.depth) == (1, b'[', 2) {
            (self.arrays, self.is_in_array) = (self.arrays + 1, true);
            self.line_ends_before = self.scanner.line_ends;
            self.keep(b"[]");
        } else if !self.is_in_array {
            self.keep(&[byte]);
        } else if self.first.is_none() && !byte.is_ascii_whitespace() {
            self.first = Some(byte);
        }
        if self.is_in_array && self.arrays == 1 {
            self.array.push(byte);
        }
        self.is_in_array &= self.scanner.depth > 1;
        is_end
    }

    fn keep(&mut self, bytes: &[u8]) {
        if self.around.len() <= ROW_BYTES_MAX {
            self.around.extend_from_slice(bytes);
        }
    }
}

/// Consumes the object with which the text begins; with `is_line`, at most up to the next LF.
pub(super) fn read(text: &mut Buffer<'_>, is_line: bool) -> Result<Long, FileReadError> {
    let mut splitter = Splitter::default();
    let mut copy = None;
    text.consume(text.buffered().len() - text.buffered().trim_ascii_start().len());
    let is_complete = loop {
        let bytes = text.buffered();
        let line_end = memchr(b'\n', bytes).filter(|_| is_line);
        let length = line_end.unwrap_or(bytes.len());
        let end = splitter.end(&bytes[..length]);
        text.consume(end.unwrap_or(length));
        if splitter.first == Some(b'{') {
            let file = match &mut copy {
                Some(file) => file,
                None => copy.insert(tempfile::tempfile().map_err(no_copy)?),
            };
            file.write_all(&splitter.array).map_err(no_copy)?;
        }
        // Before its first element the array is `[` and white space; keep only the `[`.
        let is_undecided = splitter.first.is_none();
        splitter.array.truncate(usize::from(is_undecided));
        if end.is_some() || line_end.is_some() || !text.extend()? {
            break end.is_some();
        }
    };
    let is_only = is_complete && splitter.arrays == 1 && splitter.around.len() <= ROW_BYTES_MAX;
    let mut copy = copy.filter(|_| is_only);
    copy.as_mut().map(File::rewind).transpose()?;
    Ok(Long {
        is_complete,
        line_ends: splitter.scanner.line_ends,
        array: copy.map(|json| Array {
            json,
            around: splitter.around,
            line_ends: splitter.line_ends_before,
        }),
    })
}
