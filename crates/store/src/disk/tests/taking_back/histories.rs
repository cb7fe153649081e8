//! Random histories, for the store in memory and that on disk.
//!
//! Invariant: after every step, both answer as the model does.

use proptest::prelude::*;

use super::*;
use crate::disk::engine::reader::usage::ScannedCommit;
use crate::disk::scan::plan::Sizes;
use crate::disk::tests::salvage::salvaged_files;
use crate::disk::{count_orphans, is_ledger_right};
use crate::memory::MemoryStore;
use crate::usage::{Scan, UsageOf};
use headcount_model::{Period, UsageKind, UsageMeasure};

const BOUNDARIES: [u32; 3] = [1, 2, 4];

/// Several slices for most tenants, and a cache for nearly all.
pub(super) const SMALL: Sizes = Sizes {
    cached_min: 4,
    ids_near: 60,
    ids_max: 200,
    in_memory_max: 300,
    shared_max: 100,
    reads_max: 1,
    sorted_max: 50,
};

#[derive(Debug, Clone)]
enum Step {
    Commit(Vec<Change>),
    /// What is ingested, and what is committed meanwhile.
    Ingest(Vec<Change>, Vec<Change>),
    /// Another replica gets these changes, and the two ingest each other.
    Exchange(Vec<Change>),
    Salvage,
    Freeze,
    Settle,
    Purge,
    Reopen(usize),
    Restart,
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let ids = (0..500_u32, prop_oneof![2 => 1..40_u32, 1 => 1..500_u32]);
    let change =
        (0..12_u32, 0..TENANTS.len(), ids).prop_map(|(kind, at, (id, count))| match kind {
            0..5 => Event(at, id..id + count, kind),
            5..7 => Post(at, id..id + count),
            7..11 => Void(at, id..id + count),
            _ => Erase(at),
        });
    prop::collection::vec(change, 1..4)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => changes().prop_map(Step::Commit),
        1 => (changes(), changes()).prop_map(|(one, other)| Step::Ingest(one, other)),
        1 => changes().prop_map(Step::Exchange),
        1 => Just(Step::Salvage),
        1 => Just(Step::Freeze),
        1 => Just(Step::Settle),
        1 => Just(Step::Purge),
        3 => (0..TENANTS.len()).prop_map(Step::Reopen),
        2 => Just(Step::Restart),
    ]
}

/// What the suite needs beyond the contract.
pub(super) trait Subject: Store + Sized {
    fn salvage(self, _: &mut SimFiles) -> Self {
        self
    }
    fn restart(self, files: &SimFiles) -> Self;
    fn rest(&self) {}
    fn scan(&self, asked: UsageOf, sizes: Sizes) -> Scan;
}

impl Subject for MemoryStore {
    fn restart(self, _: &SimFiles) -> Self {
        Self::after_kill(&self.reader())
    }

    fn scan(&self, asked: UsageOf, _: Sizes) -> Scan {
        let reader = self.reader();
        reader
            .usage(&reader.committed(), &asked)
            .finish()
            .expect("read")
    }
}

impl Subject for DiskStore {
    fn restart(self, files: &SimFiles) -> Self {
        let options = self.shared.options;
        drop(self);
        open_with(files, options)
    }

    fn rest(&self) {
        self.settle().expect("settled");
        assert_eq!(count_orphans(&self.reader()).expect("read"), 0);
        assert!(is_ledger_right(&self.reader()).expect("read"));
    }

    fn salvage(self, files: &mut SimFiles) -> Self {
        self.rest();
        *files = salvaged_files(files);
        self.restart(files)
    }

    fn scan(&self, asked: UsageOf, sizes: Sizes) -> Scan {
        if asked.measure == UsageMeasure::New {
            let reader = self.reader();
            let begun = reader.usage(&reader.committed(), &asked);
            return begun.finish().expect("read");
        }
        let commit = ScannedCommit::of(&self.shared, &self.shared.committed.read());
        commit.begin(asked, sizes).expect("read")
    }
}

pub(super) fn check_usage(model: &Model, store: &impl Subject, sizes: Sizes) {
    let scan = |measure, shape| {
        let asked = UsageOf {
            tenants: (0..TENANTS.len()).map(tenant).collect(),
            period: Period::new(BOUNDARIES.into_iter().map(quarter).collect()).expect("valid"),
            measure,
            shape,
        };
        store.scan(asked, sizes).finish().expect("read")
    };
    let [from, middle, to] = BOUNDARIES;
    for (tenant, found) in model
        .0
        .iter()
        .zip(scan(UsageMeasure::Distinct, UsageKind::Cohorts))
    {
        let early = from..middle;
        let late = middle..to;
        let expected = [(&early, &early), (&early, &late), (&late, &late)].map(|(new, seen)| {
            let is_in = |times: &&BTreeSet<u32>| {
                times.first().is_some_and(|time| new.contains(time))
                    && times.iter().any(|time| seen.contains(time))
            };
            tenant.items().filter(is_in).count() as u64
        });
        assert_eq!(found.buckets, expected, "cohorts");
    }
    for (measure, counted) in [(UsageMeasure::Distinct, usize::MAX), (UsageMeasure::New, 1)] {
        let found = scan(measure, UsageKind::Plain);
        for (at, tenant) in model.0.iter().enumerate() {
            let expected = [from..to, from..middle, middle..to].map(|period| {
                let is_in = |times: &&BTreeSet<u32>| {
                    times.iter().take(counted).any(|time| period.contains(time))
                };
                tenant.items().filter(is_in).count() as u64
            });
            let usage = &found[at];
            assert_eq!(
                [usage.total, usage.buckets[0], usage.buckets[1]],
                expected,
                "{measure:?}"
            );
        }
    }
}

