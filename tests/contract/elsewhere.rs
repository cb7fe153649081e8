//! A broker of several nodes, one of which does not know the cluster, because it lost its disk and
//! has not joined the others again.
//!
//! Invariant: nothing is declared or acknowledged on that node, whichever client connects to it
//! first.

use std::sync::Arc;
use std::time::Duration;

use headcount_log::Log;
use lapin::options::{BasicConsumeOptions, BasicGetOptions, QueueDeclareOptions};
use lapin::types::FieldTable;

use crate::amqp::{Cluster, append, name};
use crate::generations::{LOOKED, with_history};
use crate::log::batch;
use headcount_testkit::wait;

/// Longer than the interval after which a failed renewal is retried.
const RENEWED: Duration = Duration::from_secs(7);

/// The markers that exist if a node was mistaken for a new broker.
const FOUNDED: [&str; 3] = ["founded", "founding.c1", "replaced"];

#[tokio::test(flavor = "multi_thread")]
async fn startup_skips_a_broker_node_without_the_cluster() {
    let mut cluster = Cluster::new();
    append(&cluster.coordinator(&["c1"]), 1, 1).await;
    // Another virtual host represents the node: neither knows the objects of the other.
    let wiped = Cluster::new();
    cluster
        .options
        .urls
        .insert(0, wiped.options.urls[0].clone());
    append(&cluster.coordinator(&["c1"]), 2, 1).await;
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    assert_eq!(counter.takes(2).await, [batch(1, 1), batch(2, 1)]);
    let barriers = cluster.barriers_of("c1");
    append(&barriers, 3, 1).await;
    assert_eq!(counter.takes(1).await, [batch(3, 1)]);
    // The generation is not renewed through the other node either.
    counter.consumes().await;
    let mut status = counter.deliveries.status();
    status.borrow_and_update();
    counter.stays_quiet(RENEWED).await;
    assert!(!status.has_changed().expect("it goes on"));
    for marker in FOUNDED {
        assert!(!wiped.has_marker(marker).await, "{marker}");
    }
}

/// A cluster with one batch, and the node at its first address, which has only its definitions.
async fn behind_an_imported_node() -> (Cluster, Cluster) {
    let mut cluster = Cluster::new();
    append(&cluster.coordinator(&["c1"]), 1, 1).await;
    let wiped = Cluster::new();
    wiped.import(&cluster);
    let urls = [&wiped, &cluster].map(|of| of.options.urls[0].clone());
    cluster.options.urls = urls.to_vec();
    (cluster, wiped)
}

/// The imported definitions contain the markers of the bootstrap, but the messages are missing.
#[tokio::test(flavor = "multi_thread")]
async fn startup_skips_a_broker_node_with_only_imported_definitions() {
    let (cluster, wiped) = behind_an_imported_node().await;
    append(&cluster.coordinator(&["c1"]), 2, 1).await;
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    assert_eq!(counter.takes(2).await, [batch(1, 1), batch(2, 1)]);
    assert!(!wiped.has_marker("started.c1").await);
}

/// A coordinator that has declared before reconnects to a node that knows nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_founds_no_second_cluster_while_an_address_is_silent() {
    let mut cluster = Cluster::new();
    append(&cluster.coordinator(&["c1"]), 2, 1).await;
    let relay = cluster.relay();
    let wiped = Cluster::new();
    cluster.options.urls = vec![cluster.url_by(&relay), wiped.options.urls[0].clone()];
    let log = cluster.coordinator(&["c1"]);
    append(&log, 1, 1).await;
    relay.down();
    let appended = batch(1, 2);
    let mut appending = std::pin::pin!(log.append(Arc::clone(&appended)));
    let early = tokio::time::timeout(Duration::from_secs(5), &mut appending).await;
    assert!(early.is_err(), "where no counter looks: {early:?}");
    for marker in FOUNDED {
        assert!(!wiped.has_marker(marker).await, "{marker}");
    }
    relay.up();
    let late = tokio::time::timeout(wait::TEST_TIMEOUT, appending).await;
    late.expect("in time").expect("appended");
    let mut counter = cluster.counter("c1");
    counter.begins().await;
    let all = [batch(2, 1), batch(1, 1), appended];
    assert_eq!(counter.takes_different(3).await, all);
}

