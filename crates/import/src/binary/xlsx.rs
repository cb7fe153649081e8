//! Reads one sheet of an Excel workbook, a row at a time. Its distinct texts are in memory.
//!
//! Invariant: of several sheets that could be meant, none is chosen.

use std::fs::File;
use std::io::BufReader;

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx, XlsxError};
use jiff::Unit;
use jiff::civil::Time;

use super::number;
use crate::hint::listed;
use crate::names::is_named;
use crate::rows::Rows;
use crate::table::Record;
use crate::table::header::{self, Header, SEARCHED_MAX};
use crate::time::{Epoch, Moment, standard};
use crate::value::{NOT_TEXT, Value};
use crate::{Format, ReadError, Warning};

/// Excel keeps 15 digits of a number.
const EXACT_BELOW: f64 = 1e15;
/// Excel's maximum number of columns.
const COLUMNS_MAX: usize = 16_384;

type Workbook = Xlsx<BufReader<File>>;

/// What the text of a row does not tell, each with its column.
#[derive(Default)]
struct Extras {
    /// The cells that are not text.
    others: Vec<(usize, Value<'static>)>,
    /// The formulas, and whether their stored result is 0.
    formulas: Vec<(usize, bool)>,
}

/// The formulas of a wanted column. A 0 may be a true result, but hardly twice or as the only one.
#[derive(Clone, Default)]
struct Formulas {
    /// The line of the first whose result is 0.
    zero: Option<u64>,
    has_two_zeros: bool,
    has_result: bool,
}

impl Formulas {
    fn add(&mut self, line: u64, is_zero: bool) {
        self.has_two_zeros |= is_zero && self.zero.is_some();
        self.has_result |= !is_zero;
        self.zero = self.zero.or(is_zero.then_some(line));
    }

    /// The line of the first that seems never to have been calculated.
    fn uncalculated(&self, is_at_end: bool) -> Option<u64> {
        self.zero
            .filter(|_| self.has_two_zeros || is_at_end && !self.has_result)
    }
}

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
    if let Some(times) = &mut rows.times {
        times.set_epoch(epoch(&book));
    }
    let mut formulas = vec![Formulas::default(); header.places.cells.len()];
    let names = header.places.names.clone();
    let warn = |formulas: &[Formulas], is_at_end, rows: &mut Rows<'_>| {
        let mut columns = formulas.iter().zip(&names);
        let found = columns.find_map(|(it, name)| Some((it.uncalculated(is_at_end)?, name)));
        found.map_or(Ok(()), |(line, name)| {
            rows.warn(line, Warning::Uncalculated, name.as_bytes())
        })
    };
    each_row(&mut book, &sheet, skipped, &mut |record, extras| {
        rows.lines = record.line;
        // A sheet does not store the empty cells at the end of a row.
        (record.len()..header.width).for_each(|_| record.end_cell());
        if header.absorbs(record, rows)? {
            return Ok(true);
        }
        for (formulas, at) in formulas.iter_mut().zip(&header.places.cells) {
            let found = extras.formulas.iter().filter(|(column, _)| column == at);
            found.for_each(|(_, is_zero)| formulas.add(record.line, *is_zero));
        }
        warn(&formulas, false, rows)?;
        let value = |at: usize| match extras.others.iter().find(|(column, _)| *column == at) {
            Some((_, other)) => other.clone(),
            None => Value::Text(record.cell(at).into()),
        };
        header.row(record.line, value, rows).map(|()| true)
    })?;
    warn(&formulas, true, rows)
}

fn epoch(book: &Workbook) -> Epoch {
    match book.has_1904_epoch() {
        true => Epoch::OF_1904,
        false => Epoch::OF_1900,
    }
}

fn damaged(error: XlsxError) -> ReadError {
    ReadError::File(format!(
        "it can't be read as xlsx ({error}); save it as xlsx or CSV"
    ))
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
        match top(book, &sheet, rows)? {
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
    rows: &Rows<'_>,
) -> Result<(Option<Record>, Vec<Record>), ReadError> {
    let (mut first, mut above) = (None, Vec::new());
    each_row(book, sheet, rows.options.skip_lines, &mut |record, _| {
        match rows.options.no_header || header::has_columns(record, rows) {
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
    take: &mut impl FnMut(&mut Record, &Extras) -> Result<bool, ReadError>,
) -> Result<(), ReadError> {
    let epoch = epoch(book);
    let mut cells = book.worksheet_cells_reader(sheet).map_err(damaged)?;
    let (mut record, mut extras) = (Record::default(), Extras::default());
    loop {
        let cell = cells.next_cell_with_formula().map_err(damaged)?;
        let line = cell.as_ref().map(|cell| u64::from(cell.pos.0) + 1);
        if line != Some(record.line) {
            let is_row = record.line > skipped && !record.text.trim_ascii().is_empty();
            if is_row && !take(&mut record, &extras)? {
                return Ok(());
            }
            record.clear();
            extras.others.clear();
            extras.formulas.clear();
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
        let value = value(&cell.value, cell.formula.is_some(), epoch);
        if cell.formula.is_some() {
            extras.formulas.push((column, value.filled() == Some(b"0")));
        }
        let other = match value {
            Value::Text(text) => {
                record.text.extend_from_slice(&text);
                None
            }
            Value::Time(moment) => Some(Value::Time(moment)),
            Value::Unusable(why) => Some(Value::Unusable(why)),
            Value::Null | Value::Missing | Value::Joined(_) => None,
        };
        if let Some(other) = other {
            // The row must not seem blank.
            record.text.push(b'?');
            extras.others.push((column, other));
        }
        record.end_cell();
    }
}

fn value<'a>(cell: &'a DataRef<'_>, is_formula: bool, epoch: Epoch) -> Value<'a> {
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
        DataRef::DateTime(date) => {
            let civil = epoch.after(date.as_f64()).filter(|_| date.is_datetime());
            civil.map_or(Value::Unusable(NOT_TEXT), |it| {
                Value::Time(Moment::Local(it))
            })
        }
        DataRef::DateTimeIso(text) => {
            iso(text, epoch).map_or(Value::Unusable(NOT_TEXT), Value::Time)
        }
        DataRef::Bool(_) | DataRef::DurationIso(_) => Value::Unusable(NOT_TEXT),
    }
}

/// A date cell of a strict workbook, which is rounded like the others.
fn iso(text: &str, epoch: Epoch) -> Option<Moment> {
    match standard(text) {
        Ok(Moment::Local(civil)) => civil.round(Unit::Second).ok().map(Moment::Local),
        Ok(other) => Some(other),
        Err(_) => Some(Moment::Local(
            epoch.0.to_datetime(text.parse::<Time>().ok()?),
        )),
    }
}
