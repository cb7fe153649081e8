//! Reads from a run's ledger rows the ids of a tenant that were first seen before a period. These
//! older ids belong to none of the period's cohorts.
//!
//! Invariant: an id is older if any run says so, because its earliest time is the minimum of its
//! rows. A memtable's rows keep changing after the scan's commit, so the scan uses the memtable's
//! sightings (event keys) instead.

use std::sync::atomic::{AtomicBool, Ordering};

use super::slice::Slice;
use crate::StoreError;
use crate::disk::run::Run;
use crate::disk::run::block::number;
use crate::disk::run::merge_iter::hash_of;
use crate::disk::run::row::RunRow;
use crate::disk::run::row_reader::RowReader;
use crate::state::earliest::Earliest;
use headcount_model::{ItemHash, Quarter, TenantName};

/// The maximum number of blocks per read.
const BLOCKS_AT_ONCE: u64 = 8;

/// A cursor over the ids of a tenant in a run.
pub(super) struct Older<'r> {
    reader: RowReader<'r>,
    tenant: &'r [u8],
    from: Earliest,
    is_cancelled: &'r AtomicBool,
}

impl<'r> Older<'r> {
    /// Begins at the first id of a slice.
    pub(super) fn new(
        run: &'r Run,
        tenant: &'r TenantName,
        from: Quarter,
        slice: &Slice,
        is_cancelled: &'r AtomicBool,
    ) -> Result<Self, StoreError> {
        let tenant = tenant.as_str().as_bytes();
        let from = Earliest::at(from);
        let mut reader = RowReader::new(run, BLOCKS_AT_ONCE);
        let mut key = Vec::new();
        RunRow::Id(hash_of(slice.0.start), from).put_key(tenant, &mut key);
        reader.seek(&key)?;
        Ok(Self {
            reader,
            tenant,
            from,
            is_cancelled,
        })
    }

    /// Passes the next older ids to `take`, ascending, while the hash's [number] is below `end`.
    /// Returns `false` as soon as `take` does, or the scan is cancelled.
    pub(super) fn until(
        &mut self,
        end: u128,
        mut take: impl FnMut(ItemHash) -> bool,
    ) -> Result<bool, StoreError> {
        while let Some((tenant, RunRow::Id(hash, earliest))) = self.reader.row()?
            && tenant == self.tenant
            && number(hash) < end
        {
            if (earliest < self.from && !take(hash)) || self.is_cancelled.load(Ordering::Relaxed) {
                return Ok(false);
            }
            self.reader.advance()?;
        }
        Ok(true)
    }
}
