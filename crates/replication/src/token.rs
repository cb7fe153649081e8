//! The token in the response to a POST. A read with the token includes the items of that POST.
//!
//! Invariant: every token that decodes was made by a coordinator. The checksum rejects a damaged or
//! invented token, so no read waits for one.

use std::collections::BTreeMap;
use std::fmt;

use data_encoding::BASE64URL_NOPAD;
use serde::{Serialize, Serializer};
use smallvec::SmallVec;
use thiserror::Error;

use crate::{Epoch, Requirement, Sequence, is_sequence};
use headcount_model::{FieldReader, Malformed, Partition};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 1 + 16;
const ENTRY_BYTES: usize = 2 + 8;
const CHECKSUM_BYTES: usize = 4;
/// Maximum length of a token's text; enough for a token with every partition. Longer text is
/// rejected without decoding.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The epoch of a request, and for each partition of its items the sequence of their batch.
///
/// The text form is unpadded base64url of, little-endian: version (u8, 1), epoch (u128), per
/// partition its number (u16, ascending) and sequence (u64, 1 to 2^64 - 2), CRC-32 (u32) of all
/// preceding bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The incarnation of the coordinator that acknowledged the request.
    pub epoch: Epoch,
    /// The sequences of the batches with the request's items; empty for a request without items.
    pub sequences: TokenEntries,
}

/// The entries of a token, one per partition. Most tokens have one entry, which is stored inline,
/// without an allocation.
pub type TokenEntries = SmallVec<(Partition, Sequence), 1>;

/// Why a text is not a valid token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TokenError {
    /// The text is not a token, or was damaged in transit.
    #[error("not a token of this service, or damaged")]
    Damaged,
    /// The token comes from a later release.
    #[error("a token of version {0}, which this release does not support")]
    Version(u8),
}

impl From<Malformed> for TokenError {
    fn from(_: Malformed) -> Self {
        Self::Damaged
    }
}

/// Calls `take` with a zeroed buffer of `length` bytes. For a token with one partition, the buffer
/// is on the stack.
fn with_buffer<T>(length: usize, take: impl FnOnce(&mut [u8]) -> T) -> T {
    let mut on_stack = [0; 64];
    match on_stack.get_mut(..length) {
        Some(buffer) => take(buffer),
        None => take(&mut vec![0; length]),
    }
}

impl Token {
    fn encode(&self) -> SmallVec<u8, { HEADER_BYTES + ENTRY_BYTES + CHECKSUM_BYTES }> {
        let mut bytes = SmallVec::new();
        bytes.push(VERSION);
        bytes.extend_from_slice_copy(&self.epoch.0.to_le_bytes());
        for (partition, sequence) in &self.sequences {
            bytes.extend_from_slice_copy(&partition.0.to_le_bytes());
            bytes.extend_from_slice_copy(&sequence.to_le_bytes());
        }
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice_copy(&checksum.to_le_bytes());
        bytes
    }

    /// Calls `take` with the token's text, which needs no allocation if there is one partition.
    fn with_text<T>(&self, take: impl FnOnce(&str) -> T) -> T {
        let bytes = self.encode();
        with_buffer(BASE64URL_NOPAD.encode_len(bytes.len()), |text| {
            take(BASE64URL_NOPAD.encode_mut_str(&bytes, text))
        })
    }

    /// Decodes a token's text.
    ///
    /// # Errors
    /// [`TokenError`] when the text is not a valid token.
    pub fn decode(text: &str) -> Result<Self, TokenError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(TokenError::Damaged);
        }
        let length = BASE64URL_NOPAD.decode_len(text.len());
        with_buffer(length.map_err(|_| TokenError::Damaged)?, |bytes| {
            let decoded = BASE64URL_NOPAD.decode_mut(text.as_bytes(), bytes);
            decoded.map_err(|_| TokenError::Damaged)?;
            Self::decode_bytes(bytes)
        })
    }

    fn decode_bytes(bytes: &[u8]) -> Result<Self, TokenError> {
        let (body, checksum) = bytes
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or(TokenError::Damaged)?;
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return Err(TokenError::Damaged);
        }
        let mut fields = FieldReader(body);
        let [version] = fields.take()?;
        if version != VERSION {
            return Err(TokenError::Version(version));
        }
        let epoch = Epoch(u128::from_le_bytes(fields.take()?));
        let mut sequences = TokenEntries::new();
        while fields.end().is_err() {
            let partition = Partition(u16::from_le_bytes(fields.take()?));
            sequences.push((partition, Sequence::from_le_bytes(fields.take()?)));
        }
        if !sequences.iter().all(|&(_, sequence)| is_sequence(sequence)) {
            return Err(TokenError::Damaged);
        }
        Ok(Self { epoch, sequences })
    }

    /// The part of the token for one partition, as that partition's coordinator made it. `None` if
    /// the request had no items there.
    pub fn in_partition(&self, partition: Partition) -> Option<Self> {
        let mut entries = self.sequences.iter();
        let (_, sequence) = entries.find(|(of, _)| *of == partition)?;
        Some(Self {
            epoch: self.epoch.in_partition(partition),
            sequences: [(Partition(0), *sequence)].into(),
        })
    }

    /// Merges `tokens` into one token per epoch, with the same combined requirement.
    pub fn merged(tokens: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut epochs = BTreeMap::<Epoch, BTreeMap<Partition, Sequence>>::new();
        for token in tokens {
            let highest = epochs.entry(token.epoch).or_default();
            for (partition, sequence) in token.sequences {
                let known = highest.entry(partition).or_default();
                *known = sequence.max(*known);
            }
        }
        let tokens = epochs.into_iter().map(|(epoch, highest)| Self {
            epoch,
            sequences: highest.into_iter().collect(),
        });
        tokens.collect()
    }

    /// The requirement that an answer must meet to include the items of the token's request.
    pub fn requirement(&self) -> Requirement {
        let mut requirement = Requirement::default();
        for &(partition, sequence) in &self.sequences {
            requirement.add(self.epoch.in_partition(partition), sequence);
        }
        requirement
    }
}

