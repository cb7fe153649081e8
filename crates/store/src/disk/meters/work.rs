//! Counts the rows that a read processes, so that a long read can be moved to its own queue or be
//! cancelled.
//!
//! Invariant: a read checks whether to give up about every thousand rows, or at the chunk's end.

use crate::StoreError;

/// Gets the number of rows that were read so far, and tells whether to give up.
pub(crate) type GivesUp<'g> = &'g dyn Fn(u64) -> bool;

/// The rows between two calls of [`GivesUp`].
const ROWS_BETWEEN_CHECKS: u64 = 1 << 10;

/// Why a read ended without an answer.
pub(super) enum Stop {
    GaveUp,
    Failed(StoreError),
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// See the module documentation.
pub(super) struct Work<'w> {
    rows: u64,
    gives_up: GivesUp<'w>,
}

impl<'w> Work<'w> {
    pub(super) fn new(gives_up: GivesUp<'w>) -> Self {
        Self { rows: 0, gives_up }
    }

    #[inline]
    pub(super) fn count(&mut self, rows: usize) -> Result<(), Stop> {
        let checks = self.rows / ROWS_BETWEEN_CHECKS;
        self.rows += rows as u64;
        match self.rows / ROWS_BETWEEN_CHECKS > checks && (self.gives_up)(self.rows) {
            true => Err(Stop::GaveUp),
            false => Ok(()),
        }
    }
}
