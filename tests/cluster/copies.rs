//! An operator deletes exchanges, bindings and queues while clients post. Each counter must still
//! get a copy.
//!
//! Invariant: each acknowledged batch has a copy in the queue or the store of every named counter.
//! So any single counter has everything that was acknowledged, even if all others are lost.

use crate::amqp::Client;
use crate::broker::{PASSWORD, USER};
use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::items;
use crate::operations::alerts::Prometheus;
use crate::wait;

const CLIENTS: u64 = 32;
const EXCHANGE: &str = "headcount.items.0";
const COUNTERS: [&str; 3] = ["c1", "c2", "c3"];

fn operator(cluster: &Cluster) -> Client {
    let port = cluster.broker.node(0).port();
    let connected = Client::connect(port, cluster.vhost.name(), USER, PASSWORD);
    connected.expect("connected")
}

/// Kills all counters except one, deletes their disks, and starts them again.
async fn leave_alone(cluster: &mut Cluster, survivor: &str) {
    for name in COUNTERS.into_iter().filter(|&name| name != survivor) {
        cluster.destroy_disk(name);
    }
    for name in COUNTERS.into_iter().filter(|&name| name != survivor) {
        cluster.counter(name).process.restart();
    }
    for name in COUNTERS {
        cluster.wait_for_state(name, "complete").await;
    }
}

/// After an exchange or a binding is deleted, the broker would confirm a batch that no queue gets.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_counter_loses_nothing_without_its_exchange_or_binding() {
    let mut cluster = Cluster::start(Setup::new()).await;
    let mut load = Load::of_clients(CLIENTS, &cluster).await;
    for survivor in COUNTERS {
        operator(&cluster)
            .delete_exchange(EXCHANGE)
            .expect("deleted");
        // A different counter reconnects first.
        let other = COUNTERS.into_iter().find(|&name| name != survivor);
        cluster.counter(other.expect("one of three")).links.cut();
        load.runs_for(wait::step()).await;
        load.flows().await;
        // If the coordinator has not declared the exchange again yet, there is no binding to
        // remove.
        let _ = operator(&cluster).unbind(&Cluster::queue(survivor), EXCHANGE);
        load.runs_for(wait::step()).await;
        load.flows().await;
        leave_alone(&mut cluster, survivor).await;
    }
    load.finish(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_deleted_one_after_the_other_lose_nothing() {
    let mut cluster = Cluster::start(Setup::new()).await;
    let mut load = Load::of_clients(CLIENTS, &cluster).await;
    for (deleted, survivor) in [("c1", "c2"), ("c2", "c3"), ("c3", "c1")] {
        cluster.counter(survivor).process.pause();
        load.runs_for(wait::step()).await;
        let node = cluster.broker.node(0);
        cluster.vhost.delete_queue(node, &Cluster::queue(deleted));
        load.runs_for(wait::step()).await;
        cluster.counter(survivor).process.resume();
        load.flows().await;
        cluster.wait_for_state(deleted, "complete").await;
        leave_alone(&mut cluster, survivor).await;
    }
    load.finish(&mut cluster).await;
}

/// All queues lose the same acknowledged batch. A later batch proves that it existed.
#[tokio::test(flavor = "multi_thread")]
async fn every_coordinator_reports_a_gap_that_all_counters_share() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.shows(1, "asd", 10, "consistency=strong").await;
    for name in COUNTERS {
        cluster.counter_holds(name, 10).await;
        cluster.counter(name).process.terminate();
    }
    cluster.post_surely(0, &items("asd", 10, 100)).await;
    let node = cluster.broker.node(0);
    for name in COUNTERS {
        cluster.vhost.purge_backlog(node, &Cluster::queue(name));
    }
    cluster.post_surely(0, &items("asd", 110, 10)).await;
    for name in COUNTERS {
        cluster.counter(name).process.restart();
    }
    for name in COUNTERS {
        cluster.counter_holds(name, 20).await;
    }
    let prometheus = Prometheus::watch(&mut cluster).await;
    prometheus.fires(&["HeadcountBatchesMissing"]).await;
    drop(prometheus);
    for round in ["that saw it", "that start after it"] {
        for number in [0, 1] {
            for options in ["timeout_ms=300", "timeout_ms=3000&consistency=strong"] {
                let path = format!("/items/asd/count?{options}");
                let answer = cluster.get(number, &path).await;
                assert_ne!(answer.json["exact"], true, "{round}: {}", answer.text);
            }
            cluster.coordinator(number).process.kill();
            cluster.coordinator(number).process.restart();
        }
    }
    cluster.accept_loss();
    let counted = cluster.exact_count(1, "asd", "consistency=strong").await;
    assert_eq!(counted, 20);
}

/// A coordinator that starts while the counter is away does not know it, and keeps no copies for
/// it.
#[tokio::test(flavor = "multi_thread")]
async fn a_joined_counter_that_was_down_does_not_claim_to_be_complete() {
    let mut cluster = Cluster::start(Setup::new()).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.start_counter("c4", &[]);
    cluster.wait_for_state("c4", "complete").await;
    cluster.counter("c4").process.terminate();
    cluster.coordinator(0).process.kill();
    cluster.coordinator(0).process.restart();
    cluster.post_surely(0, &items("asd", 10, 10)).await;
    for name in COUNTERS {
        cluster.counter_holds(name, 20).await;
        cluster.counter(name).process.terminate();
        cluster.destroy_disk(name);
    }
    cluster.counter("c4").process.restart();
    cluster.wait_for_state("c4", "incomplete").await;
    for name in COUNTERS {
        cluster.counter(name).process.restart();
        cluster.wait_for_state(name, "incomplete").await;
    }
    cluster.shows_nothing_exactly("asd", 500).await;
}
