//! Running totals: their answers against the model, and the work that they leave to a read.
//!
//! Invariant: no test measures time. A total is warm if it is right without any run or excerpt.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::disk::run::Run;
use crate::disk::totals::{Request, Seeding};
use headcount_model::{LimitMeasure, Scope, TotalsOf};

const ALWAYS: [u64; 2] = [0, u64::MAX];
const HOUR_MS: u64 = 4 * QUARTER_MS;

/// `filter` looks like `d=x,y e=z`.
fn scope(measure: LimitMeasure, bounds_ms: [u64; 2], filter: &str) -> Scope {
    let terms = filter.split(' ').filter_map(|term| term.split_once('='));
    let terms = terms.map(|(name, all)| (name.into(), all.split(',').map(Into::into).collect()));
    Scope::new("a".to_owned(), measure, bounds_ms, terms.collect())
}

fn sum(bounds_ms: [u64; 2], filter: &str) -> Vec<Scope> {
    vec![scope(LimitMeasure::Sum, bounds_ms, filter)]
}

fn all_kinds(bounds_ms: [u64; 2]) -> Vec<Scope> {
    let measures = [
        LimitMeasure::Sum,
        LimitMeasure::Count,
        LimitMeasure::Distinct("d".to_owned()),
    ];
    let filters = ["", "d=xx", "e=", "e=x,é,1", "d=,x,7 e=,xx,1"];
    let kinds = measures.map(|measure| filters.map(|it| scope(measure.clone(), bounds_ms, it)));
    kinds.concat()
}

fn question(tenant: TenantName, scopes: &[Scope]) -> MeterQuestion {
    let scopes = scopes.iter().cloned().map(Arc::new).collect();
    MeterQuestion::Totals(TotalsOf::new(tenant, scopes, BTreeSet::new()).into())
}

/// The page that the coordinator reads for a declined total.
fn page_of(at: usize, scope: &Scope) -> MeterPageQuery {
    let (aggregate, name) = match &scope.measure {
        LimitMeasure::Sum => (Aggregate::Sum, None),
        LimitMeasure::Count => (Aggregate::Count, None),
        LimitMeasure::Distinct(name) => (Aggregate::Distinct, Some(name.clone())),
    };
    MeterPageQuery {
        tenants: vec![TenantSpan::One(tenant(at))],
        aggregate,
        distinct: name.map(|name| DistinctOf {
            name,
            members_max: 8_000,
            is_whole: false,
        }),
        filter: scope.filter.clone(),
        subset: scope.subset,
        ..total_between(scope.bounds_ms[0], scope.bounds_ms[1])
    }
}

impl Known {
    fn totals(&self, at: usize, scopes: &[Scope]) -> Vec<Option<Decimal>> {
        let all = self.counting("a");
        let total = |scope: &Scope| {
            let [from, to] = scope.bounds_ms;
            let own = all.iter().filter(|(its, id, reading, value)| {
                *its == at
                    && self.is_in(scope.subset, (at, *id), reading, *value)
                    && (from..to).contains(&reading.time_ms)
                    && passes(reading, &scope.filter)
            });
            (from >= self.horizon.ms()).then(|| match &scope.measure {
                LimitMeasure::Sum => amount(own.map(|(.., value)| value).sum()),
                LimitMeasure::Count => (own.count() as i64).into(),
                LimitMeasure::Distinct(name) => {
                    let texts = own.map(|(_, _, reading, _)| dimension(reading, name));
                    let texts: BTreeSet<_> = texts.filter(|text| !text.is_empty()).collect();
                    (texts.len() as i64).into()
                }
            })
        };
        scopes.iter().map(total).collect()
    }

    /// Reads totals as a spend does, and returns how many the store declined.
    fn spend(&self, store: &impl Store, at: usize, scopes: &[Scope]) -> usize {
        let reader = store.reader();
        let mut declined = 0;
        let pending = reader.meters(
            &reader.committed(),
            &question(tenant(at), scopes),
            std::sync::Arc::new(|| false),
        );
        let mut found = pending
            .finish()
            .and_then(|scan| scan.finish())
            .expect("read")
            .totals;
        for (total, scope) in found.iter_mut().zip(scopes) {
            if total.is_none() && scope.bounds_ms[0] >= self.horizon.ms() {
                let page = pages(&[store.reader()], page_of(at, scope));
                *total = page
                    .values()
                    .next()
                    .map_or(Some(Decimal::ZERO), |row| row[2]);
                declined += 1;
            }
        }
        assert_eq!(found, self.totals(at, scopes), "{scopes:?}");
        declined
    }

