//! A journal whose last record ends where the file ends.
//!
//! Invariant: a commit is replayed wherever its record ends.

use std::sync::Arc;

use crate::disk::files::journal::{Journal, SegmentReader, name, spare_name};
use crate::disk::sim_disk::{DiskFault, Random, SimFiles};
use crate::disk::{DiskOptions, DiskStore};
use crate::fs::vfs::Files;
use crate::{Key, Store, StoreReader, WriteBatch};
use headcount_model::{ItemHash, TenantName};

#[test]
fn a_commit_that_ends_where_its_segment_ends_is_replayed() {
    let files = SimFiles::new();
    let open = || {
        let options = DiskOptions {
            memory_bytes_max: 2 * 16 * 48,
            // The length of the record below, which needs no zeros at its end.
            journal_ahead_bytes: 64,
            ..DiskOptions::default()
        };
        let store = DiskStore::open_files(Arc::new(files.clone()), None, options);
        store.expect("the store opens")
    };
    let mut store = open();
    let tenant = TenantName::new("a").expect("valid");
    let added = store.insert(&tenant, &[ItemHash::of_id("1")]);
    assert_eq!(added.expect("inserted"), 1);
    store.commit().expect("committed");
    let end = store.journal.position();
    let bytes = store.journal.disk_bytes();
    assert_eq!(end, bytes, "the record fills the segment");
    drop(store);
    let store = open();
    assert_eq!(store.reader().committed().items(), 1);
}

/// After a failed sync, a reader sees what the disk does not have: also the length of the file.
#[test]
fn a_segment_in_the_space_of_one_whose_sync_failed_survives_a_crash() {
    const AHEAD_BYTES: u64 = 1024;
    for seed in 0..20 {
        let files = SimFiles::new();
        let mut journal = Journal::create(&files, 1, 1, AHEAD_BYTES, None).expect("made");
        // It writes zeros, then the record, then syncs.
        files.inject(Some((DiskFault::Error, 3)));
        let keys = vec![Key([7; 16]); 100];
        let failed = journal.append(1, &WriteBatch::default(), &keys, &[]);
        assert!(failed.is_err());
        let files = files.of_new_process();
        let mut reader = SegmentReader::open(&files, 1).expect("intact");
        while reader.next().expect("intact").is_some() {}
        let journal = reader.into_journal(AHEAD_BYTES).expect("continued");
        let renamed = files.rename(&name(1), &spare_name());
        renamed.expect("renamed");
        let next = Journal::create(&files, 2, 2, AHEAD_BYTES, Some(journal.disk_bytes()));
        next.expect("made");
        let files = files.of_new_process();
        files.crash(&mut Random(seed));
        SegmentReader::open(&files, 2).expect("intact");
    }
}

#[test]
fn an_error_names_a_segment_by_the_name_that_it_has_now() {
    let files = SimFiles::new();
    let new = Journal::create(&files, 1, 1, 1024, None).expect("made");
    let first = Journal::create(&files, 2, 1, 1024, None).expect("made");
    files.rename(&name(2), &spare_name()).expect("renamed");
    let reused = Journal::create(&files, 3, 1, 1024, Some(first.disk_bytes()));
    for (segment, mut journal) in [(1, new), (3, reused.expect("made"))] {
        files.inject(Some((DiskFault::Error, 1)));
        let failed = journal.append(1, &WriteBatch::default(), &[Key([7; 16])], &[]);
        let told = failed.expect_err("a fault").to_string();
        assert!(told.contains(&name(segment)), "{told}");
        assert!(!told.contains(".tmp"), "{told}");
    }
}
