//! The stores under test, and short functions for their operations.
//!
//! Invariant: the memtable of a disk store has a few dozen keys, so that every longer test includes
//! flushes and compactions.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use headcount_model::{
    BatchId, Epoch, ItemHash, Partition, Partitioning, Position, TenantItems, TenantName,
    TenantRange,
};
use headcount_store::data_dir::{DataDir, ExpectedOwner};
use headcount_store::disk::{DiskOptions, DiskStore};
use headcount_store::memory::MemoryStore;
use headcount_store::verify::recount;
use headcount_store::{Snapshot, Store, StoreError, StoreReader, StoreShape, TenantCounts};
use tempfile::TempDir;

/// Number of partitions of a store in the tests that take only one shape.
pub const PARTITIONS: u16 = 3;

pub fn shape() -> StoreShape {
    shape_of(PARTITIONS)
}

fn shape_of(partitions: u16) -> StoreShape {
    StoreShape {
        partitioning: Partitioning::new(partitions).expect("valid"),
    }
}

/// Options with memtables of 28 keys.
pub fn tiny() -> DiskOptions {
    DiskOptions {
        memory_bytes_max: 2 * 32 * 48,
        segment_bytes_max: 16 * 1024,
        journal_ahead_bytes: 4096,
        ..DiskOptions::default()
    }
}

pub fn owner() -> ExpectedOwner {
    ExpectedOwner {
        cluster: None,
        counter: "counter-1".to_owned(),
        adopt: false,
        partitioning: shape().partitioning,
        now_ms: 1_700_000_000_000,
    }
}

pub fn open_disk(path: &Path) -> Result<DiskStore, StoreError> {
    open_shaped(path, shape())
}

fn open_shaped(path: &Path, shape: StoreShape) -> Result<DiskStore, StoreError> {
    let owner = ExpectedOwner {
        partitioning: shape.partitioning,
        ..owner()
    };
    DiskStore::open(DataDir::open(path, &owner)?, shape, tiny())
}

/// Creates and reopens a store under test.
pub trait Harness {
    type Store: Store;
    /// The number of partitions within the store.
    const PARTITIONS: u16;
    /// Creates a store.
    fn make() -> (Self, Self::Store)
    where
        Self: Sized;
    /// Returns the store after a crash; `None` if it does not survive one.
    fn crash(&mut self, store: Self::Store) -> Result<Self::Store, Self::Store>;
    /// Returns the store after a clean close.
    fn close(&mut self, store: Self::Store) -> Result<Self::Store, Self::Store>;
}

pub struct InMemory<const N: u16>;

impl<const N: u16> Harness for InMemory<N> {
    type Store = MemoryStore;
    const PARTITIONS: u16 = N;

    fn make() -> (Self, MemoryStore) {
        (Self, MemoryStore::new(shape_of(N)))
    }

    fn crash(&mut self, store: MemoryStore) -> Result<MemoryStore, MemoryStore> {
        Err(store)
    }

    fn close(&mut self, store: MemoryStore) -> Result<MemoryStore, MemoryStore> {
        Err(store)
    }
}

pub struct OnDisk<const N: u16> {
    dir: TempDir,
}

impl<const N: u16> Harness for OnDisk<N> {
    type Store = DiskStore;
    const PARTITIONS: u16 = N;

    fn make() -> (Self, DiskStore) {
        let dir = tempfile::tempdir().expect("a directory");
        let store = open_shaped(dir.path(), shape_of(N)).expect("a new store");
        (Self { dir }, store)
    }

    fn crash(&mut self, store: DiskStore) -> Result<DiskStore, DiskStore> {
        drop(store);
        Ok(open_shaped(self.dir.path(), shape_of(N)).expect("it recovers"))
    }

    fn close(&mut self, store: DiskStore) -> Result<DiskStore, DiskStore> {
        store.close().expect("it closes");
        Ok(open_shaped(self.dir.path(), shape_of(N)).expect("it opens"))
    }
}

