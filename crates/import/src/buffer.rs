//! A read buffer with lookahead, so that format detection works on pipes as on files.
//!
//! Invariant: the buffer blocks on input only when asked for more, so a complete row is never held
//! back. Callers bound the lookahead.

use std::io::{self, BufRead, Read};

use memchr::{memchr2, memchr2_iter};

/// Size of one read in bytes.
const READ_BYTES: usize = 128 * 1024;
/// Bytes needed to detect a compression, a binary format or an encoding.
const HEAD_BYTES: usize = 8;

pub(crate) struct Buffer<'a> {
    input: Box<dyn Read + 'a>,
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    /// Whether nothing follows the buffered bytes.
    pub is_last: bool,
}

impl<'a> Buffer<'a> {
    pub(crate) fn new(input: Box<dyn Read + 'a>) -> Self {
        Self {
            input,
            bytes: Vec::new(),
            start: 0,
            end: 0,
            is_last: false,
        }
    }

    /// What is buffered and not consumed.
    #[inline]
    pub(crate) fn buffered(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Appends what one read returns. Returns false at the end of the input.
    pub(crate) fn extend(&mut self) -> io::Result<bool> {
        if self.is_last {
            return Ok(false);
        }
        self.bytes.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        if self.bytes.len() < self.end + READ_BYTES {
            self.bytes.extend_from_slice(&vec![0; READ_BYTES]);
        }
        let read = self.input.read(&mut self.bytes[self.end..][..READ_BYTES])?;
        self.end += read;
        self.is_last = read == 0;
        Ok(read > 0)
    }

    pub(crate) fn has_more(&mut self) -> io::Result<bool> {
        Ok(self.start < self.end || self.extend()?)
    }

    /// The byte at an offset; `None` beyond the end of the input.
    pub(crate) fn peek(&mut self, at: usize) -> io::Result<Option<u8>> {
        while self.buffered().len() <= at && self.extend()? {}
        Ok(self.buffered().get(at).copied())
    }

    /// At least the first [`HEAD_BYTES`], or the first line if that is shorter.
    pub(crate) fn head(&mut self) -> io::Result<&[u8]> {
        let is_enough = |bytes: &[u8]| bytes.len() >= HEAD_BYTES || matches!(bytes, [_, .., b'\n']);
        while !is_enough(self.buffered()) && self.extend()? {}
        Ok(self.buffered())
    }

    /// Consumes the rest of a line of any length, and its end.
    pub(crate) fn skip_line(&mut self) -> io::Result<()> {
        while self.has_more()? {
            if let Some(end) = memchr2(b'\n', b'\r', self.buffered()) {
                let is_pair = self.buffered()[end] == b'\r' && self.peek(end + 1)? == Some(b'\n');
                self.consume(end + 1 + usize::from(is_pair));
                break;
            }
            self.start = self.end;
        }
        Ok(())
    }
}

impl Read for Buffer<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(into)?;
        self.consume(read);
        Ok(read)
    }
}

impl BufRead for Buffer<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.has_more()?;
        Ok(self.buffered())
    }

    #[inline]
    fn consume(&mut self, bytes: usize) {
        self.start += bytes;
    }
}

/// The number of line ends in `text`: LF, CR LF or CR.
pub(crate) fn line_ends(text: &[u8]) -> u64 {
    let ends = memchr2_iter(b'\n', b'\r', text);
    ends.filter(|&at| !text[at..].starts_with(b"\r\n")).count() as u64
}
