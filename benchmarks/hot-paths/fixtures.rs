//! The input of the cases: items, bodies, batches and stores, the same in every run.
//!
//! Invariant: nothing here is random, and a store has finished its background work before a case
//! gets it, so every measurement starts from the same state.

use headcount_counter::apply;
use headcount_model::{ItemHash, TenantItems, TenantName};
use headcount_replication::{Batch, BatchId, Epoch};
use headcount_store::Store;
use headcount_store::data_dir::{DataDir, ExpectedOwner, LOCAL_COUNTER};
use headcount_store::disk::{DiskOptions, DiskStore};
use headcount_store::memory::MemoryStore;
use std::ops::Range;
use tempfile::TempDir;

/// Number of items in a large body and in a batch.
pub const ITEMS: u32 = 1_000;

/// Number of tenants over which items are distributed.
const TENANTS: u32 = 10;

/// Memory of a store whose memtables hold 3,584 keys: a few thousand items make several runs.
pub const SMALL_MEMORY_BYTES: usize = 2 * 4_096 * 48;

/// Number of keys in such a memtable.
pub const SMALL_TABLE_KEYS: u32 = 3_584;

/// The id of the item `number`, as long as a UUID.
pub fn id(number: u32) -> String {
    format!("018f3c5e-7b2a-7c31-9d4e-{number:012x}")
}

/// The tenant of the item `number`.
pub fn tenant(number: u32) -> TenantName {
    TenantName::new(&format!("tenant-{}", number % TENANTS)).expect("valid")
}

/// The item `number` as JSON.
pub fn item_json(number: u32) -> String {
    let id = id(number);
    let tenant = tenant(number);
    format!(r#"{{"id":"{id}","tenant":"{}"}}"#, tenant.as_str())
}

/// A body that is an array of [`ITEMS`] items.
pub fn array() -> Vec<u8> {
    let items: Vec<String> = (0..ITEMS).map(item_json).collect();
    format!("[{}]", items.join(",")).into_bytes()
}

/// The same items, one per line.
pub fn ndjson() -> Vec<u8> {
    let lines: Vec<String> = (0..ITEMS).map(|item| item_json(item) + "\n").collect();
    lines.concat().into_bytes()
}

/// Items by tenant.
pub fn groups(items: Range<u32>) -> Vec<TenantItems> {
    (0..TENANTS)
        .map(|tenant_number| TenantItems {
            tenant: tenant(tenant_number).into(),
            hashes: items
                .clone()
                .filter(|item| item % TENANTS == tenant_number)
                .map(|item| ItemHash::of_id(&id(item)))
                .collect(),
        })
        .collect()
}

/// The id of the batch `sequence` of the only epoch.
pub fn batch_id(sequence: u64) -> BatchId {
    BatchId {
        epoch: Epoch(7),
        sequence,
    }
}

/// A batch of these items. Its sequence is derived from them.
pub fn batch(items: Range<u32>) -> Batch {
    let sequence = u64::from(items.start) + 1;
    Batch::new(batch_id(sequence), 1_700_000_000_000, groups(items))
}

/// An in-memory store with the first `items` items.
pub fn memory_store(items: u32) -> MemoryStore {
    let mut store = MemoryStore::default();
    apply(&mut store, &batch(0..items)).expect("memory never fails");
    store.commit().expect("memory never fails");
    store
}

/// A complete in-memory store with [`ITEMS`] items.
pub fn complete() -> MemoryStore {
    let mut store = memory_store(ITEMS);
    store.set_complete(true);
    store.commit().expect("memory never fails");
    store
}

/// A store in a temporary directory, which is removed with it.
pub struct Disk {
    /// The store.
    pub store: DiskStore,
    /// Declared after the store, so that it is removed after the store is closed.
    _dir: TempDir,
}

/// A store on disk with the first `items` items. One memtable is committed after the other: each
/// full memtable except the last becomes a run, and four runs are compacted into one.
pub fn disk_store(memory_bytes_max: usize, items: u32) -> Disk {
    let dir = tempfile::tempdir().expect("a directory");
    let owner = ExpectedOwner {
        cluster: Some(1),
        counter: LOCAL_COUNTER.to_owned(),
        adopt: false,
        now_ms: 0,
    };
    let data_dir = DataDir::open(dir.path(), &owner).expect("opens");
    let options = DiskOptions {
        memory_bytes_max,
        ..DiskOptions::default()
    };
    let mut store = DiskStore::open(data_dir, options).expect("opens");
    let mut first = 0;
    while first < items {
        let next = (first + SMALL_TABLE_KEYS).min(items);
        apply(&mut store, &batch(first..next)).expect("applies");
        store.commit().expect("commits");
        store.settle().expect("settles");
        first = next;
    }
    Disk { store, _dir: dir }
}
