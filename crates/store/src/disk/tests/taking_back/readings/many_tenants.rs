//! Pages of many tenants, most of them small.
//!
//! Invariant: the only tenant of a query is always scanned, so its page is the reference.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;

fn numbered(number: u32) -> TenantName {
    TenantName::new(&format!("t{number:04}")).expect("valid")
}

/// Commits the readings of tenants, each with its id.
fn commit(store: &mut DiskStore, readings: impl Iterator<Item = (u32, u32, Option<Reading>)>) {
    for (tenant, id, reading) in readings {
        let version = version(reading.as_ref());
        insert_one(store, &numbered(tenant), id, &version);
    }
    store.commit().expect("committed");
}

fn all_tenants(aggregate: Aggregate, turn: usize) -> MeterPageQuery {
    let boundaries = BOUNDARIES_MS[turn % 3];
    let by = ["d", "e,d", ""][turn / 3 % 3].split_terminator(',');
    MeterPageQuery {
        aggregate,
        period: Period::new(boundaries.map(Quarter::of_ms).into()).expect("valid"),
        instants_ms: boundaries.into(),
        by: by.map(str::to_owned).collect(),
        filter: filter(turn / 9),
        limits: [(50, 99), (7, 2)][turn % 2],
        ..total_between(0, QUARTER_MS)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn small_tenants_have_the_cells_that_their_scans_have(
        commits in prop::collection::vec(
            prop::collection::vec((0..24_u32, 0..12_u32, posts()), 20..90),
            1..4,
        ),
        turn in 0..54_usize,
    ) {
        let mut store = open_with(&SimFiles::new(), roomy_options());
        for readings in commits {
            // All commits but the last are in runs.
            store.checkpoint().expect("frozen");
            store.rest();
            let first = |(tenant, id, mut all): (_, _, Vec<Post>)| (tenant, id, all.remove(0).2);
            commit(&mut store, readings.into_iter().map(first));
        }
        let measures = Aggregate::ALL.iter().filter(|it| **it != Aggregate::Distinct);
        for (turn, aggregate) in (turn..).step_by(5).zip(measures) {
            let asked = all_tenants(*aggregate, turn);
            let stores = [store.reader()];
            let scan = |number| {
                let tenants = vec![TenantSpan::One(numbered(number))];
                pages(&stores, MeterPageQuery { tenants, ..asked.clone() })
            };
            let scanned = Table::from_iter((0..24).flat_map(scan));
            prop_assert_eq!(pages(&stores, asked), scanned);
        }
    }
}

#[test]
fn a_page_that_its_groups_fill_lists_no_further_tenants() {
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let readings = (0..1_500).map(|tenant| (tenant, 0, reading(0, &[("a", 1)])));
    commit(&mut store, readings);
    let asked = MeterPageQuery {
        by: vec!["d".to_owned()],
        limits: (1_500, 10),
        ..total_between(0, 2 * QUARTER_MS)
    };
    let version = store.shared.version();
    let rows = AtomicU64::new(0);
    let mut begun = Begun::new(asked.into(), &store.reader().committed());
    (version.memtables()).for_each(|memtable| begun.add(&memtable.read().meters));
    let gives_up = |read| {
        rows.store(read, Ordering::Relaxed);
        false
    };
    let found = begun.finish(&version.runs, &gives_up).expect("read");
    assert_eq!(found.expect("found").page.tenants.len(), 10);
    assert_eq!(
        rows.into_inner(),
        0,
        "fewer rows than lie between two checks"
    );
}
