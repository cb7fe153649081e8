//! Reads JSON in a single pass, and keeps only those fields of each item that its shape has.
//!
//! Invariant: valid JSON is read to its end, and errors of items are recorded, not returned. Only
//! invalid JSON is an error.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::value::RawValue;

use crate::collector::{Collector, Shape};

/// One element of the body, before it is validated.
pub(crate) enum RawItem<Fields> {
    Object(Fields),
    Other(&'static str),
}

/// An element that was read as the shape `S`.
pub(crate) type Raw<'a, S> = RawItem<<S as Shape>::Fields<'a>>;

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

/// A field as JSON text, for one whose type matters.
#[derive(Clone, Copy, Default)]
pub(crate) enum Written<'a> {
    #[default]
    Missing,
    Repeated,
    Once(&'a str),
}

/// Reads the whole body: an item, or an array of items.
pub(crate) struct BodySeed<'c, 'r, S> {
    pub(crate) collector: &'c mut Collector<'r, S>,
    /// The number of elements at the start of an array that the collector has already.
    pub(crate) taken: usize,
}

impl<'de, S: Shape> DeserializeSeed<'de> for BodySeed<'_, '_, S> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

/// Implements the visits of all JSON values that the visitor itself does not handle.
macro_rules! other_values {
    ($make:expr) => {
        fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
            $make(self, "a boolean")
        }
        fn visit_u64<E>(self, _: u64) -> Result<Self::Value, E> {
            $make(self, "a number")
        }
        fn visit_i64<E>(self, _: i64) -> Result<Self::Value, E> {
            $make(self, "a number")
        }
        fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
            $make(self, "a number")
        }
        fn visit_unit<E>(self) -> Result<Self::Value, E> {
            $make(self, "null")
        }
    };
}

impl<S: Shape> BodySeed<'_, '_, S> {
    fn single<E>(self, item: &Raw<'_, S>) -> Result<(), E> {
        self.collector.take(0, None, item);
        Ok(())
    }
}

impl<'de, S: Shape> Visitor<'de> for BodySeed<'_, '_, S> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an item or an array of items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        for _ in 0..self.taken {
            array.next_element::<IgnoredAny>()?;
        }
        let mut index = self.taken;
        while let Some(item) =
            array.next_element_seed(ItemSeed::<S, false>(self.collector.shape()))?
        {
            self.collector.take(index, Some(index), &item);
            if self.collector.is_stopped() {
                return Err(A::Error::custom(STOPPED));
            }
            index += 1;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<(), A::Error> {
        let item = ItemSeed::<S, false>(self.collector.shape()).visit_map(object)?;
        self.single(&item)
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        self.single(&RawItem::Other("a string"))
    }

    other_values!(|body: Self, found| body.single(&RawItem::Other(found)));
}

/// The message of the error that stops reading early; it is never shown.
const STOPPED: &str = "no more is read";

/// Reads one item. If `UNPAIRED`, names of fields may have half of a surrogate pair; such names are
/// unknown fields.
pub(crate) struct ItemSeed<'s, S, const UNPAIRED: bool>(pub &'s S);

impl<'de, S: Shape, const UNPAIRED: bool> DeserializeSeed<'de> for ItemSeed<'_, S, UNPAIRED> {
    type Value = Raw<'de, S>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de, S: Shape, const UNPAIRED: bool> Visitor<'de> for ItemSeed<'_, S, UNPAIRED> {
    type Value = Raw<'de, S>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an item")
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Self::Value, A::Error> {
        self.0.read::<A, UNPAIRED>(object).map(RawItem::Object)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        while array.next_element::<IgnoredAny>()?.is_some() {}
        Ok(RawItem::Other("an array"))
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(RawItem::Other("a string"))
    }

    other_values!(|_, found| Ok(RawItem::Other(found)));
}

/// The name of a field, among those of a shape.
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

/// Converts a value of any type into a field, which keeps only strings and integers.
pub(crate) fn field(value: &RawValue) -> Field<'_> {
    field_of_json(value.get())
}

/// The same for the text of a value, which is valid JSON.
pub(crate) fn field_of_json(text: &str) -> Field<'_> {
    let found = match text.as_bytes().first() {
        Some(b'"') => {
            let inner = text.get(1..text.len() - 1).unwrap_or_default();
            if !inner.bytes().any(|byte| byte == b'\\') {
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
    match text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E')) {
        true => Field::Inexact,
        false => Field::Text(Cow::Borrowed(text)),
    }
}

/// Reads a body again that has half of a surrogate pair where [`BodySeed`] requires Unicode text:
/// in the name of a field, or in place of an item. Each element is read twice, the first time only
/// to check its syntax.
pub(crate) fn read_unpaired<S: Shape>(
    text: &str,
    collector: &mut Collector<'_, S>,
) -> Result<(), serde_json::Error> {
    let mut json = serde_json::Deserializer::from_str(text);
    if text.trim_start().starts_with('[') {
        json.deserialize_seq(ElementsSeed(collector))?;
    } else {
        let item = unpaired_item(collector.shape(), <&RawValue>::deserialize(&mut json)?)?;
        collector.take(0, None, &item);
    }
    json.end()
}

/// Reads an item from `json`, which has valid JSON syntax.
pub(crate) fn unpaired_item<'a, S: Shape>(
    shape: &S,
    json: &'a RawValue,
) -> Result<Raw<'a, S>, serde_json::Error> {
    match json.get().starts_with('"') {
        true => Ok(RawItem::Other("a string")),
        false => ItemSeed::<S, true>(shape).deserialize(json),
    }
}

/// Reads the elements of an array one by one.
struct ElementsSeed<'c, 'r, S>(&'c mut Collector<'r, S>);

impl<'de, S: Shape> Visitor<'de> for ElementsSeed<'_, '_, S> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        let mut index = 0;
        while let Some(element) = array.next_element::<&RawValue>()? {
            let item = unpaired_item(self.0.shape(), element).map_err(A::Error::custom)?;
            self.0.take(index, Some(index), &item);
            if self.0.is_stopped() {
                return Err(A::Error::custom(STOPPED));
            }
            index += 1;
        }
        Ok(())
    }
}
