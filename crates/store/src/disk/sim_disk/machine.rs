//! A disk of a simulated machine, and the store on it without threads of its own.
//!
//! Invariant: only the last process that opened the store can change the disk. What happens depends
//! only on the calls of the owner.

use std::sync::Arc;

use super::{DiskFault, Random, SimFiles};
use crate::StoreError;
use crate::disk::engine::background::{compaction_thread, flush};
use crate::disk::engine::shared::{Background, SharedEngine};
use crate::disk::engine::writer::BACKGROUND;
use crate::disk::{DiskOptions, DiskReader, DiskStore};
use crate::fs::vfs::Files;

/// The disk of a simulated machine. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk(SimFiles);

impl Default for SimDisk {
    fn default() -> Self {
        Self(SimFiles::new())
    }
}

impl SimDisk {
    /// Opens the store as a new process. Its flushes and compactions run when
    /// [`DiskReader::step`] is called, or when something waits for them.
    ///
    /// # Errors
    /// Any [`StoreError`].
    pub fn open(&self, options: DiskOptions) -> Result<DiskStore, StoreError> {
        let files = Arc::new(self.0.of_new_process());
        DiskStore::recover_files(files, None, options, Background::Waiters)
    }

    /// Opens the store as a new process, like a real one: `spawn` starts its two threads.
    ///
    /// # Errors
    /// Any [`StoreError`].
    pub fn open_with_threads(
        &self,
        options: DiskOptions,
        mut spawn: impl FnMut(Box<dyn FnOnce() + Send>),
    ) -> Result<DiskStore, StoreError> {
        let files = Arc::new(self.0.of_new_process());
        let store = DiskStore::recover_files(files, None, options, Background::Threads)?;
        for (task, work) in BACKGROUND {
            let shared = Arc::clone(&store.shared);
            spawn(Box::new(move || shared.watched(task, work)));
        }
        Ok(store)
    }

    /// Copies the disk as it is at this moment, as a snapshot of a running machine does.
    pub fn copy(&self) -> Self {
        Self(self.0.copy())
    }

    /// Kills the process that uses the disk, and returns the names and contents of the files.
    ///
    /// # Errors
    /// An injected fault.
    pub fn files(&self) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        let files: &dyn Files = &self.0.of_new_process();
        let read = |name: String| Ok((name.clone(), files.open_file(&name)?.read_all(u64::MAX)?));
        files.names()?.into_iter().map(read).collect()
    }

    /// Kills the process that uses the disk. What it has written can still be read.
    pub fn kill(&self) {
        self.0.of_new_process();
    }

    /// Cuts the power of the machine and restarts it. A random part of what was not synced is lost.
    pub fn crash(&self, seed: u64) {
        self.kill();
        self.0.crash(&mut Random(seed));
    }

    /// Injects a fault at the operation that is `after` operations ahead. Removes any earlier fault
    /// and limit of space.
    pub fn inject(&self, fault: DiskFault, after: u64) {
        self.0.inject(Some((fault, after)));
    }

    /// Removes all faults and limits of space.
    pub fn repair(&self) {
        self.0.inject(None);
    }

    /// Flips a bit of one run, if there is one: the medium rots.
    pub fn rot(&self, seed: u64) -> bool {
        self.0.rot(&mut Random(seed))
    }

    /// Whether an injected fault has hit a write or a sync of the present process.
    pub fn has_failed(&self) -> bool {
        self.0.has_failed()
    }

    /// Whether an injected [`DiskFault::Crash`] has happened.
    pub fn is_down(&self) -> bool {
        self.0.is_down()
    }
}

impl DiskReader {
    /// Does the background work that is due in a store of [`SimDisk::open`].
    pub fn step(&self) {
        step(&self.shared);
    }
}

/// Does the flush and the compaction that are due.
pub(in crate::disk) fn step(shared: &SharedEngine) {
    flush::step(shared);
    compaction_thread::step(shared);
}
