//! A store in memory: the simplest implementation of the contract, for tests and as the upper bound
//! in benchmarks.
//!
//! Invariant: it implements the whole contract except durability: when the process ends, all
//! commits are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use hashbrown::HashSet;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use headcount_model::{
    AskedItems, FoundItems, GroupName, Growth, Horizon, ItemHash, MeterAnswer, MeterQuestion,
    NewBits, PurgeProgress, ReadingBatch, TenantItems, TenantName, TenantRange, Usage, UsageKind,
    UsageMeasure,
};
use headcount_replication::{BatchId, BatchVerdict, KeptGeneration, Position};

use crate::disk::chunk::record::{ReadingRecord, RecordChange};
use crate::disk::memtable::meters::Meters;
use crate::disk::meters::answer::Begun;
use crate::disk::meters::records::Records;
use crate::disk::meters::staged::is_correction;
use crate::disk::totals::cache::TotalsCache;
use crate::state::growth_sample::GrowthSample;
use crate::state::key_totals::KeyTotals;
use crate::state::tenants::{TenantTable, TenantsCopy};
use crate::usage::{MayContinue, Scan, UsageOf};
use crate::{
    AllCounts, CommittedState, InsertedReadings, KEY_BYTES, Key, PendingRead, Snapshot, Store,
    StoreError, StoreReader, StoreStats, StoredCount, WriteBatch,
};

/// Maximum number of items of a tenant that a snapshot returns at once.
const GROUP_ITEMS_MAX: usize = 1 << 12;

/// A [`Store`] without a disk.
pub struct MemoryStore {
    shared: Arc<Shared>,
    staged: WriteBatch,
    staged_keys: HashSet<Key>,
    corrections: u64,
    position: Position,
    /// The keys and the readings of the open ingest.
    ingest: Option<(BTreeMap<GroupName, BTreeSet<ItemHash>>, ReadingBatch)>,
    /// Whether commits fail with [`StoreError::Full`].
    is_full: Arc<AtomicBool>,
}

/// The readers' handle of a [`MemoryStore`].
#[derive(Clone)]
pub struct MemoryReader {
    shared: Arc<Shared>,
}

struct Shared {
    // If both locks are needed, `committed` is locked first: a reader that holds it may look up
    // keys.
    committed: RwLock<CommittedState>,
    items: RwLock<Items>,
    generation: Mutex<Option<KeptGeneration>>,
    growth: Mutex<GrowthSample>,
}

/// All committed items. The items of an erased tenant are removed immediately.
struct Items {
    tenants: TenantTable,
    keys: HashSet<Key>,
    readings: BTreeMap<(TenantName, ItemHash), ReadingRecord>,
}

impl Items {
    fn has(&self, group: &GroupName, hash: &ItemHash) -> bool {
        let number = self.tenants.number(group.as_str());
        number.is_some_and(|number| self.keys.contains(&Key::new(number, hash)))
    }

    /// The ids of a tenant, less its voids.
    fn count(&self, tenant: &TenantName) -> u64 {
        self.keys_in(tenant)
            .saturating_sub(self.keys_in(&tenant.voids()))
    }

    fn keys_in(&self, group: &GroupName) -> u64 {
        let number = self.tenants.number(group.as_str());
        number.map_or(0, |number| self.tenants.count_of(number))
    }

    /// Removes the keys of some groups. Returns the totals of the others. No key may be staged.
    fn remove(&mut self, is_gone: impl Fn(&GroupName) -> bool) -> KeyTotals {
        let kept = self
            .sorted()
            .into_iter()
            .filter(|group| !is_gone(&group.tenant));
        self.tenants = TenantTable::with_capacity(0);
        self.keys.clear();
        self.readings.retain(|(tenant, _), _| !is_gone(tenant));
        for group in kept {
            self.insert(&group.tenant, &group.hashes);
        }
        self.tenants.totals(|_| true)
    }

    fn add_readings(&mut self, readings: &ReadingBatch, horizon: Horizon) {
        for (tenant, row) in readings.iter() {
            let record = self.readings.entry((tenant.into(), row.hash)).or_default();
            record.accept(&row.version(), row.id, horizon);
        }
    }

