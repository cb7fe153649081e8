//! The JSON of the values that nodes send each other.
//!
//! Invariant: deserializing validates a value as its type's constructor does.

use std::fmt;

use data_encoding::HEXLOWER;
use serde::Deserializer;
use serde::de::{self, Visitor};

use crate::{Decimal, ItemHash, TenantName, ValueSet, Version};

/// A visitor that parses a string without copying it. Holds a description of the expected form, and
/// the parsing function.
struct Text<F>(&'static str, F);

impl<T, F: Fn(&str) -> Option<T>> Visitor<'_> for Text<F> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        (self.1)(text).ok_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self))
    }
}

/// Reads a JSON string of the expected `form` with `read`.
///
/// # Errors
/// If the value is no string, or `read` returns `None`.
pub fn from_json_string<'de, D: Deserializer<'de>, T>(
    from: D,
    form: &'static str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<T, D::Error> {
    from.deserialize_str(Text(form, read))
}

/// Implements `Serialize` and `Deserialize` for types that are JSON strings.
#[macro_export]
macro_rules! json_strings {
    ($($type:ty, $form:literal, |$value:ident, $to:ident| $write:expr, $read:expr;)+) => {$(
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, $to: S) -> Result<S::Ok, S::Error> {
                let $value = self;
                $write
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $crate::from_json_string(from, $form, $read)
            }
        }
    )+};
}

json_strings! {
    ItemHash, "24 hex digits in lower case", |hash, to| to.serialize_str(&HEXLOWER.encode(&hash.0)),
        |text: &str| from_hex(text).map(ItemHash);
    TenantName, "a tenant's name", |name, to| to.serialize_str(name.as_str()),
        |text: &str| TenantName::new(text).ok();
    Decimal, "a decimal number", |amount, to| to.collect_str(amount),
        |text: &str| Decimal::sum(text).ok();
    Version, "a version of a reading", |version, to| to.serialize_str(version.as_str()),
        Version::read;
    ValueSet, "a set of values in base64", |set, to| to.collect_str(set), ValueSet::read;
}

/// The bytes of exactly so many hex digits in lower case.
pub fn from_hex<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    let fits = HEXLOWER.decode_len(text.len()) == Ok(BYTES);
    let decoded = fits && HEXLOWER.decode_mut(text.as_bytes(), &mut bytes).is_ok();
    decoded.then_some(bytes)
}
