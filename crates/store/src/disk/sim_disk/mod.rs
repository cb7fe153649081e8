//! Simulated files in directories. After a crash they contain the synced data and a random part of
//! the unsynced data.
//!
//! Invariant: the contracts of [`Files`] and [`Nested`] allow the state that [`SimFiles::crash`]
//! leaves.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::fs::vfs::{FileId, Files, Nested, RawFile};

mod crash;
mod dirs;
mod file;
mod machine;

pub use machine::SimDisk;
pub(in crate::disk) use machine::step;

/// Size in bytes of the unit that a disk keeps or loses as a whole.
const SECTOR_BYTES: u64 = 512;

/// A small random number generator (splitmix64, <https://prng.di.unimi.it/splitmix64.c>).
pub(in crate::disk) struct Random(pub(in crate::disk) u64);

impl Random {
    pub(in crate::disk) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(in crate::disk) fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }
}

/// A fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The machine crashes: this operation is half done, and none follows.
    Crash,
    /// This operation fails. A failed write may have written a part. After a failed sync the
    /// unsynced data can still be read, but is never synced.
    Error,
    /// From now on there is space for this number of bytes.
    Full(u64),
    /// Like `Full`, on a copy-on-write disk: overwriting also takes space, once per sync.
    FullCopying(u64),
}

/// The target of a name: a content or a directory of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entry {
    File(usize),
    Dir(usize),
}

type Names = BTreeMap<String, Entry>;

/// One change of names, with their new targets.
type Change = Vec<(String, Option<Entry>)>;

#[derive(Default)]
struct Content {
    /// The content that a reader sees.
    seen: Vec<u8>,
    /// The content that is durable.
    kept: Vec<u8>,
    /// Writes since the last sync.
    unsynced: Vec<(u64, Vec<u8>)>,
}

#[derive(Default)]
struct SimDir {
    /// The parent directory. The root is its own parent.
    above: usize,
    seen: Names,
    kept: Names,
    unsynced: Vec<Change>,
}

#[derive(Default)]
struct Disk {
    contents: Vec<Content>,
    dirs: Vec<SimDir>,
    operations: u64,
    fault: Option<(DiskFault, u64)>,
    /// A second fault, so that a full disk can crash.
    second: Option<(DiskFault, u64)>,
    /// The number of the process that may use the disk.
    process: u64,
    /// Maximum number of bytes of all files with a name.
    capacity: Option<u64>,
    is_copying: bool,
    is_down: bool,
    /// Whether a fault has hit a write or a sync of the present process.
    has_failed: bool,
}

/// A directory of the disk. Clones are the same directory.
#[derive(Clone)]
pub(in crate::disk) struct SimFiles {
    dir: PathBuf,
    number: usize,
    process: u64,
    disk: Arc<Mutex<Disk>>,
}

struct SimFile {
    disk: Arc<Mutex<Disk>>,
    process: u64,
    content: usize,
}

fn put(bytes: &mut Vec<u8>, at: u64, new: &[u8]) {
    let end = at as usize + new.len();
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[at as usize..end].copy_from_slice(new);
}

fn change(names: &mut Names, change: &Change) {
    for (name, entry) in change {
        match entry {
            Some(entry) => names.insert(name.clone(), *entry),
            None => names.remove(name),
        };
    }
}

impl Disk {
    /// Counts an operation of a process. Returns the fault that hits it, if any.
    fn step(&mut self, process: u64) -> io::Result<Option<DiskFault>> {
        if process != self.process {
            return Err(io::Error::other("the process was killed"));
        }
        if self.is_down {
            return Err(io::Error::other("the machine is down"));
        }
        self.operations += 1;
        let mut hits = None;
        for (fault, at) in [self.fault, self.second].into_iter().flatten() {
            if self.operations != at {
                continue;
            }
            match fault {
                DiskFault::Crash => {
                    self.is_down = true;
                    return Ok(Some(fault));
                }
                DiskFault::Error => hits = Some(fault),
                DiskFault::Full(bytes) | DiskFault::FullCopying(bytes) => {
                    self.capacity = Some(self.used() + bytes);
                    self.is_copying = matches!(fault, DiskFault::FullCopying(_));
                }
            }
        }
        Ok(hits)
    }

    /// Like [`Self::step`], for operations that have no effect if a fault hits them.
    fn whole(&mut self, process: u64) -> io::Result<()> {
        match self.step(process)? {
            None => Ok(()),
            Some(fault) => Err(error(fault)),
        }
    }

    /// Number of bytes of all files with a name.
    fn used(&self) -> u64 {
        let entries = self.dirs.iter().flat_map(|dir| dir.seen.values());
        let bytes = entries.map(|entry| match entry {
            Entry::File(content) => self.contents[*content].seen.len() as u64,
            Entry::Dir(_) => 0,
        });
        bytes.sum()
    }

    /// Number of free bytes.
    fn free(&self) -> u64 {
        let free = |capacity: u64| capacity.saturating_sub(self.used());
        self.capacity.map_or(u64::MAX, free)
    }

