//! Reads JSON in a single pass, and keeps only those fields of each item that its shape has.
//!
//! Invariant: valid JSON is read to its end, and errors of items are recorded, not returned. Only
//! invalid JSON is an error.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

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
}

/// A field as JSON text, for one whose type matters.
#[derive(Clone, Copy, Default)]
pub(crate) enum Written<'a> {
    #[default]
    Missing,
    Repeated,
    Once(&'a str),
}

impl<'a> Written<'a> {
    pub(crate) fn set(&mut self, value: &'a str) {
        *self = match self {
            Self::Missing => Self::Once(value),
            _ => Self::Repeated,
        };
    }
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
        while let Some(item) = array.next_element_seed(ItemSeed::<S, false>(PhantomData))? {
            self.collector.take(index, Some(index), &item);
            if self.collector.is_stopped() {
                return Err(A::Error::custom(STOPPED));
            }
            index += 1;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<(), A::Error> {
        let item = ItemSeed::<S, false>(PhantomData).visit_map(object)?;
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
pub(crate) struct ItemSeed<S, const UNPAIRED: bool>(pub PhantomData<S>);

impl<'de, S: Shape, const UNPAIRED: bool> DeserializeSeed<'de> for ItemSeed<S, UNPAIRED> {
    type Value = Raw<'de, S>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de, S: Shape, const UNPAIRED: bool> Visitor<'de> for ItemSeed<S, UNPAIRED> {
    type Value = Raw<'de, S>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an item")
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Self::Value, A::Error> {
        S::read::<A, UNPAIRED>(object).map(RawItem::Object)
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

/// Reads the name of a field.
pub(crate) struct NameSeed<N, const UNPAIRED: bool>(pub PhantomData<N>);

impl<'de, N: FieldName, const UNPAIRED: bool> DeserializeSeed<'de> for NameSeed<N, UNPAIRED> {
    type Value = Option<N>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Option<N>, D::Error> {
        if UNPAIRED {
            let name = <&RawValue>::deserialize(json)?;
            let name = serde_json::from_str::<Cow<'_, str>>(name.get());
            return Ok(name.ok().and_then(|name| N::of(&name)));
        }
        json.deserialize_str(self)
    }
}

impl<N: FieldName, const UNPAIRED: bool> Visitor<'_> for NameSeed<N, UNPAIRED> {
    type Value = Option<N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field's name")
    }

    fn visit_str<E>(self, name: &str) -> Result<Option<N>, E> {
        Ok(N::of(name))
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
            if !inner.contains('\\') {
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
        let item = unpaired_item::<S>(<&RawValue>::deserialize(&mut json)?)?;
        collector.take(0, None, &item);
    }
    json.end()
}

/// Reads an item from `json`, which has valid JSON syntax.
pub(crate) fn unpaired_item<S: Shape>(json: &RawValue) -> Result<Raw<'_, S>, serde_json::Error> {
    match json.get().starts_with('"') {
        true => Ok(RawItem::Other("a string")),
        false => ItemSeed::<S, true>(PhantomData).deserialize(json),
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
            let item = unpaired_item::<S>(element).map_err(A::Error::custom)?;
            self.0.take(index, Some(index), &item);
            if self.0.is_stopped() {
                return Err(A::Error::custom(STOPPED));
            }
            index += 1;
        }
        Ok(())
    }
}
