//! Interprets Parquet types, and converts their values to text or times.
//!
//! Invariant: an integer, a decimal and a UUID have the text that a database would export for them.

use std::sync::Arc;

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use num_bigint::{BigInt, Sign};
use parquet::basic::{ConvertedType, LogicalType, SortOrder, TimeUnit, Type};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::schema::types::ColumnDescriptor;

use super::float::{number, shortest};
use super::parquet_pages::Pace;
use crate::time::Moment;
use crate::value::Value;

/// Maximum size of a stored decimal, whose conversion takes quadratic time. It has 2,400 digits.
const DECIMAL_BYTES_MAX: usize = 1024;
const DAY_SECONDS: i64 = 86_400;
const SECOND_NANOS: i64 = 1_000_000_000;

/// Returns the next value of a column, or `None` at its end. Text is subtracted from the argument,
/// the room that the row has left; text that uses up the room is not copied, and reads as null.
pub(super) type Values = Box<dyn FnMut(&mut usize) -> Result<Option<Value<'static>>, ParquetError>>;

/// What the stored numbers or bytes of a column mean.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ColumnMeaning {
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
pub(super) fn any_meaning(column: &ColumnDescriptor) -> Option<ColumnMeaning> {
    let is_boolean = column.physical_type() == Type::BOOLEAN && column.max_rep_level() == 0;
    let found = stored_times(column).or_else(|| clock(column));
    found
        .or_else(|| meaning(column))
        .or(is_boolean.then_some(ColumnMeaning::Plain))
}

/// The meaning of a column of times of day.
pub(super) fn clock(column: &ColumnDescriptor) -> Option<ColumnMeaning> {
    Some(ColumnMeaning::Clock(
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
pub(super) fn stored_times(column: &ColumnDescriptor) -> Option<ColumnMeaning> {
    let time = |per_second, is_utc| Some(ColumnMeaning::Time { per_second, is_utc });
    match (column.converted_type(), column.logical_type_ref()) {
        _ if column.max_rep_level() > 0 => None,
        (_, Some(LogicalType::Timestamp(timestamp))) => {
            time(per_second(&timestamp.unit), timestamp.is_adjusted_to_u_t_c)
        }
        (ConvertedType::TIMESTAMP_MILLIS, _) => time(1_000, true),
        (ConvertedType::TIMESTAMP_MICROS, _) => time(1_000_000, true),
        (ConvertedType::DATE, _) => Some(ColumnMeaning::Date),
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
pub(super) fn meaning(column: &ColumnDescriptor) -> Option<ColumnMeaning> {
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
            (_, DECIMAL, _) => ColumnMeaning::Decimal(column.type_scale().try_into().ok()?),
            (.., Some(LogicalType::Uuid)) => ColumnMeaning::Uuid,
            (_, ConvertedType::JSON, _) | (.., Some(LogicalType::Json)) => ColumnMeaning::Json,
            (Type::FLOAT | Type::DOUBLE, ..) => ColumnMeaning::Float,
            (Type::INT32 | Type::INT64, ..) if column.sort_order() == SortOrder::UNSIGNED => {
                ColumnMeaning::Unsigned
            }
            _ => ColumnMeaning::Plain,
        },
    )
}

/// The values of a column. Those below the definition level `level` are null.
pub(super) fn column_values(
    (reader, pace): (ColumnReader, Arc<Pace>),
    meaning: ColumnMeaning,
    level: i16,
    detail: Detail,
) -> Values {
    let is_stored = detail == Detail::Stored;
    match reader {
        ColumnReader::Int32ColumnReader(column) => values(column, pace, level, move |&n, _| {
            integer(n.into(), n.cast_unsigned().into(), meaning, detail)
        }),
        ColumnReader::Int64ColumnReader(column) => values(column, pace, level, move |&n, _| {
            integer(n, n.cast_unsigned(), meaning, detail)
        }),
        ColumnReader::Int96ColumnReader(column) => values(column, pace, level, move |n, _| {
            // The first eight bytes of an INT96 are the nanoseconds since midnight.
            let of_day = i64::from(n.data()[1]) << 32 | i64::from(n.data()[0]);
            let (_, nanoseconds) = split(of_day, SECOND_NANOS, detail);
            time((n.to_seconds(), nanoseconds), false)
        }),
        ColumnReader::BoolColumnReader(column) => {
            values(column, pace, level, |flag, _| text(flag.to_string()))
        }
        ColumnReader::FloatColumnReader(column) => {
            let convert = if is_stored { shortest } else { number };
            values(column, pace, level, move |&n, _| convert(n, 2_f64.powi(24)))
        }
        ColumnReader::DoubleColumnReader(column) => {
            let convert = if is_stored { shortest } else { number };
            values(column, pace, level, move |&n, _| convert(n, 2_f64.powi(53)))
        }
        ColumnReader::ByteArrayColumnReader(column) => {
            values(column, pace, level, move |array, room| {
                bytes(array.data(), room, meaning, detail)
            })
        }
        ColumnReader::FixedLenByteArrayColumnReader(column) => {
            values(column, pace, level, move |array, room| {
                bytes(array.data(), room, meaning, detail)
            })
        }
    }
}

fn text(text: String) -> Value<'static> {
    Value::Text(text.into_bytes().into())
}

fn digits(digits: String, detail: Detail) -> Value<'static> {
    if detail == Detail::Stored {
        Value::Number(without_zeros(&digits).to_owned().into())
    } else {
        text(digits)
    }
}

fn integer(signed: i64, unsigned: u64, meaning: ColumnMeaning, detail: Detail) -> Value<'static> {
    match meaning {
        ColumnMeaning::Unsigned => digits(unsigned.to_string(), detail),
        ColumnMeaning::Decimal(places) => digits(decimal(&signed.into(), places.into()), detail),
        ColumnMeaning::Date => time((signed.saturating_mul(DAY_SECONDS), 0), false),
        ColumnMeaning::Time { per_second, is_utc } => {
            time(split(signed, per_second, detail), is_utc)
        }
        ColumnMeaning::Clock(per_second) => {
            let (seconds, nanoseconds) = split(signed, per_second, detail);
            let clock = Time::midnight().checked_add(SignedDuration::new(seconds, nanoseconds));
            clock.map_or(Value::Unusable("is no time of day"), |clock| {
                text(clock.to_string())
            })
        }
        _ => digits(signed.to_string(), detail),
    }
}

