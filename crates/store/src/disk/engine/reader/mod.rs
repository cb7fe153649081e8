//! Reads of the last commit, concurrent with the writer.
//!
//! Invariant: a reader sees only whole commits: keys become visible under the same lock as the
//! counts.

mod listing;
mod meter_query;
pub(crate) mod usage;

use std::borrow::Borrow;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::RwLockReadGuard;

use self::listing::ListedCommit;
use self::usage::ScannedCommit;
use super::recovery::recover_for_reading;
use super::shared::{Background, SharedEngine, Version};
use crate::data_dir::ReadOnlyDir;
use crate::disk::DiskOptions;
use crate::disk::ledger::totals::NewIds;
use crate::disk::memtable::Memtable;
use crate::disk::memtable::sorting::sort_keys;
use crate::disk::memtable::view::MemtableView;
use crate::disk::meters::answer::Begun;
use crate::disk::run::counts::{LoadedBlock, TenantsIter};
use crate::disk::run::lookup::{AskedTenant, Lookups};
use crate::disk::run::merge_iter::{KeySource, MergeIter};
use crate::disk::scan::plan::Sizes;
use crate::state::tenants::TenantsCopy;
use crate::usage::{MayContinue, Scan, UsageOf};
use crate::{
    AllCounts, CommittedState, Key, PendingRead, Snapshot, StoreError, StoreReader, StoreStats,
    StoredCount, TenantNumber,
};
use headcount_model::{
    AskedItems, FoundItems, GroupName, Growth, Horizon, ItemHash, MeterAnswer, MeterQuestion,
    PurgeProgress, TenantItems, TenantName, TenantRange, Usage, UsageKind, UsageMeasure,
};
use headcount_replication::KeptGeneration;

/// A reader of a [`DiskStore`](crate::disk::DiskStore).
#[derive(Clone)]
pub struct DiskReader {
    pub(crate) shared: Arc<SharedEngine>,
}

impl DiskReader {
    /// Durably records the origin (service and partition) of the open store.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn keep_origin(&self, origin: &headcount_replication::Origin) -> Result<(), StoreError> {
        let write = || crate::origin::write(&*self.shared.files, &origin.into());
        self.shared.or_in_last_reserve(write)
    }

    /// Runs `write` with the last reserve released, so that a small file that a backup needs fits
    /// on the store's disk.
    ///
    /// # Errors
    /// The reserve can't be released or reallocated.
    pub fn lend_space<T>(&self, write: impl FnOnce() -> T) -> Result<T, StoreError> {
        self.shared.in_last_reserve(|| Ok(write()))
    }

    /// Opens the data directory of a stopped store without changing it.
    ///
    /// # Errors
    /// Any [`StoreError`]: it refuses to open whatever
    /// [`DiskStore::open`](crate::disk::DiskStore::open) refuses.
    pub fn open(dir: &ReadOnlyDir, options: DiskOptions) -> Result<Self, StoreError> {
        let files = dir.files();
        dir.identity().check_store(&*files)?;
        let recovered = recover_for_reading(&files, &options)?;
        let mut shared =
            SharedEngine::new(files, Weak::new(), options, recovered, Background::Threads)?;
        shared.is_read_only = true;
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// The readings of a [snapshot](StoreReader::snapshot), if the horizon were at least `horizon`.
    /// They may include erased tenants.
    pub fn readings_at(&self, horizon: Horizon) -> crate::AllReadings {
        let committed = self.shared.committed.read();
        let records = self.shared.version().records(committed.erased());
        (records.sorting_in(self.shared.scratch())).into_readings(horizon.max(committed.horizon()))
    }

    /// Whether the store has ever had a void or a mark. Until then its keys only grow.
    pub fn has_taken_back(&self) -> bool {
        self.shared.manifest.lock().has_deletions
    }

    /// Changes [`DiskOptions::memory_bytes_max`] of an open store, at the expense of its filters,
    /// which keep an eighth of it. Memtables and counts keep their memory, at most nine sixteenths
    /// of the limit at the opening.
    /// It blocks while filters are folded; folded ones do not grow again.
    pub fn limit_memory(&self, memory_bytes_max: usize) {
        let bytes_max = self.shared.options.filters_bytes_of(memory_bytes_max);
        // Without filters, every new item would read each run.
        let floor = memory_bytes_max as u64 / 8;
        self.shared.filters.limit(bytes_max.max(floor));
    }
}

