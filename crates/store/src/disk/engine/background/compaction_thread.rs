//! The compaction thread: schedules compactions and the steps of a purge.
//!
//! Invariant: a compaction that is due and may start runs before the next step of a purge.

use std::io;
use std::time::Instant;

use super::compaction::{has_space, merge, next_job, remove_unused};
use super::{flush, purge};
use crate::StoreError;
use crate::disk::engine::shared::metrics::timed;
use crate::disk::engine::shared::{SharedEngine, StopRequest, ThreadState};
use crate::disk::run::filters;

/// Retry interval of a compaction that found no space although the file system reported enough, as
/// a multiple of [`DiskOptions::space_check_interval`](crate::disk::DiskOptions).
const PAUSES: u32 = 16;

/// The next job of the compaction thread.
enum Job {
    /// A compaction: the tier, and the numbers of its input runs.
    Merge((u32, Vec<u64>)),
    Purge,
}

/// Runs the compaction thread until the store stops.
pub(crate) fn work(shared: &SharedEngine) {
    load_filters(shared);
    let mut earliest = None;
    while let Some(job) = wait_for_job(shared, earliest) {
        earliest = run(shared, job);
    }
}

/// Starts the compaction that is due, if it has space, and ends it.
#[cfg(any(test, feature = "test-util"))]
pub(crate) fn step(shared: &SharedEngine) {
    load_filters(shared);
    let job = {
        let mut state = shared.state();
        if state.stop == StopRequest::No && !shared.is_poisoned() {
            next_with_space(shared, &mut state, None)
        } else {
            None
        }
    };
    if let Some(job) = job {
        run(shared, job);
        shared.state().compacting = false;
    }
    remove_unused(shared);
}

/// Reads the filters that the opening left out. Until then, each new key costs a block of their
/// runs.
fn load_filters(shared: &SharedEngine) {
    let runs = filters::unloaded(&shared.version().runs);
    if !runs.is_empty()
        && !shared.is_poisoned()
        && let Err(error) = shared.filters.load(&runs, || shared.is_stopping())
    {
        shared.fail(error);
    }
}

/// Runs a compaction. If it found no space, returns the time of the next attempt.
fn run(shared: &SharedEngine, job: Job) -> Option<Instant> {
    let Job::Merge(job) = job else {
        purge::step(shared);
        return None;
    };
    let merged = timed(&shared.metrics.compactions, || {
        merge(shared, job, &mut Vec::new())
    });
    match merged {
        Err(error) if error.is_full() => {
            tracing::warn!(%error, "compaction found no room; retrying later");
            return Some(Instant::now() + shared.options.space_check_interval * PAUSES);
        }
        Err(error) => shared.fail(error),
        Ok(()) => {}
    }
    None
}

/// Waits for a compaction that has space, but at least until `earliest`. Returns `None` if the
/// thread must end.
fn wait_for_job(shared: &SharedEngine, earliest: Option<Instant>) -> Option<Job> {
    loop {
        let is_left = remove_unused(shared);
        let mut state = shared.state();
        if state.stop != StopRequest::No || shared.is_poisoned() {
            return None;
        }
        let job = next_with_space(shared, &mut state, earliest);
        if job.is_some() {
            return job;
        }
        shared.notify();
        if state.compaction_waits || is_left {
            let look_at = Instant::now() + shared.options.space_check_interval;
            shared.wait_until(&mut state, look_at);
        } else {
            shared.wait(&mut state)
        }
    }
}

/// Returns the compaction that is due if it has space, and records whether one starts or waits.
fn next_with_space(
    shared: &SharedEngine,
    state: &mut ThreadState,
    earliest: Option<Instant>,
) -> Option<Job> {
    let job = next_job(shared, &[], u32::MAX);
    let is_due = job.is_some();
    if let Some(job) = job
        && earliest.is_none_or(|earliest| earliest <= Instant::now())
        && has_space(shared, &job.1)
    {
        (state.compacting, state.compaction_waits) = (true, false);
        return Some(Job::Merge(job));
    }
    if state.purge.is_due() {
        state.compacting = true;
        return Some(Job::Purge);
    }
    (state.compacting, state.compaction_waits) = (false, is_due);
    if is_due && state.flush.is_some() && shared.version().runs.len() >= flush::RUNS_MAX {
        // The flush waits for a compaction, which waits for space.
        shared.note_full(&no_space(shared));
        state.flush_waits = true;
    }
    None
}

fn no_space(shared: &SharedEngine) -> StoreError {
    let full = io::ErrorKind::StorageFull.into();
    StoreError::writing("compact runs in", shared.files.dir_path())(full)
}
