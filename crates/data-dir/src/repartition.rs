//! Divides the items of a stopped service among another number of partitions.
//!
//! Invariant: the old directory is only read. The new directory is renamed into place only after a
//! recount shows that its stores hold exactly the old items. Every new store has the greatest
//! horizon of the old stores, and only stubs before that horizon.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::DirError;
use crate::consistency::{check_dir, is_identified};
use crate::key_markers;
use crate::last_backup::LastBackupFile;
use crate::origins::{new_history, origin_at, service_of};
use crate::owner::Owner;
use crate::partition_dirs::{
    UNFINISHED, local_dirs, part_of, refuse_file, refuse_missing, refuse_part, stores_in,
};
use crate::repair::{refuse_finer, verify};
use crate::stores::{open_local, open_reader, options};
use crate::system::{new_epoch, raise_files_limit};
use headcount_model::{
    ErasedTenants, GroupedItems, Horizon, KEYS_FILE, Partition, Partitioning, ReadingBatch,
    TenantItems,
};
use headcount_replication::{BatchId, Origin};
use headcount_store::data_dir::{Identity, LOCAL_COUNTER, ReadOnlyDir};
use headcount_store::disk::{DiskReader, DiskStore};
use headcount_store::verify::Recount;
use headcount_store::{Store, StoreError, StoreReader, origin};

/// Why a data directory was not divided. It is unchanged.
#[derive(Debug, Error)]
pub enum RepartitionError {
    /// A directory is not what the command needs.
    #[error("{} {why}", path.display())]
    Refused {
        /// The directory.
        path: PathBuf,
        /// What is wrong with it, and what to do.
        why: &'static str,
    },
    /// The new directory can't be made.
    #[error("can't make {}: {source}", path.display())]
    Make {
        /// What was to be made.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A store can't be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The directory does not hold a complete service, or a store can't be opened.
    #[error(transparent)]
    Dir(#[from] DirError),
}

const OF_A_COUNTER: &str = "belongs to a counter, whose queue may have more items: stop the \
                            clients, back the cluster up, and go on from that backup";
const INCOMPLETE: &str = "may lack items: restore a backup, and divide that";
const MISPLACED: &str = "has items of another partition: restore the right backup there";
const NOT_NEW: &str = "exists: name a directory that does not";
const INSIDE: &str = "is inside of the old directory, and would be deleted with it: name another";
const CALLED_A_PART: &str = "is called like one partition: choose another name";
const LEFT_OVER: &str = "is of another run of this command: if none runs any more, delete it";
const ORPHANS: &str = "would have events or voids without their ids: verify the old directory";
const DIFFERS: &str = "did not have the items that were written to it: check the disk";

fn refuse_if(is_wrong: bool, path: &Path, why: &'static str) -> Result<(), RepartitionError> {
    let path = path.to_owned();
    if is_wrong {
        Err(RepartitionError::Refused { path, why })
    } else {
        Ok(())
    }
}

fn making(path: &Path) -> impl FnOnce(io::Error) -> RepartitionError {
    let path = path.to_owned();
    |source| RepartitionError::Make { path, source }
}

/// One store of the old directory. No service can start on it while this lives.
pub struct SourceStore {
    /// The directory of the store.
    pub path: PathBuf,
    part: (Partition, Partitioning),
    /// Reads the store.
    pub reader: DiskReader,
    /// Holds the lock of the directory.
    pub dir: ReadOnlyDir,
}

/// Copies the items and API keys of a stopped service to the new data directory `to`, divided by
/// `partitioning`. Returns the item count and checksum. `progress` gets the copied and total number
/// of store keys.
pub fn repartition(
    from: &Path,
    to: &Path,
    partitioning: Partitioning,
    memory_bytes: usize,
    progress: impl Fn(u64, u64),
) -> Result<Recount, RepartitionError> {
    raise_files_limit();
    let sources = open_sources(from)?;
    let to: PathBuf = std::path::absolute(to)
        .map_err(making(to))?
        .components()
        .collect();
    refuse_if(to.symlink_metadata().is_ok(), &to, NOT_NEW)?;
    refuse_file(&to, "--to")?;
    refuse_if(part_of(&to).is_some(), &to, CALLED_A_PART)?;
    let real = |path: &Path| path.canonicalize().map_err(making(&to));
    let is_inside = real(to.parent().unwrap_or(&to))?.starts_with(real(from)?);
    refuse_if(is_inside, &to, INSIDE)?;
    let owner = Owner::of(&to);
    let unfinished = to.with_added_extension(UNFINISHED);
    match fs::DirBuilder::new().mode(0o700).create(&unfinished) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            refuse_if(true, &unfinished, LEFT_OVER)?
        }
        made => made.map_err(making(&to))?,
    }
    let made =
        divide(&sources, &unfinished, partitioning, memory_bytes, progress).and_then(|found| {
            key_markers::carry_over(from, &unfinished).map_err(making(&to.join(KEYS_FILE)))?;
            LastBackupFile::carry_over(from, &unfinished);
            owner
                .take(&unfinished)
                .and_then(|()| settle(&unfinished, &to))
                .map_err(making(&to))?;
            Ok(found)
        });
    // The original error is more useful than a cleanup error.
    made.inspect_err(|_| drop(fs::remove_dir_all(&unfinished)))
}

