//! Stores with sightings: faults around the first one, damage, and salvage.
//!
//! Invariant: every sighting has its id, and a manifest that earlier releases refuse.

use std::ops::Range;
use std::sync::Arc;

use super::salvage::{damage, salvage};
use crate::disk::engine::shared::Background;
use crate::disk::files::manifest::Manifest;
use crate::disk::repair::examine::examine_files;
use crate::disk::run::block_at;
use crate::disk::sample::options;
use crate::disk::sim_disk::{DiskFault, Random, SimFiles};
use crate::disk::{DiskStore, count_orphans};
use crate::fs::vfs::Files;
use crate::verify::{finer_part, recount};
use crate::{Store, StoreError, StoreReader};
use headcount_model::{GroupName, ItemHash, Partitioning, Quarter, TenantName};
use headcount_replication::Position;

type Keys = (GroupName, Vec<ItemHash>);
type Write = fn(&mut DiskStore, &[Keys]) -> Result<(), StoreError>;

/// Opens a store without threads, so that its operations are the same in every run.
fn open(files: &SimFiles) -> DiskStore {
    let files = Arc::new(files.clone());
    DiskStore::recover_files(files, None, options(), Background::Waiters).expect("opened")
}

fn ids(tenant: &str, ids: Range<u32>) -> Keys {
    let hashes = ids.map(|id| ItemHash::of_id(&id.to_string()));
    (GroupName::new(tenant).expect("valid"), hashes.collect())
}

fn seen(tenant: &str, quarter: u32, range: Range<u32>) -> Keys {
    let name = TenantName::new(tenant).expect("valid");
    let group = name.sightings(Quarter::new(quarter).expect("valid"));
    (group, ids(tenant, range).1)
}

fn commit(store: &mut DiskStore, keys: &[Keys]) -> Result<(), StoreError> {
    for (group, hashes) in keys {
        store.insert(group, hashes)?;
    }
    store.commit()
}

/// Writes keys as one run.
fn ingest(store: &mut DiskStore, keys: &[Keys]) -> Result<(), StoreError> {
    store.begin_ingest()?;
    for (group, hashes) in keys {
        store.ingest(group, hashes)?;
    }
    store.finish_ingest(&Position::default(), true)
}

/// Items, sightings and orphans.
fn totals(store: &DiskStore) -> [u64; 3] {
    let reader = store.reader();
    let found = recount(&reader).expect("read");
    assert_eq!(found.differences, []);
    assert_eq!(found.items, reader.committed().items());
    assert_eq!(found.sightings, reader.committed().sightings());
    [
        found.items,
        found.sightings,
        count_orphans(&reader).expect("read"),
    ]
}

#[test]
fn a_fault_at_every_operation_around_the_first_sighting_leaves_all_or_nothing() {
    // With 50 items before it, the commit also begins a flush.
    for (write, before) in [(commit as Write, 5), (commit, 50), (ingest, 5)] {
        let operations = first_sighting(write, before, None);
        assert!(operations > 10, "{operations}");
        for fault in [DiskFault::Crash, DiskFault::Error, DiskFault::Full(0)] {
            for at in 1..=operations {
                first_sighting(write, before, Some((fault, at)));
            }
        }
    }
}

/// Writes the first events, closes the store and cuts the power. Returns the number of operations.
fn first_sighting(write: Write, before: u32, fault: Option<(DiskFault, u64)>) -> u64 {
    let files = SimFiles::new();
    let is_dated = || Manifest::read(&files).expect("intact").is_dated;
    let mut store = open(&files);
    commit(&mut store, &[ids("a", 0..before)]).expect("committed");
    assert!(!is_dated(), "earlier releases read a store without events");
    let events = [seen("b", 1, 0..9), ids("b", 0..9)];
    let began = files.operations();
    files.inject(fault);
    let is_acknowledged = write(&mut store, &events).is_ok();
    drop(store.close());
    let operations = files.operations() - began;
    let at = fault.map_or(0, |(_, at)| at);
    files.crash(&mut Random(at));
    files.inject(None);

    let was_dated = is_dated();
    let mut store = open(&files);
    let all = [u64::from(before) + 9, 9, 0];
    match totals(&store) {
        found if found == all => assert!(was_dated, "at {at}"),
        found => assert_eq!(
            (found, is_acknowledged),
            ([before.into(), 0, 0], false),
            "at {at}"
        ),
    }
    write(&mut store, &events).expect("written");
    assert_eq!((totals(&store), is_dated()), (all, true), "at {at}");
    operations
}

