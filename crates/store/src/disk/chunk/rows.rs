//! Rebuilds whole rows from the columns of an [encoded](super::codec) chunk: all rows for a merge,
//! or the rows of one id for a lookup.
//!
//! Invariant: no input causes a panic. A lookup finds the rows that a merge would find.

use std::ops::{Range, RangeInclusive};

use super::codec::{Columns, Decoder, FixedColumns, decode_dimension, is_legacy};
use super::dimensions::{ColumnsOf, Schema};
use super::numbers::{Short, filled, take_bytes};
use super::texts::Texts;
use super::{ChunkKind, ID_BYTES_MAX, legacy};
use crate::util::bytes::ByteCursor;
use crate::util::search::partition_point;
use headcount_model::{Chunk, ChunkRow, ItemHash, NO_HASH, amounts, push_text};

/// The most rows of an id that one memtable or run adds to a record at once, possibly under a lock.
/// Tests reach wide ids with two rows.
pub(crate) const NARROW_ROWS_MAX: usize = if cfg!(test) { 1 } else { 16 };

/// The assumed length of a value that repeats, such as the name of a model.
const REPEATED_BYTES: usize = 12;

/// The decoded columns of a chunk, except its packed amounts.
pub(crate) struct AllColumns {
    fixed: FixedColumns,
    amounts_per_row: Short<usize>,
    columns_of: ColumnsOf,
    dimensions: Vec<(Texts, Short<usize>)>,
    ids: Option<Texts>,
    /// For each row, the stored hash or [`NO_HASH`].
    hashes: Short<ItemHash>,
}

impl AllColumns {
    /// Also returns the packed amounts.
    #[inline]
    fn decode(bytes: &[u8], kind: ChunkKind, with_ids: bool) -> Option<(Self, &[u8])> {
        let cursor = &mut ByteCursor::new(bytes);
        let fixed = FixedColumns::take(cursor, kind)?;
        let packed = take_bytes(cursor)?;
        let schema = Schema::of(fixed.shapes.iter());
        let rows = fixed.shape_of.len();
        let mut dimensions = Vec::with_capacity(schema.names.len());
        for rows in schema.lengths(fixed.shape_of.iter().copied()) {
            dimensions.push(decode_dimension(take_bytes(cursor)?, rows)?);
        }
        let mut ids = None;
        let mut hashes = filled(NO_HASH, rows);
        if with_ids {
            let ids = ids.insert(Texts::take(cursor, rows, ID_BYTES_MAX)?);
            for (_, hash) in ids.iter().zip(&mut hashes).filter(|(id, _)| id.is_empty()) {
                *hash = ItemHash(cursor.array()?);
            }
            (cursor.remaining() == 0).then_some(())?;
        }
        let Schema { columns_of, .. } = { schema };
        let columns = Self {
            amounts_per_row: fixed.amounts_per_row(kind),
            columns_of,
            fixed,
            dimensions,
            ids,
            hashes,
        };
        Some((columns, packed))
    }

    #[inline]
    fn id(&self, at: usize) -> &str {
        self.ids.as_ref().map_or("", |ids| ids.get(at))
    }

    fn hash(&self, at: usize) -> ItemHash {
        match self.id(at) {
            "" => self.hashes[at],
            id => ItemHash::of_id(id),
        }
    }

    /// Passes the ascending `rows` to `take`. Returns the amounts of the later rows.
    #[inline]
    fn each_row<'p>(
        &self,
        rows: impl Iterator<Item = usize>,
        mut packed: &'p [u8],
        mut take: impl FnMut(&ChunkRow<'_>) -> Option<()>,
    ) -> Option<&'p [u8]> {
        let fixed = &self.fixed;
        let mut texts = String::with_capacity(128);
        let mut passed = filled(0, self.dimensions.len());
        let mut next = 0;
        for at in rows {
            let skipped = std::mem::replace(&mut next, at + 1)..at;
            for alike in fixed.shape_of.get(skipped)?.chunk_by(usize::eq) {
                amounts::split_off(&mut packed, alike.len() * self.amounts_per_row[alike[0]])?;
                for column in &self.columns_of[alike[0]] {
                    passed[*column] += alike.len();
                }
            }
            let shape = fixed.shape_of[at];
            texts.clear();
            for &column in &self.columns_of[shape] {
                let (dictionary, codes) = &self.dimensions[column];
                let passed = &mut passed[column];
                push_text(&mut texts, dictionary.get(*codes.get(*passed)?));
                *passed += 1;
            }
            take(&ChunkRow {
                hash: self.hashes[at],
                id: self.id(at),
                shape: fixed.shapes.get(shape),
                texts: &texts,
                revision: fixed.revisions[at],
                time_ms: fixed.times_ms[at],
                amounts: amounts::split_off(&mut packed, self.amounts_per_row[shape])?,
                count: fixed.counts[at],
                is_first: fixed.are_first[at],
            })?;
        }
        Some(packed)
    }

    /// About the bytes of all rows' texts. Long values that repeat are shared, and count little.
    fn text_bytes(&self) -> usize {
        let of_column = |(texts, codes): &(Texts, Short<usize>)| {
            texts.bytes() + codes.len() + REPEATED_BYTES * (codes.len() - texts.len())
        };
        let dimensions: usize = self.dimensions.iter().map(of_column).sum();
        self.fixed.shapes.bytes() + dimensions + self.ids.as_ref().map_or(0, Texts::bytes)
    }
}

