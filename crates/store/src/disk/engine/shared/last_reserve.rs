//! The last reserve: a small preallocated file, released for the writes that recover a full disk.
//!
//! Invariant: its space is lent only to an erasure, a purge, a backup or startup, and the unused
//! part is reallocated immediately. So neither posts nor other programs can take the space.
//!
//! The ordinary [reserve](super::disk_space) is not enough: a flush uses it up before anybody
//! notices the full disk. For the same reason the last reserve survives a clean shutdown.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;

use super::SharedEngine;
use crate::StoreError;
use crate::disk::files::file_kind::RESERVE_FAMILY;
use crate::fs::vfs::TEMPORARY;

/// The unit in which most file systems allocate space, in bytes.
pub(crate) const PAGE_BYTES: u64 = 4096;

fn name() -> String {
    format!("{RESERVE_FAMILY}last{TEMPORARY}")
}

impl SharedEngine {
    /// Runs `work`. If it runs out of disk space, retries it with the last reserve released.
    pub(crate) fn or_in_last_reserve<T>(
        &self,
        mut work: impl FnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match work() {
            Err(error) if error.is_full() => self.in_last_reserve(work),
            done => done,
        }
    }

    /// Runs `work` while the space of the last reserve is free.
    pub(crate) fn in_last_reserve<T>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        {
            let mut borrowers = self.last_reserve.borrowers.lock();
            self.discard(&name())?;
            *borrowers += 1;
        }
        let done = work();
        let mut borrowers = self.last_reserve.borrowers.lock();
        *borrowers -= 1;
        if *borrowers == 0 && done.as_ref().err().is_none_or(StoreError::is_full) {
            self.allocate_last_reserve()?;
        }
        done
    }

    /// Refills the last reserve as far as free space allows. Returns `false`, and does nothing,
    /// while the reserve is lent.
    pub(crate) fn fill_last_reserve(&self) -> Result<bool, StoreError> {
        let borrowers = self.last_reserve.borrowers.lock();
        let is_short = self.last_reserve_bytes() < self.options.last_reserve_bytes();
        if *borrowers == 0 && is_short && self.has_space(PAGE_BYTES)? {
            self.discard(&name())?;
            self.allocate_last_reserve()?;
        }
        Ok(*borrowers == 0)
    }

    /// The size of the last reserve in bytes.
    pub(crate) fn last_reserve_bytes(&self) -> u64 {
        self.last_reserve.bytes.load(Ordering::Acquire)
    }

    /// Allocates as much of the last reserve as fits. Its file must not exist.
    fn allocate_last_reserve(&self) -> Result<(), StoreError> {
        let free = self.files.free_space()?.unwrap_or(u64::MAX);
        let mut bytes = self.options.last_reserve_bytes().min(free);
        // A quota or a file size limit is detected only by trying to allocate.
        while bytes > 0 {
            match self.allocate(&name(), bytes) {
                Ok(()) => break,
                Err(StoreError::Io(error)) if error.source.kind() == ErrorKind::FileTooLarge => {}
                Err(error) if error.is_full() => {}
                Err(error) => return Err(error),
            }
            bytes = (bytes - bytes.div_ceil(8)) / PAGE_BYTES * PAGE_BYTES;
        }
        self.last_reserve.bytes.store(bytes, Ordering::Release);
        Ok(())
    }
}
