//! Reads one sheet of an Excel workbook, a row at a time. The shared strings are held in memory.
//!
//! Invariant: if several sheets match, that is an error; the reader never picks one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufReader;

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx, XlsxError};
use jiff::Unit;
use jiff::civil::Time;

use super::float::{number, shortest};
use crate::amount::currency_of_format;
use crate::columns::ColumnMap;
use crate::names::is_named;
use crate::options::Role;
use crate::quote::listed;
use crate::rows::Rows;
use crate::table::Record;
use crate::table::header::{self, Header, SEARCHED_MAX};
use crate::time::{Epoch, Moment, standard};
use crate::value::{NOT_TEXT, Value};
use crate::{Format, Options, ReadError, Warning};

/// Excel keeps 15 digits of a number.
const EXACT_BELOW: f64 = 1e15;
/// Excel's maximum number of columns.
const COLUMNS_MAX: usize = 16_384;

type Workbook = Xlsx<BufReader<File>>;

/// Cell data that the text of a row does not capture, by column index.
#[derive(Default)]
struct Extras {
    /// The cells that are not text.
    others: Vec<(usize, Value<'static>)>,
    /// The numbers, booleans and durations, converted for use as amounts or dimensions.
    stored: Vec<(usize, Value<'static>)>,
    /// The formulas, and whether their stored result is 0.
    formulas: Vec<(usize, bool)>,
}

/// Tracks the formula results of a wanted column. A single 0 may be real; two zeros, or only zeros,
/// suggest that the formulas were never calculated.
#[derive(Clone, Default)]
struct Formulas {
    /// The line of the first formula whose result is 0.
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

    /// The line of the first formula that seems never to have been calculated, and the warning.
    fn uncalculated(&self, role: Role, is_at_end: bool) -> Option<(u64, Warning)> {
        let are_all_zero = is_at_end && !self.has_result;
        let kind = match role {
            // Amounts are often 0, so warn only if all results are.
            Role::Amount => are_all_zero.then_some(Warning::UncalculatedAmounts),
            _ => (self.has_two_zeros || are_all_zero).then_some(Warning::Uncalculated),
        };
        self.zero.zip(kind)
    }
}

pub(super) fn read(file: File, rows: &mut Rows<'_>) -> Result<(), ReadError> {
    let mut book = Xlsx::new(BufReader::new(file)).map_err(damaged)?;
    let options = rows.options;
    let (sheet, first, above) = choose(&mut book, rows)?;
    let (mut header, skipped) = if options.no_header {
        (Header::numbered(&first, rows)?, options.skip_lines)
    } else {
        (Header::first(&first, &above, rows)?, first.line)
    };
    rows.detected.sheet = Some(sheet.clone());
    rows.begin(Format::Xlsx)?;
    if let Some(times) = &mut rows.times {
        times.set_epoch(epoch(&book, options));
    }
    let mut formulas = vec![Formulas::default(); header.places.cells.len()];
    let ColumnMap { names, roles, .. } = header.places.clone();
    let warn = |formulas: &[Formulas], is_at_end, rows: &mut Rows<'_>| {
        for ((formulas, name), role) in formulas.iter().zip(&names).zip(&roles) {
            if let Some((line, kind)) = formulas.uncalculated(*role, is_at_end) {
                rows.warn(line, kind, name.as_bytes())?;
            }
        }
        Ok::<_, ReadError>(())
    };
    each_row(
        &mut book,
        &sheet,
        skipped,
        options,
        &mut |record, extras| {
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
            let value = |at: usize, role: Role| {
                let other = extras.value(at, role);
                other.unwrap_or_else(|| Value::Text(record.cell(at).into()))
            };
            header.row(record, value, rows).map(|()| true)
        },
    )?;
    warn(&formulas, true, rows)?;
    check_currencies(&mut book, &sheet, &header.places, skipped, rows)
}

/// Warns if the number formats of an amount column have several currencies after line `skipped`.
fn check_currencies(
    book: &mut Workbook,
    sheet: &str,
    places: &ColumnMap,
    skipped: u64,
    rows: &mut Rows<'_>,
) -> Result<(), ReadError> {
    let columns = places.cells.iter().zip(&places.roles);
    let amounts = columns.filter(|(_, role)| **role == Role::Amount);
    let mut firsts = BTreeMap::from_iter(amounts.map(|(column, _)| (*column, "")));
    let mut cells = book.worksheet_cells_reader(sheet).map_err(damaged)?;
    let formats = cells
        .styles()
        .iter()
        .map(|style| style.number_format.as_ref());
    let codes =
        formats.map(|format| format.map_or("", |format| currency_of_format(&format.format_code)));
    let currencies = Vec::from_iter(codes.map(str::to_owned));
    // The library can't return formulas and styles together, so this takes a second pass.
    let different = BTreeSet::from_iter(currencies.iter().filter(|currency| !currency.is_empty()));
    if firsts.is_empty() || different.len() < 2 {
        return Ok(());
    }
    while let Some((row, column, style)) = cells.next_style_id().map_err(damaged)? {
        let (line, currency) = (u64::from(row) + 1, currencies[style].as_str());
        let is_read = (skipped + 1..=rows.lines).contains(&line) && !currency.is_empty();
        match firsts.get_mut(&(column as usize)).filter(|_| is_read) {
            Some(first) if first.is_empty() => *first = currency,
            Some(first) if *first != currency => {
                return rows.warn(line, Warning::Currencies, currency.as_bytes());
            }
            _ => {}
        }
    }
    Ok(())
}

impl Extras {
    /// The typed value of a cell for `role`; `None` if the record's text applies.
    fn value(&self, column: usize, role: Role) -> Option<Value<'static>> {
        let is_computed = || self.formulas.iter().any(|(at, _)| *at == column);
        match in_column(&self.stored, column).filter(|_| role.takes_stored()) {
            // Digits beyond the 15 that the sheet shows are floating-point noise.
            Some(Value::Number(text) | Value::Rounded(text))
                if role == Role::Amount && is_computed() =>
            {
                let shown = text
                    .parse()
                    .map(|number: f64| format!("{number:.14e}").into());
                Some(Value::Number(shown.unwrap_or(text)))
            }
            stored => stored.or_else(|| in_column(&self.others, column)),
        }
    }
}

