//! A RabbitMQ node on free ports, with a directory of its own.
//!
//! Invariant: nodes, ports, port mapper, cookie and directories of the system's own broker are
//! never touched. Everything that is started here ends with this process.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tempfile::TempDir;

use crate::process::{self, Process, tail};
use crate::wait::{until_blocking, until_blocking_every};
use crate::{ports, reaper};

/// Where Debian installs the programs, without the wrapper that changes the user.
const PROGRAMS: &str = "/usr/lib/rabbitmq/bin";

/// Schedulers without work sleep at once instead of spinning: many nodes share few processors.
const ERLANG_FLAGS: &str = "+sbwt none +sbwtdcpu none +sbwtdio none \
    -kernel inet_dist_use_interface {127,0,0,1}";

/// The interval at which a starting node is asked. Each question starts a process.
const START_POLL: Duration = Duration::from_millis(250);

/// The port of the port mapper that all nodes of this process share.
#[expect(clippy::zombie_processes, reason = "it ends with this process")]
static EPMD: LazyLock<String> = LazyLock::new(|| {
    let port = ports::free_port();
    let mut epmd = Command::new("epmd");
    epmd.stdout(Stdio::null()).stderr(Stdio::null());
    reaper::spawn(epmd.args(["-port", &port.to_string(), "-address", "127.0.0.1"]));
    until_blocking("the port mapper", || {
        std::net::TcpStream::connect(("127.0.0.1", port))
    });
    port.to_string()
});

/// The cookie by which nodes, and callers that evaluate expressions on them, authenticate.
pub(crate) static COOKIE: LazyLock<String> = LazyLock::new(|| {
    let uuid = fs::read_to_string("/proc/sys/kernel/random/uuid");
    uuid.expect("randomness").trim().replace('-', "")
});

/// The modules that a started node has loaded. Later starts load them at once, which saves a third
/// of their start: otherwise each is searched for when it is first called.
static MODULES: OnceLock<String> = OnceLock::new();

/// Where the broker is installed. `HEADCOUNT_TEST_BROKER_ROOT` selects a directory with RabbitMQ 4.
enum Installation {
    System,
    /// A tree of Debian, in which the broker runs by chroot.
    Chroot(PathBuf),
    /// A conda environment, which has its own Erlang.
    Conda(PathBuf),
}

impl Installation {
    fn in_dir(dir: PathBuf) -> Self {
        if dir.join("conda-meta").is_dir() {
            Self::Conda(dir)
        } else {
            Self::Chroot(dir)
        }
    }
}

static INSTALLATION: OnceLock<Installation> = OnceLock::new();

fn installation() -> &'static Installation {
    INSTALLATION.get_or_init(|| {
        let dir = std::env::var_os("HEADCOUNT_TEST_BROKER_ROOT");
        dir.map_or(Installation::System, |dir| Installation::in_dir(dir.into()))
    })
}

/// Selects the RabbitMQ 4 in `dir` for this process, whatever the environment says.
///
/// # Panics
/// This process has used a broker before.
pub fn use_installation(dir: PathBuf) {
    let is_first = INSTALLATION.set(Installation::in_dir(dir)).is_ok();
    assert!(is_first, "a broker was chosen before");
}

/// The directory that the broker sees under the absolute `path`.
pub fn in_broker_root(path: &Path) -> PathBuf {
    match (other_root(), path.strip_prefix("/")) {
        (Some(root), Ok(relative)) => root.join(relative),
        _ => path.to_owned(),
    }
}

/// The broker's root directory, if the broker runs by chroot.
fn other_root() -> Option<&'static Path> {
    match installation() {
        Installation::Chroot(root) => Some(root),
        Installation::System | Installation::Conda(_) => None,
    }
}

/// The major version of the broker.
pub fn major() -> u32 {
    match installation() {
        Installation::System => 3,
        Installation::Chroot(_) | Installation::Conda(_) => 4,
    }
}

