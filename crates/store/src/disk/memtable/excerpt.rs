//! A memtable's chunks of readings by tenant, and excerpts: snapshots of those chunks that are read
//! without the memtable's lock.
//!
//! Invariant: an excerpt shows nothing of a later commit. Chunks are shared, and a tenant's open
//! chunks are copied on write.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::few::{FewReadings, ROW_BYTES, shape_rows_bytes};
use crate::disk::chunk::summary::Summary;
use crate::disk::chunk::{Chunk, ChunkKind, ChunkRow};
use crate::disk::run::row_merge::RowBuffer;
use crate::disk::run::section::{Section, shape_key};
use crate::disk::sorter;
use crate::util::bytes::put_signed;
use crate::util::search::partition_point_near;
use headcount_model::{TenantName, VersionParts, has_mark, names_in};

/// The rows of a full chunk.
pub(crate) const CHUNK_ROWS: usize = 256;
/// The fixed memory overhead of a chunk or a shape, excluding rows and text.
const OVERHEAD_BYTES: usize = 224;

/// A chunk of lines. Once full, it is sorted and gets a summary.
#[derive(Clone)]
pub(crate) struct LineChunk {
    pub(crate) lines: Arc<Chunk>,
    pub(crate) summary: Option<Arc<Chunk>>,
    /// Whether all lines are first versions, which also serve as the records of their ids.
    pub(super) are_records: bool,
}

/// The size of a tenant's chunks.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    run_bytes: usize,
    pub(super) memory_bytes: usize,
}

/// The memory of a chunk, with a share of what the flush of one of the two memtables needs to sort
/// the chunk's records, or the pointers to its lines.
fn charge(chunk: &Chunk, kind: ChunkKind) -> usize {
    let sorted_bytes = match kind {
        ChunkKind::Record => chunk.memory_bytes() / 2,
        _ => chunk.len() * sorter::RECORD_BYTES,
    };
    2 * OVERHEAD_BYTES + chunk.memory_bytes() + sorted_bytes
}

impl Size {
    /// Starts the chunk after `full`. Growing each chunk by doubling would copy all rows again.
    fn start(&mut self, full: Option<&Arc<Chunk>>, kind: ChunkKind) -> Arc<Chunk> {
        let chunk = full.map(|full| full.successor()).unwrap_or_default();
        self.memory_bytes += charge(&chunk, kind);
        Arc::new(chunk)
    }

    #[inline]
    fn push(&mut self, chunk: &mut Arc<Chunk>, row: &ChunkRow<'_>, kind: ChunkKind) {
        let memory = charge(chunk, kind);
        let content = chunk.content_bytes();
        let chunk = Arc::make_mut(chunk);
        chunk.push(row);
        if chunk.len() == CHUNK_ROWS {
            chunk.shrink_to_fit();
        }
        self.run_bytes += ROW_BYTES + chunk.content_bytes() - content;
        self.memory_bytes = self.memory_bytes + charge(chunk, kind) - memory;
    }
}

/// The readings of one tenant, in their order of arrival.
#[derive(Clone, Default)]
pub(crate) struct TenantChunks {
    pub(super) records: Vec<Arc<Chunk>>,
    /// The full chunks, then up to two open ones.
    pub(crate) lines: Vec<LineChunk>,
    /// The signed number of lines per shape (`meters/names`). Entries that reach 0 are kept.
    shapes: Arc<BTreeMap<Box<str>, i64>>,
    pub(super) size: Size,
    /// The length of the tenant's name.
    pub(super) name_bytes: usize,
}

impl TenantChunks {
    /// The number of chunks of lines that are full, and so never change again.
    fn full_chunks(&self) -> usize {
        self.lines.partition_point(|chunk| chunk.summary.is_some())
    }

    /// Returns the number of the row.
    #[inline]
    pub(super) fn push_record(&mut self, row: &ChunkRow<'_>) -> u32 {
        if self
            .records
            .last()
            .is_none_or(|chunk| chunk.len() == CHUNK_ROWS)
        {
            self.records
                .push(self.size.start(self.records.last(), ChunkKind::Record));
        }
        let last = self.records.len() - 1;
        self.size
            .push(&mut self.records[last], row, ChunkKind::Record);
        (last * CHUNK_ROWS + self.records[last].len() - 1) as u32
    }

    /// The index of the open chunk whose lines are records, or of the one whose lines are not.
    pub(super) fn open_lines(&self, are_records: bool) -> Option<usize> {
        let newest_first = self.lines.iter().enumerate().rev();
        let mut open = newest_first.take_while(|(_, chunk)| chunk.summary.is_none());
        open.find_map(|(at, chunk)| (chunk.are_records == are_records).then_some(at))
    }

