//! Reads the two columns of a Parquet file, a page at a time.
//!
//! Invariant: an integer, a decimal and a UUID have the text that a database would export for them.

use std::fs::File;

use num_bigint::{BigInt, Sign};
use parquet::basic::{ConvertedType, LogicalType, SortOrder, Type};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::schema::types::ColumnDescriptor;

use super::number;
use crate::event::shown;
use crate::rows::{Rows, Value};
use crate::{Format, ReadError, Warning, columns};

/// Rows that are decoded at once.
const CHUNK_ROWS: usize = 4096;

type Values = Result<Vec<Value<'static>>, ParquetError>;

/// What the stored numbers or bytes of a column mean.
#[derive(Clone, Copy, PartialEq)]
enum Meaning {
    Plain,
    Float,
    Unsigned,
    Uuid,
    /// With this number of decimal places.
    Decimal(u8),
}

pub(super) fn read(file: File, rows: &mut Rows<'_>) -> Result<(), ReadError> {
    let reader = SerializedFileReader::new(file).map_err(damaged)?;
    let schema = reader.metadata().file_metadata().schema_descr().columns();
    let names: Vec<String> = schema.iter().map(|column| column.path().string()).collect();
    let places = columns::places(&names, rows).map_err(ReadError::File)?;
    rows.detected.columns = places.iter().map(|&at| names[at].clone()).collect();
    rows.begin(Format::Parquet)?;
    let mut wanted = Vec::new();
    for at in places {
        let meaning = meaning(&schema[at]).ok_or_else(|| {
            let name = shown(&names[at]);
            ReadError::File(format!(
                "the column {name} is not one text, number or UUID a row; export it as text"
            ))
        })?;
        if meaning == Meaning::Float {
            rows.warn(1, Warning::Float, names[at].as_bytes())?;
        }
        wanted.push((at, meaning, schema[at].max_def_level()));
    }
    for group in 0..reader.num_row_groups() {
        let group = reader.get_row_group(group).map_err(damaged)?;
        let readers = wanted.iter().map(|(at, ..)| group.get_column_reader(*at));
        let mut readers: Vec<_> = readers.collect::<Result<_, _>>().map_err(damaged)?;
        let mut left = usize::try_from(group.metadata().num_rows()).map_err(damaged)?;
        while left > 0 {
            let chunks = readers.iter_mut().zip(&wanted);
            let chunks = chunks.map(|(reader, &(_, meaning, level))| chunk(reader, meaning, level));
            let chunks: Vec<_> = chunks.collect::<Result<_, _>>().map_err(damaged)?;
            if chunks
                .iter()
                .any(|chunk| chunk.len() != left.min(CHUNK_ROWS))
            {
                return Err(damaged("a column has the wrong number of rows"));
            }
            left -= chunks[0].len();
            for (at, id) in chunks[0].iter().enumerate() {
                rows.lines += 1;
                rows.row(rows.lines, id, chunks.get(1).map(|tenants| &tenants[at]))?;
            }
        }
    }
    Ok(())
}

fn damaged(error: impl std::fmt::Display) -> ReadError {
    ReadError::File(format!(
        "it can't be read as Parquet ({error}); is it complete?"
    ))
}

/// `None` for lists, times and other values without one agreed text.
fn meaning(column: &ColumnDescriptor) -> Option<Meaning> {
    use ConvertedType::{
        DATE, DECIMAL, INTERVAL, TIME_MICROS, TIME_MILLIS, TIMESTAMP_MICROS, TIMESTAMP_MILLIS,
    };
    Some(
        match (
            column.physical_type(),
            column.converted_type(),
            column.logical_type_ref(),
        ) {
            _ if column.max_rep_level() > 0 => return None,
            (Type::BOOLEAN | Type::INT96, ..)
            | (_, DATE | INTERVAL | TIME_MICROS | TIME_MILLIS, _)
            | (_, TIMESTAMP_MICROS | TIMESTAMP_MILLIS, _)
            | (.., Some(LogicalType::Time(_) | LogicalType::Timestamp(_) | LogicalType::Float16)) =>
            {
                return None;
            }
            (_, DECIMAL, _) => Meaning::Decimal(column.type_scale().try_into().ok()?),
            (.., Some(LogicalType::Uuid)) => Meaning::Uuid,
            (Type::FLOAT | Type::DOUBLE, ..) => Meaning::Float,
            (Type::INT32 | Type::INT64, ..) if column.sort_order() == SortOrder::UNSIGNED => {
                Meaning::Unsigned
            }
            _ => Meaning::Plain,
        },
    )
}

/// The next values of a column. Those below the definition level `level` are null.
fn chunk(reader: &mut ColumnReader, meaning: Meaning, level: i16) -> Values {
    let text = |text: String| Value::Text(text.into_bytes().into());
    let integer = |signed: i64, unsigned: u64| match meaning {
        Meaning::Unsigned => text(unsigned.to_string()),
        Meaning::Decimal(places) => text(decimal(&signed.into(), places.into())),
        _ => text(signed.to_string()),
    };
    let bytes = |bytes: &[u8]| match meaning {
        Meaning::Decimal(places) => {
            text(decimal(&BigInt::from_signed_bytes_be(bytes), places.into()))
        }
        Meaning::Uuid => text(uuid(bytes)),
        _ => Value::Text(bytes.to_vec().into()),
    };
    match reader {
        ColumnReader::Int32ColumnReader(it) => {
            values(it, level, |n| integer(n.into(), n.cast_unsigned().into()))
        }
        ColumnReader::Int64ColumnReader(it) => values(it, level, |n| integer(n, n.cast_unsigned())),
        ColumnReader::FloatColumnReader(it) => values(it, level, |n| number(n, 2_f64.powi(24))),
        ColumnReader::DoubleColumnReader(it) => values(it, level, |n| number(n, 2_f64.powi(53))),
        ColumnReader::ByteArrayColumnReader(it) => values(it, level, |it| bytes(it.data())),
        ColumnReader::FixedLenByteArrayColumnReader(it) => values(it, level, |it| bytes(it.data())),
        _ => Err(ParquetError::General(
            "a column contradicts the schema".to_owned(),
        )),
    }
}

fn values<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    level: i16,
    convert: impl Fn(T::T) -> Value<'static>,
) -> Values {
    let (mut levels, mut stored) = (Vec::new(), Vec::new());
    let (count, ..) = reader.read_records(CHUNK_ROWS, Some(&mut levels), None, &mut stored)?;
    let mut stored = stored.into_iter().map(convert);
    let values = (0..count).map_while(|row| match levels.get(row) {
        Some(&found) if found < level => Some(Value::Null),
        _ => stored.next(),
    });
    Ok(values.collect())
}

fn decimal(unscaled: &BigInt, places: usize) -> String {
    let sign = if unscaled.sign() == Sign::Minus {
        "-"
    } else {
        ""
    };
    let mut text = format!("{sign}{:01$}", unscaled.magnitude(), places + 1);
    if places > 0 {
        text.insert(text.len() - places, '.');
    }
    text
}

fn uuid(bytes: &[u8]) -> String {
    let number = bytes
        .iter()
        .fold(0, |all, &byte| all << 8 | u128::from(byte));
    let mut text = format!("{number:032x}");
    for at in [20, 16, 12, 8] {
        text.insert(at, '-');
    }
    text
}
