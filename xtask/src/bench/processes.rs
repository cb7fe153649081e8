//! The processes of a measurement: programs that print a result, and servers under load.
//!
//! Invariant: each process ends with its value, with all processes that it started.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use headcount_testkit::process::Process;
use serde_json::Value;

/// Timeout for a server to start, or to sync what it compacted.
const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// Polling interval.
const POLL: Duration = Duration::from_millis(20);

/// Starts `command`, which logs to a file of its own in `dir`.
pub fn start(command: Command, dir: &Path) -> Process {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    Process::start(&format!("program-{number}"), command, dir)
}

/// Waits until `program` ends, and returns the JSON in the last line that it printed.
///
/// # Errors
/// It fails, exceeds the limit, or prints no JSON, or `stop` is set.
pub fn result(mut program: Process, limit: Duration, stop: &AtomicBool) -> Result<Value, String> {
    let started = Instant::now();
    while program.ended().is_none() {
        check(stop)?;
        if started.elapsed() > limit {
            return Err(format!("{:?} takes too long", program.command));
        }
        thread::sleep(POLL);
    }
    let status = program.wait();
    let text = program.output();
    match serde_json::from_str(text.lines().last().unwrap_or_default()) {
        // A command that kills itself on purpose has no exit code.
        Ok(result) if status.code().is_none_or(|code| code == 0) => Ok(result),
        _ => Err(format!(
            "{:?}: {status}\n{}",
            program.command,
            program.log_tail()
        )),
    }
}

/// Waits until `probe` finds `server` ready. Returns what it found.
///
/// # Errors
/// It doesn't become ready, or `stop` is set.
pub fn ready<T>(
    server: &mut Process,
    stop: &AtomicBool,
    probe: impl Fn(&Process) -> Option<T>,
) -> Result<T, String> {
    let ready = until(stop, "the start", || match server.ended() {
        Some(status) => Err(format!("the server ended with {status}")),
        None => Ok(probe(server)),
    });
    ready.map_err(|why| format!("{why}:\n{}", server.log_tail()))
}

/// Waits until `probe` finds the end of `what`. Returns what it found.
///
/// # Errors
/// `probe` fails, it takes too long, or `stop` is set.
pub fn until<T>(
    stop: &AtomicBool,
    what: &str,
    mut probe: impl FnMut() -> Result<Option<T>, String>,
) -> Result<T, String> {
    let started = Instant::now();
    while started.elapsed() < WAIT_LIMIT {
        if let Some(found) = probe()? {
            return Ok(found);
        }
        check(stop)?;
        thread::sleep(POLL);
    }
    Err(format!("{what} takes too long"))
}

/// # Errors
/// `stop` is set.
pub fn check(stop: &AtomicBool) -> Result<(), String> {
    if stop.load(Ordering::Relaxed) {
        Err("stopped".to_owned())
    } else {
        Ok(())
    }
}
