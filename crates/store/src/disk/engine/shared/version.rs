//! A version: the memtables and runs that hold the keys of a store.
//!
//! Invariant: a published version keeps its memtables and runs. A freeze, a flush or a compaction
//! publishes a new version instead.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::disk::memtable::view::MemtableView;
use crate::disk::memtable::{Memtable, SharedMemtable};
use crate::disk::meters::records::Records;
use crate::disk::run::Run;
use crate::disk::run::merge_iter::KeySource;
use crate::state::checkpoint::Image;
use headcount_model::ErasedTenants;

/// A version: the memtables and runs of the last commit.
#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) memtable: Arc<SharedMemtable>,
    /// A full memtable that is being flushed.
    pub(crate) frozen: Option<Arc<SharedMemtable>>,
    pub(crate) runs: Vec<Arc<Run>>,
    /// The generation of [`CountCache`](super::count_cache::CountCache).
    pub(crate) generation: u64,
}

impl Version {
    /// The version of a store whose journal is empty.
    pub(crate) fn of_runs(runs: Vec<Arc<Run>>, memtable: Memtable) -> Self {
        Self {
            memtable: Arc::new(RwLock::new(memtable)),
            frozen: None,
            runs,
            generation: 0,
        }
    }

    /// The memtable, and the frozen one if there is one.
    pub(crate) fn memtables(&self) -> impl Iterator<Item = &Arc<SharedMemtable>> {
        std::iter::once(&self.memtable).chain(&self.frozen)
    }

    /// Merge sources for this version's runs and for the given `views` of its memtables.
    pub(crate) fn sources(&self, views: &[MemtableView]) -> Vec<KeySource> {
        let in_memory = views.iter().map(|view| KeySource::memory(view.sorted()));
        in_memory
            .chain(self.runs.iter().cloned().map(KeySource::run))
            .collect()
    }

    /// All current records. Records that `erased` hides are filtered from memtables, but not runs.
    pub(crate) fn records(&self, erased: &ErasedTenants) -> Records {
        let excerpts = self
            .memtables()
            .map(|memtable| memtable.read().meters.excerpt(erased));
        Records::new(self.runs.clone(), excerpts.collect())
    }

    /// Calls `work` with the read-locked memtables, newest first. Only the writer may call this:
    /// any other thread would block commits.
    pub(crate) fn with_memtables<T>(&self, work: impl FnOnce(&[&Memtable]) -> T) -> T {
        let guards = Vec::from_iter(self.memtables().map(|memtable| memtable.read()));
        work(&Vec::from_iter(guards.iter().map(|guard| &**guard)))
    }
}

/// A flush that is due or running.
pub(crate) struct Flush {
    pub(crate) memtable: Arc<SharedMemtable>,
    pub(crate) image: Image,
    /// The first segment to remove after the flush.
    pub(crate) first_segment: u64,
    /// The first segment to keep.
    pub(crate) next_segment: u64,
}
