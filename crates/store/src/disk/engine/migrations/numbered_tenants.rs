//! Converts a store of the format before names of tenants were in runs.
//!
//! Invariant: the store is unchanged until the new manifest is in place, and a conversion that is
//! interrupted begins again. From then on the legacy files are leftovers, which recovery removes.
//!
//! That format numbers the tenants, keeps their names and counts in the checkpoint, and orders keys
//! by these numbers. The conversion sorts the keys by name, as an ingest does. Until it ends, it
//! needs twice the disk space of the store in addition. Runs and checkpoint have the same order, so
//! it reads the names beside each run, and its memory does not grow with the number of tenants.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use crate::disk::DiskOptions;
use crate::disk::engine::ingest_keys::IngestKeys;
use crate::disk::engine::shared::recovered::Recovered;
use crate::disk::engine::shared::{Background, SharedEngine};
use crate::disk::files::file_kind::last_segment;
use crate::disk::files::journal::{self, Journal, SegmentReader};
use crate::disk::files::manifest::{Manifest, RunEntry};
use crate::disk::legacy::LegacyState;
use crate::disk::legacy::checkpoint::NumberedNames;
use crate::disk::legacy::run::LegacyRun;
use crate::disk::run::filters::Filters;
use crate::disk::run::merge_iter::KEYS_AT_ONCE;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{Run, name as run_name};
use crate::fs::dir_lock::DirLock;
use crate::fs::vfs::Files;
use crate::state::checkpoint::Image;
use crate::util::bytes::FileSignature;
use crate::{CommittedState, StoreError, TenantNumber};
use headcount_model::ItemHash;

/// The format of journal segments: the numbers of tenants are those of the store.
const SEGMENT: FileSignature = FileSignature {
    version: 1,
    ..journal::FORMAT
};

/// Converts the store of `former`, with its journal.
pub(crate) fn upgrade(
    files: &Arc<dyn Files>,
    hold: &Weak<DirLock>,
    options: &DiskOptions,
    former: &Manifest,
) -> Result<(), StoreError> {
    let last = last_segment(&**files)?.max(former.first_segment);
    let mut store = read_checkpoint(&**files, former)?;
    read_journal(&**files, former.first_segment..=last, &mut store)?;
    write(files, hold, options, former, store, last)
}

/// Converts the backup of `former`, which has no journal.
pub(crate) fn upgrade_backup(
    files: &Arc<dyn Files>,
    options: &DiskOptions,
    former: &Manifest,
) -> Result<(), StoreError> {
    let store = read_checkpoint(&**files, former)?;
    write(
        files,
        &Weak::new(),
        options,
        former,
        store,
        former.first_segment,
    )
}

/// Writes the store in the present format. Its journal begins after the segment `last`.
fn write(
    files: &Arc<dyn Files>,
    hold: &Weak<DirLock>,
    options: &DiskOptions,
    former: &Manifest,
    store: LegacyState,
    last: u64,
) -> Result<(), StoreError> {
    tracing::info!(
        items = store.items,
        "converting the store to the format of this release"
    );
    let manifest = Manifest {
        is_former: false,
        commit: store.commit,
        checkpoint: 0,
        first_segment: last + 1,
        runs: Vec::new(),
        ..former.clone()
    };
    let committed = CommittedState::default();
    let filters = Filters::new(options.filters_bytes_max());
    let empty = Recovered::without_journal(manifest, committed, Vec::new(), filters);
    let files = Arc::clone(files);
    let hold = Weak::clone(hold);
    let shared = SharedEngine::new(files, hold, *options, empty, Background::Threads)?;
    let mut ingest = IngestKeys::default();
    let converted = convert(&shared, former, &store, &mut ingest);
    ingest.forget(&shared);
    converted?;
    tracing::info!("store converted");
    Ok(())
}

fn read_checkpoint(files: &dyn Files, former: &Manifest) -> Result<LegacyState, StoreError> {
    match former.checkpoint {
        0 => Ok(LegacyState::default()),
        _ => crate::disk::legacy::checkpoint::read(files, former),
    }
}

