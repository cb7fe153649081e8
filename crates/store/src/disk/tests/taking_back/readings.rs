//! Readings, their corrections and their voids, against a naive model.
//!
//! Invariant: the model keeps every version as numbers and texts, and applies the rule when it is
//! asked. It shares no code with records or tallies.

use std::cmp::Reverse;

use proptest::prelude::*;

use super::histories::{Subject, ingest_snapshot};
use super::*;
use crate::disk::is_ledger_right;
use crate::disk::run::filters::RunFilter;
use crate::disk::run::meter_row::{Section, Share};
use crate::disk::run::writer::RunWriter;
use crate::disk::sim_disk::{Fault, Random};
use crate::disk::tests::salvage::salvage;
use crate::fs::vfs::Files;
use crate::memory::MemoryStore;
use headcount_model::{
    Aggregate, Decimal, MeterQuestion, Metered, PageOf, Period, TenantSpan, Version,
};

const QUARTER_MS: u64 = 900_000;
const BOUNDARIES: [u32; 3] = [1, 2, 4];

/// Its fields are in the order of the rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Reading {
    revision: Reverse<u64>,
    time_ms: u64,
    /// In quarters of a unit.
    values: Vec<(String, i64)>,
    dimensions: Vec<(String, String)>,
}

/// The place of a tenant, ids, and their version; `None` voids them.
type Post = (usize, Range<u32>, Option<Reading>);

fn amount(quarters: i64) -> Decimal {
    Decimal::value(&format!("{}e-2", 25 * quarters)).expect("valid")
}

fn version(reading: Option<&Reading>) -> Version {
    reading.map_or_else(Version::void, |it| {
        let mut values = Vec::from_iter(it.values.iter().map(|(name, it)| (name, amount(*it))));
        Version::new(
            (it.revision.0, it.time_ms),
            &mut values,
            &mut it.dimensions.clone(),
        )
        .expect("valid")
    })
}

fn reading(revision: u64, values: &[(&str, i64)]) -> Option<Reading> {
    Some(Reading {
        revision: Reverse(revision),
        time_ms: QUARTER_MS,
        values: values
            .iter()
            .map(|(name, it)| ((*name).to_owned(), *it))
            .collect(),
        dimensions: vec![("d".to_owned(), "x".repeat(revision as usize + 1))],
    })
}

/// The groups of posts: each version after its ids.
fn groups(posts: &[Post]) -> Vec<TenantItems> {
    let of_post = |(at, ids, reading): &Post| {
        let group = GroupName::of_readings(tenant(*at).tenant(), &version(reading.as_ref()));
        [group.ids(), group].map(|tenant| TenantItems {
            tenant,
            hashes: ids.clone().map(hash).collect(),
        })
    };
    posts.iter().flat_map(of_post).collect()
}

#[derive(Default, Clone)]
struct Known {
    ids: BTreeMap<(usize, u32), BTreeSet<Option<Reading>>>,
    erased: BTreeSet<usize>,
}

/// By tenant and group, the value of each bucket. A tenant's own buckets have no group.
type Table = BTreeMap<(TenantName, Option<Vec<String>>), Vec<Option<Decimal>>>;

impl Known {
    fn add(&mut self, posts: &[Post]) {
        for (at, ids, reading) in posts.iter().filter(|it| !self.erased.contains(&it.0)) {
            for id in ids.clone() {
                self.ids
                    .entry((*at, id))
                    .or_default()
                    .insert(reading.clone());
            }
        }
    }

    fn commit(&mut self, store: &mut impl Store, posts: &[Post]) {
        // Versions of an id meet within a batch, and between the batches of a commit.
        let batches = posts.split_at(posts.len() / 2);
        for batch in [batches.0, batches.1] {
            store
                .insert_all(Partition(0), &groups(batch), None)
                .expect("inserted");
        }
        store.commit().expect("committed");
        self.add(posts);
    }

