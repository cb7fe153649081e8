//! Runs the jobs of a scan, on several threads.
//!
//! Invariant: a slice (hash range) is counted only after it was read completely. A slice that
//! exceeds its memory limit is read again in halves.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::cursor::{SightingCursor, WantedSightings};
use super::ids::Ids;
use super::in_memory::{SightingSlot, VOIDED};
use super::older::Older;
use super::plan::{ScanExtent, ScanJob, ScanPlan};
use super::slice::Slice;
use super::table::IdTable;
use super::tally::Tally;
use crate::StoreError;
use crate::disk::run::counts::LoadedBlock;
use crate::disk::run::merge_iter::hash_of;
use crate::disk::sorter::HashSorter;
use crate::util::threads::on_threads;
use headcount_model::{ITEM_HASH_BYTES, ItemHash, Usage};

impl ScanPlan {
    /// Runs the jobs on `threads` new threads or, with 0, on the calling thread. Returns `None` if
    /// `is_cancelled` was set before the end.
    pub(crate) fn run(
        &self,
        threads: usize,
        is_cancelled: &AtomicBool,
    ) -> Result<Option<Vec<Usage>>, StoreError> {
        let next = AtomicUsize::new(0);
        let found = Mutex::new(self.known.clone());
        let work = || {
            let mut worker = Worker::new(self, &found, is_cancelled);
            while let Some(job) = self.jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
                let done = worker.run(job.clone());
                done.inspect_err(|_| next.store(self.jobs.len(), Ordering::Relaxed))?;
            }
            Ok(())
        };
        on_threads::<StoreError>(threads.min(self.jobs.len()), work)?;
        Ok((!is_cancelled.load(Ordering::Relaxed)).then(|| found.into_inner()))
    }
}

struct Worker<'w> {
    plan: &'w ScanPlan,
    found: &'w Mutex<Vec<Usage>>,
    is_cancelled: &'w AtomicBool,
    ids: Ids,
    cursors: Vec<SightingCursor>,
    /// The sightings of the present job that are in the memtables, ascending by cell.
    copies: Vec<(SightingSlot, ItemHash)>,
}

impl<'w> Worker<'w> {
    fn new(plan: &'w ScanPlan, found: &'w Mutex<Vec<Usage>>, is_cancelled: &'w AtomicBool) -> Self {
        Self {
            plan,
            found,
            is_cancelled,
            ids: Ids::Table(IdTable::new()),
            cursors: plan
                .runs
                .iter()
                .map(|_| SightingCursor::default())
                .collect(),
            copies: Vec::new(),
        }
    }

    fn run(&mut self, job: ScanJob) -> Result<(), StoreError> {
        let mut left = vec![(job, false)];
        while let Some((ScanJob { tenants, slice }, is_half)) = left.pop() {
            if self.is_cancelled.load(Ordering::Relaxed) {
                break;
            }
            let halves = slice.halves();
            let is_copied = self.copy(tenants.clone(), &slice, halves.is_some());
            for at in tenants {
                let Some(extent) = &self.plan.extents[at] else {
                    continue;
                };
                let ScanPlan { scratch, sizes, .. } = self.plan;
                match (is_half, extent.is_sorted) {
                    (true, _) => self.ids.reset_table(sizes.ids_max),
                    (false, false) => self.ids.reset_table(extent.ids),
                    (false, true) => {
                        self.ids = Ids::Sorted(HashSorter::new(scratch.clone(), sizes.sorted_max))
                    }
                }
                let mut older = self.older(at, extent, &slice)?;
                if is_copied
                    && self.read_voids(at, &slice)?
                    && self.ids.void_older(&mut older, &slice)?
                    && let Some(usage) = self.read(at, &slice, &mut older)?
                {
                    self.found.lock()[at].add(&usage);
                    continue;
                }
                // Halving terminates: a single-hash slice always fits the table and is always
                // copied.
                for slice in halves.iter().flatten().cloned() {
                    let tenants = at..at + 1;
                    left.push((ScanJob { tenants, slice }, true));
                }
            }
        }
        Ok(())
    }

