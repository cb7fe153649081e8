//! Recovery: opens a store from its files, at the state of the last commit.
//!
//! Invariant: nothing is changed on disk before every file of the manifest was opened and what the
//! opening reads of it was found intact. Damage that a crash cannot explain is rejected, never
//! repaired.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;
use smallvec::SmallVec;

use super::migrations::{first_ledger, first_lines, numbered_tenants};
use super::shared::recovered::Recovered;
use super::shared::{Flush, Version};
use crate::disk::DiskOptions;
use crate::disk::files::file_kind::{kind, last_segment, remove_leftovers};
use crate::disk::files::generation;
use crate::disk::files::journal::{self, Journal, SegmentReader};
use crate::disk::files::manifest::{self, Manifest};
use crate::disk::memtable::Memtable;
use crate::disk::meters::facts::IdFacts;
use crate::disk::meters::lookup::RecordLookup;
use crate::disk::run::filters::Filters;
use crate::disk::run::{Run, kinds};
use crate::fs::dir_lock::DirLock;
use crate::fs::open_dir::{Access, OpenDir};
use crate::fs::vfs::{Files, TEMPORARY};
use crate::state::checkpoint::{self, Image};
use crate::state::cold_epochs;
use crate::state::key_totals::KeyTotals;
use crate::{CommittedState, Key, StoreError};
use headcount_model::{Horizon, ItemHash, ReadingBatch};

/// Opens the store in `files`, or makes a new one if there is none. Returns its state, and the
/// journal, which continues after the last commit.
pub(crate) fn recover(
    files: &Arc<dyn Files>,
    hold: &Weak<DirLock>,
    options: &DiskOptions,
) -> Result<(Recovered, Journal, u64), StoreError> {
    // An earlier process may have died between renaming a file and syncing the directory. Such
    // names must be durable before anything depends on them.
    files.sync_names()?;
    if !files.has(manifest::NAME)? {
        create(files, options)?;
    }
    let manifest = Manifest::read(&**files)?;
    if manifest.is_former {
        numbered_tenants::upgrade(files, hold, options, &manifest)?;
    }
    let (mut recovered, reader) = read(files, options, options.opening_filter_bytes_max)?;
    // A damaged generation file must be detected before anything is removed.
    generation::read(&**files)?;
    let mut needed = SpaceToConvert::default();
    needed.add(&recovered)?;
    needed.check(&**files)?;
    // Reading may have taken long.
    DirLock::look_if_held(hold)?;
    remove_leftovers(&**files, &recovered.manifest)?;
    let commit = reader.next_commit().saturating_sub(1);
    let journal = reader.into_journal(options.journal_ahead_bytes)?;
    if manifest.lacks_ledger() {
        first_ledger::derive(files, hold, options, &mut recovered, commit)?;
    }
    first_lines::derive(files, hold, options, &mut recovered, commit)?;
    Ok((recovered, journal, commit))
}

/// The disk space needed to convert several stores on one disk, one after another.
#[derive(Default)]
struct SpaceToConvert {
    lacking_ledger: Vec<KeyTotals>,
    /// The most that any one store needs to build its lines. It frees more than that afterwards.
    lines_bytes: u64,
}

impl SpaceToConvert {
    fn add(&mut self, store: &Recovered) -> Result<(), StoreError> {
        let totals = store
            .manifest
            .lacks_ledger()
            .then_some(store.committed.totals);
        self.lacking_ledger.extend(totals);
        self.lines_bytes = self.lines_bytes.max(first_lines::needed_bytes(store)?);
        Ok(())
    }

    fn check(&self, files: &dyn Files) -> Result<(), StoreError> {
        let ledgers_bytes = first_ledger::needed_bytes(&self.lacking_ledger);
        match self.lines_bytes {
            0 if self.lacking_ledger.is_empty() => Ok(()),
            0 => first_ledger::check_space(files, &self.lacking_ledger),
            bytes => first_lines::check_space(files, bytes + ledgers_bytes),
        }
    }
}

/// The files and the manifest of the store in `dir`, if it needs a format conversion.
fn to_convert(dir: &Path) -> Option<(Arc<dyn Files>, Manifest)> {
    let files: Arc<dyn Files> = Arc::new(OpenDir::open(dir, Access::ReadOnly).ok()?);
    let manifest = Manifest::read(&*files).ok()?;
    let is_due =
        manifest.is_former || manifest.lacks_ledger() || first_lines::is_due(&files, &manifest);
    is_due.then_some((files, manifest))
}

/// Whether opening the store in `dir` converts it, which takes time in proportion to its size.
pub fn is_converted_at_start(dir: &Path) -> bool {
    to_convert(dir).is_some()
}

