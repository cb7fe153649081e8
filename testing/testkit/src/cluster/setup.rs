//! The configuration of a test's cluster.
//!
//! Invariant: the default is one coordinator and three counters on a new virtual host.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::vhost::Vhost;

/// The configuration of a cluster.
pub struct Setup {
    pub broker: Arc<Broker>,
    /// The virtual host of another cluster; `None` for a new one.
    pub vhost: Option<Vhost>,
    pub counters: Vec<String>,
    pub coordinators: usize,
    /// Flags of every node.
    pub flags: Vec<String>,
    /// How long a coordinator tries to make a post durable.
    pub accept_timeout_ms: u64,
    /// The number of counters that have each item, if there are several partitions.
    pub replicas: Option<u64>,
    /// The names of the counters with their changes, if they have changed.
    pub(super) history: Option<String>,
    /// Whether the broker's addresses are in files, which can change.
    pub address_files: bool,
    /// Whether the names of the counters are in a file, which can change.
    pub counters_file: bool,
    /// The nodes that have no settings of partitions, replicas and counters.
    pub(super) followers: Vec<String>,
    /// The flags of the others for their partitions and replicas.
    pub division: Vec<String>,
    /// The program of another release, with which all nodes start.
    pub program: Option<PathBuf>,
    pub(super) short_timers: bool,
    pub(super) many_cores: bool,
}

impl Default for Setup {
    fn default() -> Self {
        Self::new()
    }
}

impl Setup {
    /// One coordinator and the counters `c1` to `c3`, on a new virtual host of the shared broker.
    pub fn new() -> Self {
        Self::on(Broker::shared())
    }

    /// The same on another broker.
    pub fn on(broker: Arc<Broker>) -> Self {
        Self {
            broker,
            vhost: None,
            counters: ["c1", "c2", "c3"].map(str::to_owned).to_vec(),
            coordinators: 1,
            flags: Vec::new(),
            accept_timeout_ms: 3_000,
            replicas: None,
            history: None,
            address_files: false,
            counters_file: false,
            followers: Vec::new(),
            division: Vec::new(),
            program: None,
            short_timers: false,
            many_cores: false,
        }
    }

    /// A cluster on the virtual host of another one.
    pub fn beside(other: &Cluster) -> Self {
        Self {
            vhost: Some(other.vhost.clone()),
            short_timers: other.setup.short_timers,
            ..Self::on(Arc::clone(&other.broker))
        }
    }

    pub fn flags(mut self, flags: &[&str]) -> Self {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        self
    }

    /// Starts all nodes with [`crate::process::MANY_CORES`].
    pub fn many_cores(mut self) -> Self {
        self.many_cores = true;
        self
    }

    /// For tests in which no post may fail, also if the machine stands still for some seconds.
    pub fn patient(mut self) -> Self {
        self.accept_timeout_ms = 30_000;
        self
    }

    /// Lets a move settle, and a silent coordinator be gone, in a third of the usual time.
    pub fn short_timers(mut self) -> Self {
        self.short_timers = true;
        self
    }

    /// Divides the items into partitions, each on this number of counters.
    pub fn partitions(mut self, partitions: u16, replicas: u64) -> Self {
        self.replicas = Some(replicas);
        let flags = format!("--partitions {partitions} --replicas {replicas}");
        self.division = flags.split(' ').map(str::to_owned).collect();
        self
    }

    /// Lets these nodes follow the coordinators. They are named as their logs are.
    pub fn followers(mut self, names: &[&str]) -> Self {
        self.followers = names.iter().map(|&name| name.to_owned()).collect();
        self
    }

    /// Four counters with [`Self::tested_partitions`], each of them on two counters.
    pub fn divided(self) -> Self {
        let counters = ["c1", "c2", "c3", "c4"];
        self.counters(&counters)
            .partitions(Self::tested_partitions(), 2)
    }

    /// `HEADCOUNT_TEST_PARTITIONS`, or 4: several clusters with 16 that start at once are too much
    /// for a broker on two cores.
    pub fn tested_partitions() -> u16 {
        let number = std::env::var("HEADCOUNT_TEST_PARTITIONS");
        number.map_or(4, |number| number.parse().expect("a number of partitions"))
    }

    /// Gives the broker's addresses to nodes in files.
    pub fn address_files(mut self) -> Self {
        self.address_files = true;
        self
    }

    /// Gives the names of the counters to all nodes in one file.
    pub fn counters_file(mut self) -> Self {
        self.counters_file = true;
        self
    }

    /// Lets all nodes start with another release, until [`Cluster::upgrade`].
    pub fn program(mut self, program: &Path) -> Self {
        self.program = Some(program.to_owned());
        self
    }

    pub fn counters(mut self, names: &[&str]) -> Self {
        self.counters = names.iter().map(|&name| name.to_owned()).collect();
        self
    }

    pub fn coordinators(mut self, count: usize) -> Self {
        self.coordinators = count;
        self
    }
}
