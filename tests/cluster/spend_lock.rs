//! The spend lock on a broker of three nodes, one of which is lost or cut off.
//!
//! Invariant: spends resume without an operator, and the checker accepts every answer.

use std::sync::Arc;
use std::time::Instant;

use crate::broker::{Broker, Nodes};
use crate::cluster::spenders::Spenders;
use crate::cluster::{Cluster, Setup};
use crate::operations::status::status_at;
use crate::wait;

const SPENDS_PER_S: u32 = 40;

/// Starts the spenders, after coordinator 0 has taken the lock through broker node 0.
async fn start_spenders(cluster: &mut Cluster) -> Spenders {
    cluster.spend_surely(0, "first").await;
    let node = cluster.broker.node(0);
    cluster.wait_for_members(0, 3).await;
    wait::until_blocking("three members of the lock's queue", || {
        let voters = cluster.vhost.voters(node, Cluster::SPEND_LOCK);
        (voters == Ok(3)).ok_or(voters)
    });
    let leader = cluster.vhost.leader(&cluster.broker, Cluster::SPEND_LOCK);
    assert_eq!(leader, Ok(0));
    let spenders = Spenders::start(cluster, SPENDS_PER_S, Box::new(|_| ()));
    spenders.reach_limits().await;
    assert_eq!(cluster.spend_lock_holder().await, 0);
    spenders
}

async fn print_pause(fault: &str, resumed: impl Future<Output = ()>) {
    let since = Instant::now();
    resumed.await;
    eprintln!("{fault}: no spend for {:.1?}", since.elapsed());
}

/// Two more clusters share the broker. One loses its holder together with the node, and one gets
/// its very first spend while the node is down.
#[tokio::test(flavor = "multi_thread")]
async fn spends_resume_while_a_broker_node_stays_down() {
    let broker = Broker::of_three();
    let setup = || Setup::on(Arc::clone(&broker)).counters(&["c1"]);
    let mut unused = Cluster::start(setup()).await;
    unused.wait_for_members(0, 3).await;
    let mut without_holder = Cluster::start(setup().coordinators(2)).await;
    start_spenders(&mut without_holder)
        .await
        .finish(&mut without_holder)
        .await;
    let mut cluster = Cluster::start(setup().coordinators(2)).await;
    let spenders = start_spenders(&mut cluster).await;

    without_holder.coordinator(0).process.kill();
    broker.node(0).kill();
    tokio::join!(
        print_pause("node killed", spenders.get_decisions()),
        print_pause("with the holder", without_holder.spend_surely(1, "next")),
    );
    spenders.reach_limits().await;
    let losses = cluster.metric(0, "headcount_spend_lock_losses_total").await;
    assert!(losses >= Some(1), "the holder used the node: {losses:?}");

    let holder = cluster.spend_lock_holder().await;
    let other = 1 - holder;
    cluster.coordinator(holder).process.kill();
    print_pause("holder killed too", cluster.spend_surely(other, "next")).await;
    spenders.reach_limit_at(other).await;
    cluster.coordinator(holder).process.restart();
    spenders.reach_limits().await;
    spenders.finish(&mut cluster).await;
    let url = cluster.coordinator(other).process.url();
    status_at(&mut cluster, holder, &["decides spends:", &url], true);

    assert!(!unused.vhost.has_queue(broker.node(1), Cluster::SPEND_LOCK));
    print_pause("first spend", unused.spend_surely(0, "first")).await;
    let spenders = Spenders::start(&unused, SPENDS_PER_S, Box::new(|_| ()));
    spenders.reach_limits().await;
    spenders.finish(&mut unused).await;
}

/// With RabbitMQ's default partition handling, the isolated node keeps serving its clients.
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_broker_never_grants_the_lock_twice() {
    let broker = Broker::of_three_with(Nodes {
        partition_handling: "ignore",
        ..Nodes::default()
    });
    let mut cluster = Cluster::prepare(Setup::on(Arc::clone(&broker)));
    cluster.start_coordinator_through(&[0], &["c1"], &[]);
    cluster.start_coordinator_through(&[1, 2], &["c1"], &[]);
    cluster.start_counter_through(&[1, 2], "c1");
    cluster.wait_until_complete().await;
    let spenders = start_spenders(&mut cluster).await;
    let tenures = |cluster: &mut Cluster| {
        let log = cluster.coordinator(0).process.log();
        log.matches("spend lock taken").count()
    };
    let tenures_before = tenures(&mut cluster);

    broker.isolate(0);
    print_pause("node isolated", cluster.spend_surely(1, "majority")).await;
    assert_eq!(cluster.spend_lock_holder().await, 1);
    // Each of these spends makes the minority's coordinator ask for the lock.
    for id in ["a", "b", "c"] {
        let answer = cluster.spend(0, id).await;
        assert_eq!(answer.status, 503, "{}", answer.text);
        spenders.reach_limit_at(1).await;
    }
    assert_eq!(tenures(&mut cluster), tenures_before);
    for (number, held) in [(0, 0), (1, 1)] {
        let seen = cluster.metric(number, "headcount_spend_lock_held").await;
        assert_eq!(seen, Some(held), "coordinator {number}");
    }
    status_at(&mut cluster, 0, &["decides spends: NO."], false);

    broker.reunite(0);
    broker.unite(0);
    print_pause("node reunited", spenders.get_decisions()).await;
    spenders.reach_limits().await;
    cluster.spend_lock_holder().await;
    spenders.finish(&mut cluster).await;
}
