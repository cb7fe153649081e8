//! Reads one sheet of an Excel workbook, a row at a time. Its distinct texts are in memory.
//!
//! Invariant: of several sheets that could be meant, none is chosen.

use std::fs::File;
use std::io::BufReader;

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx, XlsxError};

use super::{OTHER_ZIP, number};
use crate::columns::{is_named, listed};
use crate::rows::{Rows, Value};
use crate::table::Record;
use crate::table::header::{self, Header, SEARCHED_MAX};
use crate::{Format, Options, ReadError};

/// Excel keeps 15 digits of a number.
const EXACT_BELOW: f64 = 1e15;
/// Excel's maximum number of columns.
const COLUMNS_MAX: usize = 16_384;

type Workbook = Xlsx<BufReader<File>>;
/// The cells of a row that can't be values: the column, and why.
type Unusable = [(usize, &'static str)];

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
    each_row(&mut book, &sheet, skipped, &mut |record, unusable| {
        rows.lines = record.line;
        // A sheet does not store the empty cells at the end of a row.
        (record.len()..header.width).for_each(|_| record.end_cell());
        if !header.absorbs(record, rows)? {
            let value = |&at: &usize| match unusable.iter().find(|(column, _)| *column == at) {
                Some((_, why)) => Value::Unusable(why),
                None => Value::Text(record.cell(at).into()),
            };
            let tenant = header.places.get(1).map(value);
            rows.row(record.line, &value(&header.places[0]), tenant.as_ref())?;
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
    take: &mut impl FnMut(&mut Record, &Unusable) -> Result<bool, ReadError>,
) -> Result<(), ReadError> {
    let mut cells = book.worksheet_cells_reader(sheet).map_err(damaged)?;
    let (mut record, mut unusable) = (Record::default(), Vec::new());
    loop {
        let cell = cells.next_cell_with_formula().map_err(damaged)?;
        let line = cell.as_ref().map(|cell| u64::from(cell.pos.0) + 1);
        if line != Some(record.line) {
            let is_row = record.line > skipped && !record.text.trim_ascii().is_empty();
            if is_row && !take(&mut record, &unusable)? {
                return Ok(());
            }
            record.clear();
            unusable.clear();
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
        match value(&cell.value, cell.formula.is_some()) {
            Value::Text(text) => record.text.extend_from_slice(&text),
            Value::Unusable(why) => {
                // The row must not seem blank.
                record.text.push(b'?');
                unusable.push((column, why));
            }
            Value::Null | Value::Missing => {}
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
        _ => Value::Unusable("is a date, a time or a boolean; format the column as text"),
    }
}
