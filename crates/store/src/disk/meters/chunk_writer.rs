//! Splits sorted records (versions by id) or lines (signed entries by time) into chunks, summarizes
//! the lines, and appends the chunks to a run.
//!
//! Invariant: if a tenant has summaries in a run, exactly one covers each of its lines there.
//!
//! A range (the lines of one summary) ends at the first quarter-hour boundary after
//! [`RANGE_LINES_MIN`] lines. So a busy tenant has a summary per quarter-hour, and a period in
//! any time zone can be summed from summaries alone. A tenant with fewer lines has no summary.
//!
//! A *small* tenant has at most [`SMALL_ROWS_MAX`] rows. It shares a chunk with its neighbours, and
//! needs no pointers.

use smallvec::SmallVec;

use super::pointer_writer::PointerWriter;
use crate::StoreError;
use crate::disk::chunk::codec::Encoder;
use crate::disk::chunk::dimensions::SplitChunk;
use crate::disk::chunk::sharers::{SHARED_ROWS_MAX, Sharers};
use crate::disk::chunk::summary::{RANGE_LINES_MIN, Summary};
use crate::disk::chunk::{ChunkKind, SortKey, first_versions};
use crate::disk::run::chunk_rows::{Bounds, StoredChunk};
use crate::disk::run::writer::RunWriter;
use headcount_model::{Chunk, ChunkRow, GroupName, ItemHash, Quarter, Slot, TenantName, meters_of};

/// The row count at which a chunk of records is full. A lookup decodes the whole chunk.
const RECORDS_MAX: usize = 128;
/// The row count at which a chunk of lines or summaries is full.
const LINES_MAX: usize = 512;
/// The most rows of a small tenant. A lookup hashes all their ids. Tests reach both sizes.
const SMALL_ROWS_MAX: usize = if cfg!(test) { 8 } else { 32 };
/// The bytes of texts and amounts at which a chunk ends.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// A tenant's summaries are buffered until all its lines are written. Each time the buffer grows by
/// this many bytes, the range length doubles, so that memory grows only logarithmically.
const WAITING_STEP_BYTES: usize = 2 << 20;

/// The signed number of values in a chunk of lines.
fn values_in(lines: &Chunk) -> i64 {
    let meters = lines.shapes().map(|shape| meters_of(shape).count() as i64);
    let meters = SmallVec::<_, 4>::from_iter(meters);
    let values = |slot: &Slot| slot.count.wrapping_mul(meters[slot.shape as usize]);
    lines.slots().iter().map(values).fold(0, i64::wrapping_add)
}

/// The chunk that is being filled.
struct OpenChunk {
    kind: ChunkKind,
    chunk: Chunk,
    /// The last key of the tenant's previous chunk.
    after: Option<SortKey>,
}

impl OpenChunk {
    fn new(kind: ChunkKind) -> Self {
        Self {
            kind,
            chunk: Chunk::default(),
            after: None,
        }
    }

    fn last_key(&self) -> Option<SortKey> {
        self.chunk.slots().last().map(|slot| self.kind.key(slot))
    }

    fn is_full(&self) -> bool {
        let rows_max = match self.kind {
            ChunkKind::Record => RECORDS_MAX,
            ChunkKind::Line | ChunkKind::Summary | ChunkKind::Pointer => LINES_MAX,
        };
        self.chunk.len() >= rows_max || self.chunk.content_bytes() >= CHUNK_BYTES_MAX
    }

    /// Encodes and empties the chunk. Adds its rows to `range`, if given.
    fn seal(
        &mut self,
        tenant: &TenantName,
        is_last: bool,
        encoder: &mut Encoder,
        range: Option<&mut Summary>,
    ) -> StoredChunk {
        let last = self.last_key().filter(|_| !is_last);
        let after = std::mem::replace(&mut self.after, last);
        let bounds = Bounds { after, last };
        let split = SplitChunk::of(&self.chunk);
        if let Some(range) = range {
            range.add(&split);
        }
        let stored = StoredChunk::new(tenant, self.kind, bounds, |out| {
            encoder.encode(&split, self.kind, out)
        });
        drop(split);
        self.chunk.clear();
        stored
    }
}

/// See the module documentation.
pub(crate) struct ChunkWriter<'w> {
    output: &'w mut RunWriter,
    encoder: Encoder,
    rows: OpenChunk,
    range: Summary,
    summaries: OpenChunk,
    waiting: Vec<StoredChunk>,
    waiting_bytes: usize,
    pointers: Option<PointerWriter>,
    /// The rows of the small tenants that are not written yet.
    shared: Chunk,
    sharers: Sharers,
    hashes: Vec<ItemHash>,
    /// The signed number of values in the lines written so far.
    values: i64,
}

impl<'w> ChunkWriter<'w> {
    /// Begins the section of records or of lines. Only lines have `pointers`.
    pub(super) fn new(
        output: &'w mut RunWriter,
        kind: ChunkKind,
        pointers: Option<PointerWriter>,
    ) -> Self {
        Self {
            pointers,
            shared: Chunk::default(),
            sharers: Sharers::new(),
            hashes: Vec::new(),
            output,
            encoder: Encoder::default(),
            rows: OpenChunk::new(kind),
            range: Summary::with_digests(),
            summaries: OpenChunk::new(ChunkKind::Summary),
            waiting: Vec::new(),
            waiting_bytes: 0,
            values: 0,
        }
    }

