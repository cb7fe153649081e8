//! The cache's policy and accounts, without a store.
//!
//! Invariant: the tests count scans and bytes, and never measure time.

mod calendars;

use std::collections::BTreeMap;
use std::ops::Range;

use super::entries::{EVICTIONS_MAX, Entries};
use super::policy::Budget;
use super::table::{CountAndSum, Table};
use super::tenant::Tenant;
use super::{Request, ScannedMove, Seeding};
use crate::disk::sim_disk::Random;
use headcount_model::{ChunkRow, ItemHash, LimitMeasure, ReadingBatch, Scope, TenantName, Version};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const MONTH_MS: u64 = 30 * DAY_MS;
const ALWAYS: Range<u64> = 0..u64::MAX;

/// A limit for each user, and the number of users that a scan of its period finds.
#[derive(Clone)]
struct Limit {
    scope: Scope,
    users: u32,
}

fn limit(meter: &str, period: Range<u64>, users: u32) -> Limit {
    let filter = [("user".to_owned(), ["0".to_owned()].into())].into();
    let bounds_ms = [period.start, period.end];
    let scope = Scope::new(meter.to_owned(), LimitMeasure::Sum, bounds_ms, filter);
    Limit { scope, users }
}

/// The period of this length that contains `now_ms`.
fn period(now_ms: u64, length_ms: u64) -> Range<u64> {
    let start = now_ms - now_ms % length_ms;
    start..start + length_ms
}

/// A month that begins on this day.
fn month_from(day: u64) -> Range<u64> {
    day * DAY_MS..day * DAY_MS + MONTH_MS
}

fn name(tenant: u64) -> TenantName {
    TenantName::new(&format!("t{tenant}")).expect("valid")
}

fn table_of(users: u32) -> Table {
    let mut table = Table::default();
    (0..users).for_each(|user| table.add(&user.to_string(), CountAndSum::new(1, 1.into())));
    table
}

/// The first readings of new users of the meter `calls`.
fn new_users(tenant: u64, users: Range<u32>, time_ms: u64) -> ReadingBatch {
    let mut lines = ReadingBatch::new();
    for user in users {
        let user = format!("new-{user}");
        let amounts = &mut [("calls", 1.into())];
        let dimensions = &mut [("user", user.as_str())];
        let version = Version::new((0, time_ms), amounts, dimensions).expect("valid");
        lines.add(name(tenant).tenant(), ItemHash::of_id(&user), "", &version);
    }
    lines
}

/// Readings of one known user, of the meters `calls` and `tokens`.
fn readings_of(tenant: u64, count: usize, time_ms: u64) -> ReadingBatch {
    let amounts = &mut [("calls", 1.into()), ("tokens", 1.into())];
    let version = Version::new((0, time_ms), amounts, &mut [("user", "0")]).expect("valid");
    let tenant = name(tenant);
    let mut buffer = Vec::new();
    let line = ChunkRow::new(ItemHash::of_id("any"), "", &version, &mut buffer);
    std::iter::repeat_n((tenant.tenant(), line), count).collect()
}

/// Uses the entries as a store's reads do.
struct Cache {
    entries: Entries,
    budget: Budget,
    seedings: usize,
}

impl Cache {
    fn new(bytes_max: usize) -> Self {
        let budget = Budget::new(bytes_max);
        Self {
            entries: Entries::new(budget),
            budget,
            seedings: 0,
        }
    }

    /// Reads a limit without evicting other tenants' entries. Returns whether the read scanned.
    fn read(&mut self, tenant: u64, limit: &Limit) -> bool {
        let request = Request::of_scope(&limit.scope);
        self.entries.edit(&name(tenant), |tenant| {
            let mut found = tenant.read([(0, request.clone())], Seeding::AtOnce);
            let Some(snapshot) = found.snapshots.pop() else {
                if request.is_cacheable() {
                    tenant.note_scan(&request);
                }
                return true;
            };
            let seed = snapshot.table.is_none().then(|| table_of(limit.users));
            self.seedings += usize::from(seed.is_some());
            if seed.as_ref().map_or(0, Table::bytes) > self.budget.share_bytes {
                tenant.note_oversized(&snapshot);
            } else {
                let edges = Table::default();
                tenant.arrive(&snapshot, &mut Some(ScannedMove { seed, edges }));
            }
            snapshot.target.is_some()
        })
    }

