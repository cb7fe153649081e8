//! The plan of a scan: the results that are already known, and the jobs that compute the rest.
//!
//! Invariant: each sighting (event key) of a tenant without a known result belongs to exactly one
//! job. Estimates affect a scan's speed, never its result.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::cache::UsageCache;
use super::cursor::blocks_between;
use super::in_memory::InMemory;
use super::slice::Slice;
use super::table::IDS_MAX;
use crate::StoreError;
use crate::disk::memtable::view::MemtableView;
use crate::disk::run::Run;
use crate::disk::run::block::number;
use crate::disk::run::counts::{LAST_HASH, LoadedBlock};
use crate::disk::sorter::Scratch;
use crate::usage::UsageOf;
use headcount_model::{
    ErasedTenants, GroupKind, GroupName, ItemHash, Quarter, TenantName, Usage, UsageKind,
};

/// The most threads of one scan. Each has up to 14 MB: the table or the sorter, copies from the
/// memtables, and some blocks of each run.
pub(crate) const THREADS_MAX: usize = 4;

/// The thresholds by which a scan divides its work. Tests lower them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    /// The minimum number of sightings for caching a result. Fewer take under a millisecond.
    pub(crate) cached_min: u64,
    /// The number of ids whose hash table fits in one core's CPU cache.
    pub(crate) ids_near: u64,
    /// The most ids that a slice is planned with.
    pub(crate) ids_max: u64,
    /// The most sightings that a job is planned to copy from the memtables, 16 bytes each.
    pub(crate) in_memory_max: u64,
    /// The most sightings of a job of several tenants.
    pub(crate) shared_max: u64,
    /// The read amplification (reads per block) above which sorting is faster.
    pub(crate) reads_max: u64,
    /// The most sightings that a thread sorts in memory, 16 bytes each.
    pub(crate) sorted_max: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            cached_min: 1 << 15,
            ids_near: 1 << 16,
            ids_max: IDS_MAX,
            in_memory_max: 1 << 17,
            shared_max: 1 << 19,
            reads_max: 8,
            sorted_max: 1 << 19,
        }
    }
}

/// The state of the store that a scan reads.
pub(crate) struct ScanSource<'s> {
    pub(crate) runs: &'s [Arc<Run>],
    pub(crate) memtables: Vec<MemtableView>,
    pub(crate) erased: &'s ErasedTenants,
    pub(crate) reopenings: u64,
}

/// The sightings of some tenants in one slice.
#[derive(Debug, Clone)]
pub(super) struct ScanJob {
    pub(super) tenants: Range<usize>,
    pub(super) slice: Slice,
}

/// Size estimates for the scan of one tenant.
#[derive(Debug, Clone, Default)]
pub(super) struct ScanExtent {
    /// An upper bound on the tenant's sightings and voids; exact from `cached_min` up.
    sightings: u64,
    in_memory: u64,
    /// Only for cohorts: its sightings in runs before the period.
    older: u64,
    /// If `older` is not 0: about how many ledger rows are read to find the older ids.
    pub(super) rows: u64,
    /// The number of blocks to read, and of distinct groups in which those blocks begin.
    blocks: u64,
    groups: u64,
    /// The approximate range of the tenant's hashes.
    span: Range<u128>,
    /// The number of ids to expect in a slice.
    pub(super) ids: u64,
    /// Whether its slices are too large for a table.
    pub(super) is_sorted: bool,
}

impl ScanExtent {
    fn include(&mut self, hash: ItemHash) {
        let hash = number(hash);
        self.span = if self.span.is_empty() {
            hash..hash + 1
        } else {
            self.span.start.min(hash)..self.span.end.max(hash + 1)
        };
    }

    /// The number of slices for the tenant. Every slice reads at least one block per group, so with
    /// small groups there are only as many slices as memory requires.
    fn slices(&self, sizes: &Sizes) -> u64 {
        let worthwhile = self.blocks / self.groups.max(1) / 2;
        let for_speed = self.ids.div_ceil(sizes.ids_near).min(worthwhile);
        let for_table = self.ids.div_ceil(sizes.ids_max);
        let for_copies = self.in_memory.div_ceil(sizes.in_memory_max);
        if self.needs_sorting(sizes) {
            for_copies.max(THREADS_MAX as u64)
        } else {
            for_speed.max(for_table).max(for_copies).max(1)
        }
    }

