//! Salvage of damaged stores.
//!
//! Invariant: what is lost is what was damaged, and the new store opens.

use std::sync::Arc;

use super::examine::with_a_wrong_filter;
use super::migrate::fixture;
use crate::disk::files::journal::{HEAD_BYTES, Journal};
use crate::disk::files::manifest::Manifest;
use crate::disk::repair::examine::examine_files;
use crate::disk::repair::salvage::{Salvaged, salvage_files};
use crate::disk::run::block::BLOCK_BYTES;
use crate::disk::sample::{ITEMS, count, open, options, sample};
use crate::disk::sim_disk::SimFiles;
use crate::disk::{DiskReader, DiskStore};
use crate::fs::vfs::Files;
use crate::verify::recount;
use crate::{Store, StoreReader};

/// The files of a salvaged store, before its first opening.
pub(super) fn salvaged_files(from: &SimFiles) -> SimFiles {
    let manifest = Manifest::read(from).expect("intact");
    let made = SimFiles::new();
    let [from, to] = [from, &made].map(|files| Arc::new(files.clone()) as Arc<dyn Files>);
    salvage_files(&from, manifest, &to, &options()).expect("salvaged");
    made
}

pub(super) fn salvage(damaged: &SimFiles) -> (Salvaged, DiskStore) {
    let from: Arc<dyn Files> = Arc::new(damaged.clone());
    let made = SimFiles::new();
    let to: Arc<dyn Files> = Arc::new(made.clone());
    let manifest = Manifest::read(&*from).expect("intact");
    let salvaged = salvage_files(&from, manifest, &to, &options()).expect("salvaged");
    let told = examine_files(&from, 1 << 20).expect("read");
    let has_no_items = |place: &String| place.ends_with("it has no items");
    let is_position_lost = told.places.iter().any(has_no_items);
    assert_eq!(told.items_lost, salvaged.items_lost, "the cost was told");
    assert_eq!(told.sightings_lost, salvaged.sightings_lost);
    assert_eq!(told.journal_damage.iter().count(), salvaged.damaged.len());
    assert_eq!(is_position_lost, salvaged.position_lost.is_some());
    assert_eq!(examine_files(&to, 1 << 20).expect("read").damaged, 0);
    (salvaged, open(&made).expect("opened"))
}

fn recounted(reader: &DiskReader) -> u64 {
    let found = recount(reader).expect("read");
    assert_eq!(found.differences, []);
    assert_eq!(found.items, reader.committed().items());
    found.items
}

/// Flips a bit in every file whose name begins so, at this offset.
pub(super) fn damage(files: &SimFiles, family: &str, at: u64) {
    let names = files.list().expect("listed").into_iter();
    for name in names.filter(|name| name.starts_with(family)) {
        let file = files.open(&name).expect("there");
        let mut byte = [0];
        file.read_at(&mut byte, at).expect("read");
        file.write_at(&[byte[0] ^ 1], at).expect("written");
    }
}

fn sampled() -> SimFiles {
    let files = SimFiles::new();
    drop(sample(&files).expect("made"));
    files
}

#[test]
fn an_intact_store_loses_nothing() {
    let files = sampled();
    let (salvaged, store) = salvage(&files);
    assert_eq!((salvaged.items_lost, salvaged.damaged.len()), (0, 0));
    assert_eq!(recounted(&store.reader()), ITEMS);
    let before = open(&files).expect("opened");
    let before = before.reader();
    let after = store.reader();
    assert_eq!(after.committed().position(), before.committed().position());
}

#[test]
fn a_damaged_block_costs_its_items_only() {
    let files = sampled();
    damage(&files, "run-", BLOCK_BYTES as u64 + 20);
    let (salvaged, mut store) = salvage(&files);
    assert!(salvaged.items_lost > 0);
    assert_eq!(recounted(&store.reader()), ITEMS - salvaged.items_lost);
    for item in 0..ITEMS {
        count(&mut store, item).expect("counted");
    }
    assert_eq!(recounted(&store.reader()), ITEMS);
}