    /// The meters of all readings, derived anew.
    fn meters(&self, horizon: Horizon) -> Meters {
        let mut meters = Meters::default();
        for ((tenant, hash), record) in &self.readings {
            let id = (tenant.clone(), *hash);
            meters.apply(&RecordChange::new(
                id,
                ReadingRecord::default(),
                record.clone(),
                horizon,
            ));
        }
        meters
    }

    /// Adds keys of a group. Returns how many were absent.
    fn insert<'h>(
        &mut self,
        group: &GroupName,
        hashes: impl IntoIterator<Item = &'h ItemHash>,
    ) -> u64 {
        let Self { tenants, keys, .. } = self;
        let number = tenants.number(group.as_str());
        let number = number.unwrap_or_else(|| tenants.add(group.clone()));
        let before = keys.len();
        for hash in hashes {
            if keys.insert(Key::new(number, hash)) {
                tenants.count(number, 1);
            }
        }
        (keys.len() - before) as u64
    }

    /// Computes a tenant's usage directly from the definition.
    fn usage(
        &self,
        tenant: &TenantName,
        UsageOf {
            period,
            measure,
            shape,
            ..
        }: &UsageOf,
    ) -> Usage {
        let mut usage = Usage::none_in(period, *shape);
        let read = match shape {
            UsageKind::Cohorts => period.read_by(UsageMeasure::New),
            UsageKind::Plain | UsageKind::Rolling(_) => period.read_by(*measure),
        };
        let mut places = BTreeMap::<ItemHash, BTreeSet<usize>>::new();
        for key in &self.keys {
            let name = &self.tenants.names()[key.tenant().0 as usize];
            if let Some(quarter) = name.quarter()
                && name.tenant().as_str() == tenant.as_str()
                && read.contains(&quarter)
            {
                usage.sightings += u64::from(period.quarters().contains(&quarter));
                places
                    .entry(key.hash())
                    .or_default()
                    .insert(period.passed(quarter));
            }
        }
        places.retain(|hash, _| !self.has(&tenant.voids(), hash));
        let last = period.buckets();
        let window = shape.window();
        for places in places.values().filter(|places| !places.contains(&0)) {
            let has = |first: usize, last: usize| places.range(first..=last).next().is_some();
            let is_new = |at: usize| places.first() == Some(&at);
            let cohort = |first| (first..=last).map(move |at| is_new(first) && has(at, at));
            let counted = match (measure, shape) {
                (UsageMeasure::New, _) => Vec::from_iter((1..=last).map(is_new)),
                (_, UsageKind::Cohorts) => (1..=last).flat_map(cohort).collect(),
                _ => (window..=last).map(|at| has(at + 1 - window, at)).collect(),
            };
            usage.total += u64::from(has(window, last));
            let counts = usage.buckets.iter_mut().zip(counted);
            counts.for_each(|(count, is_counted)| *count += u64::from(is_counted));
        }
        usage
    }

    /// Copies the tenants and the keys of each, ascending.
    fn sorted(&self) -> Vec<TenantItems> {
        let mut keys: Vec<Key> = self.keys.iter().copied().collect();
        keys.sort_unstable();
        let groups = keys.chunk_by(|one, next| one.tenant() == next.tenant());
        let groups = groups.flat_map(|keys| keys.chunks(GROUP_ITEMS_MAX));
        let mut items: Vec<TenantItems> = groups
            .map(|keys| TenantItems {
                tenant: self.tenants.names()[keys[0].tenant().0 as usize].clone(),
                hashes: keys.iter().map(Key::hash).collect(),
            })
            .collect();
        items.sort_by(|one, other| one.tenant.cmp(&other.tenant));
        items
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self {
            shared: Arc::new(Shared {
                committed: RwLock::new(CommittedState::default()),
                items: RwLock::new(Items {
                    tenants: TenantTable::with_capacity(0),
                    keys: HashSet::new(),
                    readings: BTreeMap::new(),
                }),
                generation: Mutex::default(),
                growth: Mutex::new(GrowthSample::new(Instant::now())),
            }),
            staged: WriteBatch::default(),
            staged_keys: HashSet::new(),
            corrections: 0,
            position: Position::default(),
            ingest: None,
            is_full: Arc::default(),
        }
    }
}

