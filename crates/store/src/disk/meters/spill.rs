//! Spills readings to temporary runs and merges the runs into one. Used by an ingest, and to build
//! the lines (signed entries by time) of a store that lacks them.
//!
//! Invariant: no manifest lists the temporary runs, so none survives a crash or a drop.
//!
//! This reuses the engine's flush and compaction, not the
//! [`HashSorter`](crate::disk::sorter::HashSorter): records, lines and summaries have different
//! orders, and rows with equal keys must be combined.

use std::sync::Arc;

use super::records::Records;
use super::write::Inputs;
use crate::StoreError;
use crate::disk::memtable::meters::Meters;
use crate::disk::run::filters::RunFilter;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run};
use crate::fs::vfs::Files;
use headcount_model::{ErasedTenants, Horizon};

/// Number of runs at which the smallest are compacted into one.
pub(crate) const RUNS_MAX: usize = 16;

/// Where and when a spill writes runs.
pub(crate) struct SpillConfig<'r> {
    pub(crate) files: &'r Arc<dyn Files>,
    pub(crate) take_number: &'r dyn Fn() -> Result<u64, StoreError>,
    pub(crate) bytes_max: usize,
}

/// See the module documentation.
#[derive(Default)]
pub(crate) struct Spill {
    pub(crate) memory: Meters,
    runs: Vec<Arc<Run>>,
}

impl Spill {
    pub(crate) fn is_empty(&self) -> bool {
        self.memory.is_empty() && self.runs.is_empty()
    }

    /// Flushes the buffered readings to a run once they reach `bytes_max`.
    pub(crate) fn flush_if_full(&mut self, config: &SpillConfig<'_>) -> Result<(), StoreError> {
        if self.memory.bytes() < config.bytes_max {
            return Ok(());
        }
        let mut part = Self {
            memory: std::mem::take(&mut self.memory),
            runs: Vec::new(),
        };
        if self.runs.len() >= RUNS_MAX {
            self.runs
                .sort_by_key(|run| std::cmp::Reverse(run.disk_bytes()));
            // Beyond the two smallest, a run is merged only if the output is at least twice its
            // size.
            let mut bytes = 0;
            while let Some(run) =
                (self.runs).pop_if(|run| part.runs.len() < 2 || run.disk_bytes() <= bytes)
            {
                bytes += run.disk_bytes();
                part.runs.push(run);
            }
        }
        let number = (config.take_number)()?;
        let writer = RunWriter::create(Arc::clone(config.files), number, RunFilter::new(0));
        let written =
            writer.and_then(|mut writer| part.write(&mut writer).and_then(|()| writer.finish()));
        if written.as_ref().is_err_and(StoreError::is_full) {
            config.files.remove_if_there(&run::name(number))?;
        }
        let run = written?;
        run.retire();
        self.runs.push(Arc::new(run));
        Ok(())
    }

    /// Appends all its rows to a run.
    pub(crate) fn write(self, output: &mut RunWriter) -> Result<(), StoreError> {
        let erased = &ErasedTenants::default();
        let inputs = Inputs {
            runs: &self.runs,
            memory: &[self.memory.excerpt(erased)],
            erased,
            purged_before: Horizon::NONE,
            spared_bytes: 0,
        };
        inputs.write(output)
    }

    pub(crate) fn into_records(self) -> Records {
        let memory = self.memory.excerpt(&ErasedTenants::default());
        Records::new(self.runs, vec![memory])
    }
}