    fn scans(&mut self, tenant: u64, limit: &Limit) -> bool {
        let has_scanned = self.read(tenant, limit);
        while self.entries.is_reclaim_due() {
            self.entries.take_excess();
        }
        assert!(self.entries.bytes() <= self.budget.eviction_bytes());
        has_scanned
    }

    fn scans_in(&mut self, reads: usize, tenant: u64, limit: &Limit) -> usize {
        (0..reads).filter(|_| self.scans(tenant, limit)).count()
    }

    /// Fills the cache with the small tables of tenants that then stay away.
    fn fill_with_idle_tenants(&mut self) {
        for tenant in 0..self.budget.bytes_max() as u64 / 512 {
            self.scans_in(2, 1_000 + tenant, &limit("calls", ALWAYS, 1));
        }
    }
}

/// Tenant 0 is large, and tenants 4 to 6 have a period for each user. Tenant 7's table never fits.
#[test]
fn in_a_year_each_period_of_a_limit_is_scanned_once() {
    for seed in 0..2 {
        let mut cache = Cache::new(1 << 20);
        let mut random = Random(seed);
        let mut scans = BTreeMap::<_, usize>::new();
        for now_ms in (0..365 * 24).map(|hour| hour * HOUR_MS) {
            for tenant in 0..4 {
                let users = if tenant == 0 { 3_000 } else { 100 };
                // The longer a period is, the more rarely a spend has its limit.
                let limits = [
                    (1, limit("calls", period(now_ms, HOUR_MS), users / 100)),
                    (3, limit("calls", period(now_ms, DAY_MS), users / 10)),
                    (40, limit("calls", period(now_ms, MONTH_MS), users)),
                    (200, limit("credits", ALWAYS, users / 10)),
                ];
                for (rarity, limit) in limits {
                    if random.below(rarity) == 0 {
                        let scanned = cache.scans_in(2, tenant, &limit);
                        *scans.entry((tenant, limit.scope)).or_default() += scanned;
                    }
                }
            }
            let signed_up = month_from(now_ms / MONTH_MS * 30 + 2 * random.below(14));
            cache.scans(4 + random.below(3), &limit("calls", signed_up, 300));
            cache.scans(7, &limit("calls", period(now_ms, MONTH_MS), 12_000));
            cache.entries.assert_consistent();
        }
        assert!(scans.len() > 4 * 365 * 24);
        for ((tenant, scope), scans) in scans {
            let [start, end] = scope.bounds_ms;
            // A new day may take over the table of its first hour.
            let is_first_hour = start % DAY_MS == 0 && end - start == HOUR_MS;
            let expected = 1..=1 + usize::from(is_first_hour);
            assert!(
                expected.contains(&scans),
                "{seed} {tenant} {scope:?}: {scans}"
            );
        }
    }
}

#[test]
fn a_monthly_limit_with_only_a_start_is_scanned_once_a_month() {
    let mut cache = Cache::new(1 << 20);
    for month in 0..100 {
        let limit = limit("calls", month * MONTH_MS..u64::MAX, 100);
        assert_eq!(cache.scans_in(40, 0, &limit), 1, "month {month}");
    }
}

#[test]
fn the_days_of_many_time_zones_get_tables_and_leave_their_month_in_use() {
    let mut cache = Cache::new(1 << 20);
    let month = limit("calls", month_from(0), 1_000);
    let zones = (0..12).map(|zone| 2 * zone * HOUR_MS).rev();
    let days: Vec<_> = (zones.map(|ms| limit("calls", ms..ms + DAY_MS, 10))).collect();
    cache.scans_in(2, 0, &month);
    let mut scans_of_a_round = || days.iter().filter(|day| cache.scans(0, day)).count();
    let scans: Vec<_> = (0..12).map(|_| scans_of_a_round()).collect();
    assert_eq!(scans, [12, 7, 7, 7, 7, 7, 7, 7, 7, 0, 0, 0]);
    for tenant in 1..8 {
        for day in (0..8).rev() {
            cache.scans_in(10, tenant, &limit("calls", month_from(day), 300));
        }
    }
    assert!(!cache.scans(0, &month));
}

