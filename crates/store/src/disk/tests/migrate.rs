//! The conversion of a store of an earlier release, interrupted at every operation.
//!
//! Invariant: see [`crate::disk::engine::migrations::numbered_tenants`].

use std::fs;
use std::sync::Arc;

use crate::disk::engine::shared::Background;
use crate::disk::sample::{ITEMS, count, options};
use crate::disk::sim_disk::{DiskFault, Random, SimFiles};
use crate::disk::{DiskOptions, DiskStore};
use crate::fs::vfs::Files;
use crate::verify::recount;
use crate::{Store, StoreError, StoreReader};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");

/// The files of a killed store that must be converted.
fn former() -> SimFiles {
    fixture("124013a")
}

pub(super) fn fixture(release: &str) -> SimFiles {
    let files = SimFiles::new();
    for entry in fs::read_dir(format!("{FIXTURES}/{release}/folder")).expect("a fixture") {
        let path = entry.expect("a file").path();
        let name = path.file_name().expect("a name").to_string_lossy();
        let file = files.create(&name).expect("made");
        let bytes = fs::read(&path).expect("read");
        file.write_at(&bytes, 0).expect("written");
        file.sync().expect("synced");
    }
    files.sync_dir().expect("synced");
    files
}

fn open(files: &SimFiles) -> Result<DiskStore, StoreError> {
    open_with(files, options())
}

fn open_with(files: &SimFiles, options: DiskOptions) -> Result<DiskStore, StoreError> {
    let files = Arc::new(files.clone());
    DiskStore::recover_files(files, None, options, Background::Waiters)
}

#[test]
fn an_interrupted_conversion_begins_again() {
    let well = former();
    let before = well.operations();
    let items = open(&well).expect("converted").reader().committed().items();
    let operations = well.operations() - before;
    assert!(items > 100 && operations > 20, "{items}, {operations}");
    for at in 1..=operations {
        let files = former();
        files.inject(Some((DiskFault::Crash, at)));
        drop(open(&files));
        files.crash(&mut Random(at));
        files.inject(None);
        let store = open(&files).expect("converted");
        let report = recount(&store.reader()).expect("recounted");
        assert_eq!((report.items, report.differences), (items, vec![]), "{at}");
    }
}

#[test]
fn a_conversion_without_space_is_refused_and_begins_again() {
    let items = open(&former()).expect("converted");
    let items = items.reader().committed().items();
    let mut refused = 0;
    for bytes in (0..100).map(|step| step * step * 200) {
        let files = former();
        files.leave_space(bytes, false);
        if let Err(error) = open(&files) {
            assert!(error.is_full(), "{error}");
            refused += 1;
        }
        files.lift_capacity();
        let report = recount(&open(&files).expect("converted").reader()).expect("recounted");
        assert_eq!((report.items, report.differences), (items, vec![]));
    }
    assert!((1..100).contains(&refused), "{refused}");
}

#[test]
fn a_store_without_its_journal_is_not_converted() {
    let files = former();
    let names = files.list().expect("listed").into_iter();
    for name in names.filter(|name| name.starts_with("journal-")) {
        files.remove(&name).expect("removed");
    }
    let refused = open(&files).err().expect("commits are missing");
    assert!(refused.to_string().contains("journal-"), "{refused}");
}

fn epochs(store: &DiskStore) -> usize {
    store.reader().committed().position().len()
}

#[test]
fn a_store_with_cold_epochs_moves_them_into_its_next_checkpoint() {
    let files = fixture("440f09e");
    let has_cold_epochs =
        || (files.list().expect("listed").iter()).any(|it| it.starts_with("epochs-"));
    let mut store = open(&files).expect("opened");
    assert_eq!((epochs(&store), has_cold_epochs()), (11, true));
    for item in 0..=ITEMS {
        count(&mut store, item).expect("counted");
    }
    let report = recount(&store.reader()).expect("recounted");
    assert_eq!((report.items, report.differences), (ITEMS + 1, vec![]));
    store.checkpoint().expect("begun");
    store.reader().step();
    drop(store);
    let store = open(&files).expect("opened");
    assert_eq!((epochs(&store), has_cold_epochs()), (11, false));
}

#[test]
fn no_fault_loses_a_cold_epoch() {
    for at in 1..80 {
        let files = fixture("440f09e");
        files.inject(Some((DiskFault::Crash, at)));
        if let Ok(mut store) = open(&files) {
            drop(count(&mut store, ITEMS).and_then(|()| store.checkpoint()));
            store.reader().step();
        }
        files.crash(&mut Random(at));
        files.inject(None);
        assert_eq!(epochs(&open(&files).expect("opened")), 11, "fault {at}");
    }
}
