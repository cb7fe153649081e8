//! A disk store with files that differ from what it wrote.
//!
//! Invariant: damage is reported with the file's name and the offset, and nothing changes on disk.

use std::fs;
use std::path::{Path, PathBuf};

use headcount_replication::{Generation, KeptGeneration};
use headcount_store::verify::recount;
use headcount_store::{Store, StoreError, StoreReader};

use super::harness::{batch, count, files, insert, open_disk};

fn only_file(dir: &Path, prefix: &str) -> PathBuf {
    let mut found: Vec<PathBuf> = files(dir)
        .into_keys()
        .filter(|path| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(prefix))
        })
        .collect();
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).expect("read");
    bytes[at] ^= 1;
    fs::write(path, bytes).expect("written");
}

fn position_of(path: &Path, pattern: &[u8], skip: usize) -> usize {
    let bytes = fs::read(path).expect("read");
    let mut found = bytes
        .windows(pattern.len())
        .enumerate()
        .filter(|(_, at)| *at == pattern);
    found.nth(skip).expect("the pattern is there").0
}

/// Kills a store that has some commits in its journal.
fn killed(dir: &Path, commits: u32) {
    let mut store = open_disk(dir).expect("opened");
    for commit in 0..commits {
        insert(&mut store, "a", &[commit]).expect("inserted");
        store.record(batch(0, u64::from(commit) + 1), commit);
        store.commit().expect("committed");
    }
}

/// Closes a store with all its keys in a run, and with a generation.
fn closed(dir: &Path) {
    killed(dir, 10);
    let mut store = open_disk(dir).expect("opened");
    store.set_generation(generation()).expect("remembered");
    store.close().expect("closed");
}

fn generation() -> KeptGeneration {
    KeptGeneration {
        generation: Generation([7; _]),
        is_placed: true,
    }
}

fn assert_refused(dir: &Path, file: &Path, at: std::ops::RangeInclusive<u64>) {
    let before = files(dir);
    match open_disk(dir).map(|_| ()) {
        Err(StoreError::Damaged { path, offset, .. }) => {
            assert_eq!(path, file);
            assert!(at.contains(&offset), "byte {offset}, not one of {at:?}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(before, files(dir), "nothing is changed");
}

#[test]
fn a_damaged_commit_before_others_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    killed(dir.path(), 5);
    let journal = only_file(dir.path(), "journal-");
    for part in [4, 20, 40, 90] {
        let start = position_of(&journal, b"HCJR", 2);
        flip(&journal, start + part);
        assert_refused(dir.path(), &journal, start as u64..=start as u64);
        flip(&journal, start + part);
    }
    assert_eq!(
        count(&open_disk(dir.path()).expect("intact again").reader(), "a"),
        5
    );
}

#[test]
fn a_torn_last_commit_is_no_damage() {
    let dir = tempfile::tempdir().expect("a directory");
    killed(dir.path(), 5);
    let journal = only_file(dir.path(), "journal-");
    let last = position_of(&journal, b"HCJR", 4);
    flip(&journal, last + 60);
    let mut store = open_disk(dir.path()).expect("recovered");
    assert_eq!(count(&store.reader(), "a"), 4);
    assert_eq!(insert(&mut store, "a", &[3, 4]).expect("inserted"), 1);
    store.commit().expect("committed");
    drop(store);
    let store = open_disk(dir.path()).expect("opened");
    assert_eq!(count(&store.reader(), "a"), 5);
    assert_eq!(recount(&store.reader()).expect("recounted").differences, []);
}

/// A segment is never shorter than at its creation, not even after a crash.
#[test]
fn a_journal_cut_short_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    killed(dir.path(), 3);
    let journal = only_file(dir.path(), "journal-");
    let last = position_of(&journal, b"HCJR", 2) as u64;
    for len in [last + 50, last, 64, 10, 0] {
        let file = fs::File::options()
            .write(true)
            .open(&journal)
            .expect("opened");
        file.set_len(len).expect("cut");
        assert_refused(dir.path(), &journal, len..=len);
    }
}

#[test]
fn a_directory_whose_store_is_gone_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    killed(dir.path(), 3);
    let manifest = dir.path().join("MANIFEST");
    fs::remove_file(only_file(dir.path(), "journal-")).expect("removed");
    fs::remove_file(&manifest).expect("removed");
    assert_refused(dir.path(), &manifest, 0..=0);
}

