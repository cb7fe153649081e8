//! Splits JSON into rows: NDJSON lines, or the elements of arrays, possibly in a wrapper object.
//!
//! Invariant: only one row is in memory. An unclosed array is an error, because the file may be
//! truncated.

mod cloud_event;
mod fields;
mod long;
mod nested;
pub(crate) mod object;
pub(crate) mod posted;
mod reading;
mod scan;
mod wanted;

use std::io::{self, BufRead, Read};

use headcount_model::BYTE_ORDER_MARK;
use memchr::memchr;

use self::fields::WantedFields;
use self::scan::JsonScanner;
use crate::buffer::{Buffer, line_ends};
use crate::rows::RowValidator;
use crate::{FileFormat, FileReadError, ROW_BYTES_MAX, RowProblem};

/// Whether an object or an array of objects begins at `offset`, and not a title in brackets.
pub(crate) fn begins_at(text: &mut Buffer<'_>, offset: usize) -> io::Result<bool> {
    let mut opened = None;
    for at in offset..offset + ROW_BYTES_MAX {
        match (opened, text.peek(at)?) {
            (_, Some(b' ' | b'\t')) | (Some(_), Some(b'\n' | b'\r')) => {}
            (None, byte @ Some(b'{' | b'[')) => opened = byte,
            (Some(b'{'), Some(b'"')) | (Some(b'['), Some(b'{')) => return Ok(true),
            _ => break,
        }
    }
    Ok(false)
}

pub(crate) fn read(
    text: &mut Buffer<'_>,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let format = match rows.options.format {
        Some(FileFormat::Ndjson) => FileFormat::Ndjson,
        named => detect(text, named == Some(FileFormat::Json))?,
    };
    // Defer `Event::Detected`: the first object shows whether the rows are in a nested array.
    (rows.detected.format, rows.is_detected_untold) = (format.name(), true);
    let mut fields = WantedFields::default();
    match format {
        FileFormat::Ndjson => read_lines(text, &mut fields, rows)?,
        _ => read_values(text, &mut fields, rows)?,
    }
    fields.finish(rows)
}

/// Assumes NDJSON unless the first line shows otherwise: only NDJSON can resume after any bad row.
fn detect(text: &mut Buffer<'_>, is_named_json: bool) -> io::Result<FileFormat> {
    if text.head()?.trim_ascii_start().starts_with(b"[") && begins_at(text, 0)? {
        return Ok(FileFormat::Json);
    }
    let length = line_length(text)?;
    let line = text.buffered()[..length].trim_ascii();
    let is_json = match (line, JsonScanner::default().end(line)) {
        ([b'[', ..], end) => end.is_none_or(|end| end == line.len()),
        ([b'{', ..], Some(end)) => matches!(line[end..].trim_ascii(), [b'{' | b',', ..]),
        ([b'{'] | [b'{', .., b'['], None) => true,
        _ => is_named_json,
    };
    Ok(if is_json {
        FileFormat::Json
    } else {
        FileFormat::Ndjson
    })
}

/// The length of the next line without its LF. Stops reading once the line exceeds the row limit.
fn line_length(text: &mut Buffer<'_>) -> io::Result<usize> {
    let mut seen = 0;
    loop {
        if let Some(length) = memchr(b'\n', &text.buffered()[seen..]) {
            return Ok(seen + length);
        }
        seen = text.buffered().len();
        if seen > ROW_BYTES_MAX || !text.extend()? {
            return Ok(seen);
        }
    }
}

fn read_lines(
    text: &mut Buffer<'_>,
    fields: &mut WantedFields,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    while text.has_more()? {
        let length = line_length(text)?;
        rows.lines += 1;
        if length > ROW_BYTES_MAX && may_be_around(text, fields, rows) {
            if read_long(text, true, fields, rows)? {
                // Concatenated files may have no line end between their objects.
                rows.lines -= u64::from(text.has_more()?);
            } else {
                text.skip_until(b'\n')?;
            }
            continue;
        }
        let line = &text.buffered()[..length];
        let line = line
            .strip_prefix(BYTE_ORDER_MARK.as_bytes())
            .unwrap_or(line);
        if length > ROW_BYTES_MAX {
            rows.invalid(rows.lines, &RowProblem::JsonTooLong)?;
        } else if !line.trim_ascii().is_empty() {
            take(rows.lines, line, fields, rows)?;
        }
        text.consume(length);
        text.skip_until(b'\n')?;
    }
    Ok(())
}

