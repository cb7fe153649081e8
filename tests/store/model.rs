//! Random histories, compared with a naive model after every step.
//!
//! Invariant: the model is too simple to be wrong: a set of ids for each tenant.

use std::collections::{BTreeMap, BTreeSet};

use headcount_model::{ItemHash, NewBits, TenantItems};
use headcount_replication::{BatchVerdict, Position};
use headcount_store::verify::recount;
use headcount_store::{Snapshot, Store, StoreReader};
use proptest::prelude::*;

use super::harness::{Harness, InMemory, OnDisk, batch, count, insert, items, list, tenant};

const TENANTS: u8 = 12;
const IDS: u32 = 150;

#[derive(Debug, Clone)]
enum Step {
    Insert(u8, Vec<u32>),
    /// Inserts items of several tenants at once and marks each new item.
    InsertAll(Vec<(u8, Vec<u32>)>),
    Record(u16, u64, u32),
    Complete(bool),
    Commit,
    Crash,
    Close,
    TakeSnapshot,
    ReadSnapshot,
    Contains(u8, u32),
    BeginIngest,
    Ingest(u8, Vec<u32>),
    FinishIngest(u16, u64, bool),
    AbandonIngest,
}

/// A tenant, and fewer than `end` ids.
fn items_of_one(end: usize) -> impl Strategy<Value = (u8, Vec<u32>)> {
    (0..TENANTS, prop::collection::vec(0..IDS, 0..end))
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => items_of_one(25).prop_map(|(t, ids)| Step::Insert(t, ids)),
        8 => prop::collection::vec(items_of_one(25), 0..5).prop_map(Step::InsertAll),
        2 => (0_u16..3, 1_u64..6, any::<u32>()).prop_map(|(p, s, c)| Step::Record(p, s, c)),
        1 => any::<bool>().prop_map(Step::Complete),
        6 => Just(Step::Commit),
        1 => Just(Step::Crash),
        1 => Just(Step::Close),
        1 => Just(Step::TakeSnapshot),
        1 => Just(Step::ReadSnapshot),
        2 => (0..TENANTS, 0..IDS).prop_map(|(t, id)| Step::Contains(t, id)),
        2 => Just(Step::BeginIngest),
        6 => items_of_one(60).prop_map(|(t, ids)| Step::Ingest(t, ids)),
        2 => (0_u16..3, 1_u64..6, any::<bool>()).prop_map(|(p, s, c)| Step::FinishIngest(p, s, c)),
        1 => Just(Step::AbandonIngest),
    ]
}

#[derive(Debug, Clone, Default)]
struct State {
    items: BTreeMap<String, BTreeSet<u32>>,
    batches: BTreeMap<(u16, u64), u32>,
    complete: bool,
}

fn name(number: u8) -> String {
    format!("tenant-{number}")
}

/// The model: the last commit, the staged changes, and a snapshot with the state that it must have.
#[derive(Default)]
struct Model {
    committed: State,
    staged: State,
    snapshot: Option<(Snapshot, State)>,
    /// The ids in the open ingest.
    ingesting: Option<BTreeMap<String, BTreeSet<u32>>>,
}

fn check_reader(reader: &impl StoreReader, state: &State) {
    let committed = reader.committed();
    assert_eq!(committed.tenants(), state.items.len() as u64);
    assert_eq!(
        committed.items(),
        state
            .items
            .values()
            .map(|ids| ids.len() as u64)
            .sum::<u64>()
    );
    assert_eq!(committed.complete(), state.complete);
    for number in 0..TENANTS {
        let name = name(number);
        let count = state.items.get(&name).map_or(0, |ids| ids.len() as u64);
        let found = reader.counts(&committed, &[tenant(&name)]);
        assert_eq!(found.finish().expect("read"), [count], "{name}");
    }
    for epoch in 0..3 {
        for sequence in 1..6 {
            let verdict = committed.position().judge(batch(epoch, sequence), 0);
            let is_known = state.batches.contains_key(&(epoch, sequence));
            assert_eq!(
                verdict != BatchVerdict::New,
                is_known,
                "batch {epoch} {sequence}"
            );
        }
    }
}

