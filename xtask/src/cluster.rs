//! `cargo xtask cluster`: the cluster of `docker-compose.yml` as plain processes, for systems
//! without containers.
//!
//! Invariant: the nodes get the settings of the compose file, everything is below one directory,
//! which one cluster at a time uses, and no started process outlives the command.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use headcount_testkit::broker_node::{BrokerNode, in_broker_root};
use headcount_testkit::ports;
use headcount_testkit::process::{self, Process};

use crate::tools;
use crate::workspace::{Workspace, run as run_command, stop_signal};

/// Names of counters.
const COUNTERS: [&str; 12] = [
    "c1", "c2", "c3", "c4", "c5", "c6", "c7", "c8", "c9", "c10", "c11", "c12",
];

/// Number of counters in the compose file.
const COUNTERS_DEFAULT: usize = 3;

/// Timeout for the coordinator to become ready.
const READY_LIMIT: Duration = Duration::from_secs(120);

/// Polling interval of the processes, and the delay before they start again.
const POLL: Duration = Duration::from_millis(500);

/// What `cargo xtask cluster` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Listen address of the coordinator
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:3000")]
    listen: SocketAddr,
    /// Number of counters
    #[arg(long, value_name = "N", default_value_t = COUNTERS_DEFAULT,
          value_parser = parse_counters)]
    counters: usize,
    /// Number of partitions, which share the items
    #[arg(long, value_name = "N", default_value_t = 1)]
    partitions: u16,
    /// Number of counters that hold each of several partitions
    #[arg(long, value_name = "N", default_value_t = 2)]
    replicas: usize,
    /// Start with empty data and keep only logs, instead of reusing target/cluster
    #[arg(long)]
    ephemeral: bool,
    /// Run this headcount instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

fn parse_counters(text: &str) -> Result<usize, String> {
    let counters = text.parse().ok();
    let counters = counters.filter(|counters| (1..=COUNTERS.len()).contains(counters));
    counters.ok_or_else(|| format!("it must be 1 to {}", COUNTERS.len()))
}

/// How large a cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// Number of counters, at most twelve.
    pub counters: usize,
    /// Number of partitions.
    pub partitions: u16,
    /// Number of counters that hold each of several partitions.
    pub replicas: usize,
}

impl Size {
    fn names(self) -> &'static [&'static str] {
        &COUNTERS[..self.counters]
    }

    /// The settings of all nodes that several partitions need.
    fn settings(self) -> Settings {
        if self.partitions == 1 {
            return Settings::new();
        }
        vec![
            ("HEADCOUNT_COUNTERS", self.names().join(",")),
            ("HEADCOUNT_PARTITIONS", self.partitions.to_string()),
            ("HEADCOUNT_REPLICAS", self.replicas.to_string()),
        ]
    }
}

/// Runs the cluster until it receives a signal to stop. Restarts processes that end, as the restart
/// policy of the compose file does.
///
/// # Errors
/// Something is missing or doesn't start, or another cluster runs in this checkout.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    let stop = stop_signal()?;
    let program = match &options.program {
        // The nodes run in other directories, so the path must be absolute.
        Some(program) => fs::canonicalize(program)
            .map_err(|why| format!("can't find {}: {why}", program.display()))?,
        None => workspace.build("release", ["--bin", "headcount"])?,
    };
    let dir = workspace.target.join("cluster");
    let mut cluster = Cluster::new(workspace, &dir, options.ephemeral)?;
    let size = Size {
        counters: options.counters,
        partitions: options.partitions,
        replicas: options.replicas,
    };
    cluster.start(&program, options.listen, size, &stop)?;
    if !stop.load(Ordering::Relaxed) {
        println!("{}", greeting(options.listen, size.names(), &dir));
    }
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(POLL);
        let mut broker = cluster.broker.process();
        for process in cluster.nodes.iter_mut().chain([&mut *broker]) {
            if let Some(status) = process.ended() {
                println!("{:?} ended with {status}; restarting it", process.command);
                process.wait();
                process.restart();
            }
        }
    }
    cluster.stop()
}

/// A broker, a coordinator and counters.
#[derive(Debug)]
pub struct Cluster {
    /// In the order in which they started.
    nodes: Vec<Process>,
    broker: BrokerNode,
    data: PathBuf,
    logs: PathBuf,
    is_ephemeral: bool,
    _lock: File,
}