    /// The number of bytes, of `bytes` at offset `at` of a content, for which there is space.
    fn fits(&self, content: usize, at: u64, bytes: u64) -> u64 {
        let content = &self.contents[content];
        let is_in = |from: u64, len: u64| from <= at && at + bytes <= from + len;
        let mut unsynced = content.unsynced.iter();
        let is_paid = unsynced.any(|(from, other)| is_in(*from, other.len() as u64));
        let there = if self.is_copying && !is_paid {
            0
        } else {
            (content.seen.len() as u64).saturating_sub(at).min(bytes)
        };
        (there.saturating_add(self.free())).min(bytes)
    }

    fn rename_all(&mut self, dir: usize, change_made: Change) {
        let dir = &mut self.dirs[dir];
        change(&mut dir.seen, &change_made);
        dir.unsynced.push(change_made);
    }

    fn entry(&self, dir: usize, name: &str) -> io::Result<Entry> {
        let entry = self.dirs[dir].seen.get(name);
        entry.copied().ok_or_else(not_found)
    }

    fn sync_names(&mut self, process: u64, dir: usize) -> io::Result<()> {
        self.whole(process)?;
        let dir = &mut self.dirs[dir];
        dir.kept = dir.seen.clone();
        dir.unsynced.clear();
        Ok(())
    }
}

fn error(fault: DiskFault) -> io::Error {
    match fault {
        DiskFault::Crash => io::Error::other("the machine went down"),
        DiskFault::Error => io::Error::other("injected fault"),
        DiskFault::Full(_) | DiskFault::FullCopying(_) => io::ErrorKind::StorageFull.into(),
    }
}

impl SimFiles {
    /// Returns the root directory of a new disk.
    pub(in crate::disk) fn new() -> Self {
        let disk = Disk {
            dirs: vec![SimDir::default()],
            ..Disk::default()
        };
        Self {
            dir: PathBuf::from("/simulated"),
            number: 0,
            process: 0,
            disk: Arc::new(Mutex::new(disk)),
        }
    }

    /// The same directory for a new process. Handles of earlier processes fail from now on.
    pub(in crate::disk) fn of_new_process(&self) -> Self {
        let mut disk = self.disk.lock();
        disk.process += 1;
        disk.has_failed = false;
        let process = disk.process;
        drop(disk);
        Self {
            process,
            ..self.clone()
        }
    }

    /// Another disk with the same files.
    pub(in crate::disk) fn copy(&self) -> Self {
        let disk = self.disk.lock();
        let contents = disk.contents.iter().map(|content| Content {
            seen: content.seen.clone(),
            kept: content.seen.clone(),
            unsynced: Vec::new(),
        });
        let dirs = disk.dirs.iter().map(|dir| SimDir {
            above: dir.above,
            seen: dir.seen.clone(),
            kept: dir.seen.clone(),
            unsynced: Vec::new(),
        });
        let copy = Disk {
            contents: contents.collect(),
            dirs: dirs.collect(),
            process: disk.process,
            ..Disk::default()
        };
        Self {
            disk: Arc::new(Mutex::new(copy)),
            ..self.clone()
        }
    }

    /// Injects `fault` at the operation that is `after` operations ahead. Removes any earlier fault
    /// and limit of space.
    pub(in crate::disk) fn inject(&self, fault: Option<(DiskFault, u64)>) {
        self.inject_both(fault, None);
    }

    /// Like [`Self::inject`], with two faults.
    pub(in crate::disk) fn inject_both(
        &self,
        fault: Option<(DiskFault, u64)>,
        second: Option<(DiskFault, u64)>,
    ) {
        let mut disk = self.disk.lock();
        let now = disk.operations;
        let at = |(fault, after)| (fault, now + after);
        (disk.fault, disk.second) = (fault.map(at), second.map(at));
        (disk.capacity, disk.is_copying) = (None, false);
    }

    /// Whether a fault has hit a write or a sync of the present process.
    fn has_failed(&self) -> bool {
        self.disk.lock().has_failed
    }

    /// Whether an injected crash has occurred.
    pub(in crate::disk) fn is_down(&self) -> bool {
        self.disk.lock().is_down
    }

    fn file(&self, content: usize) -> Box<dyn RawFile> {
        Box::new(SimFile {
            disk: Arc::clone(&self.disk),
            process: self.process,
            content,
        })
    }
}

#[cfg(test)]
impl SimFiles {
    /// Leaves space for `bytes` from now on. If `is_copying`, overwriting takes space too.
    pub(in crate::disk) fn leave_space(&self, bytes: u64, is_copying: bool) {
        let mut disk = self.disk.lock();
        disk.capacity = Some(disk.used() + bytes);
        disk.is_copying = is_copying;
    }

    /// Removes the limit of space.
    pub(in crate::disk) fn lift_capacity(&self) {
        self.disk.lock().capacity = None;
    }

    /// Number of operations so far.
    pub(in crate::disk) fn operations(&self) -> u64 {
        self.disk.lock().operations
    }
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}
