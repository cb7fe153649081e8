//! Merges several ascending sources of keys into one stream.
//!
//! Invariant: the stream is strictly ascending. A source that is not ascending, or a key in two
//! parts of a store, ends the stream with an error, since counts and keys would differ.
//!
//! The names of groups are compared once for each source that has the group. Its keys are then
//! merged by their hashes.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

use super::Run;
use super::block::{BLOCK_BYTES, DecodedKeys, number};
use crate::StoreError;
use headcount_model::{GroupName, ItemHash};

/// Number of blocks of a run per read.
const BLOCKS_AHEAD: u64 = 16;
/// Maximum number of keys that are returned at once.
pub(crate) const KEYS_AT_ONCE: usize = 1 << 12;

const DISORDER: &str = "a key near this block is out of order, or in another run too";

/// An ascending source of keys: a run, of which a few blocks are in memory at a time, or keys that
/// are all in memory.
#[derive(Default)]
pub(crate) struct KeySource {
    run: Option<Arc<Run>>,
    next_block: u64,
    bytes: Vec<u8>,
    keys: DecodedKeys,
    /// The positions of the next key, and of its group.
    at: usize,
    group: usize,
}

impl KeySource {
    /// Makes a source of all keys of a run.
    pub(crate) fn run(run: Arc<Run>) -> Self {
        Self {
            run: Some(run),
            ..Self::default()
        }
    }

    /// Makes a source of sorted keys.
    pub(crate) fn memory(keys: DecodedKeys) -> Self {
        Self {
            keys,
            ..Self::default()
        }
    }

    /// The next key.
    fn peek(&mut self) -> Result<Option<(&GroupName, ItemHash)>, StoreError> {
        if self.at == self.keys.hashes.len() && !self.load()? {
            return Ok(None);
        }
        if self.at >= self.keys.ends[self.group].1 {
            self.group += 1;
        }
        let group = &self.keys.ends[self.group].0;
        Ok(Some((group, self.keys.hashes[self.at])))
    }

    /// Loads the next blocks. Returns `false` at the end.
    fn load(&mut self) -> Result<bool, StoreError> {
        let Some(run) = &self.run else {
            return Ok(false);
        };
        let count = BLOCKS_AHEAD.min(run.blocks() - self.next_block);
        if count == 0 {
            return Ok(false);
        }
        self.keys.clear();
        (self.at, self.group) = (0, 0);
        run.read_blocks(self.next_block, count, &mut self.bytes)?;
        for (number, bytes) in (self.next_block..).zip(self.bytes.chunks(BLOCK_BYTES)) {
            let decoded = self.keys.append(bytes);
            decoded.ok_or_else(|| run.bad_block(number))?;
        }
        self.next_block += count;
        Ok(!self.keys.hashes.is_empty())
    }

    /// Consumes the current key. Returns the next hash if it is in the same decoded group, which
    /// proves that the group is the same without comparing names.
    fn advance(&mut self) -> Option<ItemHash> {
        self.at += 1;
        let (_, end) = self.keys.ends.get(self.group)?;
        (self.at < *end).then(|| self.keys.hashes[self.at])
    }

    /// Makes the error for a key that is not greater than the one before it.
    fn disorder(&self) -> StoreError {
        match &self.run {
            Some(run) => run.wrong_block(self.next_block.saturating_sub(1), DISORDER),
            // Keys in memory are never in a run too: only a bug leads here.
            None => StoreError::Poisoned,
        }
    }
}

pub(crate) fn hash_of(number: u128) -> ItemHash {
    let [_, _, _, _, hash @ ..] = number.to_be_bytes();
    ItemHash(hash)
}

/// The keys of all sources, ascending, each once.
pub(crate) struct MergeIter {
    sources: Vec<KeySource>,
    /// The next group of each source that is neither exhausted nor in `hashes`.
    groups: BinaryHeap<Reverse<(GroupName, usize)>>,
    /// The next hash of each source that has the present group.
    hashes: BinaryHeap<Reverse<(u128, usize)>>,
    group: Option<GroupName>,
    last: Option<u128>,
    /// Whether sources may share keys. A shared key appears in the stream once.
    may_share: bool,
}

impl MergeIter {
    /// Merges sources that share no keys: the parts of a store.
    pub(crate) fn new(sources: Vec<KeySource>) -> Result<Self, StoreError> {
        Self::of(sources, false)
    }

    /// Merges sources that may share keys: the runs of an ingest.
    pub(crate) fn union(sources: Vec<KeySource>) -> Result<Self, StoreError> {
        Self::of(sources, true)
    }

    fn of(mut sources: Vec<KeySource>, may_share: bool) -> Result<Self, StoreError> {
        let mut groups = BinaryHeap::with_capacity(sources.len());
        for (at, source) in sources.iter_mut().enumerate() {
            if let Some((group, _)) = source.peek()? {
                groups.push(Reverse((group.clone(), at)));
            }
        }
        Ok(Self {
            hashes: BinaryHeap::with_capacity(sources.len()),
            sources,
            groups,
            group: None,
            last: None,
            may_share,
        })
    }

    /// Replaces `hashes` by the next keys, which are of one group and at most [`KEYS_AT_ONCE`].
    /// Returns the group, or `None` at the end.
    pub(crate) fn next(
        &mut self,
        hashes: &mut Vec<ItemHash>,
    ) -> Result<Option<&GroupName>, StoreError> {
        hashes.clear();
        // Loop, because a group's remaining keys may all be duplicates.
        while hashes.is_empty() {
            if self.hashes.is_empty() && !self.begin_group()? {
                return Ok(None);
            }
            while hashes.len() < KEYS_AT_ONCE && self.step(hashes)? {}
        }
        Ok(self.group.as_ref())
    }