    /// The near periods have their bounds on both sides of the times of readings.
    pub(super) fn check_totals(&self, store: &impl Store, turn: usize) {
        let near = |ms| [449_999 + ms, 3 * QUARTER_MS + (ms + turn as u64 / 2) % 2];
        let periods = [
            near(turn as u64 % 2),
            near(1),
            [self.horizon.ms(), u64::MAX],
            [u64::MAX, 0],
        ];
        let mut scopes = periods.map(all_kinds).concat();
        let caps = scopes[..2].iter().map(|sum| Scope {
            subset: Subset::Positive,
            ..sum.clone()
        });
        scopes.extend(Vec::from_iter(caps));
        for at in [1, 2] {
            self.spend(store, at, &scopes);
        }
        self.check_twice(&[store.reader()], &page_of(1, &scopes[30 + turn * 4 % 15]));
    }

    fn is_warm(&self, store: &DiskStore, at: usize, scopes: &[Scope]) -> bool {
        let mut pending = begin(store, question(tenant(at), scopes));
        let runs = &store.shared.version().runs;
        pending.add(&store.shared.version().memtable.read().meters);
        let is_warm = !pending.has_edges();
        is_warm && pending.finish_quickly(runs).map(|it| it.totals) == Some(self.totals(at, scopes))
    }
}

fn begin(store: &DiskStore, question: MeterQuestion) -> Begun {
    let mut pending = Begun::new(question, &store.reader().committed());
    pending.snapshot_totals(&store.shared.totals);
    pending
}

/// A read of tenant 1 that has taken its snapshot.
struct Paused(Begun, Vec<Arc<Run>>);

impl Paused {
    fn new(store: &DiskStore, scopes: &[Scope]) -> Self {
        Self::of(store, question(tenant(1), scopes))
    }

    fn of(store: &DiskStore, question: MeterQuestion) -> Self {
        let mut pending = begin(store, question);
        let version = store.shared.version();
        (version.memtables()).for_each(|memtable| pending.add(&memtable.read().meters));
        Self(pending, version.runs.clone())
    }

    fn finishes_without_its_caller(self) -> bool {
        self.0.finish(&self.1, &|_| true).expect("read").is_some()
    }

    /// The totals, and about how many rows were read.
    fn finish(self) -> (Vec<Option<Decimal>>, u64) {
        let rows = AtomicU64::new(0);
        let found = self.0.finish(&self.1, &|read| {
            rows.store(read, Ordering::Relaxed);
            false
        });
        (
            found.expect("read").expect("whole").totals,
            rows.into_inner(),
        )
    }
}

fn store_of(memory_bytes_max: usize) -> (DiskStore, Known) {
    let options = DiskOptions {
        memory_bytes_max,
        ..roomy_options()
    };
    (open_with(&SimFiles::new(), options), Known::default())
}

fn flush(store: &mut DiskStore) {
    store.checkpoint().expect("frozen");
    store.settle().expect("settled");
}

/// One reading a minute, each of a new user.
fn users(at: usize, ids: Range<u32>) -> Vec<Post> {
    let post = |id: u32| {
        let mut made = reading(0, &[("a", 1 + i64::from(id % 9))])?;
        (made.time_ms, made.dimensions[0].1) = (u64::from(id) * 60_000, id.to_string());
        Some(made)
    };
    ids.map(|id| (at, id..id + 1, post(id))).collect()
}

#[test]
fn totals_stay_warm_across_corrections_flushes_and_compactions() {
    let (mut store, mut known) = store_of(16 << 20);
    let scopes = all_kinds([7, HOUR_MS + 23]);
    assert_eq!(known.spend(&store, 2, &scopes), 0);
    known.commit(&mut store, &many(2, 0..300, 0));
    assert!(!known.is_warm(&store, 2, &scopes));
    assert_eq!(known.spend(&store, 2, &scopes), 0);
    for round in 1..9 {
        known.commit(
            &mut store,
            &many(2, 200 * round..200 * round + 300, round.into()),
        );
        known.commit(&mut store, &[(2, 90 * round..100 * round, None)]);
        flush(&mut store);
        assert!(known.is_warm(&store, 2, &scopes));
    }
    assert!(store.shared.version().runs.len() < 8);
}

