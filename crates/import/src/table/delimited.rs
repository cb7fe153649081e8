//! Reads the rows of delimited text.
//!
//! Invariant: a row whose number of fields differs from the header's is invalid, because its values
//! may have shifted, unless all rows differ alike by delimiters at the end of lines.

use std::io::BufRead;

use headcount_model::BYTE_ORDER_MARK;

use super::csv::{self, CsvFault, Dialect, RecordExtent};
use super::detect::{RowFormat, allowed, announced, line_end};
use super::directives;
use super::header::{Header, has_columns};
use super::{TableRecord, is_like_time, without_marks};
use crate::buffer::{Buffer, line_ends};
use crate::options::ColumnRole;
use crate::rows::{RowValidator, Undated};
use crate::total::says_total;
use crate::value::Value;
use crate::{FileFormat, FileReadError, ROW_BYTES_MAX, RowProblem, Warning};

/// How many further rows must end like the first, before a delimiter there is taken for a habit.
/// A pipe waits only for one.
const AGREEING_ROWS: usize = 10;
const MAY_BE_GROUPED: &str = "the rows have more fields than the header, and three digits after an \
    amount, as if 1,250 lacked its quotes; quote such amounts. If the rows only end with a comma, \
    add --decimal '.'";

pub(crate) fn read(
    text: &mut Buffer<'_>,
    mut format: RowFormat,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    rows.detected.delimiter = Some(format.dialect.delimiter.into());
    rows.begin(FileFormat::Csv)?;
    let mut record = TableRecord::default();
    while text.has_more()? {
        let mark = BYTE_ORDER_MARK.as_bytes();
        if rows.options.no_header && text.head()?.starts_with(mark) {
            text.consume(mark.len());
        }
        if format.has_directives && text.buffered().starts_with(b"#") {
            format.take_directive(text, rows)?;
            continue;
        }
        record.line = rows.lines + 1;
        format.dialect.width = format.header.width;
        let mut parsed = csv::peek(text, 0, format.dialect, &mut record)?;
        if let Ok(extent) = parsed
            && format.header.row_width.is_none()
            && !record.is_blank()
            && format.header.is_padded(&record)
        {
            format.header.row_width = Some(format.row_width(text, &record, extent, rows)?);
        }
        let fits = parsed.is_ok() && (format.fits(&record) || record.is_blank());
        if !fits && format.takes_other_header(text, rows)? {
            continue;
        }
        if let Ok(extent @ RecordExtent { lines: 2.., .. }) = parsed
            && format.has_stray_quote(&record, &text.buffered()[..extent.bytes], rows)?
        {
            parsed = Err((RowProblem::Unclosed, 0));
        }
        match parsed {
            Ok(extent) => {
                rows.lines += extent.lines;
                format.take(&record, &text.buffered()[..extent.bytes], rows)?;
                text.consume(extent.bytes);
            }
            Err(fault) => reject(text, fault, rows)?,
        }
    }
    Ok(())
}

fn reject(
    text: &mut Buffer<'_>,
    (problem, at): CsvFault,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    rows.lines += line_ends(&text.buffered()[..at]) + 1;
    rows.invalid(rows.lines, &problem)?;
    text.consume(at);
    Ok(text.skip_line()?)
}

impl RowFormat {
    /// Whether a record has the fields of a row.
    fn fits(&self, record: &TableRecord) -> bool {
        let Header {
            width, row_width, ..
        } = self.header;
        // Some servers end each field with a space.
        let is_spaced = self.has_directives && self.dialect.delimiter == b' ';
        let is_usual = record.len() == row_width.unwrap_or(width);
        if record.len() == width {
            is_usual || is_spaced
        } else {
            (is_usual || is_spaced && record.len() == width + 1) && self.header.is_padded(record)
        }
    }

    /// The number of fields of the rows, the `first` of which is padded. If a row soon after it has
    /// the header's number instead, the first row has shifted, as by an unquoted `1,250`.
    fn row_width(
        &self,
        text: &mut Buffer<'_>,
        first: &TableRecord,
        extent: RecordExtent,
        rows: &RowValidator<'_>,
    ) -> Result<usize, FileReadError> {
        let mut offset = extent.bytes;
        let mut record = TableRecord::default();
        let mut may_be_grouped = self.may_be_grouped(first, rows);
        for _ in 0..if rows.is_pipe() { 1 } else { AGREEING_ROWS } {
            if offset > ROW_BYTES_MAX || text.peek(offset)?.is_none() {
                break;
            }
            let Ok(extent) = csv::peek(text, offset, self.dialect, &mut record)? else {
                break;
            };
            let is_row = !record.is_blank()
                && self
                    .header
                    .is_dated(|at, _| Value::Text(record.cell(at).into()))
                && !record.filled().take(1).any(says_total)
                && !self.header.is_repeated(&record);
            let has_shifted = (first.len()..record.len()).any(|at| !record.cell(at).is_empty());
            if is_row && record.len() == self.header.width && !has_shifted {
                return Ok(record.len());
            }
            may_be_grouped &= !is_row || self.may_be_grouped(&record, rows);
            offset += extent.bytes;
        }
        if may_be_grouped {
            return Err(FileReadError::Line(first.line, MAY_BE_GROUPED.to_owned()));
        }
        Ok(first.len())
    }

