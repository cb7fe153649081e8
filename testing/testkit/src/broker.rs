//! RabbitMQ brokers with one or more nodes, shared by all tests of a process or private to one
//! test. The nodes can be joined, isolated and killed, and can lose their disks.
//!
//! Invariant: a broker is ready before a test gets it, and a test that damages its broker has a
//! private one. Everything that is done to a node here is something that an operator does or that a
//! failing machine causes.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crate::broker_node::{BrokerNode, COOKIE, major};
use crate::vhost::Vhost;
use crate::wait::until_blocking;

/// The user of all tests.
pub const USER: &str = "tester";

/// The password. No log may contain it.
pub const PASSWORD: &str = "not-for-any-log";

/// How long the nodes may take to form one cluster again, and how often that is checked.
const REUNION_LIMIT: Duration = Duration::from_secs(30);
const REUNION_POLL: Duration = Duration::from_millis(250);

static SHARED: OnceLock<Arc<Broker>> = OnceLock::new();

/// The settings of a broker's nodes.
#[derive(Debug, Clone, Copy)]
pub struct Nodes {
    /// RabbitMQ's name for what the nodes do when they meet again after a partition.
    pub partition_handling: &'static str,
    /// The others treat a node as down after it was silent for this number of seconds, within a
    /// quarter.
    pub net_ticktime_s: u32,
    /// Whether the nodes have the management API.
    pub management: bool,
}

impl Default for Nodes {
    /// A minority stops serving; the time is RabbitMQ's default.
    fn default() -> Self {
        Self {
            partition_handling: "pause_minority",
            net_ticktime_s: 60,
            management: false,
        }
    }
}

impl Nodes {
    /// Three nodes that are not started.
    fn prepare(self) -> Broker {
        let settings = format!(
            "cluster_partition_handling = {}\nnet_ticktime = {}\n",
            self.partition_handling, self.net_ticktime_s
        );
        let mut nodes = [0, 1, 2].map(|number| BrokerNode::prepare(number, &settings));
        if self.management {
            nodes.iter_mut().for_each(BrokerNode::add_management);
        }
        Broker {
            nodes: nodes.into(),
        }
    }
}

/// A broker of one or more nodes.
#[derive(Debug)]
pub struct Broker {
    nodes: Vec<BrokerNode>,
}

impl Broker {
    /// The broker of all tests that do not damage it: one for each process.
    pub fn shared() -> Arc<Self> {
        Arc::clone(SHARED.get_or_init(Broker::private))
    }

    /// A broker for one test.
    pub fn private() -> Arc<Self> {
        Self::with_settings("")
    }

    /// The same, with additional lines in its settings.
    pub fn with_settings(settings: &str) -> Arc<Self> {
        Self::of(BrokerNode::prepare(0, settings))
    }

    /// The same, with TLS for clients. Certificate and key are in PEM.
    pub fn with_tls(certificate: &str, key: &str) -> Arc<Self> {
        let mut node = BrokerNode::prepare(0, "");
        node.add_tls(certificate, key);
        Self::of(node)
    }

    fn of(node: BrokerNode) -> Arc<Self> {
        node.start();
        node.wait_until_up();
        Arc::new(Self { nodes: vec![node] })
    }

    /// Three nodes in one cluster. A minority stops serving.
    pub fn of_three() -> Arc<Self> {
        Self::of_three_with(Nodes::default())
    }

    /// Three nodes in one cluster.
    pub fn of_three_with(nodes: Nodes) -> Arc<Self> {
        let broker = nodes.prepare();
        if major() == 3 {
            broker.nodes.iter().for_each(BrokerNode::start);
            broker.nodes.iter().for_each(BrokerNode::wait_until_up);
            broker.join(1, 0);
            broker.join(2, 0);
        } else {
            // Joining by hand can end a node of version 4.
            broker.start_with_peer_discovery();
        }
        broker.nodes.iter().for_each(|node| node.wait_until_of(3));
        Arc::new(broker)
    }

    /// Starts the first node alone, and then lets the others discover it. A new node joins the
    /// oldest peer that it can reach, so nodes that start together can form two clusters.
    fn start_with_peer_discovery(&self) {
        self.node(0).start();
        self.node(0).wait_until_up();
        let mut settings = "cluster_formation.peer_discovery_backend = classic_config\n".to_owned();
        for (number, node) in (1..).zip(&self.nodes) {
            let name = node.name();
            settings += &format!("cluster_formation.classic_config.nodes.{number} = {name}\n");
        }
        // The first node needs the settings too, in case it loses its disk.
        self.nodes.iter().for_each(|node| node.configure(&settings));
        self.nodes[1..].iter().for_each(BrokerNode::start);
        self.nodes[1..].iter().for_each(BrokerNode::wait_until_up);
    }

    /// A broker with one running node. Two more are prepared and can join it later.
    pub fn of_one_that_grows(nodes: Nodes) -> Arc<Self> {
        let broker = nodes.prepare();
        broker.node(0).start();
        broker.node(0).wait_until_up();
        Arc::new(broker)
    }

