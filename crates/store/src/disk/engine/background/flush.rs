//! Flush: writes a frozen memtable as a run, and the committed state at its freeze as a checkpoint.
//!
//! Invariant: the journal segments of the memtable are removed only after the manifest that
//! contains the run and the checkpoint is on disk. A flush that finds no space changes nothing and
//! is retried.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::disk::engine::shared::metrics::timed;
use crate::disk::engine::shared::{Flush, SharedEngine, StopRequest, ThreadState};
use crate::disk::files::journal;
use crate::disk::files::manifest::RunEntry;
use crate::disk::meters::write::Inputs;
use crate::disk::run::Run;
use crate::disk::run::writer::RunWriter;
use crate::{KEY_BYTES, StoreError};
use headcount_model::Horizon;

/// Maximum number of runs. With more, a flush waits for compactions, and commits wait for the
/// flush.
pub(crate) const RUNS_MAX: usize = 64;

/// Maximum factor by which the thread extends its retry interval if a flush found no space although
/// the file system reported enough, for example because of a quota.
const PAUSES_MAX: u32 = 16;

/// What is to do.
enum Job {
    Flush(Arc<Flush>),
    /// Check whether a full disk has space again.
    Look,
    /// Nothing until the state changes.
    Wait,
    /// The store stops.
    End,
}

/// Runs the flush thread until the store stops.
pub(crate) fn work(shared: &SharedEngine) {
    let mut pauses = 1;
    loop {
        let done = match wait_for_job(shared, pauses) {
            Job::Flush(flush) => attempt(shared, &flush),
            Job::Look => check_for_space(shared, &mut pauses),
            Job::Wait => Ok(()),
            Job::End => return,
        };
        if let Err(error) = done {
            shared.fail(error);
            return;
        }
    }
}

/// Does what is to do now.
#[cfg(any(test, feature = "test-util"))]
pub(crate) fn step(shared: &SharedEngine) {
    let job = next_job(shared, &shared.state());
    let done = match job {
        Job::Flush(flush) => attempt(shared, &flush),
        Job::Look => check_for_space(shared, &mut 1),
        Job::Wait | Job::End => Ok(()),
    };
    if let Err(error) = done {
        shared.fail(error);
    }
}

/// Waits for the next job.
fn wait_for_job(shared: &SharedEngine, pauses: u32) -> Job {
    let look_at = Instant::now() + shared.options.space_check_interval * pauses;
    let mut state = shared.state();
    loop {
        match next_job(shared, &state) {
            Job::Wait => shared.wait(&mut state),
            Job::Look if !shared.wait_until(&mut state, look_at) => {}
            job => return job,
        }
    }
}

fn next_job(shared: &SharedEngine, state: &ThreadState) -> Job {
    if state.stop == StopRequest::Now || shared.is_poisoned() {
        return Job::End;
    }
    let is_ending = state.stop == StopRequest::Drained;
    let may_start = has_place(shared) || is_ending;
    match &state.flush {
        // The journal contains the data that this flush would write.
        Some(_) if is_ending && state.flush_waits => Job::End,
        None if is_ending => Job::End,
        Some(flush) if may_start && !state.flush_waits => Job::Flush(Arc::clone(flush)),
        _ if shared.is_full() => Job::Look,
        _ => Job::Wait,
    }
}

/// Whether the number of runs allows one more.
fn has_place(shared: &SharedEngine) -> bool {
    shared.version().runs.len() < RUNS_MAX
}

/// Attempts a flush. If there is no space for it, it releases the reserve, once. If there is no
/// reserve, the flush waits for space.
fn attempt(shared: &SharedEngine, flush: &Flush) -> Result<(), StoreError> {
    let _turn = shared.disk_space.flush_turn.lock();
    match run(shared, flush) {
        Err(error) if error.is_full() => {
            shared.note_full(&error);
            if !shared.release_reserve()? {
                shared.state().flush_waits = true;
            }
            // Threads that wait for the flush must learn that the disk is full.
            shared.wake();
            Ok(())
        }
        done => done,
    }
}

/// Checks whether the waiting flush has space now. If no flush waits, checks whether commits have
/// space.
fn check_for_space(shared: &SharedEngine, pauses: &mut u32) -> Result<(), StoreError> {
    let _turn = shared.disk_space.flush_turn.lock();
    let waiting = shared.state().flush.clone();
    let Some(flush) = waiting else {
        *pauses = 1;
        return shared.try_recover_space();
    };
    let bytes = {
        let memtable = flush.memtable.read();
        (memtable.entries() * KEY_BYTES + memtable.meters.run_bytes()) as u64
    };
    if !shared.fill_last_reserve()? || !has_place(shared) || !shared.has_space(bytes)? {
        return Ok(());
    }
    match run(shared, &flush) {
        Err(error) if error.is_full() => *pauses = (*pauses * 2).min(PAUSES_MAX),
        done => {
            *pauses = 1;
            done?;
        }
    }
    Ok(())
}