    /// What counts in a meter: tenant, id, reading and value.
    fn counting(&self, meter: &str) -> Vec<(usize, u32, &Reading, i64)> {
        let kept = self.ids.iter().filter(|(_, all)| !all.contains(&None));
        let first = kept.filter_map(|((at, id), all)| {
            let mut all = all.iter().flatten();
            all.find_map(|it| Some((*at, *id, it, it.values.iter().find(|it| it.0 == meter)?.1)))
        });
        first.collect()
    }

    fn table(&self, asked: &PageOf) -> Table {
        let mut all = BTreeMap::<_, [Vec<(u64, i64)>; 2]>::new();
        for (at, _, reading, value) in self.counting(&asked.meter) {
            let text = |name: &String| {
                let found = reading.dimensions.iter().find(|it| it.0 == *name);
                found.map(|it| it.1.clone()).unwrap_or_default()
            };
            all.entry((tenant(at), None)).or_default();
            let quarter = (reading.time_ms / QUARTER_MS) as u32;
            let bucket = BOUNDARIES
                .windows(2)
                .position(|it| (it[0]..it[1]).contains(&quarter));
            let passes = asked
                .filter
                .iter()
                .all(|(name, wanted)| wanted.contains(&text(name)));
            let group = (!asked.by.is_empty()).then(|| asked.by.iter().map(text).collect());
            for group in BTreeSet::from([None, group]) {
                if let Some(bucket) = bucket.filter(|_| passes) {
                    all.entry((tenant(at), group)).or_default()[bucket]
                        .push((reading.time_ms, value));
                }
            }
        }
        let value = |points: Vec<(u64, i64)>| match asked.aggregate {
            Aggregate::Sum => Some(points.iter().map(|it| it.1).sum()),
            Aggregate::Count => Some(4 * points.len() as i64),
            Aggregate::Max => points.iter().map(|it| it.1).max(),
            Aggregate::Latest => points.iter().max().map(|it| it.1),
        };
        let each = all
            .into_iter()
            .map(|(key, it)| (key, it.map(|it| value(it).map(amount)).into()));
        each.collect()
    }

    fn check(&self, stores: &[impl StoreReader], turn: usize) {
        let names = |text: &str| Vec::from_iter(text.split_terminator(',').map(str::to_owned));
        for (at, aggregate) in (turn..).zip(Aggregate::ALL) {
            let wanted = [&[][..], &["", "x"], &["xx"]][at / 2 % 3]
                .iter()
                .map(|it| (*it).to_owned());
            let asked = PageOf {
                tenants: vec![
                    TenantSpan::One(tenant(0)),
                    TenantSpan::Prefix("a".to_owned()),
                ],
                meter: ["a", "ab"][turn % 2].to_owned(),
                aggregate: *aggregate,
                period: Period::new(BOUNDARIES.map(quarter).into()).expect("valid"),
                by: names(["", "d", "e,d"][at % 3]),
                filter: BTreeMap::from_iter(
                    Some(("d".to_owned(), wanted.collect::<BTreeSet<_>>()))
                        .filter(|it| !it.1.is_empty()),
                ),
                after: None,
                limits: [(1, 1), (2, 3), (9, 99)][at / 3 % 3],
            };
            assert_eq!(
                pages(stores, asked.clone()),
                self.table(&asked),
                "{asked:?}"
            );
        }
        for (at, id, reading, _) in self.counting("a").into_iter().step_by(17) {
            let found = ask(stores, &MeterQuestion::Versions(tenant(at), hash(id))).versions;
            let counts = found.counting().find(|(meter, _)| *meter == "a");
            assert_eq!(counts.map(|it| it.1.clone()), Some(version(Some(reading))));
        }
        for at in 0..TENANTS.len() {
            let mut names = BTreeMap::<_, BTreeSet<_>>::new();
            for meter in ["a", "ab", "b"] {
                for (_, _, reading, _) in self.counting(meter).into_iter().filter(|it| it.0 == at) {
                    let own = reading.dimensions.iter().map(|it| it.0.clone());
                    names.entry(meter.to_owned()).or_default().extend(own);
                }
            }
            assert_eq!(ask(stores, &MeterQuestion::Names(tenant(at))).names, names);
        }
    }

