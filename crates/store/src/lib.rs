//! The contract of a counter's store: it keeps keys, counts and position, and changes them
//! atomically.
//!
//! Invariant: readers always see the complete state of one commit (the [`CommittedState`]). A
//! reopened store holds the last commit that returned, or a later one that was in progress, never a
//! part of one.
//!
//! One test suite, `tests/store`, checks the contract of [`Store`] against every implementation.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests start what they test")
)]

pub mod data_dir;
pub mod disk;
mod error;
mod fs;
#[cfg(any(test, feature = "test-util"))]
pub mod memory;
pub mod origin;
mod state;
pub mod usage;
mod util;
pub mod verify;

pub use error::StoreError;
pub use fs::dir_lock::LOCK as LOCK_FILE;
pub use fs::open_dir::make_dir;
pub use state::committed_state::CommittedState;
pub use state::key::{KEY_BYTES, Key};
pub use state::tenants::TenantNumber;
use state::write_batch::WriteBatch;
use usage::{MayContinue, Scan, UsageOf};
#[cfg(feature = "test-util")]
pub use util::hash::repeat_seeds;

use std::sync::Arc;

use parking_lot::RwLockReadGuard;

use headcount_model::{
    AskedItems, FoundItems, GroupName, Growth, ItemHash, MeterAnswer, MeterQuestion, Miss, NewBits,
    PurgeProgress, ReadingBatch, TenantItems, TenantName, TenantRange,
};
use headcount_replication::{BatchId, BatchVerdict, KeptGeneration, Position};

/// Disk space and memory that a store uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Size of the store's files, in bytes.
    pub disk_bytes: u64,
    /// Free space on the store's file system, in bytes, if the file system reports it.
    pub disk_free_bytes: Option<u64>,
    /// Memory that grows with the number of keys, in bytes: memtables, filters, indexes.
    pub memory_bytes: u64,
    /// Number of sorted runs; 0 for a store without runs.
    pub runs: u64,
    /// The memory limit that would keep posts fast, if the store has outgrown its current limit.
    pub memory_wanted_bytes: Option<u64>,
    /// Readings since startup that had the revision and a meter of a known version, but other
    /// values or dimensions.
    pub conflicts: u64,
}

/// The outcome of [`Store::insert_readings`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InsertedReadings {
    /// The number of ids that were absent.
    pub new: u64,
    /// Marks the first reading of each of those ids, by its index.
    pub marks: NewBits,
    /// The number of readings that change a record.
    pub changed: u64,
    /// The readings that may not take effect as sent, ascending by index, with the reasons.
    pub misses: Vec<(usize, Miss)>,
}

impl InsertedReadings {
    fn none_of(readings: &ReadingBatch) -> Self {
        Self {
            new: 0,
            marks: NewBits::none_of(readings.len()),
            changed: 0,
            misses: Vec::new(),
        }
    }
}

