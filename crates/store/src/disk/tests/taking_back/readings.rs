//! Readings, their corrections and their voids, against a naive model.
//!
//! Invariant: the model keeps every version as numbers and texts, and applies the rule when it is
//! asked. It shares no code with records, lines or summaries.

mod estimates;
mod following;
mod many_groups;
mod many_tenants;
mod stored_once;
mod totals;
mod wide_ids;

use std::cmp::Reverse;

use proptest::prelude::*;

use self::estimates::Stage;
use super::histories::{Subject, ingest_snapshot};
use super::*;
use crate::disk::chunk::ChunkKind;
use crate::disk::chunk::codec::Encoder;
use crate::disk::chunk::dimensions::SplitChunk;
use crate::disk::chunk::summary::Summary;
use crate::disk::is_ledger_right;
use crate::disk::meters::answer::Begun;
use crate::disk::run::chunk_rows::{Bounds, StoredChunk};
use crate::disk::run::filters::RunFilter;
use crate::disk::run::section::shape_key;
use crate::disk::run::writer::RunWriter;
use crate::disk::sim_disk::{DiskFault, Random};
use crate::disk::tests::salvage::salvage;
use crate::fs::vfs::Files;
use crate::memory::MemoryStore;
use headcount_model::{
    Aggregate, Chunk, ChunkRow, Decimal, Digest, DistinctOf, EntryHasher, Horizon, ListEntry,
    ListOf, MeterAnswer, MeterPageQuery, MeterQuestion, Order, Period, ReadingBatch, Subset,
    TenantSpan, Version,
};

const QUARTER_MS: u64 = 900_000;
/// Periods of two buckets: on quarter-hours, and between them.
const BOUNDARIES_MS: [[u64; 3]; 3] = [
    [QUARTER_MS, 2 * QUARTER_MS, 4 * QUARTER_MS],
    [449_999, QUARTER_MS + 450_000, 4 * QUARTER_MS + 1],
    [0, 3 * QUARTER_MS - 2, 9 * QUARTER_MS],
];

fn hash(id: u32) -> ItemHash {
    ItemHash::of_id(&id.to_string())
}

/// Its fields are in the order of the rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Reading {
    revision: Reverse<u64>,
    time_ms: u64,
    /// In quarters of a unit.
    values: Vec<(String, i64)>,
    dimensions: Vec<(String, String)>,
    /// Whether its post brings the text of the id.
    has_id: bool,
}

/// The place of a tenant, ids, and their version; `None` voids them.
type Post = (usize, Range<u32>, Option<Reading>);

fn amount(quarters: i64) -> Decimal {
    Decimal::value(&format!("{}e-2", 25 * quarters)).expect("valid")
}

fn version(reading: Option<&Reading>) -> Version {
    reading.map_or_else(Version::void, |reading| {
        let mut values = Vec::from_iter(
            reading
                .values
                .iter()
                .map(|(name, units)| (name, amount(*units))),
        );
        Version::new(
            (reading.revision.0, reading.time_ms),
            &mut values,
            &mut reading.dimensions.clone(),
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
            .map(|(name, units)| ((*name).to_owned(), *units))
            .collect(),
        dimensions: vec![("d".to_owned(), "x".repeat(revision as usize + 1))],
        has_id: true,
    })
}

fn batch_of(posts: &[Post]) -> ReadingBatch {
    let mut batch = ReadingBatch::new();
    for (at, ids, reading) in posts {
        let version = version(reading.as_ref());
        let has_id = reading.iter().any(|reading| reading.has_id);
        for id in ids.clone() {
            let text = if has_id {
                id.to_string()
            } else {
                String::new()
            };
            batch.add(tenant(*at).tenant(), hash(id), &text, &version);
        }
    }
    batch
}

/// Inserts one reading with its id.
fn insert_one(store: &mut impl Store, tenant: &TenantName, id: u32, version: &Version) {
    let mut batch = ReadingBatch::new();
    batch.add(tenant.tenant(), hash(id), &id.to_string(), version);
    store.insert_readings(&batch).expect("inserted");
}

fn passes(reading: &Reading, filter: &BTreeMap<String, BTreeSet<String>>) -> bool {
    (filter.iter()).all(|(name, wanted)| wanted.contains(&dimension(reading, name)))
}

fn dimension(reading: &Reading, name: &String) -> String {
    let found = reading
        .dimensions
        .iter()
        .find(|dimension| dimension.0 == *name);
    found
        .map(|dimension| dimension.1.clone())
        .unwrap_or_default()
}

fn filter(turn: usize) -> BTreeMap<String, BTreeSet<String>> {
    let wanted = [&[][..], &["", "x"], &["xx"]][turn % 3];
    let wanted = BTreeSet::from_iter(wanted.iter().map(|text| (*text).to_owned()));
    BTreeMap::from_iter(Some(("d".to_owned(), wanted)).filter(|filter| !filter.1.is_empty()))
}

/// The version of an id that counts in a meter, with its value.
fn winner<'r>(all: &'r BTreeSet<Option<Reading>>, meter: &str) -> Option<(&'r Reading, i64)> {
    let valued = all.iter().flatten().filter_map(|reading| {
        let (_, value) = reading.values.iter().find(|pair| pair.0 == meter)?;
        Some((reading, *value))
    });
    valued.min_by_key(|(reading, _)| reading.stage())
}

#[derive(Default, Clone)]
struct Known {
    ids: BTreeMap<(usize, u32), BTreeSet<Option<Reading>>>,
    erased: BTreeSet<usize>,
    /// The model never expires anything. It only is not asked about earlier times.
    horizon: Horizon,
}

/// By tenant and group, the value of each bucket and the total. A tenant's own row has no group.
type Table = BTreeMap<(TenantName, Option<Vec<String>>), Vec<Option<Decimal>>>;