fn decode(bytes: &[u8], kind: ChunkKind, with_ids: bool) -> Option<Chunk> {
    let (columns, packed) = &AllColumns::decode(bytes, kind, with_ids)?;
    let rows = columns.hashes.len();
    let mut chunk = Chunk::with_capacity(rows, columns.text_bytes(), packed.len());
    let left = columns.each_row(0..rows, packed, |row| {
        chunk.push(row);
        u32::try_from(chunk.content_bytes()).ok().map(drop)
    })?;
    left.is_empty().then_some(chunk)
}

impl Decoder for Columns {
    type Output = Chunk;

    fn decode(&self, bytes: &[u8], kind: ChunkKind) -> Option<Chunk> {
        let with_ids = kind != ChunkKind::Summary && *self >= Self::Ids;
        let mut chunk = if is_legacy(bytes) {
            legacy::decode(bytes, kind, with_ids)?
        } else {
            decode(bytes, kind, with_ids)?
        };
        if *self == Self::Hashes {
            chunk.hash_ids();
        }
        Some(chunk)
    }

    fn convert(&self, chunk: Chunk, _: ChunkKind) -> Chunk {
        chunk
    }
}

/// Decodes chunks of records or lines for lookups.
pub(crate) struct ForLookups;

/// A chunk whose rows are built only when they are found.
pub(crate) enum Searchable {
    /// With the packed amounts.
    Columns(Box<AllColumns>, Vec<u8>),
    Legacy(Chunk),
}

impl Decoder for ForLookups {
    type Output = Searchable;

    fn decode(&self, bytes: &[u8], kind: ChunkKind) -> Option<Searchable> {
        if is_legacy(bytes) {
            return Columns::Hashes.decode(bytes, kind).map(Searchable::Legacy);
        }
        let (columns, packed) = AllColumns::decode(bytes, kind, true)?;
        Some(Searchable::Columns(Box::new(columns), packed.to_vec()))
    }

    fn convert(&self, chunk: Chunk, _: ChunkKind) -> Searchable {
        Searchable::Legacy(chunk)
    }
}

impl Searchable {
    fn len(&self) -> usize {
        match self {
            Self::Columns(columns, _) => columns.hashes.len(),
            Self::Legacy(chunk) => chunk.len(),
        }
    }

    #[inline]
    pub(crate) fn hash(&self, at: usize) -> ItemHash {
        match self {
            Self::Columns(columns, _) => columns.hash(at),
            Self::Legacy(chunk) => chunk.slots()[at].hash,
        }
    }

    #[inline]
    pub(crate) fn time_ms(&self, at: usize) -> u64 {
        match self {
            Self::Columns(columns, _) => columns.fixed.times_ms[at],
            Self::Legacy(chunk) => chunk.slots()[at].time_ms,
        }
    }

    /// The positions of the records with `hash`, among the sorted `rows` or else all rows. It is a
    /// binary search, so that only the probed ids are hashed.
    pub(super) fn rows_of(&self, rows: Option<Range<usize>>, hash: ItemHash) -> Range<usize> {
        let rows = rows.unwrap_or(0..self.len());
        let first = partition_point(rows.clone(), |at| self.hash(at) < hash);
        // Most ids have one row, so the end is usually near.
        let near = first..rows.end.min(first + NARROW_ROWS_MAX);
        let end = near.clone().find(|at| self.hash(*at) != hash);
        let far = || partition_point(near.end..rows.end, |at| self.hash(at) == hash);
        first..end.unwrap_or_else(far)
    }

    /// Appends the position and the hash of each line at `time_ms` that has one of `hashes`. All
    /// rows must be sorted.
    pub(crate) fn find_lines(
        &self,
        time_ms: u64,
        hashes: RangeInclusive<ItemHash>,
        found: &mut Vec<(usize, ItemHash)>,
    ) {
        let start = partition_point(0..self.len(), |at| self.time_ms(at) < time_ms);
        let end = partition_point(start..self.len(), |at| self.time_ms(at) == time_ms);
        // The last line is hashed below in any case, and is usually the only one.
        let probed = start..end.saturating_sub(1);
        let first = partition_point(probed, |at| self.hash(at) < *hashes.start());
        let lines = (first..end).map(|at| (at, self.hash(at)));
        found.extend(lines.take_while(|(_, hash)| hashes.contains(hash)));
    }

    /// Passes the ascending `rows` to `take`; `None` if the chunk is malformed.
    pub(crate) fn each_row(
        &self,
        rows: impl Iterator<Item = usize>,
        mut take: impl FnMut(&ChunkRow<'_>),
    ) -> Option<()> {
        match self {
            Self::Columns(columns, packed) => {
                columns.each_row(rows, packed, |row| {
                    take(row);
                    Some(())
                })?;
            }
            Self::Legacy(chunk) => rows.for_each(|at| take(&chunk.row(at))),
        }
        Some(())
    }
}
