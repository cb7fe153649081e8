//! Reads the wanted columns of a Parquet file, a page at a time.
//!
//! Invariant: a value has the same text whichever type holds it: 7 is `7` as an integer, a float, a
//! decimal and JSON. No row of a page that fails its checksum is read.

use std::fs::File;
use std::sync::Arc;

use parquet::basic::Type;
use parquet::errors::ParquetError;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor};
use serde_json::value::RawValue;

use super::parquet_pages::{self, Budget, TooLarge};
use super::parquet_types::{
    ColumnMeaning, Detail, any_meaning, clock, column_values, meaning, stored_times, without_zeros,
};
use crate::columns::{CellSource, ColumnMap};
use crate::hint::find_columns;
use crate::json::object;
use crate::options::ColumnRole;
use crate::quote::shown;
use crate::row_id::Cells;
use crate::rows::{NO_EXPORT, RowValidator};
use crate::value::Value;
use crate::{FileFormat, FileReadError, ROW_BYTES_MAX, RowProblem, Warning, unused};

/// Maximum text that is read from a row. It is twice what `--id-from-row` can hash, because a
/// column may be read both for the hash and for its role.
const READ_BYTES_MAX: usize = 16 * ROW_BYTES_MAX;

/// A column that is read.
struct Wanted {
    column: usize,
    meaning: ColumnMeaning,
    /// `None` if the column is read for the row hash, or for its currencies.
    role: Option<ColumnRole>,
    detail: Detail,
    /// Values below this definition level are null.
    level: i16,
}

impl Wanted {
    /// A column without a role, unless its values can't be read.
    fn stored(column: usize, kind: &ColumnDescriptor) -> Option<Self> {
        Some(Self {
            column,
            meaning: any_meaning(kind)?,
            role: None,
            detail: Detail::Stored,
            level: kind.max_def_level(),
        })
    }
}

pub(super) fn read(file: File, rows: &mut RowValidator<'_>) -> Result<(), FileReadError> {
    let reader = SerializedFileReader::new(file.try_clone()?).map_err(damaged)?;
    let schema = reader.metadata().file_metadata().schema_descr().columns();
    let names: Vec<String> = schema.iter().map(|column| column.path().string()).collect();
    if rows.options.as_posted() {
        return Err(FileReadError::File(NO_EXPORT.to_owned()));
    }
    let places = find_columns(&names, rows).map_err(FileReadError::File)?;
    rows.name_columns(places.labels(|at| names[at].clone()));
    rows.begin(FileFormat::Parquet)?;
    rows.note_names(1, &names)?;
    let mut wanted = wanted(schema, &names, &places, rows)?;
    if rows.options.has_id_from_row() {
        wanted.extend(all_columns(schema, &names)?);
    }
    let currency = wanted.len();
    let column = rows.currency_column(&names);
    wanted.extend(column.and_then(|at| Wanted::stored(at, &schema[at])));
    if rows.searches_left > 0 {
        let others = (0..names.len()).filter(|at| !places.cells.contains(at));
        match others
            .into_iter()
            .find(|&at| has_times(&schema[at], &names[at]))
        {
            Some(at) => rows.found_times(1, &names[at])?,
            None => rows.search_times(1, std::iter::empty())?,
        }
    }
    let file = Arc::new(file);
    for group in reader.metadata().row_groups() {
        read_group(&file, group, &wanted, rows, |values, rows| {
            if rows.options.has_id_from_row() {
                let mut cells = Cells::default();
                for (name, value) in names.iter().zip(&values[places.cells.len()..]) {
                    cells.add(name.as_bytes(), value);
                }
                rows.hash_row(cells);
            }
            if let Some(cell) = values.get(currency) {
                rows.note_currency(cell);
            }
            rows.table_row(rows.lines, &places, |index| &values[index])
        })?;
    }
    Ok(())
}

