//! A block of a run: a few hundred keys in ascending order, with a checksum.
//!
//! Invariant: bytes that pass [`is_intact`] are exactly the bytes that were written at that offset
//! of that run.
//!
//! Layout, little-endian, [`BLOCK_BYTES`] in total: CRC-32 (u32) of the run's number (u64), the
//! block's number (u64) and all bytes after the checksum; the number of groups (u16); 2 zero bytes;
//! the groups; zeros to the end. A group has the keys of one tenant, with a prefix-compressed name:
//! the length of the prefix shared with the block's previous name (LEB128); the suffix's length
//! (LEB128) and the suffix; the number of hashes (u16, at least 1); the hashes in ascending order.
//! Groups ascend by name. So a key takes little more than its hash if its tenant has many keys, and
//! a few bytes more if it has only one.

use std::cmp::Ordering;

use crate::util::bytes::ByteCursor;
use headcount_model::{GroupName, ITEM_HASH_BYTES, ItemHash, put_varint};

/// Size of a block in bytes: one page of the page cache.
pub(crate) const BLOCK_BYTES: usize = 4096;
const HEAD_BYTES: usize = 8;
/// The size of a group's hash count field.
const COUNT_BYTES: usize = 2;

pub(crate) fn checksum(run: u64, block: u64, body: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&run.to_le_bytes());
    crc.update(&block.to_le_bytes());
    crc.update(body);
    crc.finalize()
}

/// Builds a block from ascending keys.
pub(crate) struct BlockBuilder {
    bytes: Vec<u8>,
    groups: u16,
    /// The last group: its tenant, the offset of its number of hashes, and that number.
    open: Option<(GroupName, usize, u16)>,
}

impl BlockBuilder {
    pub(crate) fn new() -> Self {
        let mut bytes = Vec::with_capacity(BLOCK_BYTES);
        bytes.resize(HEAD_BYTES, 0);
        Self {
            bytes,
            groups: 0,
            open: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups == 0
    }

    pub(crate) fn last_group(&self) -> Option<&GroupName> {
        self.open.as_ref().map(|(group, ..)| group)
    }

    /// Appends the next keys of one tenant. Returns how many fit: at least one in an empty block.
    pub(crate) fn push(&mut self, group: &GroupName, hashes: &[ItemHash]) -> usize {
        if self.open.as_ref().is_none_or(|(open, ..)| open != group) && !self.begin(group) {
            return 0;
        }
        let room = (BLOCK_BYTES - self.bytes.len()) / ITEM_HASH_BYTES;
        let taken = &hashes[..hashes.len().min(room)];
        ItemHash::append_all(taken, &mut self.bytes);
        if let Some((_, at, count)) = &mut self.open {
            *count += taken.len() as u16;
            let bytes = count.to_le_bytes();
            self.bytes[*at..*at + COUNT_BYTES].copy_from_slice(&bytes);
        }
        taken.len()
    }

    /// Begins a group, if its header and at least one hash fit.
    fn begin(&mut self, group: &GroupName) -> bool {
        let before = self.open.as_ref().map_or("", |(open, ..)| open.as_str());
        let name = group.as_str().as_bytes();
        let shared = common(before.as_bytes(), name);
        let begin = self.bytes.len();
        put_varint(&mut self.bytes, shared as u64);
        put_varint(&mut self.bytes, (name.len() - shared) as u64);
        self.bytes.extend_from_slice(&name[shared..]);
        let at = self.bytes.len();
        if at + COUNT_BYTES + ITEM_HASH_BYTES > BLOCK_BYTES {
            self.bytes.truncate(begin);
            return false;
        }
        self.bytes.extend_from_slice(&[0; COUNT_BYTES]);
        self.groups += 1;
        self.open = Some((group.clone(), at, 0));
        true
    }

    /// Appends the finished block to `out` and starts the next one. Returns the last tenant.
    pub(crate) fn finish(&mut self, run: u64, block: u64, out: &mut Vec<u8>) -> Option<GroupName> {
        self.bytes[4..6].copy_from_slice(&self.groups.to_le_bytes());
        self.bytes.resize(BLOCK_BYTES, 0);
        let crc = checksum(run, block, &self.bytes[4..]);
        self.bytes[..4].copy_from_slice(&crc.to_le_bytes());
        out.extend_from_slice(&self.bytes);
        self.bytes.truncate(HEAD_BYTES);
        self.bytes.fill(0);
        self.groups = 0;
        self.open.take().map(|(group, ..)| group)
    }
}

/// A hash as a big-endian integer, which compares in two instructions instead of a `memcmp` call.
#[inline]
pub(crate) fn number(hash: ItemHash) -> u128 {
    let [high @ .., a, b, c, d] = hash.0;
    u128::from(u64::from_be_bytes(high)) << 32 | u128::from(u32::from_be_bytes([a, b, c, d]))
}

/// The length of the common prefix.
pub(crate) fn common(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

/// Whether `bytes` are intact as block `block` of run `run`.
pub(crate) fn is_intact(bytes: &[u8], run: u64, block: u64) -> bool {
    match bytes.split_first_chunk::<4>() {
        Some((crc, body)) => u32::from_le_bytes(*crc) == checksum(run, block, body),
        None => false,
    }
}

/// The keys of one tenant in a block.
struct Group<'b> {
    /// The number of bytes that the name shares with the one before.
    shared: usize,
    rest: &'b [u8],
    hashes: &'b [[u8; ITEM_HASH_BYTES]],
}

/// Iterates over the groups of a block.
struct Groups<'b> {
    left: u16,
    cursor: ByteCursor<'b>,
}

