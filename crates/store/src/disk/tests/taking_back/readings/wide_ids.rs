//! Ids with many versions, of which a commit reads only a part.
//!
//! Invariant: growth is asserted on counts of versions, never on time.

use super::*;
use crate::disk::chunk::record::{ReadingRecord, RecordChange};
use crate::disk::chunk::stored_record::StoredRecord;
use headcount_model::Miss;

/// A version with up to three of twelve meters. Ties in revision, time and values are frequent.
fn any_reading(random: &mut Random) -> Reading {
    let meters = (0..=random.below(3)).map(|_| char::from(b'a' + random.below(12) as u8));
    let meters = BTreeSet::from_iter(meters.map(String::from));
    Reading {
        revision: Reverse(random.below(6) / 2),
        time_ms: QUARTER_MS + random.below(2),
        values: Vec::from_iter(meters.into_iter().map(|it| (it, random.below(2) as i64))),
        dimensions: vec![("d".to_owned(), "x".repeat(1 + random.below(2) as usize))],
        has_id: random.below(8) == 0,
    }
}

/// Versions with their id texts; rarely a void.
fn any_versions(random: &mut Random, count_max: u64) -> Vec<(Version, &'static str)> {
    let count = 1 + random.below(count_max);
    let one = |_| {
        let reading = (random.below(60) > 0).then(|| any_reading(random));
        let has_id = reading.as_ref().is_some_and(|reading| reading.has_id);
        (version(reading.as_ref()), if has_id { "id" } else { "" })
    };
    (0..count).map(one).collect()
}

#[derive(Debug, PartialEq)]
struct Effect {
    /// For each reading, its miss, and whether its id is new, it conflicts, and it is accepted.
    outcomes: Vec<(Option<Miss>, bool, bool, bool)>,
    lines: Vec<(Version, String, i64)>,
    new_versions: Vec<Version>,
}

/// Stages `batches` in one commit.
fn effect_of(
    batches: &[Vec<(Version, &str)>],
    horizon: Horizon,
    look_up: impl Fn(&[(Version, &str)]) -> ReadingRecord,
) -> Effect {
    let before = look_up(&batches[0]);
    let mut outcomes = Vec::new();
    let mut change = RecordChange::new((tenant(1), hash(0)), before.clone(), before, horizon);
    for (at, batch) in batches.iter().enumerate() {
        if at > 0 && change.before.is_partial {
            change.extend(&look_up(batch));
        }
        for (new, id) in batch {
            let record = change.edit(horizon);
            let known = &record.versions;
            let miss = known.miss_at(new, horizon);
            let is_new = known.is_empty();
            let is_conflict = known.is_contradicted_at(new, horizon);
            outcomes.push((miss, is_new, is_conflict, record.accept(new, id, horizon)));
        }
    }
    let mut lines = Vec::new();
    change.each_line(|line| lines.push((line.version(), line.id.to_owned(), line.count)));
    lines.sort();
    Effect {
        outcomes,
        lines,
        new_versions: change.new_versions().to_vec(),
    }
}

#[test]
fn readings_change_a_part_of_a_record_as_they_change_the_whole() {
    for seed in 0..1_500 {
        let random = &mut Random(seed);
        let mut chunk = Chunk::default();
        let mut stored = StoredRecord::default();
        for (version, id) in any_versions(random, 24) {
            if random.below(6) == 0 {
                stored.narrow.add(&version, id);
            } else {
                chunk.push(&ChunkRow::new(hash(0), id, &version, &mut Vec::new()));
            }
        }
        let chunk = Arc::new(chunk);
        stored.add_wide(
            (0..chunk.len())
                .map(|at| (Arc::clone(&chunk), at))
                .collect(),
        );
        let horizon = Horizon::at_ms(random.below(2) * (QUARTER_MS + 1));
        let batches = [(); 3].map(|()| any_versions(random, 2));
        let mut in_part = effect_of(&batches, horizon, |batch| {
            stored.clone().into_part_for(batch.iter().cloned(), horizon)
        });
        let mut in_whole = effect_of(&batches, horizon, |_| stored.clone().into_whole());
        // A whole record stores its only version again, which may be just a line so far. A part
        // comes from record rows, so it need not.
        if let [only] = Vec::from_iter(stored.into_whole().versions.unordered())[..] {
            for effect in [&mut in_part, &mut in_whole] {
                (effect.new_versions).retain(|new| new != only && *new != only.stub());
            }
        }
        assert_eq!(in_part, in_whole, "seed {seed}");
    }
}

