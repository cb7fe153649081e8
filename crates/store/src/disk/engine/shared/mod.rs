//! The state that the writer, the readers and the background threads of one store share.
//!
//! Invariant: every committed key that no erasure hides is in exactly one part of the version: its
//! memtable, its frozen memtable or one of its runs. A version that is in use stays complete while
//! the store continues.
//!
//! Lock order: `flush_turn`, manifest, state, committed state, version, keys of a memtable. The
//! locks of the filters are taken last, or alone, and so are the locks of the count cache, of the
//! running totals, of the generation and of the growth sample.

mod count_cache;
pub(crate) mod disk_space;
pub(crate) mod last_reserve;
pub(crate) mod metrics;
pub(crate) mod purge_state;
pub(crate) mod recovered;
mod version;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};

use self::count_cache::CountCache;
use self::metrics::StoreMetrics;
use self::purge_state::Purge;
use self::recovered::Recovered;
use crate::disk::DiskOptions;
use crate::disk::files::generation;
use crate::disk::files::manifest::{self, Manifest};
use crate::disk::memtable::Memtable;
use crate::disk::run::filters::{self, Filters};
use crate::disk::run::{self, Run};
use crate::disk::scan::cache::UsageCache;
use crate::disk::totals::cache::TotalsCache;
use crate::fs::dir_lock::DirLock;
use crate::fs::vfs::{Files, TEMPORARY};
use crate::state::checkpoint;
use crate::state::cold_epochs;
use crate::state::growth_sample::GrowthSample;
use crate::util::hash::random;
use crate::{CommittedState, StoreError};
use headcount_replication::KeptGeneration;
use headcount_runtime::supervisor::{self, Task};

pub(crate) use self::version::{Flush, Version};

/// What runs flushes and compactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Background {
    /// Threads of the store.
    Threads,
    /// The thread that waits for the work runs it, so that a simulation is deterministic.
    #[cfg(any(test, feature = "test-util"))]
    Waiters,
}

/// Whether and how the background threads must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopRequest {
    /// Continue.
    No,
    /// End after the waiting flush.
    Drained,
    /// End as soon as possible.
    Now,
}

/// The state that the threads coordinate with.
pub(crate) struct ThreadState {
    pub(crate) flush: Option<Arc<Flush>>,
    /// Whether the thread of compactions compacts, or reads filters before that.
    pub(crate) compacting: bool,
    /// Whether runs are due for compaction but there is no space for it.
    pub(crate) compaction_waits: bool,
    /// Whether the flush waits for space. No thread may wait for the flush then.
    pub(crate) flush_waits: bool,
    pub(crate) stop: StopRequest,
    pub(crate) purge: Purge,
    /// Why the store is poisoned, until the writer has received the error.
    error: Option<StoreError>,
}

/// Whether the store is full, and its reserve. See [`disk_space`].
#[derive(Default)]
pub(crate) struct DiskSpace {
    is_full: AtomicBool,
    /// The first error for lack of space. `None` while the store is not full.
    cause: Mutex<Option<StoreError>>,
    /// Size of the reserve in bytes; 0 if there is none.
    pub(crate) reserve_bytes: AtomicU64,
    /// Whether the system does not allow files of the size of the reserve.
    has_no_reserve: AtomicBool,
    /// Held during a flush, so that a purge can replace a flush that waits for space.
    pub(crate) flush_turn: Mutex<()>,
}

/// The state of the [last reserve](last_reserve).
#[derive(Default)]
pub(crate) struct LastReserve {
    /// Its size in bytes, or the size that it had before it was lent.
    pub(crate) bytes: AtomicU64,
    /// The number of operations borrowing the space. No other lock is taken while this one is held.
    borrowers: Mutex<usize>,
}