fn in_column(cells: &[(usize, Value<'static>)], column: usize) -> Option<Value<'static>> {
    let at = cells.binary_search_by_key(&column, |(column, _)| *column);
    Some(cells[at.ok()?].1.clone())
}

fn epoch(book: &Workbook, options: &Options) -> Epoch {
    let mut epoch = if book.has_1904_epoch() {
        Epoch::OF_1904
    } else {
        Epoch::OF_1900
    };
    epoch.is_fine = options.readings.is_some();
    epoch
}

fn damaged(error: XlsxError) -> ReadError {
    ReadError::File(format!(
        "it can't be read as xlsx ({error}); save it as xlsx or CSV"
    ))
}

/// The only sheet with the wanted columns, its header or first row, and the preceding records.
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
    let options = rows.options;
    each_row(
        book,
        sheet,
        options.skip_lines,
        options,
        &mut |record, _| {
            if rows.options.no_header || header::has_columns(record, rows) {
                first = Some(record.clone());
            } else {
                above.push(record.clone());
            }
            Ok(first.is_none() && above.len() < SEARCHED_MAX)
        },
    )?;
    Ok((first, above))
}

/// Calls `take` with each non-blank row after the first `skipped`, until it returns false.
fn each_row(
    book: &mut Workbook,
    sheet: &str,
    skipped: u64,
    options: &Options,
    take: &mut impl FnMut(&mut Record, &Extras) -> Result<bool, ReadError>,
) -> Result<(), ReadError> {
    let epoch = epoch(book, options);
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
            extras.stored.clear();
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
        if options.readings.is_some() {
            extras
                .stored
                .extend(stored(&cell.value).map(|value| (column, value)));
        }
        let other = match value {
            Value::Text(text) => {
                record.text.extend_from_slice(&text);
                None
            }
            Value::Time(moment) => Some(Value::Time(moment)),
            Value::Unusable(why) => Some(Value::Unusable(why)),
            Value::Null
            | Value::Missing
            | Value::Joined(_)
            | Value::Number(_)
            | Value::Rounded(_) => None,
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
            civil.map_or(Value::Unusable(NOT_TEXT), |civil| {
                Value::Time(Moment::Local(civil))
            })
        }
        DataRef::DateTimeIso(text) => {
            iso(text, epoch).map_or(Value::Unusable(NOT_TEXT), Value::Time)
        }
        DataRef::Bool(_) | DataRef::DurationIso(_) => Value::Unusable(NOT_TEXT),
    }
}

/// Converts a number, boolean or duration for an amount or a dimension. Ids use `value` instead.
fn stored(cell: &DataRef<'_>) -> Option<Value<'static>> {
    let text = match cell {
        DataRef::Int(integer) => return Some(Value::Number(integer.to_string().into())),
        DataRef::Float(float) => return Some(shortest(*float, EXACT_BELOW)),
        DataRef::Bool(boolean) => boolean.to_string(),
        // Append the unit, so that a duration is rejected as an amount: it is stored in days, but
        // the sheet shows hours.
        DataRef::DateTime(date) if !date.is_datetime() => format!("{} days", date.as_f64()),
        DataRef::DurationIso(text) => text.clone(),
        _ => return None,
    };
    Some(Value::Text(text.into_bytes().into()))
}

/// Parses an ISO 8601 date cell of a Strict OOXML workbook, and rounds it like a serial date.
fn iso(text: &str, epoch: Epoch) -> Option<Moment> {
    match standard(text) {
        Ok(Moment::Local(civil)) if !epoch.is_fine => {
            civil.round(Unit::Second).ok().map(Moment::Local)
        }
        Ok(other) => Some(other),
        Err(_) => Some(Moment::Local(
            epoch.day_0.to_datetime(text.parse::<Time>().ok()?),
        )),
    }
}