    pub fn node(&self, number: usize) -> &BrokerNode {
        &self.nodes[number]
    }

    pub fn nodes(&self) -> &[BrokerNode] {
        &self.nodes
    }

    /// Kills the only node by `kill -9` and starts it again.
    pub fn kill_and_restart(&self) {
        self.node(0).kill();
        self.node(0).start();
        self.node(0).wait_until_up();
    }

    /// A new virtual host. On the shared broker, it is deleted when its last clone is dropped.
    pub fn new_vhost(&self) -> Vhost {
        static NUMBER: AtomicU32 = AtomicU32::new(1);
        let name = format!("v{}", NUMBER.fetch_add(1, Ordering::SeqCst));
        let vhost = if SHARED
            .get()
            .is_some_and(|shared| std::ptr::eq(&**shared, self))
        {
            Vhost::temporary(&name)
        } else {
            Vhost::named(&name)
        };
        vhost.create(self.node(0));
        vhost
    }

    /// Joins a node without needed data to the cluster of another node. A node that has already
    /// joined by peer discovery is left as it is.
    pub fn join(&self, number: usize, to: usize) {
        let node = self.node(number);
        let seen = self.node(to).running_nodes().expect("it answers");
        if node.running_nodes() == Ok(seen) && seen > 1 {
            return;
        }
        node.run("rabbitmqctl", &["stop_app"]);
        node.run("rabbitmqctl", &["reset"]);
        node.run("rabbitmqctl", &["join_cluster", self.node(to).name()]);
        node.run("rabbitmqctl", &["start_app"]);
        node.wait_until_of(seen + 1);
    }

    /// Removes a node that will not return from the cluster, on the node `by`. Quorum queues lose
    /// their member on it, except for queues that have no other member.
    pub fn forget(&self, number: usize, by: usize) {
        let name = self.node(number).name();
        self.node(by)
            .run("rabbitmqctl", &["forget_cluster_node", name]);
    }

    /// Gives every quorum queue a member on a node.
    pub fn grow(&self, number: usize) {
        let node = self.node(number);
        node.run("rabbitmq-queues", &["grow", node.name(), "all"]);
    }

    /// Isolates a node from the others, but not from clients. Both sides notice it at once.
    pub fn isolate(&self, number: usize) {
        self.with_others(
            number,
            "erlang:set_cookie(N, cut_off), erlang:disconnect_node(N)",
        );
        until_blocking("a node without others", || {
            let seen = self.node(number).eval("nodes()");
            if seen == "[]" { Ok(()) } else { Err(seen) }
        });
    }

    /// Reconnects a node with the others.
    pub fn reunite(&self, number: usize) {
        let cookie = &*COOKIE;
        let meet = format!("erlang:set_cookie(N, '{cookie}'), net_kernel:connect_node(N)");
        self.with_others(number, &meet);
    }

    /// Waits until all nodes form one cluster again. If they stay apart, restarts the application
    /// of a node, as an operator does.
    pub fn unite(&self, number: usize) {
        let node = self.node(number);
        let count = self.nodes.len() as u64;
        let deadline = Instant::now() + REUNION_LIMIT;
        while node.running_nodes() != Ok(count) {
            if Instant::now() > deadline {
                eprintln!("{} stays apart: it is started again", node.name());
                // The node may have stopped on its own.
                let _ = node.try_run("rabbitmqctl", &["stop_app"]);
                node.run("rabbitmqctl", &["start_app"]);
                break;
            }
            std::thread::sleep(REUNION_POLL);
        }
        for node in &self.nodes {
            node.wait_until_of(count);
        }
    }

    /// Evaluates an expression on a node for each other node, `N`.
    fn with_others(&self, number: usize, what: &str) {
        let others = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != number);
        let names: Vec<String> = others
            .map(|(_, node)| format!("'{}'", node.name()))
            .collect();
        self.node(number).eval(&format!(
            "[begin {what} end || N <- [{}]]",
            names.join(", ")
        ));
    }
}

impl BrokerNode {
    /// Runs a command of RabbitMQ for this node. The command must succeed.
    #[track_caller]
    pub fn run(&self, program: &str, args: &[&str]) -> String {
        self.try_run(program, args)
            .unwrap_or_else(|why| panic!("{why}"))
    }

    /// The number of running nodes of its cluster that it sees.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn running_nodes(&self) -> Result<u64, String> {
        let list = if major() == 3 {
            "all_running"
        } else {
            "list_running"
        };
        let running = self.try_eval(&format!("length(rabbit_nodes:{list}())"))?;
        running.parse().map_err(|_| running)
    }

    /// Waits until the node serves and sees `count` running nodes of its cluster.
    pub fn wait_until_of(&self, count: u64) {
        self.wait_until_up();
        until_blocking("a cluster", || match self.running_nodes() {
            Ok(seen) if seen == count => Ok(()),
            seen => Err((self.name().to_owned(), seen)),
        });
    }
}
