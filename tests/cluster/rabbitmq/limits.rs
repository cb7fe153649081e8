//! A broker whose limits are lower than what the nodes would use.
//!
//! Invariant: the nodes work within a limit if that is possible. Otherwise they report the limit by
//! its name.

use std::sync::Arc;

use crate::broker::{Broker, Nodes, PASSWORD, USER};
use crate::broker_node::major;
use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, items};
use crate::operations::status::status;
use crate::wait;

/// A post that exceeds the broker's message size, and posts that exceed it together.
#[tokio::test(flavor = "multi_thread")]
async fn posts_above_the_message_size_limit_are_split() {
    let broker = Broker::with_settings("max_message_size = 20000\n");
    let mut cluster = Cluster::start(Setup::on(broker).patient()).await;
    // 12 bytes an item.
    cluster.post_surely(0, &items("large", 0, 10_000)).await;
    cluster
        .shows(0, "large", 10_000, "consistency=strong")
        .await;
    let url = format!("{}/items", cluster.coordinator(0).process.url());
    let together = (0..20).map(|post| {
        let body = items("together", 1_000 * post, 1_000);
        ApiResponse::of(cluster.http.post(&url).json(&body))
    });
    for answer in futures_util::future::join_all(together).await {
        assert_eq!(answer.status, 200, "{}", answer.text);
    }
    cluster
        .shows(0, "together", 20_000, "consistency=strong")
        .await;
    // A counter that starts later receives all parts.
    cluster.counter("c1").process.kill();
    cluster
        .post_surely(0, &items("large", 10_000, 10_000))
        .await;
    cluster.counter("c1").process.restart();
    cluster.wait_until_complete().await;
    cluster
        .shows(0, "large", 20_000, "consistency=strong")
        .await;
    assert!(cluster.coordinator(0).process.runs());
    let log = cluster.coordinator(0).process.log();
    assert!(log.contains("log limits the batch size"), "{log}");
}

/// Waits until `/readyz` of a node contains `part`.
pub async fn says(cluster: &mut Cluster, who: &str, part: &str) {
    let url = match who {
        "coordinator" => cluster.coordinator(0).process.url(),
        name => cluster.counter(name).process.url(),
    };
    let http = cluster.http.clone();
    wait::until("a node that says what it lacks", async || {
        let answer = ApiResponse::try_of(http.get(format!("{url}/readyz"))).await;
        let answer = answer.map_err(|why| why.to_string())?;
        if !answer.text.contains(part) {
            return Err(answer.text);
        }
        answer.assert_problem(503, "not-ready");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_channel_limit_is_reported_with_the_name_of_the_setting() {
    let broker = Broker::with_settings("channel_max = 8\n");
    let mut cluster = Cluster::prepare(Setup::on(broker).counters(&["c1"]));
    cluster.start_coordinators();
    cluster.start_counters();
    let lacks = "channel_max is 8; it must be at least 16";
    for who in ["coordinator", "c1"] {
        says(&mut cluster, who, lacks).await;
    }
    let log = cluster.coordinator(0).process.log();
    assert!(log.contains(lacks) && !log.contains("NOT_FOUND"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_broker_permissions_are_reported_and_retried() {
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]));
    let broker = Arc::clone(&cluster.broker);
    let vhost = cluster.vhost.clone();
    vhost.restrict(broker.node(0), ["^other", ".*", ".*"]);
    cluster.start_coordinators();
    cluster.start_counters();
    for who in ["coordinator", "c1"] {
        says(&mut cluster, who, "ACCESS_REFUSED").await;
    }
    vhost.restrict(broker.node(0), [".*", ".*", ".*"]);
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("a", 0, 10)).await;
    cluster.shows(0, "a", 10, "consistency=strong").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exceeded_queue_limit_is_reported_and_retried() {
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]));
    let broker = Arc::clone(&cluster.broker);
    let vhost = cluster.vhost.clone();
    vhost.limit_queues(broker.node(0), Some(2));
    cluster.start_coordinators();
    cluster.start_counters();
    says(&mut cluster, "coordinator", "(2) is reached").await;
    vhost.limit_queues(broker.node(0), None);
    cluster.wait_until_complete().await;
    cluster.post_surely(0, &items("a", 0, 10)).await;
    cluster.shows(0, "a", 10, "consistency=strong").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_negative_delivery_limit_is_not_reported_on_rabbitmq_4() {
    // RabbitMQ 3.10 refuses such a policy.
    if major() < 4 {
        return;
    }
    let broker = Broker::of_one_that_grows(Nodes {
        management: true,
        ..Nodes::default()
    });
    let node = broker.node(0);
    let mut cluster = Cluster::prepare(Setup::on(broker.clone()).counters(&["c1"]));
    // The harmful setting beside it shows that the coordinator has seen the policy.
    let policy = r#"{"delivery-limit":-1,"message-ttl":9000000}"#;
    let args = [
        "set_policy",
        "-p",
        cluster.vhost.name(),
        "p",
        "items",
        policy,
    ];
    node.run("rabbitmqctl", &args);
    let port = node.management_port();
    let url = format!("http://{USER}:{PASSWORD}@127.0.0.1:{port}");
    cluster.start_coordinator_through(&[0], &["c1"], &["--management-url", &url]);
    cluster.start_counter_through(&[0], "c1");
    status(&mut cluster, &["sets message-ttl for"], false);
}
