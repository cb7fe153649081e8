//! The value of a cell or a field, in any format.
//!
//! Invariant: text is bytes until a row needs it, so that a column that is not read may have any.

use std::borrow::Cow;

use crate::joined::stored_text;
use crate::time::Moment;

/// Why a cell is no id and no tenant.
pub(crate) const NOT_TEXT: &str = "is a date, a time or a boolean; format the column as text";

/// A wanted cell of a row, as its format has it.
#[derive(Debug, Clone)]
pub(crate) enum Value<'a> {
    Text(Cow<'a, [u8]>),
    /// An id of several cells. Its commas are no sign of a number.
    Joined(Vec<u8>),
    /// What the format itself stores as a number, if it is read for a value or a dimension.
    Number(Cow<'a, str>),
    /// What the format itself stores as a date or a time.
    Time(Moment),
    Null,
    Missing,
    /// Why, as the end of a sentence that begins with what it is read for, such as `id`.
    Unusable(&'static str),
}

impl Value<'_> {
    #[cfg(feature = "parquet")]
    pub(crate) fn into_owned(self) -> Value<'static> {
        match self {
            Self::Text(text) => Value::Text(text.into_owned().into()),
            Self::Joined(text) => Value::Joined(text),
            Self::Number(text) => Value::Number(text.into_owned().into()),
            Self::Time(moment) => Value::Time(moment),
            Self::Null => Value::Null,
            Self::Missing => Value::Missing,
            Self::Unusable(why) => Value::Unusable(why),
        }
    }

    /// Its text as a dimension and in the hash of a row, or why it has none. A null is empty.
    pub(crate) fn spelt(&self) -> Result<Cow<'_, [u8]>, &'static str> {
        Ok(match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Joined(text) => Cow::Borrowed(text),
            Self::Number(text) => text.as_bytes().into(),
            Self::Time(moment) => stored_text(*moment).into_bytes().into(),
            Self::Null | Self::Missing => Cow::default(),
            Self::Unusable(why) => return Err(why),
        })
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
