//! The encoding of a batch in the messages and queues of a log.
//!
//! Invariant: lengths, order, names, readings and checksum are all checked, so a decoded batch is
//! valid, and equals the batch that was encoded.
//!
//! All numbers are little-endian.
//!
//! | field | bytes |
//! |---|---|
//! | magic `HCB` | 3 |
//! | format version, 1 to 8 | 1 |
//! | partition, always 0 | 2 |
//! | epoch | 16 |
//! | sequence, 1 to 2^64 - 2 | 8 |
//! | accepted at, ms since the Unix epoch | 8 |
//! | number of tenants | 4 |
//! | per tenant, ascending: length of its name in bytes | 2 |
//! | … its name, UTF-8; from version 3 on that of any group | 1 to 9,475 |
//! | … number of hashes, at least 1 | 4 |
//! | … the hashes | 12 each |
//! | in version 8: the [packed readings](ReadingBatch::encode), at least one | 1 or more |
//! | kind of the rest, see below | 1 |
//! | for kinds 1, 2 and 3: number of ranges | 4 |
//! | … per range: epoch, first and last sequence; at most 16,384 sequences in all | 32 |
//! | for kind 3: number of counters, 1 to 1,024 | 2 |
//! | … per counter, ascending: length of its name in bytes | 1 |
//! | … its name, ASCII | 1 to 64 |
//! | … the id of its loss | 8 |
//! | CRC-32 (IEEE) of all preceding bytes | 4 |
//!
//! Kinds: 0, nothing; 1, an operator's loss acceptance; 2, as 1, and counters become complete
//! without being named; 3, as 1, and the named counters become complete. Kind 3 exists only in
//! version 2.
//!
//! A batch has the lowest version that can express it, because a counter of an earlier release
//! halts at a batch that it cannot decode: version 2 only for kind 3, version 3 only with events,
//! version 4 only with voids or marks, version 7 only with a horizon. Each of these is a hash in a
//! [group of its kind](headcount_model::GroupName). Version 8 is only for readings. Versions 5 to 7
//! have them [as names](headcount_model::reading_name) among the groups, which is only decoded.

use thiserror::Error;

use headcount_model::{
    FieldReader, GroupKind, GroupedItems, ITEM_HASH_BYTES, ItemHash, ItemHashes, Malformed,
    OtherPartition, ReadingBatch, SolePartition, TenantItems, first_kind, group_named,
    is_reading_name,
};
use headcount_replication::{
    Acceptance, Batch, BatchId, Completes, CounterName, Epoch, LOSSES_PER_RECORD_MAX, LossId,
    NamedLosses, is_sequence,
};

const MAGIC: [u8; 3] = *b"HCB";

/// The original format version, used for every batch that needs no later feature.
const VERSION: u8 = 1;

/// The format version of loss acceptances that name counters.
const VERSION_NAMING: u8 = 2;

/// The format version of batches with events.
const VERSION_EVENTS: u8 = 3;

/// The format version of batches with voids, or with marks of erased tenants.
const VERSION_DELETIONS: u8 = 4;

/// The first format version that has readings, as names.
const VERSION_NAMED_READINGS: u8 = 5;

/// The format version of batches with a horizon.
const VERSION_HORIZON: u8 = 7;

/// The format version of batches with readings. It is also the first that has reservations.
pub const VERSION_READINGS: u8 = 8;

/// The newest format version that this release decodes.
pub const VERSION_READ_MAX: u8 = VERSION_READINGS;

/// The kinds of the part after the tenants.
const KIND_NOTHING: u8 = 0;
const KIND_LOSSES: u8 = 1;
const KIND_UNNAMED: u8 = 2;
const KIND_NAMED: u8 = 3;

const HEADER_BYTES: usize = 42;
const CHECKSUM_BYTES: usize = 4;

/// Size of an encoded batch without its tenants, in bytes.
pub const OVERHEAD_BYTES: usize = HEADER_BYTES + 1 + CHECKSUM_BYTES;