/// Reads objects and arrays of objects that follow each other. Commas between rows carry no
/// meaning, so one too many or too few is no error.
fn read_values(
    text: &mut Buffer<'_>,
    fields: &mut WantedFields,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let mut line = rows.lines + 1;
    let mut before = 0;
    while let Some(byte) = text.peek(0)? {
        let is_pair = (before, byte) == (b'\r', b'\n');
        before = byte;
        if !is_pair {
            rows.lines = line;
        }
        match (byte, rows.context.element) {
            (b'\n' | b'\r', _) => line += u64::from(!is_pair),
            (b' ' | b'\t' | b',', _) => {}
            (b'[', None) => rows.context.element = Some(0),
            (b']', Some(_)) => rows.context.element = None,
            (0xef, None) if text.head()?.starts_with(BYTE_ORDER_MARK.as_bytes()) => text.consume(2),
            _ => {
                rows.context.element = rows.context.element.map(|number| number + 1);
                read_value(text, fields, rows)?;
                line = rows.lines;
                continue;
            }
        }
        text.consume(1);
    }
    match rows.context.element {
        Some(_) => Err(unfinished(rows.lines, "the JSON array")),
        None => Ok(()),
    }
}

/// Reads the value that begins on line `rows.lines`.
fn read_value(
    text: &mut Buffer<'_>,
    fields: &mut WantedFields,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let line = rows.lines;
    let mut scanner = JsonScanner::default();
    let mut seen = 0;
    let mut is_too_long = false;
    let end = loop {
        let end = scanner.end(&text.buffered()[seen..]).map(|end| seen + end);
        let is_long = end.unwrap_or(text.buffered().len()) > ROW_BYTES_MAX;
        if is_long && !is_too_long && may_be_around(text, fields, rows) {
            return read_long(text, false, fields, rows).map(drop);
        }
        if let Some(end) = end {
            break end;
        }
        seen = text.buffered().len();
        if seen > ROW_BYTES_MAX {
            is_too_long = true;
            text.consume(std::mem::take(&mut seen));
        }
        if !text.extend()? {
            return Err(unfinished(line, "the JSON value that begins here"));
        }
    };
    rows.lines += scanner.line_ends;
    if is_too_long || end > ROW_BYTES_MAX {
        rows.invalid(line, &RowProblem::JsonTooLong)?;
    } else {
        take(line, &text.buffered()[..end], fields, rows)?;
    }
    text.consume(end);
    Ok(())
}

/// Processes a row, or the rows in a wrapper's array.
#[inline]
fn take(
    line: u64,
    json: &[u8],
    fields: &mut WantedFields,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let Some(array) = fields.take(line, json, rows)? else {
        return Ok(());
    };
    let before = &json[..array.as_ptr().addr() - json.as_ptr().addr()];
    read_inside(line + line_ends(before), array.as_bytes(), fields, rows)
}

fn may_be_around(text: &Buffer<'_>, fields: &WantedFields, rows: &RowValidator<'_>) -> bool {
    fields.may_have_array(rows) && text.buffered().trim_ascii_start().starts_with(b"{")
}

/// Reads an object that exceeds the row limit. Returns whether it was a wrapper around rows.
fn read_long(
    text: &mut Buffer<'_>,
    is_line: bool,
    fields: &mut WantedFields,
    rows: &mut RowValidator<'_>,
) -> Result<bool, FileReadError> {
    let line = rows.lines;
    let long = long::read(text, is_line)?;
    if !is_line && !long.is_complete {
        return Err(unfinished(line, "the JSON value that begins here"));
    }
    rows.lines += if is_line { 0 } else { long.line_ends };
    match long.array {
        Some(array) if fields.takes_array(line, &array.around, rows)? => {
            read_inside(line + array.line_ends, array.json, fields, rows).map(|()| true)
        }
        _ => rows.invalid(line, &RowProblem::JsonTooLong).map(|()| false),
    }
}

/// Reads the rows of an object's array, which begins on `line`.
fn read_inside(
    line: u64,
    array: impl Read,
    fields: &mut WantedFields,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let lines = std::mem::replace(&mut rows.lines, line - 1);
    fields.is_inside = true;
    read_values(&mut Buffer::new(Box::new(array)), fields, rows)?;
    (rows.lines, fields.is_inside) = (lines, false);
    Ok(())
}

fn unfinished(line: u64, what: &str) -> FileReadError {
    let why = format!("{what} has no end: the file is cut off, or a bracket or a quote is missing");
    FileReadError::Line(line, why)
}
