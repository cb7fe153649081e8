//! The store's single writer: staging and commits.
//!
//! Invariant: a staged key is in no memtable and no run. It becomes visible after its record is
//! synced.

mod commit;
mod ingest;
mod older_facts;
mod purge_journal;
mod purge_request;
mod readings;
mod staging;

use std::borrow::Cow;
use std::sync::{Arc, atomic::Ordering};
use std::thread::{self, JoinHandle};

use super::background::{compaction, compaction_thread, flush};
use super::ingest_keys::IngestKeys;
use super::recovery::recover;
use super::shared::{Background, SharedEngine, StopRequest};
use crate::data_dir::DataDir;
use crate::disk::files::discard;
use crate::disk::files::generation;
use crate::disk::files::journal::Journal;
use crate::disk::ledger::dated::DatedTenants;
use crate::disk::memtable::KeySet;
use crate::disk::meters::staged::StagedReadings;
use crate::disk::run::lookup::Lookups;
use crate::disk::{DiskOptions, DiskReader};
use crate::fs::vfs::Files;
use crate::{InsertedReadings, Key, Store, StoreError, TenantNumber, WriteBatch};
use headcount_model::{
    ErasedTenants, GroupKind, GroupName, ItemHash, NewBits, ReadingBatch, TenantItems, TenantName,
};
use headcount_replication::{
    BatchId, BatchVerdict, Epoch, EpochPosition, KeptGeneration, Position,
};
use headcount_runtime::supervisor::Task;

/// A thread of a store, and what it does.
type BackgroundThread = (Task, fn(&SharedEngine));

/// The threads of a store.
pub(crate) const BACKGROUND: [BackgroundThread; 2] = [
    (Task::StoreFlush, flush::work),
    (Task::StoreCompaction, compaction_thread::work),
];

/// A [`Store`] on disk. See the [module documentation](crate::disk).
pub struct DiskStore {
    pub(crate) shared: Arc<SharedEngine>,
    pub(crate) journal: Journal,
    /// The number of the last commit.
    pub(crate) commit: u64,
    /// The kinds of keys that the manifest is known to allow. Cached, as a flush may hold its lock.
    pub(crate) allowed: Vec<GroupKind>,
    pub(crate) staged: WriteBatch,
    pub(crate) staged_keys: KeySet,
    pub(crate) dated: DatedTenants,
    pub(crate) staged_readings: StagedReadings,
    /// See [`Store::take_corrections`].
    pub(crate) corrections: u64,
    /// Whether only erasure marks were inserted since the last commit; `None` if nothing was.
    pub(crate) only_erases: Option<bool>,
    /// The erased tenants when the present batch began. A reopening between two of its inserts
    /// must not separate a void or a sighting from its id.
    pub(crate) erased_before: Option<Arc<ErasedTenants>>,
    /// The epochs of the staged batches, with all their applied sequences.
    pub(crate) staged_position: Position,
    /// The open ingest, if there is one.
    pub(crate) ingest: Option<IngestKeys>,
    /// The keys of the last insert that were absent.
    pub(crate) fresh: Vec<Key>,
    /// The numbers in the memtable, committed or staged, of the tenants of the last insert that had
    /// items.
    pub(crate) numbers: Vec<TenantNumber>,
    pub(crate) lookups: Lookups,
    threads: Vec<JoinHandle<()>>,
    /// Holds the lock on the data directory as long as the store lives.
    dir: Option<DataDir>,
}

impl DiskStore {
    /// Opens the store in a data directory, or makes a new one there.
    ///
    /// # Errors
    /// Any [`StoreError`]. Damage that no crash can explain is never repaired.
    pub fn open(dir: DataDir, options: DiskOptions) -> Result<Self, StoreError> {
        let files = dir.files();
        let is_discarded = discard::remove_store(&*files)?;
        if !is_discarded {
            dir.identity().check_store(&*files)?;
        }
        let mut store = Self::open_files(Arc::clone(&files), Some(dir), options)?;
        if is_discarded {
            discard::finish(&*files)?;
        }
        let dir = store.dir.as_mut();
        dir.map_or(Ok(()), DataDir::note_store_made)?;
        Ok(store)
    }

