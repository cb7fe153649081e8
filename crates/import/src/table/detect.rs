//! Finds the delimiter and the header of text, or finds that it is JSON.
//!
//! Invariant: a delimiter is chosen only if it yields the wanted column names or, without a header,
//! if no other delimiter fits. Detection never waits for input beyond the deciding line.

use std::io::{self, BufRead};

use headcount_model::BYTE_ORDER_MARK;
use memchr::{memchr_iter, memchr2};

use super::TableRecord;
use super::csv::{self, Dialect};
use super::directives;
use super::header::{self, Header, SEARCHED_MAX};
use crate::buffer::Buffer;
use crate::names::is_named;
use crate::names::parts;
use crate::rows::RowValidator;
use crate::{FileFormat, FileReadError, ImportOptions, ROW_BYTES_MAX, json, parse_delimiter};

/// The delimiters that are detected. The first that fits a header wins.
const DELIMITERS: [u8; 4] = *b",;\t|";

/// How the rows of delimited text are read.
pub(crate) struct RowFormat {
    pub(super) dialect: Dialect,
    pub(super) header: Header,
    /// The records above the header, which a concatenated file may repeat.
    pub(super) titles: Vec<TableRecord>,
    /// Whether lines that begin with `#` are directives instead of rows.
    pub(super) has_directives: bool,
    /// Whether the whole header line equals the id column's name, such as `a,b`. A column with the
    /// whole name wins, so each line is an id verbatim. Joining plain cells gives the same id.
    pub(super) is_one_name: bool,
}

impl RowFormat {
    fn new(dialect: Dialect, header: Header) -> Self {
        Self {
            dialect,
            header,
            titles: Vec::new(),
            has_directives: false,
            is_one_name: false,
        }
    }
}

/// The delimiters that the options allow.
pub(super) fn allowed(options: &ImportOptions) -> Vec<u8> {
    let tab = (options.format == Some(FileFormat::Tsv)).then_some(b'\t');
    options
        .delimiter
        .or(tab)
        .map_or(DELIMITERS.to_vec(), |named| vec![named])
}

/// The delimiter of a line such as `sep=;`, which Excel understands.
pub(super) fn announced(line: &[u8]) -> Option<u8> {
    let line = str::from_utf8(line)
        .ok()?
        .trim_start_matches(BYTE_ORDER_MARK);
    let (key, value) = line.trim_matches(['"', '\r', '\n']).split_once('=')?;
    key.eq_ignore_ascii_case("sep")
        .then(|| parse_delimiter(value).ok())?
}

/// Consumes the text up to its first row. `None` if it is JSON or empty; then no row is consumed.
pub(crate) fn row_format(
    text: &mut Buffer<'_>,
    rows: &mut RowValidator<'_>,
) -> Result<Option<RowFormat>, FileReadError> {
    let options = rows.options;
    let may_be_json = options.format.is_none();
    let mut candidates: Vec<_> = allowed(options)
        .into_iter()
        .map(|delimiter| (delimiter, Vec::new()))
        .collect();
    let mut offset = 0;
    let mut line = rows.lines;
    let mut searched = 0;
    let mut fields = None;
    while searched < SEARCHED_MAX && offset < ROW_BYTES_MAX && text.peek(offset)?.is_some() {
        if may_be_json && json::begins_at(text, offset)? {
            return Ok(None);
        }
        let end = line_end(text, offset)?;
        let content = &text.buffered()[offset..end];
        line += 1;
        if let Some(delimiter) = announced(content) {
            candidates = vec![(options.delimiter.unwrap_or(delimiter), Vec::new())];
        } else if content
            .iter()
            .any(|byte| !byte.is_ascii_whitespace() && !DELIMITERS.contains(byte))
        {
            searched += 1;
            if options.no_header {
                let delimiters: Vec<u8> =
                    candidates.iter().map(|(delimiter, _)| *delimiter).collect();
                return without_header(text, &delimiters, rows).map(Some);
            }
            if let Some((names, separator)) = directives::fields(content, line) {
                if let Some(format) = try_fields(text, end, &names, separator, rows)? {
                    return Ok(Some(format));
                }
                fields = Some(names);
            }
            if let Some(format) = try_header(text, offset, line, &mut candidates, rows)? {
                return Ok(Some(format));
            }
        }
        offset = end;
        if searched == 0 {
            text.consume(std::mem::take(&mut offset));
            rows.lines = line;
        }
    }
    let is_csv = !may_be_json || rows.name.to_ascii_lowercase().ends_with(".csv");
    let could_be_json = matches!(text.buffered().trim_ascii_start(), [] | [b'{' | b'[', ..]);
    // Spark writes an empty part file without a header.
    let is_empty_part = searched == 0 && rows.path.argument.is_some();
    if options.no_header || is_empty_part || (could_be_json && !is_csv) {
        return Ok(None);
    }
    Err(match fields {
        Some(names) => header::not_found([&names].into_iter(), rows),
        None => not_found(&candidates, rows),
    })
}

