//! A follower on a disk that crashes and fills, beside a store that does everything.
//!
//! Invariant: whenever the directory is restored, it has the store as of one step, and of no
//! earlier step than that at which the follower was last current.

use super::*;
use crate::data_dir::DataDir;
use crate::disk::backup::encode;
use crate::disk::{BackupError, FollowedDir, RestoredDir};
use crate::origin::OriginFile;
use headcount_model::Partition;
use headcount_replication::Origin;

/// The least that a round can copy of a run, so that runs take many rounds.
const FILE_BYTES: u32 = 4 << 10;

/// A new store with the identity that a backup needs.
fn identified(files: &SimFiles) -> DiskStore {
    let dir = tempfile::tempdir().expect("a directory");
    drop(RestoredDir::create(dir.path(), 1).expect("made"));
    let identity = std::fs::read(dir.path().join("IDENTITY")).expect("read");
    let mut store = open(files);
    (files as &dyn Files)
        .replace("IDENTITY", &identity)
        .expect("written");
    store.set_complete(true);
    store.commit().expect("committed");
    store
}

struct Follower {
    disk: SimFiles,
    dir: Option<FollowedDir>,
    now_ms: u64,
}

impl Follower {
    fn new() -> Self {
        Self {
            disk: SimFiles::new(),
            dir: None,
            now_ms: 0,
        }
    }

    /// Returns whether the backup is current afterwards.
    fn round(&mut self, store: &DiskStore) -> Result<bool, BackupError> {
        let open = || {
            self.disk = self.disk.of_new_process();
            FollowedDir::of_files(Arc::new(self.disk.clone()))
        };
        let mut dir = self.dir.take().map_or_else(open, Ok)?;
        self.now_ms += 1;
        let request = dir.request(FILE_BYTES)?;
        dir.take(&store.reader().changes(&request, self.now_ms).expect("read"))?;
        let origin = Origin {
            service: Vec::new().into(),
            partition: Partition(0),
            partitioning: Partitioning::SINGLE,
            restored: None,
        };
        dir.install(0, &OriginFile::from(&origin))?;
        dir.tidy(Some(0), false)?;
        Ok(self.dir.insert(dir).is_current(0))
    }

    fn catch_up(&mut self, store: &DiskStore) {
        while !self.round(store).expect("copied") || self.dir.iter().any(FollowedDir::is_behind) {}
    }

    /// Passes the restored store to `look`; `None` if there is no backup yet.
    fn restored<T>(&self, look: impl FnOnce(&DiskStore) -> T) -> Option<T> {
        let chunks = match encode(&(Arc::new(self.disk.copy().of_new_process()) as _), None) {
            Err(crate::StoreError::Foreign { .. }) => return None,
            chunks => chunks.expect("a backup"),
        };
        let dir = tempfile::tempdir().expect("a directory");
        let mut restored = RestoredDir::create(dir.path(), 1).expect("made");
        chunks.for_each(|chunk| restored.push(&chunk.expect("read")).expect("written"));
        restored.finish(sample::options()).expect("restored");
        let data_dir = DataDir::open_existing(dir.path()).expect("taken");
        Some(look(
            &DiskStore::open(data_dir, sample::options()).expect("opened"),
        ))
    }
}

fn state_of(store: &DiskStore) -> (u64, u64, Horizon) {
    let committed = store.reader().committed().clone();
    (
        checksum(store),
        committed.erased().digest(),
        committed.horizon(),
    )
}

/// A fault of the follower's disk, with the number of operations before it.
fn fault() -> impl Strategy<Value = Option<(DiskFault, u64)>> {
    let kind =
        prop_oneof![3 => Just(DiskFault::Crash), 1 => (0..9_000_u64).prop_map(DiskFault::Full)];
    prop::option::weighted(0.4, (kind, 0..40_u64))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_followed_backup_is_the_store_as_of_one_step_whatever_crashes(
        steps in prop::collection::vec((expiring_step(), 0..4, fault()), 1..30),
        seed: u64,
    ) {
        let mut files = SimFiles::new();
        let mut store = identified(&files);
        let mut known = Known::default();
        let mut follower = Follower::new();
        let mut possible = vec![state_of(&store)];
        let mut has_backup = false;
        for (turn, (step, rounds, fault)) in steps.iter().enumerate() {
            if !matches!(step, Step::Salvage | Step::Divide) {
                store = take_step(store, &mut files, &mut known, (turn, step));
            }
            possible.push(state_of(&store));
            follower.disk.inject(*fault);
            for _ in 0..*rounds {
                if follower.round(&store).is_ok_and(|is_current| is_current) {
                    (possible, has_backup) = (vec![state_of(&store)], true);
                }
            }
            if fault.is_some() {
                follower.dir = None;
                follower.disk.crash(&mut Random(seed ^ turn as u64));
                follower.disk.lift_capacity();
            }
            match follower.restored(state_of) {
                Some(state) => prop_assert!(possible.contains(&state), "step {}", turn),
                None => prop_assert!(!has_backup),
            }
        }
        follower.catch_up(&store);
        follower.restored(|restored| known.check_one(restored, 0)).expect("a backup");
    }
}

#[test]
fn the_journal_is_followed_across_flushes_while_a_large_run_is_copied() {
    let mut store = identified(&SimFiles::new());
    let mut known = Known::default();
    let mut follower = Follower::new();
    known.commit(&mut store, &many(1, 0..10, 0));
    follower.catch_up(&store);
    let mut rounds_behind = 0;
    for first in (10..2_000).step_by(20) {
        known.commit(&mut store, &many(1, first..first + 20, 0));
        store.rest();
        assert!(follower.round(&store).expect("copied"), "{first}");
        rounds_behind += usize::from(follower.dir.iter().any(FollowedDir::is_behind));
    }
    assert!(rounds_behind > 10, "{rounds_behind}");
    assert_eq!(follower.restored(state_of), Some(state_of(&store)));
}

#[test]
fn purged_text_leaves_the_directory_and_an_idle_follower_writes_nothing() {
    let mut store = identified(&SimFiles::new());
    let mut known = Known::default();
    let mut follower = Follower::new();
    known.commit(&mut store, &[secret(true)]);
    follower.catch_up(&store);
    known.commit(&mut store, &[(secret(true).0, secret(true).1, None)]);
    store.checkpoint().expect("frozen");
    store.rest();
    follower.catch_up(&store);
    assert!(has_secret(&follower.disk));
    store.purge_readings().expect("begun");
    store.rest();
    follower.catch_up(&store);
    assert!(!has_secret(&follower.disk));
    follower.disk.leave_space(0, true);
    assert!(follower.round(&store).expect("nothing to write"));
}
