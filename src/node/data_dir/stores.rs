//! Opens a node's store and runs its counter.
//!
//! Invariant: the end of a counter is always reported, whatever caused it.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::consistency::{PartitionOf, check_place, is_identified, place_of};
use super::key_markers;
use super::last_backup::LastBackupFile;
use super::owner::Owner;
use super::partition_dirs::{part_of, partitioning_of, refuse_missing};
use crate::config::StoreArgs;
use crate::node::NodeError;
use crate::node::system::{new_epoch, system};
use headcount_counter::{BackupChunks, CopyFiles, CounterError, CounterTask, host_among};
use headcount_log::Deliveries;
use headcount_model::{Horizon, Origin, Partition, TenantItems, TenantName};
use headcount_runtime::supervisor::{Ended, Supervisor, Task};
use headcount_store::data_dir::{DataDir, ExpectedOwner, Identity, LOCAL_COUNTER, ReadOnlyDir};
use headcount_store::disk::{
    DiskOptions, DiskReader, DiskStore, Examination, Salvaged, count_orphans, examine,
    is_ledger_right, salvage as salvage_store,
};
use headcount_store::verify::{Recount, finer_part, recount, recount_part};
use headcount_store::{Store, StoreError, StoreReader, StoreShape, origin};

/// A running counter.
pub(crate) struct RunningCounter {
    task: JoinHandle<()>,
    /// Whether the counter is expected to stop while the node keeps running.
    is_asked: Arc<AtomicBool>,
    result: oneshot::Receiver<Result<(), CounterError>>,
}

/// Starts a counter, and runs `beside` until it ends. `local_logs` is the number of counters in
/// the process that have no broker; only those commit on the runtime.
pub(crate) fn run_counter<S: Store, D: Deliveries>(
    supervisor: &Supervisor,
    task: CounterTask<S, D>,
    local_logs: usize,
    beside: impl Future<Output = Infallible> + Send + 'static,
) -> RunningCounter {
    let (ended, result) = oneshot::channel();
    let is_asked = Arc::<AtomicBool>::default();
    let asked = Arc::clone(&is_asked);
    let task = supervisor.spawn(Task::Counter, async move {
        let outcome = tokio::select! {
            biased;
            outcome = host_among(task, local_logs) => outcome,
            never = beside => match never {},
        };
        let how = match &outcome {
            Ok(()) if asked.load(Ordering::Relaxed) => Ended::Done,
            Ok(()) => Ended::GaveUp("its log ended".to_owned()),
            Err(error) => Ended::Failed(error.to_string()),
        };
        let _ = ended.send(outcome);
        how
    });
    RunningCounter {
        task,
        is_asked,
        result,
    }
}

impl RunningCounter {
    /// Allows the counter to stop without stopping the node.
    pub(crate) fn may_end(&self) {
        self.is_asked.store(true, Ordering::Relaxed);
    }

    /// Waits until the counter ends. A panic leaves no result here; the supervisor reports it.
    pub(crate) async fn end(self) -> Result<(), CounterError> {
        let _ = self.task.await;
        self.result.await.unwrap_or(Ok(()))
    }
}

/// State of an opened store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Opened {
    /// Whether the store is complete.
    pub complete: bool,
    /// Whether the store has ever applied a batch.
    pub holds_position: bool,
}

/// Opens the store in the data directory; creates it if it is missing.
pub(crate) fn open_store(
    config: &StoreArgs,
    owner: &ExpectedOwner,
) -> Result<(DiskStore, Opened), NodeError> {
    let started = Instant::now();
    let dir = DataDir::open(&config.dir.data_dir, owner)?;
    let store = open_disk(dir, config.memory_mb)?;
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
    let shape = shape_of(dir.identity());
    DiskStore::open(dir, shape, options(memory_bytes_max))
}

fn shape_of(identity: &Identity) -> StoreShape {
    StoreShape {
        partitioning: identity.partitioning,
    }
}

