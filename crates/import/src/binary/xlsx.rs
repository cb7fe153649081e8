//! Reads one sheet of an Excel workbook, a row at a time. Its distinct texts are in memory.
//!
//! Invariant: of several sheets that could be meant, none is chosen.

use std::fs::File;
use std::io::BufReader;

use calamine::{DataRef, ExcelDateTime, Reader, SheetType, SheetVisible, Xlsx, XlsxError};
use jiff::civil::DateTime;

use super::{OTHER_ZIP, number};
use crate::columns::{is_named, listed};
use crate::rows::{NOT_TEXT, Rows, Value};
use crate::table::Record;
use crate::table::header::{self, Header, SEARCHED_MAX};
use crate::time::{Moment, standard};
use crate::{Format, Options, ReadError};

/// Excel keeps 15 digits of a number.
const EXACT_BELOW: f64 = 1e15;
/// Excel's maximum number of columns.
const COLUMNS_MAX: usize = 16_384;

type Workbook = Xlsx<BufReader<File>>;
/// The cells of a row that are not text, each with its column.
type Others = [(usize, Value<'static>)];

pub(super) fn read(file: File, rows: &mut Rows<'_>) -> Result<(), ReadError> {
    let mut book = Xlsx::new(BufReader::new(file)).map_err(damaged)?;
    let options = rows.options;
    let (sheet, first, above) = choose(&mut book, rows)?;
    let (mut header, skipped) = match options.no_header {
        true => (Header::numbered(&first, rows)?, options.skip_lines),
        false => (Header::first(&first, &above, rows)?, first.line),
    };
    rows.detected.sheet = Some(sheet.clone());
    rows.begin(Format::Xlsx)?;
    each_row(&mut book, &sheet, skipped, &mut |record, others| {
        rows.lines = record.line;
        // A sheet does not store the empty cells at the end of a row.
        (record.len()..header.width).for_each(|_| record.end_cell());
        if !header.absorbs(record, rows)? {
            let value = |at: usize| match others.iter().find(|(column, _)| *column == at) {
                Some((_, other)) => other.clone(),
                None => Value::Text(record.cell(at).into()),
            };
            rows.row(record.line, |index| value(header.places[index]))?;
        }
        Ok(true)
    })
}

fn damaged(error: XlsxError) -> ReadError {
    ReadError::File(format!("it can't be read as xlsx ({error}); {OTHER_ZIP}"))
}

/// The one sheet that has the columns, its header or first row, and the records above that.
fn choose(
    book: &mut Workbook,
    rows: &Rows<'_>,
) -> Result<(String, Record, Vec<Record>), ReadError> {
    let sheets = book
        .sheets_metadata()
        .iter()
        .filter(|sheet| match &rows.options.sheet {
            Some(name) => is_named(sheet.name.as_bytes(), name),
            None => sheet.typ == SheetType::WorkSheet && sheet.visible == SheetVisible::Visible,
        });
    let sheets: Vec<String> = sheets.map(|sheet| sheet.name.clone()).collect();
    if sheets.is_empty() {
        let all = listed(&book.sheet_names());
        return Err(ReadError::File(format!(
            "--sheet must name one of its sheets: {all}"
        )));
    }
    let (mut fitting, mut others) = (Vec::new(), Vec::new());
    for sheet in sheets {
        match top(book, &sheet, rows.options)? {
            (Some(first), above) => fitting.push((sheet, first, above)),
            (None, records) => others.extend(records),
        }
    }
    if fitting.len() > 1 {
        let names: Vec<String> = fitting.into_iter().map(|(name, ..)| name).collect();
        let why = format!(
            "the sheets {} have the columns; load each with --sheet",
            listed(&names)
        );
        return Err(ReadError::File(why));
    }
    fitting
        .pop()
        .ok_or_else(|| header::not_found(others.iter(), rows))
}

/// The header or first row of a sheet, if it has one, and the records above it.
fn top(
    book: &mut Workbook,
    sheet: &str,
    options: &Options,
) -> Result<(Option<Record>, Vec<Record>), ReadError> {
    let (mut first, mut above) = (None, Vec::new());
    each_row(book, sheet, options.skip_lines, &mut |record, _| {
        match options.no_header || header::names_all(record, &options.wanted()) {
            true => first = Some(record.clone()),
            false => above.push(record.clone()),
        }
        Ok(first.is_none() && above.len() < SEARCHED_MAX)
    })?;
    Ok((first, above))
}

/// Calls `take` with each row after the first `skipped` that is not blank, while it returns true.
fn each_row(
    book: &mut Workbook,
    sheet: &str,
    skipped: u64,
    take: &mut impl FnMut(&mut Record, &Others) -> Result<bool, ReadError>,
) -> Result<(), ReadError> {
    let mut cells = book.worksheet_cells_reader(sheet).map_err(damaged)?;
    let (mut record, mut others) = (Record::default(), Vec::new());
    loop {
        let cell = cells.next_cell_with_formula().map_err(damaged)?;
        let line = cell.as_ref().map(|cell| u64::from(cell.pos.0) + 1);
        if line != Some(record.line) {
            let is_row = record.line > skipped && !record.text.trim_ascii().is_empty();
            if is_row && !take(&mut record, &others)? {
                return Ok(());
            }
            record.clear();
            others.clear();
        }
        let (Some(cell), Some(line)) = (cell, line) else {
            return Ok(());
        };
        record.line = line;
        let column = cell.pos.1 as usize;
        if !(record.len()..COLUMNS_MAX).contains(&column) {
            return Err(damaged(XlsxError::Unexpected("cells are out of order")));
        }
        (record.len()..column).for_each(|_| record.end_cell());
        let other = match value(&cell.value, cell.formula.is_some()) {
            Value::Text(text) => {
                record.text.extend_from_slice(&text);
                None
            }
            Value::Time(moment) => Some(Value::Time(moment)),
            Value::Unusable(why) => Some(Value::Unusable(why)),
            Value::Null | Value::Missing => None,
        };
        if let Some(other) = other {
            // The row must not seem blank.
            record.text.push(b'?');
            others.push((column, other));
        }
        record.end_cell();
    }
}

fn value<'a>(cell: &'a DataRef<'_>, is_formula: bool) -> Value<'a> {
    match cell {
        DataRef::String(text) => Value::Text(text.as_bytes().into()),
        DataRef::SharedString(text) => Value::Text(text.as_bytes().into()),
        DataRef::Int(integer) => Value::Text(integer.to_string().into_bytes().into()),
        DataRef::Float(float) => number(*float, EXACT_BELOW),
        DataRef::Error(error) => Value::Text(error.to_string().into_bytes().into()),
        DataRef::Empty if is_formula => {
            Value::Unusable("is a formula without a result; open the workbook and save it")
        }
        DataRef::Empty => Value::Null,
        DataRef::DateTime(date) => local(date).map_or(Value::Unusable(NOT_TEXT), Value::Time),
        DataRef::DateTimeIso(text) => standard(text).map_or(Value::Unusable(NOT_TEXT), Value::Time),
        DataRef::Bool(_) | DataRef::DurationIso(_) => Value::Unusable(NOT_TEXT),
    }
}

/// A cell has a fraction of days, which is rounded to milliseconds: noon may be 11:59:59.9999997.
fn local(date: &ExcelDateTime) -> Option<Moment> {
    let (year, month, day, hour, minute, second, _) = date.to_ymd_hms_milli();
    let [month, day, hour, minute, second] =
        [month, day, hour, minute, second].map(u8::cast_signed);
    let civil = DateTime::new(year.cast_signed(), month, day, hour, minute, second, 0);
    civil.ok().filter(|_| date.is_datetime()).map(Moment::Local)
}
