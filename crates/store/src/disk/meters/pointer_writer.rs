//! Writes the [pointers] of a run: for each tenant, those of its first versions, sorted by hash.
//!
//! Invariant: pointers are made anew from the lines that a run gets, so none outlasts its line.

use std::sync::Arc;

use crate::StoreError;
use crate::disk::chunk::pointers::{self, Pointer, prefix_of};
use crate::disk::chunk::{ChunkKind, SortKey, first_versions};
use crate::disk::run::Run;
use crate::disk::run::block::number;
use crate::disk::run::chunk_rows::{Bounds, StoredChunk};
use crate::disk::run::merge_iter::hash_of;
use crate::disk::run::writer::RunWriter;
use crate::disk::sorter::{HashSorter, RECORD_BYTES};
use headcount_model::{Chunk, TenantName};

/// The count at which a chunk of pointers is full. Tests reach several chunks.
const POINTERS_MAX: usize = if cfg!(test) { 16 } else { 256 };
/// The pointers of a tenant that a compaction sorts in memory, in 4 MiB. Tests reach the disk.
pub(super) const SORTED_MAX: usize = if cfg!(test) { 1 << 10 } else { 1 << 18 };

/// The most disk space that sorting pointers takes while `runs` are merged, in a store that has
/// `reading_ids`. That much is needed only if one tenant has them all.
pub(crate) fn scratch_bytes<'r>(
    runs: impl IntoIterator<Item = &'r Arc<Run>>,
    reading_ids: u64,
) -> u64 {
    let runs = runs.into_iter().filter(|run| run.has_first_versions);
    let pointers = runs.map(|run| run.keys).sum::<u64>().min(reading_ids);
    if pointers > SORTED_MAX as u64 {
        pointers * RECORD_BYTES as u64
    } else {
        0
    }
}

/// Collects and sorts the pointers of one tenant at a time.
pub(super) struct PointerWriter(pub(super) HashSorter);

impl PointerWriter {
    pub(super) fn add(&mut self, lines: &Chunk) -> Result<(), StoreError> {
        // A prefix and a time have the size of a hash, which is what the sorter takes.
        let packed = first_versions(lines).map(|slot| {
            hash_of(u128::from(prefix_of(slot.hash)) << u64::BITS | u128::from(slot.time_ms))
        });
        self.0.push(packed, 0)
    }

    /// Appends the pointers that were added since the last call.
    pub(super) fn end_tenant(
        &mut self,
        tenant: &TenantName,
        output: &mut RunWriter,
    ) -> Result<(), StoreError> {
        let mut open = Vec::<Pointer>::new();
        let mut after = None;
        let mut seal = |open: &[Pointer], last: Option<SortKey>| {
            let after = std::mem::replace(&mut after, last);
            let encode = |out: &mut Vec<u8>| pointers::encode(open, out);
            let bounds = Bounds { after, last };
            output.push_chunk(&StoredChunk::new(
                tenant,
                ChunkKind::Pointer,
                bounds,
                encode,
            ))
        };
        self.0.drain(|sorted| {
            for packed in sorted.iter().map(|record| record.hash()) {
                let prefix = prefix_of(packed);
                let time_ms = number(packed) as u64;
                if let Some(last) = open.last().filter(|_| open.len() >= POINTERS_MAX)
                    && last.prefix != prefix
                {
                    seal(&open, Some(pointers::sort_key(last.prefix)))?;
                    open.clear();
                }
                open.push(Pointer { prefix, time_ms });
            }
            Ok(true)
        })?;
        if open.is_empty() {
            Ok(())
        } else {
            seal(&open, None)
        }
    }
}