impl MemoryStore {
    /// Simulates a restart after a kill: a new store with the last commit of `reader`. Later writes
    /// to the old store do not affect the new store.
    #[cfg(test)]
    pub(crate) fn after_kill(reader: &MemoryReader) -> Self {
        let mut committed = reader.committed().clone();
        committed.begin_incarnation();
        let position = committed.position().clone();
        let store = Self::default();
        let items = reader.shared.items.read();
        *store.shared.items.write() = Items {
            tenants: items.tenants.copy().into(),
            keys: items.keys.clone(),
            readings: items.readings.clone(),
        };
        drop(items);
        *store.shared.generation.lock() = reader.generation();
        *store.shared.committed.write() = committed;
        Self { position, ..store }
    }

    /// A flag that makes commits fail with [`StoreError::Full`] while it is set.
    pub fn fullness(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_full)
    }

    fn check_space(&self) -> Result<(), StoreError> {
        if self.is_full.load(Ordering::Acquire) {
            let full = io::ErrorKind::StorageFull.into();
            Err(StoreError::writing("commit to", Path::new("memory"))(full))
        } else {
            Ok(())
        }
    }
}

impl Store for MemoryStore {
    type Reader = MemoryReader;

    fn insert_all(
        &mut self,
        items: &[TenantItems],
        mut marks: Option<&mut NewBits>,
    ) -> Result<u64, StoreError> {
        let erased = Arc::clone(self.shared.committed.read().erased());
        let known = self.shared.items.read();
        let mut added = 0;
        let mut place = 0;
        for items in items {
            if self.staged.drops(&erased, &items.tenant) {
                place += items.hashes.len();
                continue;
            }
            let committed = known.tenants.number(items.tenant.as_str());
            for hash in &items.hashes {
                let is_in = |number| known.keys.contains(&Key::new(number, hash));
                if !committed.is_some_and(is_in) {
                    let number = match committed {
                        Some(number) => number,
                        None => self.staged.number_or_new(&known.tenants, &items.tenant)?,
                    };
                    if self.staged_keys.insert(Key::new(number, hash)) {
                        self.staged.add(number, 1);
                        added += 1;
                        if let Some(marks) = &mut marks {
                            marks.mark(place);
                        }
                    }
                }
                place += 1;
            }
        }
        Ok(added)
    }

    fn take_corrections(&mut self) -> u64 {
        std::mem::take(&mut self.corrections)
    }

    fn insert_readings(&mut self, readings: &ReadingBatch) -> Result<InsertedReadings, StoreError> {
        let erased = Arc::clone(self.shared.committed.read().erased());
        let horizon = (self.shared.committed.read().horizon()).max(self.staged.horizon());
        let mut inserted = InsertedReadings::none_of(readings);
        for (index, (tenant, row)) in readings.iter().enumerate() {
            let ids = GroupName::of_reading_ids(tenant);
            if self.insert(&ids, &[row.hash])? > 0 {
                inserted.new += 1;
                inserted.marks.mark(index);
            } else if self.staged.drops(&erased, &ids) {
                continue;
            }
            let id = (tenant.into(), row.hash);
            let mut record =
                (self.shared.items.read().readings.get(&id).cloned()).unwrap_or_default();
            for (owner, staged) in self.staged.readings.iter() {
                if (owner.as_str(), staged.hash) == (tenant.as_str(), row.hash) {
                    record.accept(&staged.version(), staged.id, horizon);
                }
            }
            let version = row.version();
            let miss = record.versions.miss_at(&version, horizon);
            inserted.misses.extend(miss.map(|miss| (index, miss)));
            self.corrections += u64::from(is_correction(&record.versions, &version, miss));
            if record.accept(&version, row.id, horizon) {
                self.staged.readings.push(tenant, &row);
                inserted.changed += 1;
            }
        }
        Ok(inserted)
    }

    fn judge(&self, id: BatchId, checksum: u32) -> BatchVerdict {
        self.position.judge(id, checksum)
    }

    fn record(&mut self, id: BatchId, checksum: u32) {
        self.position.record(id, checksum);
        self.staged.record(id, checksum);
    }

