//! The messages of a counter's generation queue, and whether they match its store.
//!
//! Invariant: a message has exactly one encoding, and nothing else decodes.
//!
//! A generation is a random id that both the store and a message on the broker hold. Comparing the
//! two detects losses that markers cannot. Importing a broker's definitions restores queues and
//! markers, but no messages. Restoring an older copy of the broker or the store leaves that side
//! with an older generation.
//!
//! All numbers are little-endian.
//!
//! | field | bytes |
//! |---|---|
//! | magic `HCG` | 3 |
//! | format version, 1 | 1 |
//! | author: 0 the bootstrap, 1 the counter | 1 |
//! | generation | 16 |
//! | CRC-32 (IEEE) of the preceding bytes | 4 |

use headcount_replication::{GENERATION_BYTES, Generation, KeptGeneration};

const MAGIC: [u8; 3] = *b"HCG";
const VERSION: u8 = 1;
/// Size of a message in bytes.
const MESSAGE_BYTES: usize = MAGIC.len() + 1 + 1 + GENERATION_BYTES + 4;

/// Who published a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    /// The coordinator that bootstrapped the cluster: the counter's queue has received everything
    /// since the beginning.
    Founding,
    /// The counter.
    Counter,
}

/// A message of a generation queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GenerationMessage {
    pub author: Author,
    pub generation: Generation,
}

impl GenerationMessage {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(MESSAGE_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.push(VERSION);
        bytes.push(match self.author {
            Author::Founding => 0,
            Author::Counter => 1,
        });
        bytes.extend_from_slice(&self.generation.0);
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Returns `None` if the bytes are not in this format, for example because a later release
    /// wrote them.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let rest = body.strip_prefix(&MAGIC)?.strip_prefix(&[VERSION])?;
        let (author, generation) = rest.split_first()?;
        Some(Self {
            author: match author {
                0 => Author::Founding,
                1 => Author::Counter,
                _ => return None,
            },
            generation: Generation(generation.try_into().ok()?),
        })
    }
}

/// A summary of a generation queue's messages, relative to the counter's store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueContent {
    /// Whether the queue exists.
    pub queue: bool,
    /// Whether the queue holds the store's generation.
    pub own: bool,
    /// Whether the queue holds a bootstrap message.
    pub founding: bool,
    /// Whether the queue holds any other message.
    pub others: bool,
    /// The generation in the last message that decodes.
    pub last: Option<Generation>,
}

impl QueueContent {
    /// Classifies `messages` against the store's generation `kept`. `messages` is `None` if the
    /// queue does not exist, and an element is `None` if the message does not decode.
    pub(crate) fn of(
        messages: Option<&[Option<GenerationMessage>]>,
        kept: Option<KeptGeneration>,
    ) -> Self {
        let Some(messages) = messages else {
            return Self::default();
        };
        let mut found = Self {
            queue: true,
            ..Self::default()
        };
        for message in messages {
            found.last = message.map(|message| message.generation).or(found.last);
            match message {
                Some(message) if kept.is_some_and(|kept| kept.generation == message.generation) => {
                    found.own = true;
                }
                Some(GenerationMessage {
                    author: Author::Founding,
                    ..
                }) => found.founding = true,
                _ => found.others = true,
            }
        }
        found
    }

    /// Returns why the queue does not match the store's generation `kept`, or `None` if it matches.
    pub(crate) fn mismatch(self, kept: Option<KeptGeneration>) -> Option<&'static str> {
        match kept.map(|kept| kept.is_placed) {
            Some(true) if self.own => None,
            Some(true) => Some(self.describe_mismatch()),
            // The store was about to publish its first generation.
            Some(false) if self.own || self.founding || !self.others => None,
            // Either a release without generations bootstrapped the cluster, or the counter has yet
            // to replace the bootstrap message.
            None if !self.queue || self.founding => None,
            None if !self.others => Some(LIKE_IMPORTED),
            Some(false) | None => Some(LIKE_OLD_STORE),
        }
    }

    /// Describes a queue that lacks the store's generation.
    fn describe_mismatch(self) -> &'static str {
        if !self.queue {
            "there is no generation queue: it was deleted, or this is a different broker"
        } else if self.others {
            "the broker holds a different generation than the counter's store: an older copy of \
             the broker or of the data directory was restored, or two processes run as this counter"
        } else if self.founding {
            "the broker was bootstrapped without the counter's store: it is a different broker"
        } else {
            LIKE_IMPORTED
        }
    }
}

/// Describes a queue without messages.
const LIKE_IMPORTED: &str = "the broker has the counter's queues, but no message in its generation \
     queue: the broker was restored from exported definitions, or that queue was purged";

/// Describes a queue with messages that the store does not know.
const LIKE_OLD_STORE: &str = "the broker holds a generation that the counter's store does not \
     know: an older copy of the data directory was restored, or two processes run as this counter";

#[cfg(test)]
mod tests {
    //! The table lists every combination of store and queue. Each mismatch is a possible loss.

    use proptest::prelude::*;

    use super::*;

    const OURS: Generation = Generation(*b"0123456789abcdef");
    const OTHER: Generation = Generation(*b"fedcba9876543210");

    fn by(author: Author, generation: Generation) -> Option<GenerationMessage> {
        Some(GenerationMessage { author, generation })
    }

    /// The messages of a queue; none if the queue does not exist.
    type Queue<'m> = Option<&'m [Option<GenerationMessage>]>;

