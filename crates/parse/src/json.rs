//! The names and values of JSON fields, before they are validated.
//!
//! Invariant: a number keeps its digits, and a string is copied only if it has escapes.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::plain::{Plain, plain_text};

/// An id or a tenant, before it is validated.
#[derive(Default)]
pub(crate) enum Field<'a> {
    #[default]
    Missing,
    Repeated,
    /// A string, or an integer as it is written.
    Text(Cow<'a, str>),
    /// A number with a fraction or an exponent. Whoever wrote it may have rounded it, so that two
    /// ids would count as one.
    Inexact,
    /// A string with one half of a surrogate pair: valid by the grammar of JSON, but not Unicode
    /// text.
    Unpaired,
    Other(&'static str),
}

impl<'a> Field<'a> {
    pub(crate) fn set(&mut self, value: Self) {
        *self = match self {
            Self::Missing => value,
            _ => Self::Repeated,
        };
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

impl<'a> From<Plain<'a>> for Field<'a> {
    fn from(plain: Plain<'a>) -> Self {
        Self::Text(Cow::Borrowed(plain.text))
    }
}

/// A field as JSON text, for one whose type matters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum WrittenField<'a> {
    /// The object does not have it.
    #[default]
    Missing,
    /// The object has it more than once.
    Repeated,
    /// Its JSON.
    Once(&'a str),
}

/// The name of a field, among those of an element.
pub(crate) trait FieldName: Sized {
    /// Tells which field has this name; `None` for one that is ignored.
    fn of(name: &str) -> Option<Self>;
}

/// Reads the name of the next field. One with half of a surrogate pair is empty, if `UNPAIRED`.
#[inline]
pub(crate) fn next_name<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
    object: &mut A,
) -> Result<Option<Cow<'de, str>>, A::Error> {
    if !UNPAIRED {
        return object.next_key_seed(NameSeed);
    }
    Ok(object.next_key()?.map(|name| match field(name) {
        Field::Text(name) => name,
        _ => Cow::default(),
    }))
}

/// Reads a name, and copies it only if it has escapes.
struct NameSeed;

impl<'de> DeserializeSeed<'de> for NameSeed {
    type Value = Cow<'de, str>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for NameSeed {
    type Value = Cow<'de, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field's name")
    }

    fn visit_borrowed_str<E>(self, name: &'de str) -> Result<Self::Value, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}

/// Passes the name and the JSON of each field of an object to `take`, if `json` is one. Its syntax
/// has been checked.
pub(crate) fn each_member<'a>(json: &'a str, mut take: impl FnMut(Cow<'a, str>, &'a str)) {
    let mut taken = 0_usize;
    let is_plain = crate::plain::each_member(json, |name, json| {
        taken += 1;
        take(name.into(), json);
    });
    if !is_plain && json.starts_with('{') {
        let others = |name, json| match taken.checked_sub(1) {
            Some(left) => taken = left,
            None => take(name, json),
        };
        let _ = serde_json::Deserializer::from_str(json).deserialize_map(Members(others));
    }
}

/// The JSON of the value that `text` begins with; empty if there is none.
pub(crate) fn first_value(text: &str) -> &str {
    let value = <&RawValue as serde::Deserialize>::deserialize(
        &mut serde_json::Deserializer::from_str(text),
    );
    value.map_or("", RawValue::get)
}

struct Members<F>(F);

impl<'de, F: FnMut(Cow<'de, str>, &'de str)> Visitor<'de> for Members<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<(), A::Error> {
        while let Some(name) = next_name::<A, true>(&mut object)? {
            (self.0)(name, object.next_value::<&RawValue>()?.get());
        }
        Ok(())
    }
}

/// Passes the index and the JSON of each element of an array to `take`, until that returns false.
/// Its syntax has been checked.
pub(crate) fn each_element(json: &str, take: impl FnMut(usize, &str) -> bool) {
    let _ = serde_json::Deserializer::from_str(json).deserialize_seq(Elements(take));
}

struct Elements<F>(F);

impl<'de, F: FnMut(usize, &str) -> bool> Visitor<'de> for Elements<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<(), A::Error> {
        let mut index = 0;
        while let Some(element) = array.next_element::<&RawValue>()?
            && (self.0)(index, element.get())
        {
            index += 1;
        }
        Ok(())
    }
}

/// Converts a value of any type into a field, which keeps only strings and integers.
pub(crate) fn field(value: &RawValue) -> Field<'_> {
    field_of_json(value.get())
}

/// The same for the text of a value, which is valid JSON.
pub(crate) fn field_of_json(text: &str) -> Field<'_> {
    let found = match text.as_bytes().first() {
        Some(b'"') => {
            if let Some(inner) = plain_text(text) {
                return Field::Text(Cow::Borrowed(inner));
            }
            // The value is JSON, so half of a surrogate pair is the only possible error.
            let text = serde_json::from_str(text).map(Cow::Owned);
            return text.map_or(Field::Unpaired, Field::Text);
        }
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b't' | b'f') => "a boolean",
        Some(b'n') => "null",
        _ => return number(text),
    };
    Field::Other(found)
}

/// Converts a JSON number. Its value is never computed, so no digit of a long one is lost.
// Out of line, so that the code for strings stays small.
#[inline(never)]
fn number(text: &str) -> Field<'_> {
    if text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E')) {
        Field::Inexact
    } else {
        Field::Text(Cow::Borrowed(text))
    }
}
