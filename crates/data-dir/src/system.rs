//! What stores need from the operating system: open files and random numbers.
//!
//! Invariant: an epoch has only random bytes of the operating system, so no two are equal.

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::DirError;
use headcount_replication::Epoch;

/// Raises the limit on open files as far as the system allows, and returns it.
pub fn raise_files_limit() -> usize {
    let mut files = getrlimit(Resource::Nofile);
    if files.current != files.maximum {
        // macOS reports no maximum, and refuses more than OPEN_MAX (setrlimit(2)).
        files.current = files.maximum.or(files.current.max(Some(10_240)));
        // If this fails, the old limit stays and is read below.
        let _ = setrlimit(Resource::Nofile, files);
    }
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files_max).unwrap_or(usize::MAX)
}

/// A random epoch.
pub fn new_epoch() -> Result<Epoch, DirError> {
    Ok(Epoch(u128::from_le_bytes(random()?)))
}

/// Random bytes of the operating system.
pub fn random<const N: usize>() -> Result<[u8; N], DirError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| DirError::system("random bytes", &error))?;
    Ok(bytes)
}
