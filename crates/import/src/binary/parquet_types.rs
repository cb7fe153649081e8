//! Interprets Parquet types, and converts their values to text or times.
//!
//! Invariant: an integer, a decimal and a UUID have the text that a database would export for them.

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use num_bigint::{BigInt, Sign};
use parquet::basic::{ConvertedType, LogicalType, SortOrder, TimeUnit, Type};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::schema::types::ColumnDescriptor;

use super::float::{number, shortest};
use crate::time::Moment;
use crate::value::Value;

/// Rows that are decoded at once.
pub(super) const CHUNK_ROWS: usize = 4096;
const DAY_SECONDS: i64 = 86_400;
const SECOND_NANOS: i64 = 1_000_000_000;

type Values = Result<Vec<Value<'static>>, ParquetError>;

/// What the stored numbers or bytes of a column mean.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Meaning {
    Plain,
    Float,
    Unsigned,
    Uuid,
    Json,
    /// With this number of decimal places.
    Decimal(u8),
    /// Days since 1970.
    Date,
    /// Units of `1 / per_second` seconds since 1970, in UTC or in an unknown zone's local time.
    Time {
        per_second: i64,
        is_utc: bool,
    },
    /// Time since midnight, with this many units per second.
    Clock(i64),
}

/// How much of the stored values is kept.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Detail {
    /// Times in whole seconds, and numbers as the text of an id.
    Item,
    /// Like `Item`, but keeps fractions of a second.
    Reading,
    /// Like `Reading`, but keeps numbers of any size as `Value::Number`.
    Stored,
}

/// The meaning of a column that is read for a dimension or for the row hash.
pub(super) fn any_meaning(column: &ColumnDescriptor) -> Option<Meaning> {
    let is_boolean = column.physical_type() == Type::BOOLEAN && column.max_rep_level() == 0;
    let found = stored_times(column).or_else(|| clock(column));
    found
        .or_else(|| meaning(column))
        .or(is_boolean.then_some(Meaning::Plain))
}

/// The meaning of a column of times of day.
pub(super) fn clock(column: &ColumnDescriptor) -> Option<Meaning> {
    Some(Meaning::Clock(
        match (column.converted_type(), column.logical_type_ref()) {
            _ if column.max_rep_level() > 0 => return None,
            (_, Some(LogicalType::Time(clock))) => per_second(&clock.unit),
            (ConvertedType::TIME_MILLIS, _) => 1_000,
            (ConvertedType::TIME_MICROS, _) => 1_000_000,
            _ => return None,
        },
    ))
}

fn per_second(unit: &TimeUnit) -> i64 {
    match unit {
        TimeUnit::MILLIS => 1_000,
        TimeUnit::MICROS => 1_000_000,
        TimeUnit::NANOS => 1_000_000_000,
    }
}

/// The meaning of a column with a date or timestamp type.
pub(super) fn stored_times(column: &ColumnDescriptor) -> Option<Meaning> {
    let time = |per_second, is_utc| Some(Meaning::Time { per_second, is_utc });
    match (column.converted_type(), column.logical_type_ref()) {
        _ if column.max_rep_level() > 0 => None,
        (_, Some(LogicalType::Timestamp(timestamp))) => {
            time(per_second(&timestamp.unit), timestamp.is_adjusted_to_u_t_c)
        }
        (ConvertedType::TIMESTAMP_MILLIS, _) => time(1_000, true),
        (ConvertedType::TIMESTAMP_MICROS, _) => time(1_000_000, true),
        (ConvertedType::DATE, _) => Some(Meaning::Date),
        // Spark writes INT96 in UTC; Impala and pandas write local time.
        _ if column.physical_type() == Type::INT96 => time(1, false),
        _ => None,
    }
}

/// The time that is `seconds` and `nanoseconds` after the beginning of 1970.
fn time((seconds, nanoseconds): (i64, i32), is_utc: bool) -> Value<'static> {
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    let civil = (!is_utc).then(|| EPOCH.checked_add(SignedDuration::new(seconds, nanoseconds)));
    // A time outside the calendar's range is too early or too late in any zone.
    let local = civil.and_then(Result::ok).map(Moment::Local);
    Value::Time(local.unwrap_or(Moment::Instant(seconds, nanoseconds)))
}