/// The error if no header is found. `candidates` has the records as split by each delimiter.
fn not_found(candidates: &[(u8, Vec<TableRecord>)], rows: &mut RowValidator<'_>) -> FileReadError {
    // The true delimiter splits most lines; another one may split a single line more often.
    let split = |records: &[TableRecord]| records.iter().filter(|record| record.len() > 1).count();
    let likeliest = candidates
        .iter()
        .rev()
        .max_by_key(|(_, records)| split(records));
    rows.detected.delimiter = likeliest.map(|(delimiter, _)| char::from(*delimiter));
    header::not_found(likeliest.iter().flat_map(|(_, records)| records), rows)
}

/// The row format of a W3C log, if the directive that ends at `end` has the wanted `names`.
fn try_fields(
    text: &mut Buffer<'_>,
    end: usize,
    names: &TableRecord,
    separator: u8,
    rows: &mut RowValidator<'_>,
) -> Result<Option<RowFormat>, FileReadError> {
    if !header::has_columns(names, rows) {
        return Ok(None);
    }
    let mut row = end..line_end(text, end)?;
    while matches!(text.buffered()[row.clone()], [b'#' | b'\r' | b'\n', ..])
        && row.end < ROW_BYTES_MAX
    {
        row = row.end..line_end(text, row.end)?;
    }
    let found = directives::delimiter(separator, &text.buffered()[row.clone()]);
    let dialect = |delimiter| Dialect {
        delimiter,
        quotes: rows.options.quotes,
        width: 0,
        has_lf: true,
    };
    // The directive may be a comment above an ordinary header.
    let mut record = TableRecord::default();
    for delimiter in allowed(rows.options) {
        let is_read = csv::peek(text, row.start, dialect(delimiter), &mut record)?.is_ok();
        if is_read && header::has_columns(&record, rows) {
            return Ok(None);
        }
    }
    let dialect = dialect(rows.options.delimiter.unwrap_or(found));
    let header = Header::first(names, &[], rows)?;
    text.consume(end);
    rows.lines = names.line;
    Ok(Some(RowFormat {
        has_directives: true,
        ..RowFormat::new(dialect, header)
    }))
}

/// The offset after the line at `offset`. Stops reading once the line exceeds the row limit.
pub(super) fn line_end(text: &mut Buffer<'_>, offset: usize) -> io::Result<usize> {
    loop {
        if let Some(length) = memchr2(b'\n', b'\r', &text.buffered()[offset..]) {
            let end = offset + length + 1;
            let is_pair = text.buffered()[end - 1] == b'\r' && text.peek(end)? == Some(b'\n');
            return Ok(end + usize::from(is_pair));
        }
        if text.buffered().len() - offset > ROW_BYTES_MAX || !text.extend()? {
            return Ok(text.buffered().len());
        }
    }
}