    /// Copies the sightings of a job from the memtables. Returns `false` if `may_refuse` is set and
    /// there are far more than planned.
    fn copy(&mut self, tenants: std::ops::Range<usize>, slice: &Slice, may_refuse: bool) -> bool {
        let copies = &mut self.copies;
        let extents = &self.plan.extents;
        let copies_max = if may_refuse {
            2 * self.plan.sizes.in_memory_max as usize
        } else {
            usize::MAX
        };
        copies.clear();
        for memtable in &self.plan.memtables {
            memtable.each(tenants.clone(), slice, |cell, hash| {
                if copies.len() < copies_max && extents[usize::from(cell.tenant)].is_some() {
                    copies.push((cell, hash));
                }
            });
        }
        copies.sort_unstable_by_key(|(cell, _)| *cell);
        copies.len() < copies_max
    }

    /// One cursor per run over the ids that cohorts exclude, for tenant `at` within `slice`.
    fn older(
        &self,
        at: usize,
        extent: &ScanExtent,
        slice: &Slice,
    ) -> Result<Vec<Older<'w>>, StoreError> {
        let ScanPlan {
            asked,
            runs_with_rows,
            ..
        } = self.plan;
        let runs = runs_with_rows.iter().filter(|_| extent.rows > 0);
        let tenant = &asked.tenants[at];
        let from = asked.period.quarters().start;
        runs.map(|run| Older::new(run, tenant, from, slice, self.is_cancelled))
            .collect()
    }

    /// Puts the voids of tenant `at` within `slice` into the table. Returns `false` on overflow.
    fn read_voids(&mut self, at: usize, slice: &Slice) -> Result<bool, StoreError> {
        let (_, copies) = copies_of(&self.copies, at);
        let mut fits = copies.iter().all(|(_, hash)| self.ids.void(&[hash.0]));
        let mut loaded = LoadedBlock::default();
        for run in self.plan.runs_with_voids() {
            let voids = self.plan.asked.tenants[at].voids();
            let block_of = |number| run.index.block_of(&voids, &hash_of(number));
            let end = block_of(slice.0.end.saturating_sub(1)).map_or(0, |last| last + 1);
            for block in block_of(slice.0.start).unwrap_or(0)..end {
                let hashes = loaded.hashes_of(run, block, &voids)?;
                fits = fits && self.ids.void(&hashes[slice.within(hashes)]);
            }
        }
        Ok(fits)
    }

    /// Reads a slice of the tenant with this index. Returns `None` if the table overflows, or the
    /// scan is cancelled.
    fn read(
        &mut self,
        at: usize,
        slice: &Slice,
        older: &mut [Older<'_>],
    ) -> Result<Option<Usage>, StoreError> {
        let ScanPlan { asked, runs, .. } = self.plan;
        let names = &self.plan.names(&asked.tenants[at]);
        let wanted = WantedSightings { names, slice };
        for (cursor, run) in self.cursors.iter_mut().zip(runs) {
            cursor.rewind(run, &wanted);
        }
        let (mut copies, _) = copies_of(&self.copies, at);
        let mut tally = Tally::new(&asked.period, asked.shape);
        loop {
            let mut next = copies.first().map(|(cell, _)| usize::from(cell.passed));
            for (cursor, run) in self.cursors.iter_mut().zip(runs) {
                let passed = cursor
                    .peek(run, &wanted)?
                    .map(|quarter| asked.period.passed(quarter));
                next = next.into_iter().chain(passed).min();
            }
            let Some(passed) = next else {
                let is_whole = self.ids.finish(older, &mut tally, self.is_cancelled);
                return Ok(is_whole.then(|| tally.finish()));
            };
            let mut note = |hashes: &[[u8; ITEM_HASH_BYTES]]| {
                self.ids.note(hashes, passed, &mut tally)
                    && !self.is_cancelled.load(Ordering::Relaxed)
            };
            let end = asked.period.boundaries()[passed];
            for (cursor, run) in self.cursors.iter_mut().zip(runs) {
                while cursor
                    .peek(run, &wanted)?
                    .is_some_and(|quarter| quarter < end)
                {
                    if !note(cursor.take()) {
                        return Ok(None);
                    }
                }
            }
            let now = copies.partition_point(|(cell, _)| usize::from(cell.passed) == passed);
            if !copies[..now].iter().all(|(_, hash)| note(&[hash.0])) {
                return Ok(None);
            }
            copies = &copies[now..];
        }
    }
}

type Copies = [(SightingSlot, ItemHash)];

/// The sightings and the voids of the tenant with this index.
fn copies_of(copies: &Copies, at: usize) -> (&Copies, &Copies) {
    let before = |end| copies.partition_point(|(cell, _)| usize::from(cell.tenant) < end);
    let own = &copies[before(at)..before(at + 1)];
    own.split_at(own.partition_point(|(cell, _)| cell.passed < VOIDED))
}
