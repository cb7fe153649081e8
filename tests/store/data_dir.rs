//! The data directory and its owner.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use headcount_model::ItemHash;
use headcount_replication::Position;
use headcount_store::data_dir::{DataDir, ExpectedOwner, LOCAL_COUNTER};
use headcount_store::disk::{DiskOptions, DiskStore, discard};
use headcount_store::{Store, StoreError};
use proptest::prelude::*;

use super::harness::{count, insert, open_disk, owner, tenant};

#[test]
fn a_directory_is_created_and_recognized_on_reopening() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("deep/data");
    let first = DataDir::open(&path, &owner()).expect("made");
    let identity = first.identity().clone();
    assert_eq!(identity.created_at_ms, owner().now_ms);
    drop(first);
    let later = ExpectedOwner {
        now_ms: 5,
        cluster: Some(identity.cluster),
        ..owner()
    };
    assert_eq!(
        DataDir::open(&path, &later).expect("opened").identity(),
        &identity
    );
}

#[test]
fn one_process_at_a_time() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = DataDir::open(dir.path(), &owner()).expect("opened");
    let second = DataDir::open(dir.path(), &owner());
    assert!(
        matches!(second, Err(StoreError::InUse { .. })),
        "{second:?}"
    );
    drop(first);
    DataDir::open(dir.path(), &owner()).expect("free again");
}

/// The writer notices it at its next commit, even if there is nothing to commit.
#[test]
fn a_store_whose_directory_is_gone_commits_nothing() {
    let harms: [fn(&Path); 4] = [
        |dir| fs::remove_dir_all(dir).expect("deleted"),
        |dir| fs::rename(dir, dir.with_extension("moved")).expect("moved"),
        |dir| fs::remove_file(dir.join("LOCK")).expect("deleted"),
        |dir| {
            let journal = dir.join("journal-0000000000000001");
            fs::remove_file(journal).expect("deleted");
        },
    ];
    for (number, harm) in harms.into_iter().enumerate() {
        for is_staged in [true, false] {
            let parent = tempfile::tempdir().expect("a directory");
            let path = parent.path().join("data");
            let mut store = open_disk(&path).expect("made");
            insert(&mut store, "a", &[1]).expect("inserted");
            store.commit().expect("committed");
            store.commit().expect("nothing to commit");
            harm(&path);
            if is_staged {
                insert(&mut store, "a", &[2]).expect("inserted");
            }
            let refused = store.commit();
            let Err(StoreError::Displaced { path: reported, .. }) = &refused else {
                panic!("{number}: {refused:?}");
            };
            assert!(reported.starts_with(&path), "{number}: {refused:?}");
            assert_eq!(count(&store.reader(), "a"), 1, "{number}");
            let after = store.commit();
            assert!(matches!(after, Err(StoreError::Poisoned)), "{after:?}");
        }
    }
}

/// An ingest is not a commit, but its end is acknowledged like one.
#[test]
fn a_store_whose_directory_is_gone_ingests_no_snapshot() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("data");
    let mut store = open_disk(&path).expect("made");
    store.begin_ingest().expect("begun");
    let hashes = [ItemHash::of_id("1")];
    store.ingest(&tenant("a"), &hashes).expect("ingested");
    fs::rename(&path, parent.path().join("moved")).expect("moved");
    let refused = store.finish_ingest(&Position::default(), true);
    assert!(
        matches!(refused, Err(StoreError::Displaced { .. })),
        "{refused:?}"
    );
    assert_eq!(count(&store.reader(), "a"), 0);
    assert!(!path.exists(), "nothing was made in its place");
}

#[test]
fn an_identity_of_several_partitions_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(DataDir::open(dir.path(), &owner()).expect("made"));
    let path = dir.path().join("IDENTITY");
    let mut bytes = fs::read(&path).expect("read");
    // The number follows the magic, the version and the cluster. The checksum ends the file.
    assert_eq!(bytes[28..30], [1, 0]);
    bytes[28] = 3;
    bytes.truncate(bytes.len() - 4);
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    fs::write(&path, &bytes).expect("written");
    let refused = DataDir::open(dir.path(), &owner());
    assert!(
        matches!(refused, Err(StoreError::Damaged { .. })),
        "{refused:?}"
    );
}

#[test]
fn another_counters_directory_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(DataDir::open(dir.path(), &owner()).expect("made"));
    let others = [
        ExpectedOwner {
            counter: "counter-2".to_owned(),
            ..owner()
        },
        ExpectedOwner {
            cluster: Some(1),
            ..owner()
        },
    ];
    for other in others {
        let refused = DataDir::open(dir.path(), &other);
        assert!(
            matches!(refused, Err(StoreError::Foreign { .. })),
            "{refused:?}"
        );
    }
    DataDir::open(dir.path(), &owner()).expect("still ours");
}

