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
//! successor may be in any two of them, and a merge drops the version only when it sees both.
//!
//! The runs of an open ingest may have keys from before the mark, so a purge waits for its end.
//! Conversely, a new ingest waits for a reopening to end, or it would drop only some keys of that
//! tenant.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::compaction;
use super::purge_space::{Cost, stale_runs};
use super::shared::{Background, Shared, Version};
use crate::StoreError;
use crate::disk::DiskStore;
use crate::disk::files::journal;
use crate::disk::run::{Run, kinds};
use headcount_model::{ErasedTenants, PurgeProgress, TenantName};

/// How long a store waits for its turn to merge readings, before it looks for other jobs.
const TURN_WAIT_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    Rewriting,
    /// Readers still use files that were replaced.
    Removing,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum ReadingsPurge {
    /// None has begun, or the last one has failed.
    #[default]
    Absent,
    /// Asked for by the request with this number.
    Due(u64),
    Merged,
}

/// The state of the purge of a store.
#[derive(Debug, Default)]
pub(crate) struct Purge {
    stage: Stage,
    /// The number of requests so far. A step cannot complete a request made after the step began.
    requests: u64,
    /// The tenants whose erasure marks are dropped too.
    reopening: ErasedTenants,
    readings: ReadingsPurge,
    /// Whether the ingest that was open at the last request is still open.
    awaits_ingest: bool,
    /// Whether the next step needs the space of replaced files that readers still use.
    awaits_readers: bool,
    /// The number of keys in the runs that are still to be rewritten.
    pub(crate) keys_left: u64,
    problem: Option<String>,
}

impl Purge {
    pub(crate) fn is_due(&self) -> bool {
        self.stage == Stage::Rewriting && !self.awaits_ingest && !self.awaits_readers
    }

    /// Notes that no replaced file is left.
    pub(crate) fn note_removed(&mut self) {
        self.awaits_readers = false;
        if self.stage == Stage::Removing {
            self.stage = Stage::Idle;
        }
    }

    pub(crate) fn progress(&self, has_erased: bool) -> PurgeProgress {
        // A purge interrupted by a restart must not look finished.
        if has_erased && self.requests == 0 {
            return PurgeProgress::failed("no purge has run since its start".to_owned());
        }
        PurgeProgress {
            running: self.stage != Stage::Idle,
            keys_left: self.keys_left,
            problem: self.problem.clone(),
            readings: self.readings != ReadingsPurge::Absent,
        }
    }

    fn end(&mut self, problem: Option<String>) {
        *self = Self {
            stage: Stage::Removing,
            requests: self.requests,
            readings: match self.readings {
                ReadingsPurge::Due(_) => ReadingsPurge::Absent,
                ended => ended,
            },
            problem,
            ..Self::default()
        };
    }
}

impl DiskStore {
    /// Empties the journal, and leaves the runs to the background.
    pub(crate) fn begin_purge(&mut self, reopen: Option<&TenantName>) -> Result<(), StoreError> {
        if self.shared.committed.read().erased().is_empty() {
            // A failed purge of readings is not this purge's problem.
            self.shared.state().purge.problem = None;
            return Ok(());
        }
        self.request_purge(reopen, false)
    }

    pub(crate) fn begin_readings_purge(&mut self) -> Result<(), StoreError> {
        let begun = self.request_purge(None, true);
        begun.inspect_err(|_| self.shared.state().purge.readings = ReadingsPurge::Absent)
    }

    fn request_purge(
        &mut self,
        reopen: Option<&TenantName>,
        with_readings: bool,
    ) -> Result<(), StoreError> {
        match self.empty_journal() {
            Err(error) if error.is_full() => self.flush_without_room()?,
            emptied => emptied?,
        }
        {
            let purge = &mut self.shared.state().purge;
            let erased = Arc::clone(self.shared.committed.read().erased());
            let reopen = reopen.filter(|tenant| erased.contains(tenant.as_str()));
            purge.reopening.extend(reopen.cloned());
            (purge.stage, purge.problem) = (Stage::Rewriting, None);
            purge.requests += 1;
            if with_readings {
                purge.readings = ReadingsPurge::Due(purge.requests);
            }
            purge.awaits_ingest = self.ingest.is_some();
        }
        self.shared.notify();
        Ok(())
    }

    fn empty_journal(&mut self) -> Result<(), StoreError> {
        // Segments are recycled, so even an empty journal may have old records.
        self.remove_spare_segment()?;
        self.freeze_if_room()?;
        self.remove_spare_segment()?;
        Ok(())
    }

