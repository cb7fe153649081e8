//! The finish of an ingest: adds another store's snapshot to this store.
//!
//! Invariant: until the manifest that contains the ingested run and the new checkpoint is in place,
//! nothing of the ingest is part of the store; from then on all of it is. An ingest that finds no
//! space ends, and its files are removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::DiskStore;
use crate::disk::engine::ingest_keys::{IngestKeys, KeyBuffer};
use crate::disk::engine::shared::SharedEngine;
use crate::disk::ledger::derive::LedgerKeys;
use crate::disk::run::filters::RunFilter;
use crate::disk::run::merge_iter::KEYS_AT_ONCE;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{Run, kinds};
use crate::disk::sorter::HashSorter;
use crate::state::checkpoint::Image;
use crate::{CommittedState, Key, StoreError};
use headcount_model::{GroupKind, GroupName, ItemHash, ReadingBatch, TenantName};
use headcount_replication::Position;

/// The tenants whose readings an ingest may change, and whose running totals it therefore drops.
enum Changed {
    All,
    Only(BTreeSet<TenantName>),
}

impl DiskStore {
    /// Starts an ingest, and ends any other.
    pub(crate) fn start_ingest(&mut self) {
        self.drop_ingest();
        wait_for_reopening(&self.shared);
        self.ingest = Some(IngestKeys::default());
    }

    /// Lets `push` add to the open ingest. Ends the ingest if there is no space.
    pub(super) fn ingest_with(
        &mut self,
        push: impl FnOnce(&mut Self, &mut IngestKeys) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let done = self.shared.check_space().and_then(|()| {
            let mut ingest = self.ingest.take().ok_or(StoreError::NoIngest)?;
            let done = push(self, &mut ingest);
            self.ingest = Some(ingest);
            done
        });
        if done.as_ref().is_err_and(StoreError::is_full) {
            self.drop_ingest();
        }
        done
    }

    /// Adds keys to the ingest. Those that the store has now are not written to ingest runs. The
    /// finish looks up the keys that are committed later.
    pub(super) fn push_keys(
        &mut self,
        ingest: &mut IngestKeys,
        group: &GroupName,
        hashes: &[ItemHash],
    ) -> Result<(), StoreError> {
        let is_hidden = self.shared.committed.read().erased().hides(group);
        let hashes = if is_hidden { &[] } else { hashes };
        for some in hashes.chunks(KEYS_AT_ONCE) {
            ingest.arrived.push(group, some);
            if ingest.is_look_up_due() {
                self.look_up_arrived(ingest)?;
            }
        }
        Ok(())
    }

    pub(super) fn push_readings(
        &self,
        ingest: &mut IngestKeys,
        readings: &ReadingBatch,
    ) -> Result<(), StoreError> {
        let erased = Arc::clone(self.shared.committed.read().erased());
        ingest.readings.push(&self.shared, readings, &erased)
    }

    /// Looks up the buffered keys, and keeps only the keys that the store lacks.
    fn look_up_arrived(&mut self, ingest: &mut IngestKeys) -> Result<(), StoreError> {
        let mut arrived = std::mem::take(&mut ingest.arrived);
        self.keep_absent(&mut arrived)?;
        ingest.push(&self.shared, &arrived)?;
        arrived.clear();
        ingest.arrived = arrived;
        Ok(())
    }

    /// Removes the committed keys from `buffer`.
    fn keep_absent(&mut self, buffer: &mut KeyBuffer) -> Result<(), StoreError> {
        let mut keys = std::mem::take(&mut buffer.keys);
        self.remove_committed(&buffer.asked(), &mut keys)?;
        buffer.keys = keys;
        Ok(())
    }

    /// Ends the ingest and drops its keys.
    pub(crate) fn drop_ingest(&mut self) {
        if let Some(ingest) = self.ingest.take() {
            ingest.forget(&self.shared);
        }
    }

