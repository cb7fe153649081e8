//! Backups of a store, and stores made from them.
//!
//! Invariant: whatever happens to a new backup, the one before stays as it is.

use std::ops::Range;
use std::path::Path;

use headcount_store::data_dir::{DataDir, ExpectedOwner};
use headcount_store::disk::{
    BackupCheck, BackupDir, BackupError, BackupSummary, DiskStore, RestoredDir,
};
use headcount_store::{Store, StoreReader};
use proptest::prelude::*;

use super::harness::{count, files, hashes, owner, tenant, tiny, verify};

/// A complete store, which belongs to `counter`.
fn open(path: &Path, counter: &str) -> DiskStore {
    let owner = ExpectedOwner {
        counter: counter.to_owned(),
        ..owner()
    };
    let dir = DataDir::open(path, &owner).expect("opened");
    let mut store = DiskStore::open(dir, tiny()).expect("opened");
    store.set_complete(true);
    store.commit().expect("committed");
    store
}

/// Inserts ids of a tenant. Returns how many were new.
fn insert(store: &mut DiskStore, name: &str, ids: Range<u32>) -> u64 {
    let inserted = store.insert(&tenant(name), &hashes(ids));
    inserted.expect("inserted")
}

fn commit(store: &mut DiskStore, name: &str, ids: Range<u32>) -> u64 {
    let added = insert(store, name, ids);
    store.commit().expect("committed");
    added
}

/// The whole stream of a backup, without the runs that the directory has.
fn stream(store: &mut DiskStore, has: &[String]) -> Vec<u8> {
    store.checkpoint().expect("a checkpoint");
    let parts = store.reader().backup(has, 7).expect("a backup");
    parts.flat_map(|part| part.expect("read")).collect()
}

pub fn back_up(store: &mut DiskStore, to: &Path) -> Result<BackupSummary, BackupError> {
    let mut dir = BackupDir::open(to)?;
    let stream = stream(store, &dir.has()?);
    dir.push(&stream)?;
    dir.finish(tiny())
}

fn restore(from: &Path, to: &Path) -> Result<BackupSummary, BackupError> {
    let mut dir = RestoredDir::create(to, 8)?;
    for part in BackupDir::read(from)? {
        dir.push(&part?)?;
    }
    dir.finish(tiny())
}

#[test]
fn a_backup_has_every_commit_and_shares_files_with_the_one_before() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(&dir.path().join("data"), "c1");
    let to = dir.path().join("backup");
    assert_eq!(back_up(&mut store, &to).expect("an empty backup").items, 0);
    commit(&mut store, "a", 0..1_000);
    let first = back_up(&mut store, &to).expect("a backup");
    assert_eq!(
        (first.items, first.tenants, &*first.counter),
        (1_000, 1, "c1")
    );
    commit(&mut store, "b", 0..3);
    // Staged changes are not acknowledged.
    insert(&mut store, "b", 9..10);
    let second = back_up(&mut store, &to).expect("a backup");
    assert_eq!((second.items, second.tenants), (1_003, 2));
    assert!(second.received_bytes < first.bytes / 2, "{second:?}");
    store.commit().expect("committed");
    assert_eq!(count(&store.reader(), "b"), 4);
}

#[test]
fn a_restored_store_continues_where_the_backup_ended() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(&dir.path().join("data"), "c1");
    let to = dir.path().join("backup");
    let data = dir.path().join("restored");
    commit(&mut store, "a", 0..500);
    back_up(&mut store, &to).expect("a backup");
    commit(&mut store, "a", 500..600);
    let restored = restore(&to, &data).expect("restored");
    assert_eq!((restored.items, restored.taken_at_ms), (500, 7));
    let mut next = open(&data, "local");
    assert!(next.reader().committed().complete());
    assert_eq!(commit(&mut next, "a", 400..700), 200);
    verify(&next);
    drop(next);
    assert_eq!(count(&open(&data, "local").reader(), "a"), 700);
    assert!(
        matches!(restore(&to, &data), Err(BackupError::Store(_))),
        "not empty"
    );
}

/// Otherwise one bad sector would stop all later backups.
#[test]
fn a_damaged_file_of_a_backup_is_received_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(&dir.path().join("data"), "c1");
    let to = dir.path().join("backup");
    commit(&mut store, "a", 0..1_000);
    back_up(&mut store, &to).expect("a backup");
    let runs = || {
        let paths = files(&to).into_keys();
        paths.filter(|path| path.to_string_lossy().contains("/run-"))
    };
    assert!(runs().count() > 0);
    let damages: [fn(usize) -> usize; 2] = [|_| 20, |length| length - 1];
    for damage in damages {
        for path in runs().collect::<Vec<_>>() {
            let mut bytes = std::fs::read(&path).expect("read");
            let at = damage(bytes.len());
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).expect("written");
            let made = back_up(&mut store, &to);
            assert_eq!(made.expect("a backup").items, 1_000);
        }
    }
    let restored = restore(&to, &dir.path().join("restored"));
    assert_eq!(restored.expect("restored").items, 1_000);
}