/// A counter's store. One task owns it; any number of [`StoreReader`]s read its last commit.
///
/// Contract:
/// - [`insert_all`](Self::insert_all) and [`record`](Self::record) add to the write batch. The
///   writer sees its staged changes (an id that is staged twice is new once); readers see them only
///   after [`commit`](Self::commit) returns.
/// - `commit` makes the write batch durable and visible atomically. It survives a crash of the
///   machine. A commit of an empty write batch costs nothing.
/// - A tenant's count always equals the number of its ids, less its voids.
/// - Sightings are keys like ids, in groups of their own. They are in no count, list, total or
///   growth. The caller must insert a sighting's id in the same commit.
/// - The same holds for voids. A voided id is in no count and no usage.
/// - The ids of readings are keys, in no count. A reading is a version of such an id, and is new if
///   it changes the [current versions](headcount_model::Versions) or adds the id's text. The caller
///   must insert or ingest the id with the reading. An insert with readings does not set `marks`.
/// - A mark erases its tenant: readers and snapshots see none of its other keys, and inserts and
///   ingests drop them.
/// - A snapshot of another store is ingested by [`begin_ingest`](Self::begin_ingest), any number of
///   [`ingest`](Self::ingest), and [`finish_ingest`](Self::finish_ingest). Inserts, records and
///   commits may happen between these calls. Neither readers nor `insert` nor `judge` see the
///   ingested state before it is finished. Its keys, counts and position become durable and visible
///   in one atomic step: after a crash, the store has all of them or none. A key that is both
///   inserted and ingested counts once. An unfinished ingest is lost when the store is closed or
///   dropped.
/// - The generation is independent of commits: [`set_generation`](Self::set_generation) is not part
///   of a commit, and snapshots do not contain the generation. It identifies this one store and is
///   kept with the store's files.
/// - After an error the store is poisoned (see [`StoreError`]). The exception is
///   [`StoreError::Full`]: it discards the write batch or the unfinished ingest, and the store
///   stays usable. A full store may still commit a write batch of only marks, and purge.
pub trait Store: Send + 'static {
    /// The handle that readers use.
    type Reader: StoreReader;

    /// Inserts the `items` that are absent and returns their number. Of duplicates within `items`,
    /// one counts. `marks` marks each item that was absent, by its index among all `items`.
    ///
    /// # Errors
    /// When the seen-set cannot be read, or when the store is poisoned.
    fn insert_all(
        &mut self,
        items: &[TenantItems],
        marks: Option<&mut NewBits>,
    ) -> Result<u64, StoreError>;

    /// Inserts the ids of `readings` that are absent, and the readings that change a record.
    ///
    /// # Errors
    /// The same as those of [`insert_all`](Self::insert_all).
    fn insert_readings(&mut self, readings: &ReadingBatch) -> Result<InsertedReadings, StoreError>;

    /// Takes the number of corrections since the last call: inserted versions that changed or
    /// voided a known reading without a conflict.
    fn take_corrections(&mut self) -> u64;

    /// Does the same as [`insert_all`](Self::insert_all) for one tenant.
    ///
    /// # Errors
    /// The same as those of `insert_all`.
    fn insert(&mut self, group: &GroupName, hashes: &[ItemHash]) -> Result<u64, StoreError> {
        let items = TenantItems {
            tenant: group.clone(),
            hashes: hashes.iter().copied().collect(),
        };
        self.insert_all(&[items], None)
    }

    /// Checks a batch against the position, including staged records. If the position cannot be
    /// read, here or in [`record`](Self::record), the next commit fails.
    fn judge(&self, id: BatchId, checksum: u32) -> BatchVerdict;

    /// Records a batch as applied.
    fn record(&mut self, id: BatchId, checksum: u32);

    /// Sets whether this store is complete: whether it has everything that it should have.
    fn set_complete(&mut self, complete: bool);

    /// Makes the write batch durable and visible.
    ///
    /// # Errors
    /// [`StoreError::Full`] when there is no space for the write batch: it is discarded, the writer
    /// sees the same state as readers, and the discarded changes do not reappear, not even after a
    /// crash. Any other error when a write or flush failed; the state on disk is then unknown until
    /// the store is opened again.
    fn commit(&mut self) -> Result<(), StoreError>;

    /// Begins to ingest a snapshot of another store. An ingest that is already open is abandoned.
    ///
    /// # Errors
    /// When the store is poisoned.
    fn begin_ingest(&mut self) -> Result<(), StoreError>;

    /// Adds keys of `group` to the open ingest. Memory use is bounded. Keys may come in any order,
    /// repeatedly, and may already be in the store.
    ///
    /// # Errors
    /// [`StoreError::NoIngest`] when no ingest is open; other errors when the keys cannot be
    /// written or the seen-set cannot be read.
    fn ingest(&mut self, group: &GroupName, hashes: &[ItemHash]) -> Result<(), StoreError>;

    /// Like [`ingest`](Self::ingest), for readings. Their ids are keys, and are ingested as such.
    ///
    /// # Errors
    /// The same.
    fn ingest_readings(&mut self, readings: &ReadingBatch) -> Result<(), StoreError>;

    /// Commits the write batch, as [`commit`](Self::commit) does. Then makes the ingested keys
    /// durable and visible, together with the union of the store's position and `position`. If
    /// `complete` is true, the store becomes complete in the same step; otherwise its completeness
    /// does not change. The call takes time in proportion to the number of ingested keys that were
    /// absent. Readers are not blocked meanwhile.
    ///
    /// # Errors
    /// [`StoreError::NoIngest`] when no ingest is open; other errors when a write or flush failed
    /// or the seen-set cannot be read.
    fn finish_ingest(&mut self, position: &Position, complete: bool) -> Result<(), StoreError>;

    /// Discards the open ingest, if there is one.
    fn abandon_ingest(&mut self);

    /// Stores a generation in place of the previous one. When the call returns, the generation is
    /// visible to readers and survives a crash of the machine. The write batch does not change.
    ///
    /// # Errors
    /// [`StoreError::Full`]: the store keeps the previous generation. Any other error when a write
    /// or flush failed; until the store is opened again, it is unknown which of the two generations
    /// it holds.
    fn set_generation(&mut self, kept: KeptGeneration) -> Result<(), StoreError>;

    /// Begins to write the last commit into files that do not change any more, for a backup.
    /// Neither readers nor the writer see a difference. A store without files has nothing to write.
    ///
    /// # Errors
    /// [`StoreError::Full`] when there is no space; any other error when a write or flush failed.
    fn checkpoint(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Commits the write batch, and begins to remove the keys of erased tenants from all files. If
    /// `reopen` is one of them, its erasure mark is removed last: the name is then as if it was
    /// never used. No replica of a cluster may do that. [`StoreReader::purge_progress`] reports
    /// completion. A purge waits for an open ingest. The inserts between two records or commits all
    /// see the name erased, or all open.
    ///
    /// # Errors
    /// [`StoreError::Full`], with the number of bytes missing; any other error when a write or
    /// flush failed.
    fn purge(&mut self, reopen: Option<&TenantName>) -> Result<(), StoreError>;

    /// Like [`purge`](Self::purge), and also removes the versions of readings that count in no
    /// meter, with the id texts of voided readings. No answer changes.
    ///
    /// # Errors
    /// The same.
    fn purge_readings(&mut self) -> Result<(), StoreError> {
        self.purge(None)
    }

    /// Checks whether the store is usable. A failure in the background or in a reader is reported
    /// here immediately, not only at the next commit.
    ///
    /// # Errors
    /// The cause of the failure, once; [`StoreError::Poisoned`] after that.
    fn check(&self) -> Result<(), StoreError>;

    /// The reason why commits are refused while there is no space on the disk. `None` as soon as
    /// there is space; the store checks this in the background.
    fn full(&self) -> Option<String>;

    /// Makes a handle for readers.
    fn reader(&self) -> Self::Reader;

    /// Closes the store cleanly, so that the next open has nothing to recover. Staged changes are
    /// discarded. Dropping a store without `close` is equivalent to a crash: no commit is lost.
    ///
    /// # Errors
    /// When the last writes failed; opening the store again recovers it.
    fn close(self) -> Result<(), StoreError>;
}