    fn remove_spare_segment(&self) -> Result<(), StoreError> {
        self.shared.wait_for_flush()?;
        self.discard_spare_segment()
    }

    /// Removes the spare segment. No flush may be running.
    pub(crate) fn discard_spare_segment(&self) -> Result<(), StoreError> {
        match self.shared.spare_bytes.swap(0, Ordering::AcqRel) {
            0 => Ok(()),
            _ => self.shared.files.remove_file(&journal::spare_name()),
        }
    }
}

/// Wakes a purge that waits for an ingest. The ingest's files must be removed by now.
pub(crate) fn note_ingest_ended(shared: &Shared) {
    if std::mem::take(&mut shared.state().purge.awaits_ingest) {
        shared.notify();
    }
}

/// Waits until no name is being reopened. No ingest may be open.
pub(crate) fn wait_for_reopening(shared: &Shared) {
    let mut state = shared.state();
    while !state.purge.reopening.is_empty() && !shared.is_poisoned() {
        shared.wait(&mut state);
    }
}

/// Takes the next step of the purge that is due.
pub(crate) fn step(shared: &Shared) {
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
            shared.state().purge.end(Some(error.to_string()));
            if !error.is_full() {
                shared.fail(error);
            }
        }
    }
}

/// Rewrites one run with hidden keys or, if none is left, the runs with the marks of `reopening`.
/// Returns whether anything was rewritten.
fn rewrite_next(shared: &Shared, reopening: &ErasedTenants) -> Result<bool, StoreError> {
    let runs = shared.version().runs.clone();
    let stale = stale_runs(&runs, &kinds::marked(&runs)?)?;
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
        if reopening.iter().any(|it| marked.contains(it.as_str())) {
            with_marks.push(run);
        }
    }
    if with_marks.is_empty() {
        return Ok(false);
    }
    let cost = Cost::of_runs(&with_marks, 0);
    rewrite(shared, &with_marks, &[cost], reopening)
}

/// Held by the store that merges its readings. Partitions usually share a disk.
static MERGING: Mutex<()> = Mutex::new(());

/// Merges all runs with readings for the request `due`, unless another store has its turn. It never
/// takes the reserves, so that posts continue.
fn merge_readings(shared: &Shared, due: ReadingsPurge) -> Result<(), StoreError> {
    let mut runs = shared.version().runs.clone();
    runs.retain(|run| run.has_chunks);
    // A single run has no replaced versions, because a flush merges too.
    if runs.len() > 1 {
        // A reading is read three times: as a key, a record and a line.
        let (keys, readings) = (
            runs.iter().map(|run| run.keys),
            shared.committed.read().reading_ids(),
        );
        shared.state().purge.keys_left = keys.sum::<u64>() + 2 * readings;
        // Waiting for another store would make a simulation depend on its timing.
        let turn = (shared.background == Background::Threads).then(|| MERGING.try_lock());
        if matches!(turn, Some(None)) {
            shared.wait_until(&mut shared.state(), Instant::now() + TURN_WAIT_MAX);
            return Ok(());
        }
        let bytes = runs.iter().map(|run| run.disk_bytes()).sum();
        shared.beside_reserves(bytes, || {
            compaction::rewrite(shared, &runs, &ErasedTenants::default())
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
    let purge = &mut shared.state().purge;
    if purge.readings == due {
        purge.readings = ReadingsPurge::Merged;
    }
    Ok(())
}

/// Rewrites `runs`, which is the first of the remaining `steps`.
fn rewrite(
    shared: &Shared,
    runs: &[Arc<Run>],
    steps: &[Cost],
    reopened: &ErasedTenants,
) -> Result<bool, StoreError> {
    shared.in_purge_space(steps, || compaction::rewrite(shared, runs, reopened))?;
    Ok(true)
}

/// Publishes the reopened names to readers and the writer. `replace` installs the runs without
/// their erasure marks; `marks` is the number of mark keys dropped.
pub(crate) fn show_reopened(
    shared: &Shared,
    reopened: &ErasedTenants,
    marks: u64,
    replace: impl FnOnce(&mut Version),
) {
    // Clear the request atomically with this, or it would drop the mark of a later erasure too.
    let reopening = &mut shared.state().purge.reopening;
    reopened.iter().for_each(|tenant| reopening.remove(tenant));
    let mut committed = shared.committed.write();
    shared.change_version(|next| {
        replace(next);
        next.generation += 1;
    });
    let generation = shared.version().generation;
    shared.count_cache.lock().forget(generation);
    shared.growth.lock().forget(reopened);
    committed.reopen(reopened, marks);
}
