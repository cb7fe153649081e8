//! Tenants with far more groups than a page holds.
//!
//! Invariant: growth is asserted on counts of rows, never on time.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use headcount_model::MeterPage;

/// A reading of the meter `a`, whose dimension `d` is `user`.
fn of_user(id: u32, revision: u64, user: &str) -> Post {
    let reading = Reading {
        revision: Reverse(revision),
        time_ms: QUARTER_MS + u64::from(id % 7) * 200_000,
        values: vec![("a".to_owned(), i64::from(id % 101) - 9)],
        dimensions: vec![("d".to_owned(), user.to_owned())],
        has_id: true,
    };
    (1, id..id + 1, Some(reading))
}

/// The groups of `d`, in a bucket for each of the first quarter-hours.
fn by_user(aggregate: Aggregate, buckets: u64) -> MeterPageQuery {
    let instants_ms = Vec::from_iter((1..=buckets + 1).map(|quarter| quarter * QUARTER_MS));
    let quarters = instants_ms.iter().copied().map(Quarter::of_ms);
    MeterPageQuery {
        tenants: vec![TenantSpan::One(tenant(1))],
        aggregate,
        period: Period::new(quarters.collect()).expect("valid"),
        instants_ms,
        by: vec!["d".to_owned()],
        limits: (1, 20),
        ..total_between(0, QUARTER_MS)
    }
}

/// A page that is read on two threads, and about how many rows it reads.
fn page(store: &DiskStore, asked: &MeterPageQuery, uses_cache: bool) -> (MeterPage, u64) {
    page_on(2, store, asked, uses_cache)
}

fn page_on(
    threads: usize,
    store: &DiskStore,
    asked: &MeterPageQuery,
    uses_cache: bool,
) -> (MeterPage, u64) {
    let version = store.shared.version();
    let rows = AtomicU64::new(0);
    let mut begun = Begun::new(asked.clone().into(), &store.reader().committed());
    if uses_cache {
        begun.snapshot_totals(&store.shared.totals);
    }
    (version.memtables()).for_each(|memtable| begun.add(&memtable.read().meters));
    begun.threads = threads;
    let gives_up = |read| {
        // The greatest number asks for a long scan.
        rows.fetch_max(read % u64::MAX, Ordering::Relaxed);
        false
    };
    let found = begun.finish(&version.runs, &gives_up).expect("read");
    (found.expect("found").page, rows.into_inner())
}

/// The first page's groups with their totals, and about how many rows it reads.
fn first_page(store: &DiskStore, asked: &MeterPageQuery) -> (Vec<(String, Option<Decimal>)>, u64) {
    let (page, rows) = page(store, asked, false);
    assert_eq!(page.end, None);
    let groups = page.tenants[&tenant(1)].groups.iter();
    let totals = groups.map(|(key, cells)| (key.to_owned(), asked.aggregate.value(cells)));
    (totals.collect(), rows)
}

/// Moves all readings to runs, so that no frozen memtable has any.
fn settle(store: &mut DiskStore) {
    store.checkpoint().expect("frozen");
    store.rest();
}

#[test]
fn a_page_reads_each_line_a_few_times_however_many_groups_are_cancelled() {
    const USERS: u32 = 1_000;
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let mut known = Known::default();
    let posts = (0..USERS).map(|id| of_user(id, 0, &format!("a{id}")));
    known.commit(&mut store, &Vec::from_iter(posts));
    settle(&mut store);
    // Small commits stay in memory, where no compaction cancels their lines.
    for first in (0..USERS).step_by(100) {
        let posts = (first..first + 100).map(|id| of_user(id, 1, "nobody"));
        known.commit(&mut store, &Vec::from_iter(posts));
        store.rest();
    }
    // With so many buckets, a pass holds 50 groups.
    let (groups, rows) = first_page(&store, &by_user(Aggregate::Count, 2_000));
    assert_eq!(
        groups,
        [("nobody".to_owned(), Some(i64::from(USERS).into()))]
    );
    // Each user has three lines. Scans alone would read them twenty times.
    assert!(rows <= 10 * 3 * u64::from(USERS), "{rows}");
    for aggregate in [Aggregate::Sum, Aggregate::Digest] {
        let [merged, scanned] = [2_000, 2].map(|buckets| {
            let (groups, _) = first_page(&store, &by_user(aggregate, buckets));
            groups
        });
        assert_eq!(merged, scanned);
    }
}

