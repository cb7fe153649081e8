//! The way out of a full disk: backups, erasures and purges without free space, and with faults.
//!
//! Invariant: each either works or is refused for lack of space. The store equals the model after
//! both, and after every crash.

use super::purge::{GONE, ITS_IDS, assert_purged, is_running, traces};
use super::*;
use crate::StoreError;
use crate::data_dir::{DataDir, ExpectedOwner};
use crate::disk::sim_disk::{DiskFault, Random};
use crate::disk::{BackupDir, BackupSummary};
use crate::fs::vfs::Files;

/// Memtables of 3584 keys: more than the last reserve holds.
fn options() -> DiskOptions {
    DiskOptions {
        memory_bytes_max: 512 * 1024,
        ..sample::options()
    }
}

fn open_complete(files: &SimFiles) -> DiskStore {
    let mut store = open_with(files, options());
    store.set_complete(true);
    store.commit().expect("committed");
    store
}

fn commit(store: &mut DiskStore, change: &Change) -> Result<(), StoreError> {
    store.insert_all(&change.groups(), None)?;
    store.commit()
}

/// How a process ends.
#[derive(Clone, Copy)]
enum End {
    Closed,
    Killed,
    PowerCut(u64),
}

/// A store, and its disk without free space.
struct Full {
    files: SimFiles,
    store: DiskStore,
    model: Model,
}

impl Full {
    /// Posts `changes` of any ids until the store is full. Others take all space at the id `at`.
    fn of(at: u32, changes: impl Fn(Range<u32>) -> Vec<Change>) -> Self {
        let files = SimFiles::new();
        let mut store = open_complete(&files);
        let mut model = Model::default();
        'posting: for id in ITS_IDS.step_by(100) {
            if id >= at {
                files.leave_space(0, false);
            }
            for change in changes(id..id + 100) {
                match commit(&mut store, &change) {
                    Ok(()) => model.apply(&change),
                    Err(error) if error.is_full() => break 'posting,
                    Err(error) => panic!("{error}"),
                }
            }
            store.reader().step();
        }
        store.settle().expect("settled");
        files.leave_space(0, false);
        assert!(store.full().is_some());
        Self {
            files,
            store,
            model,
        }
    }

    /// Nearly all keys are of [`GONE`]. The later `at` is, the more of them are in runs.
    fn of_one_tenant(at: u32) -> Self {
        Self::of(at, |ids| {
            let few = ids.start / 100..ids.start / 100 + 1;
            vec![Event(GONE, ids, 1), Post(2, few)]
        })
    }

    /// A flush of keys of `tenant` waits for space, and the reserve is gone.
    fn with_waiting_flush(tenant: usize, flushes: u32) -> Self {
        let files = SimFiles::new();
        let mut store = open_complete(&files);
        let mut model = Model::default();
        let first = if tenant == GONE { 500 } else { 10_000 };
        model.commit(&mut store, &[Post(GONE, 500..510), Void(2, 0..3)]);
        for quarter in 0..=flushes {
            store.settle().expect("settled");
            let ids = first + 1_700 * quarter..first + 1_700 * (quarter + 1);
            model.commit(&mut store, &[Event(tenant, ids, quarter)]);
            store.checkpoint().expect("frozen");
        }
        model.commit(&mut store, &[Post(3, 0..5)]);
        store.shared.release_reserve().expect("released");
        files.leave_space(0, false);
        store.settle().expect("settled");
        assert!(store.shared.state().flush_waits);
        Self {
            files,
            store,
            model,
        }
    }

    /// The ways in which a store is full of [`GONE`].
    fn each() -> impl Iterator<Item = fn() -> Self> {
        let all: [fn() -> Self; 4] = [
            || Self::of_one_tenant(1_000),
            || Self::of_one_tenant(4_500),
            || Self::with_waiting_flush(GONE, 0),
            || Self::with_waiting_flush(GONE, 2),
        ];
        all.into_iter()
    }

    fn erase(&mut self, tenant: usize) {
        self.model.commit(&mut self.store, &[Erase(tenant)]);
        self.files.leave_space(0, false);
    }

    /// Opens the store again. Others take what its end and its opening free.
    fn restart(mut self, end: End) -> Self {
        match end {
            End::Closed => self.store.close().expect("closed"),
            End::Killed => drop(self.store),
            End::PowerCut(seed) => {
                drop(self.store);
                self.files.crash(&mut Random(seed));
            }
        }
        self.files.inject(None);
        self.files.leave_space(0, false);
        self.store = open_with(&self.files, options());
        self.store.settle().expect("settled");
        self.files.leave_space(0, false);
        self
    }

    /// The bytes that a purge says it lacks; `None` if it is done.
    fn purge(&mut self) -> Option<u64> {
        let problem = match self.store.purge(None) {
            Ok(()) => {
                assert!(!is_running(&self.store));
                self.store.reader().purge_progress().problem?
            }
            Err(error) => error.to_string(),
        };
        let (_, rest) = problem.split_once("it lacks about ").expect(&problem);
        rest.split(' ')
            .next()
            .map(|number| number.parse().expect("bytes"))
    }
}