/// Why bytes do not decode to a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BatchDecodeError {
    /// The magic bytes are missing.
    #[error("the bytes are not a batch")]
    NotABatch,
    /// The batch comes from a later release.
    #[error("format version {0} is not supported by this release")]
    Version(u8),
    /// The bytes do not match their checksum.
    #[error("the batch does not match its checksum")]
    Checksum,
    /// The batch names a partition, which no release does.
    #[error("the batch is not of this log: {0}")]
    Partition(#[from] OtherPartition),
    /// The checksum is right but the content violates the format: the encoder has a bug.
    #[error("malformed batch: {0}")]
    Malformed(&'static str),
}

/// Maximum size of an encoded batch of these items, in bytes.
pub fn batch_bytes(items: &GroupedItems) -> usize {
    let of_groups: usize = items.groups().iter().map(tenant_bytes).sum();
    let of_readings: usize = items.readings().sizes().map(|size| size.bytes).sum();
    let of_count = usize::from(of_readings > 0) * ReadingBatch::OVERHEAD_BYTES;
    OVERHEAD_BYTES + of_groups + of_readings + of_count
}

impl From<Malformed> for BatchDecodeError {
    fn from(Malformed(why): Malformed) -> Self {
        Self::Malformed(why)
    }
}

/// Size of a tenant's items in an encoded batch, in bytes.
#[inline]
pub fn tenant_bytes(items: &TenantItems) -> usize {
    2 + items.tenant.as_str().len() + 4 + items.hashes.len() * ITEM_HASH_BYTES
}

/// Splits `items` into parts that contain each item once, in the same order. Each part, encoded as
/// a batch, has at most `bytes_max` bytes, unless it is a single item.
pub fn parts(items: &GroupedItems, bytes_max: usize) -> Vec<GroupedItems> {
    let of_groups = parts_of_groups(items.groups(), bytes_max);
    let mut parts = Vec::from_iter(of_groups.into_iter().map(GroupedItems::from));
    let of_readings = parts_of_readings(items.readings(), bytes_max);
    parts.extend(of_readings.into_iter().map(GroupedItems::from));
    assert_eq!(
        parts.iter().map(GroupedItems::len).sum::<usize>(),
        items.len(),
        "splitting must keep every item"
    );
    parts
}

fn parts_of_readings(readings: &ReadingBatch, bytes_max: usize) -> Vec<ReadingBatch> {
    let room_max = bytes_max.saturating_sub(OVERHEAD_BYTES + ReadingBatch::OVERHEAD_BYTES);
    let mut parts = Vec::<ReadingBatch>::new();
    let mut room = 0;
    for (reading, size) in readings.iter().zip(readings.sizes()) {
        match parts.last_mut() {
            Some(part) if size.bytes <= room => part.extend([reading]),
            _ => {
                parts.push(ReadingBatch::from_iter([reading]));
                room = room_max;
            }
        }
        room = room.saturating_sub(size.bytes);
    }
    parts
}

fn parts_of_groups(tenants: &[TenantItems], bytes_max: usize) -> Vec<Vec<TenantItems>> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut bytes = OVERHEAD_BYTES;
    for group in tenants {
        let of_hashes = |hashes: &[_]| TenantItems {
            tenant: group.tenant.clone(),
            hashes: ItemHashes::from(hashes),
        };
        let name_bytes = tenant_bytes(&of_hashes(&[]));
        let mut rest = &group.hashes[..];
        while !rest.is_empty() {
            let room = bytes_max.saturating_sub(bytes + name_bytes) / ITEM_HASH_BYTES;
            if room == 0 && !part.is_empty() {
                parts.push(std::mem::take(&mut part));
                bytes = OVERHEAD_BYTES;
                continue;
            }
            let (now, later) = rest.split_at(room.clamp(1, rest.len()));
            let items = of_hashes(now);
            bytes += tenant_bytes(&items);
            part.push(items);
            rest = later;
        }
    }
    if !part.is_empty() {
        parts.push(part);
    }
    parts
}

/// The lowest format version that can express a batch with this content.
fn version_for(items: &GroupedItems, acceptance: Option<&Acceptance>) -> u8 {
    let completes = acceptance.map(|accepted| &accepted.completes);
    match first_kind(items.groups()) {
        _ if !items.readings().is_empty() => VERSION_READINGS,
        GroupKind::Ids if matches!(completes, Some(Completes::Named(_))) => VERSION_NAMING,
        GroupKind::Ids => VERSION,
        GroupKind::Horizon => VERSION_HORIZON,
        GroupKind::ReadingIds => VERSION_NAMED_READINGS,
        GroupKind::Mark | GroupKind::Voids => VERSION_DELETIONS,
        GroupKind::Sightings => VERSION_EVENTS,
    }
}

/// Encodes a batch.
pub fn encode(batch: &Batch) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(batch_bytes(batch.items()));
    let id = batch.id();
    bytes.extend_from_slice(&MAGIC);
    bytes.push(version_for(batch.items(), batch.acceptance()));
    bytes.extend_from_slice(&SolePartition::NUMBER.to_le_bytes());
    bytes.extend_from_slice(&id.epoch.0.to_le_bytes());
    bytes.extend_from_slice(&id.sequence.to_le_bytes());
    bytes.extend_from_slice(&batch.accepted_at_ms().to_le_bytes());
    bytes.extend_from_slice(&(batch.tenants().len() as u32).to_le_bytes());
    for items in batch.tenants() {
        let name = items.tenant.as_str().as_bytes();
        bytes.extend_from_slice(&(name.len() as u16).to_le_bytes());
        bytes.extend_from_slice(name);
        bytes.extend_from_slice(&(items.hashes.len() as u32).to_le_bytes());
        ItemHash::append_all(&items.hashes, &mut bytes);
    }
    if !batch.items().readings().is_empty() {
        batch.items().readings().encode(&mut bytes);
    }
    encode_acceptance(batch.acceptance(), &mut bytes);
    let checksum = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// [`BatchDecodeError`] for any other bytes. No allocation depends on an unchecked length.
