//! Reads the rows of delimited text.
//!
//! Invariant: a row whose number of fields differs from the header's is invalid: its values may
//! have shifted.

use std::io::BufRead;

use headcount_model::BYTE_ORDER_MARK;

use super::csv::{self, Dialect, Extent, Fault};
use super::detect::{Layout, allowed, announced, line_end};
use super::directives;
use super::header::{Header, has_columns};
use super::{Record, without_marks};
use crate::buffer::{Buffer, line_ends};
use crate::rows::Rows;
use crate::value::Value;
use crate::{Format, Problem, ReadError, Warning};

pub(crate) fn read(
    text: &mut Buffer<'_>,
    mut layout: Layout,
    rows: &mut Rows<'_>,
) -> Result<(), ReadError> {
    rows.detected.delimiter = Some(layout.dialect.delimiter.into());
    rows.begin(Format::Csv)?;
    let mut record = Record::default();
    while text.has_more()? {
        let mark = BYTE_ORDER_MARK.as_bytes();
        if rows.options.no_header && text.head()?.starts_with(mark) {
            text.consume(mark.len());
        }
        if layout.has_directives && text.buffered().starts_with(b"#") {
            layout.take_directive(text, rows)?;
            continue;
        }
        record.line = rows.lines + 1;
        layout.dialect.width = layout.header.width;
        let mut parsed = csv::peek(text, 0, layout.dialect, &mut record)?;
        let fits = parsed.is_ok() && (record.len() == layout.header.width || record.is_blank());
        if !fits && layout.takes_other_header(text, rows)? {
            continue;
        }
        if let Ok(extent @ Extent { lines: 2.., .. }) = parsed
            && layout.has_stray_quote(&record, &text.buffered()[..extent.bytes], rows)?
        {
            parsed = Err((Problem::Unclosed, 0));
        }
        match parsed {
            Ok(extent) => {
                rows.lines += extent.lines;
                layout.take(&record, &text.buffered()[..extent.bytes], rows)?;
                text.consume(extent.bytes);
            }
            Err(fault) => reject(text, fault, rows)?,
        }
    }
    Ok(())
}

fn reject(
    text: &mut Buffer<'_>,
    (problem, at): Fault,
    rows: &mut Rows<'_>,
) -> Result<(), ReadError> {
    rows.lines += line_ends(&text.buffered()[..at]) + 1;
    rows.invalid(rows.lines, &problem)?;
    text.consume(at);
    Ok(text.skip_line()?)
}

impl Layout {
    /// Processes a record whose source text is `raw`.
    fn take(&mut self, record: &Record, raw: &[u8], rows: &mut Rows<'_>) -> Result<(), ReadError> {
        if self.header.absorbs(record, rows)? {
            return Ok(());
        }
        let text = record
            .text
            .strip_prefix(BYTE_ORDER_MARK.as_bytes())
            .unwrap_or(&record.text);
        let is_sep = text.get(3) == Some(&b'=') && announced(raw).is_some();
        let is_title =
            |title: &Record| title.text == text && title.cells().skip(1).eq(record.cells().skip(1));
        if text.is_empty() || is_sep || self.titles.iter().any(is_title) {
            return Ok(());
        }
        if self.is_one_name && (record.len() == 1 || !raw.trim_ascii().starts_with(b"\"")) {
            let id = if record.len() == 1 {
                record.cell(0)
            } else {
                raw.trim_ascii()
            };
            let id = if record.is_marked {
                without_marks(id)
            } else {
                id
            };
            return rows.row(record.line, |_| Value::Joined(id.to_vec()));
        }
        // Some servers end each field with a space.
        let is_padded = self.has_directives
            && self.dialect.delimiter == b' '
            && record.len() == self.header.width + 1
            && record.cell(self.header.width).is_empty();
        if record.len() != self.header.width && !is_padded {
            return rows.invalid(
                record.line,
                &Problem::Width(record.len(), self.header.width),
            );
        }
        rows.trimmed += u64::from(record.trimmed);
        let cell = |at: usize, _| Value::Text(record.cell(at).into());
        self.header.row(record, cell, rows)
    }

    /// Consumes a directive. A restarted server writes `#Fields:` again, maybe with other fields.
    fn take_directive(
        &mut self,
        text: &mut Buffer<'_>,
        rows: &mut Rows<'_>,
    ) -> Result<(), ReadError> {
        let end = line_end(text, 0)?;
        rows.lines += 1;
        if let Some((names, _)) = directives::fields(&text.buffered()[..end], rows.lines) {
            self.header = Header::named(&names, rows)?;
        }
        Ok(text.skip_line()?)
    }

    /// Consumes the next record if it is the header of a concatenated file with another delimiter.
    fn takes_other_header(
        &mut self,
        text: &mut Buffer<'_>,
        rows: &mut Rows<'_>,
    ) -> Result<bool, ReadError> {
        let mut record = Record {
            line: rows.lines + 1,
            ..Record::default()
        };
        for delimiter in allowed(rows.options) {
            let dialect = Dialect {
                delimiter,
                width: 0,
                ..self.dialect
            };
            if delimiter != self.dialect.delimiter
                && let Ok(extent) = csv::peek(text, 0, dialect, &mut record)?
                && record.len() > 1
                && has_columns(&record, rows)
                && self.header.absorbs(&record, rows)?
            {
                self.dialect = dialect;
                rows.lines += extent.lines;
                text.consume(extent.bytes);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a multi-line record is really several rows between a stray quote and, say, an inch
    /// mark. If the record is also a valid row, that is undecidable and only causes a warning.
    fn has_stray_quote(
        &self,
        record: &Record,
        raw: &[u8],
        rows: &mut Rows<'_>,
    ) -> Result<bool, ReadError> {
        let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
        let fields = |line: &[u8]| line.split(|byte| *byte == self.dialect.delimiter).count();
        let lines = raw.split(is_end).filter(|line| !line.is_empty());
        let like_rows = lines
            .clone()
            .filter(|line| fields(line) >= self.header.width)
            .count();
        if like_rows * 2 <= lines.count() {
            return Ok(false);
        }
        let is_broken = |cell: &&[u8]| cell.iter().any(is_end);
        let is_invalid = record.len() != self.header.width
            || self
                .header
                .places
                .cells
                .iter()
                .any(|&at| is_broken(&record.cell(at)));
        // Two lines may well be one value, whose second half must not become an item.
        if is_invalid && like_rows > 2 {
            return Ok(true);
        }
        let example = record.cells().find(is_broken).unwrap_or_default();
        rows.warn(record.line, Warning::QuotedRows, example)?;
        Ok(false)
    }
}