#[test]
fn orphans_are_counted_and_salvaged_wherever_they_and_the_ids_are() {
    let files = SimFiles::new();
    let mut store = open(&files);
    // Many batches, in which ids repeat. The ids of another tenant are of no use.
    let mut in_run = Vec::from_iter((0..20).map(|at| seen("a", at, 20 * at..20 * at + 40)));
    in_run.extend([ids("a", 0..10), ids("c", 0..420)]);
    ingest(&mut store, &in_run).expect("ingested");
    let in_journal = [seen("a", 99, 5..25), ids("a", 10..20), seen("b", 1, 0..3)];
    commit(&mut store, &in_journal).expect("committed");
    assert_eq!(totals(&store), [440, 823, 780 + 5 + 3]);
    drop(store);
    let (salvaged, store) = salvage(&files);
    assert_eq!((salvaged.items_restored, salvaged.items_doubled), (403, 0));
    assert_eq!(totals(&store), [843, 823, 0]);
    assert_eq!(store.reader().committed().tenants(), 3);
}

#[test]
fn a_store_without_a_run_gets_its_ids_too() {
    let files = SimFiles::new();
    commit(&mut open(&files), &[seen("a", 1, 0..3)]).expect("committed");
    assert_eq!(totals(&salvage(&files).1), [3, 3, 0]);
}

/// One run of three blocks: sightings, both kinds, ids.
fn with_damaged_block(block: u64) -> SimFiles {
    let files = SimFiles::new();
    ingest(&mut open(&files), &[seen("a", 1, 0..500), ids("a", 0..500)]).expect("ingested");
    damage(&files, "run-", block_at(block) + 20);
    files
}

fn examined(files: &SimFiles) -> String {
    let files: Arc<dyn Files> = Arc::new(files.clone());
    examine_files(&files, 1 << 20).expect("read").to_string()
}

#[test]
fn lost_items_and_lost_sightings_are_told_apart() {
    for (block, had) in (0..).zip([" events, of", " items or events\n", " items, of"]) {
        let files = with_damaged_block(block);
        let told = examined(&files);
        let (salvaged, store) = salvage(&files);
        assert!(
            told.contains(had) && told.contains(" of 500 items"),
            "{told}"
        );
        assert_eq!(salvaged.items_lost > 0, block > 0);
        assert_eq!(salvaged.items_restored, salvaged.items_lost);
        assert_eq!(totals(&store), [500, 500 - salvaged.sightings_lost, 0]);
    }
}

#[test]
fn without_the_checkpoint_a_loss_is_of_either_kind() {
    let files = with_damaged_block(2);
    damage(&files, "checkpoint-", 8);
    assert!(examined(&files).ends_with(" items or events cannot be read.\n"));
    let (salvaged, store) = salvage(&files);
    assert!(salvaged.is_loss_mixed);
    assert_eq!(totals(&store), [500, 500, 0]);
}

#[test]
fn many_sightings_of_one_id_do_not_look_like_a_partition() {
    let mut store = open(&SimFiles::new());
    let mut keys = Vec::from_iter((0..40).map(|at| seen("a", at, 0..1)));
    keys.push(ids("a", 0..1));
    commit(&mut store, &keys).expect("committed");
    assert_eq!(
        finer_part(&store.reader(), Partitioning::SINGLE).expect("read"),
        None
    );
}