    /// Appends a line. If that fills a chunk, returns the chunk's final index.
    #[inline]
    pub(super) fn push_line(&mut self, row: &ChunkRow<'_>) -> Option<usize> {
        self.count_shape(row);
        let open = self.open_lines(row.is_first).unwrap_or_else(|| {
            let full = self.lines[..self.full_chunks()].last();
            let alike = full.filter(|full| full.are_records == row.is_first);
            self.lines.push(LineChunk {
                lines: self
                    .size
                    .start(alike.map(|full| &full.lines), ChunkKind::Line),
                summary: None,
                are_records: row.is_first,
            });
            self.lines.len() - 1
        });
        let lines = &mut self.lines[open].lines;
        self.size.push(lines, row, ChunkKind::Line);
        (lines.len() == CHUNK_ROWS).then(|| self.seal(open))
    }

    /// Sorts and summarizes a chunk of lines, and moves it before the other open chunk.
    fn seal(&mut self, open: usize) -> usize {
        let at = self.full_chunks();
        self.lines.swap(at, open);
        let LineChunk { lines, summary, .. } = &mut self.lines[at];
        Arc::make_mut(lines).sort(ChunkKind::Line);
        let mut sums = Summary::default();
        let mut rows = Chunk::default();
        sums.add(&lines.split());
        sums.write_to(&mut rows);
        rows.shrink_to_fit();
        self.size.memory_bytes += OVERHEAD_BYTES + rows.memory_bytes();
        *summary = Some(Arc::new(rows));
        at
    }

    #[inline]
    fn count_shape(&mut self, row: &ChunkRow<'_>) {
        let shape = row.shape;
        let shapes = Arc::make_mut(&mut self.shapes);
        if let Some(count) = shapes.get_mut(shape) {
            *count += row.count;
            return;
        }
        shapes.insert(shape.into(), row.count);
        let rows_bytes = shape_rows_bytes(shape, self.name_bytes);
        self.size.memory_bytes += OVERHEAD_BYTES + rows_bytes;
        self.size.run_bytes += rows_bytes;
    }
}

/// A tenant's readings in a memtable. `C` has the chunks.
pub(super) enum Readings<C> {
    Few(FewReadings),
    Many(Box<C>),
}

impl<C: Borrow<TenantChunks>> Readings<C> {
    fn few(&self) -> Option<&FewReadings> {
        match self {
            Self::Few(few) => Some(few),
            Self::Many(_) => None,
        }
    }

    fn chunks(&self) -> Option<&TenantChunks> {
        match self {
            Self::Few(_) => None,
            Self::Many(chunks) => Some((**chunks).borrow()),
        }
    }

    /// Each meter of each shape, with the names of its dimensions and a count. A shape may repeat.
    fn shapes(&self) -> impl Iterator<Item = (&str, &str, i64)> {
        let counted = self.chunks().into_iter().flat_map(|own| &*own.shapes);
        let listed = self.few().into_iter().flat_map(FewReadings::shapes);
        let shapes = counted.map(|(shape, count)| (&**shape, *count));
        shapes.chain(listed).flat_map(|(shape, count)| {
            let (meters, names) = shape.split_once('/').unwrap_or_default();
            names_in(meters).map(move |meter| (meter, names, count))
        })
    }

    /// A rough upper bound on the tenant's bytes in a run.
    pub(super) fn run_bytes(&self, tenant: &TenantName) -> usize {
        let keys = Section::ALL.len() * (ROW_BYTES + tenant.as_str().len());
        let size = self.chunks().map(|own| own.size).unwrap_or_default();
        keys + size.run_bytes + self.few().map_or(0, FewReadings::run_bytes)
    }

    /// Whether any of the tenant's lines has `meter`.
    pub(super) fn has_meter(&self, meter: &str) -> bool {
        self.shapes().any(|(its, ..)| its == meter)
    }

    /// Whether the tenant's lines with the mark of an estimate do not cancel out.
    pub(super) fn has_mark(&self) -> bool {
        (self.shapes()).any(|(_, names, count)| count != 0 && has_mark(names))
    }
}

/// What an excerpt has of each tenant. Each variant includes the previous ones.
#[derive(Clone, Copy)]
pub(super) enum Content {
    Shapes,
    Lines,
    Records,
}

impl Content {
    fn of(self, own: &TenantChunks) -> TenantChunks {
        let lines = match self {
            Self::Records => return own.clone(),
            Self::Lines => own.lines.clone(),
            Self::Shapes => Vec::new(),
        };
        TenantChunks {
            records: Vec::new(),
            lines,
            shapes: Arc::clone(&own.shapes),
            size: Size::default(),
            name_bytes: own.name_bytes,
        }
    }
}

/// A snapshot of some tenants' readings in a memtable, sorted by tenant.
#[derive(Default)]
pub(crate) struct Excerpt {
    tenants: Vec<(TenantName, Readings<TenantChunks>)>,
    /// Where the last search ended. Flushes and pages of totals ask for the tenants in order.
    hint: AtomicUsize,
}

