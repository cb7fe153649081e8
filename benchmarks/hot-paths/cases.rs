//! The measured cases: the path of an item from a body to the disk, and of a count back.
//!
//! Invariant: a case does the same work in every run.

use std::cell::LazyCell;
use std::hint::black_box;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use headcount_auth::{Asker, ClusterSecret, RequestHead, Verifier};
use headcount_coordinator::{AdmissionLimits, Coordinator, CoordinatorOptions, ReadOptions};
use headcount_counter::{CounterTask, apply};
use headcount_keys::{KeyScope, Keys, NewKey};
use headcount_log::wire::{decode, encode};
use headcount_model::{ItemHash, Partition, TenantItems};
use headcount_parse::{BodyFormat, BodySpec, Encoding, Invalid};
use headcount_replication::{BarrierEpochs, Batch, Entropy, Epoch, Position, Token};
use headcount_rpc::messages::{CountsAnswers, CountsGroup, Message, Request};
use headcount_rpc::{Answers, CountsQuery, ReadRequirement};
use headcount_runtime::supervisor::Supervisor;
use headcount_store::{Store, StoreReader};
use tokio::runtime::{self, Runtime};

use crate::Meter;
use crate::fixtures::{self, Disk, ITEMS, SMALL_MEMORY_BYTES, SMALL_TABLE_KEYS};

/// Number of items in a store with three runs and a full memtable.
const RUNS_ITEMS: u32 = 4 * SMALL_TABLE_KEYS;

/// Memory of a store that flushes nothing during a case.
const LARGE_MEMORY_BYTES: usize = 2 << 20;

/// Measures all cases.
pub fn all(meter: &mut Meter) {
    bodies(meter);
    batches(meter);
    store(meter);
    reads(meter);
    access(meter);
}

fn bodies(meter: &mut Meter) {
    let items = |format, body: &[u8]| {
        let kind = headcount_model::PostKind::Items;
        let encoding = Encoding::Plain(format);
        let spec = BodySpec::new(kind, encoding, ITEMS as usize);
        headcount_parse::parse(&spec, body, 0, Invalid::RefusesAll.into())
    };
    let one = fixtures::item_json(5).into_bytes();
    let parse = |body: &mut &Vec<u8>| {
        for _ in 0..100 {
            black_box(items(BodyFormat::Json, black_box(body))).expect("an item");
        }
    };
    meter.case("parse_item_100_times", 100, || &one, parse);
    let array = fixtures::array();
    let ndjson = fixtures::ndjson();
    let parse = |body: &mut &Vec<u8>| items(BodyFormat::Json, body).expect("items");
    meter.case("parse_array_1000", ITEMS, || &array, parse);
    let parse = |body: &mut &Vec<u8>| items(BodyFormat::Ndjson, body).expect("items");
    meter.case("parse_ndjson_1000", ITEMS, || &ndjson, parse);
    let ids: Vec<String> = (0..ITEMS).map(fixtures::id).collect();
    let hash = |ids: &mut &Vec<String>| {
        for id in ids.iter() {
            black_box(ItemHash::of_id(id));
        }
    };
    meter.case("hash_1000", ITEMS, || &ids, hash);
}

fn batches(meter: &mut Meter) {
    let groups = || fixtures::groups(0..ITEMS);
    meter.case("seal_encode_1000", ITEMS, groups, |groups| {
        encode(&Batch::new(fixtures::batch_id(1), 0, take(groups)))
    });
    let bytes = encode(&fixtures::batch(0..ITEMS));
    let decode = |bytes: &mut &Vec<u8>| decode(bytes).expect("a batch");
    meter.case("decode_1000", ITEMS, || &bytes, decode);
    let token = Token {
        epoch: Epoch(7),
        sequences: [(Partition(0), 12_345)].into(),
    };
    let echo = |&mut token: &mut &Token| {
        for _ in 0..100 {
            black_box(Token::decode(&black_box(token).to_string())).expect("a token");
        }
    };
    meter.case("token_100_times", 100, || &token, echo);
}

/// `count` consecutive batches of [`ITEMS`] items, which begin with the item `first`.
fn series(first: u32, count: u32) -> Vec<Batch> {
    let batch = |number| fixtures::batch(first + number * ITEMS..first + (number + 1) * ITEMS);
    (0..count).map(batch).collect()
}