/// `None` for lists, times and other values without a canonical text form.
pub(super) fn meaning(column: &ColumnDescriptor) -> Option<Meaning> {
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
            (_, ConvertedType::JSON, _) | (.., Some(LogicalType::Json)) => Meaning::Json,
            (Type::FLOAT | Type::DOUBLE, ..) => Meaning::Float,
            (Type::INT32 | Type::INT64, ..) if column.sort_order() == SortOrder::UNSIGNED => {
                Meaning::Unsigned
            }
            _ => Meaning::Plain,
        },
    )
}

/// Decodes the next values of a column. Values below the definition level `level` are null.
pub(super) fn chunk(
    reader: &mut ColumnReader,
    meaning: Meaning,
    level: i16,
    detail: Detail,
) -> Values {
    let text = |text: String| Value::Text(text.into_bytes().into());
    let is_stored = detail == Detail::Stored;
    let digits = |digits: String| {
        if is_stored {
            Value::Number(without_zeros(&digits).to_owned().into())
        } else {
            text(digits)
        }
    };
    let integer = |signed: i64, unsigned: u64| match meaning {
        Meaning::Unsigned => digits(unsigned.to_string()),
        Meaning::Decimal(places) => digits(decimal(&signed.into(), places.into())),
        Meaning::Date => time((signed.saturating_mul(DAY_SECONDS), 0), false),
        Meaning::Time { per_second, is_utc } => time(split(signed, per_second, detail), is_utc),
        Meaning::Clock(per_second) => {
            let (seconds, nanoseconds) = split(signed, per_second, detail);
            let clock = Time::midnight().checked_add(SignedDuration::new(seconds, nanoseconds));
            clock.map_or(Value::Unusable("is no time of day"), |clock| {
                text(clock.to_string())
            })
        }
        _ => digits(signed.to_string()),
    };
    let bytes = |bytes: &[u8]| match meaning {
        Meaning::Decimal(places) => {
            digits(decimal(&BigInt::from_signed_bytes_be(bytes), places.into()))
        }
        Meaning::Uuid => text(uuid(bytes)),
        _ => Value::Text(bytes.to_vec().into()),
    };
    match reader {
        ColumnReader::Int32ColumnReader(column) => values(column, level, |n| {
            integer(n.into(), n.cast_unsigned().into())
        }),
        ColumnReader::Int64ColumnReader(column) => {
            values(column, level, |n| integer(n, n.cast_unsigned()))
        }
        ColumnReader::Int96ColumnReader(column) => values(column, level, |n| {
            // The first eight bytes of an INT96 are the nanoseconds since midnight.
            let of_day = i64::from(n.data()[1]) << 32 | i64::from(n.data()[0]);
            let (_, nanoseconds) = split(of_day, SECOND_NANOS, detail);
            time((n.to_seconds(), nanoseconds), false)
        }),
        ColumnReader::BoolColumnReader(column) => {
            values(column, level, |flag| text(flag.to_string()))
        }
        ColumnReader::FloatColumnReader(column) => {
            let convert = if is_stored { shortest } else { number };
            values(column, level, |n| convert(n, 2_f64.powi(24)))
        }
        ColumnReader::DoubleColumnReader(column) => {
            let convert = if is_stored { shortest } else { number };
            values(column, level, |n| convert(n, 2_f64.powi(53)))
        }
        ColumnReader::ByteArrayColumnReader(column) => {
            values(column, level, |array| bytes(array.data()))
        }
        ColumnReader::FixedLenByteArrayColumnReader(column) => {
            values(column, level, |array| bytes(array.data()))
        }
    }
}

/// Splits `parts` of a second into seconds and nanoseconds. [`Detail::Item`] drops the nanoseconds.
fn split(parts: i64, per_second: i64, detail: Detail) -> (i64, i32) {
    let rest = parts.rem_euclid(per_second) * (SECOND_NANOS / per_second);
    (
        parts.div_euclid(per_second),
        rest as i32 * i32::from(detail != Detail::Item),
    )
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

/// A number without the zeros at the end of its fraction.
pub(super) fn without_zeros(number: &str) -> &str {
    if number.contains('.') {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    }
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