/// See the module documentation.
pub(crate) struct SharedEngine {
    pub(crate) files: Arc<dyn Files>,
    /// The lock on the data directory, for as long as the store lives. Empty if no other process
    /// can use the directory, or nothing is written.
    pub(crate) hold: Weak<DirLock>,
    /// Whether nothing may be written into the store's directory.
    pub(crate) is_read_only: bool,
    pub(crate) options: DiskOptions,
    /// Only a read-only store can lack its ledger or its lines.
    pub(crate) lacks_ledger: bool,
    pub(crate) lacks_lines: bool,
    pub(crate) background: Background,
    pub(crate) committed: RwLock<CommittedState>,
    pub(crate) version: RwLock<Arc<Version>>,
    /// The memtable that the last flush made for the next freeze.
    pub(crate) spare_memtable: Mutex<Option<Memtable>>,
    pub(crate) count_cache: Mutex<CountCache>,
    pub(crate) usage_cache: Mutex<UsageCache>,
    pub(crate) totals: Arc<TotalsCache>,
    pub(crate) filters: Filters,
    /// Merged runs, which the current version lacks, until the background has removed their files.
    pub(crate) obsolete: Mutex<Vec<Arc<Run>>>,
    pub(crate) manifest: Mutex<Manifest>,
    /// The content of the file `GENERATION`.
    pub(crate) generation: Mutex<Option<KeptGeneration>>,
    pub(crate) growth: Mutex<GrowthSample>,
    pub(crate) metrics: StoreMetrics,
    next_number: AtomicU64,
    state: Mutex<ThreadState>,
    changed: Condvar,
    poisoned: AtomicBool,
    stopping: AtomicBool,
    /// Sizes in bytes: of the segment that is being written, of the segments that wait for a flush,
    /// and of the checkpoint.
    pub(crate) journal_bytes: AtomicU64,
    pub(crate) frozen_journal_bytes: AtomicU64,
    pub(crate) checkpoint_bytes: AtomicU64,
    /// Size in bytes of the spare segment; 0 if there is none.
    pub(crate) spare_bytes: AtomicU64,
    /// Size in bytes of the runs of an open ingest.
    pub(crate) ingest_bytes: AtomicU64,
    pub(crate) disk_space: DiskSpace,
    pub(crate) last_reserve: LastReserve,
    /// The number of the last commit. It changes while the committed state is locked.
    pub(crate) commit: AtomicU64,
    /// The last commit for which a checkpoint was requested. A backup must contain it.
    pub(crate) backup_commit: AtomicU64,
    /// Changes with each start, and with each change of the manifest that a replay of the journal
    /// would not repeat. It changes while the manifest is locked.
    pub(crate) lineage: AtomicU64,
    /// A random number of this start.
    pub(crate) life: u64,
    /// The number of keys that compactions have written.
    pub(crate) rewritten_keys: AtomicU64,
    /// The number of readings since startup that contradicted a known version.
    pub(crate) conflicts: AtomicU64,
}

impl SharedEngine {
    pub(crate) fn new(
        files: Arc<dyn Files>,
        hold: Weak<DirLock>,
        options: DiskOptions,
        recovered: Recovered,
        background: Background,
    ) -> Result<Self, StoreError> {
        let manifest = recovered.manifest;
        let checkpoint_bytes = match manifest.checkpoint {
            0 => 0,
            number => files.open_file(&checkpoint::name(number))?.len()?,
        };
        let cold_epochs_bytes = match manifest.epochs {
            0 => 0,
            number => files.open_file(&cold_epochs::name(number))?.len()?,
        };
        let lacks_lines = manifest.may_lack_lines() && recovered.committed.reading_ids() > 0;
        let has_unloaded = !filters::unloaded(&recovered.version.runs).is_empty();
        let life = random();
        Ok(Self {
            totals: TotalsCache::new(options.totals_bytes_max()),
            conflicts: AtomicU64::new(0),
            hold,
            is_read_only: false,
            options,
            lacks_ledger: manifest.lacks_ledger(),
            lacks_lines,
            background,
            committed: RwLock::new(recovered.committed),
            version: RwLock::new(Arc::new(recovered.version)),
            spare_memtable: Mutex::default(),
            count_cache: Mutex::new(CountCache::new(options.counts_bytes_max())),
            usage_cache: Mutex::default(),
            filters: recovered.filters,
            obsolete: Mutex::default(),
            next_number: AtomicU64::new(manifest.next_number),
            manifest: Mutex::new(manifest),
            generation: Mutex::new(generation::read(&*files)?),
            growth: Mutex::new(GrowthSample::new(Instant::now())),
            metrics: StoreMetrics::new(),
            files,
            state: Mutex::new(ThreadState {
                flush: recovered.flush.map(Arc::new),
                compacting: has_unloaded,
                compaction_waits: false,
                flush_waits: false,
                stop: StopRequest::No,
                purge: Purge::default(),
                error: None,
            }),
            changed: Condvar::new(),
            poisoned: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            journal_bytes: AtomicU64::new(0),
            frozen_journal_bytes: AtomicU64::new(0),
            checkpoint_bytes: AtomicU64::new(checkpoint_bytes + cold_epochs_bytes),
            spare_bytes: AtomicU64::new(0),
            ingest_bytes: AtomicU64::new(0),
            disk_space: DiskSpace::default(),
            last_reserve: LastReserve::default(),
            commit: AtomicU64::new(0),
            backup_commit: AtomicU64::new(0),
            lineage: AtomicU64::new(life),
            life,
            rewritten_keys: AtomicU64::new(0),
        })
    }