fn store(meter: &mut Meter) {
    let batches = series(10 * ITEMS, 5);
    let store = || fixtures::memory_store(10 * ITEMS);
    meter.case("apply_memory_5000", 5 * ITEMS, store, |store| {
        for batch in &batches {
            apply(store, batch).expect("applies");
            store.commit().expect("commits");
        }
    });
    let store = || fixtures::disk_store(SMALL_MEMORY_BYTES, RUNS_ITEMS);
    let new = "insert_new_3000";
    let duplicates = "insert_duplicates_3000";
    for (name, first) in [(new, RUNS_ITEMS), (duplicates, 0)] {
        let batches = series(first, 3);
        meter.case(name, 3 * ITEMS, store, |disk| {
            for batch in &batches {
                apply(&mut disk.store, batch).expect("applies");
            }
        });
    }
    meter.case("commit_1000", ITEMS, || applied(ITEMS), commit);
    // The memtable is nearly empty, because its keys come in a random order, and the work to sort
    // them is random too.
    let items = 3 * SMALL_TABLE_KEYS + 10;
    let disk = LazyCell::new(|| fixtures::disk_store(SMALL_MEMORY_BYTES, items));
    let reader = || disk.store.reader();
    meter.case("snapshot_three_runs", items, reader, |reader| {
        let snapshot = reader.snapshot().expect("a snapshot");
        let read = snapshot
            .items
            .map(|items| items.map_or(0, |items| items.hashes.len()));
        assert_eq!(read.sum::<usize>(), items as usize);
    });
    // Sorts, writes and compacts runs on this thread, with the same code as flushes and
    // compactions.
    let groups = LazyCell::new(|| fixtures::groups(0..100_000));
    let store = || (fixtures::disk_store(LARGE_MEMORY_BYTES, ITEMS), &*groups);
    meter.case("ingest_100000", 100_000, store, |(disk, groups)| {
        let store = &mut disk.store;
        store.begin_ingest().expect("begins");
        for TenantItems { tenant, hashes } in groups.iter() {
            store.ingest(tenant, hashes).expect("ingests");
        }
        let end = store.finish_ingest(&Position::default(), true);
        end.expect("finishes");
    });
}

/// A store that has applied this number of new items and not committed them. It flushes nothing
/// during a case.
fn applied(items: u32) -> Disk {
    let mut disk = fixtures::disk_store(LARGE_MEMORY_BYTES, ITEMS);
    apply(&mut disk.store, &fixtures::batch(ITEMS..ITEMS + items)).expect("applies");
    disk
}

fn commit(disk: &mut Disk) {
    disk.store.commit().expect("commits");
}

/// Measures what waits for memory, the disk or other threads, where the number of instructions says
/// little.
pub fn waiting(meter: &mut Meter) {
    let disk = LazyCell::new(|| fixtures::disk_store(SMALL_MEMORY_BYTES, RUNS_ITEMS));
    // The keys of the first memtable are in the oldest run, which is queried last.
    let absent = "look_up_absent_1000";
    let present = "look_up_present_1000";
    for (name, first) in [(absent, RUNS_ITEMS), (present, 0)] {
        let key = |item| (fixtures::tenant(item), ItemHash::of_id(&fixtures::id(item)));
        let keys: Vec<_> = (first..first + ITEMS).map(key).collect();
        let reader = || disk.store.reader();
        meter.case(name, ITEMS, reader, |reader| {
            for (tenant, hash) in &keys {
                black_box(reader.contains(tenant, hash)).expect("read");
            }
        });
    }
    meter.case("commit_1", 1, || applied(1), commit);
    // The commit flushes the fourth memtable, and four runs are compacted into one.
    let full = || {
        let mut disk = fixtures::disk_store(SMALL_MEMORY_BYTES, RUNS_ITEMS);
        let batch = fixtures::batch(RUNS_ITEMS..RUNS_ITEMS + SMALL_TABLE_KEYS);
        apply(&mut disk.store, &batch).expect("applies");
        disk
    };
    meter.case("flush_and_compact", RUNS_ITEMS, full, |disk| {
        disk.store.commit().expect("commits");
        disk.store.settle().expect("settles");
    });
}

