//! `verify` and `salvage` of the store of a stopped service.
//!
//! Invariant: the examined directory is only read.

use std::path::Path;

use crate::consistency::{PartitionOf, check_place, is_identified, place_of};
use crate::last_backup::LastBackupFile;
use crate::owner::Owner;
use crate::partition_dirs::{part_of, partitioning_of, refuse_file, refuse_missing};
use crate::stores::{open_reader, options};
use crate::system::new_epoch;
use crate::{DirError, key_markers};
use headcount_model::{Horizon, TenantItems, TenantName};
use headcount_replication::Origin;
use headcount_store::data_dir::{DataDir, LOCAL_COUNTER, ReadOnlyDir};
use headcount_store::disk::{
    DiskOptions, DiskReader, DiskStore, Examination, Salvaged, count_orphans, examine,
    is_ledger_right, salvage as salvage_store,
};
use headcount_store::verify::{Recount, finer_part, recount, recount_part};
use headcount_store::{Store, StoreError, StoreReader, origin};

/// Examines the data directory of a stopped service, or a copy of it, and recounts every tenant if
/// it is intact. It only reads, so read permission is enough.
///
/// # Errors
/// The directory is not a Headcount data directory, is in use, or can't be read.
pub fn verify(path: &Path, memory_bytes: usize) -> Result<Result<Recount, Examination>, DirError> {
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
pub fn recount_fully(reader: &DiskReader, part: PartitionOf) -> Result<Recount, StoreError> {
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

/// Makes the data directory `to` with all that can be read of a stopped `serve`, and recounts it.
///
/// # Errors
/// The directory does not belong to `headcount serve`, or nothing is recoverable; `to` is not empty
/// or can't be written.
pub fn salvage(
    from: &Path,
    to: &Path,
    memory_bytes: usize,
) -> Result<(Salvaged, Recount), DirError> {
    refuse_file(from, "--data-dir")?;
    refuse_file(to, "--to")?;
    let part = part_of(from).or_else(|| part_of(&from.canonicalize().ok()?));
    if part != part_of(to) || partitioning_of(from).is_some_and(|found| found.only().is_none()) {
        return Err(DirError::Setting {
            key: "to",
            detail: "one of several partitions must keep its name, or it would pass for all of \
                     them: use --data-dir DIR/p1of4 --to NEW/p1of4, then put it in the old place"
                .to_owned(),
        });
    }
    let dir = ReadOnlyDir::open(from)?;
    let owner = &dir.identity().counter;
    if owner != LOCAL_COUNTER {
        return Err(DirError::Setting {
            key: "data-dir",
            detail: format!(
                "{} belongs to counter {owner} of a cluster: start that counter with an empty \
                 data directory, and it gets everything from the others",
                from.display()
            ),
        });
    }
    let options = options(memory_bytes);
    let new_owner = Owner::of(to);
    // The salvage refuses a used directory, whose keys must stay as they are.
    if partitioning_of(to).is_none() {
        let carried = key_markers::carry_over(from, to);
        carried
            .map_err(|error| DirError::system("the API keys of the new data directory", &error))?;
    }
    let salvaged = salvage_store(&dir, to, &options)?;
    let origin = origin::of_dir(from).ok().and_then(|(_, origin)| origin);
    let recount = finish_salvage(to, origin, options)?;
    LastBackupFile::carry_over(from, to);
    let given = new_owner.take(to);
    given.map_err(|error| DirError::system("the owner of the new data directory", &error))?;
    Ok((salvaged, recount))
}

/// Gives a salvaged store the origin of its source, and recounts it. Without an origin, the store
/// gets its service's when it is opened.
pub fn finish_salvage(
    dir: &Path,
    origin: Option<Origin>,
    options: DiskOptions,
) -> Result<Recount, DirError> {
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
    let mut store = DiskStore::open(dir, options)?;
    store.insert_all(&[keys], None)?;
    store.commit()?;
    store.close()
}

/// The number of lost readings for each affected tenant of a salvaged data directory.
pub fn lost_readings(
    path: &Path,
    memory_bytes: usize,
) -> Result<Vec<(TenantName, u64)>, StoreError> {
    let reader = open_reader(&ReadOnlyDir::open(path)?, options(memory_bytes))?;
    headcount_store::disk::lost_readings(&reader)
}
