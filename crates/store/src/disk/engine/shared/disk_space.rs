//! Disk space: handles a full disk and detects when it has space again.
//!
//! Invariant: while the store is full, it commits only erasure marks (tenant tombstones) and no
//! thread waits for space. An operation that found no space is undone, and earlier commits can be
//! read.
//!
//! The store is *full* from the moment that a commit or a flush finds no space. It stops being full
//! when no flush waits for space, the *reserve* is complete, and the space that the next commit may
//! need can be allocated. This is tried every
//! [`DiskOptions::space_check_interval`](crate::disk::DiskOptions). So once the store is not full
//! any more, it has space for a while, and does not alternate between accepting and rejecting
//! items.
//!
//! The reserve is a file of at most [`RESERVE_BYTES_MAX`] without content. A flush that finds no
//! space releases it, once: the commits in the journal then become a run, and their segment becomes
//! the space of the next one. Without the reserve, a small disk that is filled by the journal could
//! wait forever for space that only a flush frees. Startup and a clean shutdown release the reserve
//! too, for their own writes, and so do erasures and purges that need more than the [last
//! reserve](super::last_reserve).
//!
//! A compaction takes much space for a while and does not free space for others, so it waits (see
//! [`crate::disk::engine::background::compaction`]).

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::SharedEngine;
use crate::StoreError;
use crate::disk::files::file_kind::RESERVE_FAMILY;
use crate::disk::sorter::Scratch;
use crate::fs::vfs::{Files, TEMPORARY};

/// Maximum size of the reserve in bytes.
pub(crate) const RESERVE_BYTES_MAX: u64 = 8 << 20;

/// Multiple of [`DiskOptions::journal_ahead_bytes`](crate::disk::DiskOptions) that must fit in
/// addition to the reserve before the store stops being full: for a new segment, and for the first
/// records after its zeros.
const AHEADS_TRIED: u64 = 2;

/// Returns the file name of the reserve.
pub(crate) fn reserve_name() -> String {
    format!("{RESERVE_FAMILY}reserve{TEMPORARY}")
}

/// Returns the name of a file that is made to test for space and is removed at once.
fn trial_name() -> String {
    format!("{RESERVE_FAMILY}trial{TEMPORARY}")
}

impl SharedEngine {
    /// Whether the store is full.
    pub(crate) fn is_full(&self) -> bool {
        self.disk_space.is_full.load(Ordering::Acquire)
    }

    /// Returns the first [`StoreError::Full`] while the store is full.
    pub(crate) fn check_space(&self) -> Result<(), StoreError> {
        if !self.is_full() {
            return Ok(());
        }
        let cause = self.disk_space.cause.lock();
        cause.as_ref().map_or(Ok(()), |why| Err(why.clone()))
    }

    /// Marks the store as full. The caller must wake the threads that wait for a change.
    pub(crate) fn note_full(&self, error: &StoreError) {
        let mut cause = self.disk_space.cause.lock();
        if cause.is_none() {
            tracing::error!(
                %error,
                "disk is full; rejecting writes until there is room, reads continue"
            );
            *cause = Some(error.clone());
        }
        self.disk_space.is_full.store(true, Ordering::Release);
    }

    fn note_space(&self) {
        // A flush that started to wait since then keeps the store full.
        let state = self.state();
        if state.flush_waits {
            return;
        }
        *self.disk_space.cause.lock() = None;
        self.disk_space.is_full.store(false, Ordering::Release);
        tracing::info!("disk has room again; accepting writes");
    }

    /// Whether the file system reports at least `bytes` of free space. A quota can still reject
    /// writes.
    pub(crate) fn has_space(&self, bytes: u64) -> Result<bool, StoreError> {
        let free = self.files.free_space()?;
        Ok(free.is_none_or(|free| free >= bytes))
    }

    /// The scratch space for external sorts.
    pub(crate) fn scratch(&self) -> Scratch {
        if self.is_read_only {
            return Scratch::of_system();
        }
        Scratch::new(Arc::clone(&self.files), self.options.reserve_bytes())
    }

    /// Bytes that a flush of this number of keys needs, and the reserve.
    pub(crate) fn flush_bytes(&self, keys: u64) -> u64 {
        let checkpoint = self.checkpoint_bytes.load(Ordering::Relaxed);
        let files = keys * crate::disk::RUN_KEY_BYTES_MAX + checkpoint + crate::disk::FLUSH_BYTES;
        files.saturating_add(self.options.reserve_bytes())
    }

    /// Allocates the reserve, unless it exists.
    pub(crate) fn take_reserve(&self) -> Result<(), StoreError> {
        let bytes = self.reserve_missing();
        if bytes == 0 {
            return Ok(());
        }
        match self.allocate(&reserve_name(), bytes) {
            Err(StoreError::Io(error)) if error.source.kind() == ErrorKind::FileTooLarge => {
                // Files of this size are not possible at all. Operations that reach that limit fail
                // with an ordinary error.
                self.disk_space
                    .has_no_reserve
                    .store(true, Ordering::Release);
                self.discard(&reserve_name())
            }
            done => {
                done?;
                self.disk_space
                    .reserve_bytes
                    .store(bytes, Ordering::Release);
                Ok(())
            }
        }
    }

    /// Number of bytes that are missing from the reserve.
    fn reserve_missing(&self) -> u64 {
        let held = self.disk_space.reserve_bytes.load(Ordering::Acquire);
        if held > 0 || self.disk_space.has_no_reserve.load(Ordering::Acquire) {
            0
        } else {
            self.options.reserve_bytes()
        }
    }

    /// Releases the reserve. Returns whether there was one.
    pub(crate) fn release_reserve(&self) -> Result<bool, StoreError> {
        if self.disk_space.reserve_bytes.swap(0, Ordering::AcqRel) == 0 {
            return Ok(false);
        }
        self.discard(&reserve_name())?;
        Ok(true)
    }

    /// Checks whether there is space again. If so, the store is not full any more.
    pub(crate) fn try_recover_space(&self) -> Result<(), StoreError> {
        // Space borrowed from the last reserve does not count as free.
        if !self.fill_last_reserve()? {
            return Ok(());
        }
        let beside = AHEADS_TRIED.saturating_mul(self.options.journal_ahead_bytes);
        if !self.has_space(self.reserve_missing().saturating_add(beside))? {
            return Ok(());
        }
        let tried = self.take_reserve().and_then(|()| {
            self.allocate(&trial_name(), beside)?;
            self.discard(&trial_name())
        });
        match tried {
            Ok(()) => self.note_space(),
            Err(error) if error.is_full() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Makes a file of `bytes` without content. If there is no space for it, makes none.
    pub(crate) fn allocate(&self, name: &str, bytes: u64) -> Result<(), StoreError> {
        self.check_dir()?;
        self.or_discard(name, || self.files.create_file(name)?.allocate(bytes))
    }

    /// Runs `work`, which makes the file `name`. If it finds no space, removes that file.
    pub(crate) fn or_discard<T>(
        &self,
        name: &str,
        work: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let done = work();
        if done.as_ref().is_err_and(StoreError::is_full) {
            self.discard(name)?;
        }
        done
    }

    /// Removes a file that is not part of the store, if it exists.
    pub(crate) fn discard(&self, name: &str) -> Result<(), StoreError> {
        self.check_dir()?;
        let files: &dyn Files = &*self.files;
        files.remove_if_there(name)
    }
}