/// The owner of a data directory that `serve` created.
fn local() -> ExpectedOwner {
    ExpectedOwner {
        counter: LOCAL_COUNTER.to_owned(),
        ..owner()
    }
}

fn adopting(counter: &str) -> ExpectedOwner {
    ExpectedOwner {
        counter: counter.to_owned(),
        adopt: true,
        ..owner()
    }
}

fn refusal(path: &Path, expected: &ExpectedOwner) -> String {
    let before = fs::read(path.join("IDENTITY")).ok();
    let refused = DataDir::open(path, expected);
    assert!(
        matches!(refused, Err(StoreError::Foreign { .. })),
        "{refused:?}"
    );
    assert_eq!(fs::read(path.join("IDENTITY")).ok(), before);
    refused.map_or_else(|error| error.to_string(), |_| String::new())
}

#[test]
fn a_counter_adopts_a_single_node_directory_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path();
    let options = DiskOptions::default();
    let made = DataDir::open(path, &local()).expect("made");
    let cluster = made.identity().cluster;
    let mut store = DiskStore::open(made, options).expect("made");
    insert(&mut store, "a", &[1, 2, 3]).expect("inserted");
    store.commit().expect("committed");
    drop(store);

    let c1 = ExpectedOwner {
        adopt: false,
        ..adopting("c1")
    };
    let told = refusal(path, &c1);
    assert!(told.contains("headcount counter --adopt"), "{told}");

    // After the adoption it belongs to the counter, with or without `adopt`.
    for expected in [adopting("c1"), adopting("c1"), c1] {
        let data_dir = DataDir::open(path, &expected).expect("its own");
        assert_eq!(data_dir.identity().counter, "c1");
        assert_eq!(data_dir.identity().cluster, cluster);
        assert_eq!(data_dir.identity().created_at_ms, local().now_ms);
        let store = DiskStore::open(data_dir, options).expect("opened");
        assert_eq!(count(&store.reader(), "a"), 3);
    }
    let told = refusal(path, &local());
    assert!(told.contains("headcount counter --name c1"), "{told}");
    refusal(path, &adopting(LOCAL_COUNTER));
    let told = refusal(path, &adopting("c2"));
    assert!(told.contains("catch up from its peers"), "{told}");
}

#[test]
fn adoption_sets_the_cluster_id_only_once() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(DataDir::open(dir.path(), &local()).expect("made"));
    let of_cluster = |cluster| ExpectedOwner {
        cluster: Some(cluster),
        ..adopting("c1")
    };
    let adopted = DataDir::open(dir.path(), &of_cluster(7)).expect("adopted");
    assert_eq!(adopted.identity().cluster, 7);
    drop(adopted);
    refusal(dir.path(), &of_cluster(8));
}

#[test]
fn an_interrupted_adoption_is_finished() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(DataDir::open(dir.path(), &local()).expect("made"));
    fs::write(dir.path().join("IDENTITY.tmp"), b"HC").expect("written");
    drop(DataDir::open(dir.path(), &local()).expect("still its own"));
    let adopted = DataDir::open(dir.path(), &adopting("c1")).expect("adopted");
    assert_eq!(adopted.identity().counter, "c1");
}

#[test]
fn adoption_needs_an_existing_store() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("mistyped");
    let told = refusal(&path, &adopting("c1"));
    assert!(told.contains("--adopt"), "{told}");
    assert!(!path.exists());
}

#[test]
fn a_directory_with_other_files_is_left_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("photo.jpg"), b"x").expect("written");
    let refused = DataDir::open(dir.path(), &owner());
    assert!(
        matches!(refused, Err(StoreError::Foreign { .. })),
        "{refused:?}"
    );
    assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 1);
}

#[test]
fn an_interrupted_creation_is_finished() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("LOCK"), b"").expect("written");
    fs::write(dir.path().join("IDENTITY.tmp"), b"HC").expect("written");
    fs::create_dir(dir.path().join("lost+found")).expect("made");
    DataDir::open(dir.path(), &owner()).expect("made");
}

/// Files that systems and file systems create in any directory.
#[test]
fn hidden_names_do_not_stop_a_first_start() {
    let dir = tempfile::tempdir().expect("a directory");
    for name in [".snapshot", ".zfs", "lost+found"] {
        fs::create_dir(dir.path().join(name)).expect("made");
    }
    for name in [".DS_Store", ".nfs000000000000001f"] {
        fs::write(dir.path().join(name), b"x").expect("written");
    }
    for _ in 0..2 {
        let mut store = open_disk(dir.path()).expect("opened");
        insert(&mut store, "a", &[1]).expect("inserted");
        store.commit().expect("committed");
    }
    let kept = fs::read(dir.path().join(".DS_Store")).expect("left alone");
    assert_eq!(kept, b"x");
}

