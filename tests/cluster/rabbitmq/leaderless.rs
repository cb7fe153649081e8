//! Quorum queues whose declaration timed out inside an overloaded broker. RabbitMQ keeps such a
//! queue, and never elects its leader (rabbitmq/rabbitmq-server#13828).
//!
//! Invariant: the remedy is that of docs/cluster/repairs.md. The interrupted queue is the first
//! that is declared, a generation queue.

use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::node::{items, run};
use crate::wait;
use headcount_testkit::docs;

/// Kills the processes that wait for the members of a new queue, as their timeout does after a
/// minute. Returns their number.
const TIME_OUT: &str = "length([exit(P, kill) || P <- processes(), \
    {current_stacktrace, Calls} <- [process_info(P, current_stacktrace)], \
    {ra, start_cluster, _, _} <- Calls])";

/// Leaves the first queue that `declare` causes without a leader.
async fn interrupt(cluster: &mut Cluster, declare: impl FnOnce(&mut Cluster)) {
    let broker = cluster.broker.clone();
    let node = broker.node(0);
    node.eval("sys:suspend(ra_server_sup_sup)");
    declare(cluster);
    wait::until("a declaration", async || match node.eval(TIME_OUT) {
        killed if killed == "0" => Err(killed),
        _ => Ok(()),
    })
    .await;
    node.eval("sys:resume(ra_server_sup_sup)");
}

/// Waits until `status` names the queue, then runs the manual's command for it.
async fn elect(cluster: &mut Cluster, queue: &str) {
    let url = cluster.coordinator(0).process.url();
    wait::until("a status that names the queue", async || {
        let told = run(&["status", "--url", &url]).stdout;
        let is_clear = told.contains(queue) && !told.contains("cannot be reached");
        is_clear.ok_or(told)
    })
    .await;
    let command = &docs::blocks("## A queue has no leader", "sh")[0];
    let (_, expression) = command.split_once("rabbitmqctl eval '").expect("an eval");
    let expression = expression
        .trim_end()
        .trim_end_matches('\'')
        .replace("\"/\"", &format!("{:?}", cluster.vhost.name()))
        .replace("headcount.generation.c1", queue);
    let node = cluster.broker.node(0);
    node.run("rabbitmqctl", &["eval", &expression]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_counter_joins_after_an_election() {
    let mut cluster = Cluster::start(Setup::on(Broker::private())).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    interrupt(&mut cluster, |cluster| _ = cluster.start_counter("c4", &[])).await;
    cluster.post_surely(0, &items("asd", 5, 10)).await;
    elect(&mut cluster, "headcount.generation.c4").await;
    cluster.wait_for_state("c4", "complete").await;
    cluster.counter_holds("c4", 15).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bootstrap_ends_after_an_election() {
    let mut cluster = Cluster::prepare(Setup::on(Broker::private()));
    interrupt(&mut cluster, |cluster| {
        cluster.start_coordinator_through(&[0], &["c1"], &[])
    })
    .await;
    cluster.start_counter_through(&[0], "c1");
    let queue = "headcount.generation.c1";
    elect(&mut cluster, queue).await;
    let log = cluster.coordinator(0).process.log();
    assert!(log.contains(&format!("from the queue {queue}")), "{log}");
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.shows(0, "asd", 10, "").await;
}