#[test]
fn a_full_store_takes_erasures_and_a_purge_lets_it_go_on() {
    for (make, restart) in Full::each().flat_map(|make| [0, 1, 2].map(|restart| (make, restart))) {
        let mut full = make();
        for tenant in [3, GONE, GONE, 0] {
            full = match restart {
                0 => full,
                1 => full.restart(End::Closed),
                _ => full.restart(End::Killed),
            };
            full.erase(tenant);
            full.model.check(&full.store.reader());
        }
        assert_eq!(full.purge(), None);
        assert_purged(&full.store, &full.files);
        full.model.check(&full.store.reader());
        let mut full = full.restart(End::PowerCut(1));
        full.files.lift_capacity();
        full.store.reader().step();
        full.model.commit(&mut full.store, &[Post(2, 200..300)]);
        full.model.check(&full.store.reader());
    }
}

#[test]
fn a_full_store_takes_nothing_beside_marks() {
    let mut full = Full::of_one_tenant(1_000);
    for change in [Post(2, 400..401), Void(2, 5..6)] {
        let groups = [Erase(GONE).groups(), change.groups()].concat();
        let staged = full.store.insert_all(&groups, None);
        staged.expect("staged");
        assert!(full.store.commit().expect_err("refused").is_full());
        full.model.check(&full.store.reader());
    }
}

#[test]
fn erasures_leave_the_space_for_their_purge() {
    let mut full = Full::with_waiting_flush(GONE, 0);
    full.erase(GONE);
    let mut erase = |number: &u32| {
        let name = TenantName::new(&format!("small {number}")).expect("valid");
        let mark = TenantItems::mark(&name, Partitioning::SINGLE);
        let staged = full.store.insert_all(&[mark], None);
        staged.and_then(|_| full.store.commit()).is_ok()
    };
    let erased = (0..10_000).take_while(&mut erase).count();
    assert!((100..10_000).contains(&erased), "{erased}");
    assert_eq!(full.purge(), None);
    assert_purged(&full.store, &full.files);
}

#[test]
fn a_purge_that_lacks_space_names_bytes_that_are_enough() {
    let in_journal = Full::with_waiting_flush(2, 0);
    let mut in_a_run = Full::of(500, |ids| vec![Post(3, ids)]);
    in_a_run.files.lift_capacity();
    in_a_run.store.reader().step();
    let changes = [Post(GONE, ITS_IDS), Post(2, 10_000..30_000)];
    begin_ingest(&mut in_a_run.store, &changes);
    in_a_run.model.finish_ingest(&mut in_a_run.store, &changes);
    for mut full in [in_journal, in_a_run] {
        full.erase(GONE);
        full.purge().expect("it lacks space");
        full.model.check(&full.store.reader());
        full.files.leave_space(0, false);
        let lacking = full.purge().expect("it still lacks space");
        assert!(lacking < 20_000 * 15, "{lacking}");
        full.files.leave_space(lacking, false);
        assert_eq!(full.purge(), None);
        assert_purged(&full.store, &full.files);
        full.model.check(&full.store.reader());
    }
}

#[test]
fn a_purge_waits_for_the_space_of_runs_that_a_reader_still_uses() {
    let files = SimFiles::new();
    let mut model = Model::default();
    let mut store = open(&files);
    for (gone, kept) in [(500..8_000, 0..9), (8_000..9_000, 10_000..15_000)] {
        let changes = [Post(GONE, gone), Post(2, kept)];
        begin_ingest(&mut store, &changes);
        model.finish_ingest(&mut store, &changes);
    }
    model.commit(&mut store, &[Erase(GONE)]);
    files.leave_space(0, false);
    let snapshot = store.reader().snapshot().expect("taken");
    store.purge(None).expect("begun");
    assert!(is_running(&store));
    drop(snapshot);
    store.reader().step();
    assert_purged(&store, &files);
}