    fn needs_sorting(&self, sizes: &Sizes) -> bool {
        let reads = self.ids.div_ceil(sizes.ids_max).saturating_mul(self.groups);
        // A table would have to hold the older ids too, whereas a sorter only streams past them.
        let is_mostly_older = self.ids / 2 > self.sightings;
        is_mostly_older || reads > self.blocks.saturating_mul(sizes.reads_max)
    }

    /// The number of keys on which its usage depends.
    fn keys(&self) -> u64 {
        self.sightings + self.older
    }
}

/// See the module documentation.
pub(crate) struct ScanPlan {
    pub(super) asked: UsageOf,
    pub(super) sizes: Sizes,
    pub(super) scratch: Scratch,
    /// The runs that may have sightings or voids.
    pub(super) runs: Vec<Arc<Run>>,
    pub(super) runs_with_rows: Vec<Arc<Run>>,
    pub(super) memtables: Vec<InMemory>,
    /// By tenant; `None` where the usage is known.
    pub(super) extents: Vec<Option<ScanExtent>>,
    /// By tenant: the cached usage, or else zeros.
    pub(super) known: Vec<Usage>,
    pub(super) jobs: Vec<ScanJob>,
    /// How often the store had reopened names by this commit.
    reopenings: u64,
}

impl ScanPlan {
    /// Plans a scan of one commit. It reads two blocks of each run for a large tenant, and none for
    /// the others.
    pub(crate) fn new(
        asked: UsageOf,
        source: ScanSource<'_>,
        cache: &Mutex<UsageCache>,
        sizes: Sizes,
        scratch: Scratch,
    ) -> Result<Self, StoreError> {
        let ScanSource {
            runs,
            memtables,
            erased,
            reopenings,
        } = source;
        let memtables = memtables
            .into_iter()
            .map(|view| InMemory::new(view, &asked));
        let mut plan = Self {
            sizes,
            scratch,
            runs: runs
                .iter()
                .filter(|run| run.first_kind() != GroupKind::Ids)
                .cloned()
                .collect(),
            runs_with_rows: runs.iter().filter(|run| run.has_rows()).cloned().collect(),
            memtables: memtables.collect(),
            extents: Vec::new(),
            known: vec![Usage::none_in(&asked.period, asked.shape); asked.tenants.len()],
            jobs: Vec::new(),
            reopenings,
            asked,
        };
        let mut shared = (0, 0);
        for (at, mut extent) in plan.extents_in_memory().into_iter().enumerate() {
            let tenant = &plan.asked.tenants[at];
            let names = plan.names(tenant);
            plan.add_runs(&names, &mut extent);
            if extent.sightings == 0 || erased.hides(tenant) {
                plan.extents.push(None);
                continue;
            }
            let voids = plan.voids_in_runs(tenant)?;
            let mut known = None;
            extent.sightings += voids;
            extent.ids += voids;
            if plan.asked.shape == UsageKind::Cohorts {
                let first = tenant.sightings(Quarter::FIRST);
                extent.older = plan.in_runs(&(first..names.start.clone()))?;
            }
            if extent.sightings >= sizes.cached_min || extent.older > 0 {
                extent.sightings = extent.in_memory + voids + plan.in_runs(&names)?;
                known = cache
                    .lock()
                    .get(tenant, &plan.asked, (reopenings, extent.keys()));
                let ids = plan.ids(tenant, runs, &mut extent);
                extent.ids = ids.min(extent.keys());
                extent.rows = if extent.older > 0 { ids } else { 0 };
            }
            match known {
                Some(usage) => {
                    plan.known[at] = usage;
                    plan.extents.push(None);
                }
                None => plan.add_jobs(extent, &mut shared),
            }
        }
        Ok(plan)
    }

    /// About how many sightings and rows the jobs read.
    pub(crate) fn sightings(&self) -> u64 {
        let extents = self.extents.iter().flatten();
        extents.map(|extent| extent.sightings + extent.rows).sum()
    }

    /// The groups of a tenant that are read.
    pub(super) fn names(&self, tenant: &TenantName) -> Range<GroupName> {
        let read = self.asked.period.quarters();
        tenant.sightings(read.start)..tenant.sightings(read.end)
    }