    fn check_one(&self, store: &impl Store, turn: usize) {
        let reader = store.reader();
        self.check(std::slice::from_ref(&reader), turn);
        let range = TenantRange {
            prefix: String::new(),
            after: None,
            limit: 3,
        };
        let listed = reader
            .list(&reader.committed(), &range)
            .finish()
            .expect("read");
        let tenants = BTreeSet::from_iter(self.ids.keys().map(|it| tenant(it.0)));
        assert!(
            listed.iter().map(|it| &it.0).eq(tenants.iter().take(3)),
            "{listed:?}"
        );
        assert_eq!(reader.committed().reading_ids(), self.ids.len() as u64);
    }
}

/// The sum of the answers of some partitions.
fn ask(stores: &[impl StoreReader], question: &MeterQuestion) -> Metered {
    let mut sum = Metered::default();
    for store in stores {
        let begun = store.meters(&store.committed(), question);
        sum.add(
            begun.finish().and_then(|it| it.finish()).expect("read"),
            question,
        );
    }
    sum
}

fn pages(stores: &[impl StoreReader], mut asked: PageOf) -> Table {
    let mut table = Table::new();
    loop {
        let page = ask(stores, &MeterQuestion::Page(Box::new(asked.clone()))).page;
        let groups = page
            .tenants
            .values()
            .map(|it| it.groups.len())
            .sum::<usize>();
        assert!(page.tenants.len() <= asked.limits.0 && groups <= asked.limits.1);
        for (tenant, cells) in page.tenants {
            let is_new = asked.after.as_ref().is_none_or(|it| it.tenant != tenant);
            let groups = cells
                .groups
                .into_iter()
                .map(|(key, cells)| (Some(key), cells));
            for (group, cells) in groups.chain(is_new.then_some((None, cells.buckets))) {
                let values = cells
                    .into_iter()
                    .map(|it| asked.aggregate.value(&[it]))
                    .collect();
                assert_eq!(
                    table.insert((tenant.clone(), group), values),
                    None,
                    "on two pages"
                );
            }
        }
        asked.after = page.end;
        if asked.after.is_none() {
            return table;
        }
    }
}

fn posts() -> impl Strategy<Value = Vec<Post>> {
    let values = prop::collection::btree_map("a|ab|b", -3..6_i64, 1..3);
    let dimensions = prop::collection::btree_map("[de]", "x|xx|é", 0..3);
    let time = (0..5_u64, 0..3_u64).prop_map(|(quarter, ms)| quarter * QUARTER_MS + ms * 449_999);
    let reading = (0..3_u64, time, values, dimensions).prop_map(|it| Reading {
        revision: Reverse(it.0),
        time_ms: it.1,
        values: it.2.into_iter().collect(),
        dimensions: it.3.into_iter().collect(),
    });
    let ids = (0..40_u32, 1..25_u32).prop_map(|(id, count)| id..id + count);
    prop::collection::vec(
        (0..TENANTS.len(), ids, prop::option::weighted(0.9, reading)),
        1..5,
    )
}

#[derive(Debug, Clone)]
enum Step {
    Commit(Vec<Post>),
    /// Another replica gets these posts, and the two ingest each other.
    Exchange(Vec<Post>),
    /// The store is divided into two, as by `repartition`.
    Divide,
    Erase(usize),
    Reopen(usize),
    Salvage,
    Freeze,
    Settle,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => posts().prop_map(Step::Commit),
        2 => posts().prop_map(Step::Exchange),
        1 => Just(Step::Divide),
        1 => (0..TENANTS.len()).prop_map(Step::Erase),
        1 => (0..TENANTS.len()).prop_map(Step::Reopen),
        1 => Just(Step::Salvage),
        2 => Just(Step::Freeze),
        1 => Just(Step::Settle),
        3 => Just(Step::Restart),
    ]
}

