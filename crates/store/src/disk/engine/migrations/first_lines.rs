//! Builds the lines (signed entries of readings, ordered by time) for a store that has none,
//! because it was written by release 0.4 or salvaged.
//!
//! Invariant: the store is unchanged until the manifest with the new runs is in place, and a
//! conversion that is interrupted begins again.
//!
//! One new run gets all records (the versions of each id), including those in the journal, with
//! their lines. The manifest names the last of these commits, so that no replay adds their lines
//! again. Each run that had readings is copied without them.

use std::cell::Cell;
use std::sync::{Arc, Weak};
use std::time::Instant;

use super::first_ledger::{PROGRESS_EVERY, no_space};
use crate::StoreError;
use crate::disk::chunk::record::{ReadingRecord, RecordChange};
use crate::disk::engine::ingest_keys::copy;
use crate::disk::engine::shared::recovered::Recovered;
use crate::disk::files::manifest::{Manifest, RunEntry};
use crate::disk::meters::spill::{Spill, SpillConfig};
use crate::disk::run::block::BLOCK_BYTES;
use crate::disk::run::filters::RunFilter;
use crate::disk::run::merge_iter::{KeySource, MergeIter};
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::is_of_readings;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run};
use crate::disk::{DiskOptions, FLUSH_BYTES};
use crate::fs::dir_lock::DirLock;
use crate::fs::vfs::Files;

const ACTION: &str = "convert the readings in";

/// Whether any run has readings to convert. Readings in the journal alone convert quickly.
pub(crate) fn is_due(files: &Arc<dyn Files>, manifest: &Manifest) -> bool {
    let has_readings =
        |entry: &RunEntry| Run::open(Arc::clone(files), entry.number, entry.keys)?.has_readings();
    manifest.may_lack_lines()
        && (manifest.runs.iter()).any(|entry| has_readings(entry).unwrap_or(false))
}

/// The runs that must be copied without their readings; `None` if there is nothing to convert.
fn former_runs(store: &Recovered) -> Result<Option<Vec<Arc<Run>>>, StoreError> {
    if !store.manifest.may_lack_lines() {
        return Ok(None);
    }
    let mut former = Vec::new();
    for run in &store.version.runs {
        former.extend(run.has_readings()?.then(|| Arc::clone(run)));
    }
    let mut memtables = store.version.memtables();
    let has_more = store.committed.reading_ids() > 0
        || memtables.any(|memtable| !memtable.read().meters.is_empty());
    Ok((has_more || !former.is_empty()).then_some(former))
}

/// Estimates the disk space for the conversion: the copied runs, plus lines and any records, first
/// in a spill and then in their run. Each of these four is at most 3/4 of the legacy records.
pub(crate) fn needed_bytes(store: &Recovered) -> Result<u64, StoreError> {
    let of_run = |run: &Arc<Run>| {
        let records = run.rows.blocks_of(run.records_section());
        let dropped = (run.rows.blocks() - records.start()) * BLOCK_BYTES as u64;
        let records = (records.count() * BLOCK_BYTES) as u64;
        run.disk_bytes() - dropped + 3 * records + FLUSH_BYTES
    };
    let in_memory = store
        .version
        .memtables()
        .map(|memtable| memtable.read().meters.run_bytes() as u64);
    let in_memory = 2 * in_memory.sum::<u64>() + FLUSH_BYTES;
    let former = former_runs(store)?;
    Ok(former.map_or(0, |runs| runs.iter().map(of_run).sum::<u64>() + in_memory))
}

/// Fails if fewer than `needed` bytes of disk space are free.
pub(crate) fn check_space(files: &dyn Files, needed: u64) -> Result<(), StoreError> {
    match files.free_space()? {
        Some(free) if free < needed => Err(no_space(files, ACTION, needed, free)),
        _ => Ok(()),
    }
}

