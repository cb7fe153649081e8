//! The floating-point numbers of Parquet and xlsx as values.
//!
//! Invariant: an id is never a number whose last digits may be lost.

use crate::value::Value;

/// A floating-point number for a value or a dimension: the shortest decimal that is read back as
/// the same number of its type.
pub(super) fn shortest(value: impl Into<f64> + ToString + Copy) -> Value<'static> {
    match value.into().is_nan() {
        true => Value::Null,
        false => Value::Number(value.to_string().into()),
    }
}

/// A floating-point number of a type that has all integers below `exact_below`, as text.
pub(super) fn number(value: impl Into<f64> + ToString + Copy, exact_below: f64) -> Value<'static> {
    match value.into().abs() {
        size if size.is_nan() => Value::Null,
        size if size < exact_below => Value::Text(value.to_string().into_bytes().into()),
        _ => {
            Value::Unusable("is a number so long that its last digits are lost; export it as text")
        }
    }
}