    /// Returns the current version.
    pub(crate) fn version(&self) -> Arc<Version> {
        Arc::clone(&self.version.read())
    }

    /// Checks that this process still holds the data directory. Called before files in it are made,
    /// written or removed, and after every write that is acknowledged.
    pub(crate) fn check_dir(&self) -> Result<(), StoreError> {
        DirLock::look_if_held(&self.hold)
    }

    /// Like [`Self::check_dir`], but skips the check if a recent one succeeded: consecutive commits
    /// check after each write already.
    pub(crate) fn check_dir_before_append(&self) -> Result<(), StoreError> {
        DirLock::look_if_stale(&self.hold)
    }

    /// Replaces the manifest by what `change` makes of it, on disk first. Files that it no longer
    /// contains may be removed afterwards. The manifest is locked as long as the result lives.
    pub(crate) fn change_manifest(
        &self,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<MutexGuard<'_, Manifest>, StoreError> {
        let manifest = self.reorganize(change)?;
        self.lineage.fetch_add(1, Ordering::Relaxed);
        Ok(manifest)
    }

    /// Like [`Self::change_manifest`], for a flush or a compaction that changes no content. So the
    /// earlier files, with the journal, still give every later commit.
    pub(crate) fn reorganize(
        &self,
        change: impl FnOnce(&mut Manifest),
    ) -> Result<MutexGuard<'_, Manifest>, StoreError> {
        let mut manifest = self.manifest.lock();
        let mut next = manifest.clone();
        change(&mut next);
        next.next_number = self.next_number.load(Ordering::Relaxed);
        // An error, not a panic: the stored manifest may have been wrong despite its checksum.
        if let Some(detail) = next.broken_invariant(&manifest) {
            let path = self.files.path(&format!("{}{TEMPORARY}", manifest::NAME));
            return Err(StoreError::Unsound { path, detail });
        }
        self.check_dir()?;
        next.write(&*self.files)?;
        self.check_dir()?;
        *manifest = next;
        Ok(manifest)
    }

    /// Replaces the checkpoint and adds a run. `write` writes both, under the given numbers of run
    /// and checkpoint, and changes the manifest last. Before that the files are not part of the
    /// store: if there is no space they are removed.
    pub(crate) fn replace_checkpoint(
        &self,
        write: impl FnOnce(u64, u64) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let old = self.manifest.lock().clone();
        let of_run = self.take_number()?;
        let of_checkpoint = self.take_number()?;
        self.or_discard(&run::name(of_run), || {
            let name = checkpoint::name(of_checkpoint);
            self.or_discard(&name, || write(of_run, of_checkpoint))
        })?;
        if old.epochs != 0 {
            self.files.remove_file(&cold_epochs::name(old.epochs))?;
        }
        match old.checkpoint {
            0 => Ok(()),
            old => self.files.remove_file(&checkpoint::name(old)),
        }
    }

    /// Replaces the version by what `change` makes of it.
    pub(crate) fn change_version(&self, change: impl FnOnce(&mut Version)) {
        let mut version = self.version.write();
        let mut next = Version::clone(&version);
        change(&mut next);
        let old = std::mem::replace(&mut *version, Arc::new(next));
        // Its last user frees its memtables, which no reader should wait for.
        drop(version);
        drop(old);
    }

    /// Takes a number for a new run or checkpoint. Checks the lock on the data directory, because
    /// the caller makes the file next and must not overwrite a file of another process.
    pub(crate) fn take_number(&self) -> Result<u64, StoreError> {
        self.check_dir()?;
        Ok(self.next_number.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ThreadState> {
        self.state.lock()
    }

    /// Waits until the state may have changed.
    pub(crate) fn wait(&self, state: &mut MutexGuard<'_, ThreadState>) {
        match self.background {
            Background::Threads => self.changed.wait(state),
            #[cfg(any(test, feature = "test-util"))]
            Background::Waiters => {
                MutexGuard::unlocked(state, || crate::disk::sim_disk::step(self))
            }
        }
    }

    /// Waits until the state may have changed, or until `deadline`. Returns whether the deadline
    /// has passed.
    pub(crate) fn wait_until(
        &self,
        state: &mut MutexGuard<'_, ThreadState>,
        deadline: Instant,
    ) -> bool {
        self.changed.wait_until(state, deadline).timed_out()
    }

    /// Wakes all waiting threads.
    pub(crate) fn notify(&self) {
        self.changed.notify_all();
    }

    /// Makes the threads stop.
    pub(crate) fn stop(&self, stop: StopRequest) {
        self.state().stop = stop;
        self.stopping.store(true, Ordering::Release);
        self.notify();
    }

    /// Whether a compaction must be cancelled.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Whether the store is poisoned.
    pub(crate) fn is_poisoned(&self) -> bool {
        self.poisoned.load(Ordering::Acquire)
    }

    /// Poisons the store.
    pub(crate) fn poison(&self) {
        self.poisoned.store(true, Ordering::Release);
        self.wake();
    }

    /// Poisons the store. The writer's next call returns the error.
    pub(crate) fn fail(&self, error: StoreError) {
        tracing::error!(%error, "store failed");
        self.state().error.get_or_insert(error);
        self.poison();
    }

    /// Runs `work` on a background thread. A panic poisons the store, so that no thread waits
    /// forever for the panicked one.
    pub(crate) fn watched(&self, task: Task, work: fn(&Self)) {
        if let Err(detail) = supervisor::catch(task, || work(self)) {
            let thread = task.name();
            self.fail(StoreError::Panicked { thread, detail });
        }
    }

    /// Returns an error if the store is poisoned: the first time the cause, if the writer has not
    /// received it yet.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        if self.is_poisoned() {
            return Err(self.state().error.take().unwrap_or(StoreError::Poisoned));
        }
        Ok(())
    }

    /// Waits until no memtable is frozen, then checks the lock on the data directory, since the
    /// wait may have been long. Does not wait for a flush that waits for space.
    pub(crate) fn wait_for_flush(&self) -> Result<(), StoreError> {
        let mut state = self.state();
        let is_due = state.flush.is_some();
        let begun = Instant::now();
        while state.flush.is_some() && !self.is_poisoned() {
            if state.flush_waits {
                self.check_space()?;
            }
            self.wait(&mut state);
        }
        drop(state);
        if is_due {
            self.metrics.stalls.record(begun.elapsed());
        }
        self.check()?;
        self.check_dir()
    }

    /// Adds to the size of the open ingest's runs.
    pub(crate) fn add_ingest_bytes(&self, bytes: u64) {
        self.ingest_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts from the size of the open ingest's runs.
    pub(crate) fn remove_ingest_bytes(&self, bytes: u64) {
        self.ingest_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Wakes all waiting threads, including those that are about to wait.
    pub(crate) fn wake(&self) {
        // A thread that checked the state under the lock before now waits already, so the
        // notification reaches it.
        drop(self.state());
        self.notify();
    }
}