#[test]
fn commits_during_a_seeding_or_a_move_count_once() {
    let (mut store, mut known) = store_of(16 << 20);
    known.commit(&mut store, &many(1, 0..300, 0));
    for round in 0..3 {
        let scopes = all_kinds([0, HOUR_MS].map(|ms| ms + round * QUARTER_MS));
        let first = Paused::new(&store, &scopes);
        let before = known.totals(1, &scopes);
        known.commit(&mut store, &many(1, 100..400, 1 + round));
        assert_eq!(known.spend(&store, 1, &scopes) > 0, round == 0);
        assert_eq!(first.finish().0, before);
        assert!(known.is_warm(&store, 1, &scopes));
    }
}

#[test]
fn a_corrected_amount_counts_while_a_read_uses_the_table() {
    let (mut store, mut known) = store_of(16 << 20);
    let scopes = sum(ALWAYS, "");
    known.commit(&mut store, &[(1, 0..1, reading(0, &[("a", 7)]))]);
    known.spend(&store, 1, &scopes);
    let earlier = Paused::new(&store, &scopes);
    known.commit(&mut store, &[(1, 0..1, reading(1, &[("a", 5)]))]);
    assert!(known.is_warm(&store, 1, &scopes));
    assert_eq!(earlier.finish().0, [Some(amount(7))]);
    assert!(known.is_warm(&store, 1, &scopes));
}

#[test]
fn a_seeding_that_gives_up_or_misses_a_catch_up_leaves_no_table() {
    let (mut store, mut known) = store_of(16 << 20);
    let scopes = sum(ALWAYS, "d=7,2001");
    known.commit(&mut store, &users(1, 0..2_000));
    let other_seeding = store.shared.totals.permit();
    assert!(other_seeding.try_acquire());
    assert!(!Paused::new(&store, &scopes).finishes_without_its_caller());
    drop(other_seeding);
    let stale = Paused::new(&store, &scopes);
    let before = known.totals(1, &scopes);
    let mut other = open(&SimFiles::new());
    known.commit(&mut other, &users(1, 2_000..2_002));
    ingest_snapshot(&mut store, &other.reader());
    let fresh = Paused::new(&store, &scopes);
    assert_eq!(stale.finish().0, before);
    assert_eq!(fresh.finish().0, known.totals(1, &scopes));
    assert!(known.is_warm(&store, 1, &scopes));
}

#[test]
fn a_seeding_finishes_although_its_caller_has_left() {
    let (mut store, mut known) = store_of(16 << 20);
    let scopes = [sum(ALWAYS, "d=7"), sum([0, 99 * HOUR_MS], "d=7")].concat();
    known.commit(&mut store, &users(1, 0..6_000));
    flush(&mut store);
    let reader = store.reader();
    let question = question(tenant(1), &scopes);
    // As in a group that was answered, the read may not continue, and nobody runs a long scan.
    let pending = reader.meters(&reader.committed(), &question, Arc::new(|| false));
    drop(pending.finish().expect("read"));
    assert!(known.is_warm(&store, 1, &scopes));
    assert!(store.shared.totals.permit().try_acquire());
}

#[test]
fn scans_whose_callers_leave_lead_to_a_table() {
    let (mut store, mut known) = store_of(16 << 20);
    let limit = sum(ALWAYS, "d=7");
    known.commit(&mut store, &users(1, 0..3_000));
    let finishes =
        || Paused::of(&store, page_of(1, &limit[0]).into()).finishes_without_its_caller();
    assert_eq!([finishes(), finishes()], [false, true]);
    assert!(known.is_warm(&store, 1, &limit));
}

#[test]
fn a_scan_in_place_of_an_oversized_table_ends_with_its_caller() {
    let (mut store, mut known) = store_of(512 << 10);
    let limit = sum(ALWAYS, "d=7");
    (0..9).for_each(|at| known.commit(&mut store, &users(1, 500 * at..500 * at + 500)));
    let finishes =
        || Paused::of(&store, page_of(1, &limit[0]).into()).finishes_without_its_caller();
    assert_eq!([finishes(), finishes()], [false, false]);
}