impl<'b> Groups<'b> {
    fn new(bytes: &'b [u8]) -> Option<Self> {
        let mut cursor = ByteCursor::new(bytes);
        cursor.u32()?;
        let left = cursor.u16()?;
        cursor.u16()?;
        Some(Self { left, cursor })
    }

    /// Returns the next group, `Some(None)` at the end, and `None` if the bytes cannot be decoded.
    #[inline(always)]
    fn next(&mut self) -> Option<Option<Group<'b>>> {
        if self.left == 0 {
            return Some(None);
        }
        self.left -= 1;
        let shared = usize::try_from(self.cursor.varint()?).ok()?;
        let rest = usize::try_from(self.cursor.varint()?).ok()?;
        let rest = self.cursor.take(rest)?;
        let hashes = usize::from(self.cursor.u16()?);
        let (hashes, _) = self.cursor.take(hashes * ITEM_HASH_BYTES)?.as_chunks();
        Some(Some(Group {
            shared,
            rest,
            hashes,
        }))
    }
}

/// Where a key is in a block, or would be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeyPosition {
    /// The number of keys before it in the block.
    pub(crate) before: u64,
    pub(crate) is_there: bool,
}

/// Finds the position of a key. `None` if the bytes cannot be decoded.
pub(crate) fn find(bytes: &[u8], group: &GroupName, hash: &ItemHash) -> Option<KeyPosition> {
    let (before, hashes) = hashes_of(bytes, group)?;
    let found = hashes.binary_search_by_key(&number(*hash), |other| number(ItemHash(*other)));
    Some(KeyPosition {
        before: before + found.unwrap_or_else(|before| before) as u64,
        is_there: found.is_ok(),
    })
}

/// Finds the hashes of a tenant, and the number of keys before them in the block. `None` if the
/// bytes cannot be decoded.
pub(crate) fn hashes_of<'b>(
    bytes: &'b [u8],
    group: &GroupName,
) -> Option<(u64, &'b [[u8; ITEM_HASH_BYTES]])> {
    let name = group.as_str().as_bytes();
    let mut groups = Groups::new(bytes)?;
    let mut before = 0;
    // The previous group's name is less than `name`, and shares a prefix of this length with it.
    let mut matched = 0;
    while let Some(stored) = groups.next()? {
        match compare(&stored, name, &mut matched) {
            Ordering::Less => before += stored.hashes.len() as u64,
            Ordering::Greater => break,
            Ordering::Equal => return Some((before, stored.hashes)),
        }
    }
    Some((before, &[]))
}

/// Passes each group of a block to `take`: its name, the offset of its hashes, and the hashes.
/// `name` is a scratch buffer. `None` if the bytes cannot be decoded, or `take` returns `None`.
#[inline]
pub(crate) fn each_group(
    bytes: &[u8],
    name: &mut Vec<u8>,
    mut take: impl FnMut(&[u8], usize, &[[u8; ITEM_HASH_BYTES]]) -> Option<()>,
) -> Option<()> {
    let mut groups = Groups::new(bytes)?;
    name.clear();
    while let Some(group) = groups.next()? {
        (group.shared <= name.len()).then_some(())?;
        name.truncate(group.shared);
        name.extend_from_slice(group.rest);
        let end = bytes.len() - groups.cursor.remaining();
        take(name, end - size_of_val(group.hashes), group.hashes)?;
    }
    Some(())
}

/// Compares a group's prefix-compressed name with `name`, without reconstructing it.
fn compare(group: &Group<'_>, name: &[u8], matched: &mut usize) -> Ordering {
    match group.shared.cmp(matched) {
        // The group's name differs from `name` at the same byte as the previous name.
        Ordering::Greater => return Ordering::Less,
        // The group's name differs at an earlier byte, where it exceeds the previous name.
        Ordering::Less => return Ordering::Greater,
        Ordering::Equal => {}
    }
    let wanted = &name[*matched..];
    let also = common(group.rest, wanted);
    *matched += also;
    group.rest[also..].cmp(&wanted[also..])
}

