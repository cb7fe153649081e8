//! A small store for damage: the tests and the fuzz targets change the bytes of its files.
//!
//! Invariant: nothing here panics, because fuzz targets use it too.

use std::sync::Arc;

use crate::disk::sim_disk::SimFiles;
use crate::disk::{DiskOptions, DiskStore};
use crate::{Store, StoreError};
use headcount_model::{ItemHash, TenantName};
use headcount_replication::{BatchId, Epoch, Position};

/// Number of items in the sample.
pub(super) const ITEMS: u64 = 100;

/// The options of a store with memtables of 64 keys.
pub(super) fn options() -> DiskOptions {
    DiskOptions {
        memory_bytes_max: 2 * 64 * 48,
        segment_bytes_max: 1 << 20,
        journal_ahead_bytes: 512,
        ..DiskOptions::default()
    }
}

/// Opens such a store.
pub(super) fn open(files: &SimFiles) -> Result<DiskStore, StoreError> {
    DiskStore::open_files(Arc::new(files.clone()), None, options())
}

/// The tenant of an item.
pub(super) fn tenant(item: u64) -> Option<TenantName> {
    TenantName::new(&format!("t{}", item % 3)).ok()
}

/// Counts an item and commits it.
pub(super) fn count(store: &mut DiskStore, item: u64) -> Result<(), StoreError> {
    let Some(tenant) = tenant(item) else {
        return Ok(());
    };
    let hash = ItemHash::of_id(&item.to_string());
    store.insert(&tenant, &[hash])?;
    let id = BatchId {
        epoch: Epoch(4),
        sequence: item + 1,
    };
    store.record(id, 0);
    store.commit()
}

/// Makes a store with [`ITEMS`] items: a run, a checkpoint, commits in the journal.
pub(super) fn sample(files: &SimFiles) -> Result<DiskStore, StoreError> {
    let mut store = open(files)?;
    let mut earlier = Position::default();
    for epoch in (10..20).map(Epoch) {
        let sequence = 1;
        earlier.record(BatchId { epoch, sequence }, 0);
    }
    store.begin_ingest()?;
    store.finish_ingest(&earlier, false)?;
    for item in 0..ITEMS {
        count(&mut store, item)?;
        // Makes the files deterministic, except for the salt of the journal.
        store.settle()?;
    }
    Ok(store)
}
