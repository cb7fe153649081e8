//! The state of a purge, which the writer requests and the compaction thread carries out.
//!
//! Invariant: this state is only in memory, so a restart forgets the request.

use crate::StoreError;
use headcount_model::{ErasedTenants, PurgeProgress};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PurgeStage {
    #[default]
    Idle,
    Rewriting,
    /// Readers still use files that were replaced.
    Removing,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ReadingsPurge {
    /// None has begun, or the last one has failed.
    #[default]
    Absent,
    /// Asked for by the request with this number.
    Due(u64),
    Merged,
}

/// The state of the purge of a store.
#[derive(Debug, Default)]
pub(crate) struct Purge {
    pub(crate) stage: PurgeStage,
    /// The number of requests so far. A step cannot complete a request made after the step began.
    pub(crate) requests: u64,
    /// The tenants whose erasure marks are dropped too.
    pub(crate) reopening: ErasedTenants,
    pub(crate) readings: ReadingsPurge,
    /// Whether the ingest that was open at the last request is still open.
    pub(crate) awaits_ingest: bool,
    /// Whether the next step needs the space of replaced files that readers still use.
    pub(crate) awaits_readers: bool,
    /// The number of keys in the runs that are still to be rewritten.
    pub(crate) keys_left: u64,
    pub(crate) problem: Option<String>,
    /// Whether the last problem was a lack of disk space.
    lacks_space: bool,
}

impl Purge {
    pub(crate) fn is_due(&self) -> bool {
        self.stage == PurgeStage::Rewriting && !self.awaits_ingest && !self.awaits_readers
    }

    /// A number that rises when a purge is requested, and when its runs are rewritten.
    pub(crate) fn steps(&self) -> u64 {
        2 * self.requests + u64::from(self.stage != PurgeStage::Rewriting)
    }

    /// Notes that no replaced file is left.
    pub(crate) fn note_removed(&mut self) {
        self.awaits_readers = false;
        if self.stage == PurgeStage::Removing {
            self.stage = PurgeStage::Idle;
        }
    }

    pub(crate) fn progress(&self, has_erased: bool) -> PurgeProgress {
        // A purge interrupted by a restart must not look finished.
        if has_erased && self.requests == 0 {
            return PurgeProgress::failed("no purge has run since its start".to_owned());
        }
        PurgeProgress {
            running: self.stage != PurgeStage::Idle,
            keys_left: self.keys_left,
            problem: self.problem.clone(),
            lacks_space: self.problem.is_some() && self.lacks_space,
            readings: self.readings != ReadingsPurge::Absent,
        }
    }

    pub(crate) fn end(&mut self, error: Option<&StoreError>) {
        *self = Self {
            stage: PurgeStage::Removing,
            requests: self.requests,
            readings: match self.readings {
                ReadingsPurge::Due(_) => ReadingsPurge::Absent,
                ended => ended,
            },
            problem: error.map(StoreError::to_string),
            lacks_space: error.is_some_and(StoreError::is_full),
            ..Self::default()
        };
    }
}
