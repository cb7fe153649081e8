//! The measurement of one contender: what is started, and the load on it.
//!
//! Invariant: the same work has the same items per request, connections and tenants for every
//! contender.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use headcount_testkit::ports;
use headcount_testkit::process::{self, Process};
use serde_json::Value;

use super::plan::{BEFORE, Run, Work};
use super::processes::{ready, result, start};
use super::results::{Results, summary};
use super::turns::Side;

/// Number of tenants for single items and for bodies of 1000 items.
const TENANTS: &str = "1000";

/// Items in a body that fills a store before a measurement.
const FILLING_ITEMS: u32 = 1_000;

/// Number of such bodies before a cluster is read.
const FILLING_BODIES: &str = "500";

/// Maximum time of a measurement beyond its duration, for start, check and settling.
const LIMIT: Duration = Duration::from_secs(120);

/// Timeout of an engine run.
const ENGINE_LIMIT: Duration = Duration::from_secs(3600);

/// Delay before readers start, so that there are counts to read.
const READ_PAUSE: Duration = Duration::from_millis(500);

/// Maximum duration of a fjall run in seconds. fjall has reached its rate by then; it may stop with
/// fewer items, which is to its advantage.
const FJALL_SECONDS_MAX: &str = "40";

/// The programs of one commit.
#[derive(Debug, Clone)]
pub struct Programs {
    /// The Headcount program.
    pub headcount: PathBuf,
    /// The program of the contenders.
    pub contenders: PathBuf,
}

/// The programs, and what all measurements share.
#[derive(Debug, Clone)]
pub struct Tools {
    /// The programs of this commit, which also make the load for all contenders.
    pub present: Programs,
    /// Those of an earlier commit, if it is a contender.
    pub before: Option<Programs>,
    /// The scripts that run Redis and PostgreSQL.
    pub peers: PathBuf,
    /// The Python that has ClickHouse and DuckDB, and the script that asks them.
    pub usage: [PathBuf; 2],
    /// Directory for files of the measurements.
    pub scratch: PathBuf,
    /// Duration of each measurement of a rate.
    pub seconds: f64,
    /// Set when everything must stop.
    pub stop: Arc<AtomicBool>,
    /// The contender to which the started processes belong.
    pub side: Side,
}

impl Tools {
    /// Does the work of `run`, on the cluster at `url` if there is one.
    ///
    /// # Errors
    /// Something is missing or fails, a count is wrong, or everything must stop.
    pub fn measure(&self, run: Run<'_>, url: &str, results: &Results) -> Result<Value, String> {
        if let Some(options) = &run.work.usage {
            return self.usage(run.contender, options);
        }
        if run.work.connections == 0 {
            return self.engine(run);
        }
        if !url.is_empty() {
            return match run.work.fill {
                true => self.read_filled(run, url),
                false => self.load(run, url, results),
            };
        }
        let dir = self.dir("server")?;
        let mut command = match run.contender {
            "headcount" | "backup" | BEFORE => process::command(&self.programs(run).headcount),
            "no-op" | "memory" => Command::new(&self.present.contenders),
            peer => return self.peer(peer, run.work, &dir),
        };
        match run.contender {
            "headcount" | "backup" | BEFORE => command
                .args("serve --listen 127.0.0.1:0 --log warn --data-dir".split(' '))
                .arg(dir.join("data")),
            other => command.arg(other),
        };
        let mut server = self.start(command, &dir);
        let url = ready(&mut server, &self.present.headcount, &self.stop)?;
        let result = match run.work.fill {
            true => self.load_filled(run, &url, &dir)?,
            false => self.load(run, &url, results)?,
        };
        match server.terminate() {
            status if status.success() => remove(&dir).map(|()| result),
            status => Err(format!("the server ended with {status}")),
        }
    }

    /// Does the work of `run` as one `side` of several, in a directory of its own.
    ///
    /// # Errors
    /// As for [`measure`](Self::measure).
    pub fn measure_in_turns(
        &self,
        run: Run<'_>,
        side: Side,
        results: &Results,
    ) -> Result<Value, String> {
        let scratch = self.scratch.join(format!("side-{}", run.contender));
        create(&scratch)?;
        let tools = Self {
            scratch,
            side,
            ..self.clone()
        };
        tools.measure(run, "", results)
    }

    /// The programs that `run` measures.
    pub fn programs(&self, run: Run<'_>) -> &Programs {
        let before = self.before.as_ref().filter(|_| run.is_before());
        before.unwrap_or(&self.present)
    }

    /// Duration of a measurement of `work`.
    fn seconds(&self, work: &Work) -> f64 {
        work.seconds.unwrap_or(self.seconds)
    }

    /// Drives a store alone. A killed one stays, so that the next work can open it.
    fn engine(&self, run: Run<'_>) -> Result<Value, String> {
        let dir = self.scratch.join("engine");
        let mut command = Command::new(&self.programs(run).contenders);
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
        let result = result(self.start(command, &self.scratch), ENGINE_LIMIT, &self.stop)?;
        if !run.work.options.contains("--kill-after") {
            remove(&dir)?;
        }
        Ok(result)
    }

    /// Runs the script that posts events and asks for usage.
    fn usage(&self, contender: &str, options: &str) -> Result<Value, String> {
        let ([python, script], dir) = (&self.usage, self.dir("usage")?);
        let mut command = process::command(python);
        command.arg(script).arg(contender).current_dir(&dir);
        command.arg("--program").arg(&self.present.headcount);
        command.args(options.split_whitespace());
        let result = result(self.start(command, &self.scratch), ENGINE_LIMIT, &self.stop)?;
        remove(&dir).map(|()| result)
    }