/// The keys of all rows of a limit's table, also of the empty ones.
fn keys_in_memory(store: &DiskStore, scope: &Scope) -> Vec<String> {
    let requests = [(0, Request::of_scope(scope))];
    let totals = &store.shared.totals;
    let found = totals.snapshots(&tenant(1), Horizon::NONE, requests, Seeding::AfterScan);
    let tables = found
        .iter()
        .map(|it| [it.table.as_deref(), it.recent.as_deref()]);
    let rows = (tables.flatten().flatten()).flat_map(|all| (0..all.len()).map(|at| all.row(at)));
    rows.map(|(key, _)| key.to_owned()).collect()
}

#[test]
fn an_expiry_and_its_purge_keep_the_tables_from_the_horizon_on() {
    let (mut store, mut known) = store_of(16 << 20);
    let cut = sum([0, 2 * HOUR_MS], "d=70");
    let kept = all_kinds([HOUR_MS, u64::MAX]);
    known.commit(&mut store, &users(1, 0..200));
    known.spend(&store, 1, &[&cut[..], &kept].concat());
    known.expire(&mut store, HOUR_MS / 2);
    known.commit(&mut store, &users(1, 200..210));
    assert!(known.is_warm(&store, 1, &kept));
    store.purge_readings().expect("begun");
    store.rest();
    assert_eq!(keys_in_memory(&store, &cut[0]), [""; 0]);
    assert!(known.is_warm(&store, 1, &kept));
}

#[test]
fn a_table_that_an_expiry_has_cut_is_not_moved_to_the_horizon() {
    let (mut store, mut known) = store_of(16 << 20);
    known.commit(&mut store, &users(1, 0..200));
    known.spend(&store, 1, &sum(ALWAYS, "d=99"));
    known.expire(&mut store, HOUR_MS);
    known.commit(&mut store, &[(1, 0..9, None)]);
    let rest = sum([HOUR_MS, u64::MAX], "d=99");
    assert_eq!(known.spend(&store, 1, &rest), 0);
    assert_eq!(keys_in_memory(&store, &rest[0]).len(), 140);
}

#[test]
fn a_purge_removes_the_users_of_voided_readings_from_a_table_in_use() {
    for is_being_read in [false, true] {
        let (mut store, mut known) = store_of(16 << 20);
        let limit = sum(ALWAYS, "d=2");
        known.commit(&mut store, &users(1, 0..3));
        known.spend(&store, 1, &limit);
        let _read = is_being_read.then(|| Paused::new(&store, &limit));
        known.commit(
            &mut store,
            &[vec![(1, 1..2, None)], users(1, 3..4)].concat(),
        );
        store.purge_readings().expect("begun");
        store.rest();
        assert_eq!(keys_in_memory(&store, &limit[0]), ["0", "2", "3"]);
        assert!(known.is_warm(&store, 1, &sum(ALWAYS, "d=1,2,3")));
    }
}

#[test]
fn an_oversized_commit_drops_only_the_tables_of_its_tenants() {
    let (mut store, mut known) = store_of(512 << 10);
    let limit = sum(ALWAYS, "d=7");
    known.commit(&mut store, &[users(1, 0..9), users(2, 0..900)].concat());
    assert_eq!([1, 2].map(|at| known.spend(&store, at, &limit)), [0, 0]);
    known.commit(&mut store, &[(2, 0..900, None)]);
    assert!(known.is_warm(&store, 1, &limit) && !known.is_warm(&store, 2, &limit));
    assert_eq!(known.spend(&store, 2, &limit), 0);
}

/// All users together would exceed the tenant's share.
#[test]
fn a_window_that_rolls_for_days_scans_only_its_edge() {
    let (mut store, mut known) = store_of(2 << 20);
    known.commit(&mut store, &users(1, 0..1_440));
    for hour in 0..120 {
        known.commit(&mut store, &users(1, 1_440 + 60 * hour..1_500 + 60 * hour));
        let from = |ms| [u64::from(hour) * HOUR_MS + ms, u64::MAX];
        let scopes = [0, 1, 2].map(|ms| scope(LimitMeasure::Distinct("d".into()), from(ms), ""));
        let (found, rows) = Paused::new(&store, &scopes).finish();
        assert_eq!(found, [1_500, 1_499, 1_499].map(|users| Some(users.into())));
        assert_eq!(rows > 0, hour == 0, "{rows} rows in hour {hour}");
    }
}