/// Creates a test of each of these functions for every store: with one partition, which is the only
/// shape that the program creates, and with three.
macro_rules! for_every_store {
    ($($test:ident),* $(,)?) => {
        mod memory_store_of_one_partition {
            $(#[test] fn $test() { super::$test::<$crate::harness::InMemory<1>>(); })*
        }
        mod disk_store_of_one_partition {
            $(#[test] fn $test() { super::$test::<$crate::harness::OnDisk<1>>(); })*
        }
        mod memory_store {
            $(#[test] fn $test() { super::$test::<$crate::harness::InMemory<3>>(); })*
        }
        mod disk_store {
            $(#[test] fn $test() { super::$test::<$crate::harness::OnDisk<3>>(); })*
        }
    };
}
pub(crate) use for_every_store;

pub fn tenant(name: &str) -> TenantName {
    TenantName::new(name).expect("a valid name")
}

pub fn batch(partition: u16, sequence: u64) -> BatchId {
    BatchId {
        partition: Partition(partition),
        epoch: Epoch(9),
        sequence,
    }
}

/// Inserts ids into their partitions and returns how many were new.
pub fn insert(store: &mut impl Store, name: &str, ids: &[u32]) -> Result<u64, StoreError> {
    let partitioning = store.reader().committed().partitioning();
    let mut added = 0;
    for partition in partitioning.all() {
        let hashes: Vec<ItemHash> = ids
            .iter()
            .map(|id| ItemHash::of_id(&id.to_string()))
            .filter(|hash| partitioning.of_tenant(name).of(hash) == partition)
            .collect();
        added += store.insert(partition, &tenant(name), &hashes)?;
    }
    Ok(added)
}

/// The count of a tenant over all partitions.
pub fn count(reader: &impl StoreReader, name: &str) -> u64 {
    reader.count(&tenant(name)).expect("read")
}

/// The names and counts of up to `limit` tenants with a prefix, after a name.
pub fn list(
    reader: &impl StoreReader,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Vec<(String, u64)> {
    let range = TenantRange {
        prefix: prefix.to_owned(),
        after: after.map(str::to_owned),
        limit,
    };
    let listed = reader.list(&reader.committed(), &range);
    let listed = listed.finish().expect("read").into_iter();
    let count = |(name, counts): TenantCounts| (name.to_string(), counts.iter().sum());
    listed.map(count).collect()
}

/// All items of a snapshot, in its order.
pub fn items(snapshot: Snapshot) -> Vec<(TenantName, ItemHash)> {
    let items = snapshot.items.map(|items| items.expect("intact"));
    let each = |items: TenantItems| {
        let hashes = items.hashes.into_iter();
        hashes.map(move |hash| (items.tenant.tenant().into(), hash))
    };
    items.flat_map(each).collect()
}

/// The hashes of ids.
pub fn hashes(ids: impl IntoIterator<Item = u32>) -> Vec<ItemHash> {
    let hash = |id: u32| ItemHash::of_id(&id.to_string());
    ids.into_iter().map(hash).collect()
}

/// Adds ids of a tenant to the open ingest.
pub fn ingest(store: &mut impl Store, name: &str, ids: impl IntoIterator<Item = u32>) {
    let hashes = hashes(ids);
    store.ingest(&tenant(name), &hashes).expect("ingested");
}

/// Inserts ids of a tenant and commits. Returns how many were new.
pub fn commit(store: &mut impl Store, name: &str, ids: impl IntoIterator<Item = u32>) -> u64 {
    let ids: Vec<u32> = ids.into_iter().collect();
    let added = insert(store, name, &ids).expect("inserted");
    store.commit().expect("committed");
    added
}

/// A position with these batches of one epoch.
pub fn position(sequences: &[u64], checksum: u32) -> Position {
    let mut position = Position::default();
    for sequence in sequences {
        position.record(batch(0, *sequence), checksum);
    }
    position
}

/// Asserts that a recount agrees with all counts.
pub fn verify(store: &impl Store) {
    let report = recount(&store.reader()).expect("recounted");
    assert_eq!(report.differences, []);
    assert_eq!(report.items, store.reader().committed().items());
}

/// The content of all files in a directory.
pub fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    fs::read_dir(dir)
        .expect("listed")
        .map(|entry| {
            let path = entry.expect("listed").path();
            let content = fs::read(&path).expect("read");
            (path, content)
        })
        .collect()
}
