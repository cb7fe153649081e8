//! Splits sorted records (versions by id) or lines (signed entries by time) into chunks, summarizes
//! the lines, and appends the chunks to a run.
//!
//! Invariant: if a tenant has summaries in a run, exactly one covers each of its lines there.
//!
//! A range (the lines of one summary) ends at the first quarter-hour boundary after
//! [`RANGE_LINES_MIN`] lines. So a busy tenant has a summary per quarter-hour, and a period in
//! any time zone can be summed from summaries alone. A tenant with fewer lines has no summary.

use crate::StoreError;
use crate::disk::chunk::codec::Encoder;
use crate::disk::chunk::summary::{RANGE_LINES_MIN, Summary};
use crate::disk::chunk::{Chunk, ChunkRow, Kind, SortKey};
use crate::disk::run::chunk_rows::{Bounds, StoredChunk};
use crate::disk::run::writer::RunWriter;
use headcount_model::{GroupName, ItemHash, Quarter, TenantName};

/// The row count at which a chunk of records is full. A lookup decodes the whole chunk.
const RECORDS_MAX: usize = 128;
/// The row count at which a chunk of lines or summaries is full.
const LINES_MAX: usize = 512;
/// The bytes of texts and amounts at which a chunk ends.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// A tenant's summaries are buffered until all its lines are written. Each time the buffer grows by
/// this many bytes, the range length doubles, so that memory grows only logarithmically.
const WAITING_STEP_BYTES: usize = 2 << 20;

/// The chunk that is being filled.
struct OpenChunk {
    kind: Kind,
    chunk: Chunk,
    /// The last key of the tenant's previous chunk.
    after: Option<SortKey>,
}

impl OpenChunk {
    fn new(kind: Kind) -> Self {
        Self {
            kind,
            chunk: Chunk::default(),
            after: None,
        }
    }

    fn last_key(&self) -> Option<SortKey> {
        Some(self.chunk.key(self.kind, self.chunk.len().checked_sub(1)?))
    }

    fn is_full(&self) -> bool {
        let rows_max = match self.kind {
            Kind::Record => RECORDS_MAX,
            Kind::Line | Kind::Summary => LINES_MAX,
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
        let (bounds, split) = (Bounds { after, last }, self.chunk.split());
        if let Some(range) = range {
            range.add(&split);
        }
        let stored = StoredChunk::encode(tenant.as_str(), self.kind, &split, bounds, encoder);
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
    /// The signed number of values in the lines written so far.
    pub(super) values: i64,
}

impl<'w> ChunkWriter<'w> {
    /// Begins the section of records or of lines.
    pub(crate) fn new(output: &'w mut RunWriter, kind: Kind) -> Self {
        Self {
            output,
            encoder: Encoder::default(),
            rows: OpenChunk::new(kind),
            range: Summary::with_digests(),
            summaries: OpenChunk::new(Kind::Summary),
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

    /// Writes the tenant's remaining rows, then its summaries.
    pub(crate) fn end_tenant(&mut self, tenant: &TenantName) -> Result<(), StoreError> {
        if self.rows.chunk.is_empty() {
            return Ok(());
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
        Ok(())
    }

    fn write_rows(&mut self, tenant: &TenantName, is_last: bool) -> Result<(), StoreError> {
        let (chunk, mut range) = (&self.rows.chunk, None);
        if self.rows.kind == Kind::Record {
            let hashes = (0..chunk.len()).map(|at| chunk.key(Kind::Record, at).hash);
            let ids = GroupName::of_reading_ids(tenant.tenant());
            (self.output).push_to_filter(&ids, &Vec::<ItemHash>::from_iter(hashes));
        } else {
            for at in [0, chunk.len() - 1] {
                self.output.add_time(Quarter::of_ms(chunk.time_ms(at)));
            }
            self.values = self.values.wrapping_add(chunk.values());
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
