//! Filters stay within their budget for any number of keys.
//!
//! Invariant: the filters of all runs never take more memory than the memtables leave, and a store
//! gives the same answers with filters of any size, or without filters.

use std::sync::Arc;
use std::thread;

use proptest::prelude::*;

use crate::disk::engine::shared::Background;
use crate::disk::run::filter::full_bytes;
use crate::disk::run::filters::Filters;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{FILTER_READ_BYTES, FOOT_BYTES, Run};
use crate::disk::sim_disk::SimFiles;
use crate::disk::{DiskOptions, DiskStore};
use crate::fs::vfs::{Files, RawFile};
use crate::{KEY_BYTES, Key, Store, StoreReader};
use headcount_model::{ItemHash, TenantName};

const IDS: u64 = 60_000;
const IDS_PER_COMMIT: u64 = 400;
/// Filters of 12 bits per key take 90 KB, and as much again during compactions.
const MEMORY_BYTES: usize = 2 * 1024 * 48;

fn open(files: &SimFiles, memory_bytes_max: usize) -> DiskStore {
    open_with(files, memory_bytes_max, 1 << 20)
}

fn open_with(files: &SimFiles, memory_bytes_max: usize, segment_bytes_max: u64) -> DiskStore {
    let options = DiskOptions {
        memory_bytes_max,
        segment_bytes_max,
        opening_filter_bytes_max: segment_bytes_max,
        journal_ahead_bytes: 4096,
        ..DiskOptions::default()
    };
    let store = DiskStore::open_files(Arc::new(files.clone()), None, options);
    let store = store.expect("the store opens");
    check_memory(&store);
    store
}

/// Size in bytes of two memtables and a sorted copy of one: 48 per slot, of which keys take seven
/// eighths.
fn memtables_bytes(options: &DiskOptions) -> u64 {
    options.memtable_keys_max() as u64 / 7 * 8 * 48
}

/// Checks the total size of all filters, and returns it in bytes.
fn check_memory(store: &DiskStore) -> u64 {
    let filters = &store.shared.filters;
    let bytes = filters.bytes();
    let options = &store.shared.options;
    let bytes_max = options.memory_bytes_max as u64 - memtables_bytes(options);
    assert!(
        bytes <= bytes_max,
        "filters take {bytes} bytes, limit {bytes_max}"
    );
    assert!(store.reader().stats().memory_bytes > 0);
    bytes
}

fn insert(store: &mut DiskStore, ids: std::ops::Range<u64>) -> u64 {
    let tenant = TenantName::new("a").expect("valid");
    let hashes: Vec<_> = ids.map(|id| ItemHash::of_id(&id.to_string())).collect();
    let added = store.insert(&tenant, &hashes);
    let added = added.expect("inserted");
    store.commit().expect("committed");
    check_memory(store);
    added
}

#[test]
fn an_open_store_gives_up_memory_and_stays_exact() {
    let mut store = open(&SimFiles::new(), MEMORY_BYTES);
    let fill = |store: &mut DiskStore, ids: std::ops::Range<u64>| {
        let firsts = ids.step_by(IDS_PER_COMMIT as usize);
        let added = firsts.map(|first| insert(store, first..first + IDS_PER_COMMIT));
        let added: u64 = added.sum();
        store.settle().expect("settled");
        added
    };
    fill(&mut store, 0..20_000);
    let less = MEMORY_BYTES * 5 / 8;
    let of_filters = MEMORY_BYTES as u64 / 8;
    assert!(check_memory(&store) > of_filters);
    store.reader().limit_memory(less);
    assert!(check_memory(&store) <= of_filters);
    assert_eq!(fill(&mut store, 0..30_000), 10_000);
    assert!(check_memory(&store) <= of_filters);
}

#[test]
fn a_store_that_gives_up_half_of_its_memory_keeps_filters() {
    let mut store = open(&SimFiles::new(), MEMORY_BYTES);
    for first in (0..4_000).step_by(IDS_PER_COMMIT as usize) {
        insert(&mut store, first..first + IDS_PER_COMMIT);
    }
    store.settle().expect("settled");
    store.reader().limit_memory(MEMORY_BYTES / 2);
    let bytes = check_memory(&store);
    assert!((1..=MEMORY_BYTES as u64 / 16).contains(&bytes), "{bytes}");
}

#[test]
fn filters_stay_within_their_budget_and_counts_exact() {
    let files = SimFiles::new();
    let mut store = open(&files, MEMORY_BYTES);
    let shared = Arc::clone(&store.shared);
    let greatest = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for first in (0..IDS).step_by(IDS_PER_COMMIT as usize) {
                // A quarter of the items of each commit are duplicates.
                let from = first.saturating_sub(IDS_PER_COMMIT / 3);
                let added = insert(&mut store, from..first + IDS_PER_COMMIT);
                assert_eq!(added, IDS_PER_COMMIT, "from {first}");
            }
        });
        let mut greatest = 0;
        while !writer.is_finished() {
            greatest = shared.filters.bytes().max(greatest);
            thread::yield_now();
        }
        writer.join().map(|()| greatest)
    });
    let greatest = greatest.expect("written");
    let budget = MEMORY_BYTES as u64 / 2;
    assert!((budget / 2..=budget).contains(&greatest), "{greatest}");
    store.settle().expect("settled");
    assert!(check_memory(&store) > budget / 4);
    store.close().expect("closed");

    // Less memory, very little, and more than enough.
    for memory_bytes in [
        MEMORY_BYTES,
        MEMORY_BYTES / 4,
        2 * 16 * 48,
        MEMORY_BYTES * 16,
    ] {
        let mut store = open(&files, memory_bytes);
        for first in (0..IDS).step_by(7_000) {
            assert_eq!(insert(&mut store, first..first + 100), 0);
        }
        let absent = ItemHash::of_id("none");
        let tenant = TenantName::new("a").expect("valid");
        let contains = store.reader().contains(&tenant, &absent);
        assert!(!contains.expect("read"));
        store.settle().expect("settled");
        assert_eq!(store.reader().committed().items(), IDS);
        check_memory(&store);
    }
}