/// Checks that there is space to convert all stores in `dirs`, which share a disk, before
/// the first is changed: an earlier release could start on none of them afterwards.
///
/// # Errors
/// There is not enough space. Any other error is reported when its store is opened.
pub fn check_space_to_convert(dirs: &[PathBuf], options: &DiskOptions) -> Result<(), StoreError> {
    let mut needed = SpaceToConvert::default();
    let mut disk = None;
    for (files, _) in dirs.iter().filter_map(|dir| to_convert(dir)) {
        let store = read(&files, options, 0);
        if store.and_then(|(store, _)| needed.add(&store)).is_ok() {
            disk = Some(files);
        }
    }
    disk.map_or(Ok(()), |files| needed.check(&*files))
}

/// Recovers the state that opening the store would show, without changing anything: the remains of
/// a crash stay.
pub(crate) fn recover_for_reading(
    files: &Arc<dyn Files>,
    options: &DiskOptions,
) -> Result<Recovered, StoreError> {
    if files.has(manifest::NAME)? {
        return Ok(read(files, options, u64::MAX)?.0);
    }
    // The process died before it had made the store.
    let manifest = Manifest::new();
    refuse_remains(files, &manifest)?;
    let filters = Filters::new(options.filters_bytes_max());
    let committed = CommittedState::default();
    Ok(Recovered::without_journal(
        manifest,
        committed,
        Vec::new(),
        filters,
    ))
}

/// Reads the files of the manifest, with filters of `filter_bytes_max` in all, and the journal.
fn read(
    files: &Arc<dyn Files>,
    options: &DiskOptions,
    filter_bytes_max: u64,
) -> Result<(Recovered, SegmentReader), StoreError> {
    read_from(Manifest::read(&**files)?, files, options, filter_bytes_max)
}

/// Like [`read`], with a manifest that need not be in `files`.
pub(crate) fn read_from(
    manifest: Manifest,
    files: &Arc<dyn Files>,
    options: &DiskOptions,
    filter_bytes_max: u64,
) -> Result<(Recovered, SegmentReader), StoreError> {
    manifest.refuse_former(&**files)?;
    let (runs, filters, committed) = read_files(files, &manifest, options, filter_bytes_max)?;
    let erased_in_runs = committed.erased().len();
    let mut replay = Replay::new(&manifest, committed, &runs, options);
    let (reader, flush) = replay.segments(&**files)?;
    if manifest.last_derived() >= reader.next_commit() {
        return Err(reader.bad_end("commits are missing: the runs have totals of later ones"));
    }
    let Replay {
        committed,
        memtable,
        ..
    } = replay;
    let mut recovered = Recovered {
        manifest,
        committed,
        version: Version {
            frozen: flush.as_ref().map(|flush| Arc::clone(&flush.memtable)),
            ..Version::of_runs(runs, memtable)
        },
        filters,
        flush,
    };
    if recovered.committed.erased().len() > erased_in_runs {
        recovered.count_visible()?;
    }
    Ok((recovered, reader))
}

/// Reads the runs and the checkpoint that the manifest contains.
fn read_files(
    files: &Arc<dyn Files>,
    manifest: &Manifest,
    options: &DiskOptions,
    filter_bytes_max: u64,
) -> Result<(Vec<Arc<Run>>, Filters, CommittedState), StoreError> {
    let mut runs = Vec::with_capacity(manifest.runs.len());
    for entry in &manifest.runs {
        let run = Run::open(Arc::clone(files), entry.number, entry.keys)?;
        runs.push(Arc::new(run));
    }
    let filters = Filters::new(options.filters_bytes_max());
    filters.load_smallest(&runs, filter_bytes_max)?;
    let committed = read_committed_state(&**files, manifest, &runs)?;
    Ok((runs, filters, committed))
}

/// Recovers the state of a backup, which has the files of `manifest` and no journal.
pub(crate) fn recover_backup(
    files: &Arc<dyn Files>,
    manifest: &Manifest,
    options: &DiskOptions,
) -> Result<Recovered, StoreError> {
    let (runs, filters, committed) = read_files(files, manifest, options, u64::MAX)?;
    Ok(Recovered::without_journal(
        manifest.clone(),
        committed,
        runs,
        filters,
    ))
}

/// Makes an empty store, unless the directory contains files that only an older store can have
/// left.
fn create(files: &Arc<dyn Files>, options: &DiskOptions) -> Result<(), StoreError> {
    let manifest = Manifest::new();
    refuse_remains(files, &manifest)?;
    let ahead_bytes = options.journal_ahead_bytes;
    Journal::create(&**files, manifest.first_segment, 1, ahead_bytes, None)?;
    manifest.write(&**files)
}

