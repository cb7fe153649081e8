//! A service whose coordinators have started very often.
//!
//! Invariant: a long position does not keep a node from starting, from healing, or from being
//! exact.

use std::path::Path;

use crate::cluster::{Cluster, Setup};
use crate::node::{Node, items, run};
use headcount_model::Partition;
use headcount_replication::{BatchId, Epoch, Position, Token};
use headcount_store::Store;
use headcount_store::disk::DiskOptions;
use headcount_store::disk::sim_disk::SimDisk;

/// Replaces the store of a stopped service by one with many epochs. Returns a token of one of them.
fn add_epochs(path: &Path, epochs: u64) -> Token {
    let mut position = Position::default();
    for number in 1..=u128::from(epochs) {
        let epoch = Epoch(number * (u128::MAX / u128::from(epochs)));
        position.record(BatchId { epoch, sequence: 1 }, 0);
    }
    let disk = SimDisk::default();
    let mut store = disk.open(DiskOptions::default()).expect("opened");
    store.begin_ingest().expect("begun");
    store.finish_ingest(&position, true).expect("ingested");
    store.close().expect("closed");
    for (name, bytes) in disk.files().expect("read") {
        std::fs::write(path.join(name), bytes).expect("written");
    }
    let (epoch, _) = position.iter().next().expect("an epoch");
    Token {
        epoch,
        sequences: vec![(Partition(0), 1)].into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_epochs_go_through_a_backup_into_a_cluster_that_heals() {
    let epochs = 100_000;
    let mut cluster = Cluster::prepare(Setup::new());
    let [first, backup, restored] = ["first", "backup", "c1"].map(|name| cluster.data_dir(name));
    let mut local = Node::start_in(&first, &[]);
    local.post(&items("asd", 0, 10)).await;
    let before_bytes = local.anonymous_bytes();
    local.kill();
    let after = format!("after={}", add_epochs(&first, epochs));

    let local = Node::start_in(&first, &[]);
    local.post(&items("asd", 0, 10)).await;
    let read = local.get(&format!("/items/asd/count?{after}")).await;
    assert_eq!(read.json["exact"], true, "{}", read.text);
    let more_bytes = local.anonymous_bytes().saturating_sub(before_bytes);
    println!("alone: {more_bytes} bytes more");
    assert!(more_bytes < 16 << 20);
    let [backup, restored] = [backup, restored].map(|path| path.display().to_string());
    for command in [
        ["backup", "--url", local.url(), "--to", &backup],
        ["restore", "--from", &backup, "--data-dir", &restored],
    ] {
        let ran = run(&command);
        assert!(ran.status.success(), "{}", ran.stderr);
    }

    cluster.start_counter("c1", &["--adopt"]).process.url();
    cluster.start_coordinators();
    cluster.wait_for_state("c1", "complete").await;
    for name in ["c2", "c3"] {
        cluster.start_counter(name, &[]);
    }
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("asd", 5, 10)).await;
    cluster.counter("c1").process.kill();
    cluster.coordinator(0).process.kill();
    cluster.coordinator(0).process.restart();
    for options in [&after, "consistency=strong"] {
        assert_eq!(cluster.exact_count(0, "asd", options).await, 15);
    }
    cluster.counter_holds("c2", 15).await;
    let counters = cluster.counters(0).await.expect("an answer");
    // Those of the service and of the coordinator, and two that stand for the restored history.
    assert_eq!(counters["c2"]["position"]["epochs"], epochs + 4);
    for (name, member) in cluster.members().filter(|(name, _)| name != "c1") {
        println!("{name}: {} bytes", member.process.anonymous_bytes());
    }
}
