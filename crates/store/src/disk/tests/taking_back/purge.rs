//! Purges and reopenings: what stays in the files, faults, and other work at the same time.
//!
//! Invariant: a purge that reports its end has left no hash that only an erased tenant had.

use super::*;
use crate::disk::engine::background::compaction;
use crate::disk::sim_disk::{DiskFault, Random};
use crate::fs::vfs::Files;
use headcount_model::{ITEM_HASH_BYTES, PurgeProgress};
use headcount_replication::{BatchId, Epoch};

/// The tenant that is erased, and the ids that no other has.
pub(super) const GONE: usize = 1;
pub(super) const ITS_IDS: Range<u32> = 500..9_000;

/// A store whose erased tenant has keys in runs, in the journal and in the spare segment.
fn with_erased(files: &SimFiles) -> (DiskStore, Model) {
    let mut store = open(files);
    let mut model = Model::default();
    for changes in [
        [Post(GONE, 500..600), Event(2, 0..30, 1)],
        [Event(GONE, 600..650, 1), Void(GONE, 500..510)],
        [Void(GONE, 700..705), Void(2, 0..3)],
        [Post(GONE, 800..805), Erase(GONE)],
        [Post(3, 0..5), Erase(3)],
    ] {
        model.commit(&mut store, &changes);
    }
    store.settle().expect("settled");
    (store, model)
}

fn contents(files: &dyn Files) -> impl Iterator<Item = (String, Vec<u8>)> {
    files.names().expect("listed").into_iter().map(move |name| {
        let file = files.open_file(&name).expect("there");
        let mut bytes = vec![0; file.len().expect("known") as usize];
        file.read_at(&mut bytes, 0).expect("read");
        (name, bytes)
    })
}

/// The names of the files that have one of [`ITS_IDS`].
pub(super) fn traces(files: &SimFiles) -> Vec<String> {
    let is_trace = |bytes: &[u8]| {
        let id = u32::from_le_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]);
        ITS_IDS.contains(&id) && hash(id).0 == bytes
    };
    let found = contents(files).filter(|(_, bytes)| bytes.windows(ITEM_HASH_BYTES).any(is_trace));
    found.map(|(name, _)| name).collect()
}

pub(super) fn is_running(store: &DiskStore) -> bool {
    store.settle().expect("settled");
    store.reader().step();
    store.reader().purge_progress().running
}

pub(super) fn assert_purged(store: &DiskStore, files: &SimFiles) {
    assert!(!is_running(store));
    assert_eq!(store.reader().purge_progress(), PurgeProgress::default());
    assert_eq!(traces(files), [""; 0]);
}

#[test]
fn a_purge_leaves_no_hash_however_often_segments_were_recycled() {
    for flushes in 0..4 {
        let files = SimFiles::new();
        let (mut store, mut model) = with_erased(&files);
        for id in 0..flushes {
            model.commit(&mut store, &[Post(0, id..id + 1)]);
            store.checkpoint().expect("frozen");
        }
        assert!(
            traces(&files)
                .iter()
                .any(|name| name.starts_with("journal-"))
        );
        store.purge(None).expect("begun");
        assert_purged(&store, &files);
        model.commit(&mut store, &[Post(GONE, 500..900)]);
        assert_purged(&store, &files);
        model.check(&store.reader());
    }
}

#[test]
fn a_purge_needs_space_only_for_what_stays_and_frees_the_rest() {
    let files = SimFiles::new();
    let mut model = Model::default();
    let mut store = open(&files);
    let changes = [Event(GONE, ITS_IDS, 1), Post(2, 0..9)];
    begin_ingest(&mut store, &changes);
    model.finish_ingest(&mut store, &changes);
    model.commit(&mut store, &[Erase(GONE)]);
    let used = || {
        contents(&files)
            .map(|(_, bytes)| bytes.len())
            .sum::<usize>()
    };
    let before = used();
    let its_bytes = 2 * ITS_IDS.len() * ITEM_HASH_BYTES;
    files.leave_space(its_bytes as u64 / 2, false);
    store.purge(None).expect("begun");
    assert_eq!(store.full(), None, "commits go on");
    assert_purged(&store, &files);
    assert!(before - used() > its_bytes * 9 / 10);
    model.check(&store.reader());
}

#[test]
fn a_fault_at_every_operation_leaves_the_tenant_erased_or_empty() {
    for reopen in [None, Some(&tenant(GONE))] {
        let operations = interrupted(reopen, None);
        assert!(operations > 30, "{operations}");
        for fault in [DiskFault::Crash, DiskFault::Error, DiskFault::Full(0)] {
            for at in 1..=operations {
                interrupted(reopen, Some((fault, at)));
            }
        }
    }
}