/// Rejects files that only an older store can have left. `manifest` is the manifest of a new store.
fn refuse_remains(files: &Arc<dyn Files>, manifest: &Manifest) -> Result<(), StoreError> {
    let names = files.names()?;
    let first = journal::name(manifest.first_segment);
    let missing = || StoreError::Damaged {
        path: files.path(manifest::NAME),
        offset: 0,
        detail: "the file is missing, but other files of the store exist".to_owned(),
    };
    for name in &names {
        let is_later = kind(name).is_some() && *name != first;
        if is_later && !name.ends_with(TEMPORARY) {
            return Err(missing());
        }
    }
    if names.contains(&first) {
        let mut segment = SegmentReader::open(&**files, manifest.first_segment)?;
        if segment.next()?.is_some() {
            return Err(missing());
        }
        segment.check_tail()?;
    }
    Ok(())
}

fn read_committed_state(
    files: &dyn Files,
    manifest: &Manifest,
    runs: &[Arc<Run>],
) -> Result<CommittedState, StoreError> {
    let mut committed = if manifest.checkpoint == 0 {
        CommittedState::default()
    } else {
        let number = manifest.checkpoint;
        let commit = manifest.commit;
        checkpoint::read(files, number, commit)?
    };
    committed.has_provisional = manifest.has_provisional;
    committed.horizon = manifest.horizon;
    cold_epochs::read(files, manifest.epochs, &mut committed.position)?;
    let differs = || StoreError::Damaged {
        path: files.path(manifest::NAME),
        offset: 0,
        detail: "the runs and the checkpoint have different numbers of keys".to_owned(),
    };
    if manifest.has_deletions {
        let ids = committed.totals.ids;
        committed.restore_erased(kinds::marked(runs)?);
        committed.totals = kinds::visible(runs, committed.erased())?;
        return (committed.totals.ids == ids)
            .then_some(committed)
            .ok_or_else(differs);
    }
    let keys = manifest
        .runs
        .iter()
        .try_fold(0_u64, |sum, run| sum.checked_add(run.keys));
    let sightings = keys.and_then(|keys| keys.checked_sub(committed.items()));
    if let Some(sightings) = sightings.filter(|count| *count == 0 || manifest.is_dated) {
        committed.totals.sightings = sightings;
        return Ok(committed);
    }
    Err(differs())
}

/// Replays the commits of the journal into a committed state and memtables.
struct Replay<'r> {
    runs: &'r [Arc<Run>],
    committed: CommittedState,
    memtable: Memtable,
    frozen: Option<Memtable>,
    memtable_keys_max: usize,
    first_segment: u64,
    base: u64,
    /// The last commits whose ledger rows and lines, respectively, are in runs and need no replay.
    derived: u64,
    lines_derived: u64,
    deferred: Deferred,
}

/// The most readings that a replay defers.
const DEFERRED_MAX: usize = if cfg!(test) { 8 } else { 4_096 };

/// Readings of [wide ids](crate::disk::chunk::stored_record) from consecutive commits. They are
/// replayed together, because each lookup of such an id reads all its rows.
#[derive(Default)]
struct Deferred {
    wide_ids: BTreeSet<ItemHash>,
    readings: ReadingBatch,
    /// What all their commits have in common.
    horizon: Horizon,
    with_lines: bool,
}

impl<'r> Replay<'r> {
    fn new(
        manifest: &Manifest,
        committed: CommittedState,
        runs: &'r [Arc<Run>],
        options: &DiskOptions,
    ) -> Self {
        let memtable_keys_max = options.memtable_keys_max();
        Self {
            runs,
            committed,
            memtable: Memtable::with_capacity(memtable_keys_max, 0),
            frozen: None,
            memtable_keys_max,
            first_segment: manifest.first_segment,
            base: manifest.commit.saturating_add(1),
            derived: manifest.derived.unwrap_or(u64::MAX),
            lines_derived: manifest.lines_derived.unwrap_or(u64::MAX),
            deferred: Deferred::default(),
        }
    }

    /// Reads all segments, starting with the first. Returns the reader of the last one, and the
    /// flush of the others.
    fn segments(
        &mut self,
        files: &dyn Files,
    ) -> Result<(SegmentReader, Option<Flush>), StoreError> {
        let last = last_segment(files)?;
        let mut reader = self.segment(files, self.first_segment)?;
        let mut image = None;
        for segment in self.first_segment.saturating_add(1)..=last {
            self.apply_deferred()?;
            self.freeze();
            image = Some(Image::of(&self.committed, self.base.saturating_sub(1)));
            let next = SegmentReader::open(files, segment)?;
            if next.next_commit() > self.base {
                let detail = "commits are missing: the next segment starts after them";
                return Err(reader.bad_end(detail));
            }
            reader = self.segment(files, segment)?;
        }
        self.apply_deferred()?;
        let flush = self.frozen.take().zip(image).map(|(keys, image)| Flush {
            memtable: Arc::new(RwLock::new(keys)),
            image,
            first_segment: self.first_segment,
            next_segment: last,
        });
        Ok((reader, flush))
    }

