//! Reads one sheet of an Excel workbook, a row at a time. The shared strings are held in memory.
//!
//! Invariant: if several sheets match, that is an error; the reader never picks one.

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::BufReader;

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx, XlsxError};
use jiff::Unit;
use jiff::civil::Time;

use super::float::{number, shortest};
use super::xlsx_meter::{Metered, XlsxStep};
use crate::amount::{ONE_CURRENCY, currency_of_format};
use crate::archive::Archive;
use crate::columns::ColumnMap;
use crate::names::is_named;
use crate::options::ColumnRole;
use crate::quote::{listed, shown};
use crate::rows::RowValidator;
use crate::table::TableRecord;
use crate::table::header::{self, Header, SEARCHED_MAX};
use crate::time::{Epoch, Moment, standard};
use crate::value::{NOT_TEXT, Value};
use crate::{FileFormat, FileReadError, ImportOptions, ROW_BYTES_MAX, RowProblem};

/// Excel keeps 15 digits of a number.
const EXACT_BELOW: f64 = 1e15;
/// Excel's maximum number of columns.
const COLUMNS_MAX: usize = 16_384;
/// Maximum number of sheets that are searched for the header.
const SHEETS_MAX: usize = 1000;
/// The most rows that Excel allows in a sheet.
const SHEET_ROWS_MAX: usize = 1 << 20;
/// Maximum number of cells that are read, which bounds the time. The empty cells before the last
/// cell of a row or of the header count too.
const CELLS_MAX: usize = 1_000_000_000;
/// Maximum size of the rows of other sheets that are kept to explain a missing header.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// A formula of more bytes than this counts towards `LONG_FORMULAS_BYTES_MAX`.
const SHORT_FORMULA_BYTES: usize = 1024;
/// Maximum size of a sheet's long formulas. The library keeps those that cells may share.
const LONG_FORMULAS_BYTES_MAX: usize = 128 << 20;

const UNCALCULATED: &str = "has formulas whose stored result is 0, as pandas and XlsxWriter leave \
    those that were never calculated; recalculate the workbook in a spreadsheet and save it. If \
    the results are right, add --literal 0";

struct Workbook<'f> {
    xlsx: Xlsx<BufReader<Metered<'f>>>,
    step: &'f Cell<XlsxStep>,
    /// The cells that have been read, of all sheets.
    cells: usize,
}