#[test]
fn wide_ids_answer_as_the_model_does() {
    for seed in 0..8 {
        let random = &mut Random(seed);
        let step = |_| {
            let posts = [(); 4].map(|()| (1, 0..2, Some(any_reading(random))));
            match random.below(10) {
                0 => Step::Freeze,
                1 => Step::Settle,
                2 => Step::Restart,
                3 => Step::Exchange(posts.into()),
                _ => Step::Commit(posts.into()),
            }
        };
        let mut steps = Vec::from_iter((0..20).map(step));
        steps.extend([Step::Commit(vec![(1, 0..1, None)]), Step::Restart]);
        let mut files = SimFiles::new();
        run(open_with(&files, roomy_options()), &mut files, &steps);
    }
}

/// A version of id 0 with a meter that all versions have, and one of its own.
fn with_own_meter(revision: u64, number: u32) -> Post {
    (
        1,
        0..1,
        reading(revision, &[("a", 4), (&format!("m{number}"), 4)]),
    )
}

/// The number of stored versions that are built to stage `post`.
fn versions_built(store: &mut DiskStore, post: Post) -> usize {
    (store.insert_readings(&batch_of(&[post]))).expect("inserted");
    let [change] = store.staged_readings.changes() else {
        panic!("the post must change a known id");
    };
    let built = change.before.versions.unordered().count();
    store.commit().expect("committed");
    built
}

#[test]
fn a_post_builds_few_versions_however_many_its_id_has() {
    for versions in [100, 1_000] {
        let mut store = open_with(&SimFiles::new(), roomy_options());
        let posts = Vec::from_iter((0..versions).map(|number| with_own_meter(0, number)));
        Known::default().commit(&mut store, &posts);
        for revision in [1, 2] {
            let new = versions + revision as u32;
            let corrected = versions / 2;
            assert!(versions_built(&mut store, with_own_meter(0, new)) <= 5);
            assert!(versions_built(&mut store, with_own_meter(revision, corrected)) <= 5);
            store.checkpoint().expect("frozen");
            store.rest();
        }
        assert!(versions_built(&mut store, (1, 0..1, None)) <= 5);
    }
}

#[test]
fn a_lookup_of_a_wide_id_leaves_the_calling_thread() {
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let posts = Vec::from_iter((0..100).map(|number| with_own_meter(0, number)));
    Known::default().commit(&mut store, &posts);
    let question = MeterQuestion::ById(tenant(1), [hash(0)].into());
    let mut begun = Begun::new(question, &store.reader().committed());
    begun.add(&store.shared.version().memtable.read().meters);
    assert_eq!(begun.finish_quickly(&[]), None);
    let found = begun.finish(&[], &|_| false).expect("read").expect("found");
    let versions = found.by_id[&hash(0)].as_ref().expect("fits");
    assert_eq!(versions.counting().count(), 101);
}

#[test]
fn pages_within_one_id_list_each_live_entry_once() {
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let mut known = Known::default();
    // The corrections, in memory, cancel lines in a run.
    for (revision, step) in [(0, 1), (1, 3)] {
        store.checkpoint().expect("frozen");
        store.rest();
        let numbers = (0..60).step_by(step);
        let posts = Vec::from_iter(numbers.map(|number| with_own_meter(revision, number)));
        known.commit(&mut store, &posts);
    }
    // The turns combine both orders with filters, meters and sizes of pages.
    for turn in 0..60 {
        known.check_lists(&[store.reader()], turn);
    }
}

#[test]
fn pages_within_one_id_are_read_ahead_and_show_later_commits() {
    let mut store = open_with(&SimFiles::new(), roomy_options());
    let mut known = Known::default();
    let own = |revision, number| {
        let reading = reading(revision, &[(&format!("m{number}"), 4)]);
        (1, 0..1, reading)
    };
    known.commit(&mut store, &Vec::from_iter((10..99).map(|it| own(0, it))));
    let mut asked = ListOf {
        tenant: tenant(1),
        times_ms: 0..u64::MAX,
        meters: BTreeSet::new(),
        filter: BTreeMap::new(),
        order: Order::Asc,
        after: None,
        limit: 3,
        bytes_max: usize::MAX,
    };
    let page = |store: &DiskStore, asked: &ListOf, has_lines: bool| {
        let question = MeterQuestion::List(Box::new(asked.clone()));
        let mut begun = Begun::new(question, &store.reader().committed());
        begun.snapshot_totals(&store.shared.totals);
        if has_lines {
            begun.add(&store.shared.version().memtable.read().meters);
        }
        let found = begun.finish(&[], &|_| false).expect("read");
        found.expect("found").list
    };
    // The first page finds the id wide, the second reads ahead, and the next ones need no lines.
    for has_lines in [true, true, false, false] {
        let found = page(&store, &asked, has_lines);
        assert_eq!(found.entries.len(), 3);
        asked.after = found.end;
    }
    known.commit(&mut store, &[own(1, 23)]);
    let next = page(&store, &asked, true).entries;
    let revisions = next.iter().map(|entry| entry.version.parts().revision);
    assert_eq!(Vec::from_iter(revisions), [0, 1, 0]);
}
