//! First versions that are stored only as lines, and small tenants that share chunks.
//!
//! Invariant: each test flushes its readings, because a memtable has neither pointers nor shared
//! chunks.

use super::*;
use crate::disk::chunk::SortKey;
use crate::disk::chunk::codec::Columns;
use crate::disk::run::chunk_reader::ChunkReader;

fn flush(store: &mut DiskStore) {
    store.checkpoint().expect("frozen");
    store.rest();
}

/// Commits readings whose dimension is the name of their tenant.
fn commit_named(store: &mut DiskStore, counts: &BTreeMap<TenantName, u32>) {
    for (tenant, count) in counts {
        for id in 0..*count {
            let values = &mut [("a", 1.into())];
            let dimensions = &mut [("d", tenant.as_str())];
            let version = Version::new((0, u64::from(id) * 1_000), values, dimensions);
            // A void is stored as a record.
            let version = version.ok().filter(|_| id % 3 > 0);
            let version = version.unwrap_or_else(Version::void);
            insert_one(store, tenant, id, &version);
        }
    }
    store.commit().expect("committed");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_reader_finds_exactly_the_rows_of_its_tenant_in_any_order(
        counts in prop::collection::btree_map(
            "[a-d]{1,3}",
            prop_oneof![6 => 1..5_u32, 1 => 5..40_u32],
            1..40,
        ),
        sought in prop::collection::vec("[a-d]{1,3}", 60),
    ) {
        let name = |text: &String| TenantName::new(text).expect("valid");
        let counts = BTreeMap::from_iter(counts.iter().map(|(text, count)| (name(text), *count)));
        let mut store = open_with(&SimFiles::new(), roomy_options());
        commit_named(&mut store, &counts);
        flush(&mut store);
        let run = Arc::clone(&store.shared.version().runs[0]);
        for kind in [ChunkKind::Record, ChunkKind::Line] {
            let is_of_kind = |id: &u32| id.is_multiple_of(3) == (kind == ChunkKind::Record);
            let ids_of = |tenant| (0..counts.get(&tenant).copied().unwrap_or(0)).filter(is_of_kind);
            let mut reader = ChunkReader::new(&run, kind, &Columns::Hashes, 1);
            for tenant in sought.iter().map(name) {
                let chunk = reader.seek(&tenant, SortKey::MIN).expect("read");
                let rows = || chunk.iter().flat_map(|chunk| chunk.rows());
                let hashes = BTreeSet::from_iter(rows().map(|row| row.hash));
                prop_assert_eq!(hashes, ids_of(tenant.clone()).map(hash).collect());
                let own = |row: ChunkRow<'_>| row.texts.get(1..) == Some(tenant.as_str());
                prop_assert!(kind == ChunkKind::Record || rows().all(own));
                let mut later = counts.keys().filter(|later| **later > tenant);
                let next = later.find(|later| ids_of((*later).clone()).next().is_some());
                let found = reader.tenant_after(Some(&tenant)).expect("read");
                prop_assert_eq!(found.as_ref(), next);
            }
        }
    }
}

#[test]
fn only_a_changed_id_gets_a_record() {
    let files = SimFiles::new();
    let mut known = Known::default();
    let mut store = open_with(&files, roomy_options());
    let records_in_last_run = |store: &DiskStore| {
        let run = Arc::clone(store.shared.version().runs.last().expect("a run"));
        let mut reader = ChunkReader::new(&run, ChunkKind::Record, &Columns::Hashes, 1);
        let chunk = reader.seek(&tenant(1), SortKey::MIN).expect("read");
        chunk.map_or(0, |chunk| chunk.len())
    };
    // One millisecond has several chunks of lines.
    let first = [(1, 0..1_500, reading(0, &[("a", 7), ("b", 1)]))];
    known.commit(&mut store, &first);
    flush(&mut store);
    assert_eq!(records_in_last_run(&store), 0);
    let retries = store.insert_readings(&batch_of(&first)).expect("inserted");
    assert_eq!((retries.new, retries.changed), (0, 0));
    // The first version still counts in `b`, and has no line of its own any more.
    known.commit(&mut store, &[(1, 10..13, reading(1, &[("a", 5)]))]);
    flush(&mut store);
    assert_eq!(records_in_last_run(&store), 6);
    store.purge_readings().expect("begun");
    store.rest();
    known.check_one(&store, 0);
    known.commit(&mut store, &[(1, 11..20, None)]);
    known.check_one(&store.restart(&files), 1);
}

