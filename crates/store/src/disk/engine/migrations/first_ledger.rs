//! Builds the ledger (each id's earliest quarter-hour, and totals of new ids) for a store that has
//! none, because it was written by an earlier release or salvaged.
//!
//! Invariant: the store is unchanged until the manifest with the new run is in place, and a
//! derivation that is interrupted begins again. No other file is rewritten.
//!
//! The new run has no keys, only ledger rows, including the rows for the commits in the journal.
//! The manifest names the last of these commits, so that no replay adds their rows again.

use std::cell::Cell;
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::StoreError;
use crate::disk::engine::shared::recovered::Recovered;
use crate::disk::files::manifest::RunEntry;
use crate::disk::ledger::derive::LedgerKeys;
use crate::disk::memtable::view::MemtableView;
use crate::disk::run::filters::RunFilter;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run};
use crate::disk::sorter::{HashSorter, RECORD_BYTES, Scratch};
use crate::disk::{DiskOptions, FLUSH_BYTES, RUN_KEY_BYTES_MAX};
use crate::fs::dir_lock::DirLock;
use crate::fs::vfs::Files;
use crate::state::key_totals::KeyTotals;

/// The interval between progress messages in the log.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(5);

const ACTION: &str = "derive the totals of events in";

/// The disk space to convert `stores` one after another: a row for each id with a fact (a sighting
/// or void), plus scratch space to sort the facts of the largest store.
pub(crate) fn needed_bytes(stores: &[KeyTotals]) -> u64 {
    let facts = |totals: &KeyTotals| totals.sightings + totals.voids;
    let rows = stores
        .iter()
        .map(|totals| facts(totals).min(totals.ids) * RUN_KEY_BYTES_MAX + FLUSH_BYTES);
    rows.sum::<u64>() + stores.iter().map(facts).max().unwrap_or_default() * RECORD_BYTES as u64
}

/// The error for a conversion that lacks the disk space for `action`.
pub(super) fn no_space(
    files: &dyn Files,
    action: &'static str,
    needed: u64,
    free: u64,
) -> StoreError {
    let why = format!(
        "that needs about {needed} bytes of free disk space, and {free} are free. Nothing was \
         changed: free {} bytes more and start again, or go on with the release that last ran \
         on it",
        needed.saturating_sub(free).max(FLUSH_BYTES)
    );
    let full = io::Error::new(io::ErrorKind::StorageFull, why);
    StoreError::writing(action, files.dir_path())(full)
}

/// Fails if the free disk space is too small to convert `stores`.
pub(crate) fn check_space(files: &dyn Files, stores: &[KeyTotals]) -> Result<(), StoreError> {
    let needed = needed_bytes(stores);
    match files.free_space()? {
        Some(free) if free < needed => Err(no_space(files, ACTION, needed, free)),
        _ => Ok(()),
    }
}

/// Builds the ledger of `store`. `commit` is its last commit, which must be durable.
pub(crate) fn derive(
    files: &Arc<dyn Files>,
    hold: &Weak<DirLock>,
    options: &DiskOptions,
    store: &mut Recovered,
    commit: u64,
) -> Result<(), StoreError> {
    let mut manifest = store.manifest.clone();
    let name = run::name(manifest.next_number);
    let written = write_run(files, options, store).and_then(|run| {
        let run = Some(run).filter(Run::has_rows);
        manifest.runs.extend(run.as_ref().map(RunEntry::from));
        (manifest.derived, manifest.next_number) = (Some(commit), manifest.next_number + 1);
        // Writing may have taken long, so check the directory lock again.
        DirLock::look_if_held(hold)?;
        if run.is_none() {
            files.remove_file(&name)?;
        }
        manifest.write(&**files).map(|()| run)
    });
    match written {
        Ok(run) => store.version.runs.extend(run.map(Arc::new)),
        Err(error) if error.is_full() => {
            files.remove_if_there(&name)?;
            let free = files.free_space()?.unwrap_or_default();
            // The estimate missed a quota, or there were more totals than expected.
            let needed = needed_bytes(&[store.committed.totals]);
            return Err(no_space(
                &**files,
                ACTION,
                needed.max(free.saturating_add(needed / 2)),
                free,
            ));
        }
        Err(error) => return Err(error),
    }
    store.manifest = manifest;
    tracing::info!("totals of events derived");
    Ok(())
}

fn write_run(
    files: &Arc<dyn Files>,
    options: &DiskOptions,
    store: &Recovered,
) -> Result<Run, StoreError> {
    let events = store.committed.totals.sightings + store.committed.totals.voids;
    tracing::info!(events, "deriving the totals of events, once");
    let read = Cell::new(0);
    let told = Cell::new(Instant::now());
    let progress = |keys: usize| {
        read.set(read.get() + keys as u64);
        if told.get().elapsed() >= PROGRESS_EVERY {
            told.set(Instant::now());
            let percent = (100 * read.get() / events.max(1)).min(100);
            tracing::info!(percent, events, "still deriving the totals of events");
        }
    };
    let views = Vec::from_iter(store.version.memtables().map(MemtableView::of));
    let facts = LedgerKeys {
        sources: &|| store.version.sources(&views),
        erased: store.committed.erased(),
        progress: &progress,
    };
    let mut sorter = HashSorter::new(
        Scratch::new(Arc::clone(files), 0),
        options.memtable_keys_max(),
    );
    let number = store.manifest.next_number;
    let mut writer = RunWriter::create(Arc::clone(files), number, RunFilter::new(0))?;
    facts.write_rows(&[], &mut sorter, &mut writer)?;
    writer.finish()
}
