//! Starts the scans of the last commit that count distinct ids, or look up many of them.
//!
//! Invariant: a scan reads the runs and the memtables as they were at one commit. An error poisons
//! the store, like any read error.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::disk::engine::shared::{Background, SharedEngine, Version};
use crate::disk::memtable::view::MemtableView;
use crate::disk::scan::look_up::look_up;
use crate::disk::scan::plan::THREADS_MAX;
use crate::disk::scan::plan::{ScanPlan, ScanSource, Sizes};
use crate::usage::{Scan, UsageOf};
use crate::util::threads::PROCESSORS;
use crate::{CommittedState, StoreError};
use headcount_model::{AskedItems, ErasedTenants, FoundItems};

/// The most sightings that a scan reads without queuing: about a millisecond.
const SHORT_SIGHTINGS_MAX: u64 = 1 << 16;

/// The keys of one commit.
pub(crate) struct ScannedCommit {
    shared: Arc<SharedEngine>,
    version: Arc<Version>,
    memtables: Vec<MemtableView>,
    erased: Arc<ErasedTenants>,
    reopenings: u64,
}

impl ScannedCommit {
    /// Captures the last commit. The committed state must be locked.
    pub(crate) fn of(shared: &Arc<SharedEngine>, committed: &CommittedState) -> Self {
        let version = shared.version();
        Self {
            shared: Arc::clone(shared),
            memtables: version.memtables().map(MemtableView::of).collect(),
            erased: Arc::clone(committed.erased()),
            reopenings: committed.reopenings,
            version,
        }
    }

    /// Looks up items. That is a long scan if it reads events from the disk.
    pub(crate) fn look_up(self, mut asked: AskedItems) -> Result<Scan<FoundItems>, StoreError> {
        asked.retain(|tenant, _| !self.erased.hides(tenant));
        let is_long = (asked.values().flat_map(|ids| ids.values())).any(Option::is_some)
            && !self.version.runs.is_empty()
            && self.shared.background == Background::Threads;
        let run = move |is_cancelled: &AtomicBool| {
            let found = look_up(&asked, &self.memtables, &self.version.runs, is_cancelled);
            found.inspect_err(|error| self.shared.fail(error.clone()))
        };
        Ok(if is_long {
            // The size is not estimated, so the scan waits for its turn and is never refused.
            let sightings = 0;
            let run = Box::new(run);
            Scan::Long { sightings, run }
        } else {
            Scan::Done(run(&AtomicBool::new(false))?.unwrap_or_default())
        })
    }

    /// Plans a scan, and runs it if it is short.
    pub(crate) fn begin(self, asked: UsageOf, sizes: Sizes) -> Result<Scan, StoreError> {
        let shared = self.shared;
        let source = ScanSource {
            runs: &self.version.runs,
            memtables: self.memtables,
            erased: &self.erased,
            reopenings: self.reopenings,
        };
        let plan = ScanPlan::new(asked, source, &shared.usage_cache, sizes, shared.scratch())?;
        let sightings = plan.sightings();
        // Another thread would make a simulation depend on its timing.
        let is_long = sightings > SHORT_SIGHTINGS_MAX && shared.background == Background::Threads;
        let run = move |threads, is_cancelled: &AtomicBool| {
            let found = plan.run(threads, is_cancelled);
            let found = found.inspect_err(|error| shared.fail(error.clone()))?;
            Ok(found.inspect(|found| plan.remember(found, &shared.usage_cache)))
        };
        if !is_long {
            return Ok(Scan::Done(
                run(0, &AtomicBool::new(false))?.unwrap_or_default(),
            ));
        }
        let run = Box::new(move |flag: &AtomicBool| run(THREADS_MAX.min(*PROCESSORS), flag));
        Ok(Scan::Long { sightings, run })
    }
}