pub(super) fn ingest_snapshot(store: &mut impl Store, from: &impl StoreReader) {
    store.begin_ingest().expect("begun");
    let snapshot = from.snapshot().expect("read");
    for group in snapshot.items {
        let group = group.expect("read");
        store.ingest(&group.tenant, &group.hashes).expect("taken");
    }
    for readings in snapshot.readings {
        store
            .ingest_readings(&readings.expect("read"))
            .expect("taken");
    }
    store
        .finish_ingest(&Position::default(), true)
        .expect("ingested");
}

fn run(mut store: impl Subject, files: &mut SimFiles, steps: &[Step], sizes: Sizes) {
    let mut model = Model::default();
    for step in steps {
        match step {
            Step::Commit(changes) => model.commit(&mut store, changes),
            Step::Ingest(ingested, meanwhile) => {
                begin_ingest(&mut store, ingested);
                model.commit(&mut store, meanwhile);
                model.finish_ingest(&mut store, ingested);
            }
            Step::Exchange(changes) => {
                let mut other = open(&SimFiles::new());
                model.commit(&mut other, changes);
                let before = store.reader();
                ingest_snapshot(&mut other, &before);
                check_usage(&model, &other, sizes);
                ingest_snapshot(&mut store, &other.reader());
            }
            Step::Salvage => store = store.salvage(files),
            Step::Freeze => store.checkpoint().expect("frozen"),
            Step::Settle => store.rest(),
            Step::Purge => store.purge(None).expect("begun"),
            Step::Reopen(at) => {
                store.purge(Some(&tenant(*at))).expect("begun");
                store.rest();
                model.0[*at].is_erased = false;
            }
            Step::Restart => store = store.restart(files),
        }
        model.check(&store.reader());
        check_usage(&model, &store, sizes);
    }
}

fn run_both(steps: &[Step], memory_bytes_max: usize, sizes: Sizes) {
    let mut files = SimFiles::new();
    let options = DiskOptions {
        memory_bytes_max,
        ..sample::options()
    };
    run(MemoryStore::default(), &mut files, steps, sizes);
    run(open_with(&files, options), &mut files, steps, sizes);
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 200, ..ProptestConfig::with_cases(20) })]

    #[test]
    fn stores_answer_as_the_model_does(
        steps in prop::collection::vec(step(), 10..40),
        memory_kib in prop_oneof![Just(8_usize), Just(128)],
        sizes in prop_oneof![3 => Just(SMALL), 1 => Just(Sizes::default())],
    ) {
        run_both(&steps, memory_kib << 10, sizes);
    }
}

#[test]
fn a_reopened_tenant_with_as_many_events_as_before_has_its_own_usage() {
    let steps = [
        Step::Commit(vec![Event(1, 0..20, 1)]),
        Step::Freeze,
        Step::Commit(vec![Erase(1)]),
        Step::Reopen(1),
        Step::Commit(vec![Event(1, 0..20, 2)]),
    ];
    run_both(&steps, 128 << 10, SMALL);
}

#[test]
fn a_mark_in_a_recovered_flush_is_in_the_totals_of_its_checkpoint() {
    let erased = Step::Commit(vec![Post(1, 0..9), Post(2, 0..5), Erase(1)]);
    let steps = [
        erased,
        Step::Freeze,
        Step::Restart,
        Step::Settle,
        Step::Restart,
    ];
    run_both(&steps, 128 << 10, SMALL);
}

#[test]
fn a_page_crosses_thousands_of_tenants_that_are_taken_back() {
    let mut store = open(&SimFiles::new());
    let mut kept = Vec::new();
    for number in 0..3_000 {
        let name = TenantName::new(&format!("{number:04}")).expect("valid");
        let mut insert =
            |group: &GroupName, id| store.insert(group, &[hash(id)]).expect("inserted");
        insert(&name, 0);
        insert(&name.voids(), 0);
        if number % 1_400 == 0 {
            insert(&name, 1);
            kept.push((name, 1));
        } else if number < 2_000 {
            insert(&GroupName::of_mark(name.tenant()), 0);
        }
    }
    store.commit().expect("committed");
    for limit in [1, 2, 5_000] {
        assert_eq!(pages(&store.reader(), "", limit), kept);
    }
}
