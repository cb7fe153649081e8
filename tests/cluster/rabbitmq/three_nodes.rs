//! Faults of a broker of three nodes under a load of 32 clients: a node that is paused and
//! continues with old metadata, under each partition handling, and a node that loses its disk.
//! Also the manual's commands that spread the queues' leaders.
//!
//! Invariant: the invariant of every load, and at the end each counter, while all others are
//! killed, has everything that was acknowledged.
//!
//! The faults take minutes, so only `cargo xtask test --all` runs them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::broker::{Broker, Nodes};
use crate::broker_node::BrokerNode;
use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::{ApiResponse, items};
use crate::tcp_proxy::Forwarding;
use crate::{ending, wait};

/// Number of clients that post.
const CLIENTS: u64 = 32;

/// Number of clients that post to one coordinator and then read from another at once.
const PROBES: u64 = 4;

/// After this number of seconds of silence a node counts as down, within a quarter.
const NET_TICKTIME_S: u32 = 8;

/// Duration of the pause: longer than the others need to treat the node as down.
const PAUSE: Duration = Duration::from_secs(14);

/// How long the load continues after the pause.
const AFTERMATH: Duration = Duration::from_secs(60);

/// The delay of late deliveries.
const LATE: Duration = Duration::from_millis(250);

/// The longest interruption of writes or exact reads after a fault.
const RECOVERY_LIMIT: Duration = Duration::from_secs(180);

fn nodes(partition_handling: &'static str) -> Nodes {
    Nodes {
        partition_handling,
        net_ticktime_s: NET_TICKTIME_S,
        ..Nodes::default()
    }
}

/// A node confirms a message once all queues have it that this node knows, and a node with old
/// metadata knows fewer queues than exist.
///
/// One coordinator uses only the first node and names only `c1`. Another one uses the other nodes.
/// While the first node is paused, `c2` and `c3` join, so their queues and bindings are declared
/// without it.
async fn joiners_meet_a_node_that_was_paused(partition_handling: &'static str) {
    let broker = Broker::of_three_with(nodes(partition_handling));
    let mut cluster = Cluster::prepare(Setup::on(broker));
    cluster.start_coordinator_through(&[0], &["c1"], &[]);
    cluster.start_coordinator_through(&[1, 2], &["c1"], &[]);
    cluster.start_counter_through(&[1, 2], "c1");
    cluster.wait_until_complete().await;
    let mut load = Load::of_clients_who_post_to(vec![0], CLIENTS, &cluster).await;
    load.add_probes(PROBES, 0, 1);

    let since = Instant::now();
    cluster.broker.node(0).pause();
    for name in ["c2", "c3"] {
        cluster.start_counter_through(&[1, 2], name);
    }
    wait::until("the queues of those who join", async || {
        let queues = ["c2", "c3"].map(Cluster::queue);
        let node = cluster.broker.node(1);
        let missing = queues
            .iter()
            .filter(|queue| !cluster.vhost.has_queue(node, queue));
        match missing.count() {
            0 => Ok(()),
            count => Err(format!("{count} missing")),
        }
    })
    .await;
    load.runs_for(PAUSE.saturating_sub(since.elapsed())).await;
    cluster.broker.node(0).resume();
    eprintln!("paused for {:.1} s", since.elapsed().as_secs_f64());
    runs_with_late_deliveries(&mut load, &mut cluster, "c1").await;

    cluster.broker.unite(0);
    load.flows_within(RECOVERY_LIMIT).await;
    eprintln!(
        "{} exact strong reads of what was acknowledged just before",
        load.exact_probes()
    );
    finish(load, &mut cluster, &["c2", "c3"]).await;
}

/// The load continues, and some deliveries to one counter are delayed, as over a busy link.
async fn runs_with_late_deliveries(load: &mut Load, cluster: &mut Cluster, name: &str) {
    let since = Instant::now();
    while since.elapsed() < AFTERMATH {
        cluster
            .counter(name)
            .links
            .flow(Forwarding::Pass, Forwarding::Stall);
        load.runs_for(LATE).await;
        cluster
            .counter(name)
            .links
            .flow(Forwarding::Pass, Forwarding::Pass);
        load.runs_for(LATE * 3).await;
    }
}