/// The last run has neither a key nor a shape of the tenant, and its name is in no row's key.
#[test]
fn an_erasure_removes_corrections_from_the_middle_of_shared_chunks() {
    let files = SimFiles::new();
    let mut store = open_with(&files, roomy_options());
    let mut known = Known::default();
    let of_all =
        |revision| Vec::from_iter((0..3).map(|at| (at, 0..1, reading(revision, &[("a", 7)]))));
    known.commit(&mut store, &of_all(0));
    flush(&mut store);
    let mut corrections = of_all(1);
    corrections[1].2 = secret(true).2.map(|secret| Reading {
        revision: Reverse(1),
        ..secret
    });
    known.commit(&mut store, &corrections);
    flush(&mut store);
    assert!(has_secret(&files));
    let mark = TenantItems::mark(&tenant(1), Partitioning::SINGLE);
    store.insert_all(&[mark], None).expect("inserted");
    store.commit().expect("committed");
    store.purge(Some(&tenant(1))).expect("begun");
    store.rest();
    assert!(!has_secret(&files));
    known.ids.retain(|id, _| id.0 != 1);
    known.check_one(&store, 0);
}

/// Among the records alone, the secret version would seem to count in `a`.
#[test]
fn a_purge_removes_a_version_that_loses_to_the_first_one() {
    let files = SimFiles::new();
    let mut store = open_with(&files, roomy_options());
    let mut known = Known::default();
    let later = secret(true).2.map(|secret| Reading {
        time_ms: 2 * QUARTER_MS,
        values: vec![("a".to_owned(), 1), ("b".to_owned(), 1)],
        ..secret
    });
    for version in [reading(0, &[("a", 7)]), later, reading(1, &[("b", 2)])] {
        known.commit(&mut store, &[(1, 0..1, version)]);
        flush(&mut store);
    }
    assert!(has_secret(&files));
    store.purge_readings().expect("begun");
    store.rest();
    assert!(!has_secret(&files));
    known.check_one(&store, 0);
}

#[test]
fn a_snapshot_of_a_large_tenant_is_whole_and_sorted_with_any_free_space() {
    let files = SimFiles::new();
    let mut store = open_with(&files, roomy_options());
    Known::default().commit(&mut store, &many(1, 0..4_000, 0));
    flush(&mut store);
    let reserve_bytes = store.shared.options.reserve_bytes();
    for bytes in [0, reserve_bytes + 20_000, u64::MAX / 2] {
        files.leave_space(bytes, false);
        let readings = store.reader().snapshot().expect("taken").readings;
        let slots = readings.flat_map(|some| some.expect("read").chunk().slots().to_vec());
        let hashes = Vec::from_iter(slots.map(|slot| slot.hash));
        assert!(hashes.iter().eq(&BTreeSet::from_iter((0..4_000).map(hash))));
    }
}

#[test]
fn damage_in_lines_is_reported_as_a_loss_of_readings() {
    let files = SimFiles::new();
    let mut store = open_with(&files, roomy_options());
    Known::default().commit(&mut store, &many(1, 0..2_000, 0));
    flush(&mut store);
    let run = Arc::clone(&store.shared.version().runs[0]);
    let files: Arc<dyn Files> = Arc::new(files);
    let file = files.open_file(&crate::disk::run::name(run.number));
    file.and_then(|file| file.write_at(b"rot", (run.blocks() + 3) * 4_096 + 99))
        .expect("written");
    let found = crate::disk::repair::examine::examine_files(&files, 1 << 20).expect("read");
    assert!(found.places[0].ends_with("it had readings"), "{found:?}");
}