/// Decoded keys: groups of one tenant each.
#[derive(Debug, Default)]
pub(crate) struct DecodedKeys {
    /// The tenant of each group, and the end of its hashes.
    pub(crate) ends: Vec<(GroupName, usize)>,
    pub(crate) hashes: Vec<ItemHash>,
}

impl DecodedKeys {
    pub(crate) fn clear(&mut self) {
        self.ends.clear();
        self.hashes.clear();
    }

    /// The keys by tenant.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&GroupName, &[ItemHash])> {
        (0..self.ends.len()).map(|at| self.group(at))
    }

    /// The keys of the group at a position.
    pub(crate) fn group(&self, at: usize) -> (&GroupName, &[ItemHash]) {
        let (group, end) = &self.ends[at];
        let first = at.checked_sub(1).map_or(0, |before| self.ends[before].1);
        (group, &self.hashes[first..*end])
    }

    /// The last key.
    pub(crate) fn last(&self) -> Option<(GroupName, ItemHash)> {
        Some((self.ends.last()?.0.clone(), *self.hashes.last()?))
    }

    /// Whether there is at least one key, and the keys strictly ascend from above `last`.
    pub(crate) fn follow(&self, last: Option<&(GroupName, ItemHash)>) -> bool {
        let first = self.ends.first().map(|(group, _)| group);
        let first = first.zip(self.hashes.first().copied());
        let ascending = |hashes: &[ItemHash]| hashes.is_sorted_by(|one, next| one < next);
        first > last.map(|(group, hash)| (group, *hash))
            && self.groups().all(|(_, hashes)| ascending(hashes))
            && self.ends.is_sorted_by(|(one, _), (next, _)| one < next)
    }

    /// Appends the keys of a block. `None` if the bytes cannot be decoded.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Option<()> {
        each_group(bytes, &mut Vec::new(), |name, _, hashes| {
            let group = GroupName::new(str::from_utf8(name).ok()?).ok()?;
            self.hashes.extend(hashes.iter().copied().map(ItemHash));
            (!hashes.is_empty()).then_some(())?;
            self.ends.push((group, self.hashes.len()));
            Some(())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    type Keys = BTreeSet<(GroupName, ItemHash)>;

    fn key() -> impl Strategy<Value = (GroupName, ItemHash)> {
        ("[ab]{1,5}|é{1,3}|a{200}", any::<[u8; ITEM_HASH_BYTES]>())
            .prop_map(|(name, hash)| (GroupName::new(&name).expect("valid"), ItemHash(hash)))
    }

    /// Builds a block with as many keys as have room.
    fn build(keys: &Keys) -> (Vec<u8>, Keys) {
        let mut builder = BlockBuilder::new();
        let fits = |(group, hash): &&(GroupName, ItemHash)| builder.push(group, &[*hash]) == 1;
        let taken = keys.iter().take_while(fits).cloned().collect();
        let mut bytes = Vec::new();
        builder.finish(3, 4, &mut bytes);
        (bytes, taken)
    }

    proptest! {
        #[test]
        fn blocks_survive_the_round_trip_and_damage_is_noticed(
            keys in prop::collection::btree_set(key(), 1..500),
            absent in key(),
            at in 0..BLOCK_BYTES,
            flip in 1_u8..=255,
        ) {
            let (mut bytes, taken) = build(&keys);
            prop_assert!(taken.len() == keys.len() || taken.len() > 200);
            prop_assert_eq!(bytes.len(), BLOCK_BYTES);
            prop_assert!(is_intact(&bytes, 3, 4));
            prop_assert!(!is_intact(&bytes, 3, 5));
            for (before, (group, hash)) in (0..).zip(&taken) {
                let place = KeyPosition { before, is_there: true };
                prop_assert_eq!(find(&bytes, group, hash), Some(place));
            }
            let before = taken.iter().filter(|key| **key < absent).count() as u64;
            let place = KeyPosition { before, is_there: taken.contains(&absent) };
            prop_assert_eq!(find(&bytes, &absent.0, &absent.1), Some(place));
            let mut decoded = DecodedKeys::default();
            prop_assert_eq!(decoded.append(&bytes), Some(()));
            let mut all = Keys::new();
            for (group, hashes) in decoded.groups() {
                all.extend(hashes.iter().map(|hash| (group.clone(), *hash)));
            }
            prop_assert_eq!(all, taken);
            bytes[at] ^= flip;
            prop_assert!(!is_intact(&bytes, 3, 4));
        }

        #[test]
        fn any_bytes_are_read_without_a_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
            key in key(),
        ) {
            let _ = is_intact(&bytes, 1, 1);
            let _ = find(&bytes, &key.0, &key.1);
            let _ = DecodedKeys::default().append(&bytes);
        }
    }
}
