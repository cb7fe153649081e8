//! Tests of checkpoints: a written checkpoint is read back, and a damaged one is rejected.
//!
//! Invariant: see [`crate::state::checkpoint`].

use proptest::prelude::*;

use crate::disk::sim_disk::SimFiles;
use crate::fs::vfs::Files;
use crate::state::checkpoint::{self, Image};
use crate::state::frames;
use crate::{CommittedState, StoreError, WriteBatch};
use headcount_model::TenantName;
use headcount_replication::{BatchId, Epoch};

const COMMIT: u64 = 77;

fn committed() -> impl Strategy<Value = CommittedState> {
    let tenant = ("[a-zé]{1,12}", any::<u32>());
    let record = (0_u128..6, 1_u64..12, any::<u32>());
    (
        prop::collection::vec(tenant, 0..30),
        prop::collection::vec(record, 0..30),
        any::<bool>(),
    )
        .prop_map(|(tenants, records, complete)| {
            let mut committed = CommittedState::default();
            for (name, items) in tenants {
                let name = TenantName::new(&name).expect("valid");
                committed.add_ingested(&name, u64::from(items));
            }
            let mut staged = WriteBatch::default();
            for (epoch, sequence, checksum) in records {
                let epoch = Epoch(epoch);
                staged.record(BatchId { epoch, sequence }, checksum);
            }
            staged.set_complete(complete);
            committed.apply(
                &staged,
                &crate::state::tenants::TenantTable::with_capacity(0),
            );
            committed
        })
}

fn write(files: &SimFiles, committed: &CommittedState) {
    let written = Image::of(committed, COMMIT).write(files, 5);
    written.expect("written");
}

fn read(files: &SimFiles) -> Result<CommittedState, StoreError> {
    checkpoint::read(files, 5, COMMIT)
}

proptest! {
    #[test]
    fn checkpoints_survive_the_round_trip_and_damage_is_noticed(
        committed in committed(),
        at: prop::sample::Index,
        flip in 1_u8..=255,
    ) {
        let files = SimFiles::new();
        write(&files, &committed);
        let again = read(&files).expect("intact");
        prop_assert_eq!(again.distinct_tenants(), committed.distinct_tenants());
        prop_assert_eq!(again.position(), committed.position());
        prop_assert_eq!(again.items(), committed.items());
        prop_assert_eq!(again.complete(), committed.complete());
        prop_assert!(checkpoint::read(&files, 5, COMMIT + 1).is_err());

        let file = files.open(&checkpoint::name(5)).expect("there");
        let mut bytes = vec![0; file.len().expect("known") as usize];
        file.read_at(&mut bytes, 0).expect("read");
        let at = at.index(bytes.len());
        file.write_at(&[bytes[at] ^ flip], at as u64).expect("written");
        let refused = read(&files).map(|_| ());
        let is_refused =
            matches!(refused, Err(StoreError::Damaged { .. } | StoreError::Version { .. }));
        prop_assert!(is_refused, "{refused:?}");
    }

    #[test]
    fn any_frames_are_read_without_a_panic(contents in prop::collection::vec(
        prop::collection::vec(0_u8..3, 0..80), 0..4,
    )) {
        let files = SimFiles::new();
        write(&files, &CommittedState::default());
        let file = files.open(&checkpoint::name(5)).expect("there");
        let mut at = frames::HEAD_BYTES as u64;
        for content in contents {
            let bytes = frames::frame(at, &content);
            file.write_at(&bytes, at).expect("written");
            at += bytes.len() as u64;
        }
        let _ = read(&files);
    }
}