pub fn decode(bytes: &[u8]) -> Result<Batch, BatchDecodeError> {
    let rest = bytes
        .strip_prefix(&MAGIC)
        .ok_or(BatchDecodeError::NotABatch)?;
    let version = *rest.first().ok_or(BatchDecodeError::NotABatch)?;
    if !(VERSION..=VERSION_READ_MAX).contains(&version) {
        return Err(BatchDecodeError::Version(version));
    }
    let body = checked_body(bytes)?;
    let mut fields = FieldReader(body.get(MAGIC.len() + 1..).unwrap_or_default());
    SolePartition::try_from(u16::from_le_bytes(fields.take()?))?;
    let id = BatchId {
        epoch: Epoch(u128::from_le_bytes(fields.take()?)),
        sequence: u64::from_le_bytes(fields.take()?),
    };
    if !is_sequence(id.sequence) {
        return Err(BatchDecodeError::Malformed("invalid sequence"));
    }
    let accepted_at_ms = u64::from_le_bytes(fields.take()?);
    let mut names = Vec::<(&str, ItemHashes)>::new();
    for _ in 0..u32::from_le_bytes(fields.take()?) {
        names.push(fields.take_named()?);
    }
    if !names.is_sorted_by(|(one, _), (next, _)| one < next) {
        return Err(BatchDecodeError::Malformed(
            "tenants not in ascending order",
        ));
    }
    if (VERSION_NAMED_READINGS..VERSION_READINGS).contains(&version)
        && names.iter().any(|(name, _)| is_reading_name(name))
    {
        let items = with_named_readings(&names)?;
        return match fields.0 {
            [KIND_NOTHING] => Ok(Batch::of_names(id, accepted_at_ms, items, &names)),
            _ => Err(BatchDecodeError::Malformed("more than readings")),
        };
    }
    let groups = names.into_iter().map(|(name, hashes)| group(name, hashes));
    let mut items = GroupedItems::from(groups.collect::<Result<Vec<_>, _>>()?);
    if version == VERSION_READINGS {
        items = items.with_readings(ReadingBatch::decode(&mut fields.0)?);
    }
    let acceptance = decode_acceptance(&mut fields)?;
    fields.end()?;
    if version_for(&items, acceptance.as_ref()) != version {
        return Err(BatchDecodeError::Malformed(
            "the kind does not match the format version",
        ));
    }
    match acceptance {
        None => Ok(Batch::of(id, accepted_at_ms, items)),
        Some(acceptance) if items.is_empty() => {
            Ok(Batch::accepting(id, accepted_at_ms, acceptance))
        }
        Some(_) => Err(BatchDecodeError::Malformed(
            "both items and a loss acceptance",
        )),
    }
}

fn group(name: &str, hashes: ItemHashes) -> Result<TenantItems, Malformed> {
    group_named(name).map(|tenant| TenantItems { tenant, hashes })
}

/// The items of a batch of versions 5 to 7.
fn with_named_readings(names: &[(&str, ItemHashes)]) -> Result<GroupedItems, Malformed> {
    let mut groups = Vec::new();
    let mut readings = ReadingBatch::new();
    for (name, hashes) in names {
        if is_reading_name(name) {
            readings.add_named(name, hashes.iter().copied())?;
        } else {
            groups.push(group(name, hashes.clone())?);
        }
    }
    Ok(GroupedItems::from(groups).with_readings(readings))
}

/// The bytes before the checksum, if they match it.
fn checked_body(bytes: &[u8]) -> Result<&[u8], BatchDecodeError> {
    let (body, checksum) = bytes
        .split_last_chunk::<CHECKSUM_BYTES>()
        .ok_or(BatchDecodeError::NotABatch)?;
    if crc32fast::hash(body) == u32::from_le_bytes(*checksum) {
        Ok(body)
    } else {
        Err(BatchDecodeError::Checksum)
    }
}

/// Whether `bytes` are an intact batch of a later release. Every version has the magic, its number
/// and the checksum in the same places.
pub fn is_of_later_release(bytes: &[u8]) -> bool {
    let body = checked_body(bytes).ok();
    let version = body.and_then(|body| body.strip_prefix(&MAGIC)?.first());
    version.is_some_and(|version| *version > VERSION_READ_MAX)
}