/// Opens all stores of a stopped service, unless they may lack items.
pub fn open_sources(data_dir: &Path) -> Result<Vec<SourceStore>, RepartitionError> {
    refuse_part(data_dir)?;
    check_dir(data_dir)?;
    let mut sources = Vec::new();
    for path in stores_in(data_dir)?.0 {
        refuse_missing(&path)?;
        let dir = ReadOnlyDir::open(&path)?;
        refuse_if(dir.identity().counter != LOCAL_COUNTER, &path, OF_A_COUNTER)?;
        // Nothing is looked up, so filters need no memory.
        let reader = open_reader(&dir, options(0))?;
        let committed = reader.committed().clone();
        let is_whole = committed.complete() && committed.position().holes() == 0;
        refuse_if(!is_whole, &path, INCOMPLETE)?;
        refuse_finer(&path, &reader)?;
        sources.push(SourceStore {
            part: part_of(&path).unwrap_or((Partition(0), Partitioning::SINGLE)),
            path,
            reader,
            dir,
        });
    }
    Ok(sources)
}

/// Writes the new stores into `to`, and reads them again.
fn divide(
    sources: &[SourceStore],
    to: &Path,
    partitioning: Partitioning,
    memory_bytes: usize,
    progress: impl Fn(u64, u64),
) -> Result<Recount, RepartitionError> {
    let dirs = local_dirs(to, partitioning)?;
    let old = sources.iter().map(|source| origin::of_dir(&source.path));
    let old: Vec<_> = old.collect::<Result<_, _>>()?;
    let mut stores = Vec::new();
    for dir in &dirs {
        let (mut store, _) = open_local(dir, memory_bytes / dirs.len())?;
        store.reader().keep_origin(&origin_after(&old, dir)?)?;
        // A store without a position would be mistaken for a new store.
        let epoch = new_epoch()?;
        let sequence = 1;
        store.record(BatchId { epoch, sequence }, 0);
        store.commit()?;
        store.begin_ingest()?;
        stores.push(store);
    }
    let read = copy_items(sources, &mut stores, partitioning, progress)?;
    let mut keys = 0;
    let mut checksum = 0_u64;
    for (number, (mut store, dir)) in stores.into_iter().zip(&dirs).enumerate() {
        // Old tokens name partitions by number, and stay valid: all their items are already here.
        let before = sources
            .get(number)
            .map(|source| source.reader.committed().position().clone());
        store.finish_ingest(&before.unwrap_or_default(), true)?;
        store.close()?;
        let found = verify(dir, memory_bytes)?.ok();
        refuse_if(
            found.as_ref().is_some_and(|recount| recount.orphans > 0),
            dir,
            ORPHANS,
        )?;
        let found = found.filter(Recount::is_right);
        refuse_if(found.is_none(), dir, DIFFERS)?;
        let found = found.unwrap_or_default();
        (keys, checksum) = (keys + found.keys(), checksum.wrapping_add(found.checksum));
    }
    refuse_if(
        (keys, checksum) != (read.keys(), read.checksum),
        to,
        DIFFERS,
    )?;
    Ok(read)
}