/// A store that was killed while the segment of a full memtable and the next segment are both live:
/// the files of [`killed`], with the old segment and manifest restored, as if the flush had not
/// finished. Returns the old segment.
fn killed_between_segments(dir: &Path) -> PathBuf {
    killed(dir, 28);
    let journal = only_file(dir, "journal-");
    let manifest = only_file(dir, "MANIFEST");
    let early = [journal.clone(), manifest].map(|path| {
        let content = fs::read(&path).expect("read");
        (path, content)
    });
    let mut store = open_disk(dir).expect("opened");
    insert(&mut store, "b", &[1]).expect("inserted");
    store.commit().expect("committed");
    store.settle().expect("settled");
    drop(store);
    assert!(!journal.exists(), "its keys are in a run");
    for (path, content) in early {
        fs::write(path, content).expect("written");
    }
    journal
}

#[test]
fn two_live_segments_are_replayed_in_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let old = killed_between_segments(dir.path());
    let store = open_disk(dir.path()).expect("recovered");
    assert_eq!(count(&store.reader(), "a"), 28);
    assert_eq!(count(&store.reader(), "b"), 1);
    store.settle().expect("settled");
    assert!(!old.exists());
    assert_eq!(recount(&store.reader()).expect("recounted").differences, []);
}

#[test]
fn a_last_commit_that_is_lost_before_a_later_segment_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let old = killed_between_segments(dir.path());
    let last = position_of(&old, b"HCJR", 27);
    flip(&old, last + 50);
    assert_refused(dir.path(), &old, last as u64..=last as u64);
}

#[test]
fn a_damaged_block_is_refused_when_read() {
    let dir = tempfile::tempdir().expect("a directory");
    closed(dir.path());
    let run = only_file(dir.path(), "run-");
    flip(&run, 4096 + 100);
    let is_the_block = |error: &StoreError| match error {
        StoreError::Damaged { path, offset, .. } => *path == run && *offset == 4096,
        _ => false,
    };
    let mut store = open_disk(dir.path()).expect("blocks are checked when they are read");
    let error = recount(&store.reader()).expect_err("damaged");
    assert!(is_the_block(&error), "{error}");
    let error = store.check().expect_err("the writer hears of it too");
    assert!(is_the_block(&error), "{error}");
    let error = store.commit().expect_err("poisoned");
    assert!(matches!(error, StoreError::Poisoned), "{error}");
    drop(store);

    let mut store = open_disk(dir.path()).expect("opened");
    let error = insert(&mut store, "a", &[1]).expect_err("damaged");
    assert!(is_the_block(&error), "{error}");
    let error = insert(&mut store, "b", &[1]).expect_err("poisoned");
    assert!(matches!(error, StoreError::Poisoned), "{error}");
    assert!(store.close().is_err());
}

#[test]
fn a_damaged_index_filter_or_foot_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    closed(dir.path());
    let run = only_file(dir.path(), "run-");
    let len = fs::metadata(&run).expect("there").len();
    for (from_end, at) in [
        (1, len - 56),
        (56, len - 56),
        (60, len - 88),
        (90, len - 105),
    ] {
        flip(&run, (len - from_end) as usize);
        assert_refused(dir.path(), &run, at..=at);
        flip(&run, (len - from_end) as usize);
    }
    flip(&run, 8);
    assert_refused(dir.path(), &run, 0..=0);
}

#[test]
fn a_damaged_manifest_checkpoint_or_generation_is_refused() {
    for prefix in ["MANIFEST", "checkpoint-", "GENERATION"] {
        let dir = tempfile::tempdir().expect("a directory");
        closed(dir.path());
        let file = only_file(dir.path(), prefix);
        let len = fs::metadata(&file).expect("there").len();
        for at in (0..4).chain(8..len as usize) {
            flip(&file, at);
            assert_refused(dir.path(), &file, 0..=len);
            flip(&file, at);
        }
    }
}

