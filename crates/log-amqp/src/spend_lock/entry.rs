//! The messages of the journal, and what a successor concludes from them.
//!
//! Invariant: this module is pure. The conclusion depends neither on the order of the entries nor
//! on duplicates.
//!
//! All numbers are little-endian.
//!
//! | field | bytes |
//! |---|---|
//! | magic `HCJ` | 3 |
//! | format version, 1 | 1 |
//! | kind: 0, a bookmark; 1, a claim; 2, a part of a record | 1 |
//! | a bookmark's random number, and otherwise the term | 8 |
//! | for kind 2: the record's sequence in its term | 8 |
//! | … the part's index, below the number of parts | 4 |
//! | … the number of parts | 4 |
//! | … the readings, as a [batch](headcount_log::wire) with sequence 1, all else 0 | 47+ |
//! | CRC-32 (IEEE) of all preceding bytes | 4 |

use std::collections::BTreeMap;

use headcount_log::wire;
use headcount_model::{FieldReader, GroupedItems};
use headcount_replication::{Batch, BatchId, Epoch};

const MAGIC_AND_VERSION: [u8; 4] = *b"HCJ\x01";
const KIND_BOOKMARK: u8 = 0;
const KIND_CLAIM: u8 = 1;
const KIND_PART: u8 = 2;
/// The size of a part without its batch.
const PART_OVERHEAD_BYTES: usize = 33;
/// The smallest supported `max_message_size` of the broker. Any single reading fits.
const ENTRY_BYTES_MAX: usize = 16 * 1024;
/// A part's batch is never appended as it is, so its id means nothing.
const BATCH_ID: BatchId = BatchId {
    epoch: Epoch(0),
    sequence: 1,
};

/// Orders the records of all holders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp {
    /// The cluster-wide number of the tenure.
    pub term: u64,
    pub sequence: u64,
}

/// A message of the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JournalMessage {
    /// Shows its publisher where the journal ended.
    Bookmark(u64),
    /// Reserves a term.
    Claim(u64),
    /// A part of a *record*: all readings that a holder had pledged at one moment.
    Part {
        stamp: Stamp,
        index: u32,
        count: u32,
        readings: GroupedItems,
    },
}

