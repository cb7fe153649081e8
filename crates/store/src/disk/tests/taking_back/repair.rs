//! Examination and salvage of stores with voids and marks.
//!
//! Invariant: only the loss of a void or a mark brings an item back, and that is told.

use super::*;
use crate::disk::count_orphans;
use crate::disk::files::manifest::Manifest;
use crate::disk::repair::examine::examine_files;
use crate::disk::run::block_at;
use crate::disk::tests::salvage::{damage, salvage};
use crate::fs::vfs::Files;
use crate::verify::finer_part;
use headcount_model::Partition;

#[test]
fn an_intact_store_keeps_its_voids_and_marks_and_hidden_keys_need_no_ids() {
    let files = SimFiles::new();
    let mut model = Model::default();
    let mut store = open(&files);
    for at in [1, 3] {
        store
            .insert(&tenant(at).voids(), &[hash(999)])
            .expect("inserted");
    }
    model.commit(
        &mut store,
        &[Event(1, 0..50, 1), Post(2, 0..9), Void(2, 5..12)],
    );
    assert_eq!(count_orphans(&store.reader()).expect("read"), 2);
    // One mark is in a run, the other in the journal.
    for at in [1, 3] {
        store.checkpoint().expect("frozen");
        model.commit(&mut store, &[Erase(at)]);
    }
    store.settle().expect("settled");
    assert_eq!(count_orphans(&store.reader()).expect("read"), 0);
    drop(store);
    let (told, store) = salvage(&files);
    assert_eq!(
        [told.items_lost, told.items_restored, told.items_doubled],
        [0; 3]
    );
    model.check(&store.reader());
}

#[test]
fn lost_voids_and_marks_are_reported_and_ids_are_restored_from_voids() {
    for (block, had) in [
        (0, "erasures among"),
        (1, " voids, of"),
        (2, "voids among"),
        (3, " items, of"),
    ] {
        let files = SimFiles::new();
        let changes = [Erase(0), Void(1, 0..900)];
        let mut store = open(&files);
        begin_ingest(&mut store, &changes);
        Model::default().finish_ingest(&mut store, &changes);
        drop(store);
        damage(&files, "run-", block_at(block) + 20);
        let damaged: Arc<dyn Files> = Arc::new(files.clone());
        let told = examine_files(&damaged, 1 << 20).expect("read").to_string();
        assert!(
            told.contains(had) && told.contains("voids or erasures cannot"),
            "{told}"
        );
        let (salvaged, store) = salvage(&files);
        let is_back = block < 3;
        let reader = store.reader();
        assert!(salvaged.has_taken_back);
        assert_eq!(salvaged.items_lost > salvaged.items_restored, is_back);
        assert_eq!(reader.count(&tenant(1)).expect("read") > 0, is_back);
        assert_eq!(count_orphans(&reader).expect("read"), 0);
    }
}

#[test]
fn the_first_void_or_mark_is_in_the_manifest() {
    for change in [Void(1, 0..1), Erase(1)] {
        let files = SimFiles::new();
        let mut model = Model::default();
        let mut store = open(&files);
        for (change, expected) in [
            (Post(1, 0..1), (2, false)),
            (Event(1, 0..1, 1), (6, false)),
            (change, (6, true)),
        ] {
            model.commit(&mut store, &[change]);
            let manifest = Manifest::read(&files).expect("intact");
            assert_eq!((manifest.encode()[4], manifest.has_deletions), expected);
        }
    }
}

#[test]
fn the_voids_of_few_ids_do_not_make_them_look_like_a_partition() {
    let halves = Partitioning::new(2).expect("valid");
    let of_tenant = halves.of_tenant(TENANTS[1]);
    for (count, found) in [(40, None), (80, Some((Partition(0), halves)))] {
        let ids = (0..1_000).filter(|id| of_tenant.of(&hash(*id)) == Partition(0));
        let voids = Vec::from_iter(ids.take(count).map(|id| Void(1, id..id + 1)));
        let mut store = open(&SimFiles::new());
        Model::default().commit(&mut store, &voids);
        let mut mark = TenantItems::mark(&tenant(2), halves);
        mark.hashes
            .retain(|hash| halves.of_tenant(TENANTS[2]).of(hash) == Partition(0));
        store.insert_all(&[mark], None).expect("inserted");
        store.commit().expect("committed");
        assert_eq!(
            finer_part(&store.reader(), Partitioning::SINGLE).expect("read"),
            found
        );
    }
}