pub(crate) fn options(memory_bytes_max: usize) -> DiskOptions {
    DiskOptions {
        memory_bytes_max,
        ..DiskOptions::default()
    }
}

/// Fails if `path` or an ancestor is a file. The operating system's error would name neither the
/// file nor the `flag`.
pub(crate) fn refuse_file(path: &Path, flag: &str) -> Result<(), StoreError> {
    // Strip a trailing slash, which would make a file appear missing.
    let mut parts = path.components().as_path().ancestors();
    match parts.find(|part| part.exists()) {
        Some(file) if !file.is_dir() => Err(StoreError::Foreign {
            path: file.to_owned(),
            detail: format!("is a file, where a directory is needed; name a directory with {flag}"),
        }),
        _ => Ok(()),
    }
}

/// Opens the existing store of counter `name`.
pub(crate) fn open_existing(config: &StoreArgs, name: &str) -> Result<DiskStore, NodeError> {
    refuse_file(&config.dir.data_dir, "--data-dir")?;
    let dir = DataDir::open_existing(&config.dir.data_dir)?;
    let owner = &dir.identity().counter;
    if owner != name {
        return Err(NodeError::Setting {
            key: "data-dir",
            detail: format!(
                "{} belongs to counter {owner}",
                config.dir.data_dir.display()
            ),
        });
    }
    Ok(open_disk(dir, config.memory_mb)?)
}

/// Examines the data directory of a stopped service, or a copy of it, and recounts every tenant if
/// it is intact. It only reads, so read permission is enough.
///
/// # Errors
/// The directory is not a Headcount data directory, is in use, or can't be read.
pub fn verify(path: &Path, memory_bytes: usize) -> Result<Result<Recount, Examination>, NodeError> {
    refuse_missing(path)?;
    let dir = ReadOnlyDir::open(path)?;
    let options = options(memory_bytes);
    let examined = examine(&dir, &options)?;
    if examined.damaged > 0 {
        return Ok(Err(examined));
    }
    let reader = open_reader(&dir, options)?;
    let found = recount_fully(&reader, place_of(path))?;
    if found.is_right() {
        refuse_finer(path, &reader)?;
    }
    Ok(Ok(found))
}

/// Recounts the store of a partition, and checks what is derived from its keys.
pub(crate) fn recount_fully(reader: &DiskReader, part: PartitionOf) -> Result<Recount, StoreError> {
    let mut found = recount_part(reader, part)?;
    found.orphans = count_orphans(reader)?;
    found.is_ledger_wrong = !is_ledger_right(reader)?;
    Ok(found)
}

/// Refuses a store of unknown origin whose items cover a smaller partition than `path` implies.
pub(crate) fn refuse_finer(path: &Path, reader: &DiskReader) -> Result<(), StoreError> {
    if origin::of_dir(path)?.1.as_ref().is_some_and(is_identified) {
        return Ok(());
    }
    finer_part(reader, place_of(path).1)?.map_or(Ok(()), |part| check_place(path, part))
}

/// Opens the store of a directory that is only read.
pub(crate) fn open_reader(
    dir: &ReadOnlyDir,
    options: DiskOptions,
) -> Result<DiskReader, StoreError> {
    DiskReader::open(dir, shape_of(dir.identity()), options)
}

/// Whether a node has used the data directory at `path`, also if it is in use, damaged, or can't be
/// read.
pub(crate) fn is_data_dir(path: &Path) -> bool {
    !matches!(ReadOnlyDir::open(path), Err(StoreError::Foreign { .. }))
}