impl StoreReader for DiskReader {
    fn committed(&self) -> RwLockReadGuard<'_, CommittedState> {
        self.shared.committed.read()
    }

    fn look_up(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool> {
        let both = self.look_up_both(committed, tenant, hash);
        both.map(|(counts, _)| counts)
    }

    fn look_up_both(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<(bool, bool)> {
        let is_voided = self.look_up_void(committed, tenant, hash);
        let is_known = self.has_key(committed, tenant, hash);
        is_known.zip_with(is_voided, |known, voided| (known && !voided, voided))
    }

    fn look_up_void(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool> {
        match committed.voids() {
            0 => PendingRead::Known(false),
            _ => self.has_key(committed, &tenant.voids(), hash),
        }
    }

    fn look_up_many(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        asked: &AskedItems,
    ) -> PendingRead<Scan<FoundItems>> {
        let commit = ScannedCommit::of(&self.shared, committed);
        let asked = asked.clone();
        self.read(true, move |_| commit.look_up(asked))
    }

    fn purge_progress(&self) -> PurgeProgress {
        let has_erased = !self.committed().erased().is_empty();
        self.shared.state().purge.progress(has_erased)
    }

    fn counts(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenants: &[TenantName],
    ) -> PendingRead<Vec<u64>> {
        let ids = self.count_keys(committed, tenants.iter().map(|tenant| &**tenant));
        if committed.voids() == 0 {
            return ids;
        }
        let voids = self.count_keys(committed, tenants.iter().map(TenantName::voids));
        ids.zip_with(voids, |ids, voids| {
            let both = ids.into_iter().zip(voids);
            both.map(|(ids, voids)| ids.saturating_sub(voids)).collect()
        })
    }

    fn list(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        range: &TenantRange,
    ) -> PendingRead<Vec<StoredCount>> {
        let commit = ListedCommit::of(committed, self.shared.version());
        let range = range.clone();
        self.read(commit.is_slow(), move |_| commit.list(&range))
    }

    fn usage(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        asked: &UsageOf,
    ) -> PendingRead<Scan> {
        let asked = asked.clone();
        match asked.measure {
            UsageMeasure::New => self.new_ids(committed, asked).map(Scan::Done),
            UsageMeasure::Distinct
                if asked.shape == UsageKind::Cohorts && self.shared.lacks_ledger =>
            {
                self.lacks_ledger()
            }
            UsageMeasure::Distinct => {
                let commit = ScannedCommit::of(&self.shared, committed);
                self.read(true, move |_| commit.begin(asked, Sizes::default()))
            }
        }
    }

    fn meters(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        question: &MeterQuestion,
        may_continue: MayContinue,
    ) -> PendingRead<Scan<MeterAnswer>> {
        let shared = Arc::clone(&self.shared);
        let version = self.shared.version();
        let mut begun = Begun::new(question.clone(), committed);
        if committed.reading_ids() == 0 {
            return PendingRead::Known(Scan::Done(begun.blank()));
        } else if shared.lacks_lines {
            return self.lacks_ledger();
        }
        begun.snapshot_totals(&shared.totals);
        for memtable in version.memtables() {
            begun.add(&memtable.read().meters);
        }
        if let Some(found) = begun.finish_quickly(&version.runs) {
            if !shared.totals.is_reclaim_due() {
                return PendingRead::Known(Scan::Done(found));
            }
            // The caller still holds the lock of the committed state.
            return self.read(true, move |shared| {
                shared.totals.reclaim();
                Ok(Scan::Done(found))
            });
        }
        self.read(true, move |_| shared.answer(begun, version, &may_continue))
    }

    fn snapshot(&self) -> Result<Snapshot, StoreError> {
        let (committed, version, view, counts, records) = {
            let committed = self.shared.committed.read();
            let version = self.shared.version();
            // Commits change the counts of the memtable, so they wait for this copy.
            let view = MemtableView::of(&version.memtable);
            let counts = version.memtable.read().tenants.counts().to_vec();
            let records = version.records(committed.erased());
            (committed.clone(), version, view, counts, records)
        };
        let tenants = TenantsCopy::new(view.names(), counts);
        let memtable = sort_keys(tenants.names(), &view.keys());
        let frozen = version.frozen.as_ref().map(|frozen| frozen.read().sorted());
        let in_memory = [Some(memtable), frozen].into_iter().flatten();
        let mut sources: Vec<KeySource> = in_memory.map(KeySource::memory).collect();
        sources.extend(version.runs.iter().cloned().map(KeySource::run));
        let merged =
            MergeIter::new(sources).inspect_err(|error| self.shared.fail(error.clone()))?;
        let shared = Arc::clone(&self.shared);
        let keys = SnapshotKeys {
            merged: Some(merged),
            hashes: Vec::new(),
            shared: Arc::clone(&shared),
        };
        let failing = Arc::clone(&shared);
        let readings = (records.sorting_in(shared.scratch())).into_readings(committed.horizon());
        let readings =
            readings.map(move |read| read.inspect_err(|error| failing.fail(error.clone())));
        let counts = move || {
            let frozen = version
                .frozen
                .as_ref()
                .map(|frozen| frozen.read().tenants.copy());
            let in_memory = [Some(tenants), frozen].into_iter().flatten();
            let in_memory = in_memory.map(TenantsCopy::into_sorted).collect();
            let runs = &version.runs;
            let tenants = TenantsIter::new(in_memory, runs, |_| false);
            let mut tenants = tenants.inspect_err(|error| shared.fail(error.clone()))?;
            let next = move || tenants.next().transpose();
            Ok(Box::new(std::iter::from_fn(next)) as AllCounts)
        };
        Ok(Snapshot::of_visible(
            committed,
            keys,
            Box::new(readings),
            counts,
        ))
    }

    fn generation(&self) -> Option<KeptGeneration> {
        *self.shared.generation.lock()
    }

    fn stats(&self) -> StoreStats {
        let version = self.shared.version();
        let memtables = [Some(&version.memtable), version.frozen.as_ref()];
        let memtables: usize = memtables
            .iter()
            .flatten()
            .map(|memtable| memtable.read().bytes())
            .sum();
        let spare = self
            .shared
            .spare_memtable
            .lock()
            .as_ref()
            .map(Memtable::bytes);
        let memtables = memtables + spare.unwrap_or(0);
        let of_journal = &self.shared.journal_bytes;
        let others = [
            of_journal,
            &self.shared.frozen_journal_bytes,
            &self.shared.checkpoint_bytes,
            &self.shared.spare_bytes,
            &self.shared.ingest_bytes,
            &self.shared.disk_space.reserve_bytes,
            &self.shared.last_reserve.bytes,
        ];
        let others = others.iter().map(|bytes| bytes.load(Ordering::Relaxed));
        let runs = &version.runs;
        let ids = runs.iter().map(|run| run.keys - run.sightings_min()).sum();
        let memory = runs
            .iter()
            .map(|run| run.index.bytes() + run.rows.bytes())
            .sum::<u64>()
            + memtables as u64;
        StoreStats {
            disk_bytes: runs.iter().map(|run| run.disk_bytes()).sum::<u64>() + others.sum::<u64>(),
            disk_free_bytes: self.shared.files.monitored_free_bytes(),
            memory_bytes: memory + self.shared.filters.bytes(),
            runs: runs.len() as u64,
            memory_wanted_bytes: self.shared.options.memory_wanted(ids),
            conflicts: self.shared.conflicts.load(Ordering::Relaxed),
        }
    }

    fn growth(&self, limit: usize) -> Growth {
        let sample = self.shared.growth.lock().clone();
        let mut growth = sample.fastest(limit, Instant::now());
        let committed = self.committed();
        growth
            .tenants
            .retain(|growing| !committed.erased().hides(&growing.tenant));
        growth
    }
}

impl DiskReader {
    /// Begins to sum the ledger's totals of new ids. The memtable is read now, since later commits
    /// change it.
    fn new_ids(&self, committed: &CommittedState, asked: UsageOf) -> PendingRead<Vec<Usage>> {
        if self.shared.lacks_ledger {
            return self.lacks_ledger();
        }
        let version = self.shared.version();
        let mut sums = NewIds::new(asked);
        sums.add_ledger(&version.memtable.read().ledger);
        let sightings = committed.sightings();
        let erased = Arc::clone(committed.erased());
        self.read(
            version.frozen.is_some() || !version.runs.is_empty(),
            move |_| {
                if let Some(frozen) = &version.frozen {
                    sums.add_ledger(&frozen.read().ledger);
                }
                version.runs.iter().try_for_each(|run| sums.add_run(run))?;
                Ok(sums.finish(sightings, |tenant| erased.contains(tenant)))
            },
        )
    }

    fn lacks_ledger<T>(&self) -> PendingRead<T> {
        PendingRead::Failed(StoreError::Foreign {
            path: self.shared.files.dir_path().to_owned(),
            detail: "it has no totals yet; start the service once".to_owned(),
        })
    }

    /// Whether the commit of `committed`, which must be locked, has a key that is not hidden.
    fn has_key(
        &self,
        committed: &CommittedState,
        group: &GroupName,
        hash: &ItemHash,
    ) -> PendingRead<bool> {
        if committed.erased().hides(group) {
            return PendingRead::Known(false);
        }
        // No commit and no ingest can end while the committed state is locked. So the keys of this
        // state are those in the memtable now, and those of the frozen memtable and the runs, which
        // never change. The memtable must be read now, since later commits add to it. The runs can
        // be read later.
        let version = self.shared.version();
        let is_in_memory = version
            .memtables()
            .any(|memtable| memtable.read().contains(group, hash));
        if is_in_memory {
            return PendingRead::Known(true);
        }
        let group = group.clone();
        let hash = *hash;
        self.read_older(version, move |_, version| {
            let mut absent = vec![Key::new(TenantNumber(0), &hash)];
            let newest_first = version.runs.iter().rev().map(|run| &**run);
            let tenants = [AskedTenant::new(&group)];
            Lookups::default().remove_known(&tenants, &mut absent, newest_first)?;
            Ok(absent.is_empty())
        })
    }

    /// Counts the keys that are not hidden in each of the given groups.
    fn count_keys(
        &self,
        committed: &CommittedState,
        tenants: impl ExactSizeIterator<Item = impl Borrow<GroupName>>,
    ) -> PendingRead<Vec<u64>> {
        // Not a copy: all readers would write to its reference count.
        let current = self.shared.version.read();
        let mut all = Vec::with_capacity(tenants.len());
        let mut unknown = Vec::new();
        {
            let memtable = current.memtable.read();
            let has_older = current.frozen.is_some() || !current.runs.is_empty();
            let mut older = has_older.then(|| self.shared.count_cache.lock());
            for (at, group) in tenants.enumerate() {
                let group: &GroupName = group.borrow();
                if committed.erased().hides(group) {
                    all.push(0);
                    continue;
                }
                let mut count = memtable.count(group);
                match older
                    .as_mut()
                    .map(|older| older.get(current.generation, group))
                {
                    Some(Some(older)) => count += older,
                    Some(None) => unknown.push((at, group.clone())),
                    None => {}
                }
                all.push(count);
            }
        }
        if unknown.is_empty() {
            return PendingRead::Known(all);
        }
        let version = Arc::clone(&current);
        drop(current);
        self.read_older(version, move |shared, version| {
            if unknown.len() > 1 {
                version.request_blocks(unknown.iter().map(|(_, group)| group))?;
            }
            for (at, group) in unknown {
                let older = version.older_count(&group)?;
                all[at] += older;
                let mut known = shared.count_cache.lock();
                known.put(version.generation, &group, older);
            }
            Ok(all)
        })
    }

    /// Reads what is older than the memtable in the present commit, which never changes: now if
    /// there are no runs, otherwise later.
    fn read_older<T: Send + 'static>(
        &self,
        version: Arc<Version>,
        read: impl FnOnce(&SharedEngine, &Version) -> Result<T, StoreError> + Send + 'static,
    ) -> PendingRead<T> {
        self.read(!version.runs.is_empty(), move |shared| {
            read(shared, &version)
        })
    }

    /// Reads now, or later if that is slow, as with the disk. An error poisons the store.
    fn read<T: Send + 'static>(
        &self,
        is_slow: bool,
        read: impl FnOnce(&SharedEngine) -> Result<T, StoreError> + Send + 'static,
    ) -> PendingRead<T> {
        // Another thread would make a simulation depend on its timing.
        let is_later = is_slow && self.shared.background == Background::Threads;
        let shared = Arc::clone(&self.shared);
        let read = move || read(&shared).inspect_err(|error| shared.fail(error.clone()));
        if is_later {
            PendingRead::OnDisk(Box::new(read))
        } else {
            read().into()
        }
    }
}

