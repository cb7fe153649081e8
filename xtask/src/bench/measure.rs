//! The measurement of one contender: what is started, and the load on it.
//!
//! Invariant: the same work has the same items per request, connections and tenants for every
//! contender.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use headcount_testkit::{ports, process};
use serde_json::Value;

use super::plan::{ASYNCHRONOUS, BROKER, Load, REPLICATED, Run};
use super::processes::{result, start};
use super::resources::{cpu_seconds, disk_bytes, peak_bytes, wait_until_idle};
use super::results::{Results, summary};
use super::servers::{Server, Target};
use super::setup::{Tools, create, remove};
use crate::cluster::{Cluster, Size};

/// Items in a body that fills a store before it is backed up.
const FILLING_ITEMS: u32 = 1_000;

/// Single items that are posted to a filled server: few against its ids, and the same for all.
const SINGLE_ITEMS: u64 = 100_000;
const CLUSTER_SINGLE_ITEMS: u64 = 20_000;

/// The most commands in a request that Kvrocks runs faster one by one than as a transaction, which
/// has one sync but excludes all other connections.
const PIPELINED_MAX: u32 = 10;

/// Timeout of a program that measures.
const LIMIT: Duration = Duration::from_secs(3600);

/// Delay before readers start, so that there are counts to read.
const READ_PAUSE: Duration = Duration::from_millis(500);

/// Maximum duration of a fjall run in seconds. fjall has reached its rate by then; it may stop with
/// fewer items, which is to its advantage.
const FJALL_SECONDS_MAX: &str = "40";

/// The secrets, with the broker's URL, below the directory of an ephemeral [`Cluster`].
const SECRETS: &str = "ephemeral/secrets";

/// A cluster that several works share.
#[derive(Debug)]
pub struct Shared {
    url: String,
    broker_url: PathBuf,
    /// The ids of the counters' processes.
    counters: Vec<u32>,
}

impl Shared {
    /// Describes the cluster that [`Tools::cluster`] has started below `dir`.
    pub fn new(cluster: &Cluster, url: String, dir: &Path) -> Self {
        let [.., (_, counters)] = cluster.processes();
        let broker_url = dir.join(SECRETS).join("amqp-url");
        Self {
            url,
            broker_url,
            counters,
        }
    }
}

impl Tools {
    /// Does the work of `run`, on or beside the cluster if works share one.
    ///
    /// # Errors
    /// Something is missing or fails, a count is wrong, or everything must stop.
    pub fn measure(
        &self,
        run: Run<'_>,
        shared: Option<&Shared>,
        results: &Results,
    ) -> Result<Value, String> {
        if let Some(shared) = shared {
            // The compactions of an earlier work must not slow this one down.
            wait_until_idle(&shared.counters)?;
            match run.contender {
                REPLICATED | ASYNCHRONOUS => {}
                BROKER => return self.broker(&shared.broker_url),
                _ => return self.load(run, &Target::Http(shared.url.clone()), results),
            }
        }
        let work = run.work;
        let dir = self.scratch.join("contender");
        remove(&dir)?;
        create(&dir)?;
        let measured = match (&work.usage, run.cluster) {
            (Some(options), _) => self.usage(run, options, &dir),
            _ if matches!(run.contender, REPLICATED | ASYNCHRONOUS) => {
                self.server(run, &dir, results)
            }
            (_, Some(size)) => self.fill_cluster(run, size, &dir),
            _ if work.files => self.script("benchmarks/files.sh", run, &dir),
            _ if work.connections == 0 => self.engine(run),
            _ if run.contender == "postgres" => {
                self.script("benchmarks/compare/peers/postgres.sh", run, &dir)
            }
            _ => self.server(run, &dir, results),
        }?;
        remove(&dir).map(|()| measured)
    }