impl Known {
    fn add(&mut self, posts: &[Post]) {
        for (at, ids, reading) in posts.iter().filter(|post| !self.erased.contains(&post.0)) {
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
            store.insert_readings(&batch_of(batch)).expect("inserted");
        }
        store.commit().expect("committed");
        self.add(posts);
    }

    fn expire(&mut self, store: &mut impl Store, before_ms: u64) {
        let keys = TenantItems::horizon(Horizon::at_ms(before_ms), Partitioning::SINGLE);
        store.insert_all(&[keys], None).expect("inserted");
        self.horizon = self.horizon.max(Horizon::at_ms(before_ms));
    }

    fn boundaries_ms(&self, turn: usize) -> [u64; 3] {
        BOUNDARIES_MS[turn % 3].map(|time_ms| time_ms.max(self.horizon.ms()))
    }

    fn meters(&self) -> BTreeSet<&str> {
        let readings = self.ids.values().flatten().flatten();
        let values = readings.flat_map(|reading| &reading.values);
        values.map(|(meter, _)| meter.as_str()).collect()
    }

    /// What counts in a meter: tenant, id, reading and value.
    fn counting(&self, meter: &str) -> Vec<(usize, u32, &Reading, i64)> {
        let kept = self.ids.iter().filter(|(_, all)| !all.contains(&None));
        let first = kept.filter_map(|((at, id), all)| {
            let (reading, value) = winner(all, meter)?;
            reading.is_listed(all).then_some((*at, *id, reading, value))
        });
        first.collect()
    }

    /// Whether what counts for an id, with this value, is in a subset.
    fn is_in(&self, subset: Subset, id: (usize, u32), reading: &Reading, value: i64) -> bool {
        let winners = reading.values.iter();
        let winners = winners.filter_map(|(meter, _)| winner(&self.ids[&id], meter));
        let own = winners.filter(|(winner, _)| *winner == reading);
        subset.is_all() || reading.is_in(subset, value, &Vec::from_iter(own.map(|own| own.1)))
    }

    fn table(&self, asked: &MeterPageQuery) -> Table {
        let mut all = BTreeMap::<_, [Vec<(&Reading, i64, Digest)>; 3]>::new();
        for (at, id, reading, value) in self.counting(&asked.meter) {
            let text = |name| dimension(reading, name);
            all.entry((tenant(at), None)).or_default();
            let mut buckets = asked.instants_ms.windows(2);
            let bucket =
                buckets.position(|bounds| (bounds[0]..bounds[1]).contains(&reading.time_ms));
            let passes = passes(reading, &asked.filter)
                && self.is_in(asked.subset, (at, id), reading, value);
            let group = (!asked.by.is_empty()).then(|| asked.by.iter().map(text).collect());
            for group in BTreeSet::from([None, group]) {
                if let Some(bucket) = bucket.filter(|_| passes) {
                    let points = all.entry((tenant(at), group)).or_default();
                    let point = (reading, value, self.digest((at, id), reading, value));
                    [bucket, 2]
                        .into_iter()
                        .for_each(|cell| points[cell].push(point));
                }
            }
        }
        let value = |points: Vec<(&Reading, i64, Digest)>| {
            let values = points.iter().map(|(_, value, _)| *value);
            match asked.aggregate {
                Aggregate::Sum => Some(amount(values.sum())),
                Aggregate::Count => Some((points.len() as i64).into()),
                Aggregate::Max => values.max().map(amount),
                Aggregate::Latest => {
                    let timed = points
                        .iter()
                        .map(|(reading, value, _)| (reading.time_ms, *value));
                    timed.max().map(|(_, value)| amount(value))
                }
                Aggregate::Distinct => {
                    let name = &asked.distinct.as_ref()?.name;
                    let texts = points.iter().map(|(reading, ..)| dimension(reading, name));
                    Some(
                        (BTreeSet::from_iter(texts.filter(|text| !text.is_empty())).len() as i64)
                            .into(),
                    )
                }
                Aggregate::Digest => Some(
                    points
                        .iter()
                        .fold(Digest::default(), |sum, (.., digest)| sum + *digest)
                        .into(),
                ),
            }
        };
        let each = all
            .into_iter()
            .filter(|((tenant, _), _)| asked.tenants.iter().any(|span| span.has(tenant.as_str())))
            .map(|(key, cells)| (key, cells.map(value).into()));
        each.collect()
    }

    fn digest(&self, key @ (_, id): (usize, u32), reading: &Reading, value: i64) -> Digest {
        let has_id = self.ids[&key].iter().flatten().any(|posted| posted.has_id);
        let id = if has_id {
            id.to_string()
        } else {
            String::new()
        };
        let dimensions = reading
            .dimensions
            .iter()
            .map(|(name, text)| (&**name, &**text));
        let mut hasher = EntryHasher::default();
        hasher.start(&id, (reading.revision.0, reading.time_ms), dimensions);
        hasher.digest(amount(value))
    }

    /// The least limit of a page that a test has time for.
    fn page_min(&self) -> usize {
        1 + self.ids.len() / 100
    }

    fn list(&self, asked: &ListOf) -> Vec<ListEntry> {
        let mut entries = BTreeMap::<_, Vec<_>>::new();
        let is_asked = |meter: &&str| asked.meters.is_empty() || asked.meters.contains(*meter);
        for meter in self.meters().into_iter().filter(is_asked) {
            for (at, id, reading, value) in self.counting(meter) {
                if tenant(at) == asked.tenant
                    && asked.times_ms.contains(&reading.time_ms)
                    && passes(reading, &asked.filter)
                {
                    let values = entries.entry((at, id, reading)).or_default();
                    values.push((meter.to_owned(), value));
                }
            }
        }
        let mut entries = Vec::from_iter(entries);
        entries.sort_by_cached_key(|((_, id, reading), values)| {
            (reading.time_ms, hash(*id), values.clone())
        });
        if asked.order == Order::Desc {
            entries.reverse();
        }
        let entry = |((at, id, reading), values): ((usize, u32, &Reading), _)| ListEntry {
            hash: hash(id),
            id: (self.ids[&(at, id)]
                .iter()
                .flatten()
                .any(|reading| reading.has_id))
            .then(|| id.to_string().into()),
            version: version(Some(&Reading {
                values,
                ..reading.clone()
            })),
        };
        entries.into_iter().map(entry).collect()
    }