#[test]
fn a_fault_at_every_operation_of_the_way_out_loses_nothing() {
    // The last one needs the unused end of its recycled segment.
    let trimmed: fn() -> Full = || Full::with_waiting_flush(2, 1);
    for make in Full::each().step_by(2).chain([trimmed]) {
        let operations = interrupted(make(), None);
        assert!(operations > 30, "{operations}");
        for at in 1..=operations {
            for fault in [DiskFault::Crash, DiskFault::Full(0)] {
                interrupted(make(), Some((fault, at)));
            }
        }
    }
}

/// Erases and purges, cuts the power, and does both again. Returns the operations until the cut.
fn interrupted(mut full: Full, fault: Option<(DiskFault, u64)>) -> u64 {
    let began = full.files.operations();
    full.files.inject(fault);
    full.files.leave_space(0, false);
    let is_acknowledged = commit(&mut full.store, &Erase(GONE)).is_ok();
    let is_begun = is_acknowledged && full.store.purge(None).is_ok();
    let operations = full.files.operations() - began;
    assert!(fault.is_some() || is_begun);
    if let Some((DiskFault::Full(_), _)) = fault {
        // It continues in the segment that the next opening takes for the last one.
        full.files.lift_capacity();
        full.model.commit(&mut full.store, &[Erase(0)]);
    }
    let mut full = full.restart(End::PowerCut(fault.map_or(0, |(_, at)| at)));
    let is_erased = full
        .store
        .reader()
        .committed()
        .erased()
        .hides(&tenant(GONE));
    assert!(is_erased || !is_acknowledged, "{fault:?}");
    if is_erased {
        full.model.apply(&Erase(GONE));
    }
    assert_eq!(count_all(&full.store), full.model.counts(), "{fault:?}");
    full.files.lift_capacity();
    full.model.commit(&mut full.store, &[Erase(GONE)]);
    assert_eq!(full.purge(), None, "{fault:?}");
    if fault.is_none() {
        assert_eq!(traces(&full.files), [""; 0]);
    }
    operations
}

fn count_all(store: &DiskStore) -> Vec<u64> {
    let count = |at| store.reader().count(&tenant(at)).expect("read");
    (0..TENANTS.len()).map(count).collect()
}

impl Model {
    fn counts(&self) -> Vec<u64> {
        Vec::from_iter(self.0.iter().map(|tenant| tenant.items().count() as u64))
    }
}

/// Gives the store on the simulated disk the identity that a backup needs.
fn prepare_backups(full: &mut Full) {
    let dir = tempfile::tempdir().expect("made");
    let owner = ExpectedOwner {
        cluster: None,
        counter: "local".to_owned(),
        adopt: false,
        now_ms: 1,
    };
    drop(DataDir::open(dir.path(), &owner).expect("made"));
    let identity = std::fs::read(dir.path().join("IDENTITY")).expect("read");
    full.files.leave_space(1_000, false);
    let files: &dyn Files = &full.files;
    files.replace("IDENTITY", &identity).expect("written");
    full.files.leave_space(0, false);
}

fn back_up(store: &mut DiskStore, to: &std::path::Path) -> BackupSummary {
    let mut dir = BackupDir::open(to).expect("opened");
    let _ = store.checkpoint();
    let chunks = store.reader().backup(&dir.has().expect("listed"), 1);
    for chunk in chunks.expect("begun") {
        dir.push(&chunk.expect("read")).expect("received");
    }
    dir.finish(options()).expect("recounted")
}

#[test]
fn backups_of_a_full_store_have_every_commit_and_continue_each_other() {
    for make in Full::each() {
        let mut full = make();
        let to = tempfile::tempdir().expect("made");
        prepare_backups(&mut full);
        for step in 0..5 {
            match step {
                1 => full.erase(2),
                2 => full = full.restart(End::Killed),
                3 => full.erase(GONE),
                4 => {
                    full = full.restart(End::Killed);
                    assert_eq!(full.purge(), None);
                }
                _ => {}
            }
            let items = back_up(&mut full.store, to.path()).items;
            assert_eq!(items, full.model.counts().iter().sum::<u64>());
        }
    }
}
