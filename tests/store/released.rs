//! Data of earlier releases: data directories open, snapshots and batches decode.
//!
//! Invariant: fixtures never change. Every later release reads what an earlier one wrote.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use headcount_counter::apply;
use headcount_counter::snapshot::{Part, SnapshotDecoder, SnapshotEncoder};
use headcount_log::wire::{decode, encode};
use headcount_model::{
    Decimal, ItemHash, ListEntry, ListOf, MeterQuestion, Order, ReadingBatch, TenantItems,
    TenantName, Version,
};
use headcount_replication::{Batch, BatchId, Epoch};
use headcount_store::data_dir::{DataDir, ExpectedOwner};
use headcount_store::disk::{BackupDir, BackupError, DiskOptions, DiskStore, RestoredDir};
use headcount_store::usage::Scan;
use headcount_store::verify::recount;
use headcount_store::{Store, StoreReader};

use super::backup::back_up;
use super::harness::{count, tenant};

const EPOCH: Epoch = Epoch(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
const ROUNDS: u32 = 6;
const TENANTS: u32 = 7;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/fixtures/124013a")
        .join(name)
}

fn bytes(name: &str) -> Vec<u8> {
    fs::read(fixture(name)).expect("a fixture")
}

/// Opens a copy of the released data directory.
fn opened(dir: &Path) -> DiskStore {
    for file in fs::read_dir(fixture("folder")).expect("a fixture") {
        let file = file.expect("a file");
        fs::copy(file.path(), dir.join(file.file_name())).expect("copied");
    }
    open(dir)
}

fn open(dir: &Path) -> DiskStore {
    let owner = ExpectedOwner {
        cluster: None,
        counter: "c1".to_owned(),
        adopt: false,
        now_ms: 0,
    };
    let data_dir = DataDir::open(dir, &owner).expect("taken");
    DiskStore::open(data_dir, DiskOptions::default()).expect("opened")
}

/// The ids of a tenant; those of consecutive rounds overlap.
fn ids(tenant: u32) -> std::ops::Range<u32> {
    0..(ROUNDS - 1) * 15 + 20 + tenant
}

fn id(sequence: u64) -> BatchId {
    BatchId {
        epoch: EPOCH,
        sequence,
    }
}

fn assert_position(position: &headcount_replication::Position) {
    let part = position.get(EPOCH).expect("recorded");
    assert_eq!(part.sequences.prefix(), u64::from(ROUNDS));
    assert_eq!(part.last_checksum, ROUNDS - 1);
    let other = position.get(Epoch(7)).expect("recorded");
    assert!(other.sequences.contains(4) && !other.sequences.contains(3));
    assert_eq!(other.last_checksum, 9);
}

#[test]
fn a_data_dir_opens() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = opened(dir.path());
    let reader = store.reader();
    for number in 0..TENANTS {
        let name = format!("t{number}");
        assert_eq!(count(&reader, &name), u64::from(ids(number).end));
        for id in 0..ids(number).end + 5 {
            let hash = ItemHash::of_id(&id.to_string());
            let is_there = reader.contains(&tenant(&name), &hash).expect("read");
            assert_eq!(is_there, ids(number).contains(&id), "{id} of {name}");
        }
    }
    assert_position(reader.committed().position());
    assert_eq!(recount(&reader).expect("recounted").differences, vec![]);
    // The store accepts further changes.
    let more = store.insert(
        &tenant("t0"),
        &[ItemHash::of_id("0"), ItemHash::of_id("new")],
    );
    assert_eq!(more.expect("inserted"), 1);
    store.commit().expect("committed");
    assert_eq!(count(&reader, "t0"), u64::from(ids(0).end) + 1);
}

