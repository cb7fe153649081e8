//! Reads the elements of a body with `serde_json`, in one pass, and hands them to the collector.
//!
//! Invariant: valid JSON is read to its end, and errors of items are recorded, not returned. Only
//! invalid JSON is an error.

use std::fmt;

use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::value::RawValue;

use crate::collector::{Collector, ElementParser, Raw, RawItem};

/// Reads the whole body: an item, or an array of items.
pub(crate) struct BodySeed<'c, 'r, P> {
    pub(crate) collector: &'c mut Collector<'r, P>,
    /// The number of elements at the start of an array that the collector has already.
    pub(crate) taken: usize,
}

impl<'de, P: ElementParser> DeserializeSeed<'de> for BodySeed<'_, '_, P> {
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

impl<P: ElementParser> BodySeed<'_, '_, P> {
    fn single<E>(self, item: &Raw<'_, P>) -> Result<(), E> {
        self.collector.take(0, None, item);
        Ok(())
    }
}

impl<'de, P: ElementParser> Visitor<'de> for BodySeed<'_, '_, P> {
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
            array.next_element_seed(ItemSeed::<P, false>(self.collector.parser()))?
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
        let item = ItemSeed::<P, false>(self.collector.parser()).visit_map(object)?;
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
pub(crate) struct ItemSeed<'s, P, const UNPAIRED: bool>(pub &'s P);

impl<'de, P: ElementParser, const UNPAIRED: bool> DeserializeSeed<'de>
    for ItemSeed<'_, P, UNPAIRED>
{
    type Value = Raw<'de, P>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de, P: ElementParser, const UNPAIRED: bool> Visitor<'de> for ItemSeed<'_, P, UNPAIRED> {
    type Value = Raw<'de, P>;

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

/// Reparses a body with an unpaired surrogate where [`BodySeed`] requires valid Unicode: in a field
/// name, or in place of an item. Each element is read twice, the first time only to check its
/// syntax.
pub(crate) fn read_unpaired<P: ElementParser>(
    text: &str,
    collector: &mut Collector<'_, P>,
) -> Result<(), serde_json::Error> {
    let mut json = serde_json::Deserializer::from_str(text);
    if text.trim_start().starts_with('[') {
        json.deserialize_seq(ElementsSeed(collector))?;
    } else {
        let item = unpaired_item(collector.parser(), <&RawValue>::deserialize(&mut json)?)?;
        collector.take(0, None, &item);
    }
    json.end()
}

/// Reads an item from `json`, which has valid JSON syntax.
pub(crate) fn unpaired_item<'a, P: ElementParser>(
    parser: &P,
    json: &'a RawValue,
) -> Result<Raw<'a, P>, serde_json::Error> {
    if json.get().starts_with('"') {
        Ok(RawItem::Other("a string"))
    } else {
        ItemSeed::<P, true>(parser).deserialize(json)
    }
}

/// Reads the elements of an array one by one.
struct ElementsSeed<'c, 'r, P>(&'c mut Collector<'r, P>);

impl<'de, P: ElementParser> Visitor<'de> for ElementsSeed<'_, '_, P> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        let mut index = 0;
        while let Some(element) = array.next_element::<&RawValue>()? {
            let item = unpaired_item(self.0.parser(), element).map_err(A::Error::custom)?;
            self.0.take(index, Some(index), &item);
            if self.0.is_stopped() {
                return Err(A::Error::custom(STOPPED));
            }
            index += 1;
        }
        Ok(())
    }
}
