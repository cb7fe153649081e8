//! Tests of the removal of runs that were compacted into others.
//!
//! Invariant: see [`crate::disk::engine::background::compaction`].

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::disk::DiskStore;
use crate::disk::engine::shared::Background;
use crate::disk::sample::{count, options};
use crate::disk::sim_disk::{SimFiles, step};
use crate::fs::vfs::Files;
use crate::{Store, StoreReader};

fn runs(files: &SimFiles) -> BTreeSet<String> {
    let names = files.list().expect("listed").into_iter();
    names.filter(|name| name.starts_with("run-")).collect()
}

#[test]
fn only_the_background_removes_the_files_of_obsolete_runs() {
    let files = SimFiles::new();
    let background = Background::Waiters;
    let opened = DiskStore::recover_files(Arc::new(files.clone()), None, options(), background);
    let mut store = opened.expect("opened");
    let mut items = 0..;
    let mut count_until = |store: &mut DiskStore, is_enough: &dyn Fn(usize) -> bool| {
        while !is_enough(runs(&files).len()) {
            count(store, items.next().expect("endless")).expect("counted");
            store.settle().expect("settled");
        }
    };
    count_until(&mut store, &|runs| runs == 3);
    let before = runs(&files);
    let snapshot = store.reader().snapshot().expect("a snapshot");
    // The fourth run is compacted with the first three.
    count_until(&mut store, &|runs| runs > 3);
    assert_eq!(store.reader().stats().runs, 1);
    assert!(runs(&files).is_superset(&before), "a snapshot reads them");
    drop(snapshot);
    assert!(
        runs(&files).is_superset(&before),
        "whoever reads removes nothing"
    );
    step(&store.shared);
    assert_eq!(runs(&files).len(), 1);
}

#[test]
fn only_a_file_without_any_name_is_freed() {
    use crate::fs::vfs::RawFile;

    let named = tempfile::NamedTempFile::new().expect("a file");
    let file = named.reopen().expect("opened");
    file.set_len(40 << 20).expect("long");
    let freed = || file.free().and_then(|()| file.len()).expect("freed") >> 20;
    assert_eq!(freed(), 40);
    drop(named);
    assert_eq!(freed(), 8);
}
