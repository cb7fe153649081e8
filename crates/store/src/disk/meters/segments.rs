//! Sorts a large tenant's first versions by hash, in segments of a temporary file.
//!
//! Invariant: once the sort has ended, the segments have every first version that no other line
//! cancels. Memory has one segment while it is sorted, and 32 bytes for each stored chunk.
//!
//! Following pointers decodes a whole chunk of lines for a single id, because neighbours by hash
//! are not neighbours by time. The sort reads each line once.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use super::first_versions::Take;
use super::merge::{BLOCKS_AHEAD, ChunkMerge};
use crate::StoreError;
use crate::disk::chunk::codec::{Columns, DecodedChunk, Decoder, Encoder};
use crate::disk::chunk::dimensions::SplitChunk;
use crate::disk::chunk::pointers::prefix_of;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::run::Run;
use crate::disk::sorter::{Scratch, ScratchFile};
use headcount_model::{Chunk, Order, TenantName};

/// About the memory of a stored chunk's rows. Each window reads at least one chunk of every
/// segment.
const CHUNK_BYTES: usize = if cfg!(test) { 2 << 10 } else { 24 << 10 };

/// Where a chunk is in the file.
struct Placed {
    /// The prefixes of its first and its last hash.
    prefixes: [u32; 2],
    bytes: Range<u64>,
    checksum: u32,
}

/// See the module documentation.
pub(super) struct Segments {
    file: ScratchFile,
    /// The chunks of each segment, ascending.
    segments: Vec<Vec<Placed>>,
    /// The key of the next line to sort; `None` after the last.
    next: Option<SortKey>,
}

impl Segments {
    pub(super) fn new(scratch: &Scratch) -> Result<Self, StoreError> {
        Ok(Self {
            // The file stays until its tenant ends, and flushes and a purge's output need room too.
            file: scratch.create()?.sparing_half()?,
            segments: Vec::new(),
            next: Some(SortKey::MIN),
        })
    }

    pub(super) fn has_ended(&self) -> bool {
        self.next.is_none()
    }

    /// Sorts the next first versions before `end_ms`, in about `bytes_max` of memory.
    pub(super) fn sort_next(
        &mut self,
        runs: &[Arc<Run>],
        (tenant, end_ms): (&TenantName, u64),
        bytes_max: usize,
    ) -> Result<(), StoreError> {
        let Some(start) = self.next.take() else {
            return Ok(());
        };
        let runs = runs.iter().filter(|run| run.has_first_versions);
        let mut lines = ChunkMerge::new(ChunkKind::Line, runs, &[], BLOCKS_AHEAD);
        lines.seek(tenant, start, Order::Asc)?;
        let mut rows = Chunk::default();
        let mut passed = 0;
        while let Some((key, found)) = lines.next()?.filter(|(key, _)| key.time_ms < end_ms) {
            // The lines that are no first versions take time too.
            if rows.memory_bytes().max(passed * size_of::<SortKey>()) >= bytes_max {
                self.next = Some(key);
                break;
            }
            (found.iter().filter(|row| row.is_first)).for_each(|row| rows.push(&row));
            passed += 1;
        }
        ChunkKind::Record.sort(&mut rows);
        self.write(&rows)
    }

    fn write(&mut self, rows: &Chunk) -> Result<(), StoreError> {
        let mut encoder = Encoder::default();
        let mut encoded = Vec::new();
        let mut segment = Vec::new();
        let chunk_rows = (rows.len() / (1 + rows.memory_bytes() / CHUNK_BYTES)).max(1);
        for first in (0..rows.len()).step_by(chunk_rows) {
            let chunk = rows.part(first..rows.len().min(first + chunk_rows));
            let start = encoded.len();
            encoder.encode(&SplitChunk::of(&chunk), ChunkKind::Record, &mut encoded);
            let offset = |at: usize| self.file.len() + at as u64;
            segment.push(Placed {
                prefixes: [0, chunk.len() - 1].map(|at| prefix_of(chunk.row(at).hash)),
                bytes: offset(start)..offset(encoded.len()),
                checksum: crc32fast::hash(&encoded[start..]),
            });
        }
        self.segments.push(segment);
        self.file.append(&encoded)
    }

    /// Passes on the first versions with these prefixes, in no order. Returns `false` if it stopped
    /// before the end.
    pub(super) fn each(
        &self,
        prefixes: &RangeInclusive<u32>,
        take: Take<'_>,
    ) -> Result<bool, StoreError> {
        let mut bytes = Vec::new();
        for segment in &self.segments {
            let first = segment.partition_point(|chunk| chunk.prefixes[1] < *prefixes.start());
            let chunks = segment[first..].iter();
            for placed in chunks.take_while(|chunk| chunk.prefixes[0] <= *prefixes.end()) {
                bytes.resize((placed.bytes.end - placed.bytes.start) as usize, 0);
                self.file.read_at(&mut bytes, placed.bytes.start)?;
                let intact = Some(&bytes).filter(|bytes| crc32fast::hash(bytes) == placed.checksum);
                let chunk =
                    intact.and_then(|bytes| Columns::Hashes.decode(bytes, ChunkKind::Record));
                let chunk = chunk.ok_or_else(|| self.file.damaged())?;
                let mut rows = (chunk.rows()).filter(|row| prefixes.contains(&prefix_of(row.hash)));
                if !rows.all(|row| take(&row)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
