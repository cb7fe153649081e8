//! Reads the wanted columns of a Parquet file, a page at a time.
//!
//! Invariant: a value has the same text whichever type holds it: 7 is `7` as an integer, a float, a
//! decimal and JSON. No row of a page that fails its checksum is read.

use std::fs::File;

use parquet::basic::Type;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::schema::types::{ColumnDescPtr, ColumnDescriptor};
use serde_json::value::RawValue;

use super::parquet_types::{
    CHUNK_ROWS, Detail, Meaning, any_meaning, chunk, clock, meaning, stored_times, without_zeros,
};
use crate::columns::{CellSource, ColumnMap};
use crate::hint::find_columns;
use crate::json::object;
use crate::options::Role;
use crate::quote::shown;
use crate::row_id::Cells;
use crate::rows::Rows;
use crate::value::Value;
use crate::{Format, ReadError, Warning, unused};

/// A column that is read.
struct Wanted {
    column: usize,
    meaning: Meaning,
    /// `None` if the column is read for the row hash.
    role: Option<Role>,
    detail: Detail,
    /// Values below this definition level are null.
    level: i16,
}

pub(super) fn read(file: File, rows: &mut Rows<'_>) -> Result<(), ReadError> {
    let reader = SerializedFileReader::new(file).map_err(damaged)?;
    let schema = reader.metadata().file_metadata().schema_descr().columns();
    let names: Vec<String> = schema.iter().map(|column| column.path().string()).collect();
    let places = find_columns(&names, rows).map_err(ReadError::File)?;
    rows.name_columns(places.labels(|at| names[at].clone()));
    rows.begin(Format::Parquet)?;
    rows.check_names(1, &names)?;
    let mut wanted = wanted(schema, &names, &places, rows)?;
    if rows.options.has_id_from_row() {
        wanted.extend(all_columns(schema, &names)?);
    }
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
    for group in 0..reader.num_row_groups() {
        let group = reader.get_row_group(group).map_err(damaged)?;
        let readers = wanted
            .iter()
            .map(|field| group.get_column_reader(field.column));
        let mut readers: Vec<_> = readers.collect::<Result<_, _>>().map_err(damaged)?;
        let mut left = usize::try_from(group.metadata().num_rows()).map_err(damaged)?;
        while left > 0 {
            let chunks = readers.iter_mut().zip(&wanted);
            let chunks = chunks
                .map(|(reader, field)| chunk(reader, field.meaning, field.level, field.detail));
            let mut chunks: Vec<_> = chunks.collect::<Result<_, _>>().map_err(damaged)?;
            let length = left.min(CHUNK_ROWS);
            if chunks.iter().any(|chunk| chunk.len() != length) {
                return Err(damaged("a column has the wrong number of rows"));
            }
            left -= length;
            for at in 0..length {
                rows.lines += 1;
                for (chunk, wanted) in chunks.iter_mut().zip(&wanted) {
                    respell(&mut chunk[at], wanted, rows)?;
                }
                if rows.options.has_id_from_row() {
                    let mut cells = Cells::default();
                    for (name, chunk) in names.iter().zip(&chunks[places.cells.len()..]) {
                        cells.add(name.as_bytes(), &chunk[at]);
                    }
                    rows.hash_row(rows.lines, cells)?;
                }
                rows.table_row(rows.lines, &places, |index| &chunks[index][at])?;
            }
        }
    }
    Ok(())
}

fn damaged(error: impl std::fmt::Display) -> ReadError {
    ReadError::File(format!(
        "it can't be read as Parquet ({error}); it is cut off or damaged: copy or export it again"
    ))
}

fn wanted(
    schema: &[ColumnDescPtr],
    names: &[String],
    places: &ColumnMap,
    rows: &mut Rows<'_>,
) -> Result<Vec<Wanted>, ReadError> {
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
            let (kind, name) = (&schema[column], &names[column]);
            let meaning = match (role, clock(kind)) {
                (Role::Time, Some(clock)) if number > 0 => clock,
                (Role::Time, _) => of_times(kind, name, rows)?,
                (Role::Amount, _) => meaning(kind).ok_or_else(|| unusable(name, "number"))?,
                (Role::Dimension, _) => any_meaning(kind).ok_or_else(|| unusable(name, "value"))?,
                (Role::Id | Role::Tenant, _) => of_names(kind, name, rows)?,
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
fn all_columns(schema: &[ColumnDescPtr], names: &[String]) -> Result<Vec<Wanted>, ReadError> {
    let all = schema.iter().enumerate().map(|(column, kind)| {
        let unusable = || unusable(&names[column], "value, which --id-from-row needs, in");
        Ok(Wanted {
            column,
            meaning: any_meaning(kind).ok_or_else(unusable)?,
            role: None,
            detail: Detail::Stored,
            level: kind.max_def_level(),
        })
    });
    all.collect()
}

/// Normalizes JSON and decimals to the text that the same value has in other types. Warns if that
/// changes an id or a tenant, which a load by an older release counted unchanged.
fn respell(
    value: &mut Value<'static>,
    wanted: &Wanted,
    rows: &mut Rows<'_>,
) -> Result<(), ReadError> {
    let (Meaning::Json | Meaning::Decimal(1..), Value::Text(stored)) = (wanted.meaning, &*value)
    else {
        return Ok(());
    };
    let (Ok(text), Some(role)) = (str::from_utf8(stored), wanted.role) else {
        return Ok(());
    };
    let read = match wanted.meaning {
        Meaning::Json => match serde_json::from_str::<&RawValue>(text) {
            Ok(json) => object::of_role(json.get(), role),
            // Writers don't validate the type, and invalid JSON needs no unquoting.
            Err(_) => return Ok(()),
        },
        _ => Value::Text(without_zeros(text).as_bytes().into()),
    };
    if wanted.detail == Detail::Item && role != Role::Time && read.filled() != Some(stored) {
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
    rows: &mut Rows<'_>,
) -> Result<Meaning, ReadError> {
    let meaning = meaning(column).ok_or_else(|| unusable(name, "text, number or UUID"))?;
    if meaning == Meaning::Float {
        rows.warn(1, Warning::Float, name.as_bytes())?;
    }
    Ok(meaning)
}

/// The meaning of the column of times.
fn of_times(
    column: &ColumnDescriptor,
    name: &str,
    rows: &mut Rows<'_>,
) -> Result<Meaning, ReadError> {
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

fn unusable(column: &str, kinds: &str) -> ReadError {
    let name = shown(column);
    ReadError::File(format!(
        "the column {name} is not one {kinds} a row; export it as text"
    ))
}
