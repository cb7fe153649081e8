//! Locks that need an operator: orphans of a lost broker node, and a badly set up spend lock.
//!
//! Invariant: `status` fails and names the queue, and the command that it prints is the repair.

use lapin::Connection;
use serde_json::json;

use crate::broker::{Broker, Nodes, PASSWORD, USER};
use crate::broker_node::major;
use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, items, run};
use crate::operations::status::status;
use crate::{lock_owner, wait};

const LOCKS: [&str; 2] = ["headcount.founding-lock", "headcount.generation-lock.c1"];

/// Stops the cluster's two nodes, and takes their locks through this node of the broker.
async fn take_locks(cluster: &mut Cluster, node: usize) -> Connection {
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    cluster.counter("c1").process.terminate();
    cluster.coordinator(0).process.terminate();
    let url = cluster.vhost.url(cluster.broker.node(node).port());
    lock_owner::hold(&url, &LOCKS).await
}

/// Runs the command in `status` that begins with `start` and has `count` words.
fn run_as_told(cluster: &mut Cluster, start: &str, count: usize) {
    let url = cluster.coordinator(0).process.url();
    let text = run(&["status", "--url", &url]).stdout;
    let words = text[text.find(start).expect(&text)..].split_whitespace();
    let words: Vec<_> = words
        .map(|word| word.trim_matches(['\'', '`', '.', ',']))
        .collect();
    cluster.broker.node(0).run(words[0], &words[1..count]);
}

async fn spend(cluster: &mut Cluster) {
    let url = cluster.coordinator(0).process.url() + "/spend";
    let spend = json!({
        "tenant": "acme", "id": "a", "time": "2025-05-14T09:00:00Z", "values": {"tokens": 1},
        "limits": [{"meter": "tokens", "max": 1}],
    });
    wait::until("a spend", async || {
        let answer = ApiResponse::of(cluster.http.post(&url).json(&spend)).await;
        (answer.status == 200).ok_or(answer.text)
    })
    .await;
}

async fn restart_and_repair(cluster: &mut Cluster) {
    cluster.coordinator(0).process.restart();
    cluster.counter("c1").process.restart();
    let symptoms = ["accepts posts: NO", "c1 problem: it cannot consume"];
    for (lock, symptom) in LOCKS.into_iter().zip(symptoms) {
        status(cluster, &[symptom, lock], false);
        run_as_told(cluster, "rabbitmqctl delete_queue", 5);
        cluster.post_surely(0, &items("asd", 10, 10)).await;
    }
    cluster.shows(0, "asd", 20, "consistency=strong").await;
    status(cluster, &[], true);
    assert!(cluster.coordinator(0).process.log().contains(LOCKS[0]));
    assert!(cluster.counter("c1").process.log().contains(LOCKS[1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_that_are_never_released_are_named_with_their_repair() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"])).await;
    let _holder = take_locks(&mut cluster, 0).await;
    restart_and_repair(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn nodes_start_once_the_locks_of_a_lost_broker_node_are_gone() {
    let mut cluster = Cluster::start(Setup::on(Broker::of_three()).counters(&["c1"])).await;
    let _holder = take_locks(&mut cluster, 2).await;
    cluster.broker.node(2).kill();
    if major() == 3 {
        // This release deletes a lost node's exclusive queues.
        cluster.coordinator(0).process.restart();
        cluster.counter("c1").process.restart();
        status(&mut cluster, &[], true);
    } else {
        restart_and_repair(&mut cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn status_warns_of_the_policies_and_members_of_the_spend_lock() {
    let broker = Broker::of_one_that_grows(Nodes {
        management: true,
        ..Nodes::default()
    });
    let node = broker.node(0);
    let setup = Setup::on(broker.clone());
    let mut cluster = Cluster::prepare(setup.counters(&["c1"]).partitions(2, 1));
    let url = format!(
        "http://{USER}:{PASSWORD}@127.0.0.1:{}",
        node.management_port()
    );
    cluster.start_coordinator_through(&[0], &["c1"], &["--management-url", &url]);
    cluster.start_counter_through(&[0], "c1");
    spend(&mut cluster).await;

    let vhost = cluster.vhost.name().to_owned();
    let ttl = r#"{"message-ttl":9000000}"#;
    node.run(
        "rabbitmqctl",
        &["set_policy", "-p", &vhost, "ttl", "lock", ttl],
    );
    status(
        &mut cluster,
        &["sets message-ttl for headcount.spend-lock"],
        false,
    );
    node.run("rabbitmqctl", &["clear_policy", "-p", &vhost, "ttl"]);

    broker.node(1).start();
    broker.node(1).wait_until_up();
    broker.join(1, 0);
    let others = [
        "grow",
        broker.node(1).name(),
        "all",
        "--queue-pattern",
        "c1",
    ];
    node.run("rabbitmq-queues", &others);
    status(
        &mut cluster,
        &["headcount.spend-lock has 1 of 2 members"],
        false,
    );
    run_as_told(&mut cluster, "rabbitmq-queues grow", 8);
    status(&mut cluster, &[], true);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn spends_resume_once_a_spend_lock_without_a_majority_is_deleted() {
    let broker = Broker::of_three();
    let mut cluster = Cluster::start(Setup::on(broker.clone()).counters(&["c1"])).await;
    spend(&mut cluster).await;
    let node = broker.node(0);
    let vhost = cluster.vhost.name().to_owned();
    let queue = "headcount.spend-lock";
    node.run(
        "rabbitmq-queues",
        &[
            "delete_member",
            "--vhost",
            &vhost,
            queue,
            broker.node(1).name(),
        ],
    );
    broker.node(2).lose();
    node.run("rabbitmqctl", &["delete_queue", "--vhost", &vhost, queue]);
    spend(&mut cluster).await;
}