    fn check_lists(&self, stores: &[impl StoreReader], turn: usize) {
        for (at, turn) in (0..TENANTS.len()).zip(turn..) {
            let [from, _, to] = self.boundaries_ms(turn / 2);
            let meters = [&[][..], &[], &["a"], &["ab", "b"]][turn / 3 % 4];
            let mut asked = ListOf {
                tenant: tenant(at),
                times_ms: from..to,
                meters: meters.iter().map(|meter| (*meter).to_owned()).collect(),
                filter: if turn % 3 == 1 {
                    estimates::marked()
                } else {
                    filter(turn / 5)
                },
                order: [Order::Asc, Order::Desc][turn % 2],
                after: None,
                limit: [1, 7, 500][turn % 3] * self.page_min(),
                bytes_max: usize::MAX,
            };
            let expected = self.list(&asked);
            let mut listed = Vec::new();
            while listed.is_empty() || asked.after.is_some() {
                let mut page = ask(stores, &MeterQuestion::List(Box::new(asked.clone()))).list;
                page.truncate(asked.limit);
                assert!(page.end.is_none() || page.entries.len() == asked.limit);
                listed.push(page.entries);
                asked.after = page.end;
            }
            assert_eq!(listed.concat(), expected, "{asked:?}");
        }
    }

    /// The second read seeds or uses the running totals that the first read lacked.
    fn check_twice(&self, stores: &[impl StoreReader], asked: &MeterPageQuery) {
        let counting = self.counting(&asked.meter).into_iter();
        let unexpired = counting.filter(|(_, _, reading, _)| reading.time_ms >= self.horizon.ms());
        let tenants = BTreeSet::from_iter(unexpired.map(|(at, ..)| tenant(at)));
        let nothing = vec![asked.aggregate.value(&[]); 3];
        // Until a purge, a tenant whose readings have all expired may be listed without amounts.
        let certain = |mut table: Table| {
            table.retain(|(tenant, _), values| {
                self.horizon.is_none() || tenants.contains(tenant) || *values != nothing
            });
            table
        };
        let expected = certain(self.table(asked));
        for read in 1..=2 {
            assert_eq!(
                certain(pages(stores, asked.clone())),
                expected,
                "{read}: {asked:?}"
            );
        }
    }

    /// Reads what running totals can answer. The period changes rarely, so that they meet later
    /// commits, compactions and purges.
    fn check_cached(&self, stores: &[impl StoreReader], turn: usize) {
        let [from, _, to] = self.boundaries_ms(turn / 4);
        let grouped = MeterPageQuery {
            meter: ["a", "a", "ab"][turn % 3].to_owned(),
            aggregate: [Aggregate::Sum, Aggregate::Count][turn % 2],
            by: vec![["d", "d", "e"][turn / 2 % 3].to_owned()],
            limits: (9, 2 * self.page_min()),
            subset: [Subset::Usage, Subset::All, Subset::Positive][turn / 4 % 3],
            ..total_between(from, to)
        };
        let filtered = MeterPageQuery {
            by: grouped.by[..turn / 3 % 2].to_vec(),
            filter: filter(1 + turn / 2 % 2),
            ..grouped.clone()
        };
        let distinct = MeterPageQuery {
            aggregate: Aggregate::Distinct,
            distinct: Some(DistinctOf {
                name: grouped.by[0].clone(),
                members_max: [9_000, 2][turn / 3 % 2],
                is_whole: false,
            }),
            by: Vec::new(),
            ..grouped.clone()
        };
        let of_one = |asked: &MeterPageQuery| MeterPageQuery {
            tenants: vec![TenantSpan::One(tenant(1 + turn % 2))],
            ..asked.clone()
        };
        let total = MeterPageQuery {
            by: Vec::new(),
            ..of_one(&grouped)
        };
        for asked in [
            total,
            filtered.clone(),
            of_one(&filtered),
            grouped,
            distinct,
        ] {
            self.check_twice(stores, &asked);
        }
    }

    fn check(&self, stores: &[impl StoreReader], turn: usize) {
        let names = |text: &str| Vec::from_iter(text.split_terminator(',').map(str::to_owned));
        for (at, aggregate) in (turn..).zip(Aggregate::ALL) {
            let boundaries = self.boundaries_ms(at + turn / 4);
            let asked = MeterPageQuery {
                tenants: vec![
                    TenantSpan::One(tenant(0)),
                    TenantSpan::Prefix("a".to_owned()),
                ],
                meter: ["a", "ab"][turn % 2].to_owned(),
                aggregate: *aggregate,
                distinct: (*aggregate == Aggregate::Distinct).then(|| DistinctOf {
                    name: ["d", "e"][turn / 2 % 2].to_owned(),
                    members_max: [1, 9_000][turn / 5 % 2],
                    is_whole: false,
                }),
                period: Period::new(boundaries.map(Quarter::of_ms).into()).expect("valid"),
                instants_ms: boundaries.into(),
                by: names(["", "d", "e,d", "e", ""][at % 5]),
                filter: filter(at / 2),
                subset: [Subset::Usage, Subset::Reports, Subset::All][turn / 2 % 3],
                after: None,
                limits: [(1, self.page_min()), (2, 3 * self.page_min()), (9, 99)][at / 3 % 3],
                top: None,
            };
            self.check_twice(stores, &asked);
        }
        self.check_cached(stores, turn);
        self.check_lists(stores, turn);
        self.check_lookups(stores);
        self.check_reserving(stores);
        self.check_names(stores, self.horizon.is_none());
        if let Some(from_ms) = self.horizon.ms().checked_sub(1) {
            let refused = ask(stores, &total_between(from_ms, 9 * QUARTER_MS).into());
            assert_eq!(
                (refused.horizon, refused.page.tenants.len()),
                (self.horizon, 0)
            );
        }
    }

