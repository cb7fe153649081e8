//! Examination of the files of a stopped store: reads every byte, and continues after damage.
//!
//! Invariant: it only reads. If it finds nothing, every key of a run is in the block to which the
//! index leads, and passes the filter. An index or a filter that is wrong and has a valid checksum
//! would let a duplicate count twice, and no other check would notice. The pointers of a large
//! tenant are only sampled.

use std::fmt;
use std::sync::Arc;

use super::loss::Intact;
use super::salvage::{open_segment, read_intact};
use crate::StoreError;
use crate::data_dir::ReadOnlyDir;
use crate::disk::DiskOptions;
use crate::disk::files::file_kind::last_segment;
use crate::disk::files::manifest::Manifest;
use crate::disk::run::block::DecodedKeys;
use crate::disk::run::filter::{self, FilterPart, Fingerprint};
use crate::disk::run::head::Filtered;
use crate::disk::run::{self, Run};
use crate::fs::vfs::Files;
use crate::state::checkpoint;
use crate::state::cold_epochs;
use crate::util::hash::{STORED_SEEDS, name_hash};
use headcount_model::plural::{agree, counted, counted_as};
use headcount_model::{GroupKind, GroupName, ItemHash};
use headcount_replication::Position;

/// The number of damaged places that are described: 400 MB of blocks, in 20 MB of text.
const DESCRIBED_MAX: usize = 100_000;

const MISPLACED: &str = "the keys of a block are not where the index says";
const DENIED: &str = "the filter does not know a key of this block, which could count twice";

/// What was found in the files of a store.
#[derive(Debug, Clone, Default)]
pub struct Examination {
    /// The number of ids in intact blocks, also voided and erased ones.
    pub items: u64,
    /// The number of items in damaged blocks.
    pub items_lost: u64,
    /// The number of sightings in damaged blocks.
    pub sightings_lost: u64,
    /// Whether lost keys of all kinds count as lost items, because the checkpoint is damaged too or
    /// the store has deletions.
    pub is_loss_mixed: bool,
    /// Whether the store has ever had a void or a mark. A loss may then bring items back.
    pub has_taken_back: bool,
    /// The first damage of the journal, which costs an unknown number of items in addition.
    pub journal_damage: Option<StoreError>,
    /// The number of damaged places.
    pub damaged: u64,
    /// Descriptions of the first 100,000 of them.
    pub places: Vec<String>,
}

/// One line for each described place, and one for all.
impl fmt::Display for Examination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for place in &self.places {
            writeln!(f, "{place}")?;
        }
        let places = agree(self.damaged, "place is", "places are");
        let damaged = self.damaged;
        let lost = self.items_lost;
        let all = counted(self.items + lost, "item");
        let later = match self.journal_damage {
            Some(_) => ", nor those that the journal has after its damage",
            None => "",
        };
        let what = match (self.is_loss_mixed, self.sightings_lost) {
            _ if self.has_taken_back => counted_as(
                lost,
                "item, event, void or erasure",
                "items, events, voids or erasures",
            ),
            (true, _) => counted_as(lost, "item or event", "items or events"),
            (false, 0) => format!("{lost} of {all}"),
            (false, events) => {
                format!("{} and {lost} of {all}", counted(events, "event"))
            }
        };
        writeln!(
            f,
            "{damaged} {places} damaged; {what} cannot be read{later}."
        )
    }
}

/// Examines all files of a stopped store. `options` limit the memory for filters; a larger
/// filter is compared in parts, each of which reads the run once more.
///
/// # Errors
/// When the list of the runs cannot be read.
pub fn examine(dir: &ReadOnlyDir, options: &DiskOptions) -> Result<Examination, StoreError> {
    let files = dir.files();
    dir.identity().check_store(&*files)?;
    examine_files(&files, options.filters_bytes_max())
}

pub(crate) fn examine_files(
    files: &Arc<dyn Files>,
    filter_bytes_max: u64,
) -> Result<Examination, StoreError> {
    if !files.has(crate::disk::files::manifest::NAME)? {
        // The process died before it had made the store.
        return Ok(Examination::default());
    }
    let manifest = Manifest::read(&**files)?;
    manifest.refuse_former(&**files)?;
    let mut found = examine_manifest(files, &manifest, filter_bytes_max);
    let mut base = Some(manifest.commit.saturating_add(1));
    for segment in manifest.first_segment..=last_segment(&**files)?.max(manifest.first_segment) {
        base = found.examine_segment(&**files, segment, base);
    }
    Ok(found)
}

