//! Cold epochs: a store whose epochs move to the disk and back behaves like one position in memory.
//!
//! Invariant: after a fault at any operation, the position is that of the last commit or ingest
//! that returned, or of the one in flight.

use super::super::sim_disk::{Fault, Random, SimDisk};
use super::super::{DiskOptions, DiskStore};
use crate::disk::sample::options;
use crate::{Store, StoreError, StoreReader};
use headcount_replication::{BatchId, Epoch, EpochsDigest, Position, Requirement};

fn open(disk: &SimDisk, live_epochs_max: usize) -> Result<DiskStore, StoreError> {
    disk.open(DiskOptions {
        live_epochs_max,
        ..options()
    })
}

fn batch(epoch: u64, sequence: u64) -> BatchId {
    BatchId {
        epoch: Epoch(epoch.into()),
        sequence,
    }
}

/// What a store must have, and what it may have.
#[derive(Default)]
struct Expected {
    committed: Position,
    in_doubt: Position,
}

impl Expected {
    /// Mostly the next batch of an epoch; at times one that leaves a hole, or an old one.
    fn draw(&self, random: &mut Random) -> BatchId {
        let epoch = random.below(25);
        let part = self.in_doubt.get(Epoch(epoch.into()));
        let next = part.map_or(0, |part| part.sequences.prefix()) + 1;
        batch(epoch, [next + 1, 1, next][random.below(10).min(2) as usize])
    }

    fn work(&mut self, store: &mut DiskStore, random: &mut Random) -> Result<(), StoreError> {
        for _ in 0..40 {
            self.in_doubt = self.committed.clone();
            let ingests = random.below(6) == 0;
            let mut ingested = Position::default();
            for _ in 0..=random.below(3) {
                let id = self.draw(random);
                let checksum = id.sequence as u32;
                if ingests {
                    ingested.record(id, checksum);
                } else {
                    let verdict = store.judge(id, 1);
                    store.check()?;
                    assert_eq!(verdict, self.in_doubt.judge(id, 1));
                    store.record(id, checksum);
                }
                self.in_doubt.record(id, checksum);
                // A flush may end between a record and its commit.
                if random.below(4) == 0 {
                    store.reader().step();
                }
            }
            if ingests {
                store.begin_ingest()?;
                store.finish_ingest(&ingested, false)?;
            }
            store.commit()?;
            self.committed = self.in_doubt.clone();
        }
        Ok(())
    }

    fn check(&mut self, store: &DiskStore) {
        let position = store.reader().committed().position().clone();
        let whole = position.whole().expect("read");
        if whole != self.in_doubt {
            assert_eq!(whole, self.committed);
        }
        let digest = position.digest_without(&Requirement::default());
        assert_eq!(
            digest.expect("read"),
            EpochsDigest::of(&whole.requirement())
        );
        assert_eq!(position.len(), whole.len() as u64);
        assert_eq!(position.live().holes(), whole.holes());
        self.committed = whole;
    }
}

#[test]
fn a_fault_at_every_operation_loses_no_epoch() {
    for fault in [Fault::Crash, Fault::Error, Fault::Full(0), Fault::Full(400)] {
        for at in 1..700 {
            let disk = SimDisk::default();
            let mut expected = Expected::default();
            disk.inject(fault, at);
            if let Ok(mut store) = open(&disk, 4) {
                drop(expected.work(&mut store, &mut Random(1)));
                disk.kill();
            }
            disk.crash(at);
            disk.repair();
            expected.check(&open(&disk, 4).expect("a crash leaves no damage"));
        }
    }
}

#[test]
fn epochs_become_cold_and_live_again_in_any_order() {
    for seed in 1..100 {
        let disk = SimDisk::default();
        let mut expected = Expected::default();
        let mut random = Random(seed);
        for _ in 0..3 {
            let mut store = open(&disk, 4).expect("opened");
            expected.check(&store);
            expected.work(&mut store, &mut random).expect("no fault");
            expected.check(&store);
            assert!(store.reader().committed().position().cold().is_some());
            disk.crash(seed);
        }
    }
}

/// A store with `epochs` epochs of one batch each.
fn with_epochs(disk: &SimDisk, epochs: u64) -> DiskStore {
    let mut store = open(disk, 100).expect("opened");
    for epoch in 0..epochs {
        store.record(batch(epoch * 7_919 % epochs, 1), 0);
        store.commit().expect("committed");
        store.reader().step();
        assert!(store.reader().committed().position().live().len() <= 201);
    }
    store
}

#[test]
fn few_epochs_stay_in_memory_and_pages_have_all_others() {
    let store = with_epochs(&SimDisk::default(), 2_000);
    let position = store.reader().committed().position().clone();
    let mut cold = Requirement::default();
    for _ in 0..20 {
        let page = position.cold_page(cold.last_epoch(), 121).expect("read");
        assert_eq!(position.part_of(&page).expect("read"), page);
        cold.union_with(&page);
    }
    assert_eq!(Some(EpochsDigest::of(&cold)), position.cold());
    assert_eq!(cold.len() + position.live().len(), 2_000);
    assert_eq!(store.reader().committed().changed_since(0), None);
}

#[test]
fn a_flush_without_new_epochs_keeps_the_one_file() {
    let mut store = with_epochs(&SimDisk::default(), 500);
    let mut flush = |sequence| {
        store.record(batch(1, sequence), 0);
        store.commit().expect("committed");
        store.checkpoint().expect("begun");
        store.reader().step();
        let mut names = store.shared.files.names().expect("listed");
        names.retain(|name| name.starts_with("epochs-"));
        names
    };
    let names = flush(2);
    assert_eq!(names.len(), 1);
    assert_eq!(flush(3), names);
}