/// The origin of the new store in `dir`: the same service, and restored if all old stores were.
fn origin_after(old: &[(Identity, Option<Origin>)], dir: &Path) -> Result<Origin, DirError> {
    let origins = old.iter().map(|(_, origin)| origin.as_ref());
    let is_identified = origins.clone().flatten().any(is_identified);
    let oldest = origins
        .map(|origin| Some(origin?.restored?.taken_at_ms))
        .min()
        .flatten();
    let restored = oldest
        .map(|at| new_history(at, is_identified))
        .transpose()?;
    Ok(origin_at(dir, service_of(old), restored))
}

/// Adds each item to the open ingest of its new partition. A tenant that any source has erased is
/// erased in all partitions, and likewise for expired readings. Returns what was added.
fn copy_items(
    sources: &[SourceStore],
    stores: &mut [DiskStore],
    partitioning: Partitioning,
    progress: impl Fn(u64, u64),
) -> Result<Recount, RepartitionError> {
    let all = sources
        .iter()
        .map(|source| source.reader.committed().keys())
        .sum();
    let mut copied = Recount::default();
    let whole = (Partition(0), Partitioning::SINGLE);
    let mut copy = |items: GroupedItems| {
        items.groups().iter().for_each(|it| copied.add(it, whole));
        copied.add_readings(items.readings(), whole);
        for (Partition(number), part) in items.split(partitioning) {
            let store = &mut stores[usize::from(number)];
            for group in part.groups() {
                store.ingest(&group.tenant, &group.hashes)?;
            }
            store.ingest_readings(part.readings())?;
        }
        Ok::<_, StoreError>(())
    };
    let mut erased = ErasedTenants::default();
    let mut horizon = Horizon::NONE;
    for source in sources {
        erased.extend(source.reader.committed().erased().iter().cloned());
        horizon = horizon.max(source.reader.committed().horizon());
    }
    if !horizon.is_none() {
        copy(vec![TenantItems::horizon(horizon, partitioning)].into())?;
    }
    for tenant in erased.iter() {
        copy(vec![TenantItems::mark(tenant, partitioning)].into())?;
    }
    let mut read = Recount::default();
    for source in sources {
        let expected = read.keys() + source.reader.committed().keys();
        for group in source.reader.snapshot()?.items {
            let group = group?;
            read.add(&group, source.part);
            let name = &group.tenant;
            if name.horizon().is_none() && !erased.contains(name.tenant().as_str()) {
                copy(vec![group].into())?;
            }
            progress(read.keys(), all);
        }
        for readings in source.reader.readings_at(horizon) {
            let readings = readings?;
            read.add_readings(&readings, source.part);
            let kept = readings.iter().filter(|it| !erased.contains(it.0.as_str()));
            copy(ReadingBatch::from_iter(kept).into())?;
            progress(read.keys(), all);
        }
        refuse_if(read.misplaced > 0, &source.path, MISPLACED)?;
        refuse_if(read.keys() != expected, &source.path, INCOMPLETE)?;
    }
    Ok(copied)
}

/// Durably renames the finished directory.
fn settle(unfinished: &Path, to: &Path) -> io::Result<()> {
    File::open(unfinished)?.sync_all()?;
    fs::rename(unfinished, to)?;
    File::open(to.join(".."))?.sync_all()
}