/// Adds what the segments of the journal contain.
fn read_journal(
    files: &dyn Files,
    segments: RangeInclusive<u64>,
    store: &mut LegacyState,
) -> Result<(), StoreError> {
    let first = *segments.start();
    for segment in segments {
        let mut reader = match SegmentReader::open_as(files, segment, &SEGMENT) {
            // An interrupted conversion has left the segment that would have followed.
            Err(StoreError::Version { .. }) if segment > first => break,
            opened => opened?,
        };
        if reader.next_commit() != store.commit + 1 {
            return Err(reader.bad_end("the segment does not start with the next commit"));
        }
        while let Some(commit) = reader.next()? {
            store.journal_tenants.extend(commit.tenants);
            store.items += commit.keys.len() as u64;
            store.keys.extend(commit.keys);
            for (id, checksum) in commit.records {
                store.position.record(id, checksum);
            }
            store.complete = commit.complete.unwrap_or(store.complete);
        }
        reader.check_tail()?;
        store.commit = reader.next_commit() - 1;
    }
    store.keys.sort_unstable();
    Ok(())
}

/// Writes everything as one run and a checkpoint, then the manifest.
fn convert(
    shared: &SharedEngine,
    former: &Manifest,
    store: &LegacyState,
    ingest: &mut IngestKeys,
) -> Result<(), StoreError> {
    let files = &*shared.files;
    let mut push = |names: &mut NumberedNames<'_>, number: TenantNumber, hashes: &[ItemHash]| {
        let group = names.get(number)?;
        let group = group.ok_or_else(|| damaged(files, "a key has no tenant"))?;
        ingest.push_absent(shared, group, hashes)
    };
    for entry in &former.runs {
        let mut names = NumberedNames::open(files, former, store)?;
        let run = LegacyRun::open(files, entry)?;
        run.read(&mut |number, hashes| push(&mut names, number, hashes))?;
    }
    let mut names = NumberedNames::open(files, former, store)?;
    for key in &store.keys {
        push(&mut names, key.tenant(), &[key.hash()])?;
    }
    let number = shared.take_number()?;
    let name = run_name(number);
    let (run, mut committed) = shared.or_discard(&name, || write_run(shared, ingest, number))?;
    if committed.items() != store.items {
        return Err(damaged(
            files,
            "the runs and the checkpoint have different numbers of keys",
        ));
    }
    committed.end_ingest(&store.position, store.complete);
    let checkpoint = shared.take_number()?;
    Image::of(&committed, store.commit).write(&*shared.files, checkpoint)?;
    let segment = shared.manifest.lock().first_segment;
    let ahead_bytes = shared.options.journal_ahead_bytes;
    Journal::create(files, segment, store.commit + 1, ahead_bytes, None)?;
    let runs = (run.keys > 0).then(|| RunEntry::from(&run));
    let written = shared.change_manifest(|next| {
        next.set_checkpoint(checkpoint, committed.horizon());
        next.runs.extend(runs);
    });
    written.map(drop)
}

/// Writes all keys as the run `number`.
fn write_run(
    shared: &SharedEngine,
    ingest: &mut IngestKeys,
    number: u64,
) -> Result<(Run, CommittedState), StoreError> {
    let mut committed = CommittedState::default();
    let mut keys = ingest.stream(shared)?;
    let filter = shared.filters.make(ingest.keys_max());
    let mut writer = RunWriter::create(Arc::clone(&shared.files), number, filter)?;
    let mut hashes = Vec::with_capacity(KEYS_AT_ONCE);
    while let Some(group) = keys.next(&mut hashes)? {
        writer.push(group, &hashes)?;
        committed.add_ingested(group, hashes.len() as u64);
    }
    Ok((writer.finish()?, committed))
}

fn damaged(files: &dyn Files, detail: &str) -> StoreError {
    StoreError::Damaged {
        path: files.path(crate::disk::files::manifest::NAME),
        offset: 0,
        detail: detail.to_owned(),
    }
}
