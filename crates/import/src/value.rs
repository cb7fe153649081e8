//! The value of a cell or a field, in any format.
//!
//! Invariant: text is bytes until a row needs it, so that a column that is not read may have any.

use std::borrow::Cow;

use jiff::civil::Time;

use crate::time::{Epoch, Moment};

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

/// The text of a stored time. The hash of a row has it, so it is frozen too.
pub(crate) fn stored_text(moment: Moment) -> String {
    // A spreadsheet keeps a time of day as a time on its day 0.
    let days_0 = [Epoch::OF_1900.day_0, Epoch::OF_1904.day_0];
    match moment {
        Moment::Local(civil) if days_0.contains(&civil.date()) => civil.time().to_string(),
        Moment::Local(civil) if civil.time() == Time::midnight() => civil.date().to_string(),
        other => other.to_string(),
    }
}
