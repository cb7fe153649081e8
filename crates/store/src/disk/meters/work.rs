//! Counts the rows that a read processes, so that a long read can be moved to its own queue or be
//! cancelled.
//!
//! Invariant: a read checks whether to give up about every thousand rows, or at the chunk's end.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::StoreError;

/// Gets the number of rows that were read so far, and tells whether to give up.
pub(crate) type GivesUp<'g> = &'g (dyn Fn(u64) -> bool + Sync);

/// The rows between two calls of [`GivesUp`].
const ROWS_BETWEEN_CHECKS: u64 = 1 << 10;

/// Why a read ended without an answer.
pub(super) enum ReadStop {
    GaveUp,
    /// A scan has reached a memory limit. The caller that set the limit handles this.
    Overflow,
    Failed(StoreError),
}

impl From<StoreError> for ReadStop {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// See the module documentation.
pub(super) struct Work<'w> {
    rows: AtomicU64,
    gives_up: GivesUp<'w>,
    /// The threads that decode one tenant's lines; 0 for the calling thread.
    pub(super) threads: usize,
}

impl<'w> Work<'w> {
    pub(super) fn new(gives_up: GivesUp<'w>) -> Self {
        Self {
            rows: AtomicU64::new(0),
            gives_up,
            threads: 0,
        }
    }

    /// Gives up unless the read may be as long as it likes. Only such reads have the memory of a
    /// long scan, since few of them run at a time.
    pub(super) fn require_long_scan(&self) -> Result<(), ReadStop> {
        (!(self.gives_up)(u64::MAX)).ok_or(ReadStop::GaveUp)
    }

    /// The rows that were read so far.
    pub(super) fn rows(&self) -> u64 {
        self.rows.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn count(&self, rows: usize) -> Result<(), ReadStop> {
        let before = self.rows.fetch_add(rows as u64, Ordering::Relaxed);
        let after = before + rows as u64;
        if after / ROWS_BETWEEN_CHECKS > before / ROWS_BETWEEN_CHECKS && (self.gives_up)(after) {
            return Err(ReadStop::GaveUp);
        }
        Ok(())
    }
}