/// A backup of the same store: its files without the journal, and an index.
fn backup() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    for file in fs::read_dir(fixture("folder")).expect("a fixture") {
        let file = file.expect("a file");
        let name = file.file_name().into_string().expect("a name");
        if name.starts_with("run-") || name.starts_with("checkpoint-") {
            fs::copy(file.path(), dir.path().join(name)).expect("copied");
        }
    }
    let mut index = b"HCBI\x01\0\0\0".to_vec();
    index.extend(7_u64.to_le_bytes());
    for part in ["folder/IDENTITY", "folder/MANIFEST"].map(bytes) {
        index.extend((part.len() as u32).to_le_bytes());
        index.extend(part);
    }
    index.extend(crc32fast::hash(&index).to_le_bytes());
    fs::write(dir.path().join("BACKUP"), index).expect("written");
    dir
}

/// The store was not complete, which is noticed once all of it was read.
#[test]
fn a_backup_is_read() {
    let backup = backup();
    let parent = tempfile::tempdir().expect("a directory");
    let path = parent.path().join("restored");
    let mut restored = RestoredDir::create(&path, 0).expect("made");
    for part in BackupDir::read(backup.path()).expect("a backup") {
        restored.push(&part.expect("read")).expect("taken");
    }
    let refused = restored.finish(DiskOptions::default());
    assert!(
        matches!(refused, Err(BackupError::NotComplete)),
        "{refused:?}"
    );
    assert!(!path.join("MANIFEST").exists());
}

/// The node was upgraded, and its backup directory stays in use.
#[test]
fn the_next_backup_replaces_a_released_one() {
    let backup = backup();
    let data = tempfile::tempdir().expect("a directory");
    let mut store = opened(data.path());
    store.set_complete(true);
    store.commit().expect("committed");
    let summary = back_up(&mut store, backup.path()).expect("backed up");
    assert_eq!(summary.items, store.reader().committed().items());
}

#[test]
fn a_snapshot_is_what_was_written() {
    const PREAMBLE_BYTES: usize = 8;
    const END_FRAME_BYTES: usize = 29;
    let dir = tempfile::tempdir().expect("a directory");
    let snapshot = opened(dir.path()).reader().snapshot().expect("taken");
    let written: Vec<u8> = SnapshotEncoder::new(snapshot)
        .flat_map(|part| part.expect("encoded"))
        .collect();
    // The version has risen since, and with it the checksum in the last frame.
    let content = |stream: &[u8]| stream[PREAMBLE_BYTES..stream.len() - END_FRAME_BYTES].to_vec();
    assert_eq!(written[..PREAMBLE_BYTES], *b"HCSN\x06\0\0\0");
    assert!(
        content(&written) == content(&bytes("snapshot.bin")),
        "the bytes of a snapshot"
    );

    let mut decoder = SnapshotDecoder::default();
    decoder.push(&bytes("snapshot.bin")).expect("taken");
    let mut counts = BTreeMap::new();
    while let Some(part) = decoder.next().expect("decoded") {
        match part {
            Part::Head { position, .. } => assert_position(&position),
            Part::Keys { tenant, hashes } => {
                *counts.entry(tenant.as_str().to_owned()).or_insert(0) += hashes.len() as u32;
            }
            Part::Readings(_) => panic!("that release had no readings"),
            Part::End => {}
        }
    }
    decoder.finish().expect("whole");
    let expected = (0..TENANTS).map(|number| (format!("t{number}"), ids(number).end));
    assert_eq!(counts, expected.collect());
}

#[test]
fn a_batch_is_what_was_written() {
    let of = |name: &str, ids: &[&str]| TenantItems {
        tenant: TenantName::new(name).expect("valid").into(),
        hashes: ids.iter().map(|id| ItemHash::of_id(id)).collect(),
    };
    let items = vec![of("asd", &["5", "6", "5"]), of("Ünïcode 🦀", &["ü"])];
    for (name, batch) in [
        ("batch.bin", Batch::new(id(3), 1_700_000_000_123, items)),
        ("barrier.bin", Batch::new(id(1), 1_700_000_000_123, vec![])),
    ] {
        assert!(encode(&batch) == bytes(name), "the bytes of {name}");
        assert_eq!(decode(&bytes(name)).expect("decoded"), batch);
    }
}

