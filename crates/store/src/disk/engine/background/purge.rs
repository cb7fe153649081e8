//! Purge: removes the keys of erased tenants from all files now, and reopens their names for reuse.
//!
//! Invariant: an erasure mark (a tenant's tombstone) is dropped only when no file has another key
//! of its tenant, and in a single manifest update. So after a crash a tenant is erased, or empty.
//!
//! The writer empties the journal. The compaction thread then rewrites one run at a time, between
//! its other jobs, so no compaction that began before the mark can outlast the purge. A restart
//! forgets the request; rewritten runs stay purged.
//!
//! A purge of readings ends by merging all runs that have readings. A replaced version and its
//! successor may be in any two of them, and a merge drops the version only when it sees both. Only
//! this merge turns expired readings into stubs.
//!
//! The runs of an open ingest may have keys from before the mark, so a purge waits for its end.
//! Conversely, a new ingest waits for a reopening to end, or it would drop only some keys of that
//! tenant.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::compaction;
use super::purge_space::{Cost, stale_runs};
use crate::StoreError;
use crate::disk::engine::shared::purge_state::ReadingsPurge;
use crate::disk::engine::shared::{Background, SharedEngine};
use crate::disk::meters::pointer_writer::scratch_bytes;
use crate::disk::run::{Run, kinds};
use headcount_model::{ErasedTenants, Horizon};

/// How long a store waits for its turn to merge readings, before it looks for other jobs.
const TURN_WAIT_MAX: Duration = Duration::from_millis(100);

/// Takes the next step of the purge that is due.
pub(crate) fn step(shared: &SharedEngine) {
    let (requests, reopening, readings) = {
        let purge = &shared.state().purge;
        (purge.requests, purge.reopening.clone(), purge.readings)
    };
    let has_obsolete = !shared.obsolete.lock().is_empty();
    let rewritten = match (rewrite_next(shared, &reopening), readings) {
        (Ok(false), ReadingsPurge::Due(_)) => merge_readings(shared, readings).map(|()| true),
        (rewritten, _) => rewritten,
    };
    match rewritten {
        Ok(true) => {}
        Ok(false) => {
            let purge = &mut shared.state().purge;
            if purge.requests == requests {
                purge.end(None);
            }
        }
        Err(error) if error.is_full() && has_obsolete => shared.state().purge.awaits_readers = true,
        Err(error) => {
            shared.state().purge.end(Some(&error));
            if !error.is_full() {
                shared.fail(error);
            }
        }
    }
}

/// Rewrites one run with hidden keys or, if none is left, the runs with the marks of `reopening`.
/// Returns whether anything was rewritten.
fn rewrite_next(shared: &SharedEngine, reopening: &ErasedTenants) -> Result<bool, StoreError> {
    let runs = shared.version().runs.clone();
    let reading_ids = shared.committed.read().reading_ids();
    let stale = stale_runs(&runs, &kinds::marked(&runs)?, reading_ids)?;
    shared.state().purge.keys_left = stale.iter().map(|(_, run)| run.keys).sum();
    let steps = Vec::from_iter(stale.iter().map(|(cost, _)| *cost));
    let cheapest = stale.into_iter().next();
    if let Some((_, run)) = cheapest {
        drop(runs);
        return rewrite(shared, &[run], &steps, &ErasedTenants::default());
    }
    let mut with_marks = Vec::new();
    for run in runs {
        let marked = kinds::marked(std::slice::from_ref(&run))?;
        if reopening
            .iter()
            .any(|tenant| marked.contains(tenant.as_str()))
        {
            with_marks.push(run);
        }
    }
    if with_marks.is_empty() {
        return Ok(false);
    }
    let cost = Cost::of_runs(&with_marks, 0, reading_ids);
    rewrite(shared, &with_marks, &[cost], reopening)
}

/// Held by the store that merges its readings. Partitions usually share a disk.
static MERGING: Mutex<()> = Mutex::new(());

/// Merges all runs with readings for the request `due`, unless another store has its turn. It never
/// takes the reserves, so that posts continue.
fn merge_readings(shared: &SharedEngine, due: ReadingsPurge) -> Result<(), StoreError> {
    // Read before the runs, so that they have all lines before this horizon.
    let horizon = shared.manifest.lock().horizon;
    let mut runs = shared.version().runs.clone();
    runs.retain(|run| run.has_chunks);
    // A single run has no replaced versions, because a flush merges too.
    if runs.len() > 1 || !(runs.is_empty() || horizon.is_none()) {
        // A reading is read twice: as a key and as a line.
        let keys = runs.iter().map(|run| run.keys);
        let readings = shared.committed.read().reading_ids();
        shared.state().purge.keys_left = keys.sum::<u64>() + readings;
        // Waiting for another store would make a simulation depend on its timing.
        let turn = (shared.background == Background::Threads).then(|| MERGING.try_lock());
        if matches!(turn, Some(None)) {
            shared.wait_until(&mut shared.state(), Instant::now() + TURN_WAIT_MAX);
            return Ok(());
        }
        let copy = runs.iter().map(|run| run.disk_bytes()).sum::<u64>();
        let bytes = copy + scratch_bytes(&runs, readings);
        shared.beside_reserves(bytes, || {
            compaction::rewrite(shared, &runs, &ErasedTenants::default(), horizon)
        })?;
        if shared
            .version()
            .runs
            .iter()
            .any(|run| run.number == runs[0].number)
        {
            // The merge was cancelled, because the store stops.
            return Ok(());
        }
        // The next store needs their space.
        drop(runs);
        compaction::remove_unused(shared);
    }
    // The running totals still have the texts that the runs have lost.
    shared.totals.purge(horizon);
    let purge = &mut shared.state().purge;
    if purge.readings == due {
        purge.readings = ReadingsPurge::Merged;
    }
    Ok(())
}

/// Rewrites `runs`, which is the first of the remaining `steps`.
fn rewrite(
    shared: &SharedEngine,
    runs: &[Arc<Run>],
    steps: &[Cost],
    reopened: &ErasedTenants,
) -> Result<bool, StoreError> {
    shared.in_purge_space(steps, || {
        compaction::rewrite(shared, runs, reopened, Horizon::NONE)
    })?;
    Ok(true)
}
