//! Damage in runs, some of which has valid checksums.
//!
//! Invariant: every damaged place is found, and an intact store has none.

use std::sync::Arc;

use crate::Store;
use crate::disk::repair::examine::{Examination, examine_files};
use crate::disk::run::block::BLOCK_BYTES;
use crate::disk::run::{FOOT_BYTES, Foot};
use crate::disk::sample::{open, sample};
use crate::disk::sim_disk::SimFiles;
use crate::fs::vfs::{Files, RawFile};

/// A closed store, and the name of its largest run.
fn closed() -> (SimFiles, String) {
    let files = SimFiles::new();
    drop(sample(&files).expect("made"));
    let store = open(&files).expect("opened");
    store.settle().expect("settled");
    store.close().expect("closed");
    let runs = files.list().expect("listed").into_iter();
    let runs = runs.filter(|name| name.starts_with("run-"));
    let bytes = |name: &String| files.open(name).expect("there").len().expect("known");
    let largest = runs.max_by_key(bytes).expect("a run");
    (files, largest)
}

fn examine(files: &SimFiles, filter_bytes_max: u64) -> Examination {
    let files: Arc<dyn Files> = Arc::new(files.clone());
    examine_files(&files, filter_bytes_max).expect("the manifest is intact")
}

fn flip(file: &dyn RawFile, at: u64) {
    let mut byte = [0];
    file.read_at(&mut byte, at).expect("read");
    file.write_at(&[byte[0] ^ 1], at).expect("written");
}

#[test]
fn an_intact_store_has_no_damage() {
    let (files, _) = closed();
    for filter_bytes_max in [0, 64, 1 << 20] {
        let found = examine(&files, filter_bytes_max);
        assert_eq!((found.damaged, found.items_lost), (0, 0), "{found:?}");
        assert!(found.items > 0);
    }
}

#[test]
fn a_damaged_block_and_a_damaged_filter_are_both_found() {
    let (files, run) = closed();
    let items = examine(&files, 1 << 20).items;
    let file = files.open(&run).expect("there");
    let filter_at = file.len().expect("known") - FOOT_BYTES - 1;
    for at in [BLOCK_BYTES as u64 + 100, filter_at] {
        flip(&*file, at);
    }
    let found = examine(&files, 1 << 20);
    assert_eq!((found.damaged, found.places.len()), (2, 2), "{found:?}");
    assert_eq!(found.items + found.items_lost, items);
    assert!(found.items_lost > 0);
}

/// A closed store whose largest run has a filter with a valid checksum that denies every key.
pub(super) fn with_a_wrong_filter() -> SimFiles {
    let (files, run) = closed();
    let file = files.open(&run).expect("there");
    let foot_at = file.len().expect("known") - FOOT_BYTES;
    let mut foot = [0; FOOT_BYTES as usize];
    file.read_at(&mut foot, foot_at).expect("read");
    let mut foot = Foot::unseal(&foot).expect("intact");
    let at = foot.filter_at().expect("known");
    let bytes = foot.filter_bytes as usize;
    let empty = vec![0; bytes];
    foot.filter_crc = crc32fast::hash(&empty);
    file.write_at(&empty, at).expect("written");
    file.write_at(&foot.seal(), foot_at).expect("written");
    files
}

#[test]
fn a_filter_with_a_valid_checksum_that_lacks_keys_is_found() {
    let found = examine(&with_a_wrong_filter(), 64);
    assert!(found.damaged > 0, "{found:?}");
    assert_eq!(found.items_lost, 0, "the items can be read");
}