impl Excerpt {
    pub(super) fn of<'t, C: Borrow<TenantChunks> + 't>(
        content: Content,
        tenants: impl IntoIterator<Item = (&'t TenantName, &'t Readings<C>)>,
    ) -> Self {
        let share = |own: &Readings<C>| match own {
            Readings::Few(few) => Readings::Few(few.clone()),
            Readings::Many(own) => Readings::Many(Box::new(content.of((**own).borrow()))),
        };
        let tenants = tenants.into_iter();
        Self {
            tenants: tenants
                .map(|(name, own)| (name.clone(), share(own)))
                .collect(),
            hint: AtomicUsize::new(0),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// A rough upper bound on the excerpt's bytes in a run.
    pub(crate) fn run_bytes(&self) -> usize {
        let each = self.tenants.iter();
        each.map(|(tenant, own)| own.run_bytes(tenant)).sum()
    }

    /// The number of tenants up to and including `tenant`.
    fn rank(&self, tenant: &TenantName) -> usize {
        let hint = self.hint.load(Ordering::Relaxed);
        let rank = partition_point_near(&self.tenants, hint, |(name, _)| name <= tenant);
        self.hint.store(rank, Ordering::Relaxed);
        rank
    }

    fn readings(&self, tenant: &TenantName) -> Option<&Readings<TenantChunks>> {
        let (name, own) = self.tenants[..self.rank(tenant)].last()?;
        (name == tenant).then_some(own)
    }

    /// A tenant's chunks, unless the tenant has only [few lines](Self::few_lines).
    pub(crate) fn chunks(&self, tenant: &TenantName) -> Option<&TenantChunks> {
        self.readings(tenant)?.chunks()
    }

    /// The lines of a tenant that has too few readings for [chunks](Self::chunks).
    pub(crate) fn few_lines(&self, tenant: &TenantName) -> Option<Chunk> {
        self.readings(tenant)?.few()?.sorted(ChunkKind::Line)
    }

    /// Like [`Self::few_lines`], as the versions that were posted. All count 1.
    pub(crate) fn few_versions(
        &self,
        tenant: &TenantName,
    ) -> impl Iterator<Item = VersionParts<'_>> {
        let few = self.readings(tenant).and_then(Readings::few);
        let readings = few.map_or(&[][..], FewReadings::as_slice);
        let lines = readings.iter().filter(|reading| reading.has_line);
        lines.filter_map(|reading| reading.group.parts())
    }

    /// The first tenant after `tenant`, or the very first for `None`.
    pub(crate) fn tenant_after(&self, tenant: Option<&TenantName>) -> Option<&TenantName> {
        let passed = tenant.map_or(0, |tenant| self.rank(tenant));
        self.tenants.get(passed).map(|(name, _)| name)
    }

    /// A tenant's chunks of records or of lines, each sorted. First versions are only in the lines.
    pub(crate) fn sorted(&self, tenant: &TenantName, kind: ChunkKind) -> Vec<Arc<Chunk>> {
        let own = match self.readings(tenant) {
            None => return Vec::new(),
            Some(Readings::Few(few)) => return Vec::from_iter(few.sorted(kind).map(Arc::new)),
            Some(Readings::Many(own)) => own,
        };
        let lines = own.lines.iter().map(|chunk| match chunk.summary {
            Some(_) => Arc::clone(&chunk.lines),
            None => sorted(&chunk.lines, kind),
        });
        match kind {
            ChunkKind::Record => own
                .records
                .iter()
                .map(|chunk| sorted(chunk, kind))
                .collect(),
            ChunkKind::Line | ChunkKind::Summary | ChunkKind::Pointer => lines.collect(),
        }
    }

    /// Sorts the records up front for a reader that seeks repeatedly.
    pub(crate) fn sort_records(&mut self) {
        for (_, own) in &mut self.tenants {
            if let Readings::Many(own) = own {
                for chunk in &mut own.records {
                    *chunk = sorted(chunk, ChunkKind::Record);
                }
            }
        }
    }

    /// The shape rows of `meter`, or of all meters for `None`.
    pub(crate) fn shape_rows(&self, meter: Option<&str>) -> RowBuffer {
        let mut rows = RowBuffer::default();
        for (tenant, own) in &self.tenants {
            let first = rows.len();
            for (its, names, count) in own.shapes() {
                if meter.is_none_or(|meter| meter == its) {
                    let key = shape_key(tenant.as_str(), its, names);
                    rows.push(&key, |value| put_signed(value, count.into()));
                }
            }
            rows.sort_from(first);
        }
        rows
    }
}

fn sorted(chunk: &Arc<Chunk>, kind: ChunkKind) -> Arc<Chunk> {
    let mut sorted = Arc::clone(chunk);
    if !chunk.is_sorted(kind) {
        Arc::make_mut(&mut sorted).sort(kind);
    }
    sorted
}