    pub(crate) fn open_files(
        files: Arc<dyn Files>,
        dir: Option<DataDir>,
        options: DiskOptions,
    ) -> Result<Self, StoreError> {
        let mut store = Self::recover_files(files, dir, options, Background::Threads)?;
        for (task, work) in BACKGROUND {
            store.start_thread(task, work)?;
        }
        Ok(store)
    }

    /// Opens the store without its threads.
    pub(crate) fn recover_files(
        files: Arc<dyn Files>,
        dir: Option<DataDir>,
        options: DiskOptions,
        background: Background,
    ) -> Result<Self, StoreError> {
        let hold = dir.as_ref().map(DataDir::hold).unwrap_or_default();
        let (recovered, journal, commit) = recover(&files, &hold, &options)?;
        let shared = SharedEngine::new(files, hold, options, recovered, background)?;
        let journal_bytes = &shared.journal_bytes;
        journal_bytes.store(journal.disk_bytes(), Ordering::Relaxed);
        shared.commit.store(commit, Ordering::Release);
        shared.fill_last_reserve()?;
        if let Err(error) = shared.take_reserve() {
            if error.is_full() {
                shared.note_full(&error)
            } else {
                return Err(error);
            }
        }
        let allowed = shared.manifest.lock().allowed();
        Ok(Self {
            allowed,
            shared: Arc::new(shared),
            journal,
            commit,
            staged: WriteBatch::default(),
            staged_keys: KeySet::with_capacity(0),
            dated: DatedTenants::default(),
            staged_readings: StagedReadings::default(),
            corrections: 0,
            only_erases: None,
            erased_before: None,
            staged_position: Position::default(),
            ingest: None,
            fresh: Vec::new(),
            numbers: Vec::new(),
            lookups: Lookups::default(),
            threads: Vec::new(),
            dir,
        })
    }

    /// Waits until every flush, compaction and purge that is due and has space is done, for tests
    /// and measurements.
    ///
    /// # Errors
    /// If one of them failed.
    pub fn settle(&self) -> Result<(), StoreError> {
        let mut state = self.shared.state();
        while !self.shared.is_poisoned()
            && (state.flush.is_some() && !state.flush_waits
                || state.compacting
                || state.purge.is_due()
                || !state.compaction_waits && !compaction::is_done(&self.shared))
        {
            self.shared.wait(&mut state);
        }
        drop(state);
        self.shared.check()
    }

    /// Whether a compaction is running, for measurements.
    pub fn is_merging(&self) -> bool {
        self.shared.state().compacting
    }

    /// The number of keys that compactions have written since the opening, for measurements.
    pub fn rewritten_keys(&self) -> u64 {
        self.shared.rewritten_keys.load(Ordering::Relaxed)
    }

    fn start_thread(&mut self, task: Task, work: fn(&SharedEngine)) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        #[expect(
            clippy::disallowed_methods,
            reason = "a panic of the store's threads poisons the store"
        )]
        let thread = thread::Builder::new()
            .name(task.name().to_owned())
            .spawn(move || shared.watched(task, work))
            .map_err(StoreError::io(
                "start a thread for",
                self.shared.files.dir_path(),
            ))?;
        self.threads.push(thread);
        Ok(())
    }

    /// Runs `work` unless the store is poisoned. An error poisons the store, except a lack of
    /// space: the operation that found none has undone itself.
    fn guarded<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.shared.check()?;
        let done = work(self);
        if done.as_ref().is_err_and(|error| !error.is_full()) {
            self.shared.poison();
        }
        done
    }

    /// What the last commit has of an epoch.
    fn committed_part(&self, epoch: Epoch) -> Option<EpochPosition> {
        let committed = self.shared.committed.read();
        committed.position().get(epoch).map(Cow::into_owned)
    }

    pub(crate) fn join(&mut self, stop: StopRequest) {
        self.shared.stop(stop);
        #[cfg(any(test, feature = "test-util"))]
        if self.shared.background == Background::Waiters {
            crate::disk::sim_disk::step(&self.shared);
        }
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                self.shared.poison();
            }
        }
    }
}

impl Store for DiskStore {
    type Reader = DiskReader;