/// Cell data that the text of a row does not capture, by column index.
#[derive(Default)]
struct Extras {
    /// The cells that are not text.
    others: Vec<(usize, Value<'static>)>,
    /// The numbers, booleans and durations, converted for use as amounts or dimensions.
    stored: Vec<(usize, Value<'static>)>,
    /// The formulas, and whether their stored result is 0.
    formulas: Vec<(usize, bool)>,
    /// Whether text was left out, because the row has more than `ROW_BYTES_MAX`.
    is_too_long: bool,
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

    /// The line of the first formula that seems never to have been calculated. Amounts and
    /// dimensions are often 0, so all their results must be.
    fn uncalculated(&self, role: ColumnRole) -> Option<u64> {
        (self.zero).filter(|_| !self.has_result || self.has_two_zeros && !role.takes_stored())
    }
}

pub(super) fn read(file: &File, rows: &mut RowValidator<'_>) -> Result<(), FileReadError> {
    // The library has the better message for a file that is no zip archive.
    let texts = Archive::open(file).map(|mut archive| archive.starts_of("sharedstrings.xml"));
    let step = &Cell::new(XlsxStep::Opening);
    let metered = Metered::new(file, step, texts.unwrap_or_default());
    let read = Xlsx::new(BufReader::new(metered)).map_err(damaged);
    let read = read.and_then(|xlsx| {
        read_sheet(
            &mut Workbook {
                xlsx,
                step,
                cells: 0,
            },
            rows,
        )
    });
    match step.get() {
        XlsxStep::Refused(why) => Err(FileReadError::File(why.to_owned())),
        _ => read,
    }
}

fn read_sheet(book: &mut Workbook<'_>, rows: &mut RowValidator<'_>) -> Result<(), FileReadError> {
    let options = rows.options;
    let (sheet, first, above) = choose(book, rows)?;
    let (mut header, skipped) = if options.no_header {
        (Header::numbered(&first, rows)?, options.skip_lines)
    } else {
        (Header::first(&first, &above, rows)?, first.line)
    };
    rows.detected.sheet = Some(sheet.clone());
    rows.begin(FileFormat::Xlsx)?;
    if let Some(times) = &mut rows.times {
        times.set_epoch(epoch(book, options));
    }
    let mut formulas = vec![Formulas::default(); header.places.cells.len()];
    let mut tenants = Vec::new();
    let hasher = RandomState::new();
    let ColumnMap { names, roles, .. } = header.places.clone();
    each_row(book, &sheet, skipped, options, &mut |record, extras| {
        rows.lines = record.line;
        if extras.is_too_long {
            return rows
                .invalid(record.line, &RowProblem::TooLong)
                .map(|()| true);
        }
        // A sheet does not store the empty cells at the end of a row.
        (record.len()..header.width).for_each(|_| record.end_cell());
        if header.absorbs(record, rows)? {
            return Ok(true);
        }
        let value = |at: usize, role: ColumnRole| {
            let other = extras.value(at, role);
            other.unwrap_or_else(|| Value::Text(record.cell(at).into()))
        };
        // A row of totals is left out, whatever its formulas give.
        if header.is_dated(value) {
            for (formulas, at) in formulas.iter_mut().zip(&header.places.cells) {
                let found = extras.formulas.iter().filter(|(column, _)| column == at);
                found.for_each(|(_, is_zero)| formulas.add(record.line, *is_zero));
            }
            if rows.options.meters() > 0 && tenants.len() < SHEET_ROWS_MAX {
                let tenant = header.places.cells_of(ColumnRole::Tenant).next();
                let hash = hasher.hash_one(tenant.map(|at| record.cell(at)));
                tenants.push((record.line, hash));
            }
        }
        header.row(record, value, rows).map(|()| true)
    })?;
    for ((formulas, name), role) in formulas.iter().zip(names).zip(roles) {
        if let Some(line) = formulas
            .uncalculated(role)
            .filter(|_| !options.is_literal(b"0"))
        {
            return Err(FileReadError::Line(
                line,
                format!("{} {UNCALCULATED}", shown(name)),
            ));
        }
    }
    // A void must accept the files of a wrong load.
    if options.for_void {
        return Ok(());
    }
    check_currencies(book, &sheet, &header.places, &tenants)
}

/// Fails if the number formats of a tenant's amounts in one column have several currencies.
/// `tenants` has each row's line, and the hash of its tenant.
fn check_currencies(
    book: &mut Workbook<'_>,
    sheet: &str,
    places: &ColumnMap,
    tenants: &[(u64, u64)],
) -> Result<(), FileReadError> {
    let amounts = Vec::from_iter(places.cells_of(ColumnRole::Amount));
    book.step.set(XlsxStep::NextCell);
    let mut cells = book.xlsx.worksheet_cells_reader(sheet).map_err(damaged)?;
    let formats = cells
        .styles()
        .iter()
        .map(|style| style.number_format.as_ref());
    let codes =
        formats.map(|format| format.map_or("", |format| currency_of_format(&format.format_code)));
    let currencies = Vec::from_iter(codes.map(str::to_owned));
    // The library can't return formulas and styles together, so this takes a second pass.
    let different = BTreeSet::from_iter(currencies.iter().filter(|currency| !currency.is_empty()));
    if amounts.is_empty() || different.len() < 2 {
        return Ok(());
    }
    // The first pass has measured every cell, and this one skips many of them in one call.
    book.step.set(XlsxStep::Measured);
    let mut firsts = HashMap::new();
    while let Some((row, column, style)) = cells.next_style_id().map_err(damaged)? {
        let line = u64::from(row) + 1;
        let currency = currencies[style].as_str();
        if currency.is_empty() || !amounts.contains(&(column as usize)) {
            continue;
        }
        let Ok(at) = tenants.binary_search_by_key(&line, |(line, _)| *line) else {
            continue;
        };
        let (first, its_line) =
            *(firsts.entry((tenants[at].1, column))).or_insert((currency, line));
        if first != currency {
            let [currency, first] = [currency, first].map(shown);
            let why = format!(
                "the tenant has the currency {currency}, but {first} on line {its_line}; \
                 {ONE_CURRENCY}"
            );
            return Err(FileReadError::Line(line, why));
        }
    }
    Ok(())
}

impl Extras {
    /// Appends a cell to `record`. `stored` is its value as an amount or a dimension.
    fn add(&mut self, record: &mut TableRecord, value: Value<'_>, stored: Option<Value<'static>>) {
        let column = record.len();
        self.stored.extend(stored.map(|value| (column, value)));
        let other = match value {
            Value::Text(text) if record.text.len() + text.len() > ROW_BYTES_MAX => {
                self.is_too_long = true;
                None
            }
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
            self.others.push((column, other));
        }
        record.end_cell();
    }

    fn clear(&mut self) {
        self.others.clear();
        self.stored.clear();
        self.formulas.clear();
        self.is_too_long = false;
    }

    /// The typed value of a cell for `role`; `None` if the record's text applies.
    fn value(&self, column: usize, role: ColumnRole) -> Option<Value<'static>> {
        let is_computed = || self.formulas.iter().any(|(at, _)| *at == column);
        match in_column(&self.stored, column).filter(|_| role.takes_stored()) {
            // Digits beyond the 15 that the sheet shows are floating-point noise.
            Some(Value::Number(text) | Value::Rounded(text))
                if role == ColumnRole::Amount && is_computed() =>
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

fn epoch(book: &Workbook<'_>, options: &ImportOptions) -> Epoch {
    let mut epoch = if book.xlsx.has_1904_epoch() {
        Epoch::OF_1904
    } else {
        Epoch::OF_1900
    };
    epoch.is_fine = options.readings.is_some();
    epoch
}

fn damaged(error: XlsxError) -> FileReadError {
    FileReadError::File(format!(
        "it can't be read as xlsx ({error}); save it as xlsx or CSV"
    ))
}

/// The only sheet with the wanted columns, its header or first row, and the preceding records.
fn choose(
    book: &mut Workbook<'_>,
    rows: &RowValidator<'_>,
) -> Result<(String, TableRecord, Vec<TableRecord>), FileReadError> {
    let sheets = book
        .xlsx
        .sheets_metadata()
        .iter()
        .filter(|sheet| match &rows.options.sheet {
            Some(name) => is_named(sheet.name.as_bytes(), name),
            None => sheet.typ == SheetType::WorkSheet && sheet.visible == SheetVisible::Visible,
        });
    let sheets: Vec<String> = sheets.map(|sheet| sheet.name.clone()).collect();
    if sheets.is_empty() {
        let all = listed(&book.xlsx.sheet_names());
        return Err(FileReadError::File(format!(
            "--sheet must name one of its sheets: {all}"
        )));
    }
    if sheets.len() > SHEETS_MAX {
        let why = format!("it has more than {SHEETS_MAX} sheets; name one with --sheet");
        return Err(FileReadError::File(why));
    }
    let mut chosen = None;
    let mut fitting = Vec::new();
    let mut others = Vec::new();
    let mut other_bytes = 0;
    for sheet in sheets {
        match top(book, &sheet, rows)? {
            (Some(first), above) => {
                fitting.push(sheet.clone());
                chosen = (fitting.len() == 1).then_some((sheet, first, above));
            }
            (None, records) => others.extend(records.into_iter().take_while(|record| {
                other_bytes += record.text.len() + record.len() * size_of::<usize>();
                other_bytes <= KEPT_BYTES_MAX
            })),
        }
    }
    if fitting.len() > 1 {
        let why = format!(
            "the sheets {} have the columns; load each with --sheet",
            listed(&fitting)
        );
        return Err(FileReadError::File(why));
    }
    chosen.ok_or_else(|| header::not_found(others.iter(), rows))
}

/// The header or first row of a sheet, if it has one, and the records above it.
fn top(
    book: &mut Workbook<'_>,
    sheet: &str,
    rows: &RowValidator<'_>,
) -> Result<(Option<TableRecord>, Vec<TableRecord>), FileReadError> {
    let mut first = None;
    let mut above = Vec::new();
    let options = rows.options;
    each_row(
        book,
        sheet,
        options.skip_lines,
        options,
        &mut |record, extras| {
            if rows.options.no_header || header::has_columns(record, rows) {
                if extras.is_too_long {
                    let why = format!("the first row is {}; shorten it", RowProblem::TooLong);
                    return Err(FileReadError::Line(record.line, why));
                }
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
    book: &mut Workbook<'_>,
    sheet: &str,
    skipped: u64,
    options: &ImportOptions,
    take: &mut impl FnMut(&mut TableRecord, &Extras) -> Result<bool, FileReadError>,
) -> Result<(), FileReadError> {
    let epoch = epoch(book, options);
    book.step.set(XlsxStep::NextCell);
    let mut cells = book.xlsx.worksheet_cells_reader(sheet).map_err(damaged)?;
    let mut record = TableRecord::default();
    let mut extras = Extras::default();
    let mut formula_bytes = 0;
    loop {
        book.step.set(XlsxStep::NextCell);
        let cell = cells.next_cell_with_formula().map_err(damaged)?;
        let line = cell.as_ref().map(|cell| u64::from(cell.pos.0) + 1);
        if line != Some(record.line) {
            let is_filled = extras.is_too_long || !record.text.trim_ascii().is_empty();
            if record.line > skipped && is_filled && !take(&mut record, &extras)? {
                return Ok(());
            }
            book.cells += record.len();
            if book.cells > CELLS_MAX {
                let why = "the rows span more than a billion cells; delete the stray cells far to \
                           the right, or save the sheet as CSV";
                return Err(FileReadError::Line(record.line, why.to_owned()));
            }
            record.clear();
            extras.clear();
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
        if let Some(formula) = &cell.formula {
            extras.formulas.push((column, value.filled() == Some(b"0")));
            formula_bytes += formula.len() * usize::from(formula.len() > SHORT_FORMULA_BYTES);
            if formula_bytes > LONG_FORMULAS_BYTES_MAX {
                let why = "the long formulas have more than 128 MiB; save the sheet as CSV";
                return Err(FileReadError::Line(line, why.to_owned()));
            }
        }
        let stored = options.readings.as_ref().and_then(|_| stored(&cell.value));
        extras.add(&mut record, value, stored);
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