fn encode_acceptance(acceptance: Option<&Acceptance>, bytes: &mut Vec<u8>) {
    let Some(acceptance) = acceptance else {
        bytes.push(KIND_NOTHING);
        return;
    };
    bytes.push(match acceptance.completes {
        Completes::Nobody => KIND_LOSSES,
        Completes::Unnamed => KIND_UNNAMED,
        Completes::Named(_) => KIND_NAMED,
    });
    bytes.extend_from_slice(&(acceptance.losses.len() as u32).to_le_bytes());
    for (epoch, first, last) in &acceptance.losses {
        bytes.extend_from_slice(&epoch.0.to_le_bytes());
        bytes.extend_from_slice(&first.to_le_bytes());
        bytes.extend_from_slice(&last.to_le_bytes());
    }
    if let Completes::Named(named) = &acceptance.completes {
        bytes.extend_from_slice(&(named.as_slice().len() as u16).to_le_bytes());
        for (name, loss) in named.as_slice() {
            bytes.push(name.as_str().len() as u8);
            bytes.extend_from_slice(name.as_str().as_bytes());
            bytes.extend_from_slice(&loss.0.to_le_bytes());
        }
    }
}

fn decode_acceptance(fields: &mut FieldReader<'_>) -> Result<Option<Acceptance>, BatchDecodeError> {
    let [kind] = fields.take()?;
    if kind == KIND_NOTHING {
        return Ok(None);
    }
    if kind > KIND_NAMED {
        return Err(BatchDecodeError::Malformed("unknown kind"));
    }
    let losses = decode_losses(fields)?;
    let completes = match kind {
        KIND_NAMED => Completes::Named(decode_named(fields)?),
        KIND_UNNAMED => Completes::Unnamed,
        _ => Completes::Nobody,
    };
    Ok(Some(Acceptance { losses, completes }))
}

fn decode_losses(fields: &mut FieldReader<'_>) -> Result<Vec<(Epoch, u64, u64)>, BatchDecodeError> {
    let mut losses = Vec::new();
    let mut room = LOSSES_PER_RECORD_MAX;
    for _ in 0..u32::from_le_bytes(fields.take()?) {
        let epoch = Epoch(u128::from_le_bytes(fields.take()?));
        let first = u64::from_le_bytes(fields.take()?);
        let last = u64::from_le_bytes(fields.take()?);
        if first > last || !is_sequence(first) || !is_sequence(last) {
            return Err(BatchDecodeError::Malformed("invalid range of losses"));
        }
        // The number is limited because a counter records the losses one by one, and does nothing
        // else meanwhile.
        room = (last - first)
            .checked_add(1)
            .and_then(|count| room.checked_sub(count))
            .ok_or(BatchDecodeError::Malformed("too many losses"))?;
        losses.push((epoch, first, last));
    }
    Ok(losses)
}