    fn set_complete(&mut self, complete: bool) {
        self.staged.set_complete(complete);
    }

    fn commit(&mut self) -> Result<(), StoreError> {
        if !self.staged.is_empty()
            && let Err(error) = self.check_space()
        {
            self.staged.clear();
            self.staged_keys.clear();
            self.position = self.shared.committed.read().position().clone();
            return Err(error);
        }
        let mut committed = self.shared.committed.write();
        let mut items = self.shared.items.write();
        items.keys.extend(self.staged_keys.drain());
        items.tenants.apply(&self.staged);
        items.add_readings(&self.staged.readings, committed.horizon());
        committed.apply(&self.staged, &items.tenants);
        let added = self.staged.added_by_name(&items.tenants);
        self.shared.growth.lock().add(added, Instant::now());
        if !self.staged.erased().is_empty() {
            committed.totals = items.remove(|group| committed.erased().hides(group));
        }
        self.staged.clear();
        Ok(())
    }

    fn purge(&mut self, reopen: Option<&TenantName>) -> Result<(), StoreError> {
        self.commit()?;
        let mut committed = self.shared.committed.write();
        if let Some(tenant) = reopen.filter(|tenant| committed.erased().hides(tenant)) {
            let mark = GroupName::of_mark(tenant.tenant());
            committed.totals = self.shared.items.write().remove(|group| *group == mark);
            committed.reopen(&[tenant.clone()].into_iter().collect(), 0);
        }
        Ok(())
    }

    fn begin_ingest(&mut self) -> Result<(), StoreError> {
        self.ingest = Some(Default::default());
        Ok(())
    }

    fn ingest(&mut self, group: &GroupName, hashes: &[ItemHash]) -> Result<(), StoreError> {
        let (ingest, _) = self.ingest.as_mut().ok_or(StoreError::NoIngest)?;
        if !hashes.is_empty() {
            ingest.entry(group.clone()).or_default().extend(hashes);
        }
        Ok(())
    }

    fn ingest_readings(&mut self, readings: &ReadingBatch) -> Result<(), StoreError> {
        let (_, ingest) = self.ingest.as_mut().ok_or(StoreError::NoIngest)?;
        ingest.extend(readings.iter());
        Ok(())
    }

    fn finish_ingest(&mut self, position: &Position, complete: bool) -> Result<(), StoreError> {
        let (ingest, readings) = self.ingest.take().ok_or(StoreError::NoIngest)?;
        self.check_space()?;
        self.commit()?;
        let mut committed = self.shared.committed.write();
        let mut items = self.shared.items.write();
        for (group, hashes) in &ingest {
            committed.add_ingested(group, items.insert(group, hashes));
        }
        committed.has_provisional |= readings.has_provisional();
        items.add_readings(&readings, committed.horizon());
        if !committed.erased().is_empty() {
            committed.totals = items.remove(|group| committed.erased().hides(group));
        }
        committed.end_ingest(position, complete);
        self.position.union_with(position);
        Ok(())
    }

    fn abandon_ingest(&mut self) {
        self.ingest = None;
    }

    fn set_generation(&mut self, kept: KeptGeneration) -> Result<(), StoreError> {
        *self.shared.generation.lock() = Some(kept);
        Ok(())
    }

    fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn full(&self) -> Option<String> {
        self.check_space().err().map(|why| why.to_string())
    }

    fn reader(&self) -> MemoryReader {
        MemoryReader {
            shared: Arc::clone(&self.shared),
        }
    }

    fn close(self) -> Result<(), StoreError> {
        Ok(())
    }
}

