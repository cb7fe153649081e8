//! Commit: makes the write batch durable, then visible. If there is no space for it, rolls it back.
//!
//! Invariant: a visible commit was synced before. If the sync was not reached, nothing remains on
//! disk that an opening could take for a commit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use parking_lot::RwLock;

use super::DiskStore;
use crate::disk::engine::shared::last_reserve::PAGE_BYTES;
use crate::disk::engine::shared::{Flush, StopRequest};
use crate::disk::files::journal::Journal;
use crate::disk::files::manifest::Manifest;
use crate::disk::memtable::Memtable;
use crate::disk::meters::staged::StagedReadings;
use crate::disk::run::kinds;
use crate::state::checkpoint::Image;
use crate::state::earliest::Earliest;
use crate::{CommittedState, StoreError};
use headcount_model::{GroupKind, GroupName};
use headcount_replication::Position;
use headcount_runtime::workers::off_workers_if;

/// Number of staged keys that keep their memory between commits.
const STAGED_KEYS_KEPT: usize = 1 << 16;

impl DiskStore {
    /// Checks that the next opening of the store will find what this process writes: that the
    /// journal still has its name, and that this process still holds the data directory.
    pub(crate) fn check_dir(&self) -> Result<(), StoreError> {
        self.shared.check_dir()?;
        self.journal.check_name(&*self.shared.files)
    }

    /// Makes the write batch durable and visible. If there is no space for it, drops it.
    pub(crate) fn commit_staged(&mut self) -> Result<(), StoreError> {
        // A counter commits few items on a worker, but cannot know what they displace.
        off_workers_if(self.staged_readings.displaces_much(), || {
            self.commit_on_this_thread()
        })
    }

    fn commit_on_this_thread(&mut self) -> Result<(), StoreError> {
        if self.staged_readings.has_overflowed {
            return self.commit_as_ingest();
        }
        let older = self.append_staged().inspect_err(|error| {
            self.note_if_full(error);
            if error.is_full() {
                self.forget_staged();
            }
        })?;
        self.commit += 1;
        let journal_bytes = &self.shared.journal_bytes;
        journal_bytes.store(self.journal.disk_bytes(), Ordering::Relaxed);
        {
            // Released after the lock, because its last user frees its memtables.
            let version = self.shared.version();
            let erased = self.staged.erased();
            let mut hidden = kinds::hidden(&version.runs, erased)?;
            if let Some(frozen) = &version.frozen {
                hidden += frozen.read().tenants.hidden(erased);
            }
            let of_changes = self.staged_readings.lines();
            let lines = [&self.staged.firsts, &of_changes];
            let mut committed = self.shared.committed.write();
            let mut memtable = version.memtable.write();
            memtable.keys.insert_absent(self.staged_keys.as_slice());
            memtable.tenants.apply(&self.staged);
            memtable.derive(self.staged_keys.as_slice(), &older);
            self.shared.totals.commit(&lines, erased);
            for lines in lines {
                memtable.meters.add_lines(lines);
            }
            self.staged_readings.keep_in(&mut memtable.meters);
            committed.apply(&self.staged, &memtable.tenants);
            self.assert_position_reached(&committed);
            hidden += memtable.tenants.hidden(erased);
            committed.totals -= hidden;
            self.shared.commit.store(self.commit, Ordering::Release);
        }
        self.shared.totals.reclaim();
        self.sample_growth();
        self.forget_staged();
        Ok(())
    }

    /// Asserts that `committed` has reached the position that the write batch was judged against.
    /// An epoch that went back would let its batches be applied twice.
    fn assert_position_reached(&self, committed: &CommittedState) {
        for (epoch, staged) in self.staged_position.iter() {
            let part = committed.position().get(epoch);
            // Only the ends are compared: `includes` is quadratic in the number of holes.
            let is_reached = part.is_some_and(|part| {
                part.sequences.prefix() >= staged.sequences.prefix()
                    && part.sequences.last() >= staged.sequences.last()
            });
            assert!(is_reached, "the position must not go back in epoch {epoch}");
        }
    }