    fn check_lookups(&self, stores: &[impl StoreReader]) {
        for (at, id, reading, _) in self.counting("a").into_iter().step_by(17) {
            let found = ask(stores, &MeterQuestion::Versions(tenant(at), hash(id)));
            let counts = found.versions.counting().find(|(meter, _)| *meter == "a");
            let counts = counts.map(|counting| counting.1);
            let posted = version(Some(reading));
            let only_a = |version: &Version| version.only_in(|meter| meter == "a");
            if reading.time_ms < self.horizon.ms() && reading.stage() == Stage::Estimate {
                assert_eq!(counts, None);
            } else if reading.time_ms < self.horizon.ms() {
                assert_eq!(
                    (counts, found.expired[&hash(id)]["a"]),
                    (None, reading.revision.0)
                );
            } else if self.horizon.is_none() {
                assert_eq!(counts, Some(&posted));
            } else {
                assert_eq!(counts.and_then(only_a), only_a(&posted));
            }
        }
    }

    /// Until a purge, the names of expired readings may be listed too.
    fn check_names(&self, stores: &[impl StoreReader], is_purged: bool) {
        for at in 0..TENANTS.len() {
            let mut names = BTreeMap::<_, BTreeSet<_>>::new();
            for meter in self.meters() {
                for (_, _, reading, _) in self
                    .counting(meter)
                    .into_iter()
                    .filter(|counting| counting.0 == at && counting.2.time_ms >= self.horizon.ms())
                {
                    let own = reading
                        .dimensions
                        .iter()
                        .map(|dimension| dimension.0.clone());
                    names.entry(meter.to_owned()).or_default().extend(own);
                }
            }
            let found = ask(stores, &MeterQuestion::Names(tenant(at))).names;
            assert!(
                names
                    .iter()
                    .all(|(meter, own)| own.is_subset(&found[meter]))
            );
            assert!(found == names || !is_purged, "{found:?}, {names:?}");
        }
    }

    fn check_one(&self, store: &impl Store, turn: usize) {
        let reader = store.reader();
        self.check(std::slice::from_ref(&reader), turn);
        self.check_totals(store, turn);
        let range = TenantRange {
            prefix: String::new(),
            after: None,
            limit: 3,
        };
        let listed = reader
            .list(&reader.committed(), &range)
            .finish()
            .expect("read");
        let tenants = BTreeSet::from_iter(self.ids.keys().map(|key| tenant(key.0)));
        assert!(
            listed.iter().map(|row| &row.0).eq(tenants.iter().take(3)),
            "{listed:?}"
        );
        assert_eq!(reader.committed().reading_ids(), self.ids.len() as u64);
    }
}

/// The sum of the meter `a` of all tenants, in one bucket.
fn total_between(from_ms: u64, to_ms: u64) -> MeterPageQuery {
    MeterPageQuery {
        tenants: vec![TenantSpan::Prefix(String::new())],
        meter: "a".to_owned(),
        aggregate: Aggregate::Sum,
        distinct: None,
        period: Period::new([from_ms, to_ms].map(Quarter::of_ms).into()).expect("valid"),
        instants_ms: vec![from_ms, to_ms],
        by: Vec::new(),
        filter: BTreeMap::new(),
        subset: Subset::All,
        after: None,
        limits: (9, 99),
        top: None,
    }
}

/// The sum of the answers of some partitions.
fn ask(stores: &[impl StoreReader], question: &MeterQuestion) -> MeterAnswer {
    let mut sum = MeterAnswer::default();
    for store in stores {
        let begun = store.meters(&store.committed(), question, std::sync::Arc::new(|| false));
        sum.add(
            begun.finish().and_then(|scan| scan.finish()).expect("read"),
            question,
        );
    }
    sum
}