#[test]
fn neither_a_period_per_user_nor_an_oversized_table_evicts_others() {
    for (count, step_ms) in [(300, 26 * HOUR_MS), (2_500, 0)] {
        let (mut store, mut known) = store_of(512 << 10);
        let plain = sum(ALWAYS, "");
        known.commit(&mut store, &[users(1, 0..count), users(2, 0..200)].concat());
        known.spend(&store, 1, &plain);
        known.spend(&store, 2, &sum(ALWAYS, "d=7"));
        let own = |user| sum([0, 99 * HOUR_MS + user * step_ms], &format!("d={user}"));
        let declined: usize = (0..200)
            .map(|user| known.spend(&store, 1, &own(user)))
            .sum();
        assert!(declined >= 195, "{declined}");
        assert_eq!(Paused::new(&store, &own(200)).finish(), (vec![None], 0));
        assert!(known.is_warm(&store, 1, &plain));
        assert!(known.is_warm(&store, 2, &sum(ALWAYS, "d=8")));
    }
}

#[test]
fn several_tenants_with_a_period_per_user_evict_only_each_other() {
    let (mut store, mut known) = store_of(512 << 10);
    let limit = sum(ALWAYS, "d=7");
    let posts = [0, 1, 2].map(|at| users(at, 0..200)).concat();
    known.commit(&mut store, &[posts, users(3, 0..9)].concat());
    assert_eq!([(); 2].map(|()| known.spend(&store, 3, &limit)), [0, 0]);
    for at in 0..3 {
        for user in 0..7 {
            let own = sum([0, (99 + 26 * user) * HOUR_MS], &format!("d={user}"));
            (0..10).for_each(|_| _ = known.spend(&store, at, &own));
        }
    }
    assert!(known.is_warm(&store, 3, &limit));
}

#[test]
fn the_past_minutes_of_a_rate_limit_do_not_displace_a_quota() {
    let (mut store, mut known) = store_of(16 << 20);
    let quota = sum(ALWAYS, "d=7");
    known.commit(&mut store, &users(1, 0..300));
    known.spend(&store, 1, &quota);
    for minute in 0..200 {
        let rate = sum([minute, minute + 1].map(|at| at * 60_000), "d=7");
        assert_eq!([(); 2].map(|()| known.spend(&store, 1, &rate)), [0, 0]);
    }
    assert!(known.is_warm(&store, 1, &quota));
    assert_eq!(known.spend(&store, 1, &sum([0, 99 * HOUR_MS], "d=7")), 0);
}

#[test]
fn slow_reads_keep_at_most_one_former_copy_of_a_table() {
    let (mut store, mut known) = store_of(16 << 20);
    let limit = sum(ALWAYS, "d=7");
    known.commit(&mut store, &users(1, 0..9));
    known.spend(&store, 1, &limit);
    let snapshot = |round: u32| {
        known.commit(&mut store, &users(1, 9 * round..9 * round + 9));
        known.spend(&store, 1, &sum(ALWAYS, &format!("d={}", 9 * round)));
        let requests = [(0, Request::of_scope(&limit[0]))];
        let mut snapshots =
            store
                .shared
                .totals
                .snapshots(&tenant(1), Horizon::NONE, requests, Seeding::AtOnce);
        snapshots
            .pop()
            .and_then(|snapshot| snapshot.table)
            .expect("warm")
    };
    let tables: Vec<_> = (1..7).map(snapshot).collect();
    let copies: BTreeSet<_> = tables.iter().map(Arc::as_ptr).collect();
    assert_eq!(copies.len(), 2);
}

#[test]
fn each_of_four_nested_periods_gets_a_table_whatever_its_measure() {
    for counted in 0..4 {
        let (mut store, mut known) = store_of(16 << 20);
        known.commit(&mut store, &users(1, 0..300));
        let mut scopes = [0, 1, 2, 3]
            .map(|hour| sum([hour * HOUR_MS, u64::MAX], "d=299"))
            .concat();
        scopes[counted].measure = LimitMeasure::Count;
        scopes.sort();
        assert_eq!(known.spend(&store, 1, &scopes), 0);
        assert!(known.is_warm(&store, 1, &scopes));
    }
}

#[test]
fn a_large_table_displaces_a_limit_only_if_it_is_read_again() {
    let (mut store, mut known) = store_of(512 << 10);
    let limit = sum(ALWAYS, "d=7");
    let other = sum([0, 99 * HOUR_MS], "d=7");
    known.commit(&mut store, &users(1, 0..800));
    for scopes in [&limit, &limit, &other] {
        known.spend(&store, 1, scopes);
    }
    assert!(known.is_warm(&store, 1, &limit));
    assert_eq!([(); 2].map(|()| known.spend(&store, 1, &other)), [1, 0]);
    assert!(known.is_warm(&store, 1, &other) && !known.is_warm(&store, 1, &limit));
}

