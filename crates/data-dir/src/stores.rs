//! Opens the store in a directory.
//!
//! Invariant: a store is opened for writing only by the counter that owns it.

use std::path::Path;

use tokio::time::Instant;

use crate::DirError;
use crate::partition_dirs::refuse_file;
use headcount_runtime::clock::now_ms;
use headcount_store::data_dir::{DataDir, ExpectedOwner, LOCAL_COUNTER, ReadOnlyDir};
use headcount_store::disk::{DiskOptions, DiskReader, DiskStore};
use headcount_store::{Store, StoreError, StoreReader};

/// State of an opened store.
#[derive(Debug, Clone, Copy)]
pub struct Opened {
    /// Whether the store is complete.
    pub complete: bool,
    /// Whether the store has ever applied a batch.
    pub holds_position: bool,
}

/// Opens the store in the data directory; creates it if it is missing.
pub fn open_store(
    path: &Path,
    memory_bytes: usize,
    owner: &ExpectedOwner,
) -> Result<(DiskStore, Opened), DirError> {
    let started = Instant::now();
    let dir = DataDir::open(path, owner)?;
    let store = open_disk(dir, memory_bytes)?;
    let reader = store.reader();
    let opened = {
        let committed = reader.committed();
        let took_ms = started.elapsed().as_millis() as u64;
        tracing::info!(
            tenants = committed.tenants(),
            items = committed.items(),
            readings = committed.reading_ids(),
            complete = committed.complete(),
            took_ms,
            "store opened"
        );
        Opened {
            complete: committed.complete(),
            holds_position: !committed.position().is_empty(),
        }
    };
    Ok((store, opened))
}

fn open_disk(dir: DataDir, memory_bytes_max: usize) -> Result<DiskStore, StoreError> {
    DiskStore::open(dir, options(memory_bytes_max))
}

/// The options of a store with this much memory.
pub fn options(memory_bytes_max: usize) -> DiskOptions {
    DiskOptions {
        memory_bytes_max,
        ..DiskOptions::default()
    }
}

/// Opens the store of a service that runs alone; creates it if it is missing.
pub fn open_local(dir: &Path, memory_bytes: usize) -> Result<(DiskStore, Opened), DirError> {
    let owner = ExpectedOwner {
        cluster: None,
        counter: LOCAL_COUNTER.into(),
        adopt: false,
        now_ms: now_ms(),
    };
    open_store(dir, memory_bytes, &owner)
}

/// Opens the existing store of counter `name`.
pub fn open_existing(path: &Path, memory_bytes: usize, name: &str) -> Result<DiskStore, DirError> {
    refuse_file(path, "--data-dir")?;
    let dir = DataDir::open_existing(path)?;
    let owner = &dir.identity().counter;
    if owner != name {
        return Err(DirError::Setting {
            key: "data-dir",
            detail: format!("{} belongs to counter {owner}", path.display()),
        });
    }
    Ok(open_disk(dir, memory_bytes)?)
}

/// Opens the store of a directory that is only read.
pub(crate) fn open_reader(
    dir: &ReadOnlyDir,
    options: DiskOptions,
) -> Result<DiskReader, StoreError> {
    DiskReader::open(dir, options)
}