fn pages(stores: &[impl StoreReader], mut asked: MeterPageQuery) -> Table {
    let mut table = Table::new();
    loop {
        let mut page = ask(stores, &asked.clone().into()).page;
        if let Some(DistinctOf { members_max, .. }) = &mut asked.distinct {
            // With the least room that fits a tenant, pages end early.
            if page.too_large.is_some() {
                *members_max *= 2;
                continue;
            }
            let members = page
                .tenants
                .values()
                .map(|cells| cells.values.members().len());
            assert!(members.sum::<usize>() <= *members_max * stores.len());
            page.count_values();
        }
        let groups = page
            .tenants
            .values()
            .map(|cells| cells.groups.len())
            .sum::<usize>();
        assert!(page.tenants.len() <= asked.limits.0 && groups <= asked.limits.1);
        for (tenant, cells) in page.tenants {
            let is_new = asked
                .after
                .as_ref()
                .is_none_or(|cursor| cursor.tenant != tenant);
            let groups = cells
                .groups
                .iter()
                .map(|(key, cells)| (Some(headcount_model::split_group_key(key)), cells.to_vec()));
            for (group, cells) in groups.chain(is_new.then_some((None, cells.buckets))) {
                let values = [&cells[..1], &cells[1..asked.period.buckets()], &cells]
                    .map(|cells| asked.aggregate.value(cells))
                    .into();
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
    let reading = (0..3_u64, time, values, dimensions, any::<bool>()).prop_map(|fields| Reading {
        revision: Reverse(fields.0),
        time_ms: fields.1,
        values: fields.2.into_iter().collect(),
        dimensions: fields.3.into_iter().collect(),
        has_id: fields.4,
    });
    let reading = (reading, 0..16_u8).prop_map(|(reading, number)| reading.into_step(number));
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
    Purge,
    /// A horizon arrives between these posts: in one commit, or at another replica.
    Expire {
        before_ms: u64,
        posts: Vec<Post>,
        is_elsewhere: bool,
    },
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
        1 => Just(Step::Purge),
        1 => Just(Step::Salvage),
        2 => Just(Step::Freeze),
        1 => Just(Step::Settle),
        3 => Just(Step::Restart),
    ]
}

/// Every post brings its id: a stub drops the text, which a later post without one cannot restore.
fn expiring_step() -> impl Strategy<Value = Step> {
    let instants = prop::sample::select(vec![1, 449_999, 450_000, QUARTER_MS, QUARTER_MS + 1]);
    let expire = (instants, posts(), any::<bool>()).prop_map(|(before_ms, posts, is_elsewhere)| {
        Step::Expire {
            before_ms,
            posts,
            is_elsewhere,
        }
    });
    prop_oneof![8 => step(), 2 => expire, 1 => Just(Step::Purge)].prop_map(|mut step| {
        if let Step::Commit(posts) | Step::Exchange(posts) | Step::Expire { posts, .. } = &mut step
        {
            let readings = posts.iter_mut().flat_map(|post| &mut post.2);
            readings.for_each(|reading| reading.has_id = true);
        }
        step
    })
}

fn expire_amid(known: &mut Known, store: &mut impl Store, before_ms: u64, posts: &[Post]) {
    let (earlier, later) = posts.split_at(posts.len() / 2);
    store.insert_readings(&batch_of(earlier)).expect("inserted");
    known.add(earlier);
    known.expire(store, before_ms);
    known.commit(store, later);
}

fn divided(store: &impl StoreReader) -> [DiskStore; 2] {
    [0, 1].map(|half| {
        let mut part = open(&SimFiles::new());
        let snapshot = store.snapshot().expect("read");
        part.begin_ingest().expect("begun");
        for group in snapshot.items {
            let mut group = group.expect("read");
            group
                .hashes
                .retain(|hash| hash.0[0] % 2 == half || group.tenant.horizon().is_some());
            part.ingest(&group.tenant, &group.hashes).expect("taken");
        }
        for readings in snapshot.readings {
            let readings = readings.expect("read");
            let own = readings.iter().filter(|(_, row)| row.hash.0[0] % 2 == half);
            part.ingest_readings(&own.collect()).expect("taken");
        }
        part.finish_ingest(&Position::default(), true)
            .expect("ingested");
        part
    })
}

fn checksum(store: &impl Store) -> u64 {
    crate::verify::recount(&store.reader())
        .expect("read")
        .checksum
}

fn take_step<S: Subject>(
    mut store: S,
    files: &mut SimFiles,
    known: &mut Known,
    (turn, step): (usize, &Step),
) -> S {
    match step {
        Step::Commit(posts) => known.commit(&mut store, posts),
        Step::Exchange(posts) => {
            let mut other = open(&SimFiles::new());
            known.commit(&mut other, posts);
            ingest_snapshot(&mut other, &store.reader());
            known.check_one(&other, turn);
            ingest_snapshot(&mut store, &other.reader());
            assert_eq!(checksum(&store), checksum(&other));
        }
        Step::Expire {
            before_ms,
            posts,
            is_elsewhere,
        } => {
            if *is_elsewhere {
                let mut other = open(&SimFiles::new());
                expire_amid(known, &mut other, *before_ms, posts);
                ingest_snapshot(&mut store, &other.reader());
            } else {
                expire_amid(known, &mut store, *before_ms, posts);
            }
        }
        Step::Divide => known.check(
            &divided(&store.reader()).each_ref().map(Store::reader),
            turn,
        ),
        Step::Erase(at) => {
            let mark = TenantItems::mark(&tenant(*at), Partitioning::SINGLE);
            store.insert_all(&[mark], None).expect("inserted");
            store.commit().expect("committed");
            known.ids.retain(|id, _| id.0 != *at);
            known.erased.insert(*at);
        }
        Step::Reopen(at) => {
            store.purge(Some(&tenant(*at))).expect("begun");
            store.rest();
            known.erased.remove(at);
        }
        Step::Purge => store.purge_readings().expect("begun"),
        Step::Salvage => store = store.salvage(files),
        Step::Freeze => store.checkpoint().expect("frozen"),
        Step::Settle => store.rest(),
        Step::Restart => store = store.restart(files),
    }
    store
}

fn run(mut store: impl Subject, files: &mut SimFiles, steps: &[Step]) {
    let mut known = Known::default();
    for (turn, step) in steps.iter().enumerate() {
        store = take_step(store, files, &mut known, (turn, step));
        known.check_one(&store, turn);
    }
    store.rest();
    store.purge_readings().expect("begun");
    store.rest();
    known.check_names(&[store.reader()], true);
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 200, ..ProptestConfig::with_cases(12) })]

    #[test]
    fn meters_answer_as_the_model_does(
        steps in prop::collection::vec(step(), 10..36),
        memory_kib in prop_oneof![Just(8_usize), Just(512)],
    ) {
        let mut files = SimFiles::new();
        let memory_bytes_max = memory_kib << 10;
        run(MemoryStore::default(), &mut files, &steps);
        let options = DiskOptions { memory_bytes_max, ..sample::options() };
        run(open_with(&files, options), &mut files, &steps);
    }

    #[test]
    fn an_expiry_changes_no_answer_from_its_horizon_on(
        steps in prop::collection::vec(expiring_step(), 10..30),
        memory_kib in prop_oneof![Just(8_usize), Just(512)],
    ) {
        let mut files = SimFiles::new();
        let memory_bytes_max = memory_kib << 10;
        run(MemoryStore::default(), &mut files, &steps);
        let options = DiskOptions { memory_bytes_max, ..sample::options() };
        run(open_with(&files, options), &mut files, &steps);
    }
}

#[test]
fn a_fault_at_every_operation_of_a_correction_leaves_it_whole_or_undone() {
    // With less memory, what it displaces does not fit, and it is committed as an ingest.
    for (memory_kib, journaled) in [(512, 1), (8, 0)] {
        correct_with_faults(memory_kib << 10, journaled);
    }
}

