//! Finds the file of API keys that `headcount key` is to use.
//!
//! Invariant: a data directory's file `KEYS` is chosen only if a service reads it, or if the
//! operator has named a new directory that is not a near miss of a used one.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::config::{DEFAULT_DATA_DIR, KeysPlaceArgs};
use headcount_data_dir::key_markers::are_elsewhere;
use headcount_data_dir::partition_dirs::{is_used, part_dirs, whole_of};
use headcount_keys::KeyFile;
use headcount_model::{KEYS_FILE, shell_word};
use headcount_store::StoreError;
use headcount_store::data_dir::{LOCAL_COUNTER, ReadOnlyDir};
use headcount_store::origin::of_dir;

/// Maximum number of entries of a directory that are searched for a data directory.
const SEARCHED_ENTRIES_MAX: usize = 1_000;

/// Why no service would read the keys in a data directory.
#[derive(Debug, Error)]
pub(crate) enum KeysPlaceError {
    /// No flag names a place, and the default directory is not a service's.
    #[error(
        "no service has used {DEFAULT_DATA_DIR}, so none would read keys there; name the service's \
         directory with --data-dir, also before its first start, or its file with --keys-file"
    )]
    UnusedDefault,
    /// No flag names a place, and the default directory may be left from a trial.
    #[error(
        "no service is running in {DEFAULT_DATA_DIR}, so the one that you mean may have another \
         directory; name its directory with --data-dir, or its file with --keys-file"
    )]
    IdleDefault,
    /// The directory is unused, but a similar path is a data directory.
    #[error(
        "no service has used {}, but one has used {}; correct --data-dir. For a new service, name \
         its file with --keys-file {}",
        named.display(), used.display(), shell_word(&named.join(KEYS_FILE).to_string_lossy())
    )]
    NearMiss {
        /// The directory that was named.
        named: PathBuf,
        /// The data directory that was probably meant.
        used: PathBuf,
    },
    /// The service was started with `keys-file`.
    #[error(
        "the service of {} reads its keys from the file in its setting keys-file; name that file \
         with --keys-file",
        .0.display()
    )]
    Elsewhere(PathBuf),
    /// The directory is a counter's.
    #[error(
        "{} belongs to a counter, which reads no keys; name the coordinators' file with \
         --keys-file",
        .0.display()
    )]
    OfCounter(PathBuf),
    /// The directory is one partition of the service in this directory.
    #[error(
        "this is the directory of one partition, where no service reads keys; use --data-dir {}",
        shell_word(&.0.to_string_lossy())
    )]
    Partition(PathBuf),
}

/// The file of keys that `args` name.
///
/// # Errors
/// No service would read the file.
pub(crate) fn keys_file(args: &KeysPlaceArgs) -> Result<KeyFile, KeysPlaceError> {
    if let Some(named) = &args.keys.keys_file {
        return Ok(KeyFile::new(named));
    }
    let dir = (args.data_dir.clone()).unwrap_or_else(|| DEFAULT_DATA_DIR.into());
    if is_used(&dir) {
        check_used(&dir)?;
    } else if args.data_dir.is_none() {
        return Err(KeysPlaceError::UnusedDefault);
    } else if let Some(used) = used_inside(&dir).or_else(|| used_namesake(&dir)) {
        return Err(KeysPlaceError::NearMiss { named: dir, used });
    }
    Ok(KeyFile::new(dir.join(KEYS_FILE)))
}

/// Like [`keys_file`], for a change that must reach the service, or else leave it open.
///
/// # Errors
/// Also if nothing shows that the default directory is the one that is meant.
pub(crate) fn keys_file_to_change(args: &KeysPlaceArgs) -> Result<KeyFile, KeysPlaceError> {
    let file = keys_file(args)?;
    let dir = Path::new(DEFAULT_DATA_DIR);
    let is_named = args.keys.keys_file.is_some() || args.data_dir.is_some();
    let is_in_use = |dir: PathBuf| matches!(ReadOnlyDir::open(&dir), Err(StoreError::InUse { .. }));
    let mut stores = [dir.to_owned()].into_iter().chain(part_dirs(dir));
    (is_named || stores.any(is_in_use)).ok_or(KeysPlaceError::IdleDefault)?;
    Ok(file)
}

fn check_used(dir: &Path) -> Result<(), KeysPlaceError> {
    let mut stores = [dir.to_owned()].into_iter().chain(part_dirs(dir));
    let identity = stores.find_map(|store| Some(of_dir(&store).ok()?.0));
    if identity.is_some_and(|identity| identity.counter != LOCAL_COUNTER) {
        Err(KeysPlaceError::OfCounter(dir.to_owned()))
    } else if let Some((whole, _)) = whole_of(dir) {
        Err(KeysPlaceError::Partition(whole))
    } else if are_elsewhere(dir) {
        Err(KeysPlaceError::Elsewhere(dir.to_owned()))
    } else {
        Ok(())
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = std::fs::read_dir(dir).into_iter().flatten().flatten();
    all.take(SEARCHED_ENTRIES_MAX).map(|entry| entry.path())
}

/// Whether `dir` is certainly a data directory. [`is_used`] also says so of one it can't read.
fn is_known_as_used(dir: &Path) -> bool {
    dir.read_dir().is_ok() && is_used(dir)
}

/// A data directory in `dir`, as `/var/lib/headcount/data` is in `/var/lib/headcount`.
fn used_inside(dir: &Path) -> Option<PathBuf> {
    entries(dir).find(|entry| is_known_as_used(entry))
}

/// A data directory whose path differs from the missing `dir` by a slip in one name.
fn used_namesake(dir: &Path) -> Option<PathBuf> {
    let dir = std::path::absolute(dir).ok()?;
    let missing = dir.ancestors().take_while(|path| !path.exists()).last()?;
    let name = missing.file_name()?;
    let below = dir.strip_prefix(missing).ok()?;
    entries(missing.parent()?)
        .filter(|entry| entry.file_name().is_some_and(|other| is_slip(name, other)))
        .map(|entry| {
            entry
                .components()
                .chain(below.components())
                .collect::<PathBuf>()
        })
        .find(|candidate| is_known_as_used(candidate))
}

/// Whether two names differ by one wrong, missing or swapped character. Names such as `data2` and
/// `node-b` are how a second service is called, so a number or a letter as a suffix is no slip.
fn is_slip(one: &OsStr, other: &OsStr) -> bool {
    fn stem(name: &str) -> &str {
        match name.rsplit_once(['-', '_', '.']) {
            Some((stem, suffix)) if suffix.len() == 1 => stem,
            _ if name.len() == 1 => "",
            _ => name.trim_end_matches(|letter: char| letter.is_ascii_digit()),
        }
    }
    let one = one.to_string_lossy();
    let other = other.to_string_lossy();
    strsim::damerau_levenshtein(&one, &other) == 1 && stem(&one) != stem(&other)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_numbered_or_lettered_sibling_is_no_slip() {
        for (one, other, expected) in [
            ("data", "dta", true),
            ("data", "daat", true),
            ("data", "datta", true),
            ("headcount-data", "headcount_data", true),
            ("data", "data2", false),
            ("node1", "node2", false),
            ("node-a", "node-b", false),
            ("a", "b", false),
            ("data", "staging", false),
        ] {
            let is_slip = super::is_slip(one.as_ref(), other.as_ref());
            assert_eq!(is_slip, expected, "{one} {other}");
        }
    }
}
