//! The checks that a backup passes before it replaces another or becomes a store.
//!
//! Invariant: every block of every file matches its checksum, whichever section the block belongs
//! to. Runs are immutable, so a run is recounted only when it is received.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use super::index::BackupIndex;
use super::{BackupError, BackupFile, BackupSummary};
use crate::StoreError;
use crate::disk::engine::recovery::{read_from, recover_backup};
use crate::disk::engine::shared::recovered::Recovered;
use crate::disk::engine::shared::{Background, SharedEngine};
use crate::disk::run::counts::TenantsIter;
use crate::disk::run::{Run, kinds};
use crate::disk::{DiskOptions, DiskReader};
use crate::fs::vfs::Files;
use crate::verify::{TenantTally, recount};
use headcount_model::{ErasedTenants, GroupKind};

/// Whether another copy of the file would help. A flipped bit can look like a later version.
pub(super) fn is_damage(error: &StoreError) -> bool {
    match error {
        StoreError::Damaged { .. } | StoreError::Version { .. } => true,
        StoreError::Io(error) => {
            error.source.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
        }
        _ => false,
    }
}

/// Opens a backup for reading. `files` must show a follower's journal.
pub(super) fn reader_of(
    files: &Arc<dyn Files>,
    index: &BackupIndex,
    options: DiskOptions,
) -> Result<DiskReader, StoreError> {
    let recovered = match index.following {
        Some(_) => read_from(index.manifest.clone(), files, &options, u64::MAX)?.0,
        None => recover_backup(files, &index.manifest, &options)?,
    };
    reader(files, recovered, options)
}

fn reader(
    files: &Arc<dyn Files>,
    recovered: Recovered,
    options: DiskOptions,
) -> Result<DiskReader, StoreError> {
    let files = Arc::clone(files);
    let hold = Weak::new();
    let mut shared = SharedEngine::new(files, hold, options, recovered, Background::Threads)?;
    shared.is_read_only = true;
    Ok(DiskReader {
        shared: Arc::new(shared),
    })
}

/// Checks a backup whose files are in `files`, and recounts the `received` runs.
/// [`BackupDir::has`](super::BackupDir::has) has verified the checksums of the other runs.
pub(super) fn check(
    files: &Arc<dyn Files>,
    index: &BackupIndex,
    options: DiskOptions,
    received: &BTreeSet<BackupFile>,
    received_bytes: u64,
) -> Result<BackupSummary, BackupError> {
    let mut bytes = 0;
    for file in index.files() {
        let name = file.name();
        if !files.has(&name)? {
            return Err(BackupError::Missing(name));
        }
        bytes += files.open_file(&name)?.len()?;
    }
    let mut recovered = recover_backup(files, &index.manifest, &options)?;
    if !recovered.committed.complete() {
        return Err(BackupError::NotComplete);
    }
    let runs = &mut recovered.version.runs;
    let erased = recovered.committed.erased();
    let totals = kinds::visible(runs, erased)?;
    let summary = BackupSummary {
        erased: (erased.len(), erased.digest()),
        taken_at_ms: index.taken_at_ms,
        counter: index.identity.counter.clone(),
        tenants: count_tenants(runs, erased)?,
        items: totals.ids.saturating_sub(totals.voids),
        sightings: totals.sightings,
        reading_ids: totals.reading_ids,
        bytes,
        received_bytes,
    };
    runs.retain(|run| received.contains(&BackupFile::Run(run.number)));
    runs.iter().try_for_each(|run| run.verify_checksums())?;
    match recount(&reader(files, recovered, options)?)?
        .differences
        .len()
    {
        0 => Ok(summary),
        tenants => Err(BackupError::Miscounted(tenants as u64)),
    }
}

/// Counts the tenants with items. The checkpoint has only an estimate.
fn count_tenants(runs: &[Arc<Run>], erased: &ErasedTenants) -> Result<u64, StoreError> {
    let precedes_ids = |name: &str| GroupKind::try_of(name) < Some(GroupKind::ReadingIds);
    let pass = || TenantsIter::new(Vec::new(), runs, precedes_ids);
    let mut groups = pass()?;
    let mut second_pass = pass()?;
    let mut tally = TenantTally::new(std::iter::from_fn(|| second_pass.next().transpose()));
    let mut tenants = 0;
    while let Some((group, _)) = groups.next()? {
        tenants += u64::from(!erased.hides(&group) && tally.is_new(&group)?);
    }
    Ok(tenants)
}