    /// Whether a padded record has an amount and then three digits, as an unquoted `1,250` gives.
    fn may_be_grouped(&self, record: &TableRecord, rows: &RowValidator<'_>) -> bool {
        let has_digits = |at: usize, least: usize| {
            (least..=3).contains(&record.cell(at).len())
                && record.cell(at).iter().all(u8::is_ascii_digit)
        };
        let readings = rows.options.readings.as_ref();
        let mut amounts = self.header.places.cells_of(ColumnRole::Amount);
        self.dialect.delimiter == b','
            && record.len() > self.header.width
            && readings.is_some_and(|readings| readings.decimal.is_none())
            && amounts.any(|at| has_digits(at, 1) && has_digits(at + 1, 3))
    }

    /// Processes a record whose source text is `raw`.
    fn take(
        &mut self,
        record: &TableRecord,
        raw: &[u8],
        rows: &mut RowValidator<'_>,
    ) -> Result<(), FileReadError> {
        if self.header.absorbs(record, rows)? {
            return Ok(());
        }
        let text = record
            .text
            .strip_prefix(BYTE_ORDER_MARK.as_bytes())
            .unwrap_or(&record.text);
        let is_sep = text.get(3) == Some(&b'=') && announced(raw).is_some();
        let is_title = |title: &TableRecord| {
            title.text == text && title.cells().skip(1).eq(record.cells().skip(1))
        };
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
        let width = *self.header.row_width.get_or_insert(self.header.width);
        if !self.fits(record) {
            let id = self.header.places.cells_of(ColumnRole::Id).next();
            let id = id.map_or(&[][..], |at| record.cell(at));
            let row = Undated::new(
                record.line,
                id,
                record.filled(),
                RowProblem::Width(record.len(), width),
            );
            // A file that is cut off lacks its last line end.
            let is_whole = raw.ends_with(b"\n") || row.says_total || rows.follows_undated(row.line);
            return if record.len() < width && is_whole && self.header.is_footer(record) {
                rows.add_undated(row)
            } else {
                rows.invalid(row.line, &row.problem)
            };
        }
        rows.trimmed += u64::from(record.trimmed);
        let cell = |at: usize, _| Value::Text(record.cell(at).into());
        self.header.row(record, cell, rows)
    }

    /// Consumes a directive. A restarted server writes `#Fields:` again, maybe with other fields.
    fn take_directive(
        &mut self,
        text: &mut Buffer<'_>,
        rows: &mut RowValidator<'_>,
    ) -> Result<(), FileReadError> {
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
        rows: &mut RowValidator<'_>,
    ) -> Result<bool, FileReadError> {
        let mut record = TableRecord {
            line: rows.lines + 1,
            ..TableRecord::default()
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
    /// mark. A record that is also a valid row is taken for one, with a warning, unless each of its
    /// lines has a time in the right place.
    fn has_stray_quote(
        &self,
        record: &TableRecord,
        raw: &[u8],
        rows: &mut RowValidator<'_>,
    ) -> Result<bool, FileReadError> {
        let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
        let fields = |line: &[u8]| line.split(|byte| *byte == self.dialect.delimiter).count();
        let lines = raw.split(is_end).filter(|line| !line.is_empty());
        let like_rows = lines
            .clone()
            .filter(|line| fields(line) >= self.header.width)
            .count();
        if like_rows * 2 <= lines.clone().count() {
            return Ok(false);
        }
        let is_broken = |cell: &&[u8]| cell.iter().any(is_end);
        let is_invalid = !self.fits(record)
            || self
                .header
                .places
                .cells
                .iter()
                .any(|&at| is_broken(&record.cell(at)));
        let time_at = self.header.places.cells_of(ColumnRole::Time).next();
        let has_time = |line: &[u8]| {
            let mut cells = line.split(|byte| *byte == self.dialect.delimiter);
            let time = time_at.and_then(|at| cells.nth(at));
            fields(line) == self.header.width && time.is_some_and(is_like_time)
        };
        // Two lines may well be one value, whose second half must not become an item.
        if is_invalid && like_rows > 2 || lines.clone().all(has_time) {
            return Ok(true);
        }
        let example = record.cells().find(is_broken).unwrap_or_default();
        rows.warn(record.line, Warning::QuotedRows, example)?;
        Ok(false)
    }
}