impl JournalMessage {
    /// The parts of a record; at least one, because an empty record supersedes the earlier ones.
    pub(super) fn record(stamp: Stamp, pledged: &GroupedItems) -> Vec<Self> {
        let mut parts = wire::parts(pledged, ENTRY_BYTES_MAX - PART_OVERHEAD_BYTES);
        parts.resize(parts.len().max(1), GroupedItems::default());
        let count = parts.len() as u32;
        let part = |(index, readings)| Self::Part {
            stamp,
            index,
            count,
            readings,
        };
        (0..).zip(parts).map(part).collect()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let (kind, number) = match self {
            Self::Bookmark(number) => (KIND_BOOKMARK, number),
            Self::Claim(term) => (KIND_CLAIM, term),
            Self::Part { stamp, .. } => (KIND_PART, &stamp.term),
        };
        let mut bytes = [&MAGIC_AND_VERSION[..], &[kind], &number.to_le_bytes()].concat();
        if let Self::Part {
            stamp,
            index,
            count,
            readings,
        } = self
        {
            bytes.extend(stamp.sequence.to_le_bytes());
            bytes.extend(index.to_le_bytes());
            bytes.extend(count.to_le_bytes());
            bytes.extend(wire::encode(&Batch::of(BATCH_ID, 0, readings.clone())));
        }
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Returns `None` for anything but the output of [`Self::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, checksum) = bytes.split_last_chunk()?;
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let mut fields = FieldReader(body.strip_prefix(&MAGIC_AND_VERSION)?);
        let [kind] = fields.take().ok()?;
        let number = u64::from_le_bytes(fields.take().ok()?);
        match kind {
            KIND_BOOKMARK => fields.end().ok().map(|()| Self::Bookmark(number)),
            KIND_CLAIM => fields.end().ok().map(|()| Self::Claim(number)),
            KIND_PART => Self::decode_part(number, fields),
            _ => None,
        }
    }

    fn decode_part(term: u64, mut fields: FieldReader<'_>) -> Option<Self> {
        let sequence = u64::from_le_bytes(fields.take().ok()?);
        let index = u32::from_le_bytes(fields.take().ok()?);
        let count = u32::from_le_bytes(fields.take().ok()?);
        let batch = wire::decode(fields.0).ok()?;
        let is_plain = batch.accepted_at_ms() == 0 && batch.acceptance().is_none();
        (index < count && batch.id() == BATCH_ID && is_plain).then(|| Self::Part {
            stamp: Stamp { term, sequence },
            index,
            count,
            readings: batch.items().clone(),
        })
    }
}

/// What a successor begins with.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Succession {
    /// Above every term in the journal.
    pub term: u64,
    /// The readings of the highest complete record. The broker never confirmed a record that lacks
    /// a part, so nothing was appended on its account.
    pub inherited: GroupedItems,
}

impl Succession {
    pub(super) fn of(entries: Vec<JournalMessage>) -> Self {
        let mut highest = 0;
        let mut records = BTreeMap::<_, BTreeMap<_, _>>::new();
        for entry in entries {
            match entry {
                JournalMessage::Bookmark(_) => {}
                JournalMessage::Claim(term) => highest = highest.max(term),
                JournalMessage::Part {
                    stamp,
                    index,
                    count,
                    readings,
                } => {
                    highest = highest.max(stamp.term);
                    let parts = records.entry((stamp, count as usize)).or_default();
                    parts.insert(index, readings);
                }
            }
        }
        records.retain(|(_, count), parts| parts.len() == *count);
        let (_, parts) = records.pop_last().unwrap_or_default();
        Self {
            term: highest.saturating_add(1),
            inherited: GroupedItems::merge(parts.into_values()).0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::{ItemHash, ReadingBatch, TenantName, Version};

    /// About 80 of these readings fill a part.
    fn readings(count: u64) -> GroupedItems {
        let tenant = TenantName::new("t").expect("valid");
        let mut readings = ReadingBatch::new();
        for number in 0..count {
            let id = format!("{number:0120}");
            let version = Version::new((0, number), &mut [("m", 1.into())], &mut [("d", "x")]);
            readings.add(
                tenant.tenant(),
                ItemHash::of_id(&id),
                &id,
                &version.expect("valid"),
            );
        }
        readings.into()
    }

    fn record(term: u64, sequence: u64, count: u64) -> Vec<JournalMessage> {
        JournalMessage::record(Stamp { term, sequence }, &readings(count))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn entries_fit_a_message_round_trip_and_notice_damage(
            (term, sequence, at) in any::<(u64, u64, usize)>(),
            count in 0..300_u64,
        ) {
            let mut entries = record(term, sequence, count);
            entries.extend([JournalMessage::Claim(term), JournalMessage::Bookmark(sequence)]);
            for entry in &entries {
                let mut bytes = entry.encode();
                prop_assert!(bytes.len() <= ENTRY_BYTES_MAX);
                prop_assert_eq!(JournalMessage::decode(&bytes), Some(entry.clone()));
                let at = at % bytes.len();
                prop_assert_eq!(JournalMessage::decode(&bytes[..at]), None);
                bytes[at] ^= 1;
                prop_assert_eq!(JournalMessage::decode(&bytes), None);
            }
            prop_assert_eq!(Succession::of(entries).inherited, readings(count));
        }
    }

    /// The fixtures must not change, because the journal keeps its entries through an upgrade.
    #[test]
    fn the_entries_of_version_1_decode() {
        let bookmark = include_bytes!("../fixtures/journal_bookmark_v1.bin");
        let claim = include_bytes!("../fixtures/journal_claim_v1.bin");
        let part = include_bytes!("../fixtures/journal_part_v1.bin");
        assert_eq!(
            JournalMessage::decode(bookmark),
            Some(JournalMessage::Bookmark(9))
        );
        assert_eq!(
            JournalMessage::decode(claim),
            Some(JournalMessage::Claim(4))
        );
        assert_eq!(JournalMessage::decode(part), record(2, 3, 2).pop());
    }

    #[test]
    fn a_successor_inherits_the_highest_complete_record_and_exceeds_every_term() {
        let mut torn = record(2, 3, 300);
        torn[0] = torn[1].clone();
        let others = vec![JournalMessage::Claim(4), JournalMessage::Bookmark(9)];
        let late = record(1, 8, 7);
        let mut entries = [record(2, 1, 5), record(2, 2, 200), torn, late, others].concat();
        for _ in 0..2 {
            let Succession { term, inherited } = Succession::of(entries.clone());
            assert_eq!((term, inherited), (5, readings(200)));
            entries.reverse();
        }
        entries.extend(record(2, 4, 0));
        assert_eq!(Succession::of(entries).inherited, readings(0));
    }
}