#[test]
fn commits_drop_a_table_that_outgrows_its_share() {
    let (mut store, mut known) = store_of(512 << 10);
    let plain = sum(ALWAYS, "");
    let by_user = sum(ALWAYS, "d=7");
    known.commit(&mut store, &users(1, 0..9));
    known.spend(&store, 1, &[&plain[..], &by_user].concat());
    known.commit(&mut store, &users(1, 9..2_000));
    assert!(known.is_warm(&store, 1, &plain) && !known.is_warm(&store, 1, &by_user));
}

/// A twentieth of the default memory, of 200,000 pairs of user and model, and of 20,000 tenants.
#[test]
fn a_large_table_and_many_tenants_fit_and_the_oldest_tenants_are_evicted() {
    let (mut store, mut known) = store_of((128 << 20) / 20);
    let pair = sum(ALWAYS, "d=7 e=a-model-s-name");
    let mut posts = users(1, 0..10_000);
    for reading in posts.iter_mut().flat_map(|post| &mut post.2) {
        reading
            .dimensions
            .push(("e".into(), "a-model-s-name".into()));
    }
    known.commit(&mut store, &posts);
    known.spend(&store, 1, &pair);
    let small = |at| {
        question(
            TenantName::new(&format!("t{at}")).expect("valid"),
            &sum(ALWAYS, ""),
        )
    };
    for round in 0..4 {
        (1_000 * round..1_000 * (round + 1)).for_each(|at| _ = ask(&[store.reader()], &small(at)));
        assert!(known.is_warm(&store, 1, &pair));
        assert!(!begin(&store, small(1_000 * round)).has_edges());
    }
    assert!(begin(&store, small(1)).has_edges());
}

#[test]
fn a_turn_gets_its_ids_with_its_totals_on_the_calling_thread() {
    let (mut store, mut known) = store_of(16 << 20);
    let scopes = sum(ALWAYS, "");
    known.commit(&mut store, &users(1, 0..9));
    known.spend(&store, 1, &scopes);
    let ids: BTreeSet<_> = (7..71).map(hash).collect();
    let mut expected = ask(
        &[store.reader()],
        &MeterQuestion::ById(tenant(1), ids.clone()),
    );
    expected.totals = known.totals(1, &scopes);
    let turn = TotalsOf::new(tenant(1), vec![scopes[0].clone().into()], ids);
    let mut pending = begin(&store, MeterQuestion::Totals(turn.into()));
    pending.add(&store.shared.version().memtable.read().meters);
    assert_eq!(
        (expected.by_id.len(), pending.finish_quickly(&[])),
        (2, Some(expected))
    );
}

#[test]
fn a_ranking_in_the_store_has_the_greatest_groups_with_ties_in_key_order() {
    let (mut store, mut known) = store_of(16 << 20);
    let query = MeterPageQuery {
        by: vec!["d".to_owned()],
        limits: (1, 10_000),
        top: Some(3),
        ..page_of(1, &sum(ALWAYS, "")[0])
    };
    for (posts, winners) in [
        (users(1, 0..40), "17 26 35"),
        (vec![(1, 26..27, None)], "17 35 8"),
    ] {
        known.commit(&mut store, &posts);
        let mut expected = known.table(&query);
        expected.retain(|(_, key), _| {
            key.iter()
                .all(|key| winners.split(' ').any(|it| it == key[0]))
        });
        assert_eq!(pages(&[store.reader()], query.clone()), expected);
    }
}

#[test]
fn scans_and_tables_hash_short_and_long_values_alike() {
    let (mut store, mut known) = store_of(16 << 20);
    let posts = (0..40).map(|id| (1, id..id + 1, reading(u64::from(id / 2), &[("a", 1)])));
    known.commit(&mut store, &posts.collect::<Vec<_>>());
    let query = page_of(1, &scope(LimitMeasure::Distinct("d".into()), ALWAYS, "")).into();
    let [scanned, cached] = [(); 2].map(|()| ask(&[store.reader()], &query).page);
    assert_eq!(scanned.tenants[&tenant(1)].values.members().len(), 20);
    assert_eq!(scanned, cached);
}
