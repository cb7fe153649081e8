//! Salvage: makes a store again without the blocks that cannot be read.
//!
//! Invariant: the damaged store is only read. The new one has every item of its intact blocks and
//! of its journal, the id of every other key there, and a manifest only once all of it is on disk.
//!
//! Blocks have checksums of their own, so a damaged index, filter or footer loses nothing. Of the
//! journal, the commits before its first damage are kept, because later ones build on earlier ones.
//! Without the checkpoint the store forgets which batches it has applied. That is harmless in a
//! standalone service: no log delivers them again.
//!
//! A wrong filter lets an item in a second time. Of such an item only one key is kept.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::intact_records;
use super::loss::Intact;
use super::orphans::ids_of;
use super::restored_ids::Unfinished;
use crate::data_dir::{DataDir, ExpectedOwner, ReadOnlyDir};
use crate::disk::DiskOptions;
use crate::disk::engine::ingest_keys::KeyBuffer;
use crate::disk::files::file_kind::last_segment;
use crate::disk::files::journal::{self, Journal, SegmentReader};
use crate::disk::files::manifest::{Manifest, RunEntry};
use crate::disk::meters::spill::SpillConfig;
use crate::disk::run::block::{self, BLOCK_BYTES, DecodedKeys};
use crate::disk::run::filters::Filters;
use crate::disk::run::lookup::Lookups;
use crate::disk::run::merge_iter::KEYS_AT_ONCE;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run, block_at, kinds};
use crate::fs::vfs::Files;
use crate::state::checkpoint::{self, Image};
use crate::state::cold_epochs;
use crate::{CommittedState, StoreError};
use headcount_model::{GroupName, ItemHash, KEYS_FILE, TenantItems};
use headcount_replication::{EpochPosition, Position, Sequences};

/// Bytes that are copied at once.
const COPIED_BYTES: u64 = 1 << 20;

/// What a salvage could not read.
#[derive(Debug, Clone, Default)]
pub struct Salvaged {
    /// The number of items in damaged blocks.
    pub items_lost: u64,
    /// The number of sightings in damaged blocks.
    pub sightings_lost: u64,
    /// Whether lost keys of all kinds count as lost items, because the checkpoint is damaged too or
    /// the store has deletions.
    pub is_loss_mixed: bool,
    /// Whether the store has ever had a void or a mark. A loss may then bring items back.
    pub has_taken_back: bool,
    /// Whether the store has had a horizon. A loss may then include its key, or stubs.
    pub has_horizon: bool,
    /// Whether damaged blocks may have had readings, corrections or their voids.
    pub may_lack_readings: bool,
    /// The number of lost items that were restored from their other keys.
    pub items_restored: u64,
    /// The number of reading ids restored likewise. They count as lost items too.
    pub reading_ids_restored: u64,
    /// The number of keys that were dropped because the store had their item twice.
    pub items_doubled: u64,
    /// Why the checkpoint or the cold epochs could not be read, which costs no item.
    pub position_lost: Option<StoreError>,
    /// Why the journal was not read to its end. Nobody can know how many items followed.
    pub damaged: Vec<StoreError>,
}

/// Makes a data directory at `to`, which must be missing or empty, with everything in `from` that
/// can be read, and its API keys.
///
/// # Errors
/// When `to` is not empty or cannot be written, and when the manifest of `from` is damaged.
pub fn salvage(
    from: &ReadOnlyDir,
    to: &Path,
    options: &DiskOptions,
) -> Result<Salvaged, StoreError> {
    let identity = from.identity();
    identity.check_store(&*from.files())?;
    // Before `to` is made, which would then refuse the next attempt.
    let manifest = Manifest::read(&*from.files())?;
    manifest.refuse_former(&*from.files())?;
    let owner = ExpectedOwner {
        cluster: Some(identity.cluster),
        counter: identity.counter.clone(),
        adopt: false,
        now_ms: identity.created_at_ms,
    };
    let mut dir = DataDir::create(to, &owner)?;
    // Until the manifest is written, no node may take the directory for a new one.
    dir.note_store_made()?;
    if from.files().has(KEYS_FILE)? {
        copy(&*from.files(), &*dir.files(), KEYS_FILE, None)?;
    }
    salvage_files(&from.files(), manifest, &dir.files(), options)
}

