//! Reading the data directory of a stopped store without changing it.
//!
//! Invariant: the result is the state that opening the store would recover after any crash, and no
//! file changes.

use std::fs;
use std::path::Path;

use headcount_model::{ItemHash, Quarter};
use headcount_replication::{Generation, KeptGeneration};
use headcount_store::data_dir::{DataDir, ReadOnlyDir};
use headcount_store::disk::{DiskReader, DiskStore};
use headcount_store::verify::{Recount, recount};
use headcount_store::{Store, StoreError, StoreReader};

use super::harness::{batch, count, files, insert, open_disk, owner, tenant, tiny};

fn read<T>(dir: &Path, look: impl FnOnce(&DiskReader) -> T) -> Result<T, StoreError> {
    let data_dir = ReadOnlyDir::open(dir)?;
    Ok(look(&DiskReader::open(&data_dir, tiny())?))
}

/// Makes commits of one id each, beginning with `first`.
fn work(store: &mut impl Store, first: u32, commits: u32) {
    for id in first..first + commits {
        insert(store, &format!("t{}", id % 3), &[id]).expect("inserted");
        store.record(batch(0, u64::from(id) + 1), id);
        store.commit().expect("committed");
    }
}

fn assert_reads(dir: &Path, ids: u32) {
    let before = files(dir);
    let of_tenant = |name: u32| u64::from((ids + 2 - name) / 3);
    let report = read(dir, |reader| {
        for name in 0..3 {
            assert_eq!(count(reader, &format!("t{name}")), of_tenant(name));
        }
        for id in 0..ids + 3 {
            let hash = ItemHash::of_id(&id.to_string());
            let is_there = reader.contains(&tenant(&format!("t{}", id % 3)), &hash);
            assert_eq!(is_there.expect("read"), id < ids);
        }
        recount(reader).expect("recounted")
    });
    let report = report.expect("opened");
    assert_eq!((report.items, report.differences), (u64::from(ids), vec![]));
    assert!(before == files(dir), "nothing is changed");
}

#[test]
fn a_read_only_store_shows_the_generation() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open_disk(dir.path()).expect("opened");
    let kept = KeptGeneration {
        generation: Generation([7; _]),
        is_placed: false,
    };
    store.set_generation(kept).expect("remembered");
    drop(store);
    let shown = read(dir.path(), StoreReader::generation);
    assert_eq!(shown.expect("opened"), Some(kept));
}

#[test]
fn a_read_only_store_shows_the_commits_before_a_kill() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut ids = 0;
    // Fewer keys than a memtable holds, about as many, several runs, and compacted runs, with
    // journals of any length.
    for commits in [0, 1, 20, 7, 28, 29, 100, 500] {
        let mut store = open_disk(dir.path()).expect("opened");
        work(&mut store, ids, commits);
        ids += commits;
        drop(store);
        assert_reads(dir.path(), ids);
    }
    open_disk(dir.path())
        .expect("opened")
        .close()
        .expect("closed");
    assert_reads(dir.path(), ids);
}

#[test]
fn a_read_only_open_keeps_the_leftovers_of_a_crash() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open_disk(dir.path()).expect("opened");
    work(&mut store, 0, 60);
    store.settle().expect("settled");
    work(&mut store, 60, 5);
    drop(store);
    for name in ["run-00000000000000ff", "journal-spare.tmp", "MANIFEST.tmp"] {
        fs::write(dir.path().join(name), b"half a file").expect("written");
    }
    let journals = files(dir.path()).into_keys();
    let mut journals = journals.filter(|path| path.to_string_lossy().contains("journal-0"));
    let journal = journals.next_back().expect("a journal");
    let mut bytes = fs::read(&journal).expect("read");
    // The records of this segment have its salt. Records of an older segment may follow them.
    let start = [b"HCJR", &bytes[24..32]].concat();
    let mut records = bytes.windows(start.len()).enumerate();
    let last = records.rfind(|(_, bytes)| *bytes == start);
    let last = last.expect("a record").0;
    bytes[last + 60] ^= 1;
    fs::write(&journal, bytes).expect("written");
    assert_reads(dir.path(), 64);
}

#[test]
fn a_directory_without_a_store_yet_is_empty() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(DataDir::open(dir.path(), &owner()).expect("made"));
    let before = files(dir.path());
    let report = read(dir.path(), |reader| recount(reader).expect("recounted"));
    assert_eq!(report.expect("opened"), Recount::default());
    assert!(before == files(dir.path()), "nothing is changed");
}

#[test]
fn a_store_without_its_manifest_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open_disk(dir.path()).expect("made"));
    let manifest = dir.path().join("MANIFEST");
    fs::remove_file(&manifest).expect("removed");
    match read(dir.path(), |_| ()) {
        Err(StoreError::Damaged { path, .. }) => assert_eq!(path, manifest),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_open_store_is_not_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open_disk(dir.path()).expect("opened");
    for _ in 0..2 {
        let refused = ReadOnlyDir::open(dir.path());
        assert!(
            matches!(refused, Err(StoreError::InUse { .. })),
            "{refused:?}"
        );
        // The directory itself is locked as well.
        let _ = fs::remove_file(dir.path().join("LOCK"));
    }
    drop(store);
    let first = ReadOnlyDir::open(dir.path()).expect("free");
    let second = ReadOnlyDir::open(dir.path()).expect("readers share it");
    let refused = DataDir::open(dir.path(), &owner());
    assert!(
        matches!(refused, Err(StoreError::InUse { .. })),
        "{refused:?}"
    );
    drop((first, second));
    open_disk(dir.path()).expect("free again");
}

#[test]
fn a_sighting_without_its_id_fails_verification() {
    let dir = tempfile::tempdir().expect("a directory");
    let opened = DataDir::open(dir.path(), &owner()).expect("made");
    let mut store = DiskStore::open(opened, tiny()).expect("opened");
    let group = tenant("a").sightings(Quarter::LAST);
    let hash = ItemHash::of_id("1");
    store.insert(&group, &[hash]).expect("inserted");
    store.commit().expect("committed");
    drop(store);
    let verified = headcount_data_dir::repair::verify(dir.path(), 1 << 20).expect("read");
    let found = verified.expect("no file is damaged");
    assert_eq!((found.orphans, found.is_right()), (1, false));
}
