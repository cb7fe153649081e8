//! The state that recovery reads from disk, from which the shared state is built.
//!
//! Invariant: no other thread sees this state yet, so migrations change it in place.

use std::sync::Arc;

use super::version::{Flush, Version};
use crate::disk::files::manifest::Manifest;
use crate::disk::memtable::Memtable;
use crate::disk::run::filters::Filters;
use crate::disk::run::{Run, kinds};
use crate::{CommittedState, StoreError};

/// The state of an opened store: all that its manifest and its journal contain.
pub(crate) struct Recovered {
    pub(crate) manifest: Manifest,
    pub(crate) committed: CommittedState,
    pub(crate) version: Version,
    pub(crate) filters: Filters,
    /// The flush of all segments but the last, if there are several.
    pub(crate) flush: Option<Flush>,
}

impl Recovered {
    /// Sets the totals to those of the keys that no mark hides.
    pub(crate) fn count_visible(&mut self) -> Result<(), StoreError> {
        let erased = self.committed.erased();
        let mut totals = kinds::visible(&self.version.runs, erased)?;
        for memtable in self.version.memtables() {
            totals += memtable.read().tenants.totals(|group| !erased.hides(group));
        }
        self.committed.totals = totals;
        if let Some(Flush {
            image, memtable, ..
        }) = &mut self.flush
        {
            let erased = image.committed.erased();
            let mut totals = kinds::visible(&self.version.runs, erased)?;
            totals += memtable.read().tenants.totals(|group| !erased.hides(group));
            image.committed.totals = totals;
        }
        Ok(())
    }

    /// The state of a store whose journal is empty.
    pub(crate) fn without_journal(
        manifest: Manifest,
        committed: CommittedState,
        runs: Vec<Arc<Run>>,
        filters: Filters,
    ) -> Self {
        let memtable = Memtable::with_capacity(0, 0);
        Self {
            manifest,
            committed,
            version: Version::of_runs(runs, memtable),
            filters,
            flush: None,
        }
    }
}