    /// Appends the next row. The previous tenant must have been [ended](Self::end_tenant).
    #[inline]
    pub(crate) fn push(
        &mut self,
        tenant: &TenantName,
        row: &ChunkRow<'_>,
    ) -> Result<(), StoreError> {
        let key = SortKey::of(self.rows.kind, row.time_ms, row.hash);
        if let Some(last) = self.rows.last_key().filter(|last| *last != key) {
            (self.output).assert(last < key, "its readings are out of order")?;
            let lines_min = RANGE_LINES_MIN << (self.waiting_bytes / WAITING_STEP_BYTES);
            let ends_range = self.range.lines() + self.rows.chunk.len() >= lines_min
                && Quarter::of_ms(last.time_ms) != Quarter::of_ms(key.time_ms);
            if ends_range || self.rows.is_full() {
                self.write_rows(tenant, false)?;
            }
            if ends_range {
                self.end_range(tenant);
            }
        }
        self.rows.chunk.push(row);
        Ok(())
    }

    /// Writes the tenant's remaining rows, then its summaries and pointers.
    pub(crate) fn end_tenant(&mut self, tenant: &TenantName) -> Result<(), StoreError> {
        if self.rows.chunk.is_empty() {
            return Ok(());
        } else if self.rows.after.is_none() && self.rows.chunk.len() <= SMALL_ROWS_MAX {
            return self.share_rows(tenant);
        }
        self.write_rows(tenant, true)?;
        if self.range.lines() > 0 {
            self.end_range(tenant);
            let last = self.summaries.seal(tenant, true, &mut self.encoder, None);
            for stored in self.waiting.drain(..).chain([last]) {
                self.output.push_chunk(&stored)?;
            }
            self.waiting_bytes = 0;
        }
        (self.pointers.as_mut()).map_or(Ok(()), |pointers| pointers.end_tenant(tenant, self.output))
    }

    /// Ends the section. Returns the signed number of values in its lines.
    pub(crate) fn finish(mut self) -> Result<i64, StoreError> {
        self.write_shared().map(|()| self.values)
    }

    /// Moves the open chunk, which has all rows of `tenant`, into the shared one.
    fn share_rows(&mut self, tenant: &TenantName) -> Result<(), StoreError> {
        self.note_rows(tenant);
        let start = self.shared.len();
        (self.rows.chunk.rows()).for_each(|row| self.shared.push(&row));
        self.rows.chunk.clear();
        self.sharers
            .push((tenant.clone(), start..self.shared.len()));
        if self.shared.len() >= SHARED_ROWS_MAX || self.shared.content_bytes() >= CHUNK_BYTES_MAX {
            self.write_shared()?;
        }
        Ok(())
    }

    fn write_shared(&mut self) -> Result<(), StoreError> {
        let kind = self.rows.kind;
        let encoder = &mut self.encoder;
        let stored =
            StoredChunk::shared(&self.sharers, kind, &SplitChunk::of(&self.shared), encoder);
        self.shared.clear();
        self.sharers.clear();
        stored.map_or(Ok(()), |stored| self.output.push_chunk(&stored))
    }

    /// Adds the ids of the open chunk's versions to the run's filter, and its times to the index.
    fn note_rows(&mut self, tenant: &TenantName) {
        let chunk = &self.rows.chunk;
        self.hashes.clear();
        if self.rows.kind == ChunkKind::Record {
            (self.hashes).extend(chunk.slots().iter().map(|slot| slot.hash));
        } else {
            (self.hashes).extend(first_versions(chunk).map(|slot| slot.hash));
            for at in [0, chunk.len() - 1] {
                self.output
                    .add_time(Quarter::of_ms(chunk.slots()[at].time_ms));
            }
            self.values = self.values.wrapping_add(values_in(chunk));
        }
        let ids = GroupName::of_reading_ids(tenant.tenant());
        self.output.push_to_filter(&ids, &self.hashes);
    }

    fn write_rows(&mut self, tenant: &TenantName, is_last: bool) -> Result<(), StoreError> {
        self.write_shared()?;
        self.note_rows(tenant);
        let chunk = &self.rows.chunk;
        let mut range = None;
        if let Some(pointers) = &mut self.pointers {
            pointers.add(chunk)?;
            let is_only = is_last && self.rows.after.is_none();
            if !is_only || chunk.len() >= RANGE_LINES_MIN {
                range = Some(&mut self.range);
            }
        }
        let stored = self.rows.seal(tenant, is_last, &mut self.encoder, range);
        self.output.push_chunk(&stored)
    }

    fn end_range(&mut self, tenant: &TenantName) {
        if self.summaries.is_full() {
            let stored = self.summaries.seal(tenant, false, &mut self.encoder, None);
            self.waiting_bytes += stored.value.len();
            self.waiting.push(stored);
        }
        std::mem::replace(&mut self.range, Summary::with_digests())
            .write_to(&mut self.summaries.chunk);
    }
}