fn check_snapshot(snapshot: Snapshot, state: &State) {
    let mut expected = BTreeSet::new();
    for (name, ids) in &state.items {
        let hash = |id: &u32| ItemHash::of_id(&id.to_string());
        expected.extend(ids.iter().map(|id| (tenant(name), hash(id))));
    }
    assert_eq!(items(snapshot), expected.into_iter().collect::<Vec<_>>());
}

fn check_contains(reader: &impl StoreReader, state: &State, name: &str, id: u32) {
    let hash = ItemHash::of_id(&id.to_string());
    let known = state.items.get(name).is_some_and(|ids| ids.contains(&id));
    let found = reader.contains(&tenant(name), &hash);
    assert_eq!(found.expect("read"), known, "{name} {id}");
}

/// The store after a crash or a close. A store without a disk stays open.
fn reopen<H: Harness>(
    harness: &mut H,
    store: H::Store,
    model: &mut Model,
    step: &Step,
) -> H::Store {
    let again = match step {
        Step::Crash => harness.crash(store),
        _ => harness.close(store),
    };
    if again.is_ok() {
        model.staged = model.committed.clone();
        model.ingesting = None;
    }
    match again {
        Ok(store) | Err(store) => store,
    }
}

/// Inserts items of one tenant. The number of new items must equal that of the model.
fn insert_one(store: &mut impl Store, model: &mut Model, name: &str, ids: &[u32]) {
    let items = &mut model.staged.items;
    let known = items.get(name).map_or(0, BTreeSet::len);
    if !ids.is_empty() {
        items.entry(name.to_owned()).or_default().extend(ids);
    }
    let now = items.get(name).map_or(0, BTreeSet::len);
    let added = insert(store, name, ids).expect("inserted");
    assert_eq!(added, (now - known) as u64);
}

/// Records a batch unless it is known. The model must agree.
fn record_batch(store: &mut impl Store, model: &mut Model, of: (u16, u64), checksum: u32) {
    let (epoch, sequence) = of;
    let id = batch(epoch, sequence);
    let known = model.staged.batches.contains_key(&of);
    assert_eq!(store.judge(id, checksum) != BatchVerdict::New, known);
    if !known {
        store.record(id, checksum);
        model.staged.batches.insert(of, checksum);
    }
}

/// Inserts items of several tenants, and checks for each item whether it was marked as new.
fn insert_all(store: &mut impl Store, model: &mut Model, groups: &[(u8, Vec<u32>)]) {
    let mut items = Vec::new();
    let mut expected = Vec::new();
    for (number, ids) in groups {
        let name = name(*number);
        let mut hashes = Vec::new();
        for id in ids {
            let hash = ItemHash::of_id(&id.to_string());
            hashes.push(hash);
            let known = model.staged.items.entry(name.clone()).or_default();
            expected.push(known.insert(*id));
        }
        items.push(TenantItems {
            tenant: tenant(&name).into(),
            hashes: hashes.into(),
        });
    }
    let mut marks = NewBits::none_of(expected.len());
    let added = store.insert_all(&items, Some(&mut marks));
    let new = expected.iter().filter(|is_new| **is_new).count();
    assert_eq!(added.expect("inserted"), new as u64);
    let mut expected_marks = NewBits::none_of(expected.len());
    for (place, _) in expected.iter().enumerate().filter(|(_, is_new)| **is_new) {
        expected_marks.mark(place);
    }
    assert_eq!(marks, expected_marks, "{groups:?}");
}