#[test]
fn a_ranking_with_buckets_has_its_winners_on_one_page_after_a_few_scans() {
    const USERS: u32 = 2_000;
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let mut known = Known::default();
    let posts = (0..USERS + 500).map(|id| of_user(id, 0, &format!("u{}", id % USERS)));
    known.commit(&mut store, &Vec::from_iter(posts));
    settle(&mut store);
    // Some of the greatest readings are voided, and one moves to another user.
    let changes = [(1, 95..101, None), of_user(201, 1, "u1")];
    known.commit(&mut store, &changes);
    store.rest();
    for aggregate in [
        Aggregate::Sum,
        Aggregate::Count,
        Aggregate::Max,
        Aggregate::Latest,
    ] {
        let asked = MeterPageQuery {
            top: Some(10),
            ..by_user(aggregate, 2)
        };
        let mut expected = known.table(&asked);
        let ranks = (expected.iter())
            .filter_map(|((_, group), values)| Some((Reverse(values[2]), group.clone()?)));
        let winners = Vec::from_iter(BTreeSet::from_iter(ranks).into_iter().take(10));
        expected.retain(|(_, group), _| {
            (group.iter()).all(|group| winners.iter().any(|(_, key)| key == group))
        });
        assert_eq!(pages(&[store.reader()], asked.clone()), expected);
        // The totals need several slices, and all pages would be a hundred scans.
        let (_, rows) = first_page(&store, &asked);
        assert!(rows <= 12 * u64::from(USERS), "{aggregate:?}: {rows}");
    }
}

/// Readings of `users` users, one a second. Every third user has a long name.
fn in_sequence(ids: Range<u32>, revision: u64, users: u32) -> Vec<Post> {
    let post = |id: u32| {
        let user = (id * 7_919 + revision as u32) % users;
        let name = format!(
            "{}{user}",
            ["", "é", "a-name-of-many-bytes-"][user as usize % 3]
        );
        let mut post = of_user(id, revision, &name);
        (post.2.iter_mut()).for_each(|it| it.time_ms = QUARTER_MS + u64::from(id) * 1_000);
        post
    };
    ids.map(post).collect()
}

/// A store with 4,000 readings in a run, and with further readings and corrections in memory.
fn store_of_users(users: u32, memory_bytes_max: usize) -> (DiskStore, Known) {
    let options = DiskOptions {
        memory_bytes_max,
        ..roomy_options()
    };
    let mut store = open_with(&SimFiles::new(), options);
    let mut known = Known::default();
    known.commit(&mut store, &in_sequence(0..4_000, 0, users));
    settle(&mut store);
    known.commit(&mut store, &in_sequence(4_000..4_600, 0, users));
    known.commit(&mut store, &in_sequence(700..760, 1, users));
    known.commit(&mut store, &[(1, 900..930, None)]);
    store.rest();
    (store, known)
}

/// The values of a page's buckets and groups. Whether cancelled lines leave an empty cell or a sum
/// of 0 depends on compactions.
fn shown(page: &MeterPage, asked: &MeterPageQuery) -> Vec<(String, Vec<Option<Decimal>>)> {
    let cells = &page.tenants[&tenant(1)];
    let rows = cells.groups.iter().chain([("", &cells.buckets[..])]);
    let value = |cell| asked.aggregate.value(std::slice::from_ref(cell));
    rows.map(|(key, cells)| (key.to_owned(), cells.iter().map(value).collect()))
        .collect()
}

/// Reads all pages of `asked`, and compares each with a scan. `between` gets the number of pages so
/// far. Returns the rows that the pages read, in scans of the tenant.
fn scans_of_all_pages(
    threads: usize,
    store: &mut DiskStore,
    mut asked: MeterPageQuery,
    mut between: impl FnMut(&mut DiskStore, u32),
) -> u64 {
    let mut all_rows = 0;
    for pages in 1.. {
        let (found, rows) = page_on(threads, store, &asked, true);
        let (scanned, _) = page(store, &asked, false);
        assert_eq!(shown(&found, &asked), shown(&scanned, &asked));
        assert_eq!(found.end, scanned.end);
        (all_rows, asked.after) = (all_rows + rows, found.end);
        if asked.after.is_none() {
            break;
        }
        between(store, pages);
    }
    assert_eq!(store.shared.totals.pagings.bytes(), 0);
    all_rows / 4_600
}

/// The groups of `d` and `e`, which no running total has, in pages of 100.
fn in_pages(aggregate: Aggregate, buckets: u64) -> MeterPageQuery {
    MeterPageQuery {
        by: vec!["d".to_owned(), "e".to_owned()],
        limits: (1, 100),
        ..by_user(aggregate, buckets)
    }
}

#[test]
fn thirty_pages_of_groups_cost_a_few_scans() {
    // With two threads, their order decides when a slice evicts a quarter of its rows, so a slice
    // may end a quarter smaller than with one.
    let cases = [
        (2, 16 << 20, 4),
        (1, 512 << 10, 12),
        (2, 512 << 10, 12 * 4 / 3),
    ];
    for (threads, memory_bytes_max, scans_max) in cases {
        let (mut store, _) = store_of_users(3_000, memory_bytes_max);
        let measures = Aggregate::ALL
            .iter()
            .filter(|it| **it != Aggregate::Distinct);
        for (&aggregate, buckets) in measures.zip([6, 1, 6, 3, 6]) {
            let scans =
                scans_of_all_pages(threads, &mut store, in_pages(aggregate, buckets), |_, _| {});
            assert!(scans <= scans_max, "{threads}, {aggregate:?}: {scans}");
        }
    }
}

