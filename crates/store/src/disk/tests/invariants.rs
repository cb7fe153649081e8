//! The checks that stop a bug before it damages a store.
//!
//! Invariant: these tests break the engine's private state, because no input reaches an assertion.

use std::sync::Arc;

use crate::disk::DiskStore;
use crate::disk::engine::background::compaction;
use crate::disk::files::manifest::Manifest;
use crate::disk::sample::{count, open, sample};
use crate::disk::sim_disk::SimFiles;
use crate::{Store, StoreError};
use headcount_model::ErasedTenants;
use headcount_replication::{BatchId, Epoch};

fn empty_store() -> DiskStore {
    open(&SimFiles::new()).expect("opened")
}

#[test]
#[should_panic(expected = "commits must be consecutive")]
fn a_skipped_commit_number_panics() {
    let mut store = empty_store();
    store.commit += 1;
    let _ = count(&mut store, 0);
}

#[test]
#[should_panic(expected = "the position must not go back")]
fn a_commit_that_loses_a_recorded_batch_panics() {
    let mut store = empty_store();
    count(&mut store, 0).expect("committed");
    let id = BatchId {
        epoch: Epoch(4),
        sequence: 2,
    };
    store.record(id, 0);
    store.staged.clear();
    store.set_complete(true);
    let _ = store.commit();
}

#[test]
#[should_panic(expected = "a freeze must not replace an unflushed memtable")]
fn a_freeze_over_an_unflushed_memtable_panics() {
    let mut store = empty_store();
    store
        .shared
        .change_version(|next| next.frozen = Some(Arc::clone(&next.memtable)));
    let _ = store.freeze();
}

#[test]
#[should_panic(expected = "the inputs of a compaction must be in the manifest")]
fn a_second_compaction_of_the_same_runs_panics() {
    let store = sample(&SimFiles::new()).expect("made");
    let runs = store.shared.version().runs.clone();
    for _ in 0..2 {
        compaction::rewrite(
            &store.shared,
            &runs,
            &ErasedTenants::default(),
            Default::default(),
        )
        .expect("compacted");
    }
}

#[test]
fn an_inconsistent_manifest_is_not_written() {
    let files = SimFiles::new();
    let store = sample(&files).expect("made");
    let before = Manifest::read(&files).expect("intact");
    let changes: [fn(&mut Manifest); _] = [
        |next| next.commit -= 1,
        |next| next.first_segment -= 1,
        |next| next.commit += 1,
        |next| next.runs.extend_from_within(..1),
        |next| next.runs[0].number = u64::MAX,
        |next| next.checkpoint = u64::MAX,
    ];
    for change in changes {
        let changed = store.shared.change_manifest(change).map(drop);
        assert!(matches!(changed, Err(StoreError::Unsound { .. })));
        assert_eq!(Manifest::read(&files).expect("intact"), before);
    }
}
