//! Ends everything that this process started, however this process ends.
//!
//! Invariant: no process, mount or directory outlives this process by more than a moment.

use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};

use crate::wait::until_blocking_every;

/// The interval at which a process is checked that was told to stop.
const STOP_POLL: Duration = Duration::from_micros(200);

/// Reads until its input ends, which the kernel ensures at any end of this process. Then it kills
/// the process groups that still run, waits for their end, unmounts file systems, and removes
/// directories, in this order. The wait for one group, which a zombie prolongs, delays no kill.
const SCRIPT: &str = r#"
trap '' INT TERM HUP
awk '$1 == "ended" { delete left["group " $2]; next }
    { left[$0] }
    END { for (line in left) { print line; if (sub(/^group/, "killed", line)) print line } }' |
sort |
while read -r verb what; do
    case $verb in
    group) kill -s KILL -- "-$what" ;;
    killed)
        while kill -s 0 -- "-$what" && [ "${tries:=0}" -lt 50 ]; do
            sleep 0.1
            tries=$((tries + 1))
        done ;;
    mount) umount -l -- "$what" ;;
    remove) rm -rf -- "$what" ;;
    esac
done
"#;

fn tell(verb: &str, what: impl std::fmt::Display) {
    static INPUT: LazyLock<Mutex<ChildStdin>> = LazyLock::new(|| {
        let mut shell = Command::new("sh");
        shell.args(["-c", SCRIPT]).process_group(0);
        shell
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let input = shell.spawn().expect("a shell").stdin.take();
        Mutex::new(input.expect("piped"))
    });
    let mut input = INPUT.lock().unwrap_or_else(PoisonError::into_inner);
    writeln!(input, "{verb} {what}").expect("the reaper listens");
}

/// Starts `command` in a new process group, which ends with this process at the latest.
///
/// # Panics
/// If the command does not start.
#[track_caller]
pub fn spawn(command: &mut Command) -> Child {
    let child = command.process_group(0).spawn();
    let child = child.unwrap_or_else(|why| panic!("{command:?} does not start: {why}"));
    tell("group", child.id());
    child
}

/// Sends a signal to a child and its children, which may have ended already. After
/// [`Signal::STOP`], no thread of the child runs.
pub fn signal(child: &Child, signal: Signal) {
    signal_group(Pid::from_child(child), signal);
}

/// Returns whether the group exists.
fn signal_group(leader: Pid, signal: Signal) -> bool {
    // The kernel hands this signal to one thread. Until that one gets a processor, the others go
    // on answering requests. The leader stops before its group, because it can't while it waits in
    // `vfork` for a stopped child.
    if signal == Signal::STOP && kill_process(leader, signal).is_ok() {
        let states = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
        let look = states | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        until_blocking_every("a process that has stopped", STOP_POLL, || {
            match waitid(WaitId::Pid(leader), look) {
                Ok(None) => Err("it runs"),
                // An error means that it has ended and was waited for.
                Ok(Some(_)) | Err(_) => Ok(()),
            }
        });
    }
    kill_process_group(leader, signal).is_ok()
}

/// Pauses or resumes the process with this number that [`spawn`] started, with its children.
/// Returns whether they still exist.
pub fn set_paused(id: u32, is_paused: bool) -> bool {
    let signal = if is_paused {
        Signal::STOP
    } else {
        Signal::CONT
    };
    let group = id.try_into().ok().and_then(Pid::from_raw);
    group.is_some_and(|group| signal_group(group, signal))
}

/// Kills a process that [`spawn`] started, with its children, and waits for its end.
pub fn kill(child: &mut Child) -> std::process::ExitStatus {
    signal(child, Signal::KILL);
    let _ = child.kill();
    let status = child.wait().expect("waited");
    ended(child);
    status
}

/// Records that a child has ended and was waited for. Kills the processes that it left.
pub fn ended(child: &Child) {
    signal(child, Signal::KILL);
    tell("ended", child.id());
}

/// Removes `dir` when this process ends.
pub fn remove_at_the_end(dir: &Path) {
    tell("remove", dir.display());
}

/// Unmounts the file system at `dir` and removes the directory when this process ends.
pub fn unmount_at_the_end(dir: &Path) {
    tell("mount", dir.display());
    remove_at_the_end(dir);
}

/// Frees the port of a listener at once, even if a child that was just started still has a copy of
/// the listener.
pub fn stop_listening(listener: impl AsFd) {
    rustix::net::shutdown(&listener, rustix::net::Shutdown::Both).expect("it listened");
}
