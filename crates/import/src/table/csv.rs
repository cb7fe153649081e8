//! Splits one record of delimited text (RFC 4180) off the input.
//!
//! Invariant: a record is parsed as written or rejected, and parsing can resume at the line after
//! an error. No error makes one record swallow others.
//!
//! The crate `csv` is not strict: "this reader will never return an error and will always find *a*
//! parse" (csv-core). With an unclosed quote it reads all rows up to the next quote as one field.
//! In addition to the RFC, lines may end with LF or CR alone, a quote inside an unquoted field is
//! text, and spaces and tabs around a field are removed unless they are inside quotes.

use headcount_model::BYTE_ORDER_MARK;
use headcount_model::plural::counted_as;
use memchr::{memchr2, memchr3};

use super::TableRecord;
use crate::buffer::{Buffer, line_ends};
use crate::{FileReadError, Quotes, ROW_BYTES_MAX, RowProblem};

/// How records are written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub delimiter: u8,
    pub quotes: Quotes,
    /// The number of fields; 0 if it is not known.
    pub width: usize,
    /// Whether lines end with LF, so that a lone CR may be part of a field.
    pub has_lf: bool,
}

/// The extent of a record with its line end.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordExtent {
    pub bytes: usize,
    pub lines: u64,
}

/// A problem, and its offset in the record. The line after that offset begins another record.
pub(super) type CsvFault = (RowProblem, usize);

/// Parses the record at `offset` of the input into `record`, and consumes nothing.
pub(super) fn peek(
    input: &mut Buffer<'_>,
    offset: usize,
    dialect: Dialect,
    record: &mut TableRecord,
) -> Result<Result<RecordExtent, CsvFault>, FileReadError> {
    loop {
        let all = &input.buffered()[offset..];
        let fits = all.len() <= ROW_BYTES_MAX;
        let mut parser = Parser {
            text: &all[..all.len().min(ROW_BYTES_MAX)],
            is_last: input.is_last && fits,
            dialect,
            lines: 1,
        };
        match parser.record(record) {
            Ok(bytes) => {
                return Ok(Ok(RecordExtent {
                    bytes,
                    lines: parser.lines,
                }));
            }
            Err(Stop::Short((problem, _))) if fits => {
                match input.extend().map_err(FileReadError::from) {
                    Err(FileReadError::Stopped) if problem == RowProblem::Unclosed => {
                        let lines = line_ends(&input.buffered()[offset..]);
                        let subject = counted_as(lines, "line is", "lines are");
                        let why = format!("a quote is still open, so {subject} not loaded");
                        return Err(FileReadError::Line(record.line, why));
                    }
                    extended => extended?,
                }
            }
            Err(Stop::Short(fault) | Stop::Bad(fault)) => return Ok(Err(fault)),
        };
    }
}

enum Stop {
    /// The record continues past the buffered text. The fault applies if no more may be read.
    Short(CsvFault),
    Bad(CsvFault),
}

struct Parser<'a> {
    text: &'a [u8],
    is_last: bool,
    dialect: Dialect,
    lines: u64,
}

