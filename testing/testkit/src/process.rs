//! A program as a child process: one that runs to its end, or one that can be restarted.
//!
//! Invariant: a process ends with its value or at a time limit, and its log is kept over restarts.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::reaper;
use crate::wait::{TEST_TIMEOUT, until_blocking};

/// The directory of all builds.
pub fn builds() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.join(target)
}

/// The environment that gives a process the worker threads and glibc arenas of a host with 32
/// cores. Tests of memory use it, because memory must not depend on the machine that runs them.
pub const MANY_CORES: [(&str, &str); 2] =
    [("TOKIO_WORKER_THREADS", "32"), ("MALLOC_ARENA_MAX", "256")];

/// `program` without Headcount's settings from the environment.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("HEADCOUNT_") {
            command.env_remove(name);
        }
    }
    command
}

/// The output and the exit status of a command.
#[derive(Debug)]
pub struct Ran {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

/// Runs a command with `input` on its standard input. It must end within [`TEST_TIMEOUT`].
#[track_caller]
pub fn run(command: &mut Command, input: &str) -> Ran {
    // Files instead of pipes, because pipes must be read while the command runs.
    let [mut stdin, mut stdout, mut stderr] =
        [(); 3].map(|()| tempfile::tempfile().expect("a file"));
    stdin
        .write_all(input.as_bytes())
        .and_then(|()| stdin.rewind())
        .expect("written");
    let copy = |file: &File| file.try_clone().expect("copied");
    command
        .stdin(stdin)
        .stdout(copy(&stdout))
        .stderr(copy(&stderr));
    let status = wait(&mut reaper::spawn(command), TEST_TIMEOUT);
    let read = |file: &mut File| {
        let mut bytes = Vec::new();
        file.rewind()
            .and_then(|()| file.read_to_end(&mut bytes))
            .expect("read");
        String::from_utf8_lossy(&bytes).into_owned()
    };
    Ran {
        status: status.unwrap_or_else(|| panic!("{command:?} does not end")),
        stdout: read(&mut stdout),
        stderr: read(&mut stderr),
    }
}

/// Waits for the end of a process that [`reaper::spawn`] started, and kills it if it does not end
/// in time.
pub fn wait(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait().expect("waited") {
            reaper::ended(child);
            return Some(status);
        }
        if Instant::now() > deadline {
            reaper::kill(child);
            return None;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// The address of a process, which changes with each start.
#[derive(Debug, Clone)]
pub struct ProcessHandle {
    /// The output file of each start. Starts are counted from 1.
    life: Arc<AtomicU64>,
    path: PathBuf,
}

/// The former name of [`ProcessHandle`].
pub type Face = ProcessHandle;

impl ProcessHandle {
    fn output(&self, life: u64) -> PathBuf {
        self.path.with_extension(format!("{life}.out"))
    }

    /// The number of the current start, and the address once the process has printed it.
    pub fn life(&self) -> Option<(u64, String)> {
        let life = self.life.load(Ordering::SeqCst);
        let text = fs::read_to_string(self.output(life)).ok()?;
        let (lines, _) = text.rsplit_once('\n')?;
        let schemes = ["http://", "https://", "unix:"];
        let is_url = |word: &&str| schemes.iter().any(|scheme| word.starts_with(scheme));
        let url = lines.split_whitespace().find(is_url)?;
        Some((life, url.to_owned()))
    }

    /// The address of the current start, once the process has printed it.
    pub fn url(&self) -> Option<String> {
        Some(self.life()?.1)
    }
}

/// A process that can be restarted. If a test fails, the end of its log is printed.
#[derive(Debug)]
pub struct Process {
    pub command: Command,
    log: PathBuf,
    handle: ProcessHandle,
    child: Option<Child>,
}

impl Process {
    /// Starts the process and does not wait. Its log is `name.log` in `dir`.
    pub fn start(name: &str, command: Command, dir: &Path) -> Self {
        let mut process = Self::new(name, command, dir);
        process.restart();
        process
    }

    /// Creates everything except the process.
    pub fn new(name: &str, command: Command, dir: &Path) -> Self {
        let log = dir.join(format!("{name}.log"));
        Self {
            command,
            handle: ProcessHandle {
                life: Arc::default(),
                path: log.clone(),
            },
            log,
            child: None,
        }
    }

    /// Starts the process again.
    #[track_caller]
    pub fn restart(&mut self) {
        assert!(self.child.is_none(), "{:?} runs already", self.command);
        let log = File::options().create(true).append(true).open(&self.log);
        let life = self.handle.life.load(Ordering::SeqCst) + 1;
        let output = File::create(self.handle.output(life)).expect("a file");
        self.command
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(log.expect("a file"));
        self.child = Some(reaper::spawn(&mut self.command));
        self.handle.life.store(life, Ordering::SeqCst);
    }

    /// The former name of [`Self::handle`].
    pub fn face(&self) -> ProcessHandle {
        self.handle()
    }

    pub fn handle(&self) -> ProcessHandle {
        self.handle.clone()
    }

    /// The address on which it listens. Waits until it does.
    #[track_caller]
    pub fn url(&mut self) -> String {
        until_blocking("an address", || {
            let ended = self.ended();
            assert!(ended.is_none(), "{:?} ended: {ended:?}", self.command);
            self.handle.url().ok_or("nothing printed")
        })
    }

    #[track_caller]
    fn child(&mut self) -> &mut Child {
        self.child.as_mut().expect("it runs")
    }

    /// The exit status, if the process has ended.
    #[track_caller]
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child().try_wait().expect("waited")
    }

    /// `kill -9`.
    #[track_caller]
    pub fn kill(&mut self) {
        let status = reaper::kill(&mut self.child.take().expect("it runs"));
        assert_eq!(
            status.signal(),
            Some(9),
            "{:?} had ended: {status}",
            self.command
        );
    }

    /// Sends SIGTERM and waits for the end.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Waits until the process ends without a signal.
    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("it runs");
        wait(&mut child, TEST_TIMEOUT).unwrap_or_else(|| panic!("{:?} does not end", self.command))
    }

    /// Sends a signal, if the process runs.
    pub fn signal(&self, signal: Signal) {
        self.child
            .iter()
            .for_each(|child| reaper::signal(child, signal));
    }

    /// The system's number of the process, which runs.
    pub fn id(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.status_bytes("VmRSS:")
    }

    /// The part of the resident memory that is no part of a file, such as the program.
    pub fn anonymous_bytes(&self) -> u64 {
        self.status_bytes("RssAnon:")
    }

    /// The peak of [`Self::anonymous_bytes`] since the start. The kernel keeps only the peak of all
    /// resident memory, of which the pages of the program are a part that does not shrink.
    pub fn peak_anonymous_bytes(&self) -> u64 {
        self.status_bytes("VmHWM:") - self.status_bytes("RssFile:")
    }

    fn status_bytes(&self, line: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id()));
        let status = status.expect("it runs");
        let (_, rest) = status.split_once(line).expect("a line");
        let kib = rest
            .split_whitespace()
            .next()
            .and_then(|kib| kib.parse::<u64>().ok());
        kib.expect("a number") * 1024
    }

    /// The log of all starts.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Empties the log of a process that does not run.
    pub fn forget_log(&self) {
        File::create(&self.log).expect("emptied");
    }

    /// The output of the current start.
    pub fn output(&self) -> String {
        let life = self.handle.life.load(Ordering::SeqCst);
        fs::read_to_string(self.handle.output(life)).unwrap_or_default()
    }

    /// The ends of the log and of the output of the current start.
    pub fn log_tail(&self) -> String {
        let output = self.handle.output(self.handle.life.load(Ordering::SeqCst));
        tail(&self.log) + &tail(&output)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
        if let Some(child) = &mut self.child {
            reaper::kill(child);
        }
    }
}

/// The last lines of a file, after its name.
pub fn tail(path: &Path) -> String {
    let text = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    let last = &all[all.len().saturating_sub(40)..];
    format!("--- {}\n{}\n", path.display(), last.join("\n"))
}