/// All addresses are new.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_founded_where_no_address_knows_one() {
    let mut cluster = Cluster::new();
    let other = Cluster::new();
    cluster.options.urls.push(other.options.urls[0].clone());
    append(&cluster.coordinator(&["c1"]), 1, 1).await;
    let founded = [
        cluster.has_marker("founded").await,
        other.has_marker("founded").await,
    ];
    assert_eq!(founded.iter().filter(|&&founded| founded).count(), 1);
    // Coordinators with the same addresses in different orders bootstrap at the same one.
    let mut cluster = Cluster::new();
    let mut other = Cluster::new();
    cluster.options.urls.push(other.options.urls[0].clone());
    other.options.urls.push(cluster.options.urls[0].clone());
    let one = cluster.coordinator(&["c1"]);
    let another = other.coordinator(&["c1"]);
    tokio::join!(append(&one, 1, 1), append(&another, 2, 1));
    let founded = [
        cluster.has_marker("founded").await,
        other.has_marker("founded").await,
    ];
    assert_eq!(founded.iter().filter(|&&founded| founded).count(), 1);
}

/// A node of the broker is down, and the others have everything. The generation queue of the new
/// counter is still empty, so only those of other counters prove that.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_joins_while_an_address_is_silent() {
    let mut cluster = Cluster::new();
    append(&cluster.coordinator(&["c1"]), 1, 1).await;
    let mut first = cluster.counter("c1");
    first.begins().await;
    first.consumes().await;
    let relay = cluster.relay();
    relay.down();
    let silent = cluster.url_by(&relay);
    cluster.options.urls.push(silent);
    cluster.options.witnesses = vec![name("c2")].into();
    let mut joined = cluster.counter("c2");
    joined
        .is_told_of_loss("the queue of counter c2 does not exist")
        .await;
    joined.consumes().await;
    // Otherwise its barriers would be refused after the next connect.
    wait::until("its generation", async || {
        cluster
            .generations("c2")
            .await
            .filter(|&placed| placed > 0)
            .ok_or(())
    })
    .await;
}

/// A process takes a counter's generation message, to learn whether this node of the broker carries
/// the cluster, and is then paused. The counter finds its generation queue empty.
#[tokio::test(flavor = "multi_thread")]
async fn a_generation_held_by_a_paused_process_is_no_loss() {
    let cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let paused = cluster.channel().await;
    let looks = format!("{}.generation-looks.c1", cluster.options.prefix);
    let durable = QueueDeclareOptions::durable();
    let none = FieldTable::default();
    let declared = paused.queue_declare(looks.as_str().into(), durable, none.clone());
    declared.await.expect("declared");
    let looking = paused.basic_consume(
        looks.into(),
        "".into(),
        BasicConsumeOptions::default(),
        none,
    );
    let looking = looking.await.expect("a consumer");
    let queue = cluster.generation_queue("c1");
    let held = paused.basic_get(queue.into(), BasicGetOptions { no_ack: false });
    assert!(held.await.expect("a queue").is_some());
    let mut counter = cluster.counter_over("c1", store);
    counter.stays_quiet(LOOKED).await;
    assert!(!counter.deliveries.status().borrow().consuming);
    drop((looking, paused));
    counter.consumes().await;
    assert!(counter.store_status.lock().complete);
}

/// A new counter knows no other one, so that no node has a generation that it could look for. Its
/// own would make an emptied node look like the cluster, and coordinators would publish there.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_hears_nobody_does_not_choose_a_node() {
    let (mut cluster, wiped) = behind_an_imported_node().await;
    cluster.silence_coordinators();
    cluster.options.witnesses = vec![name("c2")].into();
    cluster.counter("c2").stays_quiet(RENEWED).await;
    assert_eq!(wiped.generations("c2").await, None);
}

/// The generation that the counter misses at one node is at the other, which is silent for now.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_reports_no_loss_while_an_address_is_silent() {
    let mut cluster = Cluster::new();
    let log = cluster.coordinator(&["c1"]);
    let store = with_history(&cluster, &log).await;
    let wiped = Cluster::new();
    wiped.import(&cluster);
    let relay = cluster.relay();
    relay.down();
    cluster.options.urls = vec![wiped.options.urls[0].clone(), cluster.url_by(&relay)];
    // Until it hears a coordinator, a counter decides nothing at such a node.
    let _heard = cluster.coordinator_that_hears(&["c1"]);
    let mut counter = cluster.counter_over("c1", store);
    counter.stays_quiet(2 * RENEWED).await;
    relay.up();
    counter.consumes().await;
    assert!(counter.store_status.lock().complete);
}