fn divided(store: &impl StoreReader) -> [DiskStore; 2] {
    [0, 1].map(|half| {
        let (mut part, snapshot) = (open(&SimFiles::new()), store.snapshot().expect("read"));
        part.begin_ingest().expect("begun");
        for group in snapshot.items.chain(snapshot.readings) {
            let mut group = group.expect("read");
            group.hashes.retain(|it| it.0[0] % 2 == half);
            part.ingest(&group.tenant, &group.hashes).expect("taken");
        }
        part.finish_ingest(&Position::default(), true)
            .expect("ingested");
        part
    })
}

fn run(mut store: impl Subject, files: &mut SimFiles, steps: &[Step]) {
    let mut known = Known::default();
    for (turn, step) in steps.iter().enumerate() {
        match step {
            Step::Commit(posts) => known.commit(&mut store, posts),
            Step::Exchange(posts) => {
                let mut other = open(&SimFiles::new());
                known.commit(&mut other, posts);
                ingest_snapshot(&mut other, &store.reader());
                known.check_one(&other, turn);
                ingest_snapshot(&mut store, &other.reader());
            }
            Step::Divide => known.check(
                &divided(&store.reader()).each_ref().map(Store::reader),
                turn,
            ),
            Step::Erase(at) => {
                let mark = TenantItems::mark(&tenant(*at), Partitioning::SINGLE);
                store
                    .insert_all(Partition(0), &[mark], None)
                    .expect("inserted");
                store.commit().expect("committed");
                known.ids.retain(|id, _| id.0 != *at);
                known.erased.insert(*at);
            }
            Step::Reopen(at) => {
                store.purge(Some(&tenant(*at))).expect("begun");
                store.rest();
                known.erased.remove(at);
            }
            Step::Salvage => store = store.salvage(files),
            Step::Freeze => store.checkpoint().expect("frozen"),
            Step::Settle => store.rest(),
            Step::Restart => store = store.restart(files),
        }
        known.check_one(&store, turn);
    }
    store.rest();
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 200, ..ProptestConfig::with_cases(12) })]

    #[test]
    fn meters_answer_as_the_model_does(
        steps in prop::collection::vec(step(), 10..36),
        memory_kib in prop_oneof![Just(8_usize), Just(512)],
    ) {
        let (mut files, memory_bytes_max) = (SimFiles::new(), memory_kib << 10);
        run(MemoryStore::new(SHAPE), &mut files, &steps);
        let options = DiskOptions { memory_bytes_max, ..sample::options() };
        run(open_with(&files, options), &mut files, &steps);
    }
}

#[test]
fn a_fault_at_every_operation_of_a_correction_leaves_it_whole_or_undone() {
    let (first, later) = (
        [(1, 0..9, reading(0, &[("a", 7), ("b", 1)]))],
        [(1, 3..20, reading(1, &[("a", 5)])), (1, 0..1, None)],
    );
    let attempt = |fault| {
        let (files, mut known) = (SimFiles::new(), Known::default());
        let mut store = open(&files);
        known.commit(&mut store, &first);
        let began = files.operations();
        files.inject(fault);
        let inserted = store.insert_all(Partition(0), &groups(&later), None);
        let committed = inserted.and_then(|_| store.commit());
        if committed.as_ref().is_err_and(|it| it.is_full()) {
            known.check_one(&store, 0);
        }
        let _ = store.checkpoint().and_then(|()| store.settle());
        let operations = files.operations() - began;
        drop(store);
        files.crash(&mut Random(operations));
        files.inject(None);
        files.lift_capacity();
        let store = open(&files);
        if committed.is_ok() || store.reader().committed().reading_ids() > 9 {
            known.add(&later);
        }
        known.check_one(&store, 0);
        store.rest();
        operations
    };
    for at in 1..=attempt(None) {
        for fault in [Fault::Crash, Fault::Error, Fault::Full(0)] {
            attempt(Some((fault, at)));
        }
    }
}