/// A step of an ingest. Steps that need an open ingest are skipped without one.
fn apply_ingest(store: &mut impl Store, model: &mut Model, step: &Step) {
    match step {
        Step::BeginIngest => {
            store.begin_ingest().expect("begun");
            model.ingesting = Some(BTreeMap::new());
        }
        Step::Ingest(number, ids) => {
            let Some(ingesting) = &mut model.ingesting else {
                return;
            };
            let hashes: Vec<ItemHash> = ids
                .iter()
                .map(|id| ItemHash::of_id(&id.to_string()))
                .collect();
            let name = name(*number);
            store.ingest(&tenant(&name), &hashes).expect("ingested");
            if !ids.is_empty() {
                ingesting.entry(name).or_default().extend(ids);
            }
        }
        Step::FinishIngest(epoch, sequence, complete) => {
            let Some(ingesting) = model.ingesting.take() else {
                return;
            };
            let mut position = Position::default();
            position.record(batch(*epoch, *sequence), 0);
            store.finish_ingest(&position, *complete).expect("finished");
            for (name, ids) in ingesting {
                model.staged.items.entry(name).or_default().extend(ids);
            }
            let batches = &mut model.staged.batches;
            batches.entry((*epoch, *sequence)).or_insert(0);
            model.staged.complete |= *complete;
            model.committed = model.staged.clone();
        }
        _ => {
            store.abandon_ingest();
            model.ingesting = None;
        }
    }
}

fn apply<H: Harness>(
    harness: &mut H,
    mut store: H::Store,
    model: &mut Model,
    step: &Step,
) -> H::Store {
    match step {
        Step::Insert(number, ids) => insert_one(&mut store, model, &name(*number), ids),
        Step::InsertAll(groups) => insert_all(&mut store, model, groups),
        Step::Record(epoch, sequence, checksum) => {
            record_batch(&mut store, model, (*epoch, *sequence), *checksum);
        }
        Step::Complete(complete) => {
            store.set_complete(*complete);
            model.staged.complete = *complete;
        }
        Step::Commit => {
            store.commit().expect("committed");
            model.committed = model.staged.clone();
        }
        Step::Crash | Step::Close => store = reopen(harness, store, model, step),
        Step::BeginIngest | Step::Ingest(..) | Step::FinishIngest(..) | Step::AbandonIngest => {
            apply_ingest(&mut store, model, step);
        }
        Step::TakeSnapshot => {
            let snapshot = store.reader().snapshot().expect("a snapshot");
            model.snapshot = Some((snapshot, model.committed.clone()));
        }
        Step::ReadSnapshot => {
            if let Some((snapshot, state)) = model.snapshot.take() {
                check_snapshot(snapshot, &state);
            }
        }
        Step::Contains(number, id) => {
            check_contains(&store.reader(), &model.committed, &name(*number), *id);
        }
    }
    store
}

fn run<H: Harness>(steps: &[Step]) {
    let (mut harness, mut store) = H::make();
    let mut model = Model::default();
    for step in steps {
        store = apply(&mut harness, store, &mut model, step);
        check_reader(&store.reader(), &model.committed);
    }
    if let Some((snapshot, state)) = model.snapshot.take() {
        check_snapshot(snapshot, &state);
    }
    let report = recount(&store.reader()).expect("recounted");
    assert_eq!(report.differences, []);
    check_snapshot(
        store.reader().snapshot().expect("a snapshot"),
        &model.committed,
    );
    let counts = model.committed.items.iter();
    let counts: Vec<_> = counts
        .map(|(name, ids)| (name.clone(), ids.len() as u64))
        .collect();
    assert_eq!(list(&store.reader(), "", None, usize::MAX), counts);
    for name in model.committed.items.keys() {
        assert_eq!(
            count(&store.reader(), name),
            model.committed.items[name].len() as u64
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn memory_store_behaves_like_the_model(steps in prop::collection::vec(step(), 1..80)) {
        run::<InMemory>(&steps);
    }

    #[test]
    fn disk_store_behaves_like_the_model(steps in prop::collection::vec(step(), 1..120)) {
        run::<OnDisk>(&steps);
    }
}