#[test]
fn filters_that_are_read_beside_flushes_stay_within_their_budget() {
    let files = SimFiles::new();
    let mut ids = 0;
    for start in 0..60 {
        // Each commit fills a segment, and nearly all filters are larger than one.
        let mut store = open_with(&files, MEMORY_BYTES >> (start % 4), 512);
        for _ in 0..start % 5 {
            assert_eq!(insert(&mut store, ids / 10 * 9..ids + 100), 100);
            ids += 100;
        }
        if start % 3 == 0 {
            store.settle().expect("settled");
            check_memory(&store);
        }
        store.close().expect("closed");
    }
}

/// Opens a store with one run, whose filter is too large for the opening.
fn open_with_large_filter(change: impl FnOnce(&dyn RawFile)) -> DiskStore {
    let files = SimFiles::new();
    let mut store = open(&files, MEMORY_BYTES);
    insert(&mut store, 0..IDS_PER_COMMIT);
    store.close().expect("closed");
    let names = files.list().expect("listed");
    let run = names.iter().find(|name| name.starts_with("run-"));
    change(&*files.open(run.expect("a run")).expect("opened"));
    let options = DiskOptions {
        opening_filter_bytes_max: full_bytes(IDS_PER_COMMIT) - 1,
        journal_ahead_bytes: 4096,
        ..DiskOptions::default()
    };
    let files = Arc::new(files);
    DiskStore::recover_files(files, None, options, Background::Waiters).expect("opened")
}

#[test]
fn a_store_is_exact_before_the_background_has_read_its_large_filters() {
    let mut store = open_with_large_filter(|_| {});
    assert_eq!(insert(&mut store, 0..IDS_PER_COMMIT + 1), 1);
    assert_eq!(store.shared.filters.bytes(), 0);
    store.settle().expect("settled");
    assert_eq!(store.shared.filters.bytes(), full_bytes(IDS_PER_COMMIT));
    assert_eq!(insert(&mut store, 0..IDS_PER_COMMIT + 2), 1);
}

#[test]
fn a_damaged_filter_that_the_background_reads_is_never_used() {
    let store = open_with_large_filter(|run| {
        let at = run.len().expect("a length") - FOOT_BYTES - 32;
        run.write_at(&[0; 32], at).expect("written");
    });
    let error = store.settle().expect_err("damaged").to_string();
    assert!(error.contains("the filter does not match"), "{error}");
    assert_eq!(store.shared.filters.bytes(), 0);
}

#[test]
fn a_flush_of_many_keys_makes_the_next_memtable() {
    let mut store = open(&SimFiles::new(), MEMORY_BYTES);
    let has_spare = |store: &DiskStore| store.shared.spare_memtable.lock().is_some();
    for (ids, is_many) in [(0..100, true), (100..200, true), (200..201, false)] {
        insert(&mut store, ids);
        store.checkpoint().expect("frozen");
        store.settle().expect("settled");
        assert_eq!(has_spare(&store), is_many);
    }
}

#[test]
fn a_filter_that_takes_several_reads_is_the_one_that_was_written() {
    let files: Arc<dyn Files> = Arc::new(SimFiles::new());
    // With 12 bits per key, the filter is half as large again as one read.
    let keys = FILTER_READ_BYTES;
    let writer = RunWriter::create(Arc::clone(&files), 1, Filters::new(u64::MAX).make(keys));
    let mut writer = writer.expect("created");
    let tenant = TenantName::new("a").expect("valid");
    for key in 0..u128::from(keys) {
        let hash = Key(key.to_be_bytes()).hash();
        writer.push(&tenant, &[hash]).expect("written");
    }
    let written = writer.finish().expect("written");
    let written = written.filter.read();
    let written = written.as_ref().expect("a filter");
    let bytes = written.bytes().len() as u64;
    assert!(bytes > FILTER_READ_BYTES);
    let run = Run::open(files, 1, keys).expect("opened");
    for bytes in [bytes, bytes / 2] {
        let cancelled = run.read_filter(bytes, || true).expect("intact");
        assert!(cancelled.is_none());
        let read = run.read_filter(bytes, || false).expect("intact");
        let read = read.expect("a filter");
        assert!(read.bytes() == written.folded(bytes).bytes(), "{bytes}");
    }
}

proptest! {
    #[test]
    fn filters_get_the_memory_left_by_the_tables(memory_bytes_max in 2_usize * 16 * 48..1 << 34) {
        let options = DiskOptions { memory_bytes_max, ..DiskOptions::default() };
        let memtables = memtables_bytes(&options);
        let filters = options.filters_bytes_max();
        let counts = options.counts_bytes_max() as u64;
        prop_assert_eq!(memtables + counts + filters, memory_bytes_max as u64);
        prop_assert!(memtables <= counts + filters && 7 * counts <= filters);
        // More than a quarter is for memtables, because otherwise memtables of twice the size would
        // fit, unless a segment has no room for their keys.
        let twice_bytes = 2 * (options.memtable_keys_max() * KEY_BYTES) as u64;
        prop_assert!(filters < 3 * memtables || twice_bytes > options.segment_bytes_max);
    }
}