impl StoreReader for MemoryReader {
    fn committed(&self) -> RwLockReadGuard<'_, CommittedState> {
        self.shared.committed.read()
    }

    fn look_up(
        &self,
        _: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool> {
        let items = self.shared.items.read();
        PendingRead::Known(items.has(tenant, hash) && !items.has(&tenant.voids(), hash))
    }

    fn look_up_void(
        &self,
        _: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool> {
        PendingRead::Known(self.shared.items.read().has(&tenant.voids(), hash))
    }

    fn look_up_many(
        &self,
        _: &RwLockReadGuard<'_, CommittedState>,
        _: &AskedItems,
    ) -> PendingRead<Scan<FoundItems>> {
        let failed = StoreError::io("look up items in", std::path::Path::new("this store"));
        PendingRead::Failed(failed(std::io::ErrorKind::Unsupported.into()))
    }

    /// A purge in memory ends before it returns.
    fn purge_progress(&self) -> PurgeProgress {
        PurgeProgress::default()
    }

    fn counts(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenants: &[TenantName],
    ) -> PendingRead<Vec<u64>> {
        let items = self.shared.items.read();
        let count = |tenant: &TenantName| match committed.voids() {
            0 => items.keys_in(tenant),
            _ => items.count(tenant),
        };
        PendingRead::Known(tenants.iter().map(count).collect())
    }

    fn list(
        &self,
        _: &RwLockReadGuard<'_, CommittedState>,
        range: &TenantRange,
    ) -> PendingRead<Vec<StoredCount>> {
        let items = self.shared.items.read();
        let is_before = |name: &str| range.begins_after(name);
        let mut listed = items.tenants.list(is_before, usize::MAX);
        listed.retain(|(name, _)| name.as_str().starts_with(&range.prefix));
        let tenants = listed
            .into_iter()
            .filter_map(|(name, _)| name.into_tenant());
        let tenants = tenants.map(|name| (name.clone(), items.count(&name)));
        let shown = tenants.filter(|(_, count)| *count > 0);
        let metered = items.readings.keys().map(|(tenant, _)| tenant);
        let metered = metered.filter(|tenant| {
            !is_before(tenant.as_str()) && tenant.as_str().starts_with(&range.prefix)
        });
        let all = BTreeMap::from_iter(
            shown.chain(metered.map(|tenant| (tenant.clone(), items.count(tenant)))),
        );
        PendingRead::Known(all.into_iter().take(range.limit).collect())
    }

    fn meters(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        question: &MeterQuestion,
        _: MayContinue,
    ) -> PendingRead<Scan<MeterAnswer>> {
        let mut begun = Begun::new(question.clone(), committed);
        if let MeterQuestion::Totals(_) = question {
            begun.snapshot_totals(&TotalsCache::new(usize::MAX));
        }
        begun.add(&self.shared.items.read().meters(committed.horizon()));
        let found = begun.finish(&[], &|_| false);
        found
            .map(|metered| Scan::Done(metered.unwrap_or_default()))
            .into()
    }

    fn usage(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        asked: &UsageOf,
    ) -> PendingRead<Scan> {
        let items = self.shared.items.read();
        let each = asked
            .tenants
            .iter()
            .map(|tenant| items.usage(tenant, asked));
        let each = each.map(|usage| match asked.measure {
            UsageMeasure::Distinct => usage,
            UsageMeasure::New => Usage {
                sightings: committed.sightings(),
                ..usage
            },
        });
        PendingRead::Known(Scan::Done(each.collect()))
    }

    fn snapshot(&self) -> Result<Snapshot, StoreError> {
        let committed = self.shared.committed.read();
        let items = self.shared.items.read();
        let tenants: TenantsCopy = items.tenants.copy();
        let counts = move || {
            let counts = tenants.into_sorted().into_iter().map(Ok);
            Ok(Box::new(counts) as AllCounts)
        };
        Ok(Snapshot {
            committed: committed.clone(),
            items: Box::new(items.sorted().into_iter().map(Ok)),
            readings: Records::new(
                Vec::new(),
                vec![
                    items
                        .meters(committed.horizon())
                        .excerpt(committed.erased()),
                ],
            )
            .into_readings(committed.horizon()),
            counts: Box::new(counts),
        })
    }

    fn generation(&self) -> Option<KeptGeneration> {
        *self.shared.generation.lock()
    }

    fn stats(&self) -> StoreStats {
        StoreStats {
            disk_bytes: 0,
            disk_free_bytes: None,
            memory_bytes: (self.shared.items.read().keys.len() * KEY_BYTES) as u64,
            runs: 0,
            memory_wanted_bytes: None,
            conflicts: 0,
        }
    }

    fn growth(&self, limit: usize) -> Growth {
        let sample = self.shared.growth.lock().clone();
        sample.fastest(limit, Instant::now())
    }
}
