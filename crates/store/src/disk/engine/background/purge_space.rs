//! Disk space for the steps of a purge: where it comes from, and how much is missing.
//!
//! Invariant: a step that removes erased tenants is refused only if it does not fit into the free
//! space and both reserves. The error says how many more bytes all remaining steps need.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::StoreError;
use crate::disk::FLUSH_BYTES;
use crate::disk::engine::shared::SharedEngine;
use crate::disk::meters::pointer_writer::scratch_bytes;
use crate::disk::run::Run;
use crate::disk::run::block::BLOCK_BYTES;
use headcount_model::{ErasedTenants, ITEM_HASH_BYTES};

/// Bytes of a key in a run with its share of filter and index, without its name.
const KEY_BYTES_MAX: u64 = 14;

/// What one step writes, and what it removes afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) keys: u64,
    /// An approximate upper bound on the bytes written besides the keys.
    pub(crate) other_bytes: u64,
    pub(crate) freed_bytes: u64,
}

impl Cost {
    /// The cost of writing `runs` again without `hidden` of their keys, in a store that has
    /// `reading_ids`.
    pub(crate) fn of_runs(runs: &[Arc<Run>], hidden: u64, reading_ids: u64) -> Self {
        let sum = |of: fn(&Run) -> u64| runs.iter().map(|run| of(run)).sum::<u64>();
        let keys = sum(|run| run.keys);
        let blocks = sum(Run::blocks);
        let names = (blocks * BLOCK_BYTES as u64).saturating_sub(keys * ITEM_HASH_BYTES as u64);
        let rows = sum(|run| run.rows.blocks() * BLOCK_BYTES as u64 + run.rows.bytes());
        Self {
            keys: keys.saturating_sub(hidden),
            other_bytes: names + rows + scratch_bytes(runs, reading_ids) + FLUSH_BYTES,
            freed_bytes: sum(Run::disk_bytes),
        }
    }

    fn bytes_min(self) -> u64 {
        self.keys * ITEM_HASH_BYTES as u64
    }

    fn bytes_max(self) -> u64 {
        self.keys * KEY_BYTES_MAX + self.other_bytes
    }
}

/// The runs with keys or rows that `erased` hides. The cheapest is first: it makes room for the
/// others.
pub(crate) fn stale_runs(
    runs: &[Arc<Run>],
    erased: &ErasedTenants,
    reading_ids: u64,
) -> Result<Vec<(Cost, Arc<Run>)>, StoreError> {
    let mut stale = Vec::new();
    for run in runs {
        let hidden = run.hidden(erased)?.all();
        let mut cost = Cost::of_runs(std::slice::from_ref(run), hidden, reading_ids);
        let rows = run.hidden_rows(erased)?;
        cost.other_bytes -= rows.unwrap_or(0);
        let is_stale = hidden > 0 || rows.is_some() || run.shares_with_any(erased)?;
        stale.extend(is_stale.then(|| (cost, Arc::clone(run))));
    }
    stale.sort_by_key(|(cost, _)| cost.bytes_max());
    Ok(stale)
}

/// The bytes needed beyond `free` to run all `steps` in order.
fn lacking_bytes(free: u64, steps: &[Cost]) -> u64 {
    let mut written = 0;
    let mut room = free;
    let mut lacking = 0;
    for step in steps {
        written += step.bytes_max();
        lacking = written.saturating_sub(room).max(lacking);
        // No step writes more than it removes, so the errors of the estimates do not add up.
        room = room.saturating_add(step.freed_bytes.max(step.bytes_max()));
    }
    lacking
}

impl SharedEngine {
    /// Runs `work`, the first of `steps`, using the reserves if the free space is too small. The
    /// store is then marked full, so that no commit takes the released space.
    pub(crate) fn in_purge_space(
        &self,
        steps: &[Cost],
        mut work: impl FnMut() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some(first) = steps.first() else {
            return Ok(());
        };
        if self.has_space(first.bytes_max())? {
            match work() {
                Err(error) if error.is_full() => {}
                done => return done,
            }
        }
        if self.has_space(first.bytes_min().saturating_sub(self.reserves_bytes()))? {
            let full = io::ErrorKind::StorageFull.into();
            self.note_full(&StoreError::writing("purge", self.files.dir_path())(full));
            self.wake();
            let done = self.in_last_reserve(|| self.release_reserve().and_then(|_| work()));
            if !done.as_ref().is_err_and(StoreError::is_full) {
                return done;
            }
        }
        let free = self.files.free_space()?.unwrap_or_default();
        Err(self.lacks(
            match lacking_bytes(free.saturating_add(self.reserves_bytes()), steps) {
                // The reported free space suffices, so a quota must be the limit.
                0 => lacking_bytes(0, steps),
                bytes => bytes,
            },
        ))
    }

    /// Runs `work`, which writes about `bytes`, only if that leaves room for flushes.
    pub(crate) fn beside_reserves(
        &self,
        bytes: u64,
        work: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let needed = bytes.saturating_add(self.options.reserve_bytes());
        // The next attempt first writes a run and a journal segment of the usual size.
        let retry_bytes = self.options.journal_ahead_bytes + FLUSH_BYTES;
        match self.files.free_space()? {
            Some(free) if free < needed => Err(self.lacks(needed - free + retry_bytes)),
            // The reported free space suffices, so a quota or another writer is the limit.
            _ => work().map_err(|error| {
                if error.is_full() {
                    self.lacks(needed)
                } else {
                    error
                }
            }),
        }
    }

    fn reserves_bytes(&self) -> u64 {
        self.disk_space.reserve_bytes.load(Ordering::Acquire) + self.last_reserve_bytes()
    }

    /// The error for a purge that needs `bytes` more disk space.
    pub(crate) fn lacks(&self, bytes: u64) -> StoreError {
        let why = format!(
            "it lacks about {bytes} bytes; free that much on its disk, or erase more tenants"
        );
        let full = io::Error::new(io::ErrorKind::StorageFull, why);
        StoreError::writing("purge", self.files.dir_path())(full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_freed_by_one_step_is_available_to_the_next() {
        let step = |other_bytes, freed_bytes| Cost {
            keys: 0,
            other_bytes,
            freed_bytes,
        };
        assert_eq!(lacking_bytes(10, &[step(10, 50), step(50, 60)]), 0);
        assert_eq!(lacking_bytes(4, &[step(10, 50), step(40, 60)]), 6);
        assert_eq!(lacking_bytes(4, &[step(10, 20), step(40, 60)]), 26);
        assert_eq!(lacking_bytes(4, &[step(10, 1), step(10, 1)]), 6);
    }
}