pub(crate) fn salvage_files(
    from: &Arc<dyn Files>,
    manifest: Manifest,
    to: &Arc<dyn Files>,
    options: &DiskOptions,
) -> Result<Salvaged, StoreError> {
    let mut journaled = Journaled::default();
    let of_journal = copy_journal(&**from, &**to, &manifest, options, &mut journaled)?;
    Ok(Salvaged {
        damaged: of_journal.into_iter().collect(),
        ..salvage_runs(from, manifest, journaled, to, options)?
    })
}

/// Salvages the files of a backup.
pub(crate) fn salvage_without_journal(
    from: &Arc<dyn Files>,
    manifest: Manifest,
    to: &Arc<dyn Files>,
    options: &DiskOptions,
) -> Result<Salvaged, StoreError> {
    let segment = manifest.first_segment;
    let base = manifest.commit.saturating_add(1);
    Journal::create(&**to, segment, base, options.journal_ahead_bytes, None)?;
    salvage_runs(from, manifest, Journaled::default(), to, options)
}

/// Completes a store whose journal is in `to` already.
fn salvage_runs(
    from: &Arc<dyn Files>,
    mut manifest: Manifest,
    journaled: Journaled,
    to: &Arc<dyn Files>,
    options: &DiskOptions,
) -> Result<Salvaged, StoreError> {
    let mut copies = Copies::new(journaled.keys);
    let filters = Filters::new(options.filters_bytes_max());
    copies.copy_runs(&**from, &mut manifest, (to, &filters), options)?;
    let mut committed = copies.committed;
    let loss = copies.intact.loss(&**from, &manifest);
    let items_doubled = copies.intact.items - committed.totals.ids;
    let unfinished = Unfinished {
        files: to,
        filters: &filters,
        journaled: &copies.journaled,
        journaled_readings: &journaled.readings,
        runs: &mut copies.runs,
        committed: &mut committed,
        next_number: &mut manifest.next_number,
    };
    let reading_ids = unfinished.committed.reading_ids();
    let items_restored = unfinished.restore_ids(options)?;
    let reading_ids_restored = committed.reading_ids() - reading_ids;
    committed.totals -= kinds::hidden(&copies.runs, committed.erased())?;
    // If all reading ids are lost, only `has_deletions` shows that there may have been readings.
    let may_lack_readings = (committed.reading_ids() > 0
        || manifest.has_deletions && loss.items > 0)
        && !manifest
            .runs
            .iter()
            .all(|entry| intact_records::has_all(from, entry));
    // Totals and lines are not copied as such: with some of them lost, the remaining signed rows
    // would revive or negate amounts. Recovery rebuilds them from the keys and records.
    (manifest.derived, manifest.lines_derived) = (None, None);
    let has_taken_back = manifest.has_deletions;
    let has_horizon = manifest.has_horizon;
    manifest.runs = copies
        .runs
        .iter()
        .map(|run| RunEntry::from(&**run))
        .collect();
    let position_lost = finish(&**from, &**to, manifest, committed, &journaled.position)?;
    Ok(Salvaged {
        items_lost: loss.items,
        sightings_lost: loss.sightings,
        is_loss_mixed: loss.is_mixed,
        has_taken_back,
        has_horizon,
        may_lack_readings,
        items_restored,
        reading_ids_restored,
        items_doubled,
        position_lost,
        damaged: Vec::new(),
    })
}

/// Writes the checkpoint and the manifest. Returns the error if the position was lost to damage.
fn finish(
    from: &dyn Files,
    to: &dyn Files,
    mut manifest: Manifest,
    mut committed: CommittedState,
    of_journal: &Position,
) -> Result<Option<StoreError>, StoreError> {
    let mut damage = None;
    if manifest.checkpoint > 0 {
        damage = copy_position(from, &manifest, &mut committed).err();
    } else if !manifest.runs.is_empty() {
        // Restored ids are the first run, whose totals need a checkpoint.
        manifest.checkpoint = manifest.next_number;
        manifest.next_number += 1;
    }
    manifest.epochs = 0;
    if damage.is_some() {
        // The runs have the batches before those of the journal.
        committed.end_ingest(of_journal, true);
    }
    if manifest.checkpoint > 0 {
        Image::of(&committed, manifest.commit).write(to, manifest.checkpoint)?;
    }
    manifest.write(to)?;
    Ok(damage)
}