/// Examines the files that `manifest` lists, which are all but the journal.
pub(crate) fn examine_manifest(
    files: &Arc<dyn Files>,
    manifest: &Manifest,
    filter_bytes_max: u64,
) -> Examination {
    let part_bytes = filter::size_within(filter_bytes_max).max(filter::BLOCK_BYTES as u64);
    let mut found = Examination {
        has_taken_back: manifest.has_deletions,
        ..Examination::default()
    };
    let mut intact = Intact::default();
    for entry in &manifest.runs {
        match Run::open(Arc::clone(files), entry.number, entry.keys) {
            Ok(run) => found.examine_run(&run, part_bytes, &mut intact),
            Err(error) => {
                found.note(error);
                found.examine_without_index(&**files, entry.number, &mut intact);
            }
        }
    }
    let loss = intact.loss(&**files, manifest);
    (found.items, found.items_lost) = (intact.items, loss.items);
    (found.sightings_lost, found.is_loss_mixed) = (loss.sightings, loss.is_mixed);
    found.examine_position(&**files, manifest);
    found
}

impl Examination {
    pub(crate) fn note(&mut self, place: impl fmt::Display) {
        self.damaged += 1;
        if self.places.len() < DESCRIBED_MAX {
            self.places.push(place.to_string());
        }
    }

    /// Examines the checkpoint and the cold epochs.
    fn examine_position(&mut self, files: &dyn Files, manifest: &Manifest) {
        let of_checkpoint = (manifest.checkpoint != 0).then(|| {
            let number = manifest.checkpoint;
            let commit = manifest.commit;
            checkpoint::read(files, number, commit).err()
        });
        let of_epochs = cold_epochs::read(files, manifest.epochs, &mut Position::default()).err();
        for error in of_checkpoint.flatten().into_iter().chain(of_epochs) {
            self.note(format_args!("{error}; it has no items"));
        }
    }

    /// Examines a segment that must begin with the commit `base`, if that is known. Returns the
    /// next segment's base.
    fn examine_segment(
        &mut self,
        files: &dyn Files,
        segment: u64,
        base: Option<u64>,
    ) -> Option<u64> {
        let read = open_segment(files, segment, base).and_then(|mut reader| {
            while reader.next()?.is_some() {}
            reader.check_tail().map(|()| reader.next_commit())
        });
        let noted = read.inspect_err(|error| {
            self.note(error);
            self.journal_damage.get_or_insert_with(|| error.clone());
        });
        noted.ok()
    }

    /// Examines the blocks of a run that does not open, by their own checksums.
    fn examine_without_index(&mut self, files: &dyn Files, number: u64, intact: &mut Intact) {
        let damaged = read_intact(files, number, |group, hashes| {
            intact.add(group, hashes.len());
            Ok(())
        });
        // An error is the one that kept the run from opening.
        for block in damaged.into_iter().flatten().flatten() {
            self.note(StoreError::Damaged {
                path: files.path(&run::name(number)),
                offset: run::block_at(block),
                detail: run::BAD_BLOCK.to_owned(),
            });
        }
    }

    fn examine_run(&mut self, run: &Run, part_bytes: u64, intact: &mut Intact) {
        let mut block = Vec::new();
        let records = run.rows.blocks_of(run.records_section());
        let has_readings = run.has_readings().unwrap_or(true);
        for number in run.blocks()..run.blocks() + run.rows.blocks() {
            if let Err(error) = run.read_blocks(number, 1, &mut block) {
                let at = number - run.blocks();
                let has_lines = run.has_first_versions && at >= *records.start();
                let what = if (records.contains(&at) || has_lines) && has_readings {
                    "readings"
                } else {
                    "only totals, which salvage derives again"
                };
                self.note(format_args!("{error}; it had {what}"));
            }
        }
        let filter_bytes = match run.read_filter(0, || false) {
            Ok(_) => run.stored_share().bytes,
            Err(error) => {
                // The bits of a damaged filter say nothing about the keys.
                self.note(error);
                0
            }
        };
        let mut from = 0;
        loop {
            let mut bytes = vec![0; part_bytes.min(filter_bytes - from) as usize];
            if let Err(error) = run.read_filter_part(&mut bytes, from) {
                return self.note(error);
            }
            self.examine_blocks(
                run,
                &FilterPart {
                    blocks: filter_bytes as usize / filter::BLOCK_BYTES,
                    first: from as usize / filter::BLOCK_BYTES,
                    bytes: &bytes,
                },
                intact,
            );
            from += part_bytes;
            if from >= filter_bytes {
                return;
            }
        }
    }

