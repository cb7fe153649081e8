//! The file in which a partitioned counter persists the cluster's partition settings, so as to
//! restart without a coordinator. A counter must be able to drain its queues while the broker
//! blocks announcements, and to tell empty counters that the broker was replaced.
//!
//! Invariant: the file is replaced as a whole, before the replicas that it describes are created.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use crate::DirError;
use headcount_log_amqp::{division_to_keep, kept_division};
use headcount_replication::Division;
use headcount_store::make_dir;

/// Hidden, so that another node can reuse the directory once the partitions are gone.
const FILE_NAME: &str = ".division";

/// The division that is kept in `data_dir`, if there is one.
///
/// # Errors
/// The file can't be read.
pub fn read(data_dir: &Path) -> Result<Option<Division>, DirError> {
    let path = data_dir.join(FILE_NAME);
    let read = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(bytes) => kept_division(&bytes).ok_or_else(|| "it is damaged".to_owned()),
    };
    read.map(Some).map_err(|why| DirError::Setting {
        key: "data-dir",
        detail: format!(
            "{} can't be read ({why}): start once with partitions, replicas, placement and \
             counters set as on the coordinators",
            path.display()
        ),
    })
}

/// Durably writes `division` to `data_dir`, unless unchanged.
///
/// # Errors
/// The file can't be written.
pub fn write(data_dir: &Path, division: &Division) -> Result<(), DirError> {
    let path = data_dir.join(FILE_NAME);
    let bytes = division_to_keep(division);
    if fs::read(&path).is_ok_and(|kept| kept == bytes) {
        return Ok(());
    }
    let replace = || {
        make_dir(data_dir)?;
        let next = path.with_extension("next");
        let mut file = File::create(&next)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(next, &path)?;
        File::open(data_dir)?.sync_all()
    };
    replace().map_err(|error: io::Error| DirError::System {
        what: "the data directory",
        detail: format!("{} can't be written: {error}", path.display()),
    })
}