fn mode(path: &Path) -> u32 {
    let metadata = fs::metadata(path).expect("there");
    metadata.permissions().mode() & 0o777
}

#[test]
fn created_files_are_private_to_their_owner() {
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("deep/data");
    // More than one full memtable, so that there are runs and checkpoints.
    let mut store = open_disk(&path).expect("made");
    for id in 0..100 {
        insert(&mut store, "a", &[id]).expect("inserted");
        store.commit().expect("committed");
    }
    store.close().expect("closed");
    assert_eq!([mode(&parent.path().join("deep")), mode(&path)], [0o700; 2]);
    let mut files = 0;
    for entry in fs::read_dir(&path).expect("listed") {
        let file = entry.expect("listed").path();
        assert_eq!(mode(&file), 0o600, "{}", file.display());
        files += 1;
    }
    assert!(files >= 5, "{files} files");
    // The mode that the operator has set does not change.
    fs::set_permissions(&path, fs::Permissions::from_mode(0o750)).expect("set");
    drop(open_disk(&path).expect("opened"));
    assert_eq!(mode(&path), 0o750);
}

#[test]
fn a_directory_is_found_by_a_link() {
    let parent = tempfile::tempdir().expect("a directory");
    let place = parent.path().join("place");
    let link = parent.path().join("link");
    fs::create_dir(&place).expect("made");
    symlink(&place, &link).expect("linked");
    let mut store = open_disk(&link.join("deep/data")).expect("made");
    insert(&mut store, "a", &[1]).expect("inserted");
    store.commit().expect("committed");
    let second = open_disk(&place.join("deep/data")).map(|_| ());
    assert!(
        matches!(second, Err(StoreError::InUse { .. })),
        "{second:?}"
    );
}

#[test]
fn an_identity_of_a_later_release_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(DataDir::open(dir.path(), &owner()).expect("made"));
    let path = dir.path().join("IDENTITY");
    let mut bytes = fs::read(&path).expect("read");
    bytes[8] = 2;
    fs::write(&path, bytes).expect("written");
    let refused = DataDir::open(dir.path(), &owner());
    let Err(StoreError::Version {
        path: reported,
        found,
        known,
    }) = &refused
    else {
        panic!("{refused:?}");
    };
    assert_eq!((reported, *found, *known), (&path, 2, 1), "{refused:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn identities_survive_the_round_trip_and_damage_is_noticed(
        counter in "[a-zé-]{0,20}",
        cluster: u128,
        at: prop::sample::Index,
        flip in 1_u8..=255,
    ) {
        let dir = tempfile::tempdir().expect("a directory");
        let expected = ExpectedOwner {
            cluster: Some(cluster),
            counter,
            adopt: false,
            now_ms: 3,
        };
        drop(DataDir::open(dir.path(), &expected).expect("made"));
        drop(DataDir::open(dir.path(), &expected).expect("opened"));
        let path = dir.path().join("IDENTITY");
        let mut bytes = fs::read(&path).expect("read");
        let at = at.index(bytes.len());
        bytes[at] ^= flip;
        fs::write(&path, &bytes).expect("written");
        let refused = DataDir::open(dir.path(), &expected);
        let is_refused =
            matches!(refused, Err(StoreError::Damaged { .. } | StoreError::Version { .. }));
        prop_assert!(is_refused, "{refused:?}");
        prop_assert_eq!(fs::read(&path).expect("read"), bytes);
    }
}

#[test]
fn a_discarded_store_opens_empty_once_wherever_the_removal_stopped() {
    for removed in ["", "MANIFEST", "journal-"] {
        let dir = tempfile::tempdir().expect("a directory");
        let add = |id: &str| {
            let mut store = open_disk(dir.path()).expect("opened");
            let inserted = store.insert(&tenant("a"), &[ItemHash::of_id(id)]);
            inserted.and_then(|_| store.commit()).expect("committed");
            count(&store.reader(), "a")
        };
        assert_eq!([add("1"), add("2")], [1, 2]);
        discard(dir.path()).expect("discarded");
        for file in fs::read_dir(dir.path()).expect("listed").flatten() {
            if !removed.is_empty() && file.file_name().to_string_lossy().starts_with(removed) {
                fs::remove_file(file.path()).expect("removed");
            }
        }
        assert_eq!([add("3"), add("4")], [1, 2], "without {removed:?}");
    }
}
