//! More readings than fit into memory, on their way into one run: those of an ingest, or the
//! tallies of a salvaged store.
//!
//! Invariant: no manifest contains its runs, so nothing of them remains after a crash or a drop.

use std::sync::Arc;

use super::records::Records;
use crate::StoreError;
use crate::disk::memtable::meters::Meters;
use crate::disk::run::filters::RunFilter;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run};
use crate::fs::vfs::Files;
use headcount_model::ErasedTenants;

/// Number of runs at which the smallest are compacted into one.
pub(crate) const RUNS_MAX: usize = 16;

/// Where and when a spill writes runs.
pub(crate) struct Room<'r> {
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

    /// Writes what it has in memory as a run, if that is too much.
    pub(crate) fn make_room(&mut self, room: &Room<'_>) -> Result<(), StoreError> {
        if self.memory.bytes() < room.bytes_max {
            return Ok(());
        }
        let mut part = Self {
            memory: std::mem::take(&mut self.memory),
            runs: Vec::new(),
        };
        if self.runs.len() >= RUNS_MAX {
            self.runs
                .sort_by_key(|run| std::cmp::Reverse(run.disk_bytes()));
            // Beyond the two smallest, a run is rewritten only if that doubles it.
            let mut bytes = 0;
            while let Some(run) =
                (self.runs).pop_if(|run| part.runs.len() < 2 || run.disk_bytes() <= bytes)
            {
                bytes += run.disk_bytes();
                part.runs.push(run);
            }
        }
        let number = (room.take_number)()?;
        let writer = RunWriter::create(Arc::clone(room.files), number, RunFilter::new(0));
        let written = writer.and_then(|mut it| part.write(&mut it).and_then(|()| it.finish()));
        if written.as_ref().is_err_and(StoreError::is_full) {
            room.files.remove_if_there(&run::name(number))?;
        }
        let run = written?;
        run.retire();
        self.runs.push(Arc::new(run));
        Ok(())
    }

    /// Appends all its rows to a run.
    pub(crate) fn write(self, output: &mut RunWriter) -> Result<(), StoreError> {
        let memory = self
            .memory
            .excerpt(&ErasedTenants::default(), true)
            .into_rows();
        RowMerge::from(&[], &self.runs, &memory)?.write(output)
    }

    pub(crate) fn into_records(self) -> Records {
        Records::new(
            self.runs,
            vec![self.memory.excerpt(&ErasedTenants::default(), false)],
        )
    }
}
