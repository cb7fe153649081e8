//! Commands as PID 1 of a PID namespace, as in a container without an init process.
//!
//! Invariant: SIGTERM and SIGINT have the same effect as outside a container.

use std::fs::File;
use std::io::Write;
use std::net::TcpListener;
use std::path::Path;

use super::load::{accepted, server};
use headcount_testkit::process::{self, Process};
use headcount_testkit::{Signal, skipped, wait};

/// With `--fork`, `unshare` ignores both signals and exits with its child's status.
const UNSHARE: [&str; 4] = ["--map-root-user", "--pid", "--fork", "--kill-child"];

/// Starts a command in `dir`; `None` if the system allows no namespace.
fn start_as_pid_1(dir: &Path, args: &str) -> Option<Process> {
    let tried = process::run(process::command("unshare").args(UNSHARE).arg("true"), "");
    if !tried.status.success() {
        skipped::report(&format!("no PID namespace ({})", tried.stderr.trim()));
        return None;
    }
    let mut command = process::command("unshare");
    command.args(UNSHARE).arg(env!("CARGO_BIN_EXE_headcount"));
    command.args(args.split(' ')).current_dir(dir);
    Some(Process::start("pid-1", command, dir))
}

#[test]
fn a_signal_ends_a_command_that_waits_for_a_service() {
    for (command, signal, status) in [
        ("backup --to backup", Signal::TERM, 143),
        ("backup --to -", Signal::INT, 130),
        ("export", Signal::TERM, 143),
        // Unlike a void of files, a void of ids has no graceful shutdown.
        ("void acme ann", Signal::TERM, 143),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        silent.set_nonblocking(true).unwrap();
        let args = format!("{command} --url {}", silent.local_addr().unwrap());
        let Some(mut running) = start_as_pid_1(dir.path(), &args) else {
            return;
        };
        let _connection = wait::until_blocking("a request", || silent.accept());
        running.signal(signal);
        assert_eq!(running.wait().code(), Some(status), "{command}");
    }
}

/// Starts a command that reads the named pipe `pipe`, and returns once the command has opened it.
fn start_on_pipe(dir: &Path, args: &str) -> Option<(Process, File)> {
    use rustix::fs::{Mode, OFlags, open};
    let path = dir.join("pipe");
    process::run(process::command("mkfifo").arg(&path), "");
    let running = start_as_pid_1(dir, args)?;
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let pipe = wait::until_blocking("a reader", || open(&path, flags, Mode::empty()));
    Some((running, pipe.into()))
}

#[test]
fn a_signal_ends_a_command_that_blocks_on_its_input() {
    let dir = tempfile::tempdir().unwrap();
    let args = "restore --from pipe --data-dir data";
    let Some((mut restore, _pipe)) = start_on_pipe(dir.path(), args) else {
        return;
    };
    restore.signal(Signal::TERM);
    assert_eq!(restore.wait().code(), Some(143));
}

#[test]
fn load_still_prints_its_summary() {
    let dir = tempfile::tempdir().unwrap();
    let service = server(|(_, body), _| accepted(body));
    let args = format!("load pipe --json --url {}", service.url);
    let Some((mut load, mut pipe)) = start_on_pipe(dir.path(), &args) else {
        return;
    };
    writeln!(pipe, r#"{{"id":"ann","tenant":"acme"}}"#).unwrap();
    wait::until_blocking("a post", || service.requests.lock().pop().ok_or("none"));
    load.signal(Signal::TERM);
    assert_eq!(load.wait().code(), Some(143));
    assert!(load.output().contains(r#""items":1"#), "{}", load.output());
}

#[test]
fn a_node_still_shuts_down_gracefully() {
    let dir = tempfile::tempdir().unwrap();
    let args = "serve --listen 127.0.0.1:0 --data-dir data";
    let Some(mut node) = start_as_pid_1(dir.path(), args) else {
        return;
    };
    node.url();
    assert_eq!(node.terminate().code(), Some(0));
}