fn bytes(bytes: &[u8], room: &mut usize, meaning: ColumnMeaning, detail: Detail) -> Value<'static> {
    *room = room.saturating_sub(bytes.len());
    match meaning {
        _ if *room == 0 => Value::Null,
        ColumnMeaning::Decimal(_) if bytes.len() > DECIMAL_BYTES_MAX => {
            Value::Unusable("is a decimal of more than 2,400 digits; export it as text")
        }
        ColumnMeaning::Decimal(places) => digits(
            decimal(&BigInt::from_signed_bytes_be(bytes), places.into()),
            detail,
        ),
        ColumnMeaning::Uuid => text(uuid(bytes)),
        _ => Value::Text(bytes.to_vec().into()),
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

/// Converts one value at a time, because a whole batch may refer to one long dictionary entry.
fn values<T: DataType>(
    mut reader: ColumnReaderImpl<T>,
    pace: Arc<Pace>,
    level: i16,
    convert: impl Fn(&T::T, &mut usize) -> Value<'static> + 'static,
) -> Values {
    let mut levels = Vec::new();
    let mut stored = Vec::new();
    let mut rows = 0..0;
    let mut next = 0;
    Box::new(move |room| {
        if rows.is_empty() {
            (rows, next) = (0..pace.read(&mut reader, &mut levels, &mut stored)?, 0);
        }
        Ok(rows.next().and_then(|row| match levels.get(row) {
            Some(&found) if found < level => Some(Value::Null),
            _ => {
                next += 1;
                stored.get(next - 1).map(|value| convert(value, room))
            }
        }))
    })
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