/// Builds the lines of `store` if it lacks them. `commit` is its last commit, which must be
/// durable.
pub(crate) fn derive(
    files: &Arc<dyn Files>,
    hold: &Weak<DirLock>,
    options: &DiskOptions,
    store: &mut Recovered,
    commit: u64,
) -> Result<(), StoreError> {
    let Some(former) = former_runs(store)? else {
        return Ok(());
    };
    let next_number = Cell::new(store.manifest.next_number);
    let config = SpillConfig {
        files,
        take_number: &|| Ok(next_number.replace(next_number.get() + 1)),
        bytes_max: options.meters_bytes_max(),
    };
    let written = write_runs(&config, store, &former).and_then(|(runs, has_provisional)| {
        let manifest = Manifest {
            lines_derived: Some(commit),
            has_provisional,
            next_number: next_number.get(),
            runs: runs.iter().map(|run| RunEntry::from(&**run)).collect(),
            ..store.manifest.clone()
        };
        // Writing may have taken long, so check the directory lock again.
        DirLock::look_if_held(hold)?;
        manifest.write(&**files).map(|()| (runs, manifest))
    });
    if written.as_ref().is_err_and(StoreError::is_full) {
        for number in store.manifest.next_number..next_number.get() {
            files.remove_if_there(&run::name(number))?;
        }
        let free = files.free_space()?.unwrap_or_default();
        let needed = needed_bytes(store)?;
        // The estimate missed a quota, or dimensions that the legacy records shared.
        let needed = needed.max(free.saturating_add(needed / 2));
        return Err(no_space(&**files, ACTION, needed, free));
    }
    (store.version.runs, store.manifest) = written?;
    store.committed.has_provisional = store.manifest.has_provisional;
    former.iter().for_each(|run| run.retire());
    tracing::info!("readings converted");
    Ok(())
}

/// Returns all runs of the converted store, and whether it has provisional versions.
fn write_runs(
    config: &SpillConfig<'_>,
    store: &Recovered,
    former: &[Arc<Run>],
) -> Result<(Vec<Arc<Run>>, bool), StoreError> {
    let files = config.files;
    let ids = store.committed.reading_ids();
    tracing::info!(readings = ids, "converting the readings, once");
    let (readings, has_provisional) = derive_lines(config, store)?;
    let mut writer = RunWriter::create(
        Arc::clone(files),
        (config.take_number)()?,
        RunFilter::new(0),
    )?;
    readings.write(&mut writer)?;
    let mut written = vec![writer.finish()?];
    for run in former {
        let filter = store.filters.make_for(run.keys, run.sightings_min());
        let mut writer =
            RunWriter::create_with(Arc::clone(files), (config.take_number)()?, filter)?;
        copy_without_readings(run, &mut writer)?;
        written.push(writer.finish()?);
    }
    let mut runs = store.version.runs.clone();
    runs.retain(|run| !former.iter().any(|replaced| replaced.number == run.number));
    for run in written {
        if run.keys > 0 || run.has_rows() {
            runs.push(Arc::new(run))
        } else {
            run.retire()
        }
    }
    Ok((runs, has_provisional))
}

/// All records with their lines, and whether any version is provisional.
fn derive_lines(config: &SpillConfig<'_>, store: &Recovered) -> Result<(Spill, bool), StoreError> {
    let erased = store.committed.erased();
    let readings = store.committed.reading_ids();
    let mut spill = Spill::default();
    let mut has_provisional = false;
    let mut read = 0;
    let mut told = Instant::now();
    for records in store.version.records(erased) {
        for found in records?
            .into_iter()
            .filter(|record| !erased.hides(&record.tenant))
        {
            read += 1;
            has_provisional = has_provisional || found.record.has_provisional();
            let id = (found.tenant, found.hash);
            let horizon = store.committed.horizon();
            let change = RecordChange::new(id, ReadingRecord::default(), found.record, horizon);
            spill.memory.apply(&change);
        }
        spill.flush_if_full(config)?;
        if told.elapsed() >= PROGRESS_EVERY {
            told = Instant::now();
            let percent = (100 * read / readings.max(1)).min(100);
            tracing::info!(percent, readings, "still converting the readings");
        }
    }
    Ok((spill, has_provisional))
}

fn copy_without_readings(run: &Arc<Run>, output: &mut RunWriter) -> Result<(), StoreError> {
    copy(
        &mut MergeIter::new(vec![KeySource::run(Arc::clone(run))])?,
        output,
    )?;
    let mut rows = RowMerge::from(&[], std::slice::from_ref(run), &[])?;
    while let Some((key, value)) = rows.row().filter(|(key, _)| !is_of_readings(key)) {
        output.push_bytes(key, value)?;
        rows.advance()?;
    }
    Ok(())
}