/// The text form, which clients use.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_text(|text| f.write_str(text))
    }
}

impl Serialize for Token {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.with_text(|text| serializer.serialize_str(text))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::SEQUENCE_MAX;
    use headcount_model::PARTITIONS_MAX;

    #[test]
    fn a_sequence_that_no_batch_can_have_is_refused() {
        for sequence in [0, Sequence::MAX] {
            let token = Token {
                epoch: Epoch(1),
                sequences: [(Partition(0), sequence)].into(),
            };
            assert_eq!(Token::decode(&token.to_string()), Err(TokenError::Damaged));
        }
    }

    #[test]
    fn a_token_requires_the_batches_of_its_post() {
        let token = Token {
            epoch: Epoch(1),
            sequences: [(Partition(0), 3), (Partition(2), 5)].into_iter().collect(),
        };
        let mut expected = Requirement::default();
        expected.add(Epoch(1), 3);
        expected.add(Epoch(1).in_partition(Partition(2)), 5);
        assert_eq!(token.requirement(), expected);
    }

    #[test]
    fn a_token_has_room_for_every_partition_and_a_longer_text_is_refused() {
        let token = |partitions| Token {
            epoch: Epoch(1),
            sequences: (0..partitions)
                .map(|p| (Partition(p), SEQUENCE_MAX))
                .collect(),
        };
        let longest = token(PARTITIONS_MAX);
        assert_eq!(Token::decode(&longest.to_string()), Ok(longest));
        let longer = token(2 * PARTITIONS_MAX).to_string();
        assert_eq!(Token::decode(&longer), Err(TokenError::Damaged));
    }

    proptest! {
        #[test]
        fn tokens_survive_the_round_trip_and_damage_is_noticed(
            epoch: u128,
            sequences in prop::collection::vec(
                (0_u16..8, prop_oneof![Just(1), Just(SEQUENCE_MAX), 1..=SEQUENCE_MAX]),
                0..4,
            ),
            at: prop::sample::Index,
            flip in 1_u8..=255,
        ) {
            let token = Token {
                epoch: Epoch(epoch),
                sequences: sequences.into_iter().map(|(p, s)| (Partition(p), s)).collect(),
            };
            let text = token.to_string();
            prop_assert_eq!(Token::decode(&text), Ok(token));

            let mut bytes = BASE64URL_NOPAD.decode(text.as_bytes()).expect("just encoded");
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            prop_assert!(Token::decode(&BASE64URL_NOPAD.encode(&bytes)).is_err());
        }

        #[test]
        fn merged_tokens_require_the_same(
            posts in prop::collection::vec(
                (0_u128..3, prop::collection::btree_map(0_u16..4, 1_u64..9, 0..4)),
                0..8,
            ),
        ) {
            let tokens = Vec::from_iter(posts.into_iter().map(|(epoch, sequences)| Token {
                epoch: Epoch(epoch),
                sequences: sequences.into_iter().map(|(p, s)| (Partition(p), s)).collect(),
            }));
            let required = |tokens: &[Token]| {
                let mut all = Requirement::default();
                tokens.iter().for_each(|token| all.union_with(&token.requirement()));
                all
            };
            let merged = Token::merged(tokens.clone());
            prop_assert_eq!(required(&merged), required(&tokens));
            prop_assert!(merged.is_sorted_by(|one, next| one.epoch < next.epoch));
        }

        #[test]
        fn any_text_is_refused_without_a_panic(text: String) {
            let _ = Token::decode(&text);
        }
    }
}