/// What the intact commits of the journal have.
#[derive(Default)]
struct Journaled {
    /// The ids that its readings refer to.
    readings: Vec<TenantItems>,
    /// Their batches, and all earlier ones of their epochs.
    position: Position,
    keys: BTreeMap<GroupName, Vec<ItemHash>>,
}

/// The runs of the new store.
struct Copies {
    /// The keys of the journal, ascending.
    journaled: BTreeMap<GroupName, Vec<ItemHash>>,
    runs: Vec<Arc<Run>>,
    lookups: Lookups,
    committed: CommittedState,
    intact: Intact,
}

impl Copies {
    fn new(mut journaled: BTreeMap<GroupName, Vec<ItemHash>>) -> Self {
        journaled
            .values_mut()
            .for_each(|hashes| hashes.sort_unstable());
        Self {
            journaled,
            runs: Vec::new(),
            lookups: Lookups::default(),
            committed: CommittedState::default(),
            intact: Intact::default(),
        }
    }

    /// Writes what is intact of each run to a run with the same number.
    fn copy_runs(
        &mut self,
        from: &dyn Files,
        manifest: &mut Manifest,
        (to, filters): (&Arc<dyn Files>, &Filters),
        options: &DiskOptions,
    ) -> Result<(), StoreError> {
        let next_number = Cell::from_mut(&mut manifest.next_number);
        let config = SpillConfig {
            files: to,
            take_number: &|| Ok(next_number.replace(next_number.get() + 1)),
            bytes_max: options.meters_bytes_max(),
        };
        for entry in &manifest.runs {
            let filter = filters.make(entry.keys);
            let mut writer = RunWriter::create(Arc::clone(to), entry.number, filter)?;
            self.copy_keys(from, entry.number, &mut writer)?;
            intact_records::copy(from, entry.number, &config, &mut writer)?;
            let run = writer.finish()?;
            if run.keys == 0 && !run.has_rows() {
                to.remove_file(&run::name(entry.number))?
            } else {
                self.runs.push(Arc::new(run))
            }
        }
        Ok(())
    }

    /// Writes the intact keys of the run `number` that neither the journal nor an earlier run has.
    fn copy_keys(
        &mut self,
        from: &dyn Files,
        number: u64,
        writer: &mut RunWriter,
    ) -> Result<(), StoreError> {
        let mut buffer = KeyBuffer::default();
        read_intact(from, number, |group, hashes| {
            self.intact.add(group, hashes.len());
            let journaled = self.journaled.get(group).map_or(&[][..], Vec::as_slice);
            let mut hashes = hashes.to_vec();
            hashes.retain(|hash| journaled.binary_search(hash).is_err());
            buffer.push(group, &hashes);
            if buffer.keys.len() < KEYS_AT_ONCE {
                Ok(())
            } else {
                self.write_absent(&mut buffer, writer)
            }
        })?;
        self.write_absent(&mut buffer, writer)
    }

    /// Empties `buffer`, and writes those of its keys that no earlier run has.
    fn write_absent(
        &mut self,
        buffer: &mut KeyBuffer,
        writer: &mut RunWriter,
    ) -> Result<(), StoreError> {
        let mut keys = std::mem::take(&mut buffer.keys);
        let runs = self.runs.iter().map(|run| &**run);
        self.lookups
            .remove_known(&buffer.asked(), &mut keys, runs)?;
        buffer.keys = keys;
        for (group, hashes) in buffer.groups() {
            self.committed.add_ingested(group, hashes.len() as u64);
            writer.push(group, &hashes)?;
        }
        buffer.clear();
        Ok(())
    }
}

/// Adds the stored position to `committed`, as far as it can be read.
fn copy_position(
    from: &dyn Files,
    manifest: &Manifest,
    committed: &mut CommittedState,
) -> Result<(), StoreError> {
    let before = checkpoint::read(from, manifest.checkpoint, manifest.commit)?;
    committed.end_ingest(before.position(), before.complete());
    cold_epochs::read(from, manifest.epochs, &mut committed.position)
}

