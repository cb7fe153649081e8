//! The directories of partitions in a data directory: their names, and which of them exist.
//!
//! Invariant: a directory is read only with the partition count in its name.

use std::path::{Path, PathBuf};

use crate::DirError;
use headcount_cluster::partitions::place;
use headcount_model::{Partition, Partitioning};
use headcount_store::StoreError;
use headcount_store::data_dir::{LOCAL_COUNTER, ReadOnlyDir};

/// Maximum partition count for `auto`, because each count query goes to every partition.
const CHOSEN_MAX: usize = 8;

/// The extension of a data directory while `headcount repartition` makes it.
pub(crate) const UNFINISHED: &str = "unfinished";

/// Parses a directory name as a partition's [`place`], optionally followed by a change number.
pub fn part_of(dir: &Path) -> Option<(Partition, Partitioning)> {
    let dir = std::path::absolute(dir).ok()?;
    let (partition, rest) = dir
        .file_name()?
        .to_str()?
        .strip_prefix('p')?
        .split_once("of")?;
    let count = rest.split(|next: char| !next.is_ascii_digit()).next()?;
    Some((
        Partition(partition.parse().ok()?),
        Partitioning::new(count.parse().ok()?)?,
    ))
}

/// If `dir` holds one of several partitions, returns the parent directory and the partition count.
pub fn whole_of(dir: &Path) -> Option<(PathBuf, u16)> {
    let dir = std::path::absolute(dir).ok()?;
    let count = part_of(&dir)?.1.count();
    Some((dir.parent()?.to_owned(), count))
}

/// Whether a node has used the data directory at `path`, also if it is in use, damaged, or can't be
/// read.
pub fn is_data_dir(path: &Path) -> bool {
    !matches!(ReadOnlyDir::open(path), Err(StoreError::Foreign { .. }))
}