    /// Compares every key with a part of the filter. With the first part, it also checks that the
    /// blocks are intact and that the index leads to their keys.
    fn examine_blocks(&mut self, run: &Run, part: &FilterPart<'_>, intact: &mut Intact) {
        let is_first = part.first == 0;
        let mut bytes = Vec::new();
        let mut keys = DecodedKeys::default();
        let mut last = None;
        for number in 0..run.blocks() {
            keys.clear();
            let decoded = run.read_blocks(number, 1, &mut bytes).and_then(|()| {
                let decoded = keys.append(&bytes);
                decoded.ok_or_else(|| run.bad_block(number))
            });
            match decoded {
                Err(error) if is_first => {
                    self.note(format_args!("{error}; {}", describe_lost(run, number)));
                }
                Err(_) => continue,
                Ok(()) if !is_first => {}
                Ok(()) if is_in_place(run, number, &keys, last.as_ref()) => {
                    for (group, hashes) in keys.groups() {
                        intact.add(group, hashes.len());
                    }
                }
                Ok(()) => self.note(run.wrong_block(number, MISPLACED)),
            }
            last = keys.last().or(last);
            if keys
                .groups()
                .any(|(group, hashes)| denies(run, part, group, hashes))
            {
                self.note(run.wrong_block(number, DENIED));
            }
        }
    }
}

/// Whether a part of a filter rules out one of these keys.
fn denies(run: &Run, part: &FilterPart<'_>, group: &GroupName, hashes: &[ItemHash]) -> bool {
    if let (Filtered::Ids(latest), Some(quarter)) = (run.filtered, group.quarter()) {
        return quarter > latest;
    }
    let of_tenant = name_hash(group.as_str(), STORED_SEEDS);
    let mut hashes = hashes.iter();
    hashes.any(|hash| part.denies(Fingerprint::of(of_tenant, hash)))
}

/// Whether the index leads to the keys of a block and has their number, and they come after the
/// `last` key.
fn is_in_place(
    run: &Run,
    number: u64,
    keys: &DecodedKeys,
    last: Option<&(GroupName, ItemHash)>,
) -> bool {
    let first = keys.groups().next();
    let first = first.and_then(|(group, hashes)| Some((group, *hashes.first()?)));
    let begin = run.index.begin(number);
    begin <= first
        && begin > last.map(|(group, hash)| (group, *hash))
        && keys.hashes.len() as u64 == run.index.keys_of(number)
        && keys.follow(last)
}

/// What a block had, from the index.
fn describe_lost(run: &Run, number: u64) -> String {
    let group = |block| run.index.begin(block).map(|(group, _)| group);
    let keys = run.index.keys_of(number);
    let had = |singular, plural| format!("it had {}", counted_as(keys, singular, plural));
    let contents = match [number, number + 1].map(|block| group(block).map(GroupName::kind)) {
        [None | Some(GroupKind::Ids), _] => had("item", "items"),
        [Some(GroupKind::Sightings), Some(GroupKind::Sightings)] => had("event", "events"),
        [Some(GroupKind::Voids), Some(GroupKind::Voids)] => had("void", "voids"),
        [Some(GroupKind::ReadingIds), Some(GroupKind::ReadingIds)] => {
            had("id of a reading", "ids of readings")
        }
        // Tenant order restarts with each kind of key, so no tenant range can be given.
        [Some(GroupKind::Sightings), _] => return had("item or event", "items or events"),
        [Some(GroupKind::ReadingIds), _] => {
            return had("item or id of a reading", "items or ids of readings");
        }
        [Some(GroupKind::Voids), _] => return had("void", "keys, voids among them"),
        [Some(GroupKind::Horizon), _] => {
            return had(
                "key, the horizon of an expiry",
                "keys, the horizon of an expiry among them",
            );
        }
        [Some(GroupKind::Mark), _] => return had("erasure", "keys, erasures among them"),
    };
    let name = |block| group(block).map(|group| group.tenant().as_str());
    let tenants = match (name(number), name(number + 1)) {
        (Some(first), Some(next)) if first == next => format!("the tenant {first:?}"),
        (Some(first), Some(next)) => format!("tenants from {first:?} to {next:?}"),
        (first, _) => format!("tenants from {:?} on", first.unwrap_or_default()),
    };
    format!("{contents}, of {tenants}")
}
