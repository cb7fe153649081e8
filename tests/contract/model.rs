//! Whether the simulator's model of RabbitMQ is right.
//!
//! Invariant: these tests and the simulator run the same schedules.

use std::sync::Arc;

use lapin::{Connection, ConnectionProperties};

use crate::amqp::Cluster;
use crate::broker::QUEUE_TYPES;
use crate::broker_faults::Host;
use headcount_testkit::broker::{Broker, Nodes};
use headcount_testkit::broker_node::BrokerNode;
use headcount_testkit::vhost::Vhost;

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_gives_the_answers_of_the_model() {
    for queue_type in QUEUE_TYPES {
        let cluster = Cluster::new();
        let one = cluster.connection().await;
        let other = cluster.connection().await;
        let differences = crate::broker::differences(&one, &other, queue_type).await;
        assert_eq!(differences.expect("no error"), [""; 0], "{queue_type}");
    }
}

/// The machine of a broker that only this test uses.
struct RealHost(Arc<Broker>, Vhost);

impl Host for RealHost {
    async fn connect_to(&self, node: usize) -> lapin::Result<Connection> {
        let url = self.1.url(self.0.node(node).port());
        Connection::connect(&url, ConnectionProperties::default()).await
    }

    fn set_running(&self, node: usize, is_running: bool) {
        if is_running {
            self.0.node(node).start();
            self.0.node(node).wait_until_of(3);
        } else {
            self.0.node(node).kill();
            self.0.node(0).wait_until_of(2);
        }
    }

    fn restart(&self) {
        self.0.node(0).settle();
        self.0.kill_and_restart();
    }

    fn set_alarm(&self, is_on: bool) {
        self.0.node(0).memory_alarm(is_on);
    }

    fn purge(&self, queue: &str) {
        self.1.purge(self.0.node(0), queue);
    }

    fn restore_definitions(&self) {
        let vhost = &self.1;
        let node = self.0.node(0);
        let definitions = vhost.definitions(node);
        vhost.delete(node);
        vhost.create(node);
        vhost.define(node, &definitions);
    }

    fn set_majority(&self, has_majority: bool) {
        let others = &self.0.nodes()[1..];
        if has_majority {
            others.iter().for_each(BrokerNode::start);
            others.iter().for_each(|node| node.wait_until_of(3));
        } else {
            others.iter().for_each(BrokerNode::kill)
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_fault_gives_the_answers_of_the_model() {
    let broker = Broker::private();
    for queue_type in QUEUE_TYPES {
        let host = RealHost(Arc::clone(&broker), broker.new_vhost());
        let differences = crate::broker_faults::differences(&host, queue_type).await;
        let differences = differences.unwrap_or_else(|why| {
            let node = broker.node(0);
            let durable = node.try_eval("mnesia:dirty_all_keys(rabbit_durable_queue)");
            panic!("{queue_type}: {why}\n{durable:?}\n{}", node.log())
        });
        assert_eq!(differences, [""; 0], "{queue_type}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_without_its_majority_gives_the_answers_of_the_model() {
    let broker = Broker::of_three_with(Nodes {
        // Otherwise the first node would stop serving as well.
        partition_handling: "ignore",
        ..Nodes::default()
    });
    let vhost = broker.new_vhost();
    let host = RealHost(broker, vhost);
    let differences = crate::broker_faults::differences_without_majority(&host).await;
    assert_eq!(differences.expect("no error"), [""; 0]);
    // Brokers without Khepri delete a lost node's exclusive queues. The model has the worse case.
    let has_khepri = host.0.node(0).try_eval("rabbit_khepri:is_enabled()");
    if has_khepri.is_ok_and(|answer| answer.trim() == "true") {
        let differences = crate::broker_faults::differences_with_orphans(&host).await;
        assert_eq!(differences.expect("no error"), [""; 0]);
    }
}
