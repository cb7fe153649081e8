//! Quorum queues whose declaration timed out inside an overloaded broker. RabbitMQ keeps such a
//! queue, and never elects its leader (rabbitmq/rabbitmq-server#13828).
//!
//! Invariant: the remedies are those of docs/repairs.md. The interrupted queue is the first that
//! is declared, a generation queue.

use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::node::items;
use crate::wait;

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

#[tokio::test(flavor = "multi_thread")]
async fn a_new_counter_joins_once_its_queue_is_made_again() {
    let mut cluster = Cluster::start(Setup::on(Broker::private())).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    interrupt(&mut cluster, |it| _ = it.start_counter("c4", &[])).await;
    wait::until("advice for a new counter", async || {
        let log = cluster.counter("c4").process.log();
        log.contains("elected no leader").then_some(()).ok_or(log)
    })
    .await;
    cluster.post_surely(0, &items("asd", 5, 10)).await;

    let url = cluster.amqp_url();
    cluster.operate(&["remake-queue", "--name", "c4", "--amqp-url", &url, "--yes"]);
    cluster.wait_for_state("c4", "complete").await;
    cluster.counter_holds("c4", 15).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bootstrap_ends_once_the_queue_is_deleted() {
    let mut cluster = Cluster::prepare(Setup::on(Broker::private()));
    interrupt(&mut cluster, |it| {
        it.start_coordinator_through(&[0], &["c1"], &[])
    })
    .await;
    cluster.start_counter_through(&[0], "c1");
    wait::until("a bootstrap that is stuck", async || {
        let log = cluster.coordinator(0).process.log();
        log.contains("no response within").then_some(()).ok_or(log)
    })
    .await;

    cluster.coordinator(0).process.kill();
    let (broker, vhost) = (cluster.broker.clone(), cluster.vhost.name().to_owned());
    let control = |args: &[&str]| {
        let args = [args, &["--vhost", &vhost]].concat();
        broker.node(0).run("rabbitmqctl", &args)
    };
    let exchanges = control(&["list_exchanges"]);
    assert!(exchanges.contains("headcount.items."), "{exchanges}");
    assert!(!exchanges.contains("headcount.founded"), "{exchanges}");
    control(&["delete_queue", "headcount.generation.c1"]);
    cluster.coordinator(0).process.restart();
    cluster.wait_until_complete().await;
    assert!(control(&["list_exchanges"]).contains("headcount.founded"));
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.shows(0, "asd", 10, "").await;
}