/// Reads the record at `offset` with each delimiter. If it is the header, consumes it; otherwise
/// adds it to that delimiter's records.
fn try_header(
    text: &mut Buffer<'_>,
    offset: usize,
    line: u64,
    candidates: &mut [(u8, Vec<TableRecord>)],
    rows: &mut RowValidator<'_>,
) -> Result<Option<RowFormat>, FileReadError> {
    let is_detected = candidates.len() > 1;
    if rows.names_nothing() {
        let end = line_end(text, offset)?;
        let bytes = &text.buffered()[offset..end];
        candidates.sort_by_key(|(delimiter, _)| {
            std::cmp::Reverse(memchr_iter(*delimiter, bytes).count())
        });
    }
    for (delimiter, above) in candidates {
        let mut record = TableRecord {
            line,
            ..TableRecord::default()
        };
        let mut dialect = Dialect {
            delimiter: *delimiter,
            quotes: rows.options.quotes,
            width: 0,
            has_lf: text.buffered().contains(&b'\n'),
        };
        let Ok(extent) = csv::peek(text, offset, dialect, &mut record)? else {
            continue;
        };
        if !header::has_columns(&record, rows) {
            above.push(record);
            continue;
        }
        let header = Header::first(&record, above, rows)?;
        dialect.has_lf = text.buffered()[..offset + extent.bytes].ends_with(b"\n");
        let raw = &text.buffered()[offset..offset + extent.bytes];
        let is_one_name =
            is_detected && record.len() > 1 && matches!(rows.wanted[..], [id] if is_named(raw, id));
        text.consume(offset + extent.bytes);
        rows.lines = line + extent.lines - 1;
        return Ok(Some(RowFormat {
            titles: std::mem::take(above),
            is_one_name,
            ..RowFormat::new(dialect, header)
        }));
    }
    Ok(None)
}

/// The row format of text that begins with a row.
fn without_header(
    text: &mut Buffer<'_>,
    delimiters: &[u8],
    rows: &mut RowValidator<'_>,
) -> Result<RowFormat, FileReadError> {
    let line = rows.lines + 1;
    let end = line_end(text, 0)?;
    let has_lf = text.buffered()[..end].ends_with(b"\n");
    let mut readings = Vec::new();
    let mut fault = String::new();
    if rows.options.format.is_none() && text.buffered().starts_with(b"[") {
        let why = "this looks like a JSON array of values; take them out with jq -r '.[]', or use \
                   --format csv if it is none (before 1.7, jq rounds long numbers)";
        return Err(FileReadError::Line(line, why.to_owned()));
    }
    for &delimiter in delimiters {
        let dialect = Dialect {
            delimiter,
            quotes: rows.options.quotes,
            width: 0,
            has_lf,
        };
        let mut record = TableRecord {
            line,
            ..TableRecord::default()
        };
        match csv::peek(text, 0, dialect, &mut record)? {
            Ok(_) => readings.push((dialect, record)),
            Err((problem, _)) => fault = problem.to_string(),
        }
    }
    let numbers = rows.wanted.iter().flat_map(|column| parts(column));
    let numbers = numbers.filter_map(|part| part.parse().ok());
    let needed: usize = numbers.max().unwrap_or(1);
    let fitting = readings
        .iter()
        .filter(|(_, record)| record.len() >= needed.max(2));
    let fitting: Vec<char> = fitting
        .map(|(dialect, _)| char::from(dialect.delimiter))
        .collect();
    // A list of ids such as auth0|5 must not be cut at the bar.
    if fitting.len() > 1 || (fitting == ['|'] && needed == 1 && delimiters.len() > 1) {
        let why = format!(
            "each of {fitting:?} may be the delimiter or part of a value; set --delimiter (for \
             whole lines, to a character that they do not have)"
        );
        return Err(FileReadError::Line(line, why));
    }
    let widest = readings.iter().rev().max_by_key(|(_, record)| record.len());
    // A delimiter with which the line fails to parse may still be the right one.
    let widest = widest.filter(|(_, record)| record.len() > 1 || fault.is_empty());
    let (dialect, first) = widest.ok_or(FileReadError::Line(line, fault))?;
    Ok(RowFormat::new(*dialect, Header::numbered(first, rows)?))
}
