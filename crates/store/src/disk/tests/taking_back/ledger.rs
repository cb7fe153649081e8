//! The ledger where it can go wrong: between replicas, in a failed commit, at its first derivation,
//! and in a purge.
//!
//! Invariant: what is expected is the model's usage, which knows nothing of rows.

use super::histories::{SMALL, check_usage};
use super::*;
use crate::StoreError;
use crate::disk::files::manifest::Manifest;
use crate::disk::is_ledger_right;
use crate::disk::run::row::RunRow;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::tenant_of;
use crate::disk::sim_disk::{DiskFault, Random};
use crate::disk::tests::salvage::salvaged_files;
use crate::fs::vfs::Files;
use crate::state::earliest::Earliest;

fn check(model: &Model, store: &DiskStore) {
    check_usage(model, store, SMALL);
    assert!(is_ledger_right(&store.reader()).expect("read"));
}

/// A store without a ledger, with events in runs and in its journal.
fn without_ledger() -> (SimFiles, Model) {
    let files = SimFiles::new();
    let mut model = Model::default();
    let mut store = open(&files);
    model.commit(
        &mut store,
        &[Event(1, 0..90, 3), Event(2, 0..9, 1), Event(3, 0..9, 1)],
    );
    model.commit(
        &mut store,
        &[Event(1, 50..140, 2), Void(1, 0..5), Post(0, 0..9)],
    );
    model.commit(&mut store, &[Event(1, 80..85, 1), Void(2, 3..5), Erase(3)]);
    store.settle().expect("settled");
    drop(store);
    let files = salvaged_files(&files);
    assert!(Manifest::read(&files).expect("read").lacks_ledger());
    (files, model)
}

fn try_open(files: &SimFiles) -> Result<DiskStore, StoreError> {
    let files = Arc::new(files.clone());
    DiskStore::recover_files(files, None, sample::options(), Background::Waiters)
}

#[test]
fn a_fault_at_every_operation_of_the_first_derivation_loses_and_doubles_nothing() {
    let (files, _) = without_ledger();
    let began = files.operations();
    let store = open(&files);
    let operations = files.operations() - began;
    drop(store);
    for fault in [DiskFault::Crash, DiskFault::Error, DiskFault::Full(0)] {
        for at in 1..=operations {
            let (files, mut model) = without_ledger();
            files.inject(Some((fault, at)));
            drop(try_open(&files));
            files.crash(&mut Random(at));
            files.inject(None);
            files.lift_capacity();
            // This commit is replayed, and those before it are not.
            model.commit(&mut open(&files), &[Event(1, 85..95, 1)]);
            check(&model, &open(&files));
        }
    }
}

#[test]
fn without_space_the_first_derivation_says_what_it_needs_and_changes_nothing() {
    let (files, model) = without_ledger();
    let content = || {
        let files: &dyn Files = &files;
        let read = |name: String| {
            (
                files
                    .open_file(&name)
                    .and_then(|file| file.read_all(1 << 20))
                    .ok(),
                name,
            )
        };
        BTreeSet::from_iter(files.names().expect("listed").into_iter().map(read))
    };
    let before = content();
    files.leave_space(1_000, false);
    let error = try_open(&files).err().expect("refused").to_string();
    let needed = error
        .split("needs about ")
        .nth(1)
        .and_then(|rest| rest.split(' ').next());
    assert!(content() == before, "{error}");
    files.leave_space(
        needed.and_then(|bytes| bytes.parse().ok()).expect(&error),
        false,
    );
    check(&model, &open(&files));
}

#[test]
fn a_commit_without_space_leaves_no_rows() {
    let files = SimFiles::new();
    let mut model = Model::default();
    let mut store = open(&files);
    model.commit(&mut store, &[Event(1, 0..9, 3)]);
    files.leave_space(0, true);
    let earlier = Event(1, 0..30, 1).groups();
    store.insert_all(&earlier, None).expect("inserted");
    assert!(store.commit().is_err_and(|error| error.is_full()));
    check(&model, &store);
}

#[test]
fn an_id_moves_from_whichever_run_has_its_least_value() {
    let files = SimFiles::new();
    let mut model = Model::default();
    // The run with the key knows least, so its filter leads to the wrong row first.
    for change in [
        Post(1, 0..9),
        Event(1, 0..9, 4),
        Event(1, 0..6, 2),
        Event(1, 0..9, 3),
        Void(1, 0..2),
        Event(1, 0..4, 1),
    ] {
        let mut store = open(&files);
        model.commit(&mut store, &[change]);
        drop(store);
        let store = open(&files);
        check(&model, &store);
        store.close().expect("closed");
    }
}