#[test]
fn a_late_spend_finds_the_table_of_yesterday() {
    let mut cache = Cache::new(1 << 20);
    let day = |day| limit("calls", period(day * DAY_MS, DAY_MS), 1_000);
    for today in 1..100 {
        let scans = [today, today - 1, today, today - 1].map(|at| cache.scans(0, &day(at)));
        assert_eq!(scans, [true, today == 1, false, false]);
    }
}

#[test]
fn new_limits_get_tables_in_a_cache_that_is_full_of_idle_ones() {
    let mut cache = Cache::new(1 << 20);
    cache.fill_with_idle_tenants();
    assert_eq!(cache.scans_in(9, 0, &limit("calls", ALWAYS, 1)), 1);
    assert_eq!(cache.scans_in(9, 1, &limit("calls", ALWAYS, 5_000)), 3);
    cache.entries.assert_consistent();
}

#[test]
fn tables_that_do_not_fit_together_or_alone_are_seeded_rarely() {
    let mut cache = Cache::new(1 << 20);
    let limits = ["calls", "tokens"].map(|meter| limit(meter, ALWAYS, 5_000));
    let scans = (0..2_000).filter(|read| cache.scans(0, &limits[read % 2]));
    assert!(scans.count() < 1_050);
    assert!(cache.seedings < 40, "{}", cache.seedings);
    cache.seedings = 0;
    cache.scans_in(1_000, 1, &limit("calls", ALWAYS, 12_000));
    assert_eq!(cache.seedings, 4);
}

#[test]
fn room_for_a_large_table_is_made_in_small_steps() {
    let mut cache = Cache::new(1 << 20);
    let large = limit("calls", ALWAYS, 5_000);
    cache.fill_with_idle_tenants();
    cache.scans_in(2, 0, &large);
    assert!(cache.read(0, &large));
    let mut steps = 0;
    while cache.entries.is_reclaim_due() {
        assert!((1..EVICTIONS_MAX << 10).contains(&cache.entries.take_excess().bytes));
        steps += 1;
    }
    assert!(steps > 10 && !cache.scans(0, &large), "{steps} steps");
}

#[test]
fn a_commit_leaves_evicted_tables_to_its_caller_while_the_budget_allows() {
    let mut cache = Cache::new(1 << 20);
    let day = |day| limit("calls", period(day * DAY_MS, DAY_MS), 1_000);
    (0..20).for_each(|at| _ = cache.scans_in(2, 0, &day(at)));
    cache
        .entries
        .commit(&[&new_users(0, 0..1_500, 19 * DAY_MS)]);
    assert!(cache.entries.take_excess().bytes > 0);
    assert!(!cache.scans(0, &day(19)));
}

/// Without limits, the tables would grow to eight times the budget.
#[test]
fn a_commit_stays_within_the_budget_and_spares_tables_in_use() {
    let mut cache = Cache::new(1 << 20);
    let quota = limit("calls", month_from(0), 1);
    cache.scans_in(2, 0, &quota);
    for tenant in 1..5 {
        for day in (0..28).rev() {
            cache.scans_in(10, tenant, &limit("calls", month_from(day), 1));
        }
    }
    let changes = [1, 2, 3, 4, 0].map(|tenant| new_users(tenant, 0..1_200, 28 * DAY_MS));
    let changes = Vec::from_iter(changes.iter().flat_map(ReadingBatch::iter));
    // Nothing is freed between the parts, as in one commit.
    for part in changes.chunks(200) {
        cache.entries.commit(&[&part.iter().copied().collect()]);
        cache.entries.assert_consistent();
        assert!(cache.entries.bytes_with_evicted() <= cache.budget.bytes_max());
    }
    assert!(!cache.scans(0, &quota));
}