    /// Begins with the next group. Returns `false` if there is none.
    fn begin_group(&mut self) -> Result<bool, StoreError> {
        let Some(Reverse((group, first))) = self.groups.pop() else {
            return Ok(false);
        };
        if self.group.as_ref() >= Some(&group) {
            return Err(self.sources[first].disorder());
        }
        let mut next = Some(first);
        while let Some(at) = next {
            if let Some((_, hash)) = self.sources[at].peek()? {
                self.hashes.push(Reverse((number(hash), at)));
            }
            let is_same = |head: &Reverse<(GroupName, usize)>| head.0.0 == group;
            next = if self.groups.peek().is_some_and(is_same) {
                self.groups.pop().map(|Reverse((_, at))| at)
            } else {
                None
            };
        }
        (self.group, self.last) = (Some(group), None);
        Ok(true)
    }

    /// Takes the least key of the present group. Returns `false` if it has no more.
    fn step(&mut self, hashes: &mut Vec<ItemHash>) -> Result<bool, StoreError> {
        let Some(mut head) = self.hashes.peek_mut() else {
            return Ok(false);
        };
        let Reverse((hash, at)) = *head;
        let source = &mut self.sources[at];
        match self.last.cmp(&Some(hash)) {
            std::cmp::Ordering::Less => hashes.push(hash_of(hash)),
            std::cmp::Ordering::Equal if self.may_share => {}
            _ => return Err(source.disorder()),
        }
        self.last = Some(hash);
        if let Some(next) = source.advance() {
            *head = Reverse((number(next), at));
            return Ok(true);
        }
        match source.peek()? {
            Some((group, next)) if Some(group) == self.group.as_ref() => {
                *head = Reverse((number(next), at));
            }
            other => {
                let other = other.map(|(group, _)| Reverse((group.clone(), at)));
                self.groups.extend(other);
                PeekMut::pop(head);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::disk::memtable::sorting::sort_keys;
    use crate::disk::run::filters::RunFilter;
    use crate::disk::run::writer::RunWriter;
    use crate::disk::sim_disk::SimFiles;
    use crate::{Key, TenantNumber};

    type Keys = Vec<(GroupName, ItemHash)>;

    fn key(number: u32) -> (GroupName, ItemHash) {
        let group = GroupName::new(&format!("t{}", number % 3)).expect("valid");
        (group, ItemHash::of_id(&number.to_string()))
    }

    fn source(keys: &[u32]) -> KeySource {
        let (groups, hashes): (Vec<_>, Vec<_>) = keys.iter().map(|number| key(*number)).unzip();
        let mut names: Vec<GroupName> = groups.clone();
        names.sort();
        names.dedup();
        let keys = groups.iter().zip(&hashes).map(|(group, hash)| {
            let at = names.binary_search(group).expect("there");
            Key::new(TenantNumber(at as u32), hash)
        });
        KeySource::memory(sort_keys(&names, &keys.collect::<Vec<_>>()))
    }

    fn drain(mut merged: MergeIter) -> Result<Keys, StoreError> {
        let mut keys = Vec::new();
        let mut hashes = Vec::new();
        while let Some(group) = merged.next(&mut hashes)? {
            keys.extend(hashes.iter().map(|hash| (group.clone(), *hash)));
        }
        Ok(keys)
    }

    /// The last block is read alone.
    #[test]
    fn a_run_is_read_to_its_last_key() {
        let writer = RunWriter::create(Arc::new(SimFiles::new()), 1, RunFilter::new(0));
        let mut writer = writer.expect("created");
        let expected: BTreeSet<_> = (0..5_500).map(key).collect();
        for (group, hash) in &expected {
            writer.push(group, &[*hash]).expect("written");
        }
        let run = writer.finish().expect("written");
        assert_eq!(run.blocks(), BLOCKS_AHEAD + 1);
        let merged = MergeIter::new(vec![KeySource::run(Arc::new(run))]);
        let read = merged.and_then(drain).expect("read");
        assert!(read.iter().eq(&expected), "{} keys", read.len());
    }

    proptest! {
        #[test]
        fn sources_become_one_ascending_stream_and_a_shared_key_is_refused(
            owners in prop::collection::btree_map(1_u32..100, 0..4_usize, 0..60),
            twice in prop::option::of(any::<prop::sample::Index>()),
        ) {
            let mut parts = vec![Vec::new(); 4];
            for (number, owner) in &owners {
                parts[*owner].push(*number);
            }
            let expected: BTreeSet<_> = parts.iter().flatten().copied().map(key).collect();
            let twice = twice.filter(|_| !owners.is_empty());
            if let Some(index) = twice {
                let (number, owner) = owners.iter().nth(index.index(owners.len())).expect("some");
                parts[(owner + 1) % 4].push(*number);
            }
            let sources = || parts.iter().map(|part| source(part)).collect();
            let keys = MergeIter::new(sources()).and_then(drain);
            let union = MergeIter::union(sources()).and_then(drain);
            let expected: Keys = expected.into_iter().collect();
            prop_assert_eq!(union.ok(), Some(expected.clone()));
            match twice {
                Some(_) => prop_assert!(keys.is_err()),
                None => prop_assert_eq!(keys.ok(), Some(expected)),
            }
        }
    }
}