#[test]
fn later_pages_show_the_commits_between_them() {
    for aggregate in [Aggregate::Sum, Aggregate::Latest] {
        let (mut store, mut known) = store_of_users(3_000, 16 << 20);
        let mut new_readings = |store: &mut DiskStore, pages: u32| {
            let first = 4_600 + 20 * pages;
            known.commit(store, &in_sequence(first..first + 20, 0, 5_000));
        };
        let scans = scans_of_all_pages(2, &mut store, in_pages(aggregate, 6), &mut new_readings);
        assert!(scans <= 15, "{aggregate:?}: {scans}");
        let ever_earlier_changes = |store: &mut DiskStore, pages: u32| {
            let first = 4_000_u32.saturating_sub(150 * pages);
            known.commit(store, &in_sequence(first..first + 70, 2, 5_000));
            known.commit(store, &[(1, first + 70..first + 140, None)]);
            store.rest();
        };
        scans_of_all_pages(2, &mut store, in_pages(aggregate, 6), ever_earlier_changes);
    }
}

#[test]
fn one_correction_of_an_old_reading_costs_a_paging_only_a_few_scans() {
    let (mut store, mut known) = store_of_users(3_000, 16 << 20);
    let between = |store: &mut DiskStore, pages| {
        if pages == 5 {
            known.commit(store, &in_sequence(0..1, 2, 3_000));
        }
    };
    let scans = scans_of_all_pages(2, &mut store, in_pages(Aggregate::Max, 6), between);
    assert!(scans <= 8, "{scans}");
}

#[test]
fn a_purge_or_an_oversized_commit_drops_what_was_read_ahead() {
    let (mut store, mut known) = store_of_users(3_000, 512 << 10);
    let between = |store: &mut DiskStore, pages| {
        if pages == 3 || pages == 6 {
            assert!(store.shared.totals.pagings.bytes() > 0);
            match pages {
                3 => store.purge_readings().expect("begun"),
                _ => known.commit(store, &[(1, 2_000..3_500, None)]),
            }
            store.rest();
            assert_eq!(store.shared.totals.pagings.bytes(), 0);
        }
    };
    scans_of_all_pages(2, &mut store, in_pages(Aggregate::Max, 6), between);
}

/// The few users fit one batch, and the many need hashes. The later reads of one bucket use a
/// table.
#[test]
fn the_counts_of_a_whole_store_equal_those_of_its_values() {
    for (users, buckets) in [(100, 1), (100, 6), (3_000, 1), (3_000, 6)] {
        let (store, known) = store_of_users(users, 16 << 20);
        let asked = |is_whole, members_max| MeterPageQuery {
            distinct: Some(DistinctOf {
                name: "d".to_owned(),
                members_max,
                is_whole,
            }),
            by: Vec::new(),
            ..by_user(Aggregate::Distinct, buckets)
        };
        let (mut expected, _) = page(&store, &asked(false, 8_000), false);
        expected.count_values();
        let cells = &expected.tenants[&tenant(1)].buckets;
        if buckets == 1 {
            let total = known.table(&asked(false, 0))[&(tenant(1), None)][2];
            assert_eq!(Aggregate::Distinct.value(cells), total);
        }
        for _ in 0..3 {
            let (mut counted, _) = page(&store, &asked(true, 10), true);
            assert_eq!(counted.tenants[&tenant(1)].values.members(), []);
            counted.count_values();
            assert_eq!(counted, expected);
        }
    }
}

#[test]
fn only_a_long_scan_holds_more_values_or_totals_than_its_page_may() {
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let mut known = Known::default();
    known.commit(&mut store, &in_sequence(0..900, 0, 900));
    let counting = |members_max| MeterPageQuery {
        distinct: Some(DistinctOf {
            name: "d".to_owned(),
            members_max,
            is_whole: true,
        }),
        by: Vec::new(),
        ..by_user(Aggregate::Distinct, 2)
    };
    let ranking = |groups| MeterPageQuery {
        top: Some(3),
        limits: (1, groups),
        ..by_user(Aggregate::Sum, 2)
    };
    let is_short = |asked: MeterPageQuery| {
        let reader = store.reader();
        let begun = reader.meters(&reader.committed(), &asked.into(), Arc::new(|| false));
        matches!(begun.finish().expect("read"), crate::usage::Scan::Done(_))
    };
    let all = [counting(899), counting(900), ranking(5), ranking(500)];
    assert_eq!(all.map(is_short), [false, true, false, true]);
}