    /// Reads one segment, which must start with commit `self.base`.
    fn segment(&mut self, files: &dyn Files, segment: u64) -> Result<SegmentReader, StoreError> {
        let mut reader = SegmentReader::open(files, segment)?;
        if reader.next_commit() != self.base {
            return Err(reader.bad_end("the segment does not start with the next commit"));
        }
        let mut numbers = Vec::new();
        while let Some(commit) = reader.next()? {
            let (staged, keys) = commit
                .stage(&self.memtable.tenants, &mut numbers)
                .ok_or_else(|| reader.bad_record("a commit does not continue the segment"))?;
            self.memtable.tenants.apply(&staged);
            if !self.insert(&keys) {
                return Err(reader.bad_record("a commit adds a key that exists already"));
            }
            let number = reader.next_commit().saturating_sub(1);
            if number > self.derived {
                self.memtable.derive(&keys, &commit.older);
            }
            self.committed.apply(&staged, &self.memtable.tenants);
            self.apply_readings(&commit.readings, number > self.lines_derived)?;
        }
        reader.check_tail()?;
        self.base = reader.next_commit();
        Ok(reader)
    }

    /// Recomputes the effect of `readings`. The journal omits the versions that they supersede,
    /// which may be far larger. Only corrections of flushed ids read runs.
    fn apply_readings(
        &mut self,
        readings: &ReadingBatch,
        with_lines: bool,
    ) -> Result<(), StoreError> {
        let horizon = self.committed.horizon();
        if (self.deferred.horizon, self.deferred.with_lines) != (horizon, with_lines)
            || self.deferred.readings.len() >= DEFERRED_MAX
        {
            self.apply_deferred()?;
            (self.deferred.horizon, self.deferred.with_lines) = (horizon, with_lines);
        }
        let (later, now): (ReadingBatch, ReadingBatch) =
            (readings.iter()).partition(|(_, row)| self.deferred.wide_ids.contains(&row.hash));
        self.deferred.readings.extend(later.iter());
        self.apply_facts(&IdFacts::all_of(&now))
    }

    fn apply_deferred(&mut self) -> Result<(), StoreError> {
        let readings = std::mem::take(&mut self.deferred.readings);
        self.apply_facts(&IdFacts::all_of(&readings))
    }

    fn apply_facts(&mut self, facts: &IdFacts<'_>) -> Result<(), StoreError> {
        let horizon = self.deferred.horizon;
        let with_lines = self.deferred.with_lines;
        // Older records are needed only to derive lines.
        let mut lookup = RecordLookup::new(if with_lines { self.runs } else { &[] });
        for facts in facts.by_id() {
            let older = self.frozen.iter().filter(|_| with_lines);
            let memtables = SmallVec::<_, 2>::from_iter([&self.memtable].into_iter().chain(older));
            let stored = facts.look_up(&mut lookup, &memtables, horizon)?;
            drop(memtables);
            if stored.is_partial {
                self.deferred.wide_ids.insert(facts.hash);
            }
            match facts.applied_to(stored, horizon) {
                Some(change) if with_lines => self.memtable.meters.apply(&change),
                Some(change) => self.memtable.meters.keep(&change),
                None => {}
            }
        }
        Ok(())
    }

    /// Adds keys to the memtable. Returns whether all were absent.
    fn insert(&mut self, keys: &[Key]) -> bool {
        let Memtable {
            keys: known,
            tenants,
            ..
        } = &mut self.memtable;
        known.touch(keys.iter().copied());
        let mut groups = keys.chunk_by(|one, next| one.tenant() == next.tenant());
        groups.all(|keys| {
            let name = keys
                .first()
                .and_then(|key| tenants.names().get(key.tenant().0 as usize));
            let frozen = self.frozen.as_ref().zip(name);
            keys.iter().all(|key| {
                let is_frozen = |(frozen, name): (&Memtable, _)| frozen.contains(name, &key.hash());
                !frozen.is_some_and(is_frozen) && known.insert(*key)
            })
        })
    }

    /// Freezes the keys that were read so far. All segments but the last become one memtable.
    fn freeze(&mut self) {
        let empty = Memtable::with_capacity(self.memtable_keys_max, 0);
        let full = std::mem::replace(&mut self.memtable, empty);
        let Some(frozen) = &mut self.frozen else {
            self.frozen = Some(full);
            return;
        };
        frozen.ledger.absorb(&full.ledger);
        frozen.meters.absorb(&full.meters);
        for (group, hashes) in full.sorted().groups() {
            for hash in hashes {
                frozen.insert(group, hash);
            }
        }
    }
}
