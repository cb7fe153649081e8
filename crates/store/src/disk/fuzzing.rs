//! Support for the fuzz targets: the files of a small store, repair of checksums after damage, and
//! a store that is exercised.
//!
//! Invariant: this module is compiled for fuzzing only, and uses no real disk.

use super::engine::shared::disk_space;
use super::files::{generation, journal, manifest, record};
use super::legacy;
use super::run::block::{self, BLOCK_BYTES};
use super::run::{FOOT_BYTES, Foot, head};
use super::sample::{ITEMS, count, open, tenant};
use super::sim_disk::SimFiles;
use super::{DiskStore, is_ledger_right};
use crate::fs::vfs::Files;
use crate::state::frames;
use crate::usage::UsageOf;
use crate::verify::recount;
use crate::{Store, StoreError, StoreReader};
use headcount_model::{
    Aggregate, DistinctOf, ItemHash, ListOf, MeterPageQuery, MeterQuestion, Order, Partitioning,
    Period, Quarter, ReadingBatch, Subset, TenantItems, TenantSpan, UsageKind, UsageMeasure,
    Version,
};
use headcount_replication::{Generation, KeptGeneration, Position};

/// Names and contents of a store's files.
pub type StoreFiles = Vec<(String, Vec<u8>)>;

/// Sets a generation.
fn renew(store: &mut DiskStore, byte: u8) -> Result<(), StoreError> {
    store.set_generation(KeptGeneration {
        generation: Generation([byte; _]),
        is_placed: true,
    })
}

/// Returns the files of a killed store, by name: a run, a checkpoint, some commits in the journal.
/// If it `is_dated`, runs and journal have the ledger of events too. The generation comes
/// last, so that the indexes of the other files do not change.
///
/// # Errors
/// Only errors of the simulated disk, which reports none.
pub fn sample(is_dated: bool) -> Result<StoreFiles, StoreError> {
    let sim = SimFiles::new();
    let mut store = super::sample::sample(&sim)?;
    renew(&mut store, 1)?;
    if let Some(tenant) = tenant(0).filter(|_| is_dated) {
        date_and_scan(&mut store)?;
        let earlier = tenant.sightings(Quarter::FIRST);
        store.insert(&earlier, &[ItemHash::of_id("0")])?;
        insert_readings(&mut store, 1)?;
        store.commit()?;
    }
    // The store's threads would otherwise remove replaced runs while the files are read.
    store.settle()?;
    drop(store);
    let files: &dyn Files = &sim;
    let mut all = Vec::new();
    for name in files.names()? {
        if name == disk_space::reserve_name() {
            continue;
        }
        let bytes = files.open_file(&name)?.read_all(u64::MAX)?;
        all.push((name, bytes));
    }
    all.sort_by_cached_key(|(name, _)| (name == generation::NAME, name.clone()));
    Ok(all)
}

/// Decodes and encodes the index of a backup. `None` when the bytes are not one.
pub fn backup_index_again(bytes: &[u8]) -> Option<Vec<u8>> {
    super::backup::index_again(bytes)
}

/// Corrects every checksum of the file `name` that can be located, so that damage of other fields
/// is not hidden by a checksum error.
pub fn seal(name: &str, bytes: &mut [u8]) {
    if name == manifest::NAME || name == generation::NAME {
        seal_end(bytes);
    } else if name.starts_with("checkpoint-") {
        seal_checkpoint(bytes);
    } else if name.starts_with("journal-") {
        seal_journal(bytes);
    } else if name.starts_with("run-") && number(bytes, 4) == Some(2_u32.to_le_bytes()) {
        seal_former_run(bytes);
    } else if name.starts_with("run-") {
        seal_run(bytes);
    }
}

/// Sets the last four bytes to the checksum of the bytes before.
fn seal_end(bytes: &mut [u8]) {
    if let Some((body, crc)) = bytes.split_last_chunk_mut::<4>() {
        *crc = crc32fast::hash(body).to_le_bytes();
    }
}