/// The entries of a tenant that have not expired.
fn list(store: &DiskStore, name: &str) -> Vec<ListEntry> {
    let horizon = store.reader().committed().horizon();
    let question = MeterQuestion::List(Box::new(ListOf {
        tenant: tenant(name),
        times_ms: horizon.ms()..u64::MAX,
        meters: Default::default(),
        filter: Default::default(),
        order: Order::Asc,
        after: None,
        limit: usize::MAX,
        bytes_max: usize::MAX,
    }));
    let reader = store.reader();
    let begun = reader.meters(
        &reader.committed(),
        &question,
        std::sync::Arc::new(|| false),
    );
    begun
        .finish()
        .and_then(Scan::finish)
        .expect("read")
        .list
        .entries
}

fn encoded_snapshot(store: &DiskStore) -> Vec<u8> {
    let parts = SnapshotEncoder::new(store.reader().snapshot().expect("taken"));
    parts.flat_map(|part| part.expect("encoded")).collect()
}

/// Applies a batch. Returns the cost of `acme`, and the ids that its list has.
fn cost_and_ids(store: &mut DiskStore, batch: &Batch) -> (String, Vec<Box<str>>) {
    apply(store, batch).expect("applied");
    store.commit().expect("committed");
    let entries = list(store, "acme");
    let costs = entries
        .iter()
        .filter_map(|entry| entry.version.parts().value("cost"));
    let cost = costs
        .fold(Decimal::ZERO, |sum, cost| sum + cost)
        .to_string();
    (
        cost,
        entries.into_iter().filter_map(|entry| entry.id).collect(),
    )
}

const END_FRAME_BYTES: usize = 29;

/// A new store with the contents of a released snapshot.
fn ingested(dir: &Path, name: &str) -> DiskStore {
    let mut store = open(dir);
    let mut decoder = SnapshotDecoder::default();
    let released = bytes(name);
    let mut position = None;
    store.begin_ingest().expect("begun");
    decoder.push(&released).expect("taken");
    while let Some(part) = decoder.next().expect("decoded") {
        match part {
            Part::Head { position: head, .. } => position = Some(head),
            Part::Keys { tenant, hashes } => store.ingest(&tenant, &hashes).expect("taken"),
            Part::Readings(readings) => store.ingest_readings(&readings).expect("taken"),
            Part::End => {
                (store.finish_ingest(&position.take().expect("a head"), true)).expect("done")
            }
        }
    }
    // Only the version differs, and with it the checksums of the last frame. Release 0.11 reads 6.
    let encoded = encoded_snapshot(&store);
    let version = released[4].max(6);
    assert_eq!((encoded[4], encoded.len()), (version, released.len()));
    let same = 5..released.len() - END_FRAME_BYTES;
    assert!(
        encoded[same.clone()] == released[same],
        "the bytes of a snapshot"
    );
    store
}

#[test]
fn a_snapshot_has_its_horizon_and_a_queued_batch_raises_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = ingested(dir.path(), "../4553564f/snapshot.bin");
    let horizon = |store: &DiskStore| serde_json::json!(store.reader().committed().horizon());
    assert_eq!(horizon(&store), 1_746_144_000_000_u64, "2 May");
    assert_eq!(store.reader().committed().reading_ids(), 170);
    assert_eq!(count(&store.reader(), "asd"), 20);

    let released = bytes("../4553564f/batch.bin");
    let batch = decode(&released).expect("decoded");
    assert_eq!(released[3], 7, "the version of the batch");
    assert!(encode(&batch) == released, "the bytes of a batch");
    apply(&mut store, &batch).expect("applied");
    store.commit().expect("committed");
    assert_eq!(horizon(&store), 1_746_230_400_000_u64, "3 May");
    assert_eq!(
        recount(&store.reader()).expect("recounted").differences,
        vec![]
    );
}

