//! Writes the commits that are only in the journal as one run and one checkpoint.
//!
//! Invariant: with the runs of their version, these two files are the store at one commit. The run
//! has no key that is hidden by an erasure as of that commit.
//!
//! A flush cannot do this: it writes one memtable as of its freeze, with the keys of tenants that
//! were erased while it waited for space.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::shared::SharedEngine;
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::memtable::ledger::Ledger;
use crate::disk::memtable::view::MemtableView;
use crate::disk::meters::write::Inputs;
use crate::disk::run::Run;
use crate::disk::run::filters::Filters;
use crate::disk::run::merge_iter::{KeySource, MergeIter};
use crate::disk::run::writer::RunWriter;
use crate::disk::{FLUSH_BYTES, RUN_KEY_BYTES_MAX};
use crate::fs::vfs::Files;
use crate::state::checkpoint::Image;
use crate::{StoreError, TenantNumber};
use headcount_model::Horizon;

/// Bytes of a group in a block, in addition to its name and its hashes.
const GROUP_BYTES_MAX: u64 = 6;

/// The keys of both memtables, and the committed state, as of one commit.
pub(crate) struct Unflushed {
    pub(crate) image: Image,
    memtables: Vec<MemtableView>,
    ledger: Ledger,
    meters: Vec<Excerpt>,
    /// The number of keys that no mark hides.
    pub(crate) keys: u64,
    /// An approximate upper bound on the bytes of group names, rows and the checkpoint.
    pub(crate) other_bytes: u64,
}

impl Unflushed {
    /// Captures the unflushed data as of the last commit.
    pub(crate) fn of(shared: &SharedEngine) -> Self {
        let committed = shared.committed.read();
        let version = shared.version();
        let sample = size_of_val(committed.distinct_tenants().hashes()) as u64;
        let checkpoint = shared.checkpoint_bytes.load(Ordering::Relaxed);
        let mut other_bytes = checkpoint + sample + FLUSH_BYTES;
        let mut keys = 0;
        let mut ledger = Ledger::default();
        let mut meters = Vec::new();
        for memtable in version.memtables() {
            let memtable = memtable.read();
            let tenants = &memtable.tenants;
            ledger.absorb(&memtable.ledger);
            let readings = memtable.meters.excerpt(committed.erased());
            other_bytes += readings.run_bytes as u64;
            meters.push(readings);
            for (number, name) in (0..).map(TenantNumber).zip(tenants.names()) {
                if !committed.erased().hides(name) {
                    keys += tenants.count_of(number);
                    other_bytes += name.as_str().len() as u64 + GROUP_BYTES_MAX;
                }
            }
        }
        let rows = ledger
            .rows()
            .filter(|(group, _)| !committed.erased().hides(group));
        other_bytes += rows.count() as u64 * RUN_KEY_BYTES_MAX;
        Self {
            ledger,
            meters,
            image: Image::of(&committed, shared.commit.load(Ordering::Acquire)),
            memtables: version.memtables().map(MemtableView::of).collect(),
            keys,
            other_bytes,
        }
    }

    /// Writes the keys as the run `number`, unless there are none.
    pub(crate) fn write_run(
        &self,
        files: Arc<dyn Files>,
        number: u64,
        filters: &Filters,
    ) -> Result<Option<Run>, StoreError> {
        if self.keys == 0 && self.meters.iter().all(Excerpt::is_empty) {
            return Ok(None);
        }
        let sorted = |view: &MemtableView| KeySource::memory(view.sorted());
        let mut merged = MergeIter::new(self.memtables.iter().map(sorted).collect())?;
        let mut writer = RunWriter::create(files, number, filters.make(self.keys))?;
        let mut hashes = Vec::new();
        while let Some(group) = merged.next(&mut hashes)? {
            if !self.image.committed.erased().hides(group) {
                writer.push(group, &hashes)?;
            }
        }
        self.ledger
            .write(&mut writer, self.image.committed.erased())?;
        let readings = Inputs {
            runs: &[],
            memory: &self.meters,
            erased: self.image.committed.erased(),
            purged_before: Horizon::NONE,
            spared_bytes: 0,
        };
        readings.write(&mut writer)?;
        writer.finish().map(Some)
    }
}
