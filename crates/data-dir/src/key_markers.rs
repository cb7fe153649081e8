//! Records in a data directory that its service has API keys outside its file `KEYS`.
//!
//! Invariant: a marker is removed only by a start with keys, or by the operator. A copy of a
//! service's data gets the keys or a marker before it gets a store.
//!
//! The markers are empty files, so they need no block on a full disk and cannot be torn:
//!
//! | file | meaning |
//! |---|---|
//! | `KEYS.missing` | A copy of a service with keys, which has not started with any yet. |
//! | `KEYS.elsewhere` | The last start read the keys from the setting `keys-file`. |
//! | `KEYS.heard` | A counter has heard a coordinator with keys. Its backups need them. |

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::partition_dirs::{named_dirs, whole_of};
use headcount_model::{KEYS_FILE, KEYS_MISSING_FILE};
use headcount_store::make_dir;

const KEYS_ELSEWHERE_FILE: &str = "KEYS.elsewhere";
const KEYS_HEARD_FILE: &str = "KEYS.heard";

/// Also true for a link that leads nowhere: its target may be on another machine.
fn is_there(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// The markers in `data_dir` and in its partitions, which may have been restored one by one.
pub fn markers_in(data_dir: &Path) -> Vec<PathBuf> {
    let dirs = [data_dir.to_owned()]
        .into_iter()
        .chain(named_dirs(data_dir));
    let names = [KEYS_MISSING_FILE, KEYS_ELSEWHERE_FILE];
    let paths = dirs.flat_map(|dir| names.map(|name| dir.join(name)));
    paths.filter(|path| is_there(path)).collect()
}

/// The files which show that the service of `data_dir` has keys.
pub fn signs_of_keys(data_dir: &Path) -> Vec<PathBuf> {
    let mut signs = markers_in(data_dir);
    signs.extend(Some(data_dir.join(KEYS_FILE)).filter(|path| is_there(path)));
    signs
}

/// Whether the service of `dir`, a data directory or one of its partitions, has keys.
pub fn has_keys(dir: &Path) -> bool {
    let whole = whole_of(dir).map_or_else(|| dir.to_owned(), |(whole, _)| whole);
    !signs_of_keys(&whole).is_empty() || is_there(&whole.join(KEYS_HEARD_FILE))
}

/// Records in a counter's data directory that a coordinator has keys.
pub fn note_heard(data_dir: &Path) -> io::Result<()> {
    if is_there(&data_dir.join(KEYS_HEARD_FILE)) {
        return Ok(());
    }
    mark(data_dir, KEYS_HEARD_FILE)
}

/// Whether the service of `data_dir` does not read its file `KEYS`.
pub fn are_elsewhere(data_dir: &Path) -> bool {
    is_there(&data_dir.join(KEYS_ELSEWHERE_FILE))
}

/// Durably marks `dir` as a copy that lacks the keys of its service. Creates a missing `dir`.
pub fn mark_missing(dir: &Path) -> io::Result<()> {
    make_dir(dir)?;
    mark(dir, KEYS_MISSING_FILE)
}

fn mark(dir: &Path, name: &str) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(dir.join(name))?;
    File::open(dir)?.sync_all()
}

/// Gives the new directory `to` the keys of the data directory `from`, or else a marker.
pub(crate) fn carry_over(from: &Path, to: &Path) -> io::Result<()> {
    if !has_keys(from) || is_there(&to.join(KEYS_FILE)) {
        return Ok(());
    }
    mark_missing(to)?;
    // Beside a marker, `KEYS` may have keys that were revoked since.
    if are_elsewhere(from) {
        return Ok(());
    }
    supply(&from.join(KEYS_FILE), to)
}

/// Gives `to`, which is [marked](mark_missing), a copy of the file of keys `from`, if that can be
/// read. Keys that `to` has already stay.
pub fn supply(from: &Path, to: &Path) -> io::Result<()> {
    let keys = to.join(KEYS_FILE);
    let copy = || {
        let text = fs::read(from)?;
        let mut options = File::options();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&keys)?;
        file.write_all(&text)?;
        file.sync_all()?;
        File::open(to)?.sync_all()
    };
    match if is_there(&keys) { Ok(()) } else { copy() } {
        Ok(()) => fs::remove_file(to.join(KEYS_MISSING_FILE)),
        // Missing or unreadable keys must not stop a copy. The marker keeps it locked.
        Err(_) if is_there(&keys) => fs::remove_file(&keys),
        Err(_) => Ok(()),
    }
}

/// Records that the service of `data_dir` has started with the keys in `keys_file`.
pub fn note_start(data_dir: &Path, keys_file: &Path) -> io::Result<()> {
    let own = data_dir.join(KEYS_FILE).canonicalize().ok();
    let is_own = own.is_some() && own == keys_file.canonicalize().ok();
    let kept = (!is_own).then(|| data_dir.join(KEYS_ELSEWHERE_FILE));
    if !is_own && !are_elsewhere(data_dir) {
        mark(data_dir, KEYS_ELSEWHERE_FILE)?;
    }
    let mut outdated = markers_in(data_dir);
    outdated.retain(|marker| Some(marker) != kept.as_ref());
    outdated.into_iter().try_for_each(fs::remove_file)
}