/// A tenant with its count.
pub type StoredCount = (TenantName, u64);

/// A group of any kind with the number of its keys.
pub type GroupCount = (GroupName, u64);

/// All keys of one commit, ascending by group, then by hash. A group with many keys comes in
/// several parts. An error ends the iterator.
pub type AllItems = Box<dyn Iterator<Item = Result<TenantItems, StoreError>> + Send>;

/// The current versions of one commit's readings, and their voids: ascending by tenant, then by
/// hash. The versions of an id are in one batch. An error ends the iterator.
pub type AllReadings = Box<dyn Iterator<Item = Result<ReadingBatch, StoreError>> + Send>;

/// All groups of one commit with their stored counts, ascending. An error ends the iterator.
pub type AllCounts = Box<dyn Iterator<Item = Result<GroupCount, StoreError>> + Send>;

/// A consistent copy of one committed state with its items. The store can be changed while it is
/// read.
pub struct Snapshot {
    /// Totals and position.
    pub committed: CommittedState,
    /// The items that `committed` includes: exactly these, without duplicates.
    pub items: AllItems,
    /// Its readings, which do not count as keys of `committed`.
    pub readings: AllReadings,
    /// Begins to read the counts, to compare them with the items.
    pub counts: Box<dyn FnOnce() -> Result<AllCounts, StoreError> + Send>,
}