#[test]
fn an_id_with_thousands_of_meters_spans_blocks_and_is_voided_in_all() {
    let (mut files, mut known) = (SimFiles::new(), Known::default());
    let mut store = open(&files);
    let posts = (0..4_000).map(|at| (1, 0..2, reading(0, &[(&format!("meter {at}"), 4)])));
    for posts in Vec::from_iter(posts).chunks(1_000) {
        known.commit(&mut store, posts);
    }
    let mut store = store.salvage(&mut files);
    let meters = |store: &DiskStore| {
        ask(&[store.reader()], &MeterQuestion::Names(tenant(1)))
            .names
            .len()
    };
    assert_eq!(meters(&store), 4_000);
    known.commit(&mut store, &[(1, 0..2, None)]);
    assert_eq!(meters(&store), 0);
    store.rest();
}

#[test]
fn a_retry_changes_nothing_and_other_content_is_a_conflict() {
    let mut store = open(&SimFiles::new());
    let mut changes = |post: Post| {
        let changes = store
            .insert_all(Partition(0), &groups(&[post])[1..], None)
            .expect("inserted");
        store.commit().expect("committed");
        (changes, store.reader().stats().conflicts)
    };
    let with = |revision, value| (1, 0..2, reading(revision, &[("a", value)]));
    let found = [with(0, 5), with(0, 5), with(0, 6), with(0, 4), with(1, 9)].map(&mut changes);
    assert_eq!(found, [(2, 0), (0, 0), (0, 2), (2, 4), (2, 4)]);
}

#[test]
fn a_wrong_tally_of_any_section_is_found() {
    for section in &Section::ALL[1..] {
        let mut store = open(&SimFiles::new());
        Known::default().commit(&mut store, &[(1, 0..9, reading(0, &[("a", 7)]))]);
        let (mut key, mut value, version) = (
            Vec::new(),
            Vec::new(),
            version(reading(0, &[("a", 7)]).as_ref()),
        );
        Share::new(TENANTS[1], "a", &version, 1)
            .row(*section, &mut key)
            .put(&mut value);
        let files = Arc::clone(&store.shared.files);
        let mut run = RunWriter::create(files, 99, RunFilter::new(0)).expect("made");
        run.push_bytes(&key, &value).expect("written");
        let run = Arc::new(run.finish().expect("written"));
        assert!(is_ledger_right(&store.reader()).expect("read"));
        store.shared.change_version(|next| next.runs.push(run));
        assert!(
            !is_ledger_right(&store.reader()).expect("read"),
            "{section:?}"
        );
    }
}

#[test]
fn after_the_loss_of_any_block_posting_again_gives_the_right_sums() {
    let posts = [
        (1, 0..300, reading(0, &[("a", 7)])),
        (2, 0..300, reading(1, &[("a", 1)])),
    ];
    let mut warned = 0;
    for block in 1.. {
        let (files, mut known) = (SimFiles::new(), Known::default());
        let mut store = open(&files);
        known.commit(&mut store, &posts);
        store
            .checkpoint()
            .and_then(|()| store.settle())
            .expect("flushed");
        let run = Arc::clone(&store.shared.version().runs[0]);
        if block > run.blocks() + run.rows.blocks() {
            break;
        }
        let file = (&files as &dyn Files).open_file(&crate::disk::run::name(run.number));
        file.and_then(|it| it.write_at(b"rot", block * 4_096 + 99))
            .expect("written");
        drop((store, run));
        let (told, mut store) = salvage(&files);
        store.rest();
        if !told.may_lack_readings {
            known.check_one(&store, 0);
        }
        assert_eq!(told.items_lost, told.reading_ids_restored);
        warned += u32::from(told.may_lack_readings);
        known.commit(&mut store, &posts);
        known.check_one(&store, 0);
    }
    assert!(warned > 1);
}

#[test]
fn salvage_tells_of_readings_of_which_nothing_is_left() {
    let files = SimFiles::new();
    let mut store = open(&files);
    Known::default().commit(&mut store, &[(1, 0..300, reading(0, &[("a", 7)]))]);
    store.checkpoint().expect("flushed");
    store.settle().expect("flushed");
    let name = crate::disk::run::name(store.shared.version().runs[0].number);
    drop(store);
    (&files as &dyn Files).remove_file(&name).expect("removed");
    assert!(salvage(&files).0.may_lack_readings);
}