fn correct_with_faults(memory_bytes_max: usize, journaled: u64) {
    let first = [(1, 0..9, reading(0, &[("a", 7), ("b", 1)]))];
    let later = [(1, 3..20, reading(1, &[("a", 5)])), (1, 0..1, None)];
    let options = DiskOptions {
        memory_bytes_max,
        ..sample::options()
    };
    let attempt = |fault| {
        let files = SimFiles::new();
        let mut known = Known::default();
        let mut store = open_with(&files, options);
        known.commit(&mut store, &first);
        let began = files.operations();
        files.inject(fault);
        let inserted = store.insert_readings(&batch_of(&later));
        let committed = inserted.and_then(|_| store.commit());
        assert!(committed.is_err() || store.commit == 1 + journaled);
        if committed.as_ref().is_err_and(|error| error.is_full()) {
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
        for fault in [DiskFault::Crash, DiskFault::Error, DiskFault::Full(0)] {
            attempt(Some((fault, at)));
        }
    }
}

#[test]
fn an_id_with_thousands_of_meters_spans_blocks_and_is_voided_in_all() {
    let mut files = SimFiles::new();
    let mut known = Known::default();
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
            .insert_readings(&batch_of(&[post]))
            .expect("inserted")
            .changed;
        store.commit().expect("committed");
        (changes, store.reader().stats().conflicts)
    };
    let with = |revision, value| (1, 0..2, reading(revision, &[("a", value)]));
    let found = [with(0, 5), with(0, 5), with(0, 6), with(0, 4), with(1, 9)].map(&mut changes);
    assert_eq!(found, [(2, 0), (0, 0), (0, 2), (2, 4), (2, 4)]);
}

/// Readings over six quarter-hours. Those of tenant 2 have one dimension that rarely repeats.
fn many(at: usize, ids: Range<u32>, revision: u64) -> Vec<Post> {
    let post = |id: u32| {
        let mixed = u64::from(id + 1) * 2_654_435_761 * (revision + 1);
        let mut made = reading(revision, &[("a", (mixed % 97) as i64 - 9), ("ab", 1)])?;
        // A third share their millisecond with many others.
        made.time_ms = mixed / 7 % (6 * QUARTER_MS) / [1, 1, QUARTER_MS][id as usize % 3];
        made.values.truncate(1 + id as usize % 2);
        made.dimensions[0].1 = match at {
            2 => (mixed % 700).to_string(),
            _ => "x".repeat(1 + id as usize % 2),
        };
        made.dimensions
            .extend((!id.is_multiple_of(7)).then(|| ("e".to_owned(), (id % 3).to_string())));
        made.has_id = !id.is_multiple_of(5);
        Some(made)
    };
    ids.map(|id| (at, id..id + 1, post(id))).collect()
}

#[test]
fn summaries_and_many_chunks_answer_as_the_model_does() {
    let files = SimFiles::new();
    let mut known = Known::default();
    let options = roomy_options();
    let mut store = open_with(&files, options);
    let rounds = [
        [many(1, 0..2_500, 0), many(2, 0..1_200, 0)].concat(),
        [many(1, 2_000..3_000, 1), vec![(2, 0..700, None)]].concat(),
        many(2, 600..1_500, 2),
        vec![(1, 100..400, None)],
    ];
    for (round, posts) in rounds.iter().enumerate() {
        known.commit(&mut store, posts);
        known.check_one(&store, 4 * round);
        store.checkpoint().expect("frozen");
        store.rest();
        known.check_one(&store, 4 * round + 1);
    }
    assert_eq!(store.shared.version().runs.len(), 1, "compacted");
    (0..6).for_each(|turn| known.check_one(&store, turn));
    // Few negative lines, so that most summaries stay usable.
    known.commit(
        &mut store,
        &[many(1, 500..505, 3), many(2, 900..903, 3)].concat(),
    );
    (6..11).for_each(|turn| known.check_one(&store, turn));
    // The horizon cuts through chunks and summaries.
    expire_amid(
        &mut known,
        &mut store,
        QUARTER_MS + 7,
        &[(1, 400..600, None)],
    );
    known.check_one(&store, 11);
    store.purge_readings().expect("begun");
    store.rest();
    known.check_one(&store, 12);
}

#[test]
fn a_repeated_total_needs_no_disk_while_posts_fill_the_memtable() {
    let options = roomy_options();
    let mut store = open_with(&SimFiles::new(), options);
    let mut known = Known::default();
    known.commit(&mut store, &many(1, 0..600, 0));
    store.checkpoint().expect("frozen");
    store.rest();
    for round in 0..8 {
        // Half of them correct earlier readings.
        let ids = 400 + 200 * round..800 + 200 * round;
        known.commit(&mut store, &many(1, ids, 1 + u64::from(round)));
        for filter in [Default::default(), filter(2)] {
            let asked = MeterPageQuery {
                tenants: vec![TenantSpan::One(tenant(1))],
                filter,
                limits: (1, 9),
                ..total_between(0, 9 * QUARTER_MS)
            };
            known.check_twice(&[store.reader()], &asked);
            let version = store.shared.version();
            let mut begun = Begun::new(asked.into(), &store.reader().committed());
            begun.add(&version.memtable.read().meters);
            let scanned = begun.finish(&version.runs, &|_| false).expect("read");
            begun.snapshot_totals(&store.shared.totals);
            assert_eq!(begun.finish_quickly(&version.runs), scanned);
        }
    }
}