#[test]
fn damage_outside_item_blocks_loses_no_items() {
    let files = sampled();
    for family in ["run-", "checkpoint-"] {
        damage(&files, family, 8);
    }
    assert_only_the_position_is_lost(&files);
}

fn assert_only_the_position_is_lost(files: &SimFiles) {
    let (salvaged, store) = salvage(files);
    assert_eq!((salvaged.items_lost, salvaged.damaged.len()), (0, 0));
    assert!(salvaged.position_lost.is_some());
    let committed = store.reader().committed().clone();
    assert!(committed.complete() && committed.position().holes() == 0);
    assert_eq!(recounted(&store.reader()), ITEMS);
}

#[test]
fn a_damaged_journal_is_kept_up_to_the_damage() {
    // In the header, and in the first record.
    for at in [8, HEAD_BYTES as u64 + 8] {
        let files = sampled();
        damage(&files, "journal-", at);
        let intact: Arc<dyn Files> = Arc::new(files.clone());
        let in_runs = examine_files(&intact, 0).expect("read").items;
        assert!(in_runs < ITEMS);
        let (salvaged, store) = salvage(&files);
        assert_eq!((salvaged.items_lost, salvaged.damaged.len()), (0, 1));
        assert_eq!(recounted(&store.reader()), in_runs);
    }
}

/// Alone, the end of the first segment looks like the remains of a crash.
#[test]
fn commits_that_are_missing_between_segments_are_damage() {
    let files = sampled();
    let next = Manifest::read(&files).expect("read").first_segment + 1;
    Journal::create(&files, next, 2 * ITEMS, 0, None).expect("made");
    let (salvaged, store) = salvage(&files);
    assert_eq!((salvaged.items_lost, salvaged.damaged.len()), (0, 1));
    assert_eq!(recounted(&store.reader()), ITEMS);
}

#[test]
fn cold_epochs_are_kept() {
    let salvaged = salvage(&fixture("440f09e")).1;
    assert_eq!(salvaged.reader().committed().position().len(), 11);
}

#[test]
fn damaged_cold_epochs_cost_no_item() {
    let files = fixture("440f09e");
    damage(&files, "epochs-", 100);
    assert!(open(&files).is_err());
    assert_only_the_position_is_lost(&files);
}

#[test]
fn a_missing_run_costs_its_items_only() {
    let files = sampled();
    let mut names = files.list().expect("listed").into_iter();
    let run = names.find(|name| name.starts_with("run-")).expect("a run");
    files.remove(&run).expect("removed");
    let (salvaged, store) = salvage(&files);
    assert!(salvaged.items_lost > 0);
    assert_eq!(recounted(&store.reader()), ITEMS - salvaged.items_lost);
}

#[test]
fn items_that_a_wrong_filter_let_in_twice_count_once_again() {
    let files = with_a_wrong_filter();
    let mut store = open(&files).expect("opened");
    let mut count_all = |items: std::ops::Range<u64>| {
        for item in items {
            count(&mut store, item).expect("counted");
            store.settle().expect("settled");
        }
        store.reader().committed().items()
    };
    // New items fill the memtable, so the first keys reach a run. The others stay in the journal.
    let in_runs = count_all(0..80) - ITEMS;
    count_all(ITEMS..ITEMS + 40);
    let doubled = count_all(80..ITEMS) - (ITEMS + 40);
    assert!(0 < in_runs && in_runs < doubled, "{in_runs}, {doubled}");
    assert_eq!(store.reader().stats().runs, 3);
    drop(store);
    let (salvaged, store) = salvage(&files);
    assert_eq!((salvaged.items_lost, salvaged.items_doubled), (0, doubled));
    assert_eq!(recounted(&store.reader()), ITEMS + 40);
}