    /// Runs the script of Redis or PostgreSQL.
    fn peer(&self, name: &str, work: &Work, dir: &Path) -> Result<Value, String> {
        // All forms of Redis have one script.
        let script = name.split('-').next().unwrap_or(name);
        let mut command = Command::new("sh");
        command
            .arg(self.peers.join(script).with_extension("sh"))
            .current_dir(dir)
            .envs([("PEERS", &self.peers), ("BENCH", &self.present.contenders)])
            .envs([("CONTENDER", name), ("TENANTS", TENANTS)])
            .env("CONNECTIONS", work.connections.to_string())
            .env("ITEMS", work.items.to_string())
            .env("PORT", ports::free_port().to_string())
            .env("DURATION_S", self.seconds(work).to_string());
        let result = self.result(command)?;
        remove(dir)?;
        Ok(result)
    }

    /// Posts to the coordinator at `url`, or reads from it while another process posts.
    fn load(&self, run: Run<'_>, url: &str, results: &Results) -> Result<Value, String> {
        let (work, seconds) = (run.work, self.seconds(run.work));
        let mut command = self.bench(url, work.connections, work.items, seconds);
        command.args(work.options.split_whitespace());
        if run.contender == "no-op" {
            command.args(["--check", "false"]);
        }
        let half = work.half.as_ref().filter(|_| run.contender != "no-op");
        let Some(half) = half else {
            return self.result(command);
        };
        let rate = summary(&results.series(&format!("{half} requests_per_s")));
        let all = rate.ok_or_else(|| format!("there is no rate of {half}"))?;
        let rate = format!("{:.0}", all.median / 2.0 / f64::from(self.side.sharers));
        let prefix = format!("reads-{}", std::process::id());
        // Runs longer than the readers, which start later.
        let longer = seconds + 2.0 * READ_PAUSE.as_secs_f64();
        let mut writer = self.bench(url, work.connections, work.items, longer);
        writer.args(["--check", "false", "--prefix", &prefix]);
        writer.args(["--rate", &rate]);
        let writer = self.start(writer, &self.scratch);
        thread::sleep(READ_PAUSE);
        command.args(["--check", "false", "--prefix", &prefix]);
        let mut read = self.result(command)?;
        read["written"] = result(writer, LIMIT, &self.stop)?;
        Ok(read)
    }

    /// Posts a fixed number of items to a cluster, and then only reads them.
    fn read_filled(&self, run: Run<'_>, url: &str) -> Result<Value, String> {
        let prefix = format!("{}-{}", run.work.name, std::process::id());
        let mut filler = process::command(&self.present.headcount);
        filler
            .args(["bench", "--json", "--url", url, "--tenants", TENANTS])
            .args(["--items-per-request", &FILLING_ITEMS.to_string()])
            .args(["--requests", FILLING_BODIES, "--warmup-s", "0"])
            .args(["--connections", "16", "--settle", "--prefix", &prefix]);
        self.result(filler)?;
        let mut reader = self.bench(url, run.work.connections, 1, self.seconds(run.work));
        reader.args(run.work.options.split_whitespace());
        reader.args(["--prefix", &prefix]);
        self.result(reader)
    }

    /// Fills the service, then posts single items, beside backups if the contender is that.
    fn load_filled(&self, run: Run<'_>, url: &str, dir: &Path) -> Result<Value, String> {
        let (connections, seconds) = (run.work.connections, self.seconds(run.work));
        let mut filler = self.bench(url, connections, FILLING_ITEMS, seconds);
        filler.args(["--check", "false"]);
        self.result(filler)?;
        let posts = self.bench(url, connections, run.work.items, seconds);
        let posts = self.start(posts, &self.scratch);
        let limit = LIMIT + Duration::from_secs_f64(self.seconds);
        let is_over = AtomicBool::new(run.contender != "backup");
        thread::scope(|scope| {
            let backups = scope.spawn(|| {
                let mut number = 0;
                while !is_over.load(Ordering::Relaxed) {
                    number += 1;
                    let mut backup = process::command(&self.present.headcount);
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
            let posted = result(posts, limit, &self.stop);
            is_over.store(true, Ordering::Relaxed);
            let made = backups
                .join()
                .unwrap_or(Err("backup: a panic".to_owned()))?;
            let mut posted = posted?;
            posted["backups"] = made.into();
            Ok(posted)
        })
    }

    fn bench(&self, url: &str, connections: u32, items: u32, seconds: f64) -> Command {
        let mut command = process::command(&self.present.headcount);
        command
            .args(["bench", "--json", "--url", url, "--tenants", TENANTS])
            .args(["--connections", &connections.to_string()])
            .args(["--items-per-request", &items.to_string()])
            .args(["--duration-s", &seconds.to_string()]);
        command
    }

    fn start(&self, command: Command, dir: &Path) -> Process {
        let process = start(command, dir);
        self.side.add(process.id());
        process
    }

    fn result(&self, command: Command) -> Result<Value, String> {
        let limit = LIMIT + Duration::from_secs_f64(self.seconds);
        result(self.start(command, &self.scratch), limit, &self.stop)
    }

    /// Creates an empty directory.
    fn dir(&self, name: &str) -> Result<PathBuf, String> {
        let dir = self.scratch.join(name);
        remove(&dir)?;
        create(&dir)?;
        Ok(dir)
    }
}

/// Creates a directory and its parents, unless it exists.
///
/// # Errors
/// The operating system refuses.
pub fn create(dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|why| format!("can't make {}: {why}", dir.display()))
}

/// Removes a directory and its contents, if it exists.
///
/// # Errors
/// The operating system refuses.
pub fn remove(dir: &Path) -> Result<(), String> {
    if !dir.exists() {
        return Ok(());
    }
    fs::remove_dir_all(dir).map_err(|why| format!("can't remove {}: {why}", dir.display()))
}
