//! The filters of a store's runs, in memory within one budget.
//!
//! Invariant: the total size of all filters never exceeds the budget, also while filters are built
//! or folded.
//!
//! Before a run is written, other filters are folded (halved) to make room for its filter;
//! [`super::budget`] decides which. Only the copy in memory is folded: a run's file keeps the
//! original filter, and opening the store folds the filters that do not fit. A run without a filter
//! in memory gives the same answers, but reads a block for every key.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::Run;
use super::budget::{self, FilterAllocation};
use super::filter::{Filter, Fingerprint, full_bytes};
use super::head::Filtered;
use crate::StoreError;
use headcount_model::Quarter;

/// The sightings of one run take at most the budget divided by this number. With three runs per
/// tier, the sightings of all runs take at most a third of the budget.
const SIGHTINGS_PART: u64 = 12;

/// See the module documentation.
pub(crate) struct Filters {
    /// The budget. It is locked while room for a filter is made, so that the same room is not given
    /// to two filters.
    bytes_max: Mutex<u64>,
    all: Mutex<Vec<Weak<RunFilter>>>,
}

/// The filter of a run that exists or is being written. It can shrink or be dropped at any time.
pub(crate) struct RunFilter {
    /// The number of its keys.
    pub(crate) keys: u64,
    is_built: AtomicBool,
    is_retired: AtomicBool,
    /// The bytes reserved for the filter while it is being loaded.
    reserved_bytes: AtomicU64,
    filter: RwLock<Option<Filter>>,
}

