//! Converts the floating-point numbers of Parquet and xlsx to cell values.
//!
//! Invariant: an id is never a number whose last digits may be lost.

use crate::value::Value;

/// Converts a float for an amount or a dimension: the shortest decimal that round-trips.
/// `exact_below` is as for [`number`].
pub(super) fn shortest(
    value: impl Into<f64> + ToString + Copy,
    exact_below: f64,
) -> Value<'static> {
    match value.into().abs() {
        size if size.is_nan() => Value::Null,
        size if size < exact_below => Value::Number(value.to_string().into()),
        _ => Value::Rounded(value.to_string().into()),
    }
}

/// Converts a float to text. Its type represents every integer below `exact_below` exactly.
pub(super) fn number(value: impl Into<f64> + ToString + Copy, exact_below: f64) -> Value<'static> {
    match value.into().abs() {
        size if size.is_nan() => Value::Null,
        size if size < exact_below => Value::Text(value.to_string().into_bytes().into()),
        _ => {
            Value::Unusable("is a number so long that its last digits are lost; export it as text")
        }
    }
}