impl Snapshot {
    /// Makes a snapshot of those keys and counts that no mark of `committed` hides.
    fn of_visible(
        committed: CommittedState,
        items: impl Iterator<Item = Result<TenantItems, StoreError>> + Send + 'static,
        readings: AllReadings,
        counts: impl FnOnce() -> Result<AllCounts, StoreError> + Send + 'static,
    ) -> Self {
        let erased = Arc::clone(committed.erased());
        let is_shown = move |read: &Result<TenantItems, _>| {
            !read.as_ref().is_ok_and(|group| erased.hides(&group.tenant))
        };
        let erased = Arc::clone(committed.erased());
        let shown = move |all: ReadingBatch| {
            let shown = all.iter().filter(|it| !erased.contains(it.0.as_str()));
            shown.collect()
        };
        let erased = Arc::clone(committed.erased());
        let counts = move || {
            let all = counts()?;
            let shown =
                all.filter(move |read| !read.as_ref().is_ok_and(|(group, _)| erased.hides(group)));
            Ok(Box::new(shown) as AllCounts)
        };
        Self {
            committed,
            items: Box::new(items.filter(is_shown)),
            readings: Box::new(readings.map(move |read| read.map(&shown))),
            counts: Box::new(counts),
        }
    }
}

/// A read that was begun in one commit, and belongs to it however long it takes.
pub enum PendingRead<T> {
    /// Memory was sufficient.
    Known(T),
    /// The read has failed.
    Failed(StoreError),
    /// Reads the disk.
    OnDisk(Box<dyn FnOnce() -> Result<T, StoreError> + Send>),
}

impl<T> From<Result<T, StoreError>> for PendingRead<T> {
    fn from(read: Result<T, StoreError>) -> Self {
        read.map_or_else(Self::Failed, Self::Known)
    }
}

impl<T> PendingRead<T> {
    /// Returns the value in the commit in which the read was begun, independent of later commits.
    /// May read from disk.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn finish(self) -> Result<T, StoreError> {
        match self {
            Self::Known(value) => Ok(value),
            Self::Failed(error) => Err(error),
            Self::OnDisk(read) => read(),
        }
    }
}

impl<T: Send + 'static> PendingRead<T> {
    /// Converts the value, once it is read.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> PendingRead<U> {
        self.zip_with(PendingRead::Known(()), |value, ()| convert(value))
    }

    /// Combines two reads of the same commit.
    pub(crate) fn zip_with<U: Send + 'static, V>(
        self,
        other: PendingRead<U>,
        combine: impl FnOnce(T, U) -> V + Send + 'static,
    ) -> PendingRead<V> {
        match (self, other) {
            (Self::Known(one), PendingRead::Known(other)) => {
                PendingRead::Known(combine(one, other))
            }
            (Self::Failed(error), _) | (_, PendingRead::Failed(error)) => {
                PendingRead::Failed(error)
            }
            (one, other) => {
                PendingRead::OnDisk(Box::new(|| Ok(combine(one.finish()?, other.finish()?))))
            }
        }
    }
}

