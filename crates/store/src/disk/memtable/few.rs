//! The readings of a tenant that has only a few in a memtable, kept as they were posted.
//!
//! Invariant: each reading is the first version of its id. So the reading is the id's whole record
//! and, if it has a line, the id's only line.
//!
//! A tenant's chunks take 3 kB even for one reading. With a tenant per end user, they would fill a
//! memtable five times as fast, and the extra flushes would need another level of compactions.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::disk::chunk::record::{FirstVersion, ReadingRecord};
use crate::disk::chunk::{Chunk, ChunkKind};
use headcount_model::{ItemHash, Version};

/// The most readings of a list, because each query parses them again. Tests reach both forms.
const READINGS_MAX: usize = if cfg!(test) { 4 } else { 16 };
/// The memory of a reading besides its text: a slot in a half-full list, and the text's header.
const READING_BYTES: usize = 2 * size_of::<FirstVersion>() + 32;

/// The bytes that a shape adds to a flush per meter, excluding its text and the tenant's name.
const SHAPE_ROW_BYTES: usize = 48;

/// A rough upper bound on the size of a row or key in a run, excluding texts and amounts.
pub(super) const ROW_BYTES: usize = 32;

/// The bytes that a tenant's shape adds to a flush.
pub(super) fn shape_rows_bytes(shape: &str, name_bytes: usize) -> usize {
    let (meters, _) = shape.split_once('/').unwrap_or_default();
    let commas = meters.bytes().filter(|byte| *byte == b',').count();
    (commas + usize::from(!meters.is_empty())) * (SHAPE_ROW_BYTES + shape.len() + name_bytes)
}

/// A short list of readings, which is copied on write.
#[derive(Clone, Default)]
pub(super) struct FewReadings(Arc<SmallVec<FirstVersion, 1>>);

/// The shape of a reading's line; empty if there is no line.
fn shape_of(reading: &FirstVersion) -> &str {
    if reading.has_line {
        reading.group.shape()
    } else {
        ""
    }
}

impl FewReadings {
    pub(super) fn as_slice(&self) -> &[FirstVersion] {
        &self.0
    }

    pub(super) fn has_room(&self) -> bool {
        self.0.len() < READINGS_MAX
    }

    /// Returns the memory that the reading adds, including what a flush needs.
    pub(super) fn push(&mut self, reading: &FirstVersion) -> usize {
        let shape = Some(shape_of(reading));
        let new_shape = shape.filter(|_| self.0.last().map(shape_of) != shape);
        Arc::make_mut(&mut self.0).push(FirstVersion {
            group: reading.group.detached(),
            ..*reading
        });
        let name_bytes = reading.group.tenant().as_str().len();
        READING_BYTES
            + reading.group.as_str().len()
            + new_shape.map_or(0, |new| shape_rows_bytes(new, name_bytes))
    }

    /// Merges the reading with `hash` into `record`.
    pub(super) fn add_record(&self, hash: ItemHash, record: &mut ReadingRecord) {
        for reading in self.0.iter().filter(|reading| reading.hash == hash) {
            let (version, id) = reading.texts();
            record.add(&Version::trusted(version), id);
        }
    }

    /// The shape and the length of each series of readings that have the same shape.
    pub(super) fn shapes(&self) -> impl Iterator<Item = (&str, i64)> {
        let mut shapes = self.0.iter().map(shape_of).peekable();
        std::iter::from_fn(move || {
            let shape = shapes.next()?;
            let repeats = std::iter::from_fn(|| shapes.next_if_eq(&shape)).count();
            Some((shape, 1 + repeats as i64))
        })
    }

    fn text_bytes(&self) -> usize {
        let texts = self.0.iter().map(|reading| reading.group.as_str());
        texts.map(str::len).sum()
    }

    /// The bytes of the shapes' rows in a flush, each of which repeats the tenant's name.
    fn shapes_bytes(&self) -> usize {
        let name_bytes = (self.0.first()).map_or(0, |any| any.group.tenant().as_str().len());
        self.shapes()
            .map(|(shape, _)| shape_rows_bytes(shape, name_bytes))
            .sum()
    }

    /// The sum of what [`Self::push`] returned.
    pub(super) fn memory_bytes(&self) -> usize {
        self.0.len() * READING_BYTES + self.text_bytes() + self.shapes_bytes()
    }

    /// A rough upper bound on the bytes of the records, lines and shapes in a run.
    pub(super) fn run_bytes(&self) -> usize {
        self.text_bytes() + self.0.len() * ROW_BYTES + self.shapes_bytes()
    }

    /// The lines, or the records of the readings that have none, as a sorted chunk.
    pub(super) fn sorted(&self, kind: ChunkKind) -> Option<Chunk> {
        let is_first = kind == ChunkKind::Line;
        let mut readings = self
            .0
            .iter()
            .filter(|reading| reading.has_line == is_first)
            .peekable();
        readings.peek()?;
        let bytes = self.text_bytes();
        let mut buffer = Vec::with_capacity(64);
        let mut chunk = Chunk::with_capacity(self.0.len(), bytes, bytes / 4);
        for reading in readings {
            chunk.push(&reading.row(&mut buffer));
        }
        chunk.sort(kind);
        Some(chunk)
    }
}