impl Filters {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max: Mutex::new(bytes_max),
            all: Mutex::new(Vec::new()),
        }
    }

    /// Changes the budget. Filters that are being built or read may exceed a lower one, until the
    /// next filter is made.
    pub(crate) fn limit(&self, next: u64) {
        let mut bytes_max = self.bytes_max.lock();
        *bytes_max = next;
        self.make_room(|shares| budget::shrink(shares, next));
    }

    /// Makes an empty filter for a new run of `keys` keys, as large as the budget allows.
    pub(crate) fn make(&self, keys: u64) -> Arc<RunFilter> {
        let bytes_max = self.bytes_max.lock();
        let bytes = self.make_room(|shares| budget::admit(shares, keys, *bytes_max));
        let made = RunFilter::new(keys);
        made.set((bytes > 0).then(|| Filter::new(bytes)));
        self.add(&made);
        made
    }

    /// Makes an empty filter for a new run of `keys` keys, of which at least `sightings` are
    /// sightings. The filter covers the sightings only if they take a small part of the budget.
    pub(crate) fn make_for(&self, keys: u64, sightings: u64) -> (Arc<RunFilter>, Filtered) {
        let bytes_max = *self.bytes_max.lock() / SIGHTINGS_PART;
        if sightings == 0 || full_bytes(sightings) <= bytes_max {
            (self.make(keys), Filtered::All)
        } else {
            (self.make(keys - sightings), Filtered::Ids(Quarter::FIRST))
        }
    }

    /// Reads the smallest filters of `runs`, up to `bytes_max` in all. [`Self::load`] must read the
    /// others before their runs are compacted.
    pub(crate) fn load_smallest(
        &self,
        runs: &[Arc<Run>],
        mut bytes_max: u64,
    ) -> Result<(), StoreError> {
        let mut runs = unloaded(runs);
        runs.retain(|run| {
            let left = bytes_max.checked_sub(run.stored_share().bytes);
            left.map(|left| bytes_max = left).is_some()
        });
        self.load(&runs, || false)
    }

    /// Loads the filters of `runs`, folded to fit the budget. Once `is_cancelled` returns `true`,
    /// the remaining runs are left without a filter.
    pub(crate) fn load(
        &self,
        runs: &[Arc<Run>],
        is_cancelled: impl Fn() -> bool,
    ) -> Result<(), StoreError> {
        // Reserve first and read unlocked: a read may take a minute, and must not block flushes.
        self.reserve(runs);
        for run in runs {
            let reserved_bytes = &run.filter.reserved_bytes;
            let read = run.read_filter(reserved_bytes.load(Ordering::Acquire), &is_cancelled);
            let read = read.map(|filter| run.filter.set(filter));
            reserved_bytes.store(0, Ordering::Release);
            read?;
            run.filter.end_building();
        }
        Ok(())
    }

    /// Reserves the shares of filters that will be read.
    fn reserve(&self, runs: &[Arc<Run>]) {
        let bytes_max = self.bytes_max.lock();
        let shares = self.make_room(|shares| {
            let others = shares.len();
            shares.extend(runs.iter().map(|run| run.stored_share()));
            budget::shrink(shares, *bytes_max);
            shares.split_off(others)
        });
        for (run, share) in runs.iter().zip(shares) {
            let reserved_bytes = &run.filter.reserved_bytes;
            reserved_bytes.store(share.bytes, Ordering::Release);
            self.add(&run.filter);
        }
    }

    /// Total size of all filters in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.held().iter().map(|filter| filter.bytes()).sum()
    }

    /// Folds the filters to the sizes that `divide` assigns.
    fn make_room<T>(&self, divide: impl FnOnce(&mut Vec<FilterAllocation>) -> T) -> T {
        let held = self.held();
        let mut shares: Vec<FilterAllocation> = held.iter().map(|filter| filter.share()).collect();
        let divided = divide(&mut shares);
        for (filter, share) in held.iter().zip(shares) {
            if !share.is_fixed {
                filter.shrink(share.bytes);
            }
        }
        divided
    }

    fn add(&self, filter: &Arc<RunFilter>) {
        let mut all = self.all.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(filter));
    }

    fn held(&self) -> Vec<Arc<RunFilter>> {
        self.all.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// The runs whose filters are not loaded yet, smallest filter first.
pub(crate) fn unloaded(runs: &[Arc<Run>]) -> Vec<Arc<Run>> {
    let is_unloaded = |run: &&Arc<Run>| !run.filter.is_built.load(Ordering::Acquire);
    let mut runs: Vec<_> = runs.iter().filter(is_unloaded).cloned().collect();
    runs.sort_by_key(|run| run.stored_share().bytes);
    runs
}

impl RunFilter {
    /// Makes a placeholder without a filter, for a run of `keys` keys.
    pub(crate) fn new(keys: u64) -> Arc<Self> {
        Arc::new(Self {
            keys,
            is_built: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
            reserved_bytes: AtomicU64::new(0),
            filter: RwLock::new(None),
        })
    }

    /// Locks the filter in its current form for reading.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Option<Filter>> {
        self.filter.read()
    }

    /// Adds keys while the filter is being built.
    pub(crate) fn add(&self, fingerprints: &[Fingerprint]) {
        if let Some(filter) = &mut *self.filter.write() {
            filter.add(fingerprints);
        }
    }

    /// Ends building: no more keys are added, so the filter may be folded.
    pub(crate) fn end_building(&self) {
        self.is_built.store(true, Ordering::Release);
    }

    /// Marks the filter as obsolete: only running lookups need it, so it is the first to be
    /// dropped.
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Ordering::Release);
    }

    fn bytes(&self) -> u64 {
        match &*self.filter.read() {
            Some(filter) => filter.bytes().len() as u64,
            None => self.reserved_bytes.load(Ordering::Acquire),
        }
    }

    fn share(&self) -> FilterAllocation {
        let is_retired = self.is_retired.load(Ordering::Acquire);
        // Read `is_built` before the size, which is final only once the filter is built.
        let is_fixed = !self.is_built.load(Ordering::Acquire);
        FilterAllocation {
            keys: if is_retired { 0 } else { self.keys },
            bytes: self.bytes(),
            is_fixed,
        }
    }

    fn shrink(&self, bytes: u64) {
        if bytes == self.bytes() {
            return;
        }
        let smaller = match &*self.filter.read() {
            Some(filter) if bytes > 0 => Some(filter.folded(bytes)),
            _ => None,
        };
        self.set(smaller);
    }

    fn set(&self, filter: Option<Filter>) {
        let old = std::mem::replace(&mut *self.filter.write(), filter);
        // Freeing much memory takes a while. It happens after the lock is released.
        drop(old);
    }
}
