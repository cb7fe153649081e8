//! Lists the part files of a folder, as Spark, Hive and DuckDB write them.
//!
//! Invariant: the order depends only on the names. Every file that is not hidden is listed or
//! causes an error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use walkdir::WalkDir;

use crate::FileReadError;
use crate::path_columns::{LOGS, PathColumns, column, is_hidden};

/// Maximum number of files in a folder or an archive. Their names are in memory.
pub(crate) const PARTS_MAX: usize = 1_000_000;

/// A file of a folder.
#[derive(Debug, Clone)]
pub struct FolderFile {
    /// Its path, which begins with the folder's.
    pub path: PathBuf,
    pub(crate) columns: PathColumns,
}

/// Lists the files of a folder recursively, sorted by name. Names that begin with `_` or `.` are
/// skipped, and links are followed.
///
/// # Errors
/// The folder has no such file, a symlink loop, or an unreadable entry.
pub fn parts(folder: &str) -> Result<Vec<FolderFile>, FileReadError> {
    let is_skipped = |path: &Path| {
        path.file_name()
            .is_some_and(|name| is_hidden(name.as_encoded_bytes()))
    };
    let walk = WalkDir::new(folder).follow_links(true).sort_by_file_name();
    let walk = walk.into_iter();
    let mut parts = Vec::new();
    let outer_log = log_above(folder);
    let mut logs = BTreeMap::new();
    for entry in walk.filter_entry(|entry| entry.depth() == 0 || !is_skipped(entry.path())) {
        let entry = match entry {
            Ok(entry) if entry.file_type().is_dir() => {
                logs.extend(log_in(entry.path()).map(|log| (entry.into_path(), log)));
                continue;
            }
            Ok(entry) => entry,
            // A broken link yields an error before the filter sees its name.
            Err(error) if error.depth() > 0 && error.path().is_some_and(is_skipped) => continue,
            Err(error) => return Err(refused(&with_cause(&error))),
        };
        if !entry.file_type().is_file() {
            let path = entry.path().display();
            return Err(refused(&format!("{path} is not a regular file")));
        }
        let inside = entry.path().strip_prefix(folder).ok();
        let folders = inside.and_then(Path::parent).into_iter().flatten();
        let folders = folders.map(|name| name.as_encoded_bytes());
        let mut columns = PathColumns::default().below(folder, folders)?;
        let path = entry.into_path();
        let log = path
            .ancestors()
            .find_map(|ancestor| logs.get(ancestor).copied());
        columns.log = log.or(outer_log);
        parts.push(FolderFile { path, columns });
        if parts.len() > PARTS_MAX {
            break;
        }
    }
    check_number(parts.len()).map(|()| parts)
}

fn log_in(folder: &Path) -> Option<&'static str> {
    LOGS.into_iter().find(|log| folder.join(log).is_dir())
}

/// The transaction log of the enclosing table, if `folder` is a partition such as `table/day=1`.
fn log_above(folder: &str) -> Option<&'static str> {
    let is_partition = |path: &&Path| {
        path.file_name()
            .is_some_and(|name| column(name.as_encoded_bytes()).is_some())
    };
    let folder = Path::new(folder).canonicalize().ok()?;
    let mut partitions = folder.ancestors().take_while(is_partition);
    partitions.find_map(|partition| log_in(partition.parent()?))
}

/// The error's own text omits the system's reason.
fn with_cause(error: &walkdir::Error) -> String {
    match (error.path(), error.io_error()) {
        (Some(path), Some(cause)) => format!("{}: {cause}", path.display()),
        _ => error.to_string(),
    }
}

fn refused(why: &dyn std::fmt::Display) -> FileReadError {
    FileReadError::File(format!("{why}; move that away, or name the files to read"))
}

/// Checks the number of files in a folder or an archive.
pub(crate) fn check_number(parts: usize) -> Result<(), FileReadError> {
    Err(FileReadError::File(match parts {
        0 => "it has no files; names that begin with _ or . are skipped".to_owned(),
        1..=PARTS_MAX => return Ok(()),
        _ => format!("it has more than {PARTS_MAX} files; load them in several runs"),
    }))
}