#[test]
fn each_store_needs_a_backup_directory_of_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("c1");
    let to = dir.path().join("backup");
    let copy = dir.path().join("copy");
    let mut store = open(&data, "c1");
    commit(&mut store, "a", 0..100);
    store.close().expect("closed");
    copy_files(&data, &copy);
    let quiet_copy = dir.path().join("quiet");
    copy_files(&data, &quiet_copy);
    let mut store = open(&data, "c1");
    commit(&mut store, "a", 100..200);
    back_up(&mut store, &to).expect("a backup");
    drop(store);
    let before = files(&to);

    let mut other = open(&dir.path().join("c2"), "c2");
    commit(&mut other, "a", 0..100);
    let refused = back_up(&mut other, &to);
    assert!(
        matches!(refused, Err(BackupError::OtherStore { .. })),
        "{refused:?}"
    );
    // The same store after an older copy took its place: its files have the same names.
    let mut older = open(&copy, "c1");
    commit(&mut older, "a", 1_000..1_100);
    let refused = back_up(&mut older, &to);
    assert!(
        matches!(refused, Err(BackupError::Forked { .. })),
        "{refused:?}"
    );
    drop(older);
    // An older copy that writes nothing more has no file of its own.
    let quiet = open(&quiet_copy, "c1");
    let refused = back_up(&mut { quiet }, &to);
    assert!(
        matches!(refused, Err(BackupError::Forked { .. })),
        "{refused:?}"
    );
    let refused = BackupDir::open(&data);
    assert!(
        matches!(refused, Err(BackupError::Store(_))),
        "a data directory"
    );
    for (path, content) in before {
        assert_eq!(
            std::fs::read(&path).expect("still there"),
            content,
            "{}",
            path.display()
        );
    }
}

#[test]
fn a_damaged_run_is_not_replaced_by_another_history() {
    let dir = tempfile::tempdir().expect("a directory");
    let [data, copy, to] = ["data", "copy", "backup"].map(|name| dir.path().join(name));
    open(&data, "c1").close().expect("closed");
    copy_files(&data, &copy);
    let mut store = open(&data, "c1");
    commit(&mut store, "a", 0..10);
    back_up(&mut store, &to).expect("a backup");
    let mut all = files(&to).into_iter();
    let run = all.find(|(path, _)| path.to_string_lossy().contains("/run-"));
    let (run, mut damaged) = run.expect("a run");
    damaged[4_100] ^= 1;
    std::fs::write(&run, &damaged).expect("written");

    let mut fork = open(&copy, "c1");
    commit(&mut fork, "a", 100..110);
    let refused = back_up(&mut fork, &to);
    assert!(
        matches!(refused, Err(BackupError::Forked { .. })),
        "{refused:?}"
    );
    assert!(std::fs::read(&run).expect("kept") == damaged);
    assert_eq!(back_up(&mut store, &to).expect("repaired").items, 10);
}

fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("made");
    for (path, content) in files(from) {
        let name = path.file_name().expect("a name");
        std::fs::write(to.join(name), content).expect("written");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_damaged_or_truncated_backup_replaces_nothing(
        at: prop::sample::Index,
        flip in prop::option::of(1_u8..=255),
        cut in 1_usize..100_000,
    ) {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = open(&dir.path().join("data"), "c1");
        let to = dir.path().join("backup");
        commit(&mut store, "a", 0..100);
        back_up(&mut store, &to).expect("a backup");
        commit(&mut store, "a", 100..300);
        let mut receiving = BackupDir::open(&to).expect("opened");
        let mut bytes = stream(&mut store, &receiving.has().expect("read"));
        let at = at.index(bytes.len());
        match flip {
            Some(flip) => bytes[at] ^= flip,
            None => bytes.truncate(at),
        }
        let mut parts = bytes.chunks(cut);
        let done = parts.try_for_each(|part| receiving.push(part));
        prop_assert!(done.and_then(|()| receiving.finish(tiny())).is_err());
        let data = dir.path().join("restored");
        prop_assert_eq!(restore(&to, &data).expect("the backup before").items, 100);
        prop_assert_eq!(back_up(&mut store, &to).expect("another attempt").items, 300);
    }
}

#[test]
fn a_stream_that_is_kept_as_one_file_is_checked() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = open(&dir.path().join("data"), "c1");
    commit(&mut store, "a", 0..200);
    let whole = stream(&mut store, &[]);
    let check = |bytes: &[u8]| {
        let mut check = BackupCheck::default();
        check.push(bytes)?;
        check.finish()
    };
    check(&whole).expect("whole");
    assert!(matches!(
        check(&whole[..whole.len() - 1]),
        Err(BackupError::Truncated)
    ));
    assert!(matches!(check(b"{\"type\":"), Err(BackupError::NotABackup)));
    let to = BackupDir::open(&dir.path().join("backup")).expect("opened");
    drop(to);
    let runs = store.reader().stats().runs;
    assert!(runs > 0);
}