/// Ends the load after all retries. Then all nodes must have the same items, and each counter must
/// have all of them while the others are killed.
async fn finish(load: Load, cluster: &mut Cluster, unnamed: &[&str]) {
    let ledger = load.settle(cluster).await;
    let differences = ending::differences_beside_unnamed(cluster, &ledger, unnamed).await;
    assert_eq!(differences, []);
    ending::check_survivors(cluster, &ledger, unnamed).await;
    let attempted = || ledger.tenants().map(|(_, attempted)| attempted);
    cluster.stop_and_verify(attempted().count(), attempted().sum());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn stale_bindings_of_a_paused_node_are_survived_in_ignore_mode() {
    joiners_meet_a_node_that_was_paused("ignore").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn stale_bindings_of_a_paused_node_are_survived_in_pause_minority_mode() {
    joiners_meet_a_node_that_was_paused("pause_minority").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn stale_bindings_of_a_paused_node_are_survived_in_autoheal_mode() {
    joiners_meet_a_node_that_was_paused("autoheal").await;
}

/// Each node in turn loses its disk, and with one of them the leaders of the queues. The node comes
/// back under its name with an empty disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn a_node_that_lost_its_disk_joins_again() {
    let broker = Broker::of_three_with(nodes("pause_minority"));
    let mut cluster = Cluster::start(Setup::on(broker).coordinators(2)).await;
    let mut load = Load::of_clients(CLIENTS, &cluster).await;
    for number in 0..3 {
        let by = (number + 1) % 3;
        cluster.broker.node(number).lose();
        load.flows_within(RECOVERY_LIMIT).await;
        cluster.broker.forget(number, by);
        load.start_broker(cluster.broker.node(number));
        cluster.broker.join(number, by);
        load.flows_within(RECOVERY_LIMIT).await;
        cluster.broker.grow(number);
        cluster.wait_for_members(number, 3).await;
        load.flows_within(RECOVERY_LIMIT).await;
    }
    cluster.broker.nodes().iter().for_each(is_whole);
    finish(load, &mut cluster, &[]).await;
}

/// Prints for how long no post is acknowledged while the node hangs that leads most queues.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn writes_resume_while_a_node_hangs() {
    for net_ticktime_s in [60, 20, 10] {
        let broker = Broker::of_three_with(Nodes {
            net_ticktime_s,
            ..Nodes::default()
        });
        let mut cluster = Cluster::start(Setup::on(broker)).await;
        let url = format!("{}/items", cluster.coordinator(0).process.url());
        cluster.post_surely(0, &items("asd", 0, 1)).await;
        let leads = "length([Q || Q <- rabbit_amqqueue:list(), {_, N} <- [amqqueue:get_pid(Q)], \
                     N == node()])";
        let leads = |node: &&BrokerNode| node.eval(leads).parse::<u32>().expect("a number");
        let leader = cluster.broker.nodes().iter().max_by_key(leads);
        leader.expect("three nodes").pause();
        let since = Instant::now();
        let post = || ApiResponse::try_of(cluster.http.post(&url).json(&items("asd", 1, 1)));
        while !post().await.is_ok_and(|answer| answer.status == 200) {
            assert!(since.elapsed() < RECOVERY_LIMIT, "writes do not resume");
            tokio::time::sleep(LATE).await;
        }
        let seconds = since.elapsed().as_secs_f64();
        eprintln!("net_ticktime {net_ticktime_s}: no write for {seconds:.1} s");
        cluster.shows(0, "asd", 2, "").await;
    }
}

/// Runs the manual's command that begins with `start`, for the cluster's virtual host.
fn run_documented(cluster: &Cluster, start: &str) {
    let mut manual = include_str!("../../../docs/cluster/rabbitmq.md").lines();
    let line = manual.find(|line| line.starts_with(start));
    let line = line.expect("a command").replace('V', cluster.vhost.name());
    let words: Vec<_> = line
        .split(' ')
        .map(|word| word.trim_matches('\''))
        .collect();
    cluster.broker.node(0).run(words[0], &words[1..]);
}

/// Starts three counters that use only the first node. They start in turn, because concurrent
/// declarations can pick the same leader.
async fn start_through_first_node(cluster: &mut Cluster) {
    cluster.start_coordinator_through(&[0], &["c1"], &[]);
    for name in ["c1", "c2", "c3"] {
        cluster.start_counter_through(&[0], name);
        cluster.wait_until_complete().await;
    }
    cluster.wait_for_members(0, 3).await;
}

/// Waits until the item queues have their leaders on `count` different nodes.
async fn wait_for_leading_nodes(cluster: &Cluster, count: usize) {
    let leader = |name| cluster.vhost.leader(&cluster.broker, &Cluster::queue(name));
    wait::until(&format!("leaders on {count} nodes"), async || {
        let leaders = BTreeSet::from([leader("c1")?, leader("c2")?, leader("c3")?]);
        (leaders.len() == count).ok_or(format!("{leaders:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_spreads_new_leaders_and_a_rebalance_spreads_existing_ones() {
    const POLICY: &str = "rabbitmqctl set_policy -p V headcount-leaders ";
    let broker = Broker::of_three();
    for is_policy_first in [true, false] {
        let mut cluster = Cluster::prepare(Setup::on(broker.clone()));
        if is_policy_first {
            run_documented(&cluster, POLICY);
        }
        start_through_first_node(&mut cluster).await;
        cluster.post_surely(0, &items("asd", 0, 1)).await;
        if !is_policy_first {
            run_documented(&cluster, POLICY);
            wait_for_leading_nodes(&cluster, 1).await;
            run_documented(&cluster, "rabbitmq-queues rebalance ");
        }
        wait_for_leading_nodes(&cluster, 3).await;
        cluster.post_surely(0, &items("asd", 1, 1)).await;
        cluster.shows(0, "asd", 2, "").await;
    }
}

fn is_whole(node: &BrokerNode) {
    assert_eq!(node.running_nodes(), Ok(3), "{}", node.name());
}