#[test]
fn returning_ids_are_spared_a_look_up_only_if_their_events_change_nothing() {
    let dated = || vec![Event(1, 0..200, 2), Void(1, 0..9)];
    let returning = || Event(1, 0..200, 3);
    let with = |more| [dated(), vec![more]].concat();
    // No commit causes a flush, which would end the proofs.
    let roomy = DiskOptions {
        memory_bytes_max: 1 << 20,
        ..sample::options()
    };
    let flush = |store: &mut DiskStore| {
        store.checkpoint().expect("frozen");
        store.settle().expect("flushed");
    };
    // What is flushed, and then each commit.
    for (flushed, commits) in [
        (dated(), vec![returning(), Event(1, 0..200, 1)]),
        (dated(), vec![returning(), Void(1, 0..99)]),
        (
            dated(),
            vec![returning(), Post(1, 200..209), Event(1, 0..209, 2)],
        ),
        (with(Post(1, 200..201)), vec![Event(1, 0..201, 3)]),
        (with(Event(1, 200..201, 9)), vec![Event(1, 0..201, 3)]),
    ] {
        let files = SimFiles::new();
        let mut model = Model::default();
        let mut store = open_with(&files, roomy);
        model.commit(&mut store, &flushed);
        flush(&mut store);
        for change in commits {
            model.commit(&mut store, &[change]);
            check(&model, &store);
        }
        // A proof does not outlast the flush of an id without a time.
        model.commit(&mut store, &[Post(1, 300..301)]);
        flush(&mut store);
        model.commit(&mut store, &[Event(1, 300..301, 3)]);
        drop(store);
        check(&model, &open(&files));
    }
}

#[test]
fn a_purge_removes_rows_from_a_run_without_keys() {
    let (files, mut model) = without_ledger();
    let mut store = open(&files);
    let runs = store.shared.version().runs.clone();
    let of_rows = runs.into_iter().find(|run| run.keys == 0).expect("a run");
    model.commit(&mut store, &[Erase(1)]);
    // An ordinary compaction may come first, and hide that the purge would overlook it.
    let hidden = of_rows.hidden_rows(store.reader().committed().erased());
    assert!(hidden.expect("read").is_some());
    drop(of_rows);
    store.purge(Some(&tenant(1))).expect("begun");
    store.settle().expect("settled");
    model.0[1].is_erased = false;
    let runs = store.shared.version().runs.clone();
    let mut rows = RowMerge::from(&[], &runs, &[]).expect("read");
    while let Some((key, _)) = rows.row() {
        assert_eq!(tenant_of(key), TENANTS[2].as_bytes());
        rows.advance().expect("read");
    }
    model.commit(&mut store, &[Event(1, 0..99, 3)]);
    check(&model, &store);
}

#[test]
fn a_wrong_row_of_either_kind_is_found() {
    let wrong = [
        RunRow::Total(quarter(2), 1),
        RunRow::Id(hash(0), Earliest::VOID),
    ];
    for row in wrong {
        let files = SimFiles::new();
        let mut model = Model::default();
        let mut store = open(&files);
        model.commit(&mut store, &[Event(1, 0..9, 3)]);
        let all = Arc::clone(&store.shared.files);
        let filter = crate::disk::run::filters::RunFilter::new(0);
        let mut run = crate::disk::run::writer::RunWriter::create(all, 99, filter).expect("made");
        run.push_row(TENANTS[1].as_bytes(), row).expect("written");
        let run = Arc::new(run.finish().expect("written"));
        check(&model, &store);
        store.shared.change_version(|next| next.runs.push(run));
        assert!(!is_ledger_right(&store.reader()).expect("read"), "{row:?}");
    }
}

#[test]
fn a_scan_that_cannot_sort_on_a_full_disk_is_right_and_no_failure() {
    let files = SimFiles::new();
    let mut model = Model::default();
    let mut store = open(&files);
    model.commit(
        &mut store,
        &[
            Event(1, 0..900, 1),
            Event(1, 500..1_500, 3),
            Void(1, 0..600),
        ],
    );
    store.settle().expect("settled");
    files.leave_space(0, false);
    check_usage(
        &model,
        &store,
        crate::disk::scan::plan::Sizes {
            reads_max: 0,
            ..SMALL
        },
    );
    store.check().expect("not poisoned");
}
