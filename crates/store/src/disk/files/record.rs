//! The journal record of one commit.
//!
//! Invariant: a record that passes its checks was written to this segment for this commit. Its
//! header contains the random salt of the segment, which neither older bytes nor a client's text
//! can contain.
//!
//! Layout, little-endian. Header, [`HEAD_BYTES`]: magic `HCJR`, the segment's salt (u64), the
//! commit's number (u64), bytes of payload (u32), CRC-32 of the payload (u32), CRC-32 of the
//! preceding header bytes (u32). Payload: completeness (u8: 0 unchanged, 1 incomplete, 2 complete);
//! tenants that are new in the segment (u32 count; each u16 length in bytes, then UTF-8); applied
//! batches (u32 count; each a zero u16, epoch u128, sequence u64, checksum u32); new keys (u32
//! count; each 16 bytes, with the index of its tenant among those of the segment). Then, unless
//! both are empty: the prior ledger value for the id of each new sighting and void (u32 count, 0 if
//! no id had a value; each a u32: 0 if the id was voided, its earliest quarter-hour plus 1, or all
//! ones for no value); named readings, which only version 2 has (u32 count; each its
//! [name](headcount_model::reading_name) as above, and its hash); from version 3 on, any number of
//! [packed batches](ReadingBatch::encode) of readings. Zeros follow up to a multiple of
//! [`ALIGN_BYTES`].

use crate::state::earliest::{Earliest, facts};
use crate::state::tenants::TenantTable;
use crate::util::bytes::{ByteCursor, layout};
use crate::{KEY_BYTES, Key, TenantNumber, WriteBatch};
use headcount_model::{GroupName, ItemHash, ReadingBatch, SolePartition};
use headcount_replication::{BatchId, Epoch};

/// Alignment of records in bytes.
pub(crate) const ALIGN_BYTES: usize = 16;
/// Size of the header of a record in bytes: [`MAGIC`], [`RecordHead`], its checksum.
pub(crate) const HEAD_BYTES: usize = MAGIC.len() + RecordHead::BYTES + 4;
/// Maximum size of the payload of a commit in bytes: about 16 million keys. A longer record is
/// damaged.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 256 << 20;
/// The first bytes of a record.
pub(crate) const MAGIC: [u8; 4] = *b"HCJR";
const TENANT_BYTES_MIN: usize = 3;

layout! {
    /// The header of a record, without its magic bytes and its checksum.
    pub(crate) struct RecordHead {
        salt: u64,
        commit: u64,
        payload_bytes: u32,
        payload_crc: u32,
    }
}

layout! {
    /// An applied batch.
    struct AppliedBatch {
        partition: u16,
        epoch: u128,
        sequence: u64,
        checksum: u32,
    }
}

