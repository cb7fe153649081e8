//! The writer's part of a [purge](crate::disk::engine::background::purge).
//!
//! Invariant: the journal is emptied before the compaction thread is asked to rewrite runs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::DiskStore;
use crate::StoreError;
use crate::disk::engine::shared::purge_state::{PurgeStage, ReadingsPurge};
use crate::disk::files::journal;
use headcount_model::TenantName;

impl DiskStore {
    /// Empties the journal, and leaves the runs to the background.
    pub(crate) fn begin_purge(&mut self, reopen: Option<&TenantName>) -> Result<(), StoreError> {
        if self.shared.committed.read().erased().is_empty() {
            // A failed purge of readings is not this purge's problem.
            self.shared.state().purge.problem = None;
            return Ok(());
        }
        self.request_purge(reopen, false)
    }

    pub(crate) fn begin_readings_purge(&mut self) -> Result<(), StoreError> {
        let begun = self.request_purge(None, true);
        begun.inspect_err(|_| self.shared.state().purge.readings = ReadingsPurge::Absent)
    }

    fn request_purge(
        &mut self,
        reopen: Option<&TenantName>,
        with_readings: bool,
    ) -> Result<(), StoreError> {
        match self.empty_journal() {
            Err(error) if error.is_full() => self.flush_without_room()?,
            emptied => emptied?,
        }
        {
            let purge = &mut self.shared.state().purge;
            let erased = Arc::clone(self.shared.committed.read().erased());
            let reopen = reopen.filter(|tenant| erased.contains(tenant.as_str()));
            purge.reopening.extend(reopen.cloned());
            (purge.stage, purge.problem) = (PurgeStage::Rewriting, None);
            purge.requests += 1;
            if with_readings {
                purge.readings = ReadingsPurge::Due(purge.requests);
            }
            purge.awaits_ingest = self.ingest.is_some();
        }
        self.shared.notify();
        Ok(())
    }

    fn empty_journal(&mut self) -> Result<(), StoreError> {
        // Segments are recycled, so even an empty journal may have old records.
        self.remove_spare_segment()?;
        self.freeze_if_room()?;
        self.remove_spare_segment()?;
        Ok(())
    }

    fn remove_spare_segment(&self) -> Result<(), StoreError> {
        self.shared.wait_for_flush()?;
        self.discard_spare_segment()
    }

    /// Removes the spare segment. No flush may be running.
    pub(crate) fn discard_spare_segment(&self) -> Result<(), StoreError> {
        match self.shared.spare_bytes.swap(0, Ordering::AcqRel) {
            0 => Ok(()),
            _ => self.shared.files.remove_file(&journal::spare_name()),
        }
    }
}