/// One node.
#[derive(Debug)]
pub struct BrokerNode {
    name: String,
    port: u16,
    /// The port for clients and its URL scheme, which is that of TLS if the node has it.
    way: (u16, &'static str),
    /// The port of the management API, if the node has it.
    management_port: Option<u16>,
    /// The node's directory as seen from here, and as seen inside the broker's root.
    dir: PathBuf,
    inside: PathBuf,
    process: Mutex<Process>,
    /// Removed after the process has ended.
    temporary: Option<TempDir>,
}

impl BrokerNode {
    /// Creates everything except the process, in a temporary directory.
    pub(crate) fn prepare(number: usize, settings: &str) -> Self {
        let parent = other_root().map_or_else(std::env::temp_dir, |root| root.join("tmp"));
        let dir = tempfile::Builder::new()
            .prefix("headcount-broker-")
            .tempdir_in(parent);
        let dir = dir.expect("a directory");
        reaper::remove_at_the_end(dir.path());
        // A port mapper accepts each name only once.
        let port = ports::free_port();
        // The limits are absolute, so that tests do not depend on the size of the machine.
        let settings = format!(
            "vm_memory_high_watermark.absolute = 8GB\n\
             disk_free_limit.absolute = 50MB\n\
             raft.wal_max_size_bytes = 67108864\n\
             default_user = {}\n\
             default_pass = {}\n\
             {settings}",
            crate::broker::USER,
            crate::broker::PASSWORD
        );
        let name = format!("test{number}-{port}@localhost");
        let mut node = Self::in_dir(&name, port, dir.path(), &settings);
        node.temporary = Some(dir);
        node
    }

