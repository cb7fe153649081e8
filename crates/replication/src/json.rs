//! The JSON of epochs, names and requirements, which nodes send each other.
//!
//! Invariant: deserializing validates a value as its type's constructor does.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{CounterName, Epoch, LossId, Requirement, Sequence, Sequences};
use headcount_model::{SolePartition, from_hex, json_strings};

// As a number, a loss ID would be corrupted by readers that treat all numbers as floating point.
json_strings! {
    Epoch, "32 hex digits in lower case", |epoch, to| to.collect_str(epoch),
        |text: &str| from_hex(text).map(|bytes| Epoch(u128::from_be_bytes(bytes)));
    LossId, "16 hex digits in lower case", |loss, to| to.collect_str(loss),
        |text: &str| from_hex(text).map(|bytes| LossId(u64::from_be_bytes(bytes)));
    CounterName, "a counter's name", |name, to| to.serialize_str(name.as_str()), CounterName::new;
}

/// One epoch's part of a requirement: the prefix of its sequences, and the ranges beyond it.
#[derive(Serialize, Deserialize)]
struct EpochPart<'a> {
    partition: SolePartition,
    epoch: Epoch,
    prefix: Sequence,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    beyond: Cow<'a, [(Sequence, Sequence)]>,
}

impl Serialize for Requirement {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter().map(|(epoch, sequences)| EpochPart {
            partition: SolePartition,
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
            requirement.add_all(part.epoch, &sequences);
        }
        Ok(requirement)
    }
}
