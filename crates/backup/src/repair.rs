//! `verify` and `salvage` of a backup.
//!
//! Invariant: the backup is only read, and no other backup replaces its files meanwhile.

use std::fs::File;
use std::path::{Path, PathBuf};

use crate::restore::TORN;
use crate::{CopyError, set};
use headcount_data_dir::DirError;
use headcount_data_dir::consistency::{self, PartitionOf, Piece, check_place, place_of};
use headcount_data_dir::key_markers::mark_missing;
use headcount_data_dir::last_backup::LastBackupFile;
use headcount_data_dir::owner::Owner;
use headcount_data_dir::partition_dirs::{is_used, local_dirs, named_dirs, refuse_file, whole_of};
use headcount_data_dir::repair::{finish_salvage, recount_fully};
use headcount_data_dir::stores::options;
use headcount_model::Partitioning;
use headcount_runtime::clock::now_ms;
use headcount_store::disk::{Examination, Salvaged, StoredBackup};
use headcount_store::verify::Recount;

/// The backup of one store or of all partitions.
pub struct FoundBackup {
    /// The backup of each store, in the order of their partitions.
    pub stores: Vec<PathBuf>,
    /// The partitioning, if this is a directory of all partitions.
    pub partitioning: Option<Partitioning>,
    /// The warnings that a restore would give.
    pub warnings: Vec<String>,
    _locks: Vec<File>,
}

impl FoundBackup {
    /// The backup at `path`; `None` for a data directory or anything else. Partitions that do not
    /// fit together are refused.
    pub fn at(path: &Path) -> Result<Option<Self>, DirError> {
        let mut places = named_dirs(path).chain([path.to_owned()]);
        if !places.any(|place| StoredBackup::is_at(&place)) || is_used(path) {
            return Ok(None);
        }
        let refused = |error: CopyError| DirError::Setting {
            key: "data-dir",
            detail: error.to_string(),
        };
        let _locks = set::hold(path).map_err(refused)?;
        let partitioning = set::partitioning(path).map_err(refused)?;
        let stores = match partitioning {
            Some(of) => Vec::from_iter(of.all().map(|part| set::dir_to_read(path, (part, of)))),
            None => vec![path.to_owned()],
        };
        let piece = |store: &PathBuf| {
            Some(Piece {
                origin: StoredBackup::open(store).ok()?.label().origin?,
                path: store.clone(),
                is_of_counter: false,
            })
        };
        let pieces = Vec::from_iter(stores.iter().filter_map(piece));
        if partitioning.is_some() {
            consistency::check(&pieces, false)?;
        }
        let mut warnings = Vec::from_iter(consistency::different_backups(&pieces));
        warnings.extend(set::is_torn(path).then(|| TORN.to_owned()));
        Ok(Some(Self {
            warnings,
            stores,
            partitioning,
            _locks,
        }))
    }

    /// Examines and recounts one of the [`Self::stores`].
    pub fn verify(
        store: &Path,
        memory_bytes: usize,
    ) -> Result<Result<Recount, Examination>, DirError> {
        let backup = StoredBackup::open(store)?;
        let options = options(memory_bytes);
        let examined = backup.examine(&options);
        let partition = partition_of(&backup, store);
        if examined.damaged > 0 {
            return Ok(Err(examined));
        }
        Ok(Ok(recount_fully(&backup.reader(options)?, partition)?))
    }

    /// Makes the data directory `to` with everything that can be read, and calls `report` for each
    /// new store. Returns when the oldest part of the backup began, in Unix milliseconds.
    pub fn salvage(
        &self,
        to: &Path,
        memory_bytes: usize,
        mut report: impl FnMut(&Salvaged, &Recount, &Path) -> Result<(), DirError>,
    ) -> Result<u64, DirError> {
        refuse_file(to, "--to")?;
        let targets = match self.partitioning {
            Some(partitioning) => local_dirs(to, partitioning)?,
            None => vec![to.to_owned()],
        };
        let mut backups = Vec::new();
        for (store, target) in self.stores.iter().zip(&targets) {
            let backup = StoredBackup::open(store)?;
            check_place(target, partition_of(&backup, store))?;
            backups.push(backup);
        }
        let owner = Owner::of(to);
        let options = options(memory_bytes);
        let mut taken_at_ms = u64::MAX;
        // The salvage refuses a used directory, which must stay as it is.
        if backups.iter().any(|backup| backup.label().needs_keys) && !is_used(to) {
            mark_missing(to).map_err(|error| DirError::system("the new data directory", &error))?;
        }
        for (backup, target) in backups.iter().zip(&targets) {
            let salvaged = backup.salvage(target, now_ms(), &options)?;
            let label = backup.label();
            report(
                &salvaged,
                &finish_salvage(target, label.origin, options)?,
                target,
            )?;
            taken_at_ms = taken_at_ms.min(label.taken_at_ms);
        }
        if whole_of(to).is_none() {
            LastBackupFile::open(to).record(taken_at_ms);
        }
        let given = owner.take(to);
        given.map_err(|error| DirError::system("the owner of the new data directory", &error))?;
        Ok(taken_at_ms)
    }
}

/// The partition in the backup's origin or, without an origin, the partition named by `path`.
fn partition_of(backup: &StoredBackup, path: &Path) -> PartitionOf {
    let origin = backup.label().origin;
    origin.map_or(place_of(path), |origin| {
        (origin.partition, origin.partitioning)
    })
}