/// A handle to a store's last commit. It is cheap to clone and can be used while the store changes.
pub trait StoreReader: Clone + Send + Sync + 'static {
    /// Totals and position of the last commit. Hold the guard briefly: commits wait for it.
    /// While it is held, call only methods that take it: others would wait for the waiting commit,
    /// which is a deadlock.
    fn committed(&self) -> RwLockReadGuard<'_, CommittedState>;

    /// Begins to look up an item in the commit of `committed`, a guard that this reader returned.
    /// It reads only memory. The result of the finished look-up and `committed` belong to the same
    /// commit.
    fn look_up(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool>;

    /// Like [`look_up`](Self::look_up), but for whether an id is voided.
    fn look_up_void(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<bool>;

    /// Begins to look up whether an id counts, and whether it is voided.
    fn look_up_both(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenant: &TenantName,
        hash: &ItemHash,
    ) -> PendingRead<(bool, bool)> {
        let is_voided = self.look_up_void(committed, tenant, hash);
        let counts = self.look_up(committed, tenant, hash);
        counts.zip_with(is_voided, |counts, is_voided| (counts, is_voided))
    }

    /// Begins to look up many items with their events, as [`usage`](Self::usage) does.
    fn look_up_many(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        asked: &AskedItems,
    ) -> PendingRead<Scan<FoundItems>>;

    /// The progress of the last [purge](Store::purge). Must not be called while a
    /// [`committed`](Self::committed) is held.
    fn purge_progress(&self) -> PurgeProgress;

    /// Begins to read the counts of `tenants` in the commit of `committed`, a guard that this
    /// reader returned. An unknown tenant has 0. Counts that were read lately are in memory.
    fn counts(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        tenants: &[TenantName],
    ) -> PendingRead<Vec<u64>>;

    /// Begins to list the tenants of `range` in the commit of `committed`, a guard that this reader
    /// returned. A tenant with only readings has the count 0.
    fn list(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        range: &TenantRange,
    ) -> PendingRead<Vec<StoredCount>>;

    /// Begins to read the usage of tenants in the commit of `committed`, a guard that this reader
    /// returned. The read itself is short: a long scan is returned for the caller to run. Counting
    /// new ids needs no scan.
    fn usage(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        asked: &UsageOf,
    ) -> PendingRead<Scan>;

    /// Begins to answer a query about readings, as [`usage`](Self::usage) does. A read that
    /// turns out to be long continues while `may_continue` allows it. Only otherwise is it returned
    /// as a long scan, which starts again.
    fn meters(
        &self,
        committed: &RwLockReadGuard<'_, CommittedState>,
        question: &MeterQuestion,
        may_continue: MayContinue,
    ) -> PendingRead<Scan<MeterAnswer>>;

    /// Returns the count of a tenant in the last commit. May read from disk.
    ///
    /// # Errors
    /// When the disk cannot be read.
    fn count(&self, tenant: &TenantName) -> Result<u64, StoreError> {
        let counts = self.counts(&self.committed(), std::slice::from_ref(tenant));
        Ok(counts.finish()?.iter().sum())
    }

    /// Returns whether the item is in the last commit. May read from disk.
    ///
    /// # Errors
    /// When the seen-set cannot be read.
    fn contains(&self, tenant: &TenantName, hash: &ItemHash) -> Result<bool, StoreError> {
        let look_up = self.look_up(&self.committed(), tenant, hash);
        look_up.finish()
    }

    /// Returns the last commit with all its items. Memory use is bounded.
    ///
    /// # Errors
    /// When the seen-set cannot be read.
    fn snapshot(&self) -> Result<Snapshot, StoreError>;

    /// The generation that was stored last; `None` if none was ever stored. Must not be called
    /// while a [`committed`](Self::committed) is held.
    fn generation(&self) -> Option<KeptGeneration>;

    /// Disk space and memory that the store uses now.
    fn stats(&self) -> StoreStats;

    /// The `limit` tenants to which the commits of the last minutes added most items. Ingested
    /// items are not new. Must not be called while a [`committed`](Self::committed) is held.
    fn growth(&self, limit: usize) -> Growth;
}
