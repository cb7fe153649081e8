//! The value of a cell or a field, in any format.
//!
//! Invariant: text is bytes until a row needs it, so that a column that is not read may have any.

use std::borrow::Cow;

use crate::time::Moment;

/// Why a cell is no id and no tenant.
pub(crate) const NOT_TEXT: &str = "is a date, a time or a boolean; format the column as text";

/// The id, the tenant or the time of a row, as its format has it.
#[derive(Debug, Clone)]
pub(crate) enum Value<'a> {
    Text(Cow<'a, [u8]>),
    /// An id of several cells. Its commas are no sign of a number.
    Joined(Vec<u8>),
    /// What the format itself stores as a date or a time.
    Time(Moment),
    Null,
    Missing,
    /// Why, as the end of a sentence that begins with `id`, `tenant` or `time`.
    Unusable(&'static str),
}

impl Value<'_> {
    #[cfg(feature = "parquet")]
    pub(crate) fn into_owned(self) -> Value<'static> {
        match self {
            Self::Text(text) => Value::Text(text.into_owned().into()),
            Self::Joined(text) => Value::Joined(text),
            Self::Time(moment) => Value::Time(moment),
            Self::Null => Value::Null,
            Self::Missing => Value::Missing,
            Self::Unusable(why) => Value::Unusable(why),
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