impl RecordHead {
    pub(super) fn seal(&self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[4..28].copy_from_slice(&self.encode());
        let crc = crc32fast::hash(&bytes[..28]);
        bytes[28..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a whole header. Returns `None` if `bytes` are not a valid one.
    pub(crate) fn unseal(bytes: &[u8; HEAD_BYTES]) -> Option<Self> {
        let mut cursor = ByteCursor::checked(bytes)?;
        cursor.array().filter(|magic| *magic == MAGIC)?;
        Self::decode(&mut cursor)
    }

    /// Size of the whole record in bytes.
    pub(crate) fn record_bytes(&self) -> u64 {
        (HEAD_BYTES as u64 + u64::from(self.payload_bytes)).next_multiple_of(ALIGN_BYTES as u64)
    }
}

/// Encodes the write batch as a record into `out`. Returns `false` if the payload is longer than
/// [`PAYLOAD_BYTES_MAX`].
pub(crate) fn encode(
    out: &mut Vec<u8>,
    salt: u64,
    commit: u64,
    staged: &WriteBatch,
    keys: &[Key],
    older: &[Earliest],
) -> bool {
    out.clear();
    out.resize(HEAD_BYTES, 0);
    encode_payload(out, staged, keys);
    if !older.is_empty() || staged.has_readings() {
        out.extend_from_slice(&(older.len() as u32).to_le_bytes());
        out.extend(older.iter().flat_map(|earliest| earliest.0.to_le_bytes()));
        out.extend_from_slice(&0_u32.to_le_bytes());
        // A commit without readings may go to a segment of version 2.
        if staged.has_readings() {
            (staged.all_readings().iter()).for_each(|readings| readings.encode(out));
        }
    }
    let payload = out.get(HEAD_BYTES..).unwrap_or_default();
    if payload.len() > PAYLOAD_BYTES_MAX {
        return false;
    }
    let head = RecordHead {
        salt,
        commit,
        payload_bytes: payload.len() as u32,
        payload_crc: crc32fast::hash(payload),
    };
    out[..HEAD_BYTES].copy_from_slice(&head.seal());
    out.resize(out.len().next_multiple_of(ALIGN_BYTES), 0);
    true
}

fn encode_payload(out: &mut Vec<u8>, staged: &WriteBatch, keys: &[Key]) {
    out.push(match staged.complete() {
        None => 0,
        Some(false) => 1,
        Some(true) => 2,
    });
    out.extend_from_slice(&(staged.tenants().len() as u32).to_le_bytes());
    for group in staged.tenants() {
        encode_name(out, group);
    }
    out.extend_from_slice(&(staged.records().len() as u32).to_le_bytes());
    for &(id, checksum) in staged.records() {
        let applied = AppliedBatch {
            partition: SolePartition::NUMBER,
            epoch: id.epoch.0,
            sequence: id.sequence,
            checksum,
        };
        out.extend_from_slice(&applied.encode());
    }
    out.extend_from_slice(&(keys.len() as u32).to_le_bytes());
    out.reserve(keys.len() * KEY_BYTES + ALIGN_BYTES);
    for key in keys {
        out.extend_from_slice(&key.0);
    }
}

/// A decoded payload.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    pub(crate) complete: Option<bool>,
    pub(crate) tenants: Vec<GroupName>,
    pub(crate) records: Vec<(BatchId, u32)>,
    pub(crate) keys: Vec<Key>,
    /// See [`Ledger::apply`](crate::disk::memtable::ledger::Ledger::apply).
    pub(crate) older: Vec<Earliest>,
    pub(crate) readings: ReadingBatch,
}

impl Commit {
    /// Decodes a payload. Returns `None` if it is invalid.
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        let mut cursor = ByteCursor::new(payload);
        let complete = match cursor.u8()? {
            0 => None,
            1 => Some(false),
            2 => Some(true),
            _ => return None,
        };
        let count = cursor.count(TENANT_BYTES_MIN)?;
        let mut tenants = Vec::with_capacity(count);
        for _ in 0..count {
            tenants.push(decode_name(&mut cursor)?);
        }
        let count = cursor.count(AppliedBatch::BYTES)?;
        let mut records = Vec::with_capacity(count);
        for _ in 0..count {
            let applied = AppliedBatch::decode(&mut cursor)?;
            SolePartition::try_from(applied.partition).ok()?;
            let id = BatchId {
                epoch: Epoch(applied.epoch),
                sequence: applied.sequence,
            };
            records.push((id, applied.checksum));
        }
        let count = cursor.count(KEY_BYTES)?;
        let (keys, _) = cursor.take(count * KEY_BYTES)?.as_chunks::<KEY_BYTES>();
        let keys = keys.iter().copied().map(Key).collect();
        let mut older = Vec::new();
        let mut readings = ReadingBatch::new();
        if cursor.remaining() > 0 {
            for _ in 0..cursor.count(size_of::<Earliest>())? {
                older.push(Earliest(cursor.u32()?));
            }
            for _ in 0..cursor.count(TENANT_BYTES_MIN)? {
                let name = decode_text(&mut cursor)?;
                readings.add_named(name, [ItemHash(cursor.array()?)]).ok()?;
            }
            let mut packed = cursor.take(cursor.remaining())?;
            while !packed.is_empty() {
                readings.extend(ReadingBatch::decode(&mut packed).ok()?.iter());
            }
        }
        Some(Self {
            complete,
            tenants,
            records,
            keys,
            older,
            readings,
        })
    }

    /// Returns the changes that the commit makes to a memtable with `tenants`, and its keys. `None`
    /// if a field is invalid. `numbers` has the numbers of the tenants of the segment so far.
    pub(crate) fn stage(
        &self,
        tenants: &TenantTable,
        numbers: &mut Vec<TenantNumber>,
    ) -> Option<(WriteBatch, Vec<Key>)> {
        let mut staged = WriteBatch::default();
        for name in &self.tenants {
            // The writer continues the numbers of a segment that has a memtable of its own.
            let is_alone = tenants.len() + staged.tenants().len() == numbers.len();
            let number = match tenants.number(name.as_str()) {
                Some(number) => number,
                None => staged.number_or_new(tenants, name).ok()?,
            };
            (!is_alone || number.0 as usize == numbers.len()).then_some(())?;
            numbers.push(number);
        }
        let mut keys = Vec::with_capacity(self.keys.len());
        for key in &self.keys {
            let number = *numbers.get(key.tenant().0 as usize)?;
            keys.push(key.with(number));
        }
        staged.count_keys(&keys);
        if !self.older.is_empty() {
            let facts = facts(&keys, |number| staged.name(number, tenants));
            (facts.map(|(.., keys)| keys.len()).sum::<usize>() == self.older.len()).then_some(())?;
        }
        for &(id, checksum) in &self.records {
            staged.record(id, checksum);
        }
        if let Some(complete) = self.complete {
            staged.set_complete(complete);
        }
        Some((staged, keys))
    }
}