    /// Caches the results that were expensive to compute.
    pub(crate) fn remember(&self, found: &[Usage], cache: &Mutex<UsageCache>) {
        for ((tenant, extent), usage) in self.asked.tenants.iter().zip(&self.extents).zip(found) {
            if let Some(extent) = extent
                && usage.sightings + extent.rows >= self.sizes.cached_min
            {
                let stamp = (self.reopenings, extent.keys());
                cache.lock().put(tenant, &self.asked, stamp, usage.clone());
            }
        }
    }

    fn extents_in_memory(&self) -> Vec<ScanExtent> {
        let mut extents = vec![ScanExtent::default(); self.asked.tenants.len()];
        for memtable in &self.memtables {
            memtable.each(0..extents.len(), &Slice::ALL, |cell, hash| {
                let extent = &mut extents[usize::from(cell.tenant)];
                extent.in_memory += 1;
                // The first hashes are a good enough sample to estimate the span.
                if extent.in_memory <= 1 << 10 {
                    extent.include(hash);
                }
            });
        }
        extents
    }

    /// Adds estimates for the groups in `names`, from the runs' block indexes.
    fn add_runs(&self, names: &Range<GroupName>, extent: &mut ScanExtent) {
        extent.sightings = extent.in_memory;
        for run in &self.runs {
            let blocks = blocks_between(run, names);
            extent.sightings += run.index.before(blocks.end) - run.index.before(blocks.start);
            extent.blocks += blocks.end - blocks.start;
            extent.groups += run.index.names_of(blocks);
        }
        extent.ids = extent.sightings;
    }

    pub(super) fn runs_with_voids(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.runs.iter().filter(|run| run.first_kind().takes_back())
    }

    fn voids_in_runs(&self, tenant: &TenantName) -> Result<u64, StoreError> {
        let voids = tenant.voids();
        let mut loaded = LoadedBlock::default();
        let runs = self.runs_with_voids();
        runs.map(|run| run.keys_between(&voids, &voids, &mut loaded))
            .sum()
    }

    /// The exact number of keys that the runs have in some groups.
    fn in_runs(&self, names: &Range<GroupName>) -> Result<u64, StoreError> {
        let mut sum = 0;
        let mut loaded = LoadedBlock::default();
        for run in &self.runs {
            let mut before = |name| run.place(name, &ItemHash([0; _]), &mut loaded);
            let start = before(&names.start)?.before;
            let end = before(&names.end)?.before;
            sum += end.saturating_sub(start);
        }
        Ok(sum)
    }

    /// An upper bound on the number of the tenant's ids. Also widens `extent.span` to their hashes.
    fn ids(&self, tenant: &TenantName, runs: &[Arc<Run>], extent: &mut ScanExtent) -> u64 {
        let mut ids = self
            .memtables
            .iter()
            .map(|memtable| memtable.view.count_max(tenant))
            .sum();
        for index in runs.iter().map(|run| &run.index) {
            let Some(last) = index.block_of(tenant, &LAST_HASH) else {
                continue;
            };
            let first = index.block_of(tenant, &ItemHash([0; _])).unwrap_or(0);
            ids += index.before(last + 1) - index.before(first);
            let inner = [first + 1, last].into_iter().filter(|_| first < last);
            for (_, hash) in inner.filter_map(|block| index.begin(block)) {
                extent.include(hash);
            }
        }
        ids
    }

    /// Adds the jobs of the next tenant. Small tenants share a job, and so one pass over the
    /// memtables. `shared` counts the last job's sightings: in memtables, and in total.
    fn add_jobs(&mut self, mut extent: ScanExtent, shared: &mut (u64, u64)) {
        let at = self.extents.len();
        let slices = extent.slices(&self.sizes);
        *shared = (shared.0 + extent.in_memory, shared.1 + extent.sightings);
        let fits = shared.0 <= self.sizes.in_memory_max && shared.1 <= self.sizes.shared_max;
        match self.jobs.last_mut() {
            Some(last) if slices == 1 && fits && last.slice == Slice::ALL => {
                last.tenants.end = at + 1;
            }
            _ => {
                *shared = (extent.in_memory, extent.sightings);
                let slices = Slice::divide(&extent.span, slices);
                self.jobs.extend(slices.map(|slice| ScanJob {
                    tenants: at..at + 1,
                    slice,
                }));
            }
        }
        extent.is_sorted = extent.needs_sorting(&self.sizes);
        extent.ids = extent.ids.div_ceil(slices);
        self.extents.push(Some(extent));
    }
}