#[test]
fn a_long_read_starts_again_only_if_it_may_not_continue() {
    let mut store = open(&SimFiles::new());
    Known::default().commit(&mut store, &[(1, 0..6_000, reading(0, &[("a", 7)]))]);
    let question = MeterQuestion::from(MeterPageQuery {
        aggregate: Aggregate::Latest,
        ..total_between(0, 2 * QUARTER_MS)
    });
    let reader = store.reader();
    let [restarted, continued] = [false, true].map(|may| {
        let begun = reader.meters(&reader.committed(), &question, Arc::new(move || may));
        let scan = begun.finish().expect("read");
        assert_eq!(matches!(scan, crate::usage::Scan::Done(_)), may);
        scan.finish().expect("read")
    });
    assert_eq!(restarted, continued);
}

/// Such a read works in many windows of time, each of which cuts every chunk of the memtable.
#[test]
fn corrections_out_of_time_order_are_not_read_again_for_each_window() {
    let options = DiskOptions {
        memory_bytes_max: 16 << 20,
        ..sample::options()
    };
    let mut store = open_with(&SimFiles::new(), options);
    let mut known = Known::default();
    for revision in 0..2 {
        known.commit(&mut store, &many(1, 0..2_048, revision));
    }
    let asked = MeterPageQuery {
        aggregate: Aggregate::Max,
        ..total_between(0, 9 * QUARTER_MS)
    };
    known.check_twice(&[store.reader()], &asked);
    let mut begun = Begun::new(asked.into(), &store.reader().committed());
    begun.add(&store.shared.version().memtable.read().meters);
    let lines = 3 * 2_048;
    let found = begun.finish(&[], &|rows| rows > 6 * lines).expect("read");
    assert_eq!(found.map(|found| found.page.tenants.len()), Some(1));
}

#[test]
fn a_wrong_shape_line_or_summary_is_found() {
    let version = version(reading(0, &[("a", 7)]).as_ref());
    let mut buffer = Vec::new();
    let line = ChunkRow::new(hash(0), "0", &version, &mut buffer);
    let stored = |kind, rows: &[ChunkRow<'_>]| {
        let mut chunk = Chunk::default();
        let mut summary = Summary::with_digests();
        rows.iter().for_each(|row| chunk.push(row));
        if kind == ChunkKind::Summary {
            summary.add(&SplitChunk::of(&std::mem::take(&mut chunk)));
            summary.write_to(&mut chunk);
        }
        let encode =
            |out: &mut Vec<u8>| Encoder::default().encode(&SplitChunk::of(&chunk), kind, out);
        StoredChunk::new(&tenant(1), kind, Bounds::default(), encode)
    };
    let pairs = |id| {
        [
            line,
            ChunkRow {
                count: -1,
                id,
                ..line
            },
        ]
        .repeat(4)
    };
    let pair = || stored(ChunkKind::Line, &pairs("0"));
    for (shape, chunks, is_right) in [
        (0, vec![pair()], true),
        (
            0,
            vec![pair(), stored(ChunkKind::Summary, &pairs("0"))],
            true,
        ),
        // Only the digest differs.
        (
            0,
            vec![pair(), stored(ChunkKind::Summary, &pairs("1"))],
            false,
        ),
        (2, vec![], false),
        (0, vec![stored(ChunkKind::Line, &[line])], false),
        (
            0,
            vec![pair(), stored(ChunkKind::Summary, &[line; 8])],
            false,
        ),
    ] {
        let mut store = open(&SimFiles::new());
        Known::default().commit(&mut store, &[(1, 0..9, reading(0, &[("a", 7)]))]);
        let files = Arc::clone(&store.shared.files);
        let mut run = RunWriter::create(files, 99, RunFilter::new(0)).expect("made");
        run.push_bytes(&shape_key(TENANTS[1], "a", "d"), &[shape])
            .expect("written");
        run.add_time(quarter(1));
        chunks
            .iter()
            .for_each(|chunk| run.push_chunk(chunk).expect("written"));
        let run = Arc::new(run.finish().expect("written"));
        store.shared.change_version(|next| next.runs.push(run));
        assert_eq!(is_ledger_right(&store.reader()).expect("read"), is_right);
    }
}