/// Purges, cuts the power, and purges again. Returns the operations of the first purge.
fn interrupted(reopen: Option<&TenantName>, fault: Option<(DiskFault, u64)>) -> u64 {
    let files = SimFiles::new();
    let (mut store, mut model) = with_erased(&files);
    let is_erased = |store: &DiskStore| store.reader().committed().erased().hides(&tenant(GONE));
    let began = files.operations();
    files.inject(fault);
    let is_done = store.purge(reopen).and_then(|()| store.settle()).is_ok()
        && store.reader().purge_progress() == PurgeProgress::default();
    let operations = files.operations() - began;
    let was_erased = is_erased(&store);
    assert!(!is_done || was_erased == reopen.is_none(), "{fault:?}");
    if let Some((DiskFault::Full(_), _)) = fault {
        store.check().expect("a full disk poisons nothing");
    }
    drop(store);
    files.crash(&mut Random(fault.map_or(0, |(_, at)| at)));
    files.inject(None);

    let mut store = open(&files);
    model.0[GONE].is_erased = reopen.is_none() || was_erased && is_erased(&store);
    model.check(&store.reader());
    if is_done || !is_erased(&store) {
        assert_eq!(traces(&files), [""; 0], "{fault:?}");
    }
    assert!(store.reader().purge_progress().problem.is_some());
    store.purge(reopen).expect("begun");
    assert_purged(&store, &files);
    model.0[GONE].is_erased = reopen.is_none();
    model.commit(&mut store, &[Post(GONE, 500..520)]);
    model.check(&store.reader());
    operations
}

#[test]
fn a_purge_runs_until_the_last_reader_of_its_inputs_has_ended() {
    let files = SimFiles::new();
    let (mut store, _) = with_erased(&files);
    let snapshot = store.reader().snapshot().expect("taken");
    store.purge(None).expect("begun");
    assert!(is_running(&store));
    drop(snapshot);
    assert_purged(&store, &files);
}

#[test]
fn a_purge_waits_for_an_ingest_that_has_keys_from_before_the_mark() {
    for is_finished in [false, true] {
        let files = SimFiles::new();
        let mut model = Model::default();
        let mut store = open(&files);
        let changes = [Post(GONE, ITS_IDS), Post(2, 0..9)];
        begin_ingest(&mut store, &changes);
        model.commit(&mut store, &[Erase(GONE)]);
        store.purge(Some(&tenant(GONE))).expect("begun");
        assert!(is_running(&store) && !traces(&files).is_empty());
        if is_finished {
            model.finish_ingest(&mut store, &changes);
        } else {
            store.abandon_ingest();
        }
        assert_purged(&store, &files);
        model.0[GONE].is_erased = false;
        model.check(&store.reader());
    }
}

#[test]
fn an_ingest_begins_after_a_reopening() {
    let (mut store, mut model) = with_erased(&SimFiles::new());
    store.purge(Some(&tenant(GONE))).expect("begun");
    model.0[GONE].is_erased = false;
    begin_ingest(&mut store, &[Post(GONE, 0..9)]);
    model.finish_ingest(&mut store, &[Post(GONE, 0..9)]);
    model.check(&store.reader());
}

#[test]
fn a_reopening_within_a_batch_does_not_make_an_item_of_a_void() {
    let (mut store, mut model) = with_erased(&SimFiles::new());
    store.purge(Some(&tenant(GONE))).expect("begun");
    for group in Void(GONE, 0..1).groups() {
        store.insert_all(&[group], None).expect("inserted");
        store.settle().expect("reopened");
    }
    store.record(
        BatchId {
            epoch: Epoch(1),
            sequence: 1,
        },
        0,
    );
    model.0[GONE].is_erased = false;
    model.commit(&mut store, &[Post(GONE, 1..3)]);
    model.check(&store.reader());
}

/// A backup has only the runs.
#[test]
fn a_compaction_drops_keys_only_once_their_mark_is_in_a_run() {
    for (is_flushed, keys) in [(false, 40), (true, 1)] {
        let mut store = open(&SimFiles::new());
        let mut model = Model::default();
        for run in 0..4 {
            let changes = [Post(GONE, 10 * run..10 * run + 10)];
            begin_ingest(&mut store, &changes);
            model.finish_ingest(&mut store, &changes);
        }
        model.commit(&mut store, &[Erase(GONE)]);
        assert!(!compaction::is_done(&store.shared));
        if is_flushed {
            store.checkpoint().expect("frozen");
        }
        store.settle().expect("settled");
        assert_eq!(store.rewritten_keys(), keys);
        model.check(&store.reader());
    }
}

#[test]
fn commits_and_snapshots_stay_whole_beside_reopenings_on_other_threads() {
    let files = SimFiles::new();
    let mut model = Model::default();
    let mut store = sample::open(&files).expect("opened");
    let reader = store.reader();
    let writer = std::thread::spawn(move || {
        for id in (0..800).step_by(40) {
            model.commit(&mut store, &[Event(GONE, 500..600, 1)]);
            model.commit(&mut store, &[Void(2, id..id + 5), Erase(GONE)]);
            store.purge(Some(&tenant(GONE))).expect("begun");
            for at in [0, 2, 3] {
                model.commit(&mut store, &[Post(at, id..id + 40)]);
            }
            store.settle().expect("settled");
            model.0[GONE].is_erased = false;
            model.check(&store.reader());
        }
        model
    });
    while !writer.is_finished() {
        let snapshot = reader.snapshot().expect("taken");
        let keys = snapshot
            .items
            .map(|group| group.expect("read").hashes.len() as u64);
        assert_eq!(keys.sum::<u64>(), snapshot.committed.keys());
        assert!(matches!(reader.count(&tenant(GONE)), Ok(0 | 100)));
    }
    drop(reader);
    writer
        .join()
        .expect("no panic")
        .check(&open(&files).reader());
}
