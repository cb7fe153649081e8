//! The stores under test, and short functions for their operations.
//!
//! Invariant: the memtable of a disk store has a few dozen keys, so that every longer test includes
//! flushes and compactions.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use headcount_model::{ItemHash, TenantItems, TenantName, TenantRange};
use headcount_replication::{BatchId, Epoch, Position};
use headcount_store::data_dir::{DataDir, ExpectedOwner};
use headcount_store::disk::{DiskOptions, DiskStore};
use headcount_store::memory::MemoryStore;
use headcount_store::verify::recount;
use headcount_store::{Snapshot, Store, StoreError, StoreReader, StoredCount};
use tempfile::TempDir;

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
        now_ms: 1_700_000_000_000,
    }
}

pub fn open_disk(path: &Path) -> Result<DiskStore, StoreError> {
    DiskStore::open(DataDir::open(path, &owner())?, tiny())
}

/// Creates and reopens a store under test.
pub trait Harness {
    type Store: Store;
    /// Creates a store.
    fn make() -> (Self, Self::Store)
    where
        Self: Sized;
    /// Returns the store after a crash; `None` if it does not survive one.
    fn crash(&mut self, store: Self::Store) -> Result<Self::Store, Self::Store>;
    /// Returns the store after a clean close.
    fn close(&mut self, store: Self::Store) -> Result<Self::Store, Self::Store>;
}

pub struct InMemory;

impl Harness for InMemory {
    type Store = MemoryStore;

    fn make() -> (Self, MemoryStore) {
        (Self, MemoryStore::default())
    }

    fn crash(&mut self, store: MemoryStore) -> Result<MemoryStore, MemoryStore> {
        Err(store)
    }

    fn close(&mut self, store: MemoryStore) -> Result<MemoryStore, MemoryStore> {
        Err(store)
    }
}

pub struct OnDisk {
    dir: TempDir,
}

impl Harness for OnDisk {
    type Store = DiskStore;

    fn make() -> (Self, DiskStore) {
        let dir = tempfile::tempdir().expect("a directory");
        let store = open_disk(dir.path()).expect("a new store");
        (Self { dir }, store)
    }

    fn crash(&mut self, store: DiskStore) -> Result<DiskStore, DiskStore> {
        drop(store);
        Ok(open_disk(self.dir.path()).expect("it recovers"))
    }

    fn close(&mut self, store: DiskStore) -> Result<DiskStore, DiskStore> {
        store.close().expect("it closes");
        Ok(open_disk(self.dir.path()).expect("it opens"))
    }
}

/// Creates a test of each of these functions for every store.
macro_rules! for_every_store {
    ($($test:ident),* $(,)?) => {
        mod memory_store {
            $(#[test] fn $test() { super::$test::<$crate::harness::InMemory>(); })*
        }
        mod disk_store {
            $(#[test] fn $test() { super::$test::<$crate::harness::OnDisk>(); })*
        }
    };
}
pub(crate) use for_every_store;

pub fn tenant(name: &str) -> TenantName {
    TenantName::new(name).expect("a valid name")
}

/// A batch of one of a few epochs, which are numbered from 0.
pub fn batch(epoch: u16, sequence: u64) -> BatchId {
    BatchId {
        epoch: Epoch(9 + u128::from(epoch)),
        sequence,
    }
}

/// Inserts ids and returns how many were new.
pub fn insert(store: &mut impl Store, name: &str, ids: &[u32]) -> Result<u64, StoreError> {
    let hashes = ids.iter().map(|id| ItemHash::of_id(&id.to_string()));
    store.insert(&tenant(name), &Vec::from_iter(hashes))
}

/// The count of a tenant.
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
    let count = |(name, count): StoredCount| (name.to_string(), count);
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
