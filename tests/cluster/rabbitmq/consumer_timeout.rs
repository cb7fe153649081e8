//! A counter that holds a delivery for longer than the broker's `consumer_timeout`.
//!
//! Invariant: that loses nothing, so even a counter without peers is exact afterwards.

use std::time::Duration;

use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::node::items;

const TIMEOUT: Duration = Duration::from_secs(3);

/// RabbitMQ 4.3 ends such a consumer with `basic.cancel`, as it does if the queue is deleted.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_counter_stays_exact_after_a_stall() {
    let broker = Broker::with_settings(&format!("consumer_timeout = {}\n", TIMEOUT.as_millis()));
    // Older brokers look for late consumers at this interval.
    broker
        .node(0)
        .eval("application:set_env(rabbit, channel_tick_interval, 500)");
    // A stalled disk stops no heartbeats, so the pause must not end the connection.
    let setup = Setup::on(broker)
        .counters(&["c1"])
        .flags(&["--heartbeat-s", "60"]);
    let mut cluster = Cluster::start(setup).await;
    cluster.counter("c1").process.pause();
    cluster.post_surely(0, &items("a", 0, 1)).await;
    tokio::time::sleep(3 * TIMEOUT).await;
    cluster.counter("c1").process.resume();
    cluster.post_surely(0, &items("a", 1, 1)).await;
    cluster.shows(0, "a", 2, "consistency=strong").await;
    let log = cluster.counter("c1").process.log();
    assert!(!log.contains("may have been lost"), "{log}");
}