    proptest! {
        #[test]
        fn messages_survive_the_round_trip_and_damage_is_noticed(
            bytes: [u8; 16],
            by_founding: bool,
            at: prop::sample::Index,
            flip in 1_u8..=255,
        ) {
            let author = if by_founding { Author::Founding } else { Author::Counter };
            let message = GenerationMessage { author, generation: Generation(bytes) };
            let mut bytes = message.encode();
            prop_assert_eq!(bytes.len(), MESSAGE_BYTES);
            prop_assert_eq!(GenerationMessage::decode(&bytes), Some(message));
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            prop_assert_eq!(GenerationMessage::decode(&bytes), None);
        }

        #[test]
        fn the_encoding_is_canonical(body: Vec<u8>) {
            for start in [Vec::new(), [&MAGIC[..], &[VERSION]].concat()] {
                let body = [start, body.clone()].concat();
                let bytes = [&body[..], &crc32fast::hash(&body).to_le_bytes()].concat();
                if let Some(message) = GenerationMessage::decode(&bytes) {
                    prop_assert_eq!(message.encode(), bytes);
                }
            }
        }
    }

    /// The committed corpus has the same bytes, so messages of earlier releases decode.
    #[test]
    fn the_encoding_matches_the_documented_layout() {
        let message = GenerationMessage {
            author: Author::Counter,
            generation: OURS,
        };
        let fixture = include_bytes!("../../../../testing/fuzz/corpus/decode_small/generation");
        // The first byte selects the decoder of the fuzz target.
        assert_eq!(message.encode(), fixture[1..]);
        assert_eq!(GenerationMessage::decode(&fixture[1..]), Some(message));
    }

    /// The three states of a store's generation: absent, not yet published, and published.
    fn stores() -> [Option<KeptGeneration>; 3] {
        let kept = |is_placed| {
            Some(KeptGeneration {
                generation: OURS,
                is_placed,
            })
        };
        [None, kept(false), kept(true)]
    }

    #[test]
    fn a_store_and_a_queue_go_together_or_may_have_lost() {
        let founding = by(Author::Founding, OTHER);
        let own = by(Author::Counter, OURS);
        let other = by(Author::Counter, OTHER);
        // The messages of the queue, and which of the three stores match it.
        let table: [(Queue<'_>, [bool; 3]); 9] = [
            (None, [true, true, false]),
            (Some(&[]), [false, true, false]),
            (Some(&[founding]), [true, true, false]),
            (Some(&[founding, founding]), [true, true, false]),
            (Some(&[founding, other]), [true, true, false]),
            (Some(&[other]), [false, false, false]),
            (Some(&[None]), [false, false, false]),
            (Some(&[own]), [false, true, true]),
            (Some(&[founding, None, other, own]), [true, true, true]),
        ];
        for (messages, fits) in table {
            for (kept, fits) in stores().into_iter().zip(fits) {
                let mismatch = QueueContent::of(messages, kept).mismatch(kept);
                assert_eq!(
                    mismatch.is_none(),
                    fits,
                    "{messages:?} and {kept:?}: {mismatch:?}"
                );
            }
        }
    }

    /// The text must name what the operator has to look for.
    #[test]
    fn a_generation_mismatch_names_its_likely_cause() {
        let other: &[_] = &[by(Author::Counter, OTHER)];
        let [none, _, placed] = stores();
        for (messages, kept, says) in [
            (None, placed, "no generation queue"),
            (Some(&[][..]), placed, "exported definitions"),
            (Some(&[][..]), none, "exported definitions"),
            (
                Some(&[by(Author::Founding, OTHER)][..]),
                placed,
                "different broker",
            ),
            (Some(other), placed, "older copy of the broker"),
            (Some(other), none, "older copy of the data directory"),
        ] {
            let why = QueueContent::of(messages, kept).mismatch(kept);
            assert!(why.is_some_and(|why| why.contains(says)), "{why:?}");
        }
    }

    /// The states that a renewal leaves when it is interrupted, including the first renewal.
    #[test]
    fn no_step_of_a_renewal_looks_like_a_loss() {
        let kept = |generation, is_placed| {
            Some(KeptGeneration {
                generation,
                is_placed,
            })
        };
        let old = by(Author::Counter, OTHER);
        let new = by(Author::Counter, OURS);
        let founding = by(Author::Founding, OTHER);
        let fine = |messages: Option<&[Option<GenerationMessage>]>, kept| {
            let mismatch = QueueContent::of(messages, kept).mismatch(kept);
            assert_eq!(mismatch, None, "{messages:?} and {kept:?}");
        };
        // A later renewal.
        fine(Some(&[old]), kept(OTHER, true));
        fine(Some(&[old, new]), kept(OTHER, true));
        fine(Some(&[old, new]), kept(OURS, true));
        fine(Some(&[new]), kept(OURS, true));
        // The first renewal where the bootstrap's message exists, interrupted twice.
        fine(Some(&[founding]), None);
        fine(Some(&[founding, new]), None);
        fine(Some(&[founding, new, old]), None);
        fine(Some(&[founding, new, old]), kept(OTHER, true));
        fine(Some(&[old]), kept(OTHER, true));
        // The first renewal where there was no queue.
        fine(None, None);
        fine(None, kept(OURS, false));
        fine(Some(&[]), kept(OURS, false));
        fine(Some(&[new]), kept(OURS, false));
        fine(Some(&[new, new]), kept(OURS, true));
    }
}
