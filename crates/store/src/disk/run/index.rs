//! The sparse index of a run: for each block, a separator key and the number of keys before it.
//!
//! A block "begins" at its separator, which lies between the previous block's last key and its own
//! first key. If the two keys have different tenants, the separator uses the shortest name between
//! them, so that long names need little memory.
//!
//! Invariant: the index finds the only block that can contain a key. The number of keys before a
//! block is exact, because counts are differences of such numbers.
//!
//! Layout in the file, little-endian, for each block: length of the tenant's name in bytes (u16; 0
//! repeats the previous block's name), the name, the hash, the number of keys in the block (u16).

use std::ops::Range;

use super::block::number;
use super::name_heads::NameHeads;
use super::row_index;
use super::search::{KeySearch, narrow};
use crate::KEY_BYTES;
use crate::state::tenants::long_name_bytes;
use crate::util::bytes::ByteCursor;
use headcount_model::{GroupName, ItemHash};

/// Where a block begins.
struct Begin {
    /// Its tenant, as an index into [`RunIndex::tenants`].
    tenant: u32,
    hash: ItemHash,
    /// The number of keys in the blocks before.
    before: u64,
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct RunIndex {
    /// The names at which blocks begin, ascending, each once.
    tenants: Vec<GroupName>,
    /// The heads (abbreviated keys) of all names but the first, which is too short to share their
    /// common prefix.
    heads: NameHeads,
    /// For each name, the first block that begins at it.
    firsts: Vec<u32>,
    /// Bytes of the names that need an allocation.
    long_names_bytes: usize,
    begins: Vec<Begin>,
    keys: u64,
}

/// The shortest separator between a key of the tenant `before`, which precedes a block, and the
/// block's first key.
pub(crate) fn between(
    before: Option<&GroupName>,
    group: &GroupName,
    hash: ItemHash,
) -> (GroupName, ItemHash) {
    if before == Some(group) {
        return (group.clone(), hash);
    }
    let before = before.map_or("", GroupName::as_str);
    let name = group.as_str();
    let both = name.bytes().zip(before.bytes());
    let differs_at = both.take_while(|(one, other)| one == other).count();
    // Names are cut at the end of a character.
    let mut ends = differs_at + 1..=name.len();
    let end = ends.find(|end| name.is_char_boundary(*end));
    let short = end.and_then(|end| GroupName::new(&name[..end]).ok());
    match short {
        Some(short) => (short, ItemHash([0; _])),
        None => (group.clone(), hash),
    }
}

impl RunIndex {
    /// Adds a block that begins at this key.
    pub(crate) fn push(&mut self, group: &GroupName, hash: ItemHash) {
        if self.tenants.last() != Some(group) {
            self.tenants.push(group.clone());
            self.firsts.push(self.begins.len() as u32);
            self.long_names_bytes += long_name_bytes(group);
        }
        self.begins.push(Begin {
            tenant: (self.tenants.len() - 1) as u32,
            hash,
            before: self.keys,
        });
    }

    /// Adds keys to the last block.
    pub(crate) fn add_keys(&mut self, keys: usize) {
        self.keys += keys as u64;
    }

    /// The number of keys in all blocks.
    pub(crate) fn keys(&self) -> u64 {
        self.keys
    }

    /// The number of blocks.
    pub(crate) fn blocks(&self) -> u64 {
        self.begins.len() as u64
    }

    /// The number of keys before a block.
    pub(crate) fn before(&self, block: u64) -> u64 {
        let begin = self.begins.get(block as usize);
        begin.map_or(self.keys, |begin| begin.before)
    }

    /// The number of keys in a block.
    pub(crate) fn keys_of(&self, block: u64) -> u64 {
        self.before(block + 1) - self.before(block)
    }

    /// The number of different names at which these blocks begin.
    pub(crate) fn names_of(&self, blocks: Range<u64>) -> u64 {
        let begins = self.begins.get(blocks.start as usize..blocks.end as usize);
        let ends = begins.and_then(|begins| begins.first().zip(begins.last()));
        ends.map_or(0, |(first, last)| u64::from(last.tenant - first.tenant) + 1)
    }

    /// Where a block begins.
    pub(crate) fn begin(&self, block: u64) -> Option<(&GroupName, ItemHash)> {
        let begin = self.begins.get(block as usize)?;
        Some((self.tenants.get(begin.tenant as usize)?, begin.hash))
    }

    /// The number of the last block that begins at this key or before: no other block can contain
    /// the key.
    pub(crate) fn block_of(&self, group: &GroupName, hash: &ItemHash) -> Option<u64> {
        self.blocks_of(&mut [KeySearch::new(group, *hash)]).next()?
    }