#[test]
fn a_snapshot_keeps_its_estimates_apart() {
    let dir = tempfile::tempdir().expect("a directory");
    let name = "../reservations/snapshot.bin";
    assert_eq!(bytes(name)[4], 7, "the version of the snapshot");
    let entries = list(&ingested(dir.path(), name), "acme");
    let tokens = |entry: &ListEntry| {
        entry
            .version
            .parts()
            .value("tokens")
            .map(|it| it.to_string())
    };
    let mut tokens = Vec::from_iter(entries.iter().filter_map(tokens));
    tokens.sort();
    assert_eq!(tokens, ["100", "1250", "4000", "4000"]);
}

#[test]
fn a_batch_of_0_10_adds_and_corrects_the_readings_of_its_snapshot() {
    assert_batch_continues_snapshot("e70b870a", "open");
}

#[test]
fn a_batch_of_0_11_adds_and_corrects_the_readings_of_its_snapshot() {
    assert_batch_continues_snapshot("8ed20c3e", "00000000-0000-4000-8000-000000000001");
}

#[test]
fn a_packed_batch_has_the_readings_of_its_named_form() {
    let named = decode(&bytes("../8ed20c3e/batch.bin")).expect("decoded");
    let stored = bytes("../packed/batch.bin");
    let packed = decode(&stored).expect("decoded");
    assert_eq!(stored[3], 8, "the version of the batch");
    assert_eq!(packed.items(), named.items());
    assert!(encode(&packed) == stored, "the bytes of a batch");
}

/// `reservation` is the id of the open reservation of `acme`.
fn assert_batch_continues_snapshot(release: &str, reservation: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = ingested(dir.path(), &format!("../{release}/snapshot.bin"));
    assert_eq!(count(&store.reader(), "asd"), 35);
    assert_eq!(list(&store, "busy").len(), 1_440);

    let released = bytes(&format!("../{release}/batch.bin"));
    let batch = decode(&released).expect("decoded");
    let again = decode(&encode(&batch)).expect("decoded");
    assert_eq!(again.items(), batch.items());
    let (cost, mut ids) = cost_and_ids(&mut store, &batch);
    assert_eq!(cost, "38.5");
    ids.sort();
    ids.dedup();
    let numbers = (100..105).chain(110..=160).map(|id| id.to_string().into());
    let mut expected = Vec::<Box<str>>::from_iter(numbers.chain([reservation.into()]));
    expected.sort();
    assert_eq!(ids, expected);
    assert_eq!(
        recount(&store.reader()).expect("recounted").differences,
        vec![]
    );
}

#[test]
fn the_readings_of_a_snapshot_and_of_a_queued_batch_count_and_get_their_ids_later() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = ingested(dir.path(), "../a7edb554/snapshot.bin");
    assert_eq!(list(&store, "wide").len(), 2 * 400);

    let batch = decode(&bytes("../a7edb554/batch.bin")).expect("decoded");
    // With another checksum, a counter would take a redelivery after its upgrade for a fork.
    assert_eq!(batch.checksum(), 0x3fb5_8a46);
    assert_eq!(
        cost_and_ids(&mut store, &batch),
        ("142.5".to_owned(), vec![])
    );

    let outranked = Version::new((0, 1 << 42), &mut [("cost", 9.into())], &mut [("d", "x")]);
    let mut repeat = ReadingBatch::new();
    let outranked = outranked.expect("valid");
    repeat.add(
        tenant("acme").tenant(),
        ItemHash::of_id("3"),
        "3",
        &outranked,
    );
    let repeat = Batch::of(id(1), 1, repeat.into());
    assert_eq!(encode(&repeat)[3], 8, "the version of the batch");
    assert_eq!(decode(&encode(&repeat)).expect("decoded"), repeat);
    assert_eq!(
        cost_and_ids(&mut store, &repeat),
        ("142.5".to_owned(), vec!["3".into()])
    );
    drop(store);
    assert_eq!(
        encoded_snapshot(&open(dir.path()))[4],
        6,
        "the version of the snapshot"
    );
}