impl Version {
    /// Lets the disk read the blocks that have the counts of these tenants, all at the same time.
    fn request_blocks<'t>(
        &self,
        tenants: impl Iterator<Item = &'t GroupName> + Clone,
    ) -> Result<(), StoreError> {
        let mut bytes = Vec::new();
        for run in &self.runs {
            for group in tenants.clone() {
                if let Some(block) = run.index.block_of(group, &ItemHash([0; _])) {
                    run.read_cached_block(block, &mut bytes)?;
                }
            }
        }
        Ok(())
    }

    /// The count of a tenant in everything older than the memtable.
    fn older_count(&self, group: &GroupName) -> Result<u64, StoreError> {
        let frozen = self.frozen.as_ref();
        let mut count = frozen.map_or(0, |frozen| frozen.read().count(group));
        let mut loaded = LoadedBlock::default();
        for run in &self.runs {
            count += run.count(group, &mut loaded)?;
        }
        Ok(count)
    }
}

/// The keys of a snapshot. They end after the first error.
struct SnapshotKeys {
    merged: Option<MergeIter>,
    hashes: Vec<ItemHash>,
    shared: Arc<SharedEngine>,
}

impl SnapshotKeys {
    fn read(&mut self) -> Result<Option<TenantItems>, StoreError> {
        let Some(merged) = &mut self.merged else {
            return Ok(None);
        };
        let group = merged.next(&mut self.hashes)?;
        Ok(group.map(|group| TenantItems {
            tenant: group.clone(),
            hashes: self.hashes.as_slice().into(),
        }))
    }
}

impl Iterator for SnapshotKeys {
    type Item = Result<TenantItems, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.read().transpose();
        if !matches!(next, Some(Ok(_))) {
            self.merged = None;
        }
        if let Some(Err(error)) = &next {
            self.shared.fail(error.clone());
        }
        next
    }
}