/// Sets the last four of the first `end` bytes to the checksum of the bytes before.
fn seal_start(bytes: &mut [u8], end: usize) {
    if let Some(start) = bytes.get_mut(..end) {
        seal_end(start);
    }
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn put(bytes: &mut [u8], at: usize, new: &[u8]) {
    if let Some(old) = bytes.get_mut(at..at.saturating_add(new.len())) {
        old.copy_from_slice(new);
    }
}

fn seal_checkpoint(bytes: &mut [u8]) {
    seal_start(bytes, frames::HEAD_BYTES);
    let mut at = frames::HEAD_BYTES;
    while let Some(length) = number(bytes, at).map(u32::from_le_bytes) {
        let Some(content) = bytes
            .get(at + 8..)
            .and_then(|rest| rest.get(..length as usize))
        else {
            return;
        };
        let frame = frames::frame(at as u64, content);
        put(bytes, at, &frame);
        at += frame.len();
    }
}

fn seal_journal(bytes: &mut [u8]) {
    seal_start(bytes, journal::HEAD_FIELDS_BYTES + 4);
    let mut at = journal::HEAD_BYTES;
    // The zeros after the last record must remain zeros.
    while number(bytes, at) == Some(record::MAGIC)
        && let Some(length) = number(bytes, at + 20).map(u32::from_le_bytes)
    {
        let content_at = at + record::HEAD_BYTES;
        let content = bytes
            .get(content_at..)
            .and_then(|rest| rest.get(..length as usize));
        if let Some(content) = content {
            let crc = crc32fast::hash(content).to_le_bytes();
            put(bytes, at + 24, &crc);
        }
        if let Some(head) = bytes.get_mut(at..content_at) {
            seal_end(head);
        }
        at += (record::HEAD_BYTES + length as usize).next_multiple_of(record::ALIGN_BYTES);
    }
}

fn seal_run(bytes: &mut [u8]) {
    seal_start(bytes, 20);
    if number(bytes, 4).map(u32::from_le_bytes) > Some(head::FORMAT.version) {
        seal_start(bytes, 28);
    }
    let Some(foot_at) = bytes.len().checked_sub(FOOT_BYTES as usize) else {
        return;
    };
    seal_end(&mut bytes[foot_at..]);
    let Some(foot) = Foot::unseal(&bytes[foot_at..]) else {
        return;
    };
    let Some((index_at, filter_at)) = foot.index_at().zip(foot.filter_at()) else {
        return;
    };
    let index_at = index_at as usize;
    let filter_at = filter_at as usize;
    for (from, to, crc_at) in [(index_at, filter_at, 44), (filter_at, foot_at, 48)] {
        if let Some(section) = bytes.get(from..to) {
            let crc = crc32fast::hash(section).to_le_bytes();
            put(bytes, foot_at + crc_at, &crc);
        }
    }
    seal_end(&mut bytes[foot_at..]);
    seal_blocks(bytes, foot.run, index_at);
}

/// A conversion reads neither index nor filter.
fn seal_former_run(bytes: &mut [u8]) {
    seal_start(bytes, 20);
    let foot_at = bytes.len().saturating_sub(legacy::run::FOOT_BYTES);
    seal_end(&mut bytes[foot_at..]);
    let field = |at| number(bytes, foot_at + at).map(u64::from_le_bytes);
    if let Some((run, blocks)) = field(4).zip(field(12)) {
        let end = (blocks as usize).saturating_add(1);
        seal_blocks(bytes, run, end.saturating_mul(BLOCK_BYTES).min(foot_at));
    }
}

fn seal_blocks(bytes: &mut [u8], run: u64, end: usize) {
    let blocks = bytes.get_mut(BLOCK_BYTES..end).unwrap_or_default();
    for (number, block) in (0..).zip(blocks.as_chunks_mut::<BLOCK_BYTES>().0) {
        let crc = block::checksum(run, number, &block[4..]).to_le_bytes();
        put(block, 0, &crc);
    }
}

/// Stages readings of this revision.
fn insert_readings(store: &mut DiskStore, revision: u64) -> Result<(), StoreError> {
    let version = Version::new(
        (revision, 900_000),
        &mut [("m", 7.into())],
        &mut [("d", "x")],
    );
    let Some(((small, large), version)) = tenant(0).zip(tenant(1)).zip(version.ok()) else {
        return Ok(());
    };
    // One tenant has a shared chunk, and one has pointers. The first id of each lacks its text.
    let ids = |tenant, count| (0..count).map(move |number| (tenant, number));
    let mut readings = ReadingBatch::new();
    for (tenant, number) in ids(&small, 8).chain(ids(&large, 33)) {
        let id = number.to_string();
        let text = if number > 0 { &id } else { "" };
        readings.add(tenant.tenant(), ItemHash::of_id(&id), text, &version);
    }
    store.insert_readings(&readings).map(drop)
}

/// Queries the meter of the sample readings in every way.
fn read_meter(reader: &impl StoreReader, period: &Period) -> Result<(), StoreError> {
    // Only a read of one tenant looks for the summaries and totals of so few readings.
    let spans = tenant(0)
        .map(TenantSpan::One)
        .into_iter()
        .chain([TenantSpan::Prefix(String::new())]);
    let measures = [
        (Aggregate::Sum, 0),
        (Aggregate::Count, 1),
        (Aggregate::Latest, 1),
        (Aggregate::Max, 0),
        (Aggregate::Distinct, 1),
        (Aggregate::Digest, 0),
    ];
    for (span, (aggregate, by)) in spans.flat_map(|span| std::iter::repeat(span).zip(measures)) {
        let question = MeterQuestion::Page(Box::new(MeterPageQuery {
            tenants: vec![span],
            meter: "m".to_owned(),
            aggregate,
            distinct: (aggregate == Aggregate::Distinct).then(|| DistinctOf {
                name: "d".to_owned(),
                members_max: 2,
                is_whole: false,
            }),
            period: period.clone(),
            instants_ms: Vec::new(),
            by: vec!["d".to_owned(); by],
            filter: Default::default(),
            subset: Subset::Usage,
            after: None,
            limits: (2, 2),
            top: None,
        }));
        let begun = reader.meters(
            &reader.committed(),
            &question,
            std::sync::Arc::new(|| false),
        );
        begun.finish()?.finish()?;
    }
    for (tenant, order) in [Order::Asc, Order::Desc]
        .into_iter()
        .filter_map(|order| Some((tenant(0)?, order)))
    {
        let question = MeterQuestion::List(Box::new(ListOf {
            tenant,
            times_ms: 0..u64::MAX,
            meters: Default::default(),
            filter: Default::default(),
            order,
            after: None,
            limit: 1_000,
            bytes_max: usize::MAX,
        }));
        let begun = reader.meters(
            &reader.committed(),
            &question,
            std::sync::Arc::new(|| false),
        );
        begun.finish()?.finish()?;
    }
    Ok(())
}

/// Adds sightings and readings, and scans them together with what the runs have.
fn date_and_scan(store: &mut DiskStore) -> Result<(), StoreError> {
    let boundaries = Vec::from_iter((1..4).filter_map(Quarter::new));
    let tenants = Vec::from_iter((0..3).filter_map(tenant));
    insert_readings(store, 0)?;
    for (tenant, quarter) in tenants.iter().zip(&boundaries) {
        let hashes = Vec::from_iter((0..ITEMS / 4).map(|item| ItemHash::of_id(&item.to_string())));
        store.insert(tenant, &hashes)?;
        store.insert(&tenant.sightings(*quarter), &hashes)?;
        store.commit()?;
    }
    store.settle()?;
    let Some(period) = Period::new(boundaries) else {
        return Ok(());
    };
    let reader = store.reader();
    read_meter(&reader, &period)?;
    let plain = UsageMeasure::ALL
        .iter()
        .map(|&measure| (measure, UsageKind::Plain));
    let mut all = plain.chain([(UsageMeasure::Distinct, UsageKind::Cohorts)]);
    all.try_for_each(|(measure, shape)| {
        let tenants = tenants.clone();
        let period = period.clone();
        let scan = reader.usage(
            &reader.committed(),
            &UsageOf {
                tenants,
                period,
                measure,
                shape,
            },
        );
        scan.finish()?.finish().map(drop)
    })
}

/// Voids an id of one tenant, and erases and reopens another.
fn take_back(store: &mut DiskStore) -> Result<(), StoreError> {
    let Some((voided, erased)) = tenant(0).zip(tenant(1)) else {
        return Ok(());
    };
    store.insert(&voided.voids(), &[ItemHash::of_id("0")])?;
    let mark = TenantItems::mark(&erased, Partitioning::SINGLE);
    store.insert_all(&[mark], None)?;
    store.purge(Some(&erased))?;
    store.settle()?;
    recount(&store.reader()).map(drop)
}

/// Opens a store with these files, reads all of it, adds to it in every way, and opens it again.
///
/// # Errors
/// If the store rejects the files, which is a valid result.
pub fn exercise(files: &StoreFiles) -> Result<(), StoreError> {
    let sim = SimFiles::new();
    let dir: &dyn Files = &sim;
    for (name, bytes) in files {
        let file = dir.create_file(name)?;
        file.write_at(bytes, 0)?;
        file.sync()?;
    }
    dir.sync_names()?;
    let mut store = open(&sim)?;
    let reader = store.reader();
    // The differences are ignored: a store with corrected checksums may contain anything.
    recount(&reader)?;
    is_ledger_right(&reader)?;
    for item in (0..2 * ITEMS).step_by(7) {
        if let Some(tenant) = tenant(item) {
            reader.contains(&tenant, &ItemHash::of_id(&item.to_string()))?;
        }
    }
    for item in ITEMS..2 * ITEMS {
        count(&mut store, item)?;
    }
    date_and_scan(&mut store)?;
    store.begin_ingest()?;
    for item in (0..3 * ITEMS).step_by(5) {
        if let Some(tenant) = tenant(item) {
            store.ingest(&tenant, &[ItemHash::of_id(&item.to_string())])?;
        }
    }
    store.finish_ingest(&Position::default(), true)?;
    renew(&mut store, 2)?;
    store.settle()?;
    let keys = reader.committed().keys();
    drop((store, reader));
    let mut reopened = open(&sim)?;
    assert_eq!(
        reopened.reader().committed().keys(),
        keys,
        "the store opens at its last state"
    );
    take_back(&mut reopened)?;
    reopened.close()
}