    fn sample_growth(&self) {
        let version = self.shared.version();
        let memtable = version.memtable.read();
        let added = self.staged.added_by_name(&memtable.tenants);
        self.shared.growth.lock().add(added, Instant::now());
    }

    /// Marks the store as full if `error` reports a lack of space.
    pub(crate) fn note_if_full(&self, error: &StoreError) {
        if error.is_full() {
            self.shared.note_full(error);
            self.shared.wake();
        }
    }

    /// Appends the write batch to the journal. Returns the record's [older
    /// facts](Self::older_facts).
    fn append_staged(&mut self) -> Result<Vec<Earliest>, StoreError> {
        match self.freeze_if_due().and_then(|()| self.append_record()) {
            Err(error) if error.is_full() && self.only_erases == Some(true) => {
                self.note_if_full(&error);
                let ahead_bytes = self.journal.ahead_bytes;
                self.journal.ahead_bytes = ahead_bytes.min(PAGE_BYTES);
                let appended = self.append_marks();
                self.journal.ahead_bytes = ahead_bytes;
                appended
            }
            appended => appended,
        }
    }

    /// Appends erasure marks although the store is full, because only an erasure lets a purge free
    /// space. They may overfill the memtable, and leave half of the last reserve to that purge.
    #[cold]
    fn append_marks(&mut self) -> Result<Vec<Earliest>, StoreError> {
        let full = match self.append_record() {
            Err(error) if error.is_full() => error,
            appended => return appended,
        };
        let shared = Arc::clone(&self.shared);
        let is_spent = || shared.last_reserve_bytes() < shared.options.last_reserve_bytes() / 2;
        if is_spent() && shared.release_reserve()? {
            shared.fill_last_reserve()?;
        }
        if is_spent() {
            Err(full)
        } else {
            shared.in_last_reserve(|| self.append_record())
        }
    }

    /// Refuses the write batch if the store is full. Freezes the memtable if it is full.
    fn freeze_if_due(&mut self) -> Result<(), StoreError> {
        self.shared.check_space()?;
        let options = &self.shared.options;
        let is_full = {
            let version = self.shared.version();
            let memtable = version.memtable.read();
            let keys = memtable.entries();
            keys > 0 && keys + self.staged_keys.len() > options.memtable_keys_max()
                || memtable.names_bytes() > options.tenants_bytes_max()
                || memtable.meters.bytes() > options.meters_bytes_max()
        };
        let is_outdated = !self.journal.takes_readings && self.staged.has_readings();
        if is_full || is_outdated || self.journal.position() >= options.segment_bytes_max {
            self.freeze()?;
        }
        Ok(())
    }

    fn append_record(&mut self) -> Result<Vec<Earliest>, StoreError> {
        let kinds = self.staged.tenants().iter().map(GroupName::kind);
        let has_readings = self.staged.has_readings();
        let mut kinds = kinds.chain(has_readings.then_some(GroupKind::ReadingIds));
        let is_first_provisional = has_readings
            && !self.shared.committed.read().has_provisional
            && self.staged.has_provisional();
        if is_first_provisional || !kinds.clone().all(|kind| self.allowed.contains(&kind)) {
            let allow = |next: &mut Manifest| {
                kinds.by_ref().for_each(|kind| next.allow(kind));
                next.has_provisional |= is_first_provisional;
            };
            self.allowed = self.shared.change_manifest(allow)?.allowed();
        }
        let older = self.older_facts()?;
        // The checks before and after the append ensure that nothing is written into a directory of
        // another process, and that no commit is acknowledged that the next start would not find.
        self.shared.check_dir_before_append()?;
        let keys = self.staged_keys.as_slice();
        self.journal
            .append(self.commit + 1, &self.staged, keys, &older)?;
        self.check_dir().map(|()| older)
    }

