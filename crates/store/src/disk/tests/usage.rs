//! Scans against a naive model, wherever the sightings are and however the work is divided.
//!
//! Invariant: the model has a set of events, and knows nothing of slices, blocks or order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use proptest::prelude::*;

use crate::disk::engine::reader::usage::ScannedCommit;
use crate::disk::run::head::Filtered;
use crate::disk::scan::plan::Sizes;
use crate::disk::sim_disk::SimFiles;
use crate::disk::{DiskOptions, DiskStore};
use crate::usage::{Scan, UsageOf};
use crate::util::hash::fold;
use crate::{Store, StoreReader};
use headcount_model::{ItemHash, Period, Quarter, TenantName, Usage, UsageKind, UsageMeasure};

/// Each begins with the one before, and the last is too long to be inline.
const TENANTS: [&str; 3] = ["a", "a ", "a tenant with a very long name"];

/// Memtables of 1,792 keys.
const MEMORY_BYTES: usize = 256 << 10;

fn open(files: &SimFiles) -> DiskStore {
    let options = DiskOptions {
        memory_bytes_max: MEMORY_BYTES,
        journal_ahead_bytes: 4096,
        ..DiskOptions::default()
    };
    let files = Arc::new(files.clone());
    DiskStore::open_files(files, None, options).expect("the store opens")
}

fn tenant(at: usize) -> TenantName {
    TenantName::new(TENANTS[at]).expect("valid")
}

fn quarter(number: u32) -> Quarter {
    Quarter::new(number).expect("valid")
}

/// A hash whose first `common` bytes are those of all others, as in a partition or by malice.
fn hash(id: u32, common: usize) -> ItemHash {
    let mixed = fold(u64::from(id) + 1, 0x9e37_79b9_7f4a_7c15);
    let mut hash = ItemHash([0x80; _]);
    hash.0[common..8].copy_from_slice(&mixed.to_le_bytes()[common..]);
    hash.0[8..].copy_from_slice(&id.to_le_bytes());
    hash
}

/// Commits events. Returns the number of new sightings.
fn post(store: &mut DiskStore, (at, time, ids): (usize, u32, Range<u32>), common: usize) -> u64 {
    let hashes = Vec::from_iter(ids.map(|id| hash(id, common)));
    let mut insert = |group| store.insert(&group, &hashes).expect("inserts");
    insert(tenant(at).into());
    let new = insert(tenant(at).sightings(quarter(time)));
    store.commit().expect("commits");
    new
}

fn asked(tenants: &[usize], boundaries: &[u32], measure: UsageMeasure) -> UsageOf {
    UsageOf {
        tenants: tenants.iter().copied().map(tenant).collect(),
        period: Period::new(boundaries.iter().copied().map(quarter).collect()).expect("valid"),
        measure,
        shape: UsageKind::Plain,
    }
}

fn begin(store: &DiskStore, asked: &UsageOf, sizes: Sizes) -> Scan {
    let commit = ScannedCommit::of(&store.shared, &store.shared.committed.read());
    let begun = commit.begin(asked.clone(), sizes);
    begun.expect("intact")
}

/// The times of each id of each tenant.
#[derive(Default)]
struct Model([BTreeMap<u32, BTreeSet<u32>>; TENANTS.len()]);

impl Model {
    fn post(&mut self, (at, time, ids): (usize, u32, Range<u32>)) -> u64 {
        let is_new = |id: &u32| self.0[at].entry(*id).or_default().insert(time);
        ids.filter(is_new).count() as u64
    }

    fn usage(&self, at: usize, boundaries: &[u32], measure: UsageMeasure) -> Usage {
        let count = |from: u32, to: u32| {
            let counts = |times: &&BTreeSet<u32>| match measure {
                UsageMeasure::Distinct => times.range(from..to).next().is_some(),
                UsageMeasure::New => times.first().is_some_and(|time| (from..to).contains(time)),
            };
            self.0[at].values().filter(counts).count() as u64
        };
        let from = boundaries[0];
        let to = boundaries[boundaries.len() - 1];
        let times = |at: usize| self.0[at].values().flatten();
        let sightings = match measure {
            UsageMeasure::Distinct => times(at).filter(|time| (from..to).contains(time)).count(),
            UsageMeasure::New => (0..TENANTS.len()).flat_map(times).count(),
        };
        Usage {
            total: count(from, to),
            buckets: boundaries
                .windows(2)
                .map(|bounds| count(bounds[0], bounds[1]))
                .collect(),
            sightings: sightings as u64,
        }
    }