#[test]
fn a_large_commit_updates_only_the_most_recently_read_tables() {
    let mut cache = Cache::new(64 << 20);
    let limits = (0..64).map(|number| limit(&format!("m{number}"), ALWAYS, 1));
    let limits: Vec<_> = limits.collect();
    for tenant in [0, 1] {
        (limits.iter()).for_each(|limit| _ = cache.scans(tenant, limit));
    }
    let updated = |cache: &Cache, tenant| cache.entries.tables_updated_at(&name(tenant), 0);
    cache.entries.commit(&[&new_users(0, 0..1_000, 0)]);
    assert_eq!(updated(&cache, 0), 64);
    let mut changes = new_users(0, 1_000..10_000, 0);
    changes.extend(new_users(1, 0..10, 0).iter());
    cache.entries.commit(&[&changes]);
    cache.entries.assert_consistent();
    assert_eq!([0, 1].map(|tenant| updated(&cache, tenant)), [16, 64]);
    assert!(!cache.scans(0, &limits[63]));
    assert_eq!(cache.scans_in(3, 0, &limits[0]), 1);
}

#[test]
fn a_filter_with_more_names_than_a_reading_has_gets_no_table() {
    for (names, expected_scans) in [(8, 1), (9, 3)] {
        let mut cache = Cache::new(1 << 20);
        let mut wide = limit("calls", ALWAYS, 1);
        let absent = (1..names).map(|number| (format!("d{number}"), [String::new()].into()));
        wide.scope.filter.extend(absent);
        assert_eq!(cache.scans_in(3, 0, &wide), expected_scans);
    }
}

#[test]
fn a_table_that_a_commit_drops_during_its_move_hides_no_line_from_the_others() {
    let mut cache = Cache::new(64 << 20);
    let snapshot = |cache: &mut Cache, limit: &Limit| {
        let requests = [(0, Request::of_scope(&limit.scope))];
        let read = |tenant: &mut Tenant<'_>| tenant.read(requests, Seeding::AtOnce);
        cache.entries.edit(&name(0), read).snapshots.remove(0)
    };
    cache.scans(0, &limit("moved", 0..DAY_MS, 0));
    let _moving = snapshot(&mut cache, &limit("moved", 0..DAY_MS + 3 * HOUR_MS, 0));
    let period = 0..DAY_MS + 2 * HOUR_MS;
    for number in 0..60 {
        cache.scans(0, &limit(&format!("m{number}"), period.clone(), 0));
    }
    let calls = limit("calls", period, 0);
    cache.scans(0, &calls);
    (cache.entries).commit(&[&new_users(0, 0..7_000, DAY_MS + HOUR_MS)]);
    let table = snapshot(&mut cache, &calls).table.expect("kept");
    assert_eq!(table.all.count, 7_000);
}

#[test]
fn unread_tables_survive_a_days_posts_and_go_once_they_have_doubled() {
    let mut cache = Cache::new(64 << 20);
    let zones = (0..12).map(|zone| limit("calls", month_from(2 * zone), 20_000));
    let zones = Vec::from_iter(zones);
    (zones.iter()).for_each(|zone| _ = cache.scans_in(20, 0, zone));
    let mut tables_after = |readings: usize| {
        let post = readings_of(0, 1_000, 25 * DAY_MS);
        (0..readings / 1_000).for_each(|_| cache.entries.commit(&[&post]));
        cache.entries.assert_consistent();
        cache.entries.tables_updated_at(&name(0), 25 * DAY_MS)
    };
    assert_eq!(
        [20_000, 1_000, 1_000_000, 300_000].map(&mut tables_after),
        [12, 4, 4, 0]
    );
    assert_eq!(cache.scans_in(3, 0, &zones[0]), 1);
}

#[test]
fn lines_of_other_meters_age_a_table_too_and_a_past_month_is_not_among_the_latest() {
    let mut cache = Cache::new(64 << 20);
    for month in 0..3 {
        cache.scans_in(200, 0, &limit("exports", month * MONTH_MS..u64::MAX, 1));
    }
    let post = readings_of(0, 1_000, 2 * MONTH_MS);
    let mut tables_after = |readings: usize| {
        (0..readings / 1_000).for_each(|_| cache.entries.commit(&[&post]));
        cache.entries.tables_updated_at(&name(0), 2 * MONTH_MS)
    };
    assert_eq!([100_000, 100_000].map(&mut tables_after), [3, 1]);
}
