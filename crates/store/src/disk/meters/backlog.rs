//! Decodes the lines of one tenant on several threads.
//!
//! Invariant: each piece is read once, and one visit runs at a time. So the threads share one
//! result, which needs no merge and no more memory than with one thread.
//!
//! Reading and decoding take most of a scan's time, and only they run in parallel. A thread
//! that finds the result in use decodes on, because sleeping for it took a fifth of the CPU time.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::query::{ColumnQuery, SelectedRow};
use super::work::{ReadStop, Work};
use crate::disk::chunk::projection::{Projection, WantedColumns};
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::pages::Selection;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use crate::util::threads::on_threads;
use headcount_model::TenantName;

/// The most pieces that wait. Tests reach all paths.
const PIECES_MAX: usize = if cfg!(test) { 8 } else { 4_096 };
/// Fewer pieces are read sooner than threads start.
const PARALLEL_PIECES_MIN: usize = if cfg!(test) { 2 } else { 64 };
/// The pieces that a thread claims at once. Adjacent pieces share a block.
const CLAIMED_PIECES: usize = if cfg!(test) { 2 } else { 8 };
/// The most decoded chunks of a thread that wait for their visit.
const DECODED_MAX: usize = 8;
/// The blocks of one read from a file: about one chunk of lines.
pub(super) const BLOCKS_AHEAD: u64 = 2;

/// Held by the one backlog of the process that has threads. Further scans keep the cores busy.
static PARALLEL: Mutex<()> = Mutex::new(());

/// Takes the selected rows of a chunk, on any thread.
pub(super) type SharedVisit<'v> =
    &'v mut (dyn FnMut(&Projection, Vec<SelectedRow>) -> Result<(), ReadStop> + Send);

/// A few hundred lines, or those of one summary, within some times.
pub(super) enum Piece<'p> {
    Stored(&'p Run, Range<u64>),
    InMemory(Selection<'p>, Range<u64>),
}

/// Passes the chunks that have a tenant's lines within `times` to `take`.
pub(super) fn each_chunk(
    reader: &mut ChunkReader<'_, WantedColumns<'_>>,
    tenant: &TenantName,
    times: &Range<u64>,
    mut take: impl FnMut(&Arc<Projection>) -> Result<(), ReadStop>,
) -> Result<(), ReadStop> {
    let mut next = reader.seek(tenant, SortKey::first_at(times.start))?;
    while let Some(lines) = next.take() {
        take(&lines)?;
        if lines.times_ms.last() < Some(&times.end) {
            next = reader.next()?;
        }
    }
    Ok(())
}

/// The pieces that a scan has yet to read.
pub(super) struct UnreadPieces<'b, 'v> {
    pub(super) query: &'b ColumnQuery<'b>,
    pub(super) work: &'b Work<'b>,
    pub(super) tenant: &'b TenantName,
    pub(super) visit: &'b Mutex<SharedVisit<'v>>,
    pub(super) pieces: Vec<Piece<'b>>,
}

impl<'b> UnreadPieces<'b, '_> {
    /// Adds a piece, and reads all pieces if they are many.
    pub(super) fn push(&mut self, piece: Piece<'b>) -> Result<(), ReadStop> {
        self.pieces.push(piece);
        if self.pieces.len() < PIECES_MAX {
            return Ok(());
        }
        self.drain()
    }

    /// Reads all pieces.
    pub(super) fn drain(&mut self) -> Result<(), ReadStop> {
        let pieces = std::mem::take(&mut self.pieces);
        let is_long = pieces.len() >= PARALLEL_PIECES_MIN;
        let parallel = is_long.then(|| PARALLEL.try_lock()).flatten();
        let unclaimed = Mutex::new(pieces.chunks(CLAIMED_PIECES));
        on_threads(parallel.as_ref().map_or(0, |_| self.work.threads), || {
            let claimed = std::iter::from_fn(|| unclaimed.lock().next());
            let read = self.read(claimed.flatten());
            read.inspect_err(|_| unclaimed.lock().by_ref().for_each(drop))
        })
    }

    fn read<'p>(&self, pieces: impl Iterator<Item = &'p Piece<'p>>) -> Result<(), ReadStop> {
        let wanted = &self.query.wanted;
        let mut reader = None::<ChunkReader<'_, _>>;
        let mut decoded = Vec::new();
        for piece in pieces {
            match piece {
                Piece::InMemory(lines, times) => {
                    let lines = Arc::new(wanted.project(&lines.to_chunk(), ChunkKind::Line));
                    self.add(&mut decoded, &lines, times)?;
                }
                Piece::Stored(run, times) => {
                    reader.take_if(|reader| !std::ptr::eq(reader.run, *run));
                    let new = || ChunkReader::new(run, ChunkKind::Line, wanted, BLOCKS_AHEAD);
                    let reader = reader.get_or_insert_with(new);
                    let add = |lines: &_| self.add(&mut decoded, lines, times);
                    each_chunk(reader, self.tenant, times, add)?;
                }
            }
        }
        visit_all(&mut self.visit.lock(), &mut decoded)
    }

    /// Adds a chunk to `decoded`, and visits them all unless another thread is visiting.
    fn add(
        &self,
        decoded: &mut Vec<Decoded>,
        lines: &Arc<Projection>,
        times: &Range<u64>,
    ) -> Result<(), ReadStop> {
        let rows = self.query.rows_within(lines, times);
        decoded.extend((!rows.is_empty()).then(|| (Arc::clone(lines), rows)));
        let wait = || (decoded.len() >= DECODED_MAX).then(|| self.visit.lock());
        if let Some(mut visit) = self.visit.try_lock().or_else(wait) {
            visit_all(&mut visit, decoded)?;
        }
        self.work.count(lines.len())
    }
}

/// A chunk with its selected rows.
type Decoded = (Arc<Projection>, Vec<SelectedRow>);

fn visit_all(visit: &mut SharedVisit<'_>, decoded: &mut Vec<Decoded>) -> Result<(), ReadStop> {
    (decoded.drain(..)).try_for_each(|(lines, rows)| visit(&lines, rows))
}