    /// The usage of distinct ids in a shape.
    fn shaped(&self, at: usize, boundaries: &[u32], shape: UsageKind) -> Usage {
        let of = |boundaries: &[u32], measure| self.usage(at, boundaries, measure).total;
        let (total, buckets) = if shape == UsageKind::Cohorts {
            let active = |new: &[u32], seen: &[u32]| {
                let counts = |times: &&BTreeSet<u32>| {
                    times
                        .first()
                        .is_some_and(|time| (new[0]..new[1]).contains(time))
                        && times.range(seen[0]..seen[1]).next().is_some()
                };
                self.0[at].values().filter(counts).count() as u64
            };
            let cohorts = (0..boundaries.len()).map(|first| &boundaries[first..]);
            let each =
                cohorts.flat_map(|cohort| cohort.windows(2).map(|seen| active(cohort, seen)));
            (of(boundaries, UsageMeasure::New), each.collect())
        } else {
            let windows = boundaries.windows(shape.window() + 1);
            let each = windows.map(|window| of(window, UsageMeasure::Distinct));
            let own = &boundaries[shape.window() - 1..];
            (of(own, UsageMeasure::Distinct), each.collect())
        };
        Usage {
            total,
            buckets,
            ..self.usage(at, boundaries, UsageMeasure::Distinct)
        }
    }
}

#[derive(Debug, Clone)]
enum Step {
    Post((usize, u32, Range<u32>)),
    Flush,
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    // Groups of several blocks, and several groups in a block; times around a carry of the digits.
    let ids = (0..1_500_u32, prop_oneof![1..5_u32, 1..1_500_u32]);
    let post = (0..TENANTS.len(), 60..68_u32, ids);
    prop_oneof![
        8 => post.prop_map(|(at, time, (id, count))| Step::Post((at, time, id..id + count))),
        1 => Just(Step::Flush),
        1 => Just(Step::Reopen),
    ]
}

fn sizes() -> impl Strategy<Value = Sizes> {
    let size = || prop_oneof![60..600_u64, Just(1 << 16)];
    let small = [size(), size(), size(), size(), size()].prop_map(|[a, b, c, d, e]| Sizes {
        cached_min: a,
        ids_near: b,
        ids_max: c,
        in_memory_max: d,
        shared_max: e,
        reads_max: a % 3,
        sorted_max: b as usize,
    });
    prop_oneof![4 => small, 1 => Just(Sizes::default())]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_scan_finds_what_the_model_has_at_its_commit(
        steps in prop::collection::vec(step(), 1..30),
        mut boundaries in prop::collection::vec(59..70_u32, 2..6),
        tenants in prop::sample::subsequence(vec![0, 1, 2], 1..=3),
        common in prop_oneof![3 => Just(0_usize), 1 => 0..3_usize],
        sizes in sizes(),
        window: prop::sample::Index,
    ) {
        boundaries.sort_unstable();
        let window = 1 + window.index(boundaries.len() - 1) as u16;
        let shapes = [UsageKind::Rolling(window.try_into().expect("positive")), UsageKind::Cohorts];
        let files = SimFiles::new();
        let mut model = Model::default();
        let mut store = open(&files);
        for step in steps {
            let [distinct, new] = [UsageMeasure::Distinct, UsageMeasure::New].map(|measure| {
                let expected = tenants.iter().map(|at| model.usage(*at, &boundaries, measure));
                (asked(&tenants, &boundaries, measure), Vec::from_iter(expected))
            });
            let reader = store.reader();
            let commit = || ScannedCommit::of(&store.shared, &reader.committed());
            let shaped = shapes.map(|shape| {
                let expected = tenants.iter().map(|at| model.shaped(*at, &boundaries, shape));
                (commit(), UsageOf { shape, ..distinct.0.clone() }, Vec::from_iter(expected))
            });
            let commit = commit();
            let totals = reader.usage(&reader.committed(), &new.0);
            match step {
                Step::Post(events) => {
                    prop_assert_eq!(post(&mut store, events.clone(), common), model.post(events));
                }
                Step::Flush => store.checkpoint().expect("flushes"),
                Step::Reopen => {
                    drop((commit, shaped, totals, reader, store));
                    store = open(&files);
                    continue;
                }
            }
            let scans = [commit.begin(distinct.0, sizes), totals.finish()];
            for (scan, expected) in scans.into_iter().zip([distinct.1, new.1]) {
                prop_assert_eq!(scan.and_then(Scan::finish).expect("intact"), expected);
            }
            for (commit, asked, expected) in shaped {
                let found = commit.begin(asked, sizes).and_then(Scan::finish);
                prop_assert_eq!(found.expect("intact"), expected);
            }
        }
        let reader = store.reader();
        let ids = model.0.iter().flat_map(BTreeMap::values);
        let committed = reader.committed();
        prop_assert_eq!(committed.items(), ids.clone().count() as u64);
        prop_assert_eq!(committed.sightings(), ids.flatten().count() as u64);
    }
}

