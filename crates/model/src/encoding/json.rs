//! The JSON of the values that nodes send each other.
//!
//! Invariant: deserializing validates a value as its type's constructor does.

use std::borrow::Cow;
use std::fmt;

use data_encoding::HEXLOWER;
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    CounterName, Decimal, Epoch, ItemHash, LossId, Partition, Requirement, Sequence, Sequences,
    TenantName, ValueSet, Version,
};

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

/// Implements `Serialize` and `Deserialize` for types that are JSON strings.
macro_rules! strings {
    ($($type:ty, $form:literal, |$value:ident, $to:ident| $write:expr, $read:expr;)+) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, $to: S) -> Result<S::Ok, S::Error> {
                let $value = self;
                $write
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                from.deserialize_str(Text($form, $read))
            }
        }
    )+};
}

// As a number, a loss ID would be corrupted by readers that treat all numbers as floating point.
strings! {
    Epoch, "32 hex digits in lower case", |epoch, to| to.collect_str(epoch),
        |text: &str| hex(text).map(|bytes| Epoch(u128::from_be_bytes(bytes)));
    LossId, "16 hex digits in lower case", |loss, to| to.collect_str(loss),
        |text: &str| hex(text).map(|bytes| LossId(u64::from_be_bytes(bytes)));
    ItemHash, "24 hex digits in lower case", |hash, to| to.serialize_str(&HEXLOWER.encode(&hash.0)),
        |text: &str| hex(text).map(ItemHash);
    TenantName, "a tenant's name", |name, to| to.serialize_str(name.as_str()),
        |text: &str| TenantName::new(text).ok();
    CounterName, "a counter's name", |name, to| to.serialize_str(name.as_str()), CounterName::new;
    Decimal, "a decimal number", |amount, to| to.collect_str(amount),
        |text: &str| Decimal::sum(text).ok();
    Version, "a version of a reading", |version, to| to.serialize_str(version.as_str()),
        Version::read;
    ValueSet, "a set of values in base64", |set, to| to.collect_str(set), ValueSet::read;
}

fn hex<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    let fits = HEXLOWER.decode_len(text.len()) == Ok(BYTES);
    let decoded = fits && HEXLOWER.decode_mut(text.as_bytes(), &mut bytes).is_ok();
    decoded.then_some(bytes)
}

/// One epoch's part of a requirement: the prefix of its sequences, and the ranges beyond it.
#[derive(Serialize, Deserialize)]
struct EpochPart<'a> {
    partition: Partition,
    epoch: Epoch,
    prefix: Sequence,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    beyond: Cow<'a, [(Sequence, Sequence)]>,
}

impl Serialize for Requirement {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter().map(|(partition, epoch, sequences)| EpochPart {
            partition,
            epoch,
            prefix: sequences.prefix(),
            beyond: Cow::Borrowed(sequences.beyond()),
        }))
    }
}

impl<'de> Deserialize<'de> for Requirement {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut requirement = Self::default();
        for part in Vec::<EpochPart<'_>>::deserialize(from)? {
            let sequences = Sequences::from_parts(part.prefix, part.beyond.into_owned());
            let sequences = sequences
                .ok_or_else(|| de::Error::custom("ranges of sequences touch or overlap"))?;
            requirement.add_all(part.partition, part.epoch, &sequences);
        }
        Ok(requirement)
    }
}
