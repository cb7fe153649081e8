//! The first step of a purge on a disk that has no room for an ordinary flush.
//!
//! Invariant: one manifest update replaces all segments of the journal by a run without the hidden
//! keys of erased tenants. If there is no space for that, the store keeps its commits where they
//! are.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLock;

use super::DiskStore;
use crate::StoreError;
use crate::disk::engine::background::flush::RUNS_MAX;
use crate::disk::engine::background::purge_space::{Cost, stale_runs};
use crate::disk::engine::shared::last_reserve::PAGE_BYTES;
use crate::disk::engine::unflushed::Unflushed;
use crate::disk::files::journal::{self, Journal};
use crate::disk::files::manifest::RunEntry;

/// Runs that purges may add beyond [`RUNS_MAX`] while compactions wait for space.
const EXTRA_RUNS_MAX: usize = 16;

impl DiskStore {
    /// Writes both memtables as one run, on this thread, and continues in a new segment. No flush
    /// may be due, except one that waits for space.
    pub(crate) fn flush_without_room(&mut self) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let _turn = shared.disk_space.flush_turn.lock();
        if shared.version().runs.len() >= RUNS_MAX + EXTRA_RUNS_MAX {
            let bytes = shared
                .version()
                .runs
                .iter()
                .map(|run| run.disk_bytes())
                .sum();
            return Err(shared.lacks(shared.options.reserve_bytes().saturating_add(bytes)));
        }
        self.discard_spare_segment()?;
        let unflushed = Unflushed::of(&shared);
        let frozen_bytes = shared.frozen_journal_bytes.load(Ordering::Relaxed);
        let mut steps = vec![Cost {
            keys: unflushed.keys,
            other_bytes: unflushed.other_bytes,
            freed_bytes: self.journal.position() + frozen_bytes,
        }];
        let committed = &unflushed.image.committed;
        let erased = committed.erased();
        let reading_ids = committed.reading_ids();
        let stale = stale_runs(&shared.version().runs, erased, reading_ids)?;
        steps.extend(stale.into_iter().map(|(cost, _)| cost));
        match shared.in_purge_space(&steps, || self.replace_journal(&unflushed)) {
            Err(error) if error.is_full() && self.trim_journal()? => {
                shared.in_purge_space(&steps, || self.replace_journal(&unflushed))
            }
            done => done,
        }
    }

    /// Frees the unused end of the segment, which is most of it after it was recycled. Returns
    /// whether it did.
    fn trim_journal(&mut self) -> Result<bool, StoreError> {
        let shared = &self.shared;
        let journal = &mut self.journal;
        if journal.disk_bytes() <= journal.position() + shared.options.journal_ahead_bytes {
            return Ok(false);
        }
        shared.check_dir()?;
        match shared.or_in_last_reserve(|| journal.trim(&*shared.files)) {
            Err(error) if error.is_full() => return Ok(false),
            trimmed => trimmed?,
        }
        let bytes = journal.disk_bytes();
        shared.journal_bytes.store(bytes, Ordering::Relaxed);
        Ok(true)
    }

    fn replace_journal(&mut self, unflushed: &Unflushed) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let first = shared.manifest.lock().first_segment;
        shared.replace_checkpoint(|run, checkpoint| self.install(unflushed, run, checkpoint))?;
        for segment in first..self.journal.segment {
            shared.files.remove_file(&journal::name(segment))?;
        }
        let bytes = self.journal.disk_bytes();
        shared.journal_bytes.store(bytes, Ordering::Relaxed);
        shared.frozen_journal_bytes.store(0, Ordering::Relaxed);
        {
            let mut state = shared.state();
            (state.flush, state.flush_waits) = (None, false);
        }
        shared.notify();
        Ok(())
    }

    /// Writes a run, a checkpoint, a segment and their manifest, then switches to the new segment.
    fn install(
        &mut self,
        unflushed: &Unflushed,
        of_run: u64,
        of_checkpoint: u64,
    ) -> Result<(), StoreError> {
        let shared = &self.shared;
        let segment = self.journal.segment + 1;
        let run = unflushed.write_run(Arc::clone(&shared.files), of_run, &shared.filters)?;
        let bytes = unflushed.image.write(&*shared.files, of_checkpoint)?;
        let ahead_bytes = shared.options.journal_ahead_bytes;
        let files = &*shared.files;
        let base = self.commit + 1;
        let mut next = Journal::create(files, segment, base, ahead_bytes.min(PAGE_BYTES), None)?;
        next.ahead_bytes = ahead_bytes;
        let changed = shared.change_manifest(|next| {
            next.commit = self.commit;
            let horizon = unflushed.image.committed.horizon();
            next.set_checkpoint(of_checkpoint, horizon);
            next.first_segment = segment;
            next.runs.extend(run.as_ref().map(RunEntry::from));
        });
        if changed.as_ref().is_err_and(StoreError::is_full) {
            // Commits continue in the old segment, so recovery must not find the new segment.
            shared.discard(&journal::name(segment))?;
            files.sync_names()?;
        }
        let _manifest = changed?;
        self.journal = next;
        let empty = shared.version().memtable.read().successor(&shared.options);
        // Readers must see the new version and the cleared cache together.
        let _committed = shared.committed.write();
        shared.change_version(|next| {
            (next.memtable, next.frozen) = (Arc::new(RwLock::new(empty)), None);
            next.runs.extend(run.map(Arc::new));
            next.generation += 1;
        });
        let generation = shared.version().generation;
        shared.count_cache.lock().forget(generation);
        shared.checkpoint_bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }
}