/// Makes the data directory `to` with all that can be read of a stopped `serve`, and recounts it.
///
/// # Errors
/// The directory does not belong to `headcount serve`, or nothing is recoverable; `to` is not empty
/// or can't be written.
pub fn salvage(config: &StoreArgs, to: &Path) -> Result<(Salvaged, Recount), NodeError> {
    let from = &config.dir.data_dir;
    refuse_file(from, "--data-dir")?;
    refuse_file(to, "--to")?;
    let part = part_of(from).or_else(|| part_of(&from.canonicalize().ok()?));
    if part != part_of(to) || partitioning_of(from).is_some_and(|found| found.only().is_none()) {
        return Err(NodeError::Setting {
            key: "to",
            detail: "one of several partitions must keep its name, or it would pass for all of \
                     them: use --data-dir DIR/p1of4 --to NEW/p1of4, then put it in the old place"
                .to_owned(),
        });
    }
    let dir = ReadOnlyDir::open(&config.dir.data_dir)?;
    let owner = &dir.identity().counter;
    if owner != LOCAL_COUNTER {
        return Err(NodeError::Setting {
            key: "data-dir",
            detail: format!(
                "{} belongs to counter {owner} of a cluster: start that counter with an empty \
                 data directory, and it gets everything from the others",
                config.dir.data_dir.display()
            ),
        });
    }
    let options = options(config.memory_mb);
    let new_owner = Owner::of(to);
    // The salvage refuses a used directory, whose keys must stay as they are.
    if partitioning_of(to).is_none() {
        let carried = key_markers::carry_over(from, to);
        carried.map_err(|error| system("the API keys of the new data directory", &error))?;
    }
    let salvaged = salvage_store(&dir, to, &options)?;
    let origin = origin::of_dir(from).ok().and_then(|(_, origin)| origin);
    let recount = finish_salvage(to, origin, options)?;
    LastBackupFile::carry_over(from, to);
    let given = new_owner.take(to);
    given.map_err(|error| system("the owner of the new data directory", &error))?;
    Ok((salvaged, recount))
}

/// Gives a salvaged store the origin of its source, and recounts it. Without an origin, the store
/// gets its service's when it is opened.
pub(crate) fn finish_salvage(
    dir: &Path,
    origin: Option<Origin>,
    options: DiskOptions,
) -> Result<Recount, NodeError> {
    let part = (origin.as_ref()).map_or(place_of(dir), |origin| {
        (origin.partition, origin.partitioning)
    });
    if let Some(mut origin) = origin {
        if let Some(restored) = &mut origin.restored {
            restored.epoch = new_epoch()?;
        }
        DataDir::open_existing(dir)?.keep_origin(&origin)?;
    }
    let (mut found, horizon) = {
        let reader = open_reader(&ReadOnlyDir::open(dir)?, options)?;
        (recount(&reader)?, reader.committed().horizon())
    };
    if found.horizon < horizon {
        restore_horizon_key(dir, horizon, part, options)?;
        found.horizon = horizon;
    }
    Ok(found)
}

/// Writes the lost key of a horizon that the manifest still has. Without the key, a snapshot would
/// give a peer the stubs but not the horizon.
fn restore_horizon_key(
    dir: &Path,
    horizon: Horizon,
    (partition, partitioning): PartitionOf,
    options: DiskOptions,
) -> Result<(), StoreError> {
    let mut keys = TenantItems::horizon(horizon, partitioning);
    let of_group = partitioning.of_tenant(keys.tenant.as_str());
    keys.hashes.retain(|hash| of_group.of(hash) == partition);
    let dir = DataDir::open_existing(dir)?;
    let shape = shape_of(dir.identity());
    let mut store = DiskStore::open(dir, shape, options)?;
    store.insert_all(Partition(0), &[keys], None)?;
    store.commit()?;
    store.close()
}

/// The number of lost readings for each affected tenant of a salvaged data directory.
pub(crate) fn lost_readings(
    path: &Path,
    memory_bytes: usize,
) -> Result<Vec<(TenantName, u64)>, StoreError> {
    let reader = open_reader(&ReadOnlyDir::open(path)?, options(memory_bytes))?;
    headcount_store::disk::lost_readings(&reader)
}

/// Copies the files of a store for backups.
pub(crate) fn copy_files(reader: DiskReader) -> CopyFiles {
    Arc::new(move |has, taken_at_ms| {
        let chunks = reader.backup(has, taken_at_ms)?;
        Ok(Box::new(chunks) as BackupChunks)
    })
}