impl Parser<'_> {
    /// Returns the size of the record.
    fn record(&mut self, record: &mut TableRecord) -> Result<usize, Stop> {
        record.clear();
        let mut at = match self.text.strip_prefix(BYTE_ORDER_MARK.as_bytes()) {
            Some([b'"', ..]) => BYTE_ORDER_MARK.len(),
            _ => 0,
        };
        record.is_marked = self.text[at..].starts_with(BYTE_ORDER_MARK.as_bytes());
        loop {
            let start = self.after_spaces(at);
            record.trimmed |= start > at;
            at = match self.text.get(start) {
                Some(b'"') if self.dialect.quotes != Quotes::None => self.quoted(start, record)?,
                _ => self.unquoted(start, record)?,
            };
            record.end_cell();
            match self.byte(at)? {
                None => return Ok(at),
                Some(b'\r') if self.byte(at + 1)? == Some(b'\n') => return Ok(at + 2),
                Some(b'\r' | b'\n') => return Ok(at + 1),
                Some(_) => at += 1,
            }
        }
    }

    /// The byte at an offset; `None` at the end of the input.
    fn byte(&self, at: usize) -> Result<Option<u8>, Stop> {
        match self.text.get(at) {
            None if !self.is_last => Err(Stop::Short((RowProblem::TooLong, at))),
            byte => Ok(byte.copied()),
        }
    }

    fn after_spaces(&self, at: usize) -> usize {
        let is_space =
            |byte: &&u8| matches!(byte, b' ' | b'\t') && **byte != self.dialect.delimiter;
        at + self.text[at..].iter().take_while(is_space).count()
    }

    /// Reads a field. Returns the offset of the delimiter or line end after it.
    fn unquoted(&self, start: usize, record: &mut TableRecord) -> Result<usize, Stop> {
        let mut end = start;
        loop {
            let rest = &self.text[end..];
            end += memchr3(self.dialect.delimiter, b'\n', b'\r', rest).unwrap_or(rest.len());
            if self.byte(end)? != Some(b'\r')
                || end == 0
                || self.ends_line(end, record.len() + 1)?
            {
                break;
            }
            end += 1;
        }
        let text = self.text[start..end].trim_ascii_end();
        record.trimmed |= text.len() < end - start;
        record.text.extend_from_slice(text);
        Ok(end)
    }

    /// Whether the CR at `at`, in field number `fields`, ends the line. Where lines end with LF, it
    /// does only between two rows: `paste` and `awk` leave CRs inside of lines.
    fn ends_line(&self, at: usize, fields: usize) -> Result<bool, Stop> {
        let Dialect {
            delimiter,
            width,
            has_lf,
            ..
        } = self.dialect;
        if !has_lf || matches!(self.byte(at + 1)?, None | Some(b'\n')) {
            return Ok(true);
        }
        let rest = &self.text[at + 1..];
        let next = memchr3(delimiter, b'\n', b'\r', rest).unwrap_or(rest.len());
        let has_delimiter = self.byte(at + 1 + next)? == Some(delimiter);
        Ok(match width {
            0 | 1 => next > 0,
            _ => fields >= width && has_delimiter,
        })
    }

    /// Reads the field whose quote is at `opened`. Returns as [`Self::unquoted`] does.
    fn quoted(&mut self, opened: usize, record: &mut TableRecord) -> Result<usize, Stop> {
        let mut at = opened + 1;
        let escape = match self.dialect.quotes {
            Quotes::Backslash => b'\\',
            _ => b'"',
        };
        loop {
            let Some(length) = memchr2(b'"', escape, &self.text[at..]) else {
                return Err(match memchr2(b'\n', b'\r', &self.text[opened..]) {
                    _ if self.is_last => Stop::Bad((RowProblem::Unclosed, opened)),
                    Some(_) => Stop::Short((RowProblem::Unclosed, opened)),
                    None => Stop::Short((RowProblem::TooLong, opened)),
                });
            };
            record.text.extend_from_slice(&self.text[at..at + length]);
            at += length + 1;
            match (self.text[at - 1], self.byte(at)?) {
                (_, Some(b'"')) | (b'\\', Some(b'\\')) => record.text.push(self.text[at]),
                (b'"', _) => break,
                (backslash, _) => {
                    record.text.push(backslash);
                    continue;
                }
            }
            at += 1;
        }
        let end = self.after_spaces(at);
        let lines = line_ends(&self.text[opened..at]);
        record.trimmed |= end > at;
        self.lines += lines;
        match self.byte(end)? {
            None | Some(b'\n' | b'\r') => Ok(end),
            Some(byte) if byte == self.dialect.delimiter => Ok(end),
            // The quote that seems to close the field belongs to a later row.
            Some(_) if lines > 0 => Err(Stop::Bad((RowProblem::Unclosed, opened))),
            Some(_) => Err(Stop::Bad((RowProblem::BehindQuote, opened))),
        }
    }
}
