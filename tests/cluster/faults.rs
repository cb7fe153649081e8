//! Killed processes, broken links, stalls and alarms under load.
//!
//! Invariant: at the end every single counter returns the same exact counts. Before that, no exact
//! answer lacks an acknowledged item or goes backwards.

use std::time::Duration;

use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::tcp_proxy::{BASIC_ACK, BASIC_DELIVER, Forwarding, TcpProxy};
use crate::wait;

#[tokio::test(flavor = "multi_thread")]
async fn killing_each_process_in_turn_loses_and_doubles_nothing() {
    kill_each(Setup::new()).await;
}

async fn kill_each(setup: Setup) {
    let mut cluster = Cluster::start(setup).await;
    let mut load = Load::start(&cluster).await;
    for name in &cluster.running() {
        cluster.counter(name).process.kill();
        load.runs_for(wait::step()).await;
        cluster.counter(name).process.restart();
        load.flows().await;
    }
    cluster.coordinator(0).process.kill();
    load.runs_for(wait::step()).await;
    cluster.coordinator(0).process.restart();
    load.flows().await;
    load.finish(&mut cluster).await;
}

/// No other counter can replace what it acknowledges too early.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_alone_is_killed_and_loses_and_doubles_nothing() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"])).await;
    let mut load = Load::start(&cluster).await;
    for _ in 0..5 {
        cluster.counter("c1").process.kill();
        cluster.counter("c1").process.restart();
        load.flows().await;
    }
    load.finish(&mut cluster).await;
}

/// The links to the broker and to a counter's HTTP server are stalled in both directions and in
/// one. One direction is worse, because the other side continues.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_and_cut_links_lose_and_double_nothing() {
    stall_links(Setup::new()).await;
}

async fn stall_links(setup: Setup) {
    let mut cluster = Cluster::start(setup).await;
    let mut load = Load::light(&cluster).await;
    for (there, back) in [
        (Forwarding::Stall, Forwarding::Stall),
        (Forwarding::Pass, Forwarding::Stall),
        (Forwarding::Stall, Forwarding::Pass),
    ] {
        for link in ["the coordinator's", "c1's", "c1's door"] {
            eprintln!("{link} link: {there:?}, {back:?}");
            let relays = |cluster: &mut Cluster, act: &dyn Fn(&TcpProxy)| match link {
                "the coordinator's" => act(cluster.coordinator(0).links.first()),
                "c1's" => act(cluster.counter("c1").links.first()),
                _ => act(cluster.counter("c1").door.as_ref().expect("it has one")),
            };
            relays(&mut cluster, &|relay| relay.flow(there, back));
            load.runs_for(wait::step()).await;
            relays(&mut cluster, &|relay| {
                relay.cut();
                relay.flow(Forwarding::Pass, Forwarding::Pass);
            });
            load.flows().await;
        }
    }
    load.finish(&mut cluster).await;
}

/// The coordinator does not learn that the broker has the batch, and publishes it again.
#[tokio::test(flavor = "multi_thread")]
async fn swallowed_confirms_and_deliveries_lose_and_double_nothing() {
    swallow_frames(Setup::new()).await;
}

async fn swallow_frames(setup: Setup) {
    let mut cluster = Cluster::start(setup).await;
    let mut load = Load::start(&cluster).await;
    for _ in 0..3 {
        let link = cluster.coordinator(0).links.first();
        link.swallow(BASIC_ACK).await;
        load.flows().await;
        for name in &cluster.running() {
            cluster
                .counter(name)
                .links
                .first()
                .swallow(BASIC_DELIVER)
                .await;
        }
        load.flows().await;
    }
    load.finish(&mut cluster).await;
}

/// The broker still reserves deliveries for a consumer whose host is gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_half_open_consumer_hides_nothing() {
    leave_a_consumer_half_open(Setup::new()).await;
}

async fn leave_a_consumer_half_open(setup: Setup) {
    let mut cluster = Cluster::start(setup).await;
    let mut load = Load::light(&cluster).await;
    cluster.counter("c1").process.pause();
    load.runs_for(wait::step()).await;
    cluster.counter("c1").links.orphan();
    cluster.counter("c1").process.kill();
    cluster.counter("c1").process.restart();
    load.flows().await;
    load.finish(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_and_a_restarted_broker_and_a_memory_alarm_lose_and_double_nothing() {
    disturb_the_broker(Setup::on(Broker::private())).await;
}

async fn disturb_the_broker(setup: Setup) {
    let mut cluster = Cluster::start(setup).await;
    let mut load = Load::start(&cluster).await;
    cluster.broker.kill_and_restart();
    load.flows().await;
    let node = cluster.broker.node(0);
    node.stop();
    load.runs_for(wait::step()).await;
    node.start();
    node.wait_until_up();
    load.flows().await;
    node.memory_alarm(true);
    load.runs_for(wait::step()).await;
    node.memory_alarm(false);
    load.flows().await;
    load.finish(&mut cluster).await;
}

/// The longest interruption of writes when one of three nodes is lost: the time in which the broker
/// elects new leaders, and the coordinator's `--confirm-timeout-ms`, twice.
const FAILOVER_LIMIT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_of_three_nodes_goes_on_with_two() {
    lose_broker_nodes(Setup::on(Broker::of_three())).await;
}

async fn lose_broker_nodes(setup: Setup) {
    let mut cluster = Cluster::start(setup).await;
    let mut load = Load::start(&cluster).await;
    for number in 0..3 {
        cluster.broker.node(number).kill();
        load.flows_within(FAILOVER_LIMIT).await;
        load.start_broker(cluster.broker.node(number));
        cluster.wait_for_members(number, 3).await;
        load.flows().await;
    }
    cluster.broker.isolate(0);
    load.flows_within(FAILOVER_LIMIT).await;
    load.runs_for(wait::phase()).await;
    cluster.broker.reunite(0);
    load.flows().await;
    load.finish(&mut cluster).await;
}

/// The same faults in a cluster whose counters share the items.
mod with_partitions {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn killing_each_process_in_turn_loses_and_doubles_nothing() {
        kill_each(Setup::new().divided()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: cargo xtask test --all"]
    async fn stalled_and_cut_links_lose_and_double_nothing() {
        stall_links(Setup::new().divided()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: cargo xtask test --all"]
    async fn swallowed_confirms_and_deliveries_lose_and_double_nothing() {
        swallow_frames(Setup::new().divided()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_half_open_consumer_hides_nothing() {
        leave_a_consumer_half_open(Setup::new().divided()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: cargo xtask test --all"]
    async fn a_killed_and_a_restarted_broker_and_a_memory_alarm_lose_and_double_nothing() {
        disturb_the_broker(Setup::on(Broker::private()).divided()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: cargo xtask test --all"]
    async fn a_broker_of_three_nodes_goes_on_with_two() {
        lose_broker_nodes(Setup::on(Broker::of_three()).divided()).await;
    }
}