impl Cluster {
    /// Prepares a cluster below `dir` and starts its broker. An ephemeral one starts with empty
    /// data and leaves only logs.
    ///
    /// # Errors
    /// Another cluster runs there, RabbitMQ is missing, or directories can't be written.
    pub fn new(workspace: &Workspace, dir: &Path, is_ephemeral: bool) -> Result<Self, String> {
        tools::prepare(workspace, &["rabbitmq"], false)?;
        let fault = |why| format!("can't prepare {}: {why}", dir.display());
        let data = dir.join(if is_ephemeral { "ephemeral" } else { "data" });
        let logs = dir.join("logs");
        fs::create_dir_all(&logs).map_err(fault)?;
        let lock = File::create(dir.join("lock")).map_err(fault)?;
        lock.try_lock()
            .map_err(|_| "a cluster of this checkout is already running")?;
        if is_ephemeral {
            remove_data(&data).map_err(fault)?;
        }
        let port = ports::free_port();
        // The port differs in each run, the secrets and the password of the broker's user do not.
        let script = format!(
            "cd '{}'; mkdir -p secrets broker-settings
            sh '{}/deploy/make-secrets.sh' secrets broker-settings 127.0.0.1:{port}
            sed -i 's|@.*|@127.0.0.1:{port}/%2f|' secrets/amqp-url",
            data.display(),
            workspace.root.display()
        );
        fs::create_dir_all(&data).map_err(fault)?;
        run_command(&mut workspace.shell(&script), READY_LIMIT)?;
        let settings = fs::read_to_string(data.join("broker-settings/rabbitmq.conf"));
        // A broker finds its data by its name. Two measurements need two names.
        let name = if is_ephemeral {
            format!("headcount-{port}@localhost")
        } else {
            "headcount@localhost".to_owned()
        };
        let dir = in_broker_root(&data.join("rabbitmq"));
        fs::create_dir_all(&dir).map_err(fault)?;
        let broker = BrokerNode::in_dir(&name, port, &dir, &settings.map_err(fault)?);
        broker.process().command.env("RABBITMQ_LOG_BASE", &logs);
        broker.start();
        broker.wait_until_up();
        Ok(Self {
            nodes: Vec::new(),
            broker,
            data,
            logs,
            is_ephemeral,
            _lock: lock,
        })
    }

    /// Starts the nodes. Waits until the coordinator is ready or the cluster must stop.
    ///
    /// # Errors
    /// A node ends, or the coordinator isn't ready in time.
    pub fn start(
        &mut self,
        program: &Path,
        listen: SocketAddr,
        size: Size,
        stop: &AtomicBool,
    ) -> Result<(), String> {
        let counters = size.names();
        let mut nodes: Vec<(&str, Settings)> = Vec::new();
        for name in counters {
            let listen = SocketAddr::from(([127, 0, 0, 1], ports::free_port()));
            nodes.push((name, counter_settings(&self.data, name, listen)));
        }
        nodes.push((
            "coordinator",
            coordinator_settings(&self.data, listen, counters),
        ));
        for (name, settings) in nodes {
            let mut command = process::command(program);
            let role = if name == "coordinator" {
                name
            } else {
                "counter"
            };
            command.arg(role).envs(settings).envs(size.settings());
            command.current_dir(&self.data);
            self.nodes.push(Process::start(name, command, &self.logs));
        }
        let mut health = process::command(program);
        health.args(["health", "--ready", "--url", &format!("http://{listen}")]);
        let begun = Instant::now();
        while !stop.load(Ordering::Relaxed) && !process::run(&mut health, "").status.success() {
            for node in &mut self.nodes {
                if node.ended().is_some() {
                    return Err(format!("a node ended:\n{}", node.log_tail()));
                }
            }
            if begun.elapsed() > READY_LIMIT {
                return Err("the coordinator was not ready in time".to_owned());
            }
            thread::sleep(POLL);
        }
        Ok(())
    }