fn decode_named(fields: &mut FieldReader<'_>) -> Result<NamedLosses, BatchDecodeError> {
    let mut named = Vec::new();
    for _ in 0..u16::from_le_bytes(fields.take()?) {
        let [length] = fields.take()?;
        let name = std::str::from_utf8(fields.take_slice(usize::from(length))?);
        let name = name.ok().and_then(CounterName::new);
        let name = name.ok_or(BatchDecodeError::Malformed("invalid counter name"))?;
        named.push((name, LossId(u64::from_le_bytes(fields.take()?))));
    }
    NamedLosses::new(named).ok_or(BatchDecodeError::Malformed(
        "no counters, too many counters, or counters not in ascending order",
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::{GroupName, Horizon, Partitioning, Quarter, TenantName, Version};
    use headcount_replication::{COMPLETED_PER_RECORD_MAX, SEQUENCE_MAX};

    /// Valid sequences, including the extremes.
    fn sequences() -> impl Strategy<Value = u64> {
        prop_oneof![Just(1), Just(SEQUENCE_MAX), 1..=SEQUENCE_MAX]
    }

    fn estimate() -> Version {
        let reading = Version::new((0, 5), &mut [("m", 1.into())], &mut [("d", "x")]);
        reading.and_then(|it| it.as_estimate(7)).expect("valid")
    }

    fn readings() -> impl Strategy<Value = ReadingBatch> {
        let versions = vec![estimate(), estimate().release(), Version::void()];
        let reading = ("[a-c]", "[0-9]?", prop::sample::select(versions));
        prop::collection::vec(reading, 1..6).prop_map(|readings| {
            let mut batch = ReadingBatch::new();
            for (tenant, id, version) in readings {
                let tenant = TenantName::new(&tenant).expect("valid");
                batch.add(tenant.tenant(), ItemHash::of_id(&id), &id, &version);
            }
            batch
        })
    }

    fn batches() -> impl Strategy<Value = Batch> {
        let name = prop::collection::vec(any::<char>(), 1..8)
            .prop_filter_map("a valid name", |chars| {
                TenantName::new(&chars.into_iter().collect::<String>()).ok()
            });
        let hashes = prop::collection::vec(any::<[u8; ITEM_HASH_BYTES]>().prop_map(ItemHash), 0..5);
        let quarter = prop::option::weighted(0.3, 0..=Quarter::LAST.number());
        let items = (name, quarter, 0..12, hashes);
        let items = items.prop_map(|(tenant, quarter, kind, hashes)| TenantItems {
            tenant: match quarter.and_then(Quarter::new) {
                Some(quarter) => tenant.sightings(quarter),
                None if kind == 0 => GroupName::of_mark(tenant.tenant()),
                None if kind == 1 => tenant.voids(),
                None if kind == 2 => GroupName::of_horizon(Horizon::at_ms(1 << 40)),
                None => tenant.into(),
            },
            hashes: hashes.into(),
        });
        let id = (any::<u128>(), sequences());
        let items = prop::collection::vec(items, 0..6);
        (
            id,
            any::<u64>(),
            items,
            prop::option::weighted(0.3, readings()),
        )
            .prop_map(|((epoch, sequence), accepted_at_ms, items, readings)| {
                let id = BatchId {
                    epoch: Epoch(epoch),
                    sequence,
                };
                let items = GroupedItems::from(items).with_readings(readings.unwrap_or_default());
                Batch::of(id, accepted_at_ms, items)
            })
    }

    /// The first version that has all kinds of these items.
    fn first_version(items: &GroupedItems) -> u8 {
        let versions = items
            .groups()
            .iter()
            .map(|group| match group.tenant.kind() {
                GroupKind::Horizon => 7,
                GroupKind::Mark | GroupKind::Voids => 4,
                GroupKind::ReadingIds => 5,
                GroupKind::Sightings => 3,
                GroupKind::Ids => 1,
            });
        (versions.chain(items.readings().iter().map(|_| 8)).max()).unwrap_or(1)
    }

    /// The counters that become complete, in all three forms.
    fn completes() -> impl Strategy<Value = Completes> {
        let name = "[a-zA-Z0-9][a-zA-Z0-9_-]{0,63}";
        let named = prop::collection::btree_map(name, any::<u64>(), 1..5).prop_map(|named| {
            let valid = |name: &str| CounterName::new(name).expect("a name");
            let named = named
                .iter()
                .map(|(name, &loss)| (valid(name), LossId(loss)));
            Completes::Named(NamedLosses::new(named.collect()).expect("in order"))
        });
        prop_oneof![Just(Completes::Nobody), Just(Completes::Unnamed), named]
    }

    fn acceptances() -> impl Strategy<Value = Batch> {
        let range = (any::<u128>(), sequences(), 0_u64..100).prop_map(|(epoch, first, more)| {
            let last = first.saturating_add(more).min(SEQUENCE_MAX);
            (Epoch(epoch), first, last)
        });
        let losses = prop::collection::vec(range, 0..5);
        (batches(), losses, completes()).prop_map(|(batch, losses, completes)| {
            Batch::accepting(
                batch.id(),
                batch.accepted_at_ms(),
                Acceptance { losses, completes },
            )
        })
    }

    proptest! {
        #[test]
        fn acceptances_round_trip_in_the_lowest_possible_version(
            batch in acceptances(),
        ) {
            let bytes = encode(&batch);
            let completes = &batch.acceptance().expect("signed").completes;
            let naming = matches!(completes, Completes::Named(_));
            prop_assert_eq!(bytes[MAGIC.len()], if naming { VERSION_NAMING } else { VERSION });
            prop_assert_eq!(decode(&bytes), Ok(batch));
        }

        #[test]
        fn any_flipped_bit_of_an_acceptance_is_noticed(
            batch in acceptances(), at: prop::sample::Index, bit in 0_u32..8,
        ) {
            let mut bytes = encode(&batch);
            let at = at.index(bytes.len());
            bytes[at] ^= 1_u8 << bit;
            prop_assert!(decode(&bytes).is_err());
        }

        #[test]
        fn batches_survive_the_round_trip(batch in batches()) {
            let bytes = encode(&batch);
            let tenants: usize = batch.tenants().iter().map(tenant_bytes).sum();
            let mut packed = Vec::new();
            batch.items().readings().encode(&mut packed);
            let readings = if batch.items().readings().is_empty() { 0 } else { packed.len() };
            prop_assert_eq!(bytes.len(), OVERHEAD_BYTES + tenants + readings);
            prop_assert_eq!(bytes[MAGIC.len()], first_version(batch.items()));
            prop_assert_eq!(decode(&bytes), Ok(batch));
        }

        #[test]
        fn any_flipped_bit_is_noticed(
            batch in batches(),
            at: prop::sample::Index,
            bit in 0_u32..8,
        ) {
            let mut bytes = encode(&batch);
            let at = at.index(bytes.len());
            bytes[at] ^= 1_u8 << bit;
            prop_assert!(decode(&bytes).is_err());
        }

        #[test]
        fn a_checked_but_malformed_body_is_refused_or_canonical(
            version in VERSION..=VERSION_READ_MAX,
            body in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let bytes = summed([&MAGIC[..], &[version], &body].concat());
            if let Ok(batch) = decode(&bytes) {
                prop_assert_eq!(encode(&batch), bytes);
            }
        }

        /// Varies the part after the tenants; the header is valid.
        #[test]
        fn a_checked_but_malformed_acceptance_is_refused_or_canonical(
            version in VERSION..=VERSION_READ_MAX,
            kind in 0_u8..5,
            ranges in 0_u8..2,
            body in prop::collection::vec(any::<u8>(), 0..80),
        ) {
            let mut bytes = encode(&Batch::new(id(1), 0, Vec::new()));
            bytes[MAGIC.len()] = version;
            bytes.truncate(HEADER_BYTES);
            bytes.extend([kind, ranges, 0, 0, 0]);
            bytes.extend(body);
            let bytes = summed(bytes);
            if let Ok(batch) = decode(&bytes) {
                prop_assert_eq!(encode(&batch), bytes);
            }
        }
    }

    fn id(sequence: u64) -> BatchId {
        BatchId {
            epoch: Epoch(1),
            sequence,
        }
    }

    /// Appends the matching checksum.
    fn summed(mut bytes: Vec<u8>) -> Vec<u8> {
        let checksum = crc32fast::hash(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes
    }

    fn accepting(named: &[(&str, u64)]) -> Batch {
        let named = named
            .iter()
            .map(|&(name, loss)| (CounterName::new(name).expect("a name"), LossId(loss)));
        let named = NamedLosses::new(named.collect()).expect("in order");
        let acceptance = Acceptance {
            losses: vec![(Epoch(9), 1, 4), (Epoch(8), 7, 7)],
            completes: Completes::Named(named),
        };
        Batch::accepting(id(3), 5, acceptance)
    }

    /// The encoding must not change between releases, because a queue keeps batches while its
    /// counter is away.
    #[test]
    fn an_acceptance_that_names_counters_matches_its_fixture() {
        let bytes = include_bytes!("fixtures/acceptance_v2.bin");
        let batch = accepting(&[("c1", 0x0102_0304_0506_0708), ("c2", 7)]);
        assert_eq!(encode(&batch), bytes);
        assert_eq!(decode(bytes), Ok(batch));
    }

    #[test]
    fn a_version_1_acceptance_matches_its_fixture() {
        let bytes = include_bytes!("fixtures/acceptance_v1.bin");
        let acceptance = Acceptance {
            losses: vec![(Epoch(9), 1, 4), (Epoch(8), 7, 7)],
            completes: Completes::Unnamed,
        };
        let batch = Batch::accepting(id(3), 5, acceptance);
        assert_eq!(encode(&batch), bytes);
        assert_eq!(decode(bytes), Ok(batch));
    }

    /// A batch with one item of the tenant `asd`, plus one event if `is_dated`.
    fn of_asd(is_dated: bool) -> Batch {
        let tenant = TenantName::new("asd").expect("valid");
        let event = is_dated.then(|| TenantItems {
            tenant: tenant.sightings(Quarter::nearest(1_746_100_800)),
            hashes: [ItemHash(*b"eeeeeeeeeeee")].into(),
        });
        let item = TenantItems {
            tenant: tenant.into(),
            hashes: [ItemHash(*b"iiiiiiiiiiii")].into(),
        };
        Batch::new(id(3), 5, event.into_iter().chain([item]).collect())
    }

    /// The partition, epoch, sequence and time of [`of_asd`].
    const HEAD: &[u8] =
        b"\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0";
    const ITEM: &[u8] = b"\x03\0asd\x01\0\0\0iiiiiiiiiiii";
    const EVENT: &[u8] = b"\x09\0\x10asd\x017IZ@\x01\0\0\0eeeeeeeeeeee";

    #[test]
    fn the_bytes_of_batches_with_and_without_events_never_change() {
        let plain = summed([b"HCB\x01", HEAD, b"\x01\0\0\0", ITEM, b"\0"].concat());
        let dated = summed([b"HCB\x03", HEAD, b"\x02\0\0\0", EVENT, ITEM, b"\0"].concat());
        for (batch, bytes) in [(of_asd(false), plain), (of_asd(true), dated)] {
            assert_eq!(encode(&batch), bytes);
            assert_eq!(decode(&bytes), Ok(batch));
        }
    }

    /// A batch with the mark and a void of the tenant `asd`.
    fn taking_back() -> Batch {
        let tenant = TenantName::new("asd").expect("valid");
        let void = TenantItems {
            tenant: tenant.voids(),
            hashes: [ItemHash(*b"vvvvvvvvvvvv")].into(),
        };
        let mark = TenantItems::mark(&tenant, Partitioning::SINGLE);
        Batch::new(id(3), 5, vec![void, mark])
    }

    #[test]
    fn the_bytes_of_marks_and_voids_never_change() {
        let mark = b"\x04\0\x0easd\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
        let void = b"\x04\0\x0fasd\x01\0\0\0vvvvvvvvvvvv";
        let bytes = summed([b"HCB\x04", HEAD, b"\x02\0\0\0", mark, void, b"\0"].concat());
        assert_eq!(encode(&taking_back()), bytes);
        assert_eq!(decode(&bytes), Ok(taking_back()));
    }

    #[test]
    fn the_bytes_of_a_horizon_never_change() {
        let name = b"\x01\0\0\0\x15\0\x0d00000001748736000000\x01\0\0\0";
        let bytes = summed([b"HCB\x07", HEAD, name, &[0; 13]].concat());
        let keys = TenantItems::horizon(Horizon::at_ms(1_748_736_000_000), Partitioning::SINGLE);
        let batch = decode(&bytes).expect("valid");
        assert_eq!((batch.tenants(), encode(&batch)), (&[keys][..], bytes));
    }

    /// The barriers of an upgraded counter reach counters that are not upgraded yet, and that would
    /// halt at a new format.
    #[test]
    fn a_barrier_has_the_first_version() {
        let bytes = encode(&Batch::new(id(1), 0, Vec::new()));
        assert_eq!(bytes[MAGIC.len()], VERSION);
    }

    #[test]
    fn empty_oversized_or_unsorted_counter_lists_are_refused() {
        let good = encode(&accepting(&[("c1", 7)]));
        let at = good.len() - CHECKSUM_BYTES - 8 - 2 - 1 - 2;
        assert_eq!(&good[at..at + 5], b"\x01\0\x02c1", "where they are");
        let with = |count: u16, names: &[&str]| {
            let mut bytes = good[..at].to_vec();
            bytes.extend(count.to_le_bytes());
            for name in names {
                bytes.push(name.len() as u8);
                bytes.extend(name.as_bytes());
                bytes.extend([7; 8]);
            }
            decode(&summed(bytes)).map(drop)
        };
        assert_eq!(with(2, &["c1", "c2"]), Ok(()));
        let listed = BatchDecodeError::Malformed(
            "no counters, too many counters, or counters not in ascending order",
        );
        assert_eq!(with(0, &[]), Err(listed));
        assert_eq!(with(2, &["c2", "c1"]), Err(listed));
        assert_eq!(with(2, &["c1", "c1"]), Err(listed));
        let many: Vec<String> = (0..=COMPLETED_PER_RECORD_MAX)
            .map(|at| format!("c{at:04}"))
            .collect();
        let mut many: Vec<_> = many.iter().map(String::as_str).collect();
        assert_eq!(with(many.len() as u16, &many), Err(listed));
        many.pop();
        assert_eq!(with(many.len() as u16, &many), Ok(()));
        let name = BatchDecodeError::Malformed("invalid counter name");
        let long = "c".repeat(65);
        for wrong in ["", "-c", "c.1", "é", &long] {
            assert_eq!(with(1, &[wrong]), Err(name), "{wrong}");
        }
    }

    #[test]
    fn a_kind_that_does_not_match_the_version_is_refused() {
        let refused = Err(BatchDecodeError::Malformed(
            "the kind does not match the format version",
        ));
        let barrier = Batch::new(id(1), 0, Vec::new());
        let old = Acceptance {
            losses: Vec::new(),
            completes: Completes::Unnamed,
        };
        let old = Batch::accepting(id(1), 0, old);
        for (batch, version) in [
            (barrier, VERSION_NAMING),
            (old, VERSION_NAMING),
            (accepting(&[("c1", 1)]), VERSION),
            (accepting(&[("c1", 1)]), VERSION_EVENTS),
            (of_asd(true), VERSION),
            (of_asd(true), VERSION_NAMING),
            (of_asd(false), VERSION_EVENTS),
            (of_asd(true), VERSION_DELETIONS),
            (taking_back(), VERSION),
            (taking_back(), VERSION_EVENTS),
        ] {
            let mut bytes = encode(&batch);
            bytes[MAGIC.len()] = version;
            bytes.truncate(bytes.len() - CHECKSUM_BYTES);
            assert_eq!(decode(&summed(bytes)), refused);
        }
    }

    #[test]
    fn an_out_of_range_sequence_is_refused() {
        for sequence in [0, u64::MAX] {
            let id = BatchId {
                epoch: Epoch(1),
                sequence,
            };
            let barrier = Batch::new(id, 0, Vec::new());
            let refused = Err(BatchDecodeError::Malformed("invalid sequence"));
            assert_eq!(decode(&encode(&barrier)), refused);
        }
    }

    #[test]
    fn an_acceptance_of_no_or_too_many_sequences_is_refused() {
        let decoded = |losses: &[(u64, u64)]| {
            let id = BatchId {
                epoch: Epoch(1),
                sequence: 1,
            };
            let losses = losses.iter().map(|&(first, last)| (Epoch(2), first, last));
            let acceptance = Acceptance {
                losses: losses.collect(),
                completes: Completes::Nobody,
            };
            decode(&encode(&Batch::accepting(id, 0, acceptance))).is_ok()
        };
        assert!(decoded(&[(SEQUENCE_MAX, SEQUENCE_MAX)]));
        assert!(decoded(&[(1, LOSSES_PER_RECORD_MAX)]));
        assert!(decoded(&[(2, LOSSES_PER_RECORD_MAX), (1, 1)]));
        assert!(!decoded(&[(1, LOSSES_PER_RECORD_MAX), (7, 7)]));
        for refused in [
            (0, 1),
            (2, 1),
            (1, u64::MAX),
            (u64::MAX, u64::MAX),
            (1, SEQUENCE_MAX),
        ] {
            assert!(!decoded(&[refused]), "{refused:?}");
        }
    }

    #[test]
    fn a_batch_of_another_partition_is_refused() {
        let mut bytes = encode(&Batch::new(id(1), 0, Vec::new()));
        bytes.truncate(bytes.len() - 4);
        bytes[MAGIC.len() + 1] = 7;
        assert_eq!(decode(&summed(bytes)), Err(OtherPartition(7).into()));
    }

    #[test]
    fn a_later_version_is_reported_as_unsupported() {
        let mut bytes = MAGIC.to_vec();
        bytes.extend([9; 60]);
        assert_eq!(decode(&bytes), Err(BatchDecodeError::Version(9)));
    }

    fn group(tenant: usize, items: usize) -> TenantItems {
        let hash = |item: usize| ItemHash::of_id(&format!("{tenant}-{item}"));
        TenantItems {
            tenant: TenantName::new(&format!("{tenant:04}"))
                .expect("valid")
                .into(),
            hashes: (0..items).map(hash).collect(),
        }
    }

    proptest! {
        /// A part with only plain items must be readable by every release.
        #[test]
        fn parts_keep_the_time_of_each_event(batch in batches(), bytes_max in 0_usize..200) {
            let mut all = Vec::new();
            for part in parts(batch.items(), bytes_max) {
                let bytes = encode(&Batch::of(id(1), 0, part.clone()));
                prop_assert!(bytes.len() <= bytes_max || part.len() == 1);
                prop_assert_eq!(bytes[MAGIC.len()], first_version(&part));
                all.push(decode(&bytes).expect("a batch").items().clone());
            }
            prop_assert_eq!(&GroupedItems::merge(all.into_iter()).0, batch.items());
        }

        /// A counter derives the id of an event in the partition of its batch.
        #[test]
        fn an_event_is_in_a_batch_of_the_partition_of_its_id(
            batch in batches(),
            count in 2_u16..20,
        ) {
            let partitioning = Partitioning::new(count).expect("valid");
            for (partition, part) in batch.items().clone().split(partitioning) {
                for (tenant, row) in part.readings().iter() {
                    let of_tenant = partitioning.of_tenant(tenant.as_str());
                    prop_assert_eq!(of_tenant.of(&row.hash), partition);
                }
                for TenantItems { tenant, hashes } in part.groups() {
                    for name in [tenant.tenant().as_str(), tenant.as_str()] {
                        let of_tenant = partitioning.of_tenant(name);
                        prop_assert!(hashes.iter().all(|hash| of_tenant.of(hash) == partition));
                    }
                }
            }
        }

        #[test]
        fn parts_keep_all_items_and_respect_the_size_limit(
            sizes in prop::collection::vec(1_usize..100, 1..20),
            bytes_max in 0_usize..3_000,
        ) {
            let groups = sizes.iter().enumerate().map(|(at, &size)| group(at, size));
            let tenants = GroupedItems::from(Vec::from_iter(groups));
            let parts = parts(&tenants, bytes_max);
            for part in &parts {
                prop_assert!(batch_bytes(part) <= bytes_max || part.len() == 1);
            }
            // No part has room for the first item of the next one, so there are no more parts than
            // needed.
            for two in parts.windows(2) {
                let first_of_next = TenantItems {
                    hashes: two[1].groups()[0].hashes[..1].into(),
                    ..two[1].groups()[0].clone()
                };
                let more = [two[0].groups(), &[first_of_next]].concat().into();
                prop_assert!(batch_bytes(&more) > bytes_max);
            }
            prop_assert_eq!(GroupedItems::merge(parts.into_iter()).0, tenants);
        }
    }
}