    /// Commits the write batch, then makes the ingested keys part of the store.
    pub(crate) fn commit_ingest(
        &mut self,
        position: &Position,
        complete: bool,
    ) -> Result<(), StoreError> {
        let mut ingest = self.ingest.take().ok_or(StoreError::NoIngest)?;
        let done = self.merge_ingest(&mut ingest, &Changed::All, position, complete);
        ingest.forget(&self.shared);
        done
    }

    /// Commits the write batch as an ingest of its own, because its readings supersede more data
    /// than fits in memory. That is as atomic as a journal record, and needs no replay.
    #[cold]
    pub(super) fn commit_as_ingest(&mut self) -> Result<(), StoreError> {
        // A reopening already waits for an ingest that is open.
        if self.ingest.is_none() {
            wait_for_reopening(&self.shared);
        }
        let mut ingest = IngestKeys::default();
        let pushed = self.push_staged(&mut ingest);
        let posted = self.staged.all_readings().into_iter();
        let posted = posted.flat_map(ReadingBatch::tenants).map(TenantName::from);
        let changed = Changed::Only(posted.chain(self.staged.erased().iter().cloned()).collect());
        let position = std::mem::take(&mut self.staged_position);
        let complete = self.staged.complete();
        self.forget_staged();
        let done = pushed.and_then(|()| {
            // An ingest cannot make a store incomplete, so an ordinary commit does that first.
            if complete == Some(false) {
                self.staged.set_complete(false);
            }
            self.merge_ingest(&mut ingest, &changed, &position, complete == Some(true))
        });
        ingest.remove_files(&self.shared);
        done.inspect_err(|error| {
            self.forget_staged();
            self.note_if_full(error);
        })
    }

    fn push_staged(&self, ingest: &mut IngestKeys) -> Result<(), StoreError> {
        self.shared.check_space()?;
        let version = self.shared.version();
        let keys = self.staged_keys.as_slice();
        for keys in keys.chunk_by(|one, next| one.tenant() == next.tenant()) {
            let memtable = version.memtable.read();
            if let Some(group) = self.staged.name(keys[0].tenant(), &memtable.tenants) {
                let hashes = Vec::from_iter(keys.iter().map(Key::hash));
                ingest.push_absent(&self.shared, group, &hashes)?;
            }
        }
        let mut readings = self.staged.all_readings().into_iter();
        readings.try_for_each(|readings| self.push_readings(ingest, readings))
    }

    fn merge_ingest(
        &mut self,
        ingest: &mut IngestKeys,
        changed: &Changed,
        position: &Position,
        complete: bool,
    ) -> Result<(), StoreError> {
        self.erased_before = None;
        self.shared.check_space()?;
        if !self.staged.is_empty() {
            self.commit_staged()?;
        }
        if !self.journal.is_empty() {
            self.freeze()?;
        }
        self.look_up_arrived(ingest)?;
        // From here on every commit is in a run and in the checkpoint, and the journal is empty.
        self.shared.wait_for_flush()?;
        let shared = Arc::clone(&self.shared);
        shared.replace_checkpoint(|of_run, of_checkpoint| {
            let mut committed = shared.committed.read().clone();
            committed.has_provisional |= ingest.readings.has_provisional;
            let run = self.write_ingested(ingest, of_run, &mut committed)?;
            let run = run.map(Arc::new);
            if !committed.erased().is_empty() {
                let mut runs = shared.version().runs.clone();
                runs.extend(run.clone());
                committed.totals = kinds::visible(&runs, committed.erased())?;
            }
            committed.has_provisional &= committed.reading_ids() > 0;
            committed.end_ingest(position, complete);
            self.install_ingested(run, changed, of_checkpoint, committed)
        })?;
        // Runs may be due for compaction now.
        shared.wake();
        Ok(())
    }

