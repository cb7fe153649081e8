//! Readers of a store against its writer, its flushes and its compactions.
//!
//! Invariant: whatever the threads do, a reader sees whole commits, and each key is in exactly one
//! place.

use std::sync::Arc;
use std::time::Duration;

use headcount_model::{
    Decimal, ItemHash, LimitMeasure, MeterQuestion, ReadingBatch, Scope, TenantItems, TenantName,
    TotalsOf, Version,
};
use headcount_store::disk::sim_disk::SimDisk;
use headcount_store::disk::{DiskOptions, DiskReader, DiskStore};
use headcount_store::{Store, StoreReader};
use shuttle::thread::{self, JoinHandle};

/// Memtables of 16 keys, and filters so small that a new one folds the others.
const OPTIONS: DiskOptions = DiskOptions {
    memory_bytes_max: 2 * 16 * 48,
    segment_bytes_max: 4_096,
    opening_filter_bytes_max: 0,
    journal_ahead_bytes: 1_024,
    space_check_interval: Duration::from_millis(1),
};
/// Every commit adds an item to each.
const TENANTS: [&str; 2] = ["a", "b"];
/// Enough for a compaction of four runs.
const COMMITS: u64 = 40;

fn tenants() -> [TenantName; 2] {
    TENANTS.map(|name| TenantName::new(name).expect("a valid name"))
}

fn item(number: u64) -> ItemHash {
    ItemHash::of_id(&number.to_string())
}

/// Opens the store. Its flushes and compactions are threads of the schedule.
fn open(disk: &SimDisk) -> (DiskStore, Vec<JoinHandle<()>>) {
    let mut threads = Vec::new();
    let store = disk.open_with_threads(OPTIONS, |work| threads.push(thread::spawn(work)));
    (store.expect("the store opens"), threads)
}

/// Commits while others read.
fn write(store: &mut DiskStore) {
    let tenants = tenants();
    for number in 0..COMMITS {
        for tenant in &tenants {
            let added = store.insert(tenant, &[item(number)]);
            assert_eq!(added.expect("inserted"), 1, "item {number} was there");
        }
        store.commit().expect("committed");
    }
}

/// Looks up the items of a commit, and the one after them.
fn look_up(reader: &DiskReader) {
    let tenants = tenants();
    let committed = reader.committed();
    let count = committed.items() / 2;
    let counts = reader.counts(&committed, &tenants);
    let look_ups = (0..=count).map(|number| reader.look_up(&committed, &tenants[0], &item(number)));
    let look_ups: Vec<_> = look_ups.collect();
    drop(committed);
    let counts = counts.finish().expect("read");
    assert_eq!(counts, [count; 2], "half of a commit is visible");
    for (number, look_up) in (0..).zip(look_ups) {
        let is_in = look_up.finish().expect("read");
        assert_eq!(is_in, number < count, "item {number} of {count}");
    }
}

/// Compares the keys of a snapshot with its counts.
fn recount(reader: &DiskReader) {
    let snapshot = reader.snapshot().expect("a snapshot");
    let mut keys = Vec::new();
    for items in snapshot.items {
        let TenantItems {
            tenant: group,
            hashes,
        } = items.expect("read");
        keys.extend(hashes.into_iter().map(|hash| (group.clone(), hash)));
    }
    assert!(keys.is_sorted_by(|a, b| a < b), "a key is in two places");
    assert_eq!(keys.len() as u64, snapshot.committed.items());
}

/// Runs `read` in two threads beside a writer. Afterwards the store must have every item, also when
/// it is opened again.
fn beside_a_writer(read: fn(&DiskReader)) {
    let disk = SimDisk::default();
    let (mut store, background) = open(&disk);
    let readers = [(); 2].map(|()| {
        let reader = store.reader();
        thread::spawn(move || {
            while reader.committed().items() < 2 * COMMITS {
                read(&reader);
            }
        })
    });
    write(&mut store);
    for reader in readers {
        reader.join().expect("a reader ends");
    }
    recount(&store.reader());
    store.close().expect("closed");
    for thread in background {
        thread.join().expect("the thread ends");
    }
    let (store, background) = open(&disk);
    recount(&store.reader());
    assert_eq!(store.reader().committed().items(), 2 * COMMITS);
    drop(store);
    for thread in background {
        thread.join().expect("the thread ends");
    }
}

/// Look-ups use memtables, runs and their filters while these are replaced and folded.
pub fn look_ups_beside_a_writer() {
    beside_a_writer(look_up);
}

/// A snapshot has the keys of one commit while compactions remove the files that it reads.
pub fn snapshots_beside_a_writer() {
    beside_a_writer(recount);
}

/// Reads the sum of a window that moves with each commit, and of a period that is new after each
/// fourth commit. Reading `n` has the time `n` and the amount 1.
fn read_totals(reader: &DiskReader) -> u64 {
    let [tenant, _] = tenants();
    let committed = reader.committed();
    let count = committed.reading_ids();
    let periods = [[count / 2, count + 2], [0, (1 + count / 4) << 32]];
    let scope = |period| Arc::new(Scope::new("m".into(), LimitMeasure::Sum, period, [].into()));
    let question = TotalsOf::new(tenant, periods.map(scope).into(), [].into());
    let pending = reader.meters(
        &committed,
        &MeterQuestion::Totals(question.into()),
        Arc::new(|| false),
    );
    drop(committed);
    let answer = pending.finish().and_then(|scan| scan.finish());
    let totals = answer.expect("read").totals;
    for (at, [from, _]) in periods.into_iter().enumerate() {
        // A store declines a total that the other reader is seeding.
        let expected = Decimal::from((count - from).cast_signed());
        assert_eq!(totals[at].unwrap_or(expected), expected, "from {from}");
    }
    count
}

/// Running totals count each line once while reads seed and move them, and a purge rewrites them.
pub fn totals_beside_a_writer() {
    const READINGS: u64 = 11;
    let (mut store, background) = open(&SimDisk::default());
    let [tenant, _] = tenants();
    let readers = [(); 2].map(|()| {
        let reader = store.reader();
        thread::spawn(move || while read_totals(&reader) < READINGS {})
    });
    for number in 0..READINGS {
        let version = Version::new((0, number), &mut [("m", 1.into())], &mut [("d", "x")]);
        let mut readings = ReadingBatch::new();
        readings.add(tenant.tenant(), item(number), "", &version.expect("valid"));
        store.insert_readings(&readings).expect("inserted");
        store.commit().expect("committed");
        if number == READINGS / 2 {
            store.purge_readings().expect("begun");
        }
    }
    for reader in readers {
        reader.join().expect("a reader ends");
    }
    read_totals(&store.reader());
    drop(store);
    for thread in background {
        thread.join().expect("the thread ends");
    }
}