/// A store with 3,000 ids in each of 40 quarter-hours, and its model.
fn long_history(files: &SimFiles) -> (DiskStore, Model) {
    let mut store = open(files);
    let mut model = Model::default();
    for time in 0..40 {
        let events = (0, time, 100 * time..100 * time + 3_000);
        assert_eq!(post(&mut store, events.clone(), 0), model.post(events));
    }
    store.settle().expect("settles");
    (store, model)
}

#[test]
fn a_long_scan_can_be_cancelled_and_is_remembered_until_its_period_changes() {
    let (mut store, mut model) = long_history(&SimFiles::new());
    let boundaries = [2, 10, 38];
    let measure = UsageMeasure::Distinct;
    let asked = asked(&[0], &boundaries, measure);
    let sizes = Sizes {
        ids_near: 1_000,
        ..Sizes::default()
    };
    let Scan::Long { run, sightings } = begin(&store, &asked, sizes) else {
        panic!("it is long");
    };
    assert_eq!(sightings, 36 * 3_000);
    assert_eq!(run(&AtomicBool::new(true)).expect("intact"), None);
    // A cancelled scan leaves nothing; events outside the period, or known ones, change nothing.
    for (time, id, is_long) in [(38, 1, true), (1, 0, false), (5, 501, false), (9, 0, true)] {
        let events = (0, time, id..id + 1);
        assert_eq!(post(&mut store, events.clone(), 0), model.post(events));
        let scan = begin(&store, &asked, sizes);
        assert_eq!(matches!(scan, Scan::Long { .. }), is_long, "at {time}");
        let expected = [model.usage(0, &boundaries, measure)];
        assert_eq!(scan.finish().expect("intact"), expected);
    }
}

#[test]
fn remembered_cohorts_lose_an_id_that_turns_out_to_be_older() {
    let (mut store, mut model) = long_history(&SimFiles::new());
    let boundaries = [2, 10, 38];
    let shape = UsageKind::Cohorts;
    let plain = asked(&[0], &boundaries, UsageMeasure::Distinct);
    let scan = |store: &DiskStore, asked| begin(store, asked, Sizes::default()).finish();
    scan(&store, &plain).expect("intact");
    let asked = UsageOf {
        shape,
        ..plain.clone()
    };
    for (id, is_flushed) in [(4_000, true), (4_001, true), (4_002, false)] {
        let events = (0, 1, id..id + 1);
        assert_eq!(post(&mut store, events.clone(), 0), model.post(events));
        if is_flushed {
            store.checkpoint().expect("flushes");
        }
        let expected = [model.shaped(0, &boundaries, shape)];
        assert_eq!(scan(&store, &asked).expect("intact"), expected);
    }
}

#[test]
fn a_long_history_stays_out_of_the_filters_and_counts_once() {
    let files = SimFiles::new();
    let (mut store, _) = long_history(&files);
    for _ in 0..2 {
        let runs = store.shared.version().runs.clone();
        let largest = runs.iter().max_by_key(|run| run.keys).expect("a run");
        assert!(matches!(largest.filtered, Filtered::Ids(_)));
        assert!(largest.filter.keys < largest.keys / 4);
        drop(runs);
        for time in 0..40 {
            assert_eq!(
                post(&mut store, (0, time, 100 * time..100 * time + 3_000), 0),
                0
            );
        }
        drop(store);
        store = open(&files);
    }
    assert_eq!(post(&mut store, (0, 0, 2_999..3_001), 0), 1);
}
