//! Nodes without the settings that divide their cluster.
//!
//! Invariant: such a node bootstraps nothing, and a counter with data starts without a
//! coordinator.

use crate::cluster::{Cluster, Setup};
use crate::node::items;
use crate::rabbitmq::limits::says;
use crate::wait;

/// A counter whose settings contradict the cluster's exits, and names the setting.
fn assert_refuses_other_settings(cluster: &Cluster) {
    for (flags, told) in [
        ("--replicas 3", "--replicas 2 --placement neighbours"),
        (
            "--partitions 2 --replicas 2 --counters c1,c2,c3,+c4",
            "--placement",
        ),
    ] {
        let mut other = Cluster::prepare(Setup::beside(cluster));
        let flags: Vec<&str> = flags.split(' ').collect();
        let process = &mut other.start_counter("c4", &flags).process;
        assert_eq!(process.wait().code(), Some(1));
        assert!(process.log_tail().contains(told), "{}", process.log_tail());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_without_settings_follow_their_cluster() {
    let setup = Setup::new().partitions(2, 2).coordinators(2);
    let mut setup = setup.followers(&["c1", "c2", "c3", "coordinator-1"]);
    let neighbours = ["--placement", "neighbours"];
    setup.division.extend(neighbours.map(str::to_owned));
    let mut cluster = Cluster::prepare(setup);
    cluster.start_counters();
    says(&mut cluster, "c1", "waiting for a coordinator").await;
    cluster.start_coordinators();
    cluster.post_surely(1, &items("asd", 0, 50)).await;
    let replicas = cluster.replicas_hold(50).await.into_keys();
    assert_eq!(
        Vec::from_iter(replicas),
        ["c1-p0", "c2-p0", "c2-p1", "c3-p1"]
    );
    cluster.shows(1, "asd", 50, "consistency=strong").await;
    assert_refuses_other_settings(&cluster);

    // Everything stops, the broker is replaced, and one counter loses its disk.
    cluster
        .members()
        .for_each(|(_, member)| member.process.kill());
    cluster.destroy_disk("c1");
    let broker = std::sync::Arc::clone(&cluster.broker);
    cluster.vhost.delete(broker.node(0));
    cluster.vhost.create(broker.node(0));
    let others = cluster
        .members()
        .filter(|(name, _)| name != "coordinator-0");
    others.for_each(|(_, member)| member.process.restart());
    says(&mut cluster, "c1", "waiting for a coordinator").await;
    wait::until("word that the broker was replaced", async || {
        let all = cluster.vhost.exchanges(broker.node(0));
        assert!(
            all.iter().all(|exchange| !exchange.ends_with("founded")),
            "{all:?}"
        );
        let is_told = all.contains(&"headcount.p0of2.replaced".to_owned());
        is_told.ok_or(all)
    })
    .await;
    let follower = &mut cluster.coordinator(1).process;
    wait::until("a coordinator that waits", async || {
        let waits = follower.log().matches("waiting to learn").count() == 2;
        waits.ok_or_else(|| follower.log_tail())
    })
    .await;
    assert!(follower.terminate().success());
    follower.restart();
    cluster.coordinator(0).process.restart();
    for name in ["c1", "c2", "c3"] {
        cluster.wait_for_state(name, "incomplete").await;
    }
    cluster.shows_nothing_exactly("asd", 500).await;
    cluster.accept_loss();
    assert_eq!(cluster.exact_count(1, "asd", "").await, 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_one_partition_says_so() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"])).await;
    let log = cluster.counter("c1").process.log();
    assert!(log.contains("the cluster has one partition"), "{log}");
    let mut other = Cluster::prepare(Setup::beside(&cluster).followers(&["coordinator-0"]));
    other.start_coordinators();
    let process = &mut other.coordinator(0).process;
    assert_eq!(process.wait().code(), Some(2));
    assert!(process.log_tail().contains("must name the counters"));
}

/// Told to omit `--adopt`, it would begin before the replicas that were restored.
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_counter_that_adopts_is_told_to_set_the_partitions() {
    let mut cluster = Cluster::prepare(Setup::new().partitions(2, 2).followers(&["c1"]));
    let process = &mut cluster.start_counter("c1", &["--adopt"]).process;
    assert_eq!(process.wait().code(), Some(2));
    let log = process.log_tail();
    assert!(log.contains("keep --adopt, and set partitions"), "{log}");
}