/// Fails if `path` or an ancestor is a file. The operating system's error would name neither the
/// file nor the `flag`.
pub fn refuse_file(path: &Path, flag: &str) -> Result<(), StoreError> {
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

/// Whether a node has used the data directory at `path`, with one partition or several.
pub fn is_used(path: &Path) -> bool {
    partitioning_of(path).is_some()
}

/// Refuses a partition's directory as the data directory of an unpartitioned node, which would
/// mistake a part of the items for all.
pub(crate) fn refuse_part(data_dir: &Path) -> Result<(), DirError> {
    let linked = || whole_of(&data_dir.canonicalize().ok()?);
    match whole_of(data_dir)
        .or_else(linked)
        .filter(|_| is_data_dir(data_dir))
    {
        None => Ok(()),
        Some((whole, count)) => Err(DirError::Setting {
            key: "data-dir",
            detail: format!(
                "{} has one of {count} partitions: set data-dir to {} and partitions to {count}",
                data_dir.display(),
                whole.display()
            ),
        }),
    }
}

/// Refuses an unpartitioned data directory where several partitions are expected.
pub(crate) fn refuse_undivided(data_dir: &Path) -> Result<(), DirError> {
    if is_data_dir(data_dir) {
        Err(DirError::Setting {
            key: "data-dir",
            detail: format!(
                "{} has the items of all partitions: it belongs to a node without --partitions; \
                 headcount repartition divides it",
                data_dir.display()
            ),
        })
    } else {
        Ok(())
    }
}

/// The data directory of a partition in `data_dir` that is not `known`.
pub(crate) fn another_dir(data_dir: &Path, known: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    named_dirs(data_dir).find(|path| !known(path) && is_data_dir(path))
}

/// The data directories of the partitions in `data_dir`, in order.
pub fn part_dirs(data_dir: &Path) -> Vec<PathBuf> {
    let mut dirs: Vec<_> = named_dirs(data_dir)
        .filter(|path| is_data_dir(path))
        .collect();
    dirs.sort_by_key(|dir| (part_of(dir).map(|(partition, _)| partition), dir.clone()));
    dirs
}

/// The entries of `data_dir` that are named after a partition.
pub fn named_dirs(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    // Errors are ignored: the directory does not exist yet, or opening it reports the cause.
    let entries = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
    // Skip unrelated directories such as `lost+found`, which only root can read.
    entries
        .map(|entry| entry.path())
        .filter(|path| part_of(path).is_some())
}

/// The store directories of `serve`, one per partition.
///
/// # Errors
/// The data directory was divided in another way.
pub fn local_dirs(data_dir: &Path, partitioning: Partitioning) -> Result<Vec<PathBuf>, DirError> {
    let dirs: Vec<PathBuf> = match partitioning.only() {
        Some(_) => {
            refuse_part(data_dir)?;
            vec![data_dir.to_owned()]
        }
        None => {
            refuse_undivided(data_dir)?;
            let all = partitioning.all();
            all.map(|partition| data_dir.join(place(partition, partitioning)))
                .collect()
        }
    };
    let is_known = |path: &Path| dirs.iter().any(|dir| dir == path);
    match another_dir(data_dir, is_known) {
        None => Ok(dirs),
        Some(other) => Err(DirError::Setting {
            key: "partitions",
            detail: format!(
                "{} is of a service with another number of partitions: set it as before or to \
                 auto, or change it with headcount repartition",
                other.display()
            ),
        }),
    }
}

/// Refuses a directory that `headcount repartition` has not finished.
pub fn refuse_unfinished(data_dir: &Path) -> Result<(), DirError> {
    if data_dir
        .extension()
        .is_some_and(|extension| extension == UNFINISHED)
    {
        Err(DirError::Setting {
            key: "data-dir",
            detail: format!(
                "{} is of headcount repartition, which has not finished: delete it, and run that \
                 command again",
                data_dir.display()
            ),
        })
    } else {
        Ok(())
    }
}

/// The stores in a data directory, and the partition count if partitioned. A counter may hold any
/// subset of the partitions; `serve` must hold all.
///
/// # Errors
/// No service would start with the directory.
pub fn stores_in(data_dir: &Path) -> Result<(Vec<PathBuf>, Option<u16>), DirError> {
    refuse_file(data_dir, "--data-dir")?;
    refuse_unfinished(data_dir)?;
    let Some(partitioning) = partitioning_of(data_dir).filter(|found| found.only().is_none())
    else {
        return Ok((vec![data_dir.to_owned()], None));
    };
    let dirs = part_dirs(data_dir);
    let opened = dirs.iter().filter_map(|dir| ReadOnlyDir::open(dir).ok());
    let are_local = opened.map(|dir| dir.identity().counter == LOCAL_COUNTER);
    let dirs = if are_local.min() == Some(true) {
        local_dirs(data_dir, partitioning)?
    } else {
        dirs
    };
    Ok((dirs, Some(partitioning.count())))
}

/// Refuses a partition directory that has no store.
pub fn refuse_missing(dir: &Path) -> Result<(), DirError> {
    if part_of(dir).is_none() || is_data_dir(dir) {
        Ok(())
    } else {
        Err(DirError::Setting {
            key: "data-dir",
            detail: format!(
                "{} is missing, or not restored: put it back, or restore its backup",
                dir.display()
            ),
        })
    }
}

/// How an existing data directory is divided.
pub fn partitioning_of(data_dir: &Path) -> Option<Partitioning> {
    if is_data_dir(data_dir) {
        Some(Partitioning::SINGLE)
    } else {
        Some(part_of(part_dirs(data_dir).first()?)?.1)
    }
}

/// The partition count for a new service: one per two cores, because parsing takes about as long as
/// counting.
pub fn partitioning_for(cores: usize) -> Partitioning {
    Partitioning::new((cores / 2).min(CHOSEN_MAX) as u16).unwrap_or(Partitioning::SINGLE)
}

#[cfg(test)]
mod tests {
    #[test]
    fn automatic_partition_count_is_half_the_cores_up_to_a_limit() {
        let counts = [1, 2, 3, 4, 8, 256].map(|cores| super::partitioning_for(cores).count());
        assert_eq!(counts, [1, 1, 1, 2, 4, 8]);
    }
}