    /// Writes the ingested keys that the store does not have as the run `number`, with their rows,
    /// and counts them in `committed`.
    fn write_ingested(
        &mut self,
        ingest: &mut IngestKeys,
        number: u64,
        committed: &mut CommittedState,
    ) -> Result<Option<Run>, StoreError> {
        let mut stream = ingest.stream(&self.shared)?;
        let keys_max = ingest.keys_max();
        let sightings = ingest.sightings_min();
        let mut run = None;
        let mut buffer = KeyBuffer::default();
        let mut hashes = Vec::new();
        loop {
            buffer.clear();
            while buffer.keys.len() < KEYS_AT_ONCE
                && let Some(group) = stream.next(&mut hashes)?
            {
                buffer.push(group, &hashes);
            }
            if buffer.keys.is_empty() {
                break;
            }
            self.keep_absent(&mut buffer)?;
            for (group, hashes) in buffer.groups() {
                // Erasure marks sort first, so the erased tenants are known by now.
                if committed.erased().hides(group) {
                    continue;
                }
                let writer = match &mut run {
                    Some(writer) => writer,
                    None => {
                        let filter = self.shared.filters.make_for(keys_max, sightings);
                        let files = Arc::clone(&self.shared.files);
                        run.insert(RunWriter::create_with(files, number, filter)?)
                    }
                };
                writer.push(group, &hashes)?;
                committed.add_ingested(group, hashes.len() as u64);
            }
        }
        self.write_rows(ingest, run, number, committed)
    }

    /// Appends the rows of an ingest to the run `number`, which exists already if keys were
    /// written.
    fn write_rows(
        &self,
        ingest: &mut IngestKeys,
        run: Option<RunWriter>,
        number: u64,
        committed: &CommittedState,
    ) -> Result<Option<Run>, StoreError> {
        let readings = std::mem::take(&mut ingest.readings).changes(&self.shared, committed)?;
        let mut run = match run {
            Some(run) => run,
            None if readings.is_empty() => return Ok(None),
            None => RunWriter::create(Arc::clone(&self.shared.files), number, RunFilter::new(0))?,
        };
        let facts = LedgerKeys {
            sources: &|| ingest.sources(),
            erased: committed.erased(),
            progress: &|_| {},
        };
        let mut sorter = HashSorter::new(
            self.shared.scratch(),
            self.shared.options.memtable_keys_max(),
        );
        facts.write_rows(&self.shared.version().runs, &mut sorter, &mut run)?;
        readings.write(&mut run)?;
        run.finish().map(Some)
    }

    /// Replaces the committed state and adds the ingested run: on disk by one manifest, for readers
    /// under one lock.
    fn install_ingested(
        &self,
        run: Option<Arc<Run>>,
        changed: &Changed,
        number: u64,
        committed: CommittedState,
    ) -> Result<(), StoreError> {
        let shared = &self.shared;
        let bytes = Image::of(&committed, self.commit).write(&*shared.files, number)?;
        let settled = {
            let manifest = shared.manifest.lock();
            (manifest.commit, manifest.first_segment)
        };
        if settled != (self.commit, self.journal.segment) {
            // Only a bug leads here. Continuing would lose the commits in the journal.
            return Err(StoreError::Poisoned);
        }
        let manifest = shared.change_manifest(|next| {
            next.set_checkpoint(number, committed.horizon());
            if let Some(run) = run.as_deref() {
                next.runs.push(run.into());
                next.allow(run.first_kind());
            }
            if committed.reading_ids() > 0 {
                next.allow(GroupKind::ReadingIds);
                next.has_provisional |= committed.has_provisional;
            }
        })?;
        self.check_dir()?;
        let replaced = {
            let mut shown = shared.committed.write();
            let totals = match changed {
                Changed::All => Some(shared.totals.clear()),
                Changed::Only(tenants) => {
                    shared.totals.remove(tenants);
                    None
                }
            };
            shared.change_version(|next| {
                next.runs.extend(run);
                next.generation += 1;
            });
            let generation = shared.version().generation;
            shared.count_cache.lock().forget(generation);
            (std::mem::replace(&mut *shown, committed), totals)
        };
        drop(manifest);
        drop(replaced);
        shared.totals.reclaim();
        shared.checkpoint_bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }
}

/// Waits until no name is being reopened. No ingest may be open.
fn wait_for_reopening(shared: &SharedEngine) {
    let mut state = shared.state();
    while !state.purge.reopening.is_empty() && !shared.is_poisoned() {
        shared.wait(&mut state);
    }
}
