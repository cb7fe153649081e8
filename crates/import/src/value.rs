//! The value of a cell or a field, in any format.
//!
//! Invariant: text stays raw bytes until needed, so an unused column may hold invalid UTF-8.

use std::borrow::Cow;

use jiff::civil::Time;

use crate::time::{Epoch, Moment};

/// The error for a typed cell that can't be an id or a tenant.
pub(crate) const NOT_TEXT: &str = "is a date, a time or a boolean; format the column as text";

/// A wanted cell of a row, typed as in the file format.
#[derive(Debug, Clone)]
pub(crate) enum Value<'a> {
    Text(Cow<'a, [u8]>),
    /// An id made from several cells. Its commas must not be taken for thousands separators.
    Joined(Vec<u8>),
    /// A natively typed number that is read for an amount or a dimension.
    Number(Cow<'a, str>),
    /// Like `Number`, but a float so large that its type can't tell neighbouring integers apart.
    #[cfg_attr(
        not(any(feature = "parquet", feature = "xlsx")),
        allow(dead_code, reason = "only these formats have floats")
    )]
    Rounded(Cow<'a, str>),
    /// A natively typed date or time.
    Time(Moment),
    Null,
    Missing,
    /// Why the cell can't be used. The message follows the name of its role, such as `id`.
    Unusable(&'static str),
}

impl Value<'_> {
    #[cfg(feature = "parquet")]
    pub(crate) fn into_owned(self) -> Value<'static> {
        match self {
            Self::Text(text) => Value::Text(text.into_owned().into()),
            Self::Joined(text) => Value::Joined(text),
            Self::Number(text) => Value::Number(text.into_owned().into()),
            Self::Rounded(text) => Value::Rounded(text.into_owned().into()),
            Self::Time(moment) => Value::Time(moment),
            Self::Null => Value::Null,
            Self::Missing => Value::Missing,
            Self::Unusable(why) => Value::Unusable(why),
        }
    }

    /// The text for a dimension or the row hash, or why there is none. A null is empty.
    pub(crate) fn spelt(&self) -> Result<Cow<'_, [u8]>, &'static str> {
        Ok(match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Joined(text) => Cow::Borrowed(text),
            Self::Number(text) | Self::Rounded(text) => text.as_bytes().into(),
            Self::Time(moment) => stored_text(*moment).into_bytes().into(),
            Self::Null | Self::Missing => Cow::default(),
            Self::Unusable(why) => return Err(why),
        })
    }

    /// Whether it has no text, or is null or missing.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Null | Self::Missing)
            || matches!(self, Self::Text(it) if it.is_empty())
    }

    /// Whether it is meant as a time or an amount, even if it is malformed.
    #[inline]
    pub(crate) fn has_digit(&self) -> bool {
        match self {
            Self::Text(text) => text.iter().any(u8::is_ascii_digit),
            other => !other.is_empty(),
        }
    }

    /// Its text, unless that is empty.
    pub(crate) fn filled(&self) -> Option<&[u8]> {
        match self {
            Self::Text(text) if !text.is_empty() => Some(text),
            Self::Joined(text) => Some(text),
            _ => None,
        }
    }
}

/// The text of a typed time. It feeds the row hash, so the format is frozen.
pub(crate) fn stored_text(moment: Moment) -> String {
    // A spreadsheet keeps a time of day as a time on its day 0.
    let days_0 = [Epoch::OF_1900.day_0, Epoch::OF_1904.day_0];
    match moment {
        Moment::Local(civil) if days_0.contains(&civil.date()) => civil.time().to_string(),
        Moment::Local(civil) if civil.time() == Time::midnight() => civil.date().to_string(),
        other => other.to_string(),
    }
}