    fn take_corrections(&mut self) -> u64 {
        std::mem::take(&mut self.corrections)
    }

    fn insert_all(
        &mut self,
        items: &[TenantItems],
        marks: Option<&mut NewBits>,
    ) -> Result<u64, StoreError> {
        self.guarded(|store| store.insert_keys(items, marks))
    }

    fn insert_readings(&mut self, readings: &ReadingBatch) -> Result<InsertedReadings, StoreError> {
        self.guarded(|store| store.stage_readings(readings))
    }

    fn judge(&self, id: BatchId, checksum: u32) -> BatchVerdict {
        match self.staged_position.get(id.epoch) {
            Some(_) => self.staged_position.judge(id, checksum),
            None => self.shared.committed.read().position().judge(id, checksum),
        }
    }

    fn record(&mut self, id: BatchId, checksum: u32) {
        self.erased_before = None;
        let epoch = id.epoch;
        if self.staged_position.get(epoch).is_none()
            && let Some(part) = self.committed_part(epoch)
        {
            self.staged_position.set(epoch, part);
        }
        self.staged_position.record(id, checksum);
        self.staged.record(id, checksum);
    }

    fn set_complete(&mut self, complete: bool) {
        self.staged.set_complete(complete);
    }

    fn commit(&mut self) -> Result<(), StoreError> {
        self.erased_before = None;
        if self.staged.is_empty() {
            self.only_erases = None;
            // Nothing is written, but the caller acknowledges items that were committed earlier.
            // The check ensures that the next start will find them.
            return self.guarded(|store| store.check_dir());
        }
        self.guarded(Self::commit_staged)
    }

    fn checkpoint(&mut self) -> Result<(), StoreError> {
        let wanted = &self.shared.backup_commit;
        wanted.store(self.commit, Ordering::Release);
        self.guarded(|store| {
            if store.journal.is_empty() {
                Ok(())
            } else {
                store.freeze_if_room()
            }
        })
    }

    fn purge(&mut self, reopen: Option<&TenantName>) -> Result<(), StoreError> {
        self.commit()?;
        self.guarded(|store| store.begin_purge(reopen))
    }

    fn purge_readings(&mut self) -> Result<(), StoreError> {
        self.commit()?;
        self.guarded(Self::begin_readings_purge)
    }

    fn begin_ingest(&mut self) -> Result<(), StoreError> {
        self.start_ingest();
        self.shared.check()
    }

    fn ingest(&mut self, group: &GroupName, hashes: &[ItemHash]) -> Result<(), StoreError> {
        self.guarded(|store| store.ingest_with(|store, to| store.push_keys(to, group, hashes)))
    }

    fn ingest_readings(&mut self, readings: &ReadingBatch) -> Result<(), StoreError> {
        self.guarded(|store| store.ingest_with(|store, to| store.push_readings(to, readings)))
    }

    fn finish_ingest(&mut self, position: &Position, complete: bool) -> Result<(), StoreError> {
        self.guarded(|store| store.commit_ingest(position, complete))
    }

    fn abandon_ingest(&mut self) {
        self.drop_ingest();
    }

    fn set_generation(&mut self, kept: KeptGeneration) -> Result<(), StoreError> {
        self.guarded(|store| {
            store.shared.check_dir()?;
            let written = generation::write(&*store.shared.files, kept);
            written.inspect_err(|error| store.note_if_full(error))?;
            store.check_dir()?;
            *store.shared.generation.lock() = Some(kept);
            Ok(())
        })
    }

    fn check(&self) -> Result<(), StoreError> {
        self.shared.check()?;
        match &self.dir {
            Some(dir) if dir.is_look_due() => {
                self.check_dir().inspect_err(|_| self.shared.poison())
            }
            _ => Ok(()),
        }
    }

    fn reader(&self) -> DiskReader {
        DiskReader {
            shared: Arc::clone(&self.shared),
        }
    }

    fn full(&self) -> Option<String> {
        self.shared.check_space().err().map(|why| why.to_string())
    }

    fn close(mut self) -> Result<(), StoreError> {
        self.guarded(Self::settle_and_end)
    }
}

impl Drop for DiskStore {
    fn drop(&mut self) {
        self.join(StopRequest::Now);
    }
}