    /// Starts a cluster with empty data below `dir`. Returns it with its URL.
    ///
    /// # Errors
    /// It does not become ready.
    pub fn cluster(&self, size: Size, dir: &Path) -> Result<(Cluster, String), String> {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free_port()));
        let mut cluster = Cluster::new(&self.workspace, dir, true)?;
        cluster.start(&self.headcount, listen, size, &self.stop)?;
        Ok((cluster, format!("http://{listen}")))
    }

    /// Publishes to queues of its own on the broker of a cluster.
    fn broker(&self, url_file: &Path) -> Result<Value, String> {
        let mut command = Command::new(&self.contenders);
        command.args(["broker", "--url-file"]).arg(url_file);
        command.args(["--duration-s", &self.seconds.to_string()]);
        self.result(command)
    }

    /// Drives a store alone. A killed one stays, so that the next work can open it.
    fn engine(&self, run: Run<'_>) -> Result<Value, String> {
        let dir = self.scratch.join("engine");
        let mut command = Command::new(&self.contenders);
        command
            .args(["engine", "--dir"])
            .arg(&dir)
            .current_dir(&self.scratch)
            .args(run.work.options.split_whitespace());
        if let Some(option) = &run.work.vary {
            command.args([option, run.contender]);
        } else if run.contender == "fjall" {
            command.args(["--store", "fjall", "--seconds-max", FJALL_SECONDS_MAX]);
        }
        let result = self.result(command)?;
        if !run.work.leaves_a_store() {
            remove(&dir)?;
        }
        Ok(result)
    }

    /// Runs the script that posts events and asks for usage.
    fn usage(&self, run: Run<'_>, options: &str, dir: &Path) -> Result<Value, String> {
        let python = format!("tools/{}/bin/python", run.work.environment());
        let mut command = process::command(self.workspace.target.join(python));
        let script = run.work.script.as_deref().unwrap_or("usage.py");
        command
            .arg("-B")
            .arg(self.workspace.root.join("benchmarks/usage").join(script));
        command
            .arg(run.contender)
            .arg("--program")
            .arg(&self.headcount);
        command.args(options.split_whitespace()).current_dir(dir);
        if !run.needs_empty_broker() {
            return self.result(command);
        }
        let broker = Cluster::new(&self.workspace, dir, true)?;
        command.arg("--secrets").arg(dir.join(SECRETS));
        let measured = self.result(command);
        broker.stop().and(measured)
    }

    /// Runs a shell script of the checkout that starts its own server.
    fn script(&self, path: &str, run: Run<'_>, dir: &Path) -> Result<Value, String> {
        let script = self.workspace.root.join(path);
        let load = run.work.load();
        let mut command = process::command("bash");
        command
            .arg(&script)
            .current_dir(dir)
            .env("PEERS", script.with_file_name(""))
            .env("PROGRAM", &self.headcount)
            .env("CONTENDER", run.contender)
            .env("TENANTS", load.tenants.to_string())
            .env("CONNECTIONS", load.connections.to_string())
            .env("ITEMS", load.items.to_string())
            .env("PORT", ports::free_port().to_string())
            .env("DURATION_S", self.seconds.to_string());
        self.result(command)
    }

    /// Measures a server that runs alone.
    fn server(&self, run: Run<'_>, dir: &Path, results: &Results) -> Result<Value, String> {
        let mut server = Server::start(self, run.contender, dir)?;
        let mut measured = match run.work.ids {
            Some(ids) => self.fill_server(run, ids, &server)?,
            None if run.work.backups => self.beside_backups(run, &server.target, dir)?,
            None => self.load(run, &server.target, results)?,
        };
        server.stop()?;
        if run.work.ids.is_some() {
            measured["disk_bytes"] = disk_bytes(&server.data, "").into();
        }
        Ok(measured)
    }

    /// Posts `ids` new ids, and then single items.
    fn fill_server(&self, run: Run<'_>, ids: u64, server: &Server) -> Result<Value, String> {
        let id = server.process.id();
        let load = run.work.load();
        let mut measured = self.result(self.filler(&server.target, load, ids))?;
        wait_until_idle(&[id])?;
        measured["cpu_ns"] = (cpu_seconds(&[id]) * 1e9 / ids as f64).into();
        let single = self.filler(&server.target, load.single_items(), SINGLE_ITEMS);
        measured["single"] = self.on_filled(single, &measured)?;
        // Read first, so that a peer is not charged for a compaction that only this run asks for.
        measured["rss_max_bytes"] = peak_bytes(id).into();
        server.compact(self).map(|()| measured)
    }

    /// Posts the work's ids to a new cluster, which has the machine to itself.
    fn fill_cluster(&self, run: Run<'_>, size: Size, dir: &Path) -> Result<Value, String> {
        let ids = run.work.ids.ok_or("the work has no ids")?;
        let (mut cluster, url) = self.cluster(size, dir)?;
        let target = Target::Http(url);
        let load = run.work.load();
        let roles = cluster.processes();
        let cpu = || roles.each_ref().map(|(_, ids)| cpu_seconds(ids));
        let mut filler = self.filler(&target, load, ids);
        filler.arg("--settle");
        let before = cpu();
        let mut measured = self.result(filler)?;
        let [.., (_, counters)] = &roles;
        wait_until_idle(counters)?;
        let mut all_ns = 0.0;
        for (((role, _), before), after) in roles.iter().zip(before).zip(cpu()) {
            let ns = (after - before) * 1e9 / ids as f64;
            measured[format!("{role}_cpu_ns")] = ns.into();
            all_ns += ns;
        }
        measured["cpu_ns"] = all_ns.into();
        let single = self.filler(&target, load.single_items(), CLUSTER_SINGLE_ITEMS);
        measured["single"] = self.on_filled(single, &measured)?;
        let mut reader = self.timed(&target, load.single_items(), self.seconds);
        reader.args(["--work", "counts"]);
        measured["counts"] = self.on_filled(reader, &measured)?;
        // A counter that stops moves its newest items from the journal to a run.
        let dirs = cluster.stop_nodes()?;
        let fullest = |prefix| dirs.iter().map(|dir| disk_bytes(dir, prefix)).max();
        measured["runs_bytes"] = fullest("run-").into();
        measured["disk_bytes"] = fullest("").into();
        cluster.stop().map(|()| measured)
    }

    /// Runs a load generator on the tenants of an earlier one. The peers' names never differ.
    fn on_filled(&self, mut generator: Command, filled: &Value) -> Result<Value, String> {
        if let Some(prefix) = filled["prefix"].as_str() {
            generator.args(["--prefix", prefix]);
        }
        self.result(generator)
    }

    /// Posts to `target`, or reads from it while another process posts.
    fn load(&self, run: Run<'_>, target: &Target, results: &Results) -> Result<Value, String> {
        let work = run.work;
        let mut command = self.timed(target, work.load(), self.seconds);
        if matches!(target, Target::Http(_)) {
            command.args(work.options.split_whitespace());
        }
        if run.contender == "floor" {
            command.args(["--check", "false"]);
        }
        if run.contender == "shared" {
            command.args(["--probe-every", "100"]);
        }
        let half = work.half.as_ref().filter(|_| run.contender != "floor");
        let Some(half) = half else {
            return self.result(command);
        };
        let rate = summary(&results.series(&format!("{half} requests_per_s")));
        let all = rate.ok_or_else(|| format!("there is no rate of {half}"))?;
        let prefix = format!("reads-{}", std::process::id());
        // Runs longer than the readers, which start later.
        let longer = self.seconds + 2.0 * READ_PAUSE.as_secs_f64();
        let mut writer = self.timed(target, work.load(), longer);
        writer.args(["--check", "false", "--prefix", &prefix]);
        writer.args(["--rate", &format!("{:.0}", all.median / 2.0)]);
        let writer = start(writer, &self.scratch);
        thread::sleep(READ_PAUSE);
        command.args(["--check", "false", "--prefix", &prefix]);
        let mut read = self.result(command)?;
        read["written"] = result(writer, LIMIT, &self.stop)?;
        Ok(read)
    }

    /// Fills the service, then posts single items, beside backups if the contender is that.
    fn beside_backups(&self, run: Run<'_>, target: &Target, dir: &Path) -> Result<Value, String> {
        let Target::Http(url) = target else {
            return Err("only Headcount is backed up".to_owned());
        };
        let filling = Load {
            items: FILLING_ITEMS,
            ..run.work.load()
        };
        self.result(self.timed(target, filling, self.seconds))?;
        let posts = self.timed(target, run.work.load(), self.seconds);
        let posts = start(posts, &self.scratch);
        let is_over = AtomicBool::new(run.contender != "backup");
        thread::scope(|scope| {
            let backups = scope.spawn(|| {
                let mut number = 0;
                while !is_over.load(Ordering::Relaxed) {
                    number += 1;
                    let mut backup = process::command(&self.headcount);
                    let to = dir.join(format!("backup-{number}"));
                    backup.args(["backup", "--url", url, "--to"]).arg(&to);
                    let ran = process::run(&mut backup, "");
                    if !ran.status.success() {
                        return Err(format!("backup: {}", ran.stderr));
                    }
                    remove(&to)?;
                }
                Ok(number)
            });
            let posted = result(posts, LIMIT, &self.stop);
            is_over.store(true, Ordering::Relaxed);
            let made = backups
                .join()
                .unwrap_or(Err("backup: a panic".to_owned()))?;
            let mut posted = posted?;
            posted["backups"] = made.into();
            Ok(posted)
        })
    }

    /// The load generator for `target`. Both have the same options.
    fn generator(&self, target: &Target, load: Load) -> Command {
        let mut command = process::command(match target {
            Target::Http(_) => &self.headcount,
            Target::Sets { .. } => &self.contenders,
        });
        match target {
            Target::Http(url) => command.args(["bench", "--json", "--url", url]),
            Target::Sets {
                port,
                syncs_each,
                replicas,
                waits,
            } => command
                .args(["sets", "--port", &port.to_string()])
                .args(replicas.iter().map(|port| format!("--replica={port}")))
                .args(waits.then_some("--wait"))
                .args(load.uuids.then_some("--uuids"))
                .args((*syncs_each && load.tenants > PIPELINED_MAX).then_some("--transaction")),
        };
        command
            .args(["--tenants", &load.tenants.to_string()])
            .args(["--connections", &load.connections.to_string()])
            .args(["--items-per-request", &load.items.to_string()]);
        command
    }

    fn timed(&self, target: &Target, load: Load, seconds: f64) -> Command {
        let mut command = self.generator(target, load);
        command.args(["--duration-s", &seconds.to_string()]);
        command
    }

    fn filler(&self, target: &Target, load: Load, ids: u64) -> Command {
        let requests = ids / u64::from(load.items);
        let mut command = self.generator(target, load);
        command.args(["--warmup-s", "0", "--requests", &requests.to_string()]);
        command
    }

    fn result(&self, command: Command) -> Result<Value, String> {
        result(start(command, &self.scratch), LIMIT, &self.stop)
    }
}