#[test]
fn a_missing_file_is_named() {
    for prefix in ["run-", "checkpoint-", "journal-"] {
        let dir = tempfile::tempdir().expect("a directory");
        closed(dir.path());
        let file = only_file(dir.path(), prefix);
        fs::remove_file(&file).expect("removed");
        match open_disk(dir.path()).map(|_| ()) {
            Err(StoreError::Io(error)) => assert_eq!(error.path, file),
            other => panic!("{other:?}"),
        }
    }
    let dir = tempfile::tempdir().expect("a directory");
    closed(dir.path());
    let manifest = dir.path().join("MANIFEST");
    fs::remove_file(&manifest).expect("removed");
    assert_refused(dir.path(), &manifest, 0..=0);
}

#[test]
fn files_of_a_later_release_are_refused() {
    for prefix in ["MANIFEST", "checkpoint-", "run-", "journal-", "GENERATION"] {
        let dir = tempfile::tempdir().expect("a directory");
        closed(dir.path());
        let file = only_file(dir.path(), prefix);
        let mut bytes = fs::read(&file).expect("read");
        bytes[4] = 99;
        fs::write(&file, bytes).expect("written");
        match open_disk(dir.path()).map(|_| ()) {
            Err(StoreError::Version {
                path,
                found: 99,
                known: 1..=9,
            }) => assert_eq!(path, file),
            other => panic!("{other:?}"),
        }
    }
}

/// As in a data directory of an earlier release, or of a store that never consumed from a broker.
#[test]
fn a_directory_without_a_generation_opens() {
    let dir = tempfile::tempdir().expect("a directory");
    closed(dir.path());
    let file = only_file(dir.path(), "GENERATION");
    let kept = || open_disk(dir.path()).expect("opened").reader().generation();
    assert_eq!(kept(), Some(generation()));
    // A crash may leave an unfinished file of the next generation. It is removed.
    let temporary = file.with_extension("tmp");
    fs::write(&temporary, b"HCGN").expect("written");
    assert_eq!(kept(), Some(generation()));
    assert!(!temporary.exists());
    fs::remove_file(file).expect("removed");
    assert_eq!(kept(), None);
}

#[test]
fn a_closed_store_opens_without_replaying() {
    let dir = tempfile::tempdir().expect("a directory");
    closed(dir.path());
    let journal = only_file(dir.path(), "journal-");
    let bytes = fs::read(&journal).expect("read");
    assert!(
        !bytes.windows(4).any(|window| window == b"HCJR"),
        "no commit waits in the journal"
    );
    assert_eq!(
        count(&open_disk(dir.path()).expect("opened").reader(), "a"),
        10
    );
}

/// Lock, identity, manifest and generation are not included in the statistics.
fn assert_all_bytes_counted(dir: &Path, disk_bytes: u64) {
    let bytes: usize = files(dir).values().map(Vec::len).sum();
    let others = bytes as u64 - disk_bytes;
    assert!(others < 1_000, "{disk_bytes} of {bytes} bytes");
}

#[test]
fn runs_are_merged_and_old_files_removed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open_disk(dir.path()).expect("opened");
    for id in 0..2_000_u32 {
        insert(&mut store, &format!("t{}", id % 7), &[id, id + 1]).expect("inserted");
        store.commit().expect("committed");
    }
    store.settle().expect("settled");
    let stats = store.reader().stats();
    assert!((1..=12).contains(&stats.runs), "{stats:?}");
    let runs = files(dir.path())
        .into_keys()
        .filter(|path| path.to_string_lossy().contains("run-"));
    assert_eq!(runs.count() as u64, stats.runs);
    assert_all_bytes_counted(dir.path(), stats.disk_bytes);
    drop(store);
    let store = open_disk(dir.path()).expect("opened");
    store.settle().expect("settled");
    assert_all_bytes_counted(dir.path(), store.reader().stats().disk_bytes);
    assert_eq!(recount(&store.reader()).expect("recounted").differences, []);
}

#[test]
fn a_store_cannot_be_opened_twice() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open_disk(dir.path()).expect("opened");
    let second = open_disk(dir.path()).map(|_| ());
    assert!(
        matches!(second, Err(StoreError::InUse { .. })),
        "{second:?}"
    );
    let reader = store.reader();
    drop(store);
    open_disk(dir.path()).expect("free again, whoever still reads");
    drop(reader);
}
