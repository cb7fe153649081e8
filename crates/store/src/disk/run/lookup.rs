//! Lookups of many keys at once in the runs.
//!
//! Invariant: only a key's block decides whether the key exists. Filters just save block reads.
//!
//! Duplicates of old keys need a block read for nearly every key. Blocks in the page cache are read
//! one by one. Reads of all other blocks are issued before any is awaited, because a disk serves
//! dozens of concurrent requests in the time of one.

use smallvec::SmallVec;

use super::filter::Fingerprint;
use super::head::Filtered;
use super::search::KeySearch;
use super::{Run, block};
use crate::util::hash::{STORED_SEEDS, name_hash};
use crate::{Key, StoreError};
use headcount_model::{GroupName, Quarter};

/// Number of keys that are searched in an index together: as many cache misses as a processor has
/// outstanding.
const SEARCHED_AT_ONCE: usize = 32;

/// A tenant whose keys are looked up. A key's tenant number is an index into a list of these.
#[derive(Clone, Copy)]
pub(crate) struct AskedTenant<'t> {
    pub(crate) name: &'t GroupName,
    hash: u64,
    /// The time of a group of sightings.
    quarter: Option<Quarter>,
}

impl<'t> AskedTenant<'t> {
    pub(crate) fn new(name: &'t GroupName) -> Self {
        let hash = name_hash(name.as_str(), STORED_SEEDS);
        Self {
            name,
            hash,
            quarter: name.quarter(),
        }
    }
}

/// The tenant of a key.
fn tenant_of<'t>(tenants: &[AskedTenant<'t>], key: &Key) -> AskedTenant<'t> {
    tenants[key.tenant().0 as usize]
}

/// The number of a block, and the index of a key that only this block of the run can contain.
type Candidate = (u64, usize);

/// What is looked up: tenants, and keys of them.
type Asked<'a> = (&'a [AskedTenant<'a>], &'a [Key]);

/// Looks keys up. It keeps its buffers, so that a lookup allocates nothing.
#[derive(Default)]
pub(crate) struct Lookups {
    fingerprints: Vec<Fingerprint>,
    /// The indexes of the keys that the filter lets pass.
    passed: Vec<usize>,
    candidates: Vec<Candidate>,
    /// The candidates whose blocks are not in the page cache.
    uncached: Vec<Candidate>,
    /// The indexes of the keys that the run contains.
    known: Vec<usize>,
    block: Vec<u8>,
}

impl Lookups {
    /// Removes the keys that `runs` contain from `keys`, and keeps the order of the others.
    pub(crate) fn remove_known<'r>(
        &mut self,
        tenants: &[AskedTenant<'_>],
        keys: &mut Vec<Key>,
        runs: impl IntoIterator<Item = &'r Run>,
    ) -> Result<(), StoreError> {
        let fingerprint = |key: &Key| Fingerprint::of(tenant_of(tenants, key).hash, &key.hash());
        self.fingerprints.clear();
        self.fingerprints.extend(keys.iter().map(fingerprint));
        for run in runs {
            self.find_candidates(run, (tenants, keys));
            if self.candidates.is_empty() {
                continue;
            }
            self.find_known(run, (tenants, keys))?;
            self.known.sort_unstable();
            remove(keys, &self.known);
            remove(&mut self.fingerprints, &self.known);
            if keys.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Finds the keys that `run` may contain, in the order of its blocks.
    fn find_candidates(&mut self, run: &Run, (tenants, keys): Asked<'_>) {
        self.candidates.clear();
        self.passed.clear();
        match &*run.filter.read() {
            Some(filter) => filter.ask(&self.fingerprints, &mut self.passed),
            None => self.passed.extend(0..keys.len()),
        }
        if let Filtered::Ids(latest) = run.filtered
            && tenants.iter().any(|tenant| tenant.quarter.is_some())
        {
            let quarter = |at: &usize| tenant_of(tenants, &keys[*at]).quarter;
            self.passed.retain(|at| quarter(at).is_none());
            let is_late = |at: &usize| quarter(at).is_some_and(|quarter| quarter <= latest);
            self.passed.extend((0..keys.len()).filter(is_late));
        }
        for passed in self.passed.chunks(SEARCHED_AT_ONCE) {
            let keys = passed.iter().map(|at| &keys[*at]);
            let mut searches: SmallVec<_, SEARCHED_AT_ONCE> = keys
                .map(|key| KeySearch::new(tenant_of(tenants, key).name, key.hash()))
                .collect();
            let blocks = run.index.blocks_of(&mut searches).zip(passed);
            self.candidates
                .extend(blocks.filter_map(|(block, at)| Some((block?, *at))));
        }
        self.candidates.sort_unstable();
    }

    /// Finds the candidates that `run` contains.
    fn find_known(&mut self, run: &Run, asked: Asked<'_>) -> Result<(), StoreError> {
        self.known.clear();
        self.uncached.clear();
        for of_block in self.candidates.chunk_by(is_same_block) {
            if run.read_cached_block(of_block[0].0, &mut self.block)? {
                note_known(run, &self.block, (asked, of_block), &mut self.known)?
            } else {
                self.uncached.extend_from_slice(of_block)
            }
        }
        for of_block in self.uncached.chunk_by(is_same_block) {
            run.read_blocks(of_block[0].0, 1, &mut self.block)?;
            note_known(run, &self.block, (asked, of_block), &mut self.known)?;
        }
        Ok(())
    }
}

fn is_same_block(one: &Candidate, other: &Candidate) -> bool {
    one.0 == other.0
}

/// Appends to `known` the indexes of the candidates that the block `bytes` contains.
fn note_known(
    run: &Run,
    bytes: &[u8],
    ((tenants, keys), of_block): (Asked<'_>, &[Candidate]),
    known: &mut Vec<usize>,
) -> Result<(), StoreError> {
    for (number, at) in of_block {
        let key = &keys[*at];
        let place = block::find(bytes, tenant_of(tenants, key).name, &key.hash());
        if place.ok_or_else(|| run.bad_block(*number))?.is_there {
            known.push(*at);
        }
    }
    Ok(())
}

/// Removes the values at the ascending `indexes`.
fn remove<T: Copy>(values: &mut Vec<T>, indexes: &[usize]) {
    for (removed, at) in indexes.iter().enumerate() {
        let end = indexes.get(removed + 1).copied().unwrap_or(values.len());
        values.copy_within(at + 1..end, at - removed);
    }
    values.truncate(values.len() - indexes.len());
}
