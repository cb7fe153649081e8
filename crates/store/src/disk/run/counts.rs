//! Counts a tenant's keys in a run, and lists tenants with their counts.
//!
//! Invariant: a count is the difference of two ranks in the order of the run's keys, so it cannot
//! differ from the number of keys, as long as the index is right.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use super::Run;
use super::block::{self, DecodedKeys, KeyPosition};
use crate::{GroupCount, StoreError};
use headcount_model::{GroupName, ITEM_HASH_BYTES, ItemHash};

/// The greatest hash.
pub(crate) const LAST_HASH: ItemHash = ItemHash([u8::MAX; ITEM_HASH_BYTES]);

/// A cache of the last block read.
#[derive(Default)]
pub(crate) struct LoadedBlock {
    /// The run number and the block number.
    number: Option<(u64, u64)>,
    bytes: Vec<u8>,
}

impl LoadedBlock {
    /// The hashes of `group` in a block.
    pub(crate) fn hashes_of(
        &mut self,
        run: &Run,
        block: u64,
        group: &GroupName,
    ) -> Result<&[[u8; ITEM_HASH_BYTES]], StoreError> {
        self.load(run, block)?;
        let found = block::hashes_of(&self.bytes, group);
        Ok(found.ok_or_else(|| run.bad_block(block))?.1)
    }

    fn load(&mut self, run: &Run, block: u64) -> Result<(), StoreError> {
        if self.number != Some((run.number, block)) {
            self.number = None;
            run.read_blocks(block, 1, &mut self.bytes)?;
            self.number = Some((run.number, block));
        }
        Ok(())
    }
}

impl Run {
    /// The number of a group's keys in this run.
    pub(crate) fn count(
        &self,
        group: &GroupName,
        loaded: &mut LoadedBlock,
    ) -> Result<u64, StoreError> {
        let first = self.index.block_of(group, &ItemHash([0; _]));
        if let Some(block) = first
            && first == self.index.block_of(group, &LAST_HASH)
        {
            // Fast path for nearly all tenants: all their keys are in one block.
            return Ok(loaded.hashes_of(self, block, group)?.len() as u64);
        }
        let from = self.place(group, &ItemHash([0; _]), loaded)?.before;
        let last = self.place(group, &LAST_HASH, loaded)?;
        // Only damage that no checksum notices makes this negative.
        Ok((last.before + u64::from(last.is_there)).saturating_sub(from))
    }

    /// The rank of a key among all keys of the run.
    pub(crate) fn place(
        &self,
        group: &GroupName,
        hash: &ItemHash,
        loaded: &mut LoadedBlock,
    ) -> Result<KeyPosition, StoreError> {
        let Some(number) = self.index.block_of(group, hash) else {
            return Ok(KeyPosition::default());
        };
        loaded.load(self, number)?;
        let place = block::find(&loaded.bytes, group, hash);
        let place = place.ok_or_else(|| self.bad_block(number))?;
        Ok(KeyPosition {
            before: self.index.before(number) + place.before,
            ..place
        })
    }
}

/// Lists the tenants of a run, ascending.
struct RunTenants {
    run: Arc<Run>,
    loaded: LoadedBlock,
    keys: DecodedKeys,
    /// The next block to load, and the next group in the current block.
    next_block: u64,
    group: usize,
}

impl RunTenants {
    /// Begins with the first tenant for which `is_before` is false.
    fn new(run: Arc<Run>, is_before: &impl Fn(&str) -> bool) -> Result<Self, StoreError> {
        let mut tenants = Self {
            next_block: run.index.last_before(is_before),
            run,
            loaded: LoadedBlock::default(),
            keys: DecodedKeys::default(),
            group: 0,
        };
        while tenants.load()? && is_before(tenants.keys.ends[tenants.group].0.as_str()) {
            tenants.group += 1;
        }
        Ok(tenants)
    }

    /// Loads the next block if the present one has no more groups. Returns `false` at the end.
    fn load(&mut self) -> Result<bool, StoreError> {
        while self.group >= self.keys.ends.len() {
            if self.next_block >= self.run.blocks() {
                return Ok(false);
            }
            self.loaded.load(&self.run, self.next_block)?;
            self.keys.clear();
            let decoded = self.keys.append(&self.loaded.bytes);
            decoded.ok_or_else(|| self.run.bad_block(self.next_block))?;
            self.next_block += 1;
            self.group = 0;
        }
        Ok(true)
    }

    fn next(&mut self) -> Result<Option<GroupCount>, StoreError> {
        if !self.load()? {
            return Ok(None);
        }
        let (group, hashes) = self.keys.group(self.group);
        let group = group.clone();
        self.group += 1;
        if self.group < self.keys.ends.len() {
            return Ok(Some((group, hashes.len() as u64)));
        }
        // The last tenant of a block may have more keys in the next ones.
        let count = self.run.count(&group, &mut self.loaded)?;
        let last = self.run.index.block_of(&group, &LAST_HASH);
        if let Some(last) = last.filter(|last| *last >= self.next_block) {
            self.next_block = last;
            // Skip that block's first group: the rest of this tenant, which is already counted.
            self.load()?;
            self.group = 1;
        }
        Ok(Some((group, count)))
    }
}

/// An ascending source of tenants.
enum Source {
    Run(Box<RunTenants>),
    Memory(std::vec::IntoIter<GroupCount>),
}

impl Source {
    fn next(&mut self) -> Result<Option<GroupCount>, StoreError> {
        match self {
            Self::Run(tenants) => tenants.next(),
            Self::Memory(tenants) => Ok(tenants.next()),
        }
    }
}

/// The tenants of several parts of a store, ascending, with the sums of their counts.
pub(crate) struct TenantsIter {
    sources: Vec<Source>,
    heads: BinaryHeap<Reverse<(GroupCount, usize)>>,
}

impl TenantsIter {
    /// Merges `in_memory`, each ascending, with the tenants of `runs` for which `is_before` is
    /// false.
    pub(crate) fn new(
        in_memory: Vec<Vec<GroupCount>>,
        runs: &[Arc<Run>],
        is_before: impl Fn(&str) -> bool,
    ) -> Result<Self, StoreError> {
        let in_memory = in_memory.into_iter().map(Vec::into_iter);
        let mut tenants = Self {
            sources: in_memory.map(Source::Memory).collect(),
            heads: BinaryHeap::new(),
        };
        for run in runs {
            let of_run = RunTenants::new(Arc::clone(run), &is_before)?;
            tenants.sources.push(Source::Run(Box::new(of_run)));
        }
        for at in 0..tenants.sources.len() {
            tenants.advance(at)?;
        }
        Ok(tenants)
    }

    fn advance(&mut self, at: usize) -> Result<(), StoreError> {
        let next = self.sources[at].next()?;
        self.heads.extend(next.map(|next| Reverse((next, at))));
        Ok(())
    }

    /// Returns the next tenant.
    pub(crate) fn next(&mut self) -> Result<Option<GroupCount>, StoreError> {
        let Some(Reverse(((group, mut sum), at))) = self.heads.pop() else {
            return Ok(None);
        };
        self.advance(at)?;
        while let Some(Reverse(((other, _), _))) = self.heads.peek()
            && *other == group
            && let Some(Reverse(((_, count), at))) = self.heads.pop()
        {
            sum += count;
            self.advance(at)?;
        }
        Ok(Some((group, sum)))
    }
}