fn encode_name(out: &mut Vec<u8>, group: &GroupName) {
    let name = group.as_str().as_bytes();
    out.extend_from_slice(&(name.len() as u16).to_le_bytes());
    out.extend_from_slice(name);
}

/// Decodes a tenant name with its length before it.
pub(crate) fn decode_name(cursor: &mut ByteCursor<'_>) -> Option<GroupName> {
    GroupName::new(decode_text(cursor)?).ok()
}

fn decode_text<'b>(cursor: &mut ByteCursor<'b>) -> Option<&'b str> {
    let bytes = usize::from(cursor.u16()?);
    str::from_utf8(cursor.take(bytes)?).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::{Decimal, TenantName, Version};

    fn staged() -> impl Strategy<Value = (WriteBatch, Vec<Key>)> {
        (
            prop::collection::btree_set("[a-zé]{1,9}", 0..5),
            prop::collection::vec((any::<u128>(), any::<u64>(), any::<u32>()), 0..4),
            prop::option::of(any::<bool>()),
            prop::collection::vec(any::<[u8; KEY_BYTES]>(), 0..20),
            prop::collection::vec(("[ab]", "[a-zé]{1,9}", any::<u32>(), any::<i32>()), 0..6),
        )
            .prop_map(|(names, records, complete, keys, readings)| {
                let mut staged = WriteBatch::default();
                for (tenant, id, time_ms, amount) in readings {
                    let tenant = TenantName::new(&tenant).expect("valid");
                    let values = &mut [("m", Decimal::from(i64::from(amount)))];
                    let version = Version::new((0, time_ms.into()), values, &mut [("d", &id)]);
                    let version = version.expect("valid");
                    (staged.readings).add(tenant.tenant(), ItemHash::of_id(&id), &id, &version);
                }
                let committed = TenantTable::with_capacity(0);
                for name in names {
                    let name = GroupName::new(&name).expect("valid");
                    staged.number_or_new(&committed, &name).expect("few");
                }
                for (epoch, sequence, checksum) in records {
                    let epoch = Epoch(epoch);
                    let id = BatchId { epoch, sequence };
                    staged.record(id, checksum);
                }
                if let Some(complete) = complete {
                    staged.set_complete(complete);
                }
                (staged, keys.into_iter().map(Key).collect())
            })
    }

    proptest! {
        #[test]
        fn records_survive_the_round_trip_and_damage_is_noticed(
            (staged, keys) in staged(),
            older in prop::collection::vec(any::<u32>().prop_map(Earliest), 0..4),
            salt: u64,
            commit: u64,
            at: prop::sample::Index,
            flip in 1_u8..=255,
        ) {
            let mut bytes = Vec::new();
            prop_assert!(encode(&mut bytes, salt, commit, &staged, &keys, &older));
            let head = bytes.first_chunk().expect("long enough");
            let head = RecordHead::unseal(head).expect("intact");
            prop_assert_eq!((head.salt, head.commit), (salt, commit));
            prop_assert_eq!(head.record_bytes(), bytes.len() as u64);
            let end = HEAD_BYTES + head.payload_bytes as usize;
            prop_assert_eq!(head.payload_crc, crc32fast::hash(&bytes[HEAD_BYTES..end]));
            let decoded = Commit::decode(&bytes[HEAD_BYTES..end]).expect("intact");
            prop_assert_eq!(decoded.tenants, staged.tenants());
            prop_assert_eq!(decoded.records, staged.records());
            prop_assert_eq!(decoded.complete, staged.complete());
            prop_assert_eq!(&decoded.readings, &staged.readings);
            prop_assert_eq!((decoded.keys, decoded.older), (keys, older));

            let at = at.index(end);
            bytes[at] ^= flip;
            let intact = RecordHead::unseal(bytes.first_chunk().expect("long enough"))
                .is_some_and(|head| crc32fast::hash(&bytes[HEAD_BYTES..end]) == head.payload_crc);
            prop_assert!(!intact);
        }

        #[test]
        fn any_payload_is_read_without_a_panic(bytes in prop::collection::vec(0_u8..4, 0..100)) {
            if let Some(commit) = Commit::decode(&bytes) {
                let committed = TenantTable::with_capacity(0);
                let _ = commit.stage(&committed, &mut Vec::new());
            }
        }
    }
}
