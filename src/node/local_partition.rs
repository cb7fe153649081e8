//! The partitions of `serve`: each has its own store, counter, log and coordinator.
//!
//! Invariant: a store is complete from its creation on, because it gets every batch.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::NodeError;
use super::running_counter::{RunningCounter, copy_files, run_counter};
use super::system::{barrier_epochs, new_life};
use crate::config::ServeArgs;
use headcount_cluster::partitions::options_of_each;
use headcount_coordinator::Coordinator;
use headcount_counter::{Backups, CounterTask};
use headcount_data_dir::consistency::check_dir;
use headcount_data_dir::origins::{is_unclaimed, settle_local};
use headcount_data_dir::partition_dirs::{
    is_data_dir, local_dirs, partitioning_for, partitioning_of, refuse_missing, refuse_unfinished,
};
use headcount_data_dir::replica_dirs::check_items;
use headcount_data_dir::stores::{Opened, open_local};
use headcount_data_dir::system::new_epoch;
use headcount_http::BackupStore;
use headcount_model::{Partition, Partitioning};
use headcount_replication::{Epoch, Origin};
use headcount_runtime::supervisor::Supervisor;
use headcount_store::Store;
use headcount_store::data_dir::LOCAL_COUNTER;
use headcount_store::disk::{DiskReader, DiskStore};

/// A partition that runs.
pub(super) struct LocalPartition {
    pub coordinator: Coordinator,
    pub counter: RunningCounter,
    pub backups: BackupStore,
    pub reader: DiskReader,
}

/// The partition count from the settings, else from the data directory, else from the core count.
pub(super) fn partitioning(config: &ServeArgs) -> Partitioning {
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    let known = config
        .division
        .fixed()
        .or_else(|| partitioning_of(&config.store.dir.data_dir));
    known.unwrap_or_else(|| partitioning_for(cores()))
}

/// Opens the stores of all partitions and starts them.
pub(super) fn start_all(
    config: &ServeArgs,
    partitioning: Partitioning,
    supervisor: &Supervisor,
) -> Result<Vec<(LocalPartition, Origin)>, NodeError> {
    refuse_unfinished(&config.store.dir.data_dir)?;
    let dirs = local_dirs(&config.store.dir.data_dir, partitioning)?;
    if let Some(detail) = check_dir(&config.store.dir.data_dir)? {
        tracing::warn!(detail, "stores are restored from different backups");
    }
    let stores = open_all(config, &dirs)?;
    if partitioning.only().is_none() {
        // Check first: a store without an origin is about to get the partition of its directory.
        for (partition, store) in partitioning.all().zip(&stores) {
            check_items(store, partition, partitioning)?;
        }
    }
    let origins = settle_local(&dirs, &stores)?;
    let epoch = new_epoch()?;
    let parts = partitioning.all().zip(stores);
    let parts = parts.map(|(partition, store)| {
        LocalPartition::start(config, partitioning, partition, store, epoch, supervisor)
    });
    parts
        .zip(origins)
        .map(|(part, origin)| Ok((part?, origin)))
        .collect()
}

/// Opens the stores of all partitions, in their order.
fn open_all(config: &ServeArgs, dirs: &[PathBuf]) -> Result<Vec<DiskStore>, NodeError> {
    let (there, missing): (Vec<_>, Vec<_>) = (0..).zip(dirs).partition(|(_, dir)| is_data_dir(dir));
    let mut stores = BTreeMap::<usize, _>::new();
    let mut has_items = false;
    for (number, dir) in there.into_iter().chain(missing) {
        // All stores are created before the first post, so none may be missing once items exist.
        if has_items {
            refuse_missing(dir)?;
        }
        let (store, opened) = open_complete(dir, config.store.memory_mb / dirs.len())?;
        has_items |= opened.holds_position || is_unclaimed(dir);
        stores.insert(number, store);
    }
    Ok(stores.into_values().collect())
}

impl LocalPartition {
    fn start(
        config: &ServeArgs,
        partitioning: Partitioning,
        partition: Partition,
        store: DiskStore,
        epoch: Epoch,
        supervisor: &Supervisor,
    ) -> Result<Self, NodeError> {
        let name = match partitioning.only() {
            Some(_) => LOCAL_COUNTER.to_owned(),
            None => {
                format!("{LOCAL_COUNTER}-p{partition}")
            }
        };
        let reader = store.reader();
        let followed = store.reader();
        let (log, deliveries) = headcount_log::local();
        let (task, counter) = CounterTask::new(name.clone(), new_life()?, store, deliveries);
        let backups = Backups::new(counter.clone(), task.control(), copy_files(reader.clone()));
        let local_logs = partitioning.all().count();
        let running = run_counter(supervisor, task, local_logs, std::future::pending());
        let coordinator = Coordinator::new(
            epoch.in_partition(partition),
            barrier_epochs()?,
            &log,
            vec![name.clone()],
            options_of_each(config.api.coordinator(), partitioning),
            supervisor,
        );
        coordinator.set_member(&name, Arc::new(counter.alone()), true);
        Ok(Self {
            coordinator,
            counter: running,
            reader,
            backups: BackupStore {
                counter: name,
                is_part: partitioning.only().is_none(),
                source: Arc::new(backups),
                changes: Some(Arc::new(move |has, now_ms| {
                    (followed.changes(has, now_ms)).map_err(|error| error.to_string())
                })),
            },
        })
    }
}

/// Opens a store. A new one is complete.
fn open_complete(dir: &Path, memory_bytes: usize) -> Result<(DiskStore, Opened), NodeError> {
    let (mut store, opened) = open_local(dir, memory_bytes)?;
    if !opened.holds_position && !opened.complete {
        // Skipped if it is already recorded: on a full disk, a start could not commit it.
        store.set_complete(true);
        store.commit()?;
    } else if !opened.complete {
        tracing::warn!("store may be incomplete; counts will not be exact");
    }
    Ok((store, opened))
}
