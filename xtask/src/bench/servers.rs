//! The servers under load, apart from the cluster: how each is started, loaded and stopped.
//!
//! Invariant: every server has synced a write to disk before it acknowledges it, and
//! has the fastest settings that were found for that (docs/performance/method.md).

use std::path::{Path, PathBuf};
use std::process::Command;

use headcount_testkit::ports;
use headcount_testkit::process::{self, Process};

use super::plan::{ASYNCHRONOUS, REPLICATED};
use super::processes::{self, start};
use super::resources::wait_until_idle;
use super::setup::{Tools, create};

const HEADCOUNT: &str = "serve --listen 127.0.0.1:0 --log warn";

/// Without snapshots, and without a rewrite of the append-only file or a conversion of small sets
/// under load.
const VALKEY: &str = "--bind 127.0.0.1 --appendonly yes --appendfsync always \
                      --auto-aof-rewrite-percentage 0 --set-max-listpack-entries 0 --save";

/// A worker waits for its own sync, so only many of them share one. Old log files are kept only
/// for replicas. zstd costs no measurable time, and gives files of a third of the default's size.
const KVROCKS: &str = "--bind 127.0.0.1 --rocksdb.write_options.sync yes --workers 64 \
                       --rocksdb.compression zstd --rocksdb.compression_start_level 1 \
                       --rocksdb.wal_ttl_seconds 0 --rocksdb.wal_size_limit_mb 0 --log-dir stdout";

/// Where load is sent.
#[derive(Debug, Clone)]
pub enum Target {
    /// To the API at this URL.
    Http(String),
    /// To the sets of a server on this port.
    Sets {
        port: u16,
        /// Whether it syncs each command, not all that have arrived together.
        syncs_each: bool,
        /// The ports of its replicas.
        replicas: Vec<u16>,
        /// Whether a request waits for one of them.
        waits: bool,
    },
}

/// A server that runs.
pub struct Server {
    pub process: Process,
    pub target: Target,
    /// The directory of its data.
    pub data: PathBuf,
    /// The command that makes its files as small as they get, and what `INFO` has once it is done.
    compaction: Option<(&'static str, &'static str)>,
    replicas: Vec<Self>,
}

impl Server {
    /// Starts the server of a contender in `dir`, and waits until it is ready.
    ///
    /// # Errors
    /// There is no such server, or it does not become ready.
    pub fn start(tools: &Tools, contender: &str, dir: &Path) -> Result<Self, String> {
        let data = dir.join("data");
        let (program, args) = match contender {
            "valkey" | "kvrocks" => return Self::start_peer(tools, contender, dir, &[]),
            REPLICATED | ASYNCHRONOUS => {
                return Self::start_replicated(tools, dir, contender == REPLICATED);
            }
            "floor" => (&tools.contenders, "floor"),
            "package" => (&tools.package, HEADCOUNT),
            _ => (&tools.headcount, HEADCOUNT),
        };
        let mut command = process::command(program);
        command.args(args.split(' ')).arg("--data-dir").arg(&data);
        let mut process = start(command, dir);
        let url = processes::ready(&mut process, &tools.stop, |server| {
            let url = server.handle().url()?;
            let mut health = process::command(&tools.headcount);
            health.args(["health", "--ready", "--url", &url]);
            let is_ready = process::run(&mut health, "").status.success();
            is_ready.then_some(url)
        })?;
        Ok(Self {
            process,
            target: Target::Http(url),
            data,
            compaction: None,
            replicas: Vec::new(),
        })
    }

    /// A Valkey primary with two replicas. The load generator waits until they follow it.
    fn start_replicated(tools: &Tools, dir: &Path, wait: bool) -> Result<Self, String> {
        // By default, a primary waits five seconds for more replicas before it serves the first.
        let at_once = ["--repl-diskless-sync-delay", "0"];
        let mut primary = Self::start_peer(tools, "valkey", dir, &at_once)?;
        let Target::Sets {
            port,
            replicas,
            waits,
            ..
        } = &mut primary.target
        else {
            return Err("Valkey has no port".to_owned());
        };
        *waits = wait;
        let port = port.to_string();
        for name in ["replica-1", "replica-2"] {
            let follow = ["--replicaof", "127.0.0.1", &port];
            let replica = Self::start_peer(tools, "valkey", &dir.join(name), &follow)?;
            if let Target::Sets { port, .. } = &replica.target {
                replicas.push(*port);
            }
            primary.replicas.push(replica);
        }
        Ok(primary)
    }

    fn start_peer(tools: &Tools, name: &str, dir: &Path, more: &[&str]) -> Result<Self, String> {
        let data = dir.join("data");
        let port = ports::free_port();
        create(&data)?;
        let is_valkey = name == "valkey";
        let (program, args, compaction) = if is_valkey {
            (
                "valkey-server",
                VALKEY,
                ("bgrewriteaof", "aof_rewrite_in_progress:0"),
            )
        } else {
            ("kvrocks", KVROCKS, ("compact", "is_compacting:no"))
        };
        let mut command = Command::new(tools.installed.join(program));
        command.args(["--port", &port.to_string(), "--dir"]);
        command.arg(&data).args(more).args(args.split(' '));
        command.args(is_valkey.then_some(""));
        let mut process = start(command, dir);
        processes::ready(&mut process, &tools.stop, |_| ask(tools, port, "ping").ok())?;
        Ok(Self {
            process,
            target: Target::Sets {
                port,
                syncs_each: !is_valkey,
                replicas: Vec::new(),
                waits: false,
            },
            data,
            compaction: Some(compaction),
            replicas: Vec::new(),
        })
    }

    /// Has a peer compact its files. Headcount has no command for that.
    ///
    /// # Errors
    /// The peer refuses, or does not finish.
    pub fn compact(&self, tools: &Tools) -> Result<(), String> {
        let (Some((command, done)), Target::Sets { port, .. }) = (self.compaction, &self.target)
        else {
            return Ok(());
        };
        ask(tools, *port, command)?;
        wait_until_idle(&[self.process.id()])?;
        processes::until(&tools.stop, "the compaction", || {
            Ok(ask(tools, *port, "info")?.contains(done).then_some(()))
        })
    }

    /// Stops the server and its replicas.
    ///
    /// # Errors
    /// It reports a failure.
    pub fn stop(&mut self) -> Result<(), String> {
        // A primary that stops first waits for its replicas.
        self.replicas.iter_mut().try_for_each(Self::stop)?;
        match self.process.terminate() {
            status if status.success() => Ok(()),
            status => Err(format!("the server ended with {status}")),
        }
    }
}

/// The answer of the peer on `port` to a command.
fn ask(tools: &Tools, port: u16, command: &str) -> Result<String, String> {
    let mut client = Command::new(tools.installed.join("valkey-cli"));
    client.args(["-e", "-p", &port.to_string(), command]);
    let ran = process::run(&mut client, "");
    if ran.status.success() {
        Ok(ran.stdout)
    } else {
        Err(format!("{command}: {}{}", ran.stdout, ran.stderr))
    }
}