    /// Creates everything except the process. The directory may contain the data of an earlier node
    /// of this name.
    pub fn in_dir(name: &str, port: u16, dir: &Path, settings: &str) -> Self {
        let inside = match other_root() {
            Some(root) => Path::new("/").join(dir.strip_prefix(root).expect("below it")),
            None => dir.to_owned(),
        };
        let cookie = dir.join(".erlang.cookie");
        let _ = fs::remove_file(&cookie);
        for (name, text) in [
            (".erlang.cookie", &**COOKIE),
            ("plugins", "[].\n"),
            ("env.conf", ""),
            ("rabbitmq.conf", settings),
        ] {
            fs::write(dir.join(name), text).expect("written");
        }
        fs::set_permissions(cookie, fs::Permissions::from_mode(0o400)).expect("set");
        let mut command = command("rabbitmq-server", name, &inside);
        command
            // The script then replaces itself with the virtual machine instead of waiting for it.
            .env("RUNNING_UNDER_SYSTEMD", "true")
            .env("RABBITMQ_NODE_IP_ADDRESS", "127.0.0.1")
            .env("RABBITMQ_NODE_PORT", port.to_string())
            .env("RABBITMQ_DIST_PORT", ports::free_port().to_string())
            .env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", ERLANG_FLAGS)
            .env("RABBITMQ_MNESIA_BASE", inside.join("data"))
            .env("RABBITMQ_LOG_BASE", inside.join("log"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", inside.join("plugins"))
            .env("RABBITMQ_CONFIG_FILE", inside.join("rabbitmq.conf"));
        Self {
            name: name.to_owned(),
            port,
            way: (port, "amqp"),
            management_port: None,
            process: Mutex::new(Process::new("output", command, dir)),
            dir: dir.to_owned(),
            inside,
            temporary: None,
        }
    }

    /// Adds TLS from the next start on. Certificate and key are in PEM.
    pub(crate) fn add_tls(&mut self, certificate: &str, key: &str) {
        let port = ports::free_port();
        fs::write(self.dir.join("tls.pem"), format!("{certificate}{key}")).expect("written");
        let pem = self.inside.join("tls.pem");
        let pem = pem.display();
        self.configure(&format!(
            "listeners.ssl.1 = 127.0.0.1:{port}\n\
             ssl_options.cacertfile = {pem}\n\
             ssl_options.certfile = {pem}\n\
             ssl_options.keyfile = {pem}\n\
             ssl_options.verify = verify_none\n"
        ));
        self.way = (port, "amqps");
    }

    /// Adds the management API from the next start on.
    pub(crate) fn add_management(&mut self) {
        let port = ports::free_port();
        fs::write(self.dir.join("plugins"), "[rabbitmq_management].\n").expect("written");
        // The node's own statistics, because the root of version 4 has no /proc.
        self.configure(&format!(
            "management.tcp.ip = 127.0.0.1\n\
             management.tcp.port = {port}\n\
             vm_memory_calculation_strategy = allocated\n"
        ));
        self.management_port = Some(port);
    }

    /// Adds settings, from the next start on.
    pub(crate) fn configure(&self, settings: &str) {
        let file = fs::File::options()
            .append(true)
            .open(self.dir.join("rabbitmq.conf"));
        file.expect("prepared")
            .write_all(settings.as_bytes())
            .expect("written");
    }

    /// The process. One thread at a time has access to it.
    pub fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the virtual machine and does not wait for it.
    pub fn start(&self) {
        let mut process = self.process();
        if let Some(modules) = MODULES.get() {
            let load = format!("-eval code:ensure_modules_loaded([{modules}]).");
            process.command.env("ERL_AFLAGS", load);
        }
        process.restart();
    }

    /// Waits until the node serves.
    #[track_caller]
    pub fn wait_until_up(&self) {
        until_blocking_every("a broker that has started", START_POLL, || {
            let ended = self.process().ended();
            assert!(
                ended.is_none(),
                "the broker ended: {ended:?}\n{}",
                self.log()
            );
            match self.try_eval("rabbit:is_booted()") {
                Ok(answer) if answer == "true" => Ok(()),
                seen => Err(seen),
            }
        });
        MODULES.get_or_init(|| {
            let loaded = self.eval("[M || {M, File} <- code:all_loaded(), is_list(File)]");
            let names = loaded.trim_matches(['[', ']']).split(',');
            // The script that starts a node would remove quotes.
            let names: Vec<&str> = names.filter(|name| !name.contains('\'')).collect();
            names.join(",")
        });
    }

    /// `kill -9`.
    pub fn kill(&self) {
        self.process().kill();
    }

    /// Kills the node by `kill -9` and deletes its disk.
    pub fn lose(&self) {
        self.kill();
        fs::remove_dir_all(self.dir.join("data")).expect("removed");
    }

    /// Replaces a node that lost its disk with a new one of the same name.
    pub fn replace(&self) {
        self.lose();
        self.start();
        self.wait_until_up();
    }

    /// Stops the node cleanly, as a service manager does.
    pub fn stop(&self) {
        self.process().terminate();
    }

    pub fn pause(&self) {
        self.process().pause();
    }

    pub fn resume(&self) {
        self.process().resume();
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port for clients and its URL scheme, which is that of TLS if the node has it.
    pub fn way(&self) -> (u16, &'static str) {
        self.way
    }

    /// The port of its management API.
    pub fn management_port(&self) -> u16 {
        self.management_port.expect("it has the management API")
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The end of its log and of its output.
    pub fn log(&self) -> String {
        let log = self.dir.join("log").join(format!("{}.log", self.name));
        self.process().log_tail() + &tail(&log)
    }

    /// Runs a command of RabbitMQ for this node and returns its output.
    ///
    /// # Errors
    /// The output of the command if it fails.
    pub fn try_run(&self, program: &str, args: &[&str]) -> Result<String, String> {
        let mut command = command(program, &self.name, &self.inside);
        command.args(["--quiet", "--node", &self.name]).args(args);
        let ran = process::run(&mut command, "");
        if ran.status.success() {
            Ok(ran.stdout)
        } else {
            Err(format!(
                "{program} {args:?} on {}: {ran:?}\n{}",
                self.name,
                self.log()
            ))
        }
    }

    /// Evaluates an Erlang expression on the node and returns the result in Erlang's notation.
    ///
    /// # Errors
    /// If the node does not answer or the expression fails.
    pub fn try_eval(&self, expression: &str) -> Result<String, String> {
        let mut command = Command::new("erl_call");
        command
            .args(["-e", "-n", &self.name, "-c", &COOKIE])
            .env("ERL_EPMD_PORT", &*EPMD)
            .env("HOME", &self.dir);
        let text = format!("lists:flatten(io_lib:format(\"~0tp\", [begin {expression} end])).\n");
        let ran = process::run(&mut command, &text);
        let answer = ran
            .stdout
            .trim()
            .strip_prefix("{ok, ")
            .and_then(|rest| rest.strip_suffix('}'));
        match answer {
            Some("[]") => Ok(String::new()),
            Some(text) => Ok(text
                .trim_matches('"')
                .replace("\\\"", "\"")
                .replace("\\\\", "\\")),
            None => Err(ran.stdout + &ran.stderr),
        }
    }

    /// The same for an expression that must succeed.
    #[track_caller]
    pub fn eval(&self, expression: &str) -> String {
        // A busy node, or one that is starting, may be unreachable for a moment. Then nothing was
        // evaluated.
        until_blocking("an evaluation", || match self.try_eval(expression) {
            Err(why) if why.contains("failed to connect") => Err(why),
            outcome => Ok(outcome),
        })
        .unwrap_or_else(|why| panic!("{expression} on {}: {why}", self.name))
    }

    /// Changes the password of the nodes' user. Open connections are not affected.
    pub fn change_password(&self, next: &str) {
        self.eval(&format!(
            "ok = rabbit_auth_backend_internal:change_password(<<\"{}\">>, <<\"{next}\">>, \
             <<\"tests\">>)",
            crate::broker::USER
        ));
    }

    /// Ensures that queues declared just now survive a [`Self::kill`]. RabbitMQ writes their names
    /// to disk some seconds later. If it is killed before that, it starts with a queue that never
    /// answers.
    pub fn settle(&self) {
        self.eval("[ok = dets:sync(Table) || Table <- dets:all()], catch mnesia:sync_log()");
    }

    /// Raises or clears the memory alarm, which blocks publishers.
    pub fn memory_alarm(&self, on: bool) {
        self.alarm("memory", on);
    }

    /// Raises or clears the alarm of a resource, `memory` or `disk`.
    pub fn alarm(&self, resource: &str, on: bool) {
        // This is what the resource's monitor does. The memory monitor does not run where it cannot
        // determine the memory of the machine.
        let alarm = format!("{{{{resource_limit, {resource}, '{}'}}, []}}", self.name);
        self.eval(&if on {
            format!("rabbit_alarm:set_alarm({alarm})")
        } else {
            format!("rabbit_alarm:clear_alarm(element(1, {alarm}))")
        });
        until_blocking("the alarm", || {
            let alarms = self.eval("rabbit_alarm:get_alarms()");
            if alarms.contains(resource) == on {
                Ok(())
            } else {
                Err(alarms)
            }
        });
    }
}

/// A program of RabbitMQ for a node, in the node's root and without the settings of the system.
fn command(program: &str, node: &str, inside: &Path) -> Command {
    let mut path = std::env::var("PATH").unwrap_or_default();
    let mut command = match installation() {
        Installation::System => Command::new(Path::new(PROGRAMS).join(program)),
        Installation::Chroot(root) => {
            let mut chroot = Command::new("chroot");
            chroot.arg(root).arg(Path::new(PROGRAMS).join(program));
            chroot
        }
        Installation::Conda(prefix) => {
            path = format!("{}/bin:{path}", prefix.display());
            Command::new(prefix.join("lib/rabbitmq/sbin").join(program))
        }
    };
    command
        .env_clear()
        .env("PATH", path)
        .env("LANG", "C.UTF-8")
        .env("HOME", inside)
        .env("ERL_CRASH_DUMP", inside.join("erl_crash.dump"))
        .env("RABBITMQ_NODENAME", node)
        .env("RABBITMQ_CONF_ENV_FILE", inside.join("env.conf"))
        .env("ERL_EPMD_PORT", &*EPMD)
        .env("ERL_EPMD_ADDRESS", "127.0.0.1");
    command
}
