//! A sort for the checks that compare the rows of large files.
//!
//! Invariant: like every temporary file of a load, its runs are in `TMPDIR`.

use std::path::PathBuf;
use std::sync::LazyLock;

use headcount_runtime::sort::{self, SORT_BYTES_MAX};

static SCRATCH: LazyLock<PathBuf> = LazyLock::new(std::env::temp_dir);

/// Sorts byte strings in bounded memory.
pub type StringSorter = sort::RecordSorter<'static>;

/// An empty sort.
pub fn sorter() -> StringSorter {
    StringSorter::new(&SCRATCH, SORT_BYTES_MAX)
}
