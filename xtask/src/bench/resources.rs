//! What running programs use: CPU time, memory and disk space, as Linux reports them.
//!
//! Invariant: CPU time includes all threads and all descendants that still run.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// The unit of the times in `/proc`, which is the same on all common processors (proc(5)).
const TICKS_PER_S: f64 = 100.0;

/// The unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// Programs are idle if they use less than [`IDLE_SHARE`] of a core for this long.
const IDLE_TIME: Duration = Duration::from_millis(500);
const IDLE_SHARE: f64 = 0.25;

/// Maximum number of such periods that are waited.
const IDLE_WAITS_MAX: u32 = 1_200;

/// A line of `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    id: u32,
    parent: u32,
    ticks: u64,
}

impl Stat {
    fn parse(line: &str) -> Option<Self> {
        // The name between them may have spaces and parentheses.
        let id = line.split_once(' ')?.0;
        let rest = line.rsplit_once(") ")?.1;
        let fields: Vec<&str> = rest.split(' ').collect();
        let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
        Some(Self {
            id: id.parse().ok()?,
            parent: fields.get(1)?.parse().ok()?,
            ticks: ticks(11)? + ticks(12)?,
        })
    }
}

/// The ticks of the process `id` and its descendants.
fn ticks_of(id: u32, all: &[Stat]) -> u64 {
    let ticks = |process: &Stat| match process {
        _ if process.id == id => process.ticks,
        _ if process.parent == id => ticks_of(process.id, all),
        _ => 0,
    };
    all.iter().map(ticks).sum()
}

/// The CPU time that these processes have used, in user and kernel mode.
pub fn cpu_seconds(ids: &[u32]) -> f64 {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let is_process = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    let read = |entry: fs::DirEntry| fs::read_to_string(entry.path().join("stat")).ok();
    let lines = entries.filter(is_process).filter_map(read);
    let all: Vec<Stat> = lines.filter_map(|line| Stat::parse(&line)).collect();
    ids.iter().map(|id| ticks_of(*id, &all)).sum::<u64>() as f64 / TICKS_PER_S
}

/// Waits until these processes have ended their work in the background.
///
/// # Errors
/// They stay busy.
pub fn wait_until_idle(ids: &[u32]) -> Result<(), String> {
    for _ in 0..IDLE_WAITS_MAX {
        let before = cpu_seconds(ids);
        thread::sleep(IDLE_TIME);
        if cpu_seconds(ids) - before < IDLE_SHARE * IDLE_TIME.as_secs_f64() {
            return Ok(());
        }
    }
    Err("the server stays busy without load".to_owned())
}

/// The greatest resident memory that a process has had.
pub fn peak_bytes(id: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let kib = status.split_once("VmHWM:")?.1.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? * 1024)
}

/// The disk space of the files below `dir` whose names begin with `prefix`.
pub fn disk_bytes(dir: &Path, prefix: &str) -> u64 {
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path(), prefix),
        Ok(found) if entry.file_name().to_string_lossy().starts_with(prefix) => {
            found.blocks() * BLOCK_BYTES
        }
        _ => 0,
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_includes_descendants_and_no_others() {
        let stat = |id, parent, user| {
            let line = format!("{id} (a) b) S {parent} 1 1 0 -1 0 0 0 0 0 {user} 1 900 900 20");
            Stat::parse(&line).expect("valid")
        };
        let all = [
            stat(5, 1, 9),
            stat(6, 5, 99),
            stat(7, 6, 999),
            stat(8, 1, 7),
        ];
        assert_eq!(ticks_of(5, &all), 1110);
        assert_eq!(ticks_of(7, &all), 1000);
    }
}