    /// Finds the [block](Self::block_of) of each of several keys.
    pub(crate) fn blocks_of(
        &self,
        searches: &mut [KeySearch<'_>],
    ) -> impl Iterator<Item = Option<u64>> {
        let others = self.tenants.get(1..).unwrap_or_default();
        self.heads.search(others, searches);
        for search in &mut *searches {
            let at = search.range.end;
            let end = self.first_of(at + 1);
            search.range = match self.tenants.get(at) {
                Some(group) if group == search.group => self.first_of(at)..end,
                Some(group) if at > 0 || group < search.group => end..end,
                _ => 0..0,
            };
        }
        narrow(searches, &self.begins, |begin, search| {
            number(begin.hash) <= search.hash
        });
        searches
            .iter()
            .map(|search| (search.range.end as u64).checked_sub(1))
    }

    /// The first block that begins at the name with this index.
    fn first_of(&self, place: usize) -> usize {
        let first = self.firsts.get(place);
        first.map_or(self.begins.len(), |first| *first as usize)
    }

    /// The number of the last block that begins at a name for which `is_before` is true, or 0.
    /// `is_before` is true for the first tenants and false for all others.
    pub(crate) fn last_before(&self, is_before: impl Fn(&str) -> bool) -> u64 {
        let tenants = self
            .tenants
            .partition_point(|group| is_before(group.as_str()));
        self.first_of(tenants).saturating_sub(1) as u64
    }

    /// Memory that the index takes, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let tenants = self.tenants.len() * (size_of::<GroupName>() + 4) + self.long_names_bytes;
        (tenants + self.heads.bytes() + self.begins.len() * size_of::<Begin>()) as u64
    }

    /// Prepares the complete index for lookups, and releases spare capacity.
    pub(crate) fn finish(&mut self) {
        self.heads = NameHeads::of(self.tenants.get(1..).unwrap_or_default());
        self.tenants.shrink_to_fit();
        self.firsts.shrink_to_fit();
        self.begins.shrink_to_fit();
    }

    /// Encodes the entry of a block.
    pub(crate) fn encode(&self, block: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(2 * KEY_BYTES);
        let tenant = |block: u64| self.begins.get(block as usize).map(|first| first.tenant);
        let is_same = block > 0 && tenant(block - 1) == tenant(block);
        if let Some((group, hash)) = self.begin(block) {
            let name = if is_same { "" } else { group.as_str() };
            out.extend_from_slice(&(name.len() as u16).to_le_bytes());
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(&hash.0);
            out.extend_from_slice(&(self.keys_of(block) as u16).to_le_bytes());
        }
        out
    }

    /// Decodes the entries of all blocks. Also returns the remaining bytes: the row index, if any.
    /// `None` if the entries are invalid.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let mut cursor = ByteCursor::new(bytes);
        let mut index = Self::default();
        let rest = |cursor: &ByteCursor<'_>| &bytes[bytes.len() - cursor.remaining()..];
        while cursor.remaining() > 0 && !rest(&cursor).starts_with(&row_index::MARK) {
            let name = usize::from(cursor.u16()?);
            let name = str::from_utf8(cursor.take(name)?).ok()?;
            let group = match (name, index.tenants.last()) {
                ("", Some(last)) => last.clone(),
                (name, _) => GroupName::new(name).ok()?,
            };
            let hash = ItemHash(cursor.array()?);
            let last = index.begin(index.blocks().wrapping_sub(1));
            last.is_none_or(|last| last < (&group, hash))
                .then_some(())?;
            index.push(&group, hash);
            index.add_keys(usize::from(cursor.u16()?));
        }
        index.finish();
        Some((index, rest(&cursor)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use headcount_model::ITEM_HASH_BYTES;

    fn key() -> impl Strategy<Value = (GroupName, ItemHash)> {
        ("[ab]{1,3}", any::<[u8; ITEM_HASH_BYTES]>())
            .prop_map(|(name, hash)| (GroupName::new(&name).expect("valid"), ItemHash(hash)))
    }

    proptest! {
        #[test]
        fn a_block_begins_after_the_key_before_and_not_after_its_first(
            keys in prop::collection::btree_set(("[aé€]{1,6}", any::<u8>()), 2),
        ) {
            let keys = keys.iter().map(|(name, byte)| {
                (GroupName::new(name).expect("valid"), ItemHash([*byte; _]))
            });
            let keys: Vec<_> = keys.collect();
            let last = &keys[0];
            let first = &keys[1];
            let begin = between(Some(&last.0), &first.0, first.1);
            prop_assert!(*last < begin && begin <= *first, "{begin:?}");
            prop_assert!(between(None, &first.0, first.1) <= *first);
        }

        #[test]
        fn it_survives_the_round_trip_and_leads_to_the_last_block_before_a_key(
            firsts in prop::collection::btree_map(key(), 1_usize..300, 0..40),
            wanted in key(),
        ) {
            let mut index = RunIndex::default();
            for ((group, hash), keys) in &firsts {
                index.push(group, *hash);
                index.add_keys(*keys);
            }
            let blocks = 0..index.blocks();
            let bytes: Vec<u8> = blocks.flat_map(|block| index.encode(block)).collect();
            let (again, _) = RunIndex::decode(&bytes).expect("intact");
            prop_assert_eq!(again.keys(), firsts.values().sum::<usize>() as u64);
            let blocks = firsts.range(..=wanted.clone()).count() as u64;
            prop_assert_eq!(again.block_of(&wanted.0, &wanted.1), blocks.checked_sub(1));
            let keys = firsts.keys().chain([&wanted]);
            let mut searches = Vec::from_iter(keys.map(|key| KeySearch::new(&key.0, key.1)));
            let expected = (0..again.blocks()).map(Some).chain([blocks.checked_sub(1)]);
            prop_assert!(again.blocks_of(&mut searches).eq(expected));
            let before: BTreeMap<_, _> = firsts.range(..wanted.clone()).collect();
            let before = before.values().copied().sum::<usize>() as u64;
            prop_assert_eq!(again.before(firsts.range(..wanted).count() as u64), before);
        }

        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in prop::collection::vec(0_u8..100, 0..100)) {
            let _ = RunIndex::decode(&bytes);
        }
    }
}