fn run(shared: &SharedEngine, flush: &Flush) -> Result<(), StoreError> {
    timed(&shared.metrics.flushes, || {
        shared.replace_checkpoint(|run, checkpoint| write(shared, flush, run, checkpoint))
    })?;
    for segment in flush.first_segment..flush.next_segment {
        retire_segment(shared, segment)?;
    }
    shared.frozen_journal_bytes.store(0, Ordering::Relaxed);
    if !shared.is_stopping() && flush.memtable.read().is_busy(&shared.options) {
        let spare = flush.memtable.read().successor(&shared.options);
        *shared.spare_memtable.lock() = Some(spare);
    }
    {
        let mut state = shared.state();
        (state.flush, state.flush_waits) = (None, false);
    }
    shared.notify();
    Ok(())
}

/// Writes run, checkpoint and the manifest that contains them, and makes them visible.
fn write(
    shared: &SharedEngine,
    flush: &Flush,
    of_run: u64,
    of_checkpoint: u64,
) -> Result<(), StoreError> {
    // A second flush of one memtable would store its keys twice.
    let frozen = shared.version().frozen.clone();
    assert!(
        frozen.is_some_and(|frozen| Arc::ptr_eq(&frozen, &flush.memtable)),
        "a flush must write the frozen memtable"
    );
    let run = write_run(shared, flush, of_run)?.map(Arc::new);
    let bytes = flush.image.write(&*shared.files, of_checkpoint)?;
    let _manifest = shared.reorganize(|next| {
        next.commit = flush.image.commit;
        let horizon = flush.image.committed.horizon();
        next.set_checkpoint(of_checkpoint, horizon);
        next.first_segment = flush.next_segment;
        next.runs.extend(run.as_deref().map(RunEntry::from));
    })?;
    shared.change_version(|next| {
        next.frozen = None;
        next.runs.extend(run);
    });
    shared.checkpoint_bytes.store(bytes, Ordering::Relaxed);
    Ok(())
}

/// Keeps a flushed segment as space for the next one, or removes it if there is a spare segment
/// already.
fn retire_segment(shared: &SharedEngine, segment: u64) -> Result<(), StoreError> {
    let name = journal::name(segment);
    let bytes = shared.files.open_file(&name)?.len()?;
    let bytes_max = shared.options.segment_bytes_max + shared.options.journal_ahead_bytes;
    let is_wanted = shared.spare_bytes.load(Ordering::Acquire) == 0 && !shared.is_stopping();
    if !is_wanted || bytes > bytes_max {
        return shared.files.remove_file(&name);
    }
    // After a crash the file may have either name. Under neither name is it part of the store.
    match shared.files.rename_file(&name, &journal::spare_name()) {
        Err(error) if error.is_full() => shared.files.remove_file(&name),
        done => {
            done?;
            shared.spare_bytes.store(bytes, Ordering::Release);
            Ok(())
        }
    }
}

fn write_run(shared: &SharedEngine, flush: &Flush, number: u64) -> Result<Option<Run>, StoreError> {
    let keys = flush.memtable.read().sorted();
    // The erasure marks of these tenants are in this run or an earlier run.
    let erased = flush.image.committed.erased();
    let kept = || keys.groups().filter(|(group, _)| !erased.hides(group));
    let count: usize = kept().map(|(_, hashes)| hashes.len()).sum();
    let meters = flush.memtable.read().meters.excerpt(erased);
    if count == 0 && meters.is_empty() {
        return Ok(None);
    }
    let filter = shared.filters.make(count as u64);
    let mut writer = RunWriter::create(Arc::clone(&shared.files), number, filter)?;
    for (group, hashes) in kept() {
        writer.push(group, hashes)?;
    }
    writer.assert_keys(count as u64)?;
    drop(keys);
    flush.memtable.read().ledger.write(&mut writer, erased)?;
    let readings = Inputs {
        runs: &[],
        memory: &[meters],
        erased,
        purged_before: Horizon::NONE,
        spared_bytes: 0,
    };
    readings.write(&mut writer)?;
    writer.finish().map(Some)
}
