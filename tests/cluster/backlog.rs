//! A counter works off a queue of batches that are far larger than usual.
//!
//! Invariant: its memory keeps to docs/operating/sizing.md, also while it loses its connections.

use crate::broker::{PASSWORD, USER};
use crate::cluster::{Cluster, Setup};
use crate::{amqp, wait};
use headcount_log::wire::encode;
use headcount_model::{ItemHash, TenantItems, TenantName};
use headcount_replication::{Batch, BatchId, Epoch};
use headcount_runtime::clock::now_ms;

const MIB: u64 = 1 << 20;
/// What docs/operating/sizing.md allows for a long queue.
const BACKLOG_BYTES: u64 = 64 * MIB;
const BATCHES: u64 = 20;
/// Long names make a batch large, and quick to apply.
const TENANTS: u64 = 24_000;

/// Each batch has the same items, and one of its own.
fn batch(sequence: u64) -> Vec<u8> {
    let items = |name: &str, id: u64| TenantItems {
        tenant: TenantName::new(name).expect("a name").into(),
        hashes: [ItemHash::of_id(&id.to_string())].into(),
    };
    let same = (0..TENANTS).map(|number| items(&format!("{number:0250}"), 0));
    let id = BatchId {
        epoch: Epoch(7),
        sequence,
    };
    let all = Vec::from_iter(same.chain([items("asd", sequence - 1)]));
    encode(&Batch::new(id, now_ms(), all))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_bounded_in_bytes_over_lost_connections() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"]).many_cores()).await;
    let broker = cluster.broker.clone();
    let vhost = cluster.vhost.clone();
    let client = amqp::Client::connect(broker.node(0).port(), vhost.name(), USER, PASSWORD);
    let mut client = client.expect("connected");
    let mut publish = |sequence| {
        let bytes = batch(sequence);
        let queue = Cluster::queue("c1");
        client.publish("", &queue, &bytes).expect("confirmed");
    };
    // What one such batch takes is not the backlog's.
    publish(1);
    cluster.counter_holds("c1", TENANTS + 1).await;
    let process = &mut cluster.counter("c1").process;
    let alone = process.peak_anonymous_bytes();
    process.terminate();
    (2..=BATCHES).for_each(publish);
    process.restart();

    for applied in [3, 6] {
        wait::until("progress", async || {
            let held = cluster.counters(0).await?["c1"]["items"].as_u64();
            let is_enough = held.is_some_and(|held| held >= TENANTS + applied);
            is_enough.ok_or(format!("{held:?}"))
        })
        .await;
        cluster.counter("c1").links.cut();
    }
    cluster.shows(0, "asd", BATCHES, "consistency=strong").await;
    let peak = cluster.counter("c1").process.peak_anonymous_bytes();
    let most = alone + BACKLOG_BYTES;
    eprintln!("{} MiB, {} alone", peak / MIB, alone / MIB);
    assert!(peak <= most, "{} of {} MiB", peak / MIB, most / MIB);
}