fn reads(meter: &mut Meter) {
    let tenants = CountsQuery((0..10).map(fixtures::tenant).collect());
    let read = ReadOptions::new(Default::default(), Duration::from_secs(60));
    let counts = |(runtime, coordinator): &mut (Runtime, Coordinator)| {
        for _ in 0..20 {
            let counts = runtime.block_on(coordinator.read(&tenants, &read));
            assert!(counts.expect("an answer").exact);
        }
    };
    meter.case("read_counts_20_times", 20, coordinator, counts);
    let exchange = |(group, answers): &mut (CountsGroup, CountsAnswers)| {
        for _ in 0..20 {
            black_box(CountsGroup::decode(&group.encode())).expect("a query");
            black_box(CountsAnswers::decode(&answers.encode())).expect("an answer");
        }
    };
    meter.case("exchange_counts_20_times", 20, messages, exchange);
}

/// What a request costs because it shows a key, or is signed by another node.
fn access(meter: &mut Meter) {
    let new = NewKey {
        name: "writer".to_owned(),
        scopes: vec![KeyScope::Write],
        ..NewKey::default()
    };
    let (key, text) = new.make().expect("a key");
    let keys = Keys::default();
    keys.set(vec![key]);
    let find = |text: &mut &str| {
        for _ in 0..100 {
            black_box(keys.find(black_box(text.as_bytes()), || 0)).expect("the key");
        }
    };
    meter.case("find_key_100_times", 100, || text.reveal(), find);
    let exchange = |(asker, node): &mut (Asker, Verifier)| {
        for _ in 0..100 {
            let head = RequestHead {
                method: "POST",
                target: "/internal/v1/counts",
                counter: b"c1",
                body: b"0123456789abcdef",
            };
            let (signed, asked) = asker.sign(&head);
            let answering = node.verify(signed.as_bytes(), &head).expect("accepted");
            let answer = answering.sign(200, Some(b"5"));
            assert!(asked.is_answered(answer.as_bytes(), 200, Some(b"5")));
        }
    };
    meter.case("signed_exchange_100_times", 100, asker_and_node, exchange);
}

fn asker_and_node() -> (Asker, Verifier) {
    let secret = ClusterSecret::new("the-cluster-secret").expect("a secret");
    let asker = Asker::new(secret.clone(), 1);
    let node = Verifier::new(secret, 7);
    assert!(asker.learn(node.challenge().as_bytes(), 1));
    (asker, node)
}

fn runtime() -> Runtime {
    let runtime = runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime")
}

/// A coordinator whose reads are answered by a counter on the same thread.
fn coordinator() -> (Runtime, Coordinator) {
    let runtime = runtime();
    let (log, deliveries) = headcount_log::local();
    let (task, counter) = CounterTask::new("c".to_owned(), 1, fixtures::complete(), deliveries);
    let options = CoordinatorOptions {
        batch_bytes_max: 1 << 20,
        admission: AdmissionLimits {
            waiting_bytes_max: 1 << 20,
            waiting_posts_max: 16,
        },
        accept_timeout: Duration::from_secs(60),
        strong_reads_max: 4,
        floor_sent_epochs_max: CoordinatorOptions::FLOOR_SENT_EPOCHS_MAX,
    };
    let started = async {
        let coordinator = Coordinator::new(
            Epoch(1),
            BarrierEpochs::new(Epoch(2), Entropy::default),
            &log,
            vec!["c".to_owned()],
            options,
            &Supervisor::default(),
        );
        coordinator.set_member("c", Arc::new(counter), false);
        let started = coordinator.start(Duration::from_secs(60)).await;
        started.expect("started");
        coordinator
    };
    let local = tokio::task::LocalSet::new();
    local.spawn_local(task.run());
    let coordinator = local.block_on(&runtime, started);
    (runtime, coordinator)
}

/// A query for the counts of ten tenants and its answer, as nodes encode and decode them.
fn messages() -> (CountsGroup, CountsAnswers) {
    let (_log, deliveries) = headcount_log::local();
    let (_task, counter) = CounterTask::new("c".to_owned(), 1, fixtures::complete(), deliveries);
    let mut position = Position::default();
    position.record(fixtures::batch_id(1), 0);
    let query = CountsQuery((0..10).map(fixtures::tenant).collect());
    let requirement = ReadRequirement {
        batches: position.requirement(),
        ..ReadRequirement::default()
    };
    let answer = runtime().block_on(counter.read(&query, &requirement));
    let answers = CountsAnswers(vec![Ok(answer.expect("an answer"))]);
    (CountsGroup(vec![Request { query, requirement }]), answers)
}