    pub(super) fn forget_staged(&mut self) {
        self.staged.clear();
        self.staged_readings = StagedReadings::default();
        self.staged_position = Position::default();
        self.staged_keys.clear(STAGED_KEYS_KEPT);
        self.only_erases = None;
    }

    /// Freezes the memtable early, unless its flush might fill the disk.
    pub(crate) fn freeze_if_room(&mut self) -> Result<(), StoreError> {
        let bytes = {
            let version = self.shared.version();
            let memtable = version.memtable.read();
            let of_keys = self.shared.flush_bytes(memtable.entries() as u64);
            of_keys.saturating_add((memtable.names_bytes() + memtable.meters.run_bytes()) as u64)
        };
        if self.shared.is_full() || !self.shared.has_space(bytes)? {
            let full = std::io::ErrorKind::StorageFull.into();
            let dir = self.shared.files.dir_path();
            return Err(StoreError::writing("write a checkpoint in", dir)(full));
        }
        self.freeze()
    }

    /// Hands the memtable to the flush thread and continues with an empty one and a new segment.
    /// Waits while an earlier memtable is being flushed: memory is bounded, so a slow disk slows
    /// commits down.
    pub(crate) fn freeze(&mut self) -> Result<(), StoreError> {
        self.shared.wait_for_flush()?;
        assert!(
            self.shared.version().frozen.is_none(),
            "a freeze must not replace an unflushed memtable"
        );
        let ahead_bytes = self.shared.options.journal_ahead_bytes;
        let segment = self.journal.segment + 1;
        let base = self.commit + 1;
        let of_spare = &self.shared.spare_bytes;
        let spare = Some(of_spare.swap(0, Ordering::AcqRel)).filter(|bytes| *bytes > 0);
        let next = Journal::create(&*self.shared.files, segment, base, ahead_bytes, spare);
        // If there was no space for its header or its name, the file is still the spare segment.
        let next = next.inspect_err(|_| of_spare.store(spare.unwrap_or(0), Ordering::Release))?;
        let old = std::mem::replace(&mut self.journal, next);
        let image = Image::of(&self.shared.committed.read(), self.commit);
        let memtable = Arc::clone(&self.shared.version().memtable);
        let spare = self.shared.spare_memtable.lock().take();
        let empty = spare.unwrap_or_else(|| memtable.read().successor(&self.shared.options));
        self.shared.change_version(|next| {
            let full = std::mem::replace(&mut next.memtable, Arc::new(RwLock::new(empty)));
            next.frozen = Some(full);
            next.generation += 1;
        });
        self.renumber_staged(&memtable.read());
        let generation = self.shared.version().generation;
        let mut older = self.shared.count_cache.lock();
        older.freeze(generation, Arc::downgrade(&memtable));
        drop(older);
        let frozen_bytes = &self.shared.frozen_journal_bytes;
        frozen_bytes.store(old.disk_bytes(), Ordering::Relaxed);
        self.shared.state().flush = Some(Arc::new(Flush {
            memtable,
            image,
            first_segment: old.segment,
            next_segment: segment,
        }));
        self.shared.notify();
        Ok(())
    }

    /// Gives the staged keys the numbers of the new memtable, which has no tenants yet.
    fn renumber_staged(&mut self, frozen: &Memtable) {
        let mut keys = self.staged_keys.as_slice().to_vec();
        self.staged.renumber(&frozen.tenants, &mut keys);
        self.staged_keys.clear(STAGED_KEYS_KEPT);
        self.staged_keys.insert_absent(&keys);
    }

    /// Flushes the commits in the journal, so that the next opening has nothing to recover, and
    /// ends the threads. On a full disk the commits stay in the journal.
    pub(crate) fn settle_and_end(&mut self) -> Result<(), StoreError> {
        self.shared.release_reserve()?;
        if !self.journal.is_empty()
            && let Err(error) = self.freeze()
        {
            if !error.is_full() {
                return Err(error);
            }
            tracing::warn!(%error, "no room for last flush; the next start replays the journal");
        }
        self.join(StopRequest::Drained);
        self.shared.check()
    }
}