#[test]
fn after_the_loss_of_any_block_posting_again_gives_the_right_sums() {
    let posts = [
        (1, 0..600, reading(0, &[("a", 7)])),
        (2, 0..600, reading(1, &[("a", 1)])),
    ];
    let mut warned = 0;
    for block in 1.. {
        let files = SimFiles::new();
        let mut known = Known::default();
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
        file.and_then(|file| file.write_at(b"rot", block * 4_096 + 99))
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
fn salvage_reports_completely_lost_readings() {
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

/// Whether any file has the dimension of the readings that the purge tests replace.
fn has_secret(files: &SimFiles) -> bool {
    let files = files as &dyn Files;
    files.list().expect("listed").iter().any(|name| {
        let file = files.open_file(name).expect("opened");
        let mut bytes = vec![0; file.len().expect("known") as usize];
        file.read_at(&mut bytes, 0).expect("read");
        memchr::memmem::find(&bytes, b"SECRET").is_some()
    })
}

fn secret(has_id: bool) -> Post {
    let dimensions = vec![("d".to_owned(), "SECRET".to_owned())];
    (
        1,
        0..9,
        reading(0, &[("a", 7)]).map(|plain| Reading {
            dimensions,
            has_id,
            ..plain
        }),
    )
}

/// A store with secrets in a run, and their corrections and voids in the journal.
fn with_replaced_secrets(files: &SimFiles) -> (DiskStore, Known) {
    let options = DiskOptions {
        memory_bytes_max: 512 << 10,
        ..sample::options()
    };
    let mut store = open_with(files, options);
    let mut known = Known::default();
    known.commit(&mut store, &[secret(false)]);
    store
        .checkpoint()
        .and_then(|()| store.settle())
        .expect("flushed");
    let alias = reading(1, &[("a", 7)]).map(|named| Reading {
        has_id: false,
        ..named
    });
    known.commit(&mut store, &[(1, 0..5, alias), (1, 5..9, None)]);
    assert!(has_secret(files));
    (store, known)
}

#[test]
fn a_retry_that_brings_only_an_id_does_not_bring_a_purged_text_back() {
    let files = SimFiles::new();
    let (mut store, mut known) = with_replaced_secrets(&files);
    store
        .purge_readings()
        .and_then(|()| store.settle())
        .expect("purged");
    known.commit(&mut store, &[secret(true)]);
    assert!(!has_secret(&files));
    known.check_one(&store.restart(&files), 0);
}

#[test]
fn a_fault_at_every_operation_of_a_purge_of_readings_changes_no_answer() {
    let attempt = |fault| {
        let files = SimFiles::new();
        let (mut store, known) = with_replaced_secrets(&files);
        let began = files.operations();
        files.inject(fault);
        let _ = store.purge_readings().and_then(|()| store.settle());
        let operations = files.operations() - began;
        drop(store);
        files.crash(&mut Random(operations));
        files.inject(None);
        files.lift_capacity();
        let mut store = open(&files);
        assert!(
            !store.reader().purge_progress().readings,
            "a restart is no purge"
        );
        store
            .purge_readings()
            .and_then(|()| store.settle())
            .expect("purged");
        assert!(
            store.reader().purge_progress().readings && !has_secret(&files),
            "{fault:?}"
        );
        known.check_one(&store, 0);
        operations
    };
    for at in 1..=attempt(None) {
        for fault in [DiskFault::Crash, DiskFault::Full(0)] {
            attempt(Some((fault, at)));
        }
    }
}

#[test]
fn a_fault_at_every_operation_of_an_expiry_bills_no_retry_and_a_repeat_removes_the_text() {
    let horizon = Horizon::at_ms(QUARTER_MS + 1);
    let dated_later = |(at, ids, mut reading): Post| {
        reading.iter_mut().for_each(|reading| reading.time_ms *= 2);
        (at, ids, reading)
    };
    let expire = |store: &mut DiskStore| {
        let keys = TenantItems::horizon(horizon, Partitioning::SINGLE);
        store.insert_all(&[keys], None).and_then(|_| store.commit())
    };
    let purge = |store: &mut DiskStore| store.purge_readings().and_then(|()| store.settle());
    let attempt = |fault| {
        let files = SimFiles::new();
        let mut known = Known::default();
        let mut store = open(&files);
        known.commit(
            &mut store,
            &[
                secret(true),
                dated_later((1, 9..12, reading(0, &[("a", 1)]))),
            ],
        );
        purge(&mut store).expect("flushed");
        assert!(has_secret(&files));
        let began = files.operations();
        files.inject(fault);
        let raised = expire(&mut store).map(|()| purge(&mut store));
        let operations = files.operations() - began;
        drop(store);
        files.crash(&mut Random(operations));
        files.inject(None);
        files.lift_capacity();
        let mut store = open(&files);
        known.horizon = store.reader().committed().horizon();
        assert!(known.horizon == horizon || raised.is_err(), "{fault:?}");
        known.check_one(&store, 0);
        expire(&mut store)
            .and_then(|()| purge(&mut store))
            .expect("expired");
        known.horizon = horizon;
        let late = (1, 20..22, secret(true).2);
        known.commit(&mut store, &[secret(true), dated_later(secret(true)), late]);
        known.check_one(&store, 0);
        store.rest();
        assert!(
            !has_secret(&files) && store.reader().stats().conflicts == 0,
            "{fault:?}"
        );
        operations
    };
    for at in 1..=attempt(None) {
        for fault in [DiskFault::Crash, DiskFault::Full(0)] {
            attempt(Some((fault, at)));
        }
    }
}

#[test]
fn a_tenant_with_one_reading_takes_little_memory_also_after_a_replay() {
    let files = SimFiles::new();
    let version = version(reading(0, &[("a", 7)]).as_ref());
    let mut store = open_with(&files, roomy_options());
    for number in 0..100 {
        let tenant = TenantName::new(&format!("user-{number}")).expect("valid");
        insert_one(&mut store, &tenant, 0, &version);
    }
    store.commit().expect("committed");
    let bytes = |store: &DiskStore| store.shared.version().memtable.read().meters.bytes();
    let committed = bytes(&store);
    assert!((10_000..50_000).contains(&committed), "{committed}");
    drop(store);
    assert_eq!(bytes(&open_with(&files, roomy_options())), committed);
}

#[test]
fn readings_are_corrected_in_full_and_open_chunks_of_their_memtable() {
    let files = SimFiles::new();
    let mut known = Known::default();
    let mut store = open_with(&files, roomy_options());
    for posts in [
        many(1, 0..600, 0),
        many(1, 0..610, 0),
        [many(1, 0..20, 1), vec![(1, 590..620, None)]].concat(),
        many(1, 620..1_200, 0),
    ] {
        known.commit(&mut store, &posts);
    }
    assert!(store.shared.version().runs.is_empty());
    known.check_one(&store, 0);
    let in_memory = checksum(&store);
    store.checkpoint().expect("frozen");
    store.rest();
    known.check_one(&store, 1);
    assert_eq!(checksum(&store), in_memory);
}

fn roomy_options() -> DiskOptions {
    DiskOptions {
        memory_bytes_max: 16 << 20,
        segment_bytes_max: 8 << 20,
        ..sample::options()
    }
}

#[test]
fn a_store_of_readings_merges_eight_runs_at_a_time() {
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let mut known = Known::default();
    let unnamed = reading(0, &[("a", 7)]).map(|reading| Reading {
        has_id: false,
        ..reading
    });
    let runs_after = |round: u32| {
        known.commit(
            &mut store,
            &[(1, 6_000 * round..6_000 * (round + 1), unnamed.clone())],
        );
        store.checkpoint().expect("frozen");
        store.rest();
        store.shared.version().runs.len()
    };
    assert_eq!(
        (0..8).map(runs_after).collect::<Vec<_>>(),
        [1, 2, 3, 4, 5, 6, 7, 1]
    );
    known.check_twice(&[store.reader()], &total_between(0, 9 * QUARTER_MS));
}