/// Calls `take` with the wanted values of each row of a row group.
fn read_group(
    file: &Arc<File>,
    group: &RowGroupMetaData,
    wanted: &[Wanted],
    rows: &mut RowValidator<'_>,
    take: impl Fn(&[Value<'static>], &mut RowValidator<'_>) -> Result<(), FileReadError>,
) -> Result<(), FileReadError> {
    let miscounted = || damaged("a column has the wrong number of rows");
    let length = usize::try_from(group.num_rows()).map_err(damaged)?;
    let budget = Budget::new(wanted.len());
    let columns = wanted.iter().map(|field| {
        let pages = parquet_pages::open(file, group.column(field.column), &budget)?;
        Ok(column_values(
            pages,
            field.meaning,
            field.level,
            field.detail,
        ))
    });
    let mut columns: Vec<_> = columns.collect::<Result<_, _>>().map_err(unreadable)?;
    let mut values = vec![Value::Null; wanted.len()];
    for rows_left in (0..length).rev() {
        rows.lines += 1;
        let mut room = READ_BYTES_MAX;
        for ((value, next), field) in values.iter_mut().zip(&mut columns).zip(wanted) {
            *value = next(&mut room)
                .map_err(unreadable)?
                .ok_or_else(miscounted)?;
            if rows_left == 0 && next(&mut 0).map_err(unreadable)?.is_some() {
                return Err(miscounted());
            }
            respell(value, field, rows)?;
        }
        if room == 0 {
            rows.invalid(rows.lines, &RowProblem::TooLong)?;
        } else {
            take(&values, rows)?;
        }
    }
    Ok(())
}

fn unreadable(error: ParquetError) -> FileReadError {
    match error {
        ParquetError::External(why) if why.is::<TooLarge>() => FileReadError::File(why.to_string()),
        error => damaged(error),
    }
}

fn damaged(error: impl std::fmt::Display) -> FileReadError {
    FileReadError::File(format!(
        "it can't be read as Parquet ({error}); it is cut off or damaged: copy or export it again"
    ))
}

fn wanted(
    schema: &[ColumnDescPtr],
    names: &[String],
    places: &ColumnMap,
    rows: &mut RowValidator<'_>,
) -> Result<Vec<Wanted>, FileReadError> {
    let mut wanted = Vec::new();
    for (index, parts) in places.values.iter().enumerate() {
        let role = rows.options.role(index);
        let detail = match rows.options.readings {
            _ if role.takes_stored() => Detail::Stored,
            Some(_) => Detail::Reading,
            None => Detail::Item,
        };
        for (number, part) in parts.iter().enumerate() {
            let CellSource::Cell(cell) = part else {
                continue;
            };
            let column = places.cells[*cell];
            let kind = &schema[column];
            let name = &names[column];
            let meaning = match (role, clock(kind)) {
                (ColumnRole::Time, Some(clock)) if number > 0 => clock,
                (ColumnRole::Time, _) => of_times(kind, name, rows)?,
                (ColumnRole::Amount, _) => meaning(kind).ok_or_else(|| unusable(name, "number"))?,
                (ColumnRole::Dimension, _) => {
                    any_meaning(kind).ok_or_else(|| unusable(name, "value"))?
                }
                (ColumnRole::Id | ColumnRole::Tenant, _) => of_names(kind, name, rows)?,
            };
            let level = kind.max_def_level();
            wanted.push(Wanted {
                column,
                meaning,
                role: Some(role),
                detail,
                level,
            });
        }
    }
    Ok(wanted)
}

/// Every column, for the hash of the rows.
fn all_columns(schema: &[ColumnDescPtr], names: &[String]) -> Result<Vec<Wanted>, FileReadError> {
    let all = schema.iter().enumerate().map(|(column, kind)| {
        let unusable = || unusable(&names[column], "value, which --id-from-row needs, in");
        Wanted::stored(column, kind).ok_or_else(unusable)
    });
    all.collect()
}

/// Normalizes JSON and decimals to the text that the same value has in other types. Warns if that
/// changes an id or a tenant, which a load by an older release counted unchanged.
fn respell(
    value: &mut Value<'static>,
    wanted: &Wanted,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let (ColumnMeaning::Json | ColumnMeaning::Decimal(1..), Value::Text(stored)) =
        (wanted.meaning, &*value)
    else {
        return Ok(());
    };
    let (Ok(text), Some(role)) = (str::from_utf8(stored), wanted.role) else {
        return Ok(());
    };
    let read = match wanted.meaning {
        ColumnMeaning::Json => match serde_json::from_str::<&RawValue>(text) {
            Ok(json) => object::of_role(json.get(), role),
            // Writers don't validate the type, and invalid JSON needs no unquoting.
            Err(_) => return Ok(()),
        },
        _ => Value::Text(without_zeros(text).as_bytes().into()),
    };
    if wanted.detail == Detail::Item && role != ColumnRole::Time && read.filled() != Some(stored) {
        rows.warn(rows.lines, Warning::Respelt, stored)?;
    }
    *value = read.into_owned();
    Ok(())
}

/// Whether a column holds times, judged by its type or name. Its values are not read.
fn has_times(column: &ColumnDescriptor, name: &str) -> bool {
    let may_be_time = matches!(column.physical_type(), Type::BYTE_ARRAY | Type::INT64);
    let is_named = may_be_time && meaning(column).is_some() && unused::is_named_like_times(name);
    (is_named || stored_times(column).is_some()) && unused::may_be_of_events(name)
}

/// The meaning of a column of ids or tenants.
fn of_names(
    column: &ColumnDescriptor,
    name: &str,
    rows: &mut RowValidator<'_>,
) -> Result<ColumnMeaning, FileReadError> {
    let meaning = meaning(column).ok_or_else(|| unusable(name, "text, number or UUID"))?;
    if meaning == ColumnMeaning::Float {
        rows.warn(1, Warning::Float, name.as_bytes())?;
    }
    Ok(meaning)
}

/// The meaning of the column of times.
fn of_times(
    column: &ColumnDescriptor,
    name: &str,
    rows: &mut RowValidator<'_>,
) -> Result<ColumnMeaning, FileReadError> {
    let zone = rows
        .options
        .time
        .as_ref()
        .and_then(|time| time.zone.as_ref());
    let is_elsewhere =
        zone.is_some_and(|zone| !matches!(zone.iana_name(), Some("UTC" | "Etc/UTC")));
    let found = stored_times(column).or_else(|| meaning(column));
    let found = found.ok_or_else(|| unusable(name, "timestamp, date, text or number"))?;
    if column.physical_type() == Type::INT96 && is_elsewhere {
        rows.warn(1, Warning::Int96, name.as_bytes())?;
    }
    Ok(found)
}

fn unusable(column: &str, kinds: &str) -> FileReadError {
    let name = shown(column);
    FileReadError::File(format!(
        "the column {name} is not one {kinds} a row; export it as text"
    ))
}