    /// The ids of the processes of each role.
    pub fn processes(&self) -> [(&'static str, Vec<u32>); 3] {
        let mut counters: Vec<u32> = self.nodes.iter().map(Process::id).collect();
        let coordinator = Vec::from_iter(counters.pop());
        [
            ("broker", vec![self.broker.process().id()]),
            ("coordinator", coordinator),
            ("counters", counters),
        ]
    }

    /// Stops the nodes, senders before receivers. Returns the data directories of the counters.
    ///
    /// # Errors
    /// A node reports a failure. The others are stopped anyway.
    pub fn stop_nodes(&mut self) -> Result<Vec<PathBuf>, String> {
        let nodes = self.nodes.drain(..).rev();
        let statuses: Vec<_> = nodes.map(|mut node| node.terminate()).collect();
        if let Some(status) = statuses.iter().find(|status| !status.success()) {
            return Err(format!("a node ended with {status}"));
        }
        let dirs = COUNTERS.iter().map(|name| self.data.join(name));
        Ok(dirs.filter(|dir| dir.exists()).collect())
    }

    /// Stops everything, and removes ephemeral data.
    ///
    /// # Errors
    /// The data can't be removed.
    pub fn stop(mut self) -> Result<(), String> {
        // After Ctrl-C or a kill by hand, a node may have ended with any status.
        let _ = self.stop_nodes();
        self.broker.stop();
        println!("stopped; the logs are in {}", self.logs.display());
        if self.is_ephemeral {
            remove_data(&self.data).map_err(|why| format!("data is left: {why}"))
        } else {
            Ok(())
        }
    }
}

/// Removes a cluster's data. A broker that runs by chroot has its part below its own root.
fn remove_data(data: &Path) -> std::io::Result<()> {
    let dirs = [data.to_owned(), in_broker_root(data)].into_iter();
    dirs.filter(|dir| dir.exists())
        .try_for_each(fs::remove_dir_all)
}

/// Environment variables with their values.
type Settings = Vec<(&'static str, String)>;

fn shared_settings(data: &Path, listen: SocketAddr) -> Settings {
    let secret = |name: &str| data.join("secrets").join(name).display().to_string();
    vec![
        ("HEADCOUNT_LISTEN", listen.to_string()),
        ("HEADCOUNT_AMQP_URL_FILE", secret("amqp-url")),
        ("HEADCOUNT_CLUSTER_SECRET_FILE", secret("cluster-secret")),
    ]
}

fn coordinator_settings(data: &Path, listen: SocketAddr, counters: &[&str]) -> Settings {
    let mut settings = shared_settings(data, listen);
    settings.push(("HEADCOUNT_COUNTERS", counters.join(",")));
    settings
}

fn counter_settings(data: &Path, name: &str, listen: SocketAddr) -> Settings {
    let mut settings = shared_settings(data, listen);
    settings.extend([
        ("HEADCOUNT_NAME", name.to_owned()),
        ("HEADCOUNT_DATA_DIR", data.join(name).display().to_string()),
        ("HEADCOUNT_ADVERTISE_URL", format!("http://{listen}")),
    ]);
    settings
}

fn greeting(listen: SocketAddr, counters: &[&str], dir: &Path) -> String {
    let host = match listen.ip() {
        ip if ip.is_loopback() || ip.is_unspecified() => format!("localhost:{}", listen.port()),
        _ => listen.to_string(),
    };
    format!(
        "\nA coordinator and the counters {} are running. Try:\n\n  \
         curl -X POST http://{host}/items -H 'Content-Type: application/json' -d \
         '{{\"id\":\"5\",\"tenant\":\"asd\"}}'\n  \
         curl -X GET http://{host}/items/asd/count -H 'Content-Type: application/json' -d \
         '{{\"id\":\"2\",\"tenant\":\"asd\"}}'\n\n\
         Ctrl-C stops everything. The logs are in {}.\n",
        counters.join(", "),
        dir.join("logs").display()
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const COMPOSE: &str = include_str!("../../docker-compose.yml");
    const LISTEN: ([u8; 4], u16) = ([127, 0, 0, 1], 3000);

    #[test]
    fn the_nodes_get_the_settings_of_the_compose_file() {
        let data = Path::new("data");
        let listen = SocketAddr::from(LISTEN);
        let mut ours = coordinator_settings(data, listen, &["c1"]);
        let divided = Size {
            counters: 3,
            partitions: 2,
            replicas: 3,
        };
        ours.extend(divided.settings());
        ours.extend(counter_settings(data, "c1", listen));
        let ours: BTreeSet<&str> = ours.iter().map(|(name, _)| *name).collect();
        let names = COMPOSE
            .lines()
            .filter_map(|line| line.trim().split_once(": "));
        let theirs = names
            .map(|(name, _)| name)
            .filter(|name| name.starts_with("HEADCOUNT_"))
            // A container listens on all addresses, these nodes on this machine only, without keys.
            .filter(|name| !["HEADCOUNT_INSECURE", "HEADCOUNT_PROBE_LISTEN"].contains(name));
        assert_eq!(ours, theirs.collect());
    }

    #[test]
    fn the_counters_are_those_of_the_compose_file() {
        let counters = &COUNTERS[..COUNTERS_DEFAULT];
        assert!(COMPOSE.contains(&format!("{{HEADCOUNT_COUNTERS:-{}}}\n", counters.join(","))));
        for name in counters {
            assert!(
                COMPOSE.contains(&format!("HEADCOUNT_NAME: {name}\n")),
                "{name}"
            );
        }
    }

    #[test]
    fn the_curls_are_those_of_the_readme() {
        let readme = include_str!("../../README.md");
        let greeting = greeting(SocketAddr::from(LISTEN), &["c1"], Path::new("target"));
        let curls: Vec<&str> = greeting
            .lines()
            .filter(|line| line.contains("curl"))
            .collect();
        assert_eq!(curls.len(), 2);
        assert!(
            curls.iter().all(|curl| readme.contains(curl.trim())),
            "{curls:?}"
        );
    }
}
