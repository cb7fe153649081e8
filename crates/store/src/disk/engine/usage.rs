//! Begins scans of the last commit.
//!
//! Invariant: a scan reads the runs and the memtables as they were at one commit. An error poisons
//! the store, as that of any read does.

use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::shared::{Background, Shared, Version};
use crate::StoreError;
use crate::disk::memtable::view::MemtableView;
use crate::disk::scan::plan::{Plan, Sizes};
use crate::disk::scan::worker::THREADS_MAX;
use crate::usage::{Scan, UsageOf};

/// The most sightings of a scan that runs at once: about a millisecond.
const SHORT_SIGHTINGS_MAX: u64 = 1 << 16;

/// The keys of one commit.
pub(crate) struct ScannedCommit {
    shared: Arc<Shared>,
    version: Arc<Version>,
    memtables: Vec<MemtableView>,
}

impl ScannedCommit {
    /// The last commit. The committed state must be locked.
    pub(crate) fn of(shared: &Arc<Shared>) -> Self {
        let version = shared.version();
        let memtables = [Some(&version.memtable), version.frozen.as_ref()];
        Self {
            shared: Arc::clone(shared),
            memtables: Vec::from_iter(memtables.into_iter().flatten().map(MemtableView::of)),
            version,
        }
    }

    /// Plans a scan, and runs it if it is short.
    pub(crate) fn begin(self, asked: UsageOf, sizes: Sizes) -> Result<Scan, StoreError> {
        let shared = self.shared;
        let keys = (&self.version.runs[..], self.memtables);
        let plan = Plan::new(asked, keys, &shared.usage_cache, sizes)?;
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
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let run = Box::new(move |flag: &AtomicBool| run(processors.min(THREADS_MAX), flag));
        Ok(Scan::Long { sightings, run })
    }
}