/// Copies the journal up to its first damage, which is returned.
fn copy_journal(
    from: &dyn Files,
    to: &dyn Files,
    manifest: &Manifest,
    options: &DiskOptions,
    journaled: &mut Journaled,
) -> Result<Option<StoreError>, StoreError> {
    let mut base = manifest.commit.saturating_add(1);
    for segment in manifest.first_segment..=last_segment(from)?.max(manifest.first_segment) {
        let opened = open_segment(from, segment, Some(base));
        let mut reader = match opened {
            Ok(reader) => reader,
            Err(damage) => {
                Journal::create(to, segment, base, options.journal_ahead_bytes, None)?;
                return Ok(Some(damage));
            }
        };
        let read = read_commits(&mut reader, journaled);
        copy(from, to, &journal::name(segment), Some(reader.position))?;
        if let Err(damage) = read {
            return Ok(Some(damage));
        }
        base = reader.next_commit();
    }
    Ok(None)
}

/// Opens a segment that must begin with the commit `base`, if that is known.
pub(crate) fn open_segment(
    files: &dyn Files,
    segment: u64,
    base: Option<u64>,
) -> Result<SegmentReader, StoreError> {
    let reader = SegmentReader::open(files, segment)?;
    if base.is_none_or(|base| base == reader.next_commit()) {
        Ok(reader)
    } else {
        Err(reader.bad_end("commits are missing before this segment"))
    }
}

fn read_commits(reader: &mut SegmentReader, journaled: &mut Journaled) -> Result<(), StoreError> {
    let mut tenants = Vec::new();
    while let Some(commit) = reader.next()? {
        tenants.extend(commit.tenants);
        for key in commit.keys {
            // The opening of the new store refuses a key without a tenant.
            if let Some(group) = tenants.get(key.tenant().0 as usize) {
                journaled
                    .keys
                    .entry(group.clone())
                    .or_default()
                    .push(key.hash());
            }
        }
        journaled.readings.extend(ids_of(&commit.readings));
        for (id, last_checksum) in commit.records {
            let sequences = Sequences::up_to(id.sequence);
            journaled.position.set(
                id.epoch,
                EpochPosition {
                    sequences,
                    last_checksum,
                },
            );
        }
    }
    reader.check_tail()
}

/// Passes the keys of the intact blocks of a run to `take`. A missing run has none. Returns the
/// numbers of the damaged blocks that an intact one follows.
pub(crate) fn read_intact(
    from: &dyn Files,
    run: u64,
    mut take: impl FnMut(&GroupName, &[ItemHash]) -> Result<(), StoreError>,
) -> Result<Vec<Range<u64>>, StoreError> {
    let mut damaged = Vec::new();
    let mut next = 0;
    if !from.has(&run::name(run))? {
        return Ok(damaged);
    }
    let file = from.open_file(&run::name(run))?;
    let places = file.len()? / BLOCK_BYTES as u64;
    let mut bytes = vec![0; BLOCK_BYTES];
    let mut keys = DecodedKeys::default();
    let mut last = None;
    // The data after the blocks never validates as a block.
    for number in 0..places.saturating_sub(1) {
        keys.clear();
        let is_read = file.read_at(&mut bytes, block_at(number)).is_ok()
            && block::is_intact(&bytes, run, number)
            && keys.append(&bytes).is_some()
            && keys.follow(last.as_ref());
        if !is_read {
            continue;
        }
        for (group, hashes) in keys.groups() {
            take(group, hashes)?;
        }
        last = keys.last();
        damaged.extend((next < number).then_some(next..number));
        next = number + 1;
    }
    Ok(damaged)
}

/// Copies a file. Its bytes from the offset `intact_bytes` on become zeros.
fn copy(
    from: &dyn Files,
    to: &dyn Files,
    name: &str,
    intact_bytes: Option<u64>,
) -> Result<(), StoreError> {
    let source = from.open_file(name)?;
    let target = to.create_file(name)?;
    let length = source.len()?;
    let end = intact_bytes.map_or(length, |bytes| bytes.min(length));
    let mut part = vec![0; COPIED_BYTES.min(end) as usize];
    for at in (0..end).step_by(COPIED_BYTES as usize) {
        part.truncate((end - at) as usize);
        source.read_at(&mut part, at)?;
        target.write_at(&part, at)?;
    }
    target.write_zeros(end, length)?;
    target.sync()
}
