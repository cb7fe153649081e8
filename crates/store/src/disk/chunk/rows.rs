//! Rebuilds whole rows from the columns of an [encoded](super::codec) chunk: all rows for a merge,
//! or the rows of one id for a lookup.
//!
//! Invariant: no input causes a panic. A lookup finds the rows that a merge would find.

use std::ops::Range;

use super::codec::{Columns, Decoder, FixedColumns, decode_dimension, is_legacy};
use super::dimensions::{ColumnsOf, Schema};
use super::numbers::{Short, take_bytes};
use super::stored_record::NARROW_ROWS_MAX;
use super::texts::Texts;
use super::{Chunk, ChunkRow, ID_BYTES_MAX, Kind, NO_HASH, amounts};
use crate::util::bytes::Cursor;
use headcount_model::{ItemHash, push_text};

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
    fn decode(bytes: &[u8], kind: Kind, with_ids: bool) -> Option<(Self, &[u8])> {
        let cursor = &mut Cursor::new(bytes);
        let (fixed, packed) = (FixedColumns::take(cursor, kind)?, take_bytes(cursor)?);
        let (schema, rows) = (Schema::of(fixed.shapes.iter()), fixed.shape_of.len());
        let mut dimensions = Vec::with_capacity(schema.names.len());
        for rows in schema.lengths(fixed.shape_of.iter().copied()) {
            dimensions.push(decode_dimension(take_bytes(cursor)?, rows)?);
        }
        let (mut ids, mut hashes) = (None, Short::from_elem(NO_HASH, rows));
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

    /// Passes `rows` to `take`. Returns the amounts of the later rows.
    #[inline]
    fn each_row<'p>(
        &self,
        rows: Range<usize>,
        mut packed: &'p [u8],
        mut take: impl FnMut(&ChunkRow<'_>) -> Option<()>,
    ) -> Option<&'p [u8]> {
        let (fixed, mut texts) = (&self.fixed, String::with_capacity(128));
        let mut passed = Short::from_elem(0, self.dimensions.len());
        for alike in fixed.shape_of[..rows.start].chunk_by(usize::eq) {
            amounts::split_off(&mut packed, alike.len() * self.amounts_per_row[alike[0]])?;
            for column in &self.columns_of[alike[0]] {
                passed[*column] += alike.len();
            }
        }
        for at in rows {
            let shape = fixed.shape_of[at];
            texts.clear();
            for &column in &self.columns_of[shape] {
                let ((dictionary, codes), passed) = (&self.dimensions[column], &mut passed[column]);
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

pub(super) fn decode(bytes: &[u8], kind: Kind, with_ids: bool) -> Option<Chunk> {
    let (columns, packed) = &AllColumns::decode(bytes, kind, with_ids)?;
    let rows = columns.hashes.len();
    let mut chunk = Chunk::with_capacity(rows, columns.text_bytes(), packed.len());
    let left = columns.each_row(0..rows, packed, |row| {
        chunk.push(row);
        u32::try_from(chunk.texts.len()).ok().map(drop)
    })?;
    left.is_empty().then_some(chunk)
}

/// Decodes chunks of records for lookups.
pub(crate) struct ForLookups;

/// A sorted chunk of records, whose rows are built only when they are found.
pub(crate) enum Searchable {
    /// With the packed amounts.
    Columns(Box<AllColumns>, Vec<u8>),
    Legacy(Chunk),
}

impl Decoder for ForLookups {
    type Output = Searchable;

    fn decode(&self, bytes: &[u8], kind: Kind) -> Option<Searchable> {
        if is_legacy(bytes) {
            return Columns::Hashes.decode(bytes, kind).map(Searchable::Legacy);
        }
        let (columns, packed) = AllColumns::decode(bytes, kind, true)?;
        Some(Searchable::Columns(Box::new(columns), packed.to_vec()))
    }

    fn convert(&self, chunk: Chunk, _: Kind) -> Searchable {
        Searchable::Legacy(chunk)
    }
}

impl Searchable {
    /// The positions of the rows with `hash`.
    pub(super) fn rows_of(&self, hash: ItemHash) -> Range<usize> {
        match self {
            Self::Columns(columns, _) => {
                equal_range(columns.hashes.len(), hash, |at| columns.hash(at))
            }
            Self::Legacy(chunk) => equal_range(chunk.len(), hash, |at| chunk.slots[at].hash),
        }
    }

    /// Passes `rows` to `take`; `None` if the chunk is malformed.
    pub(super) fn each_row(
        &self,
        rows: Range<usize>,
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

/// Binary-searches `rows` rows for `hash`, so that only the probed ids are hashed.
fn equal_range(rows: usize, hash: ItemHash, hash_of: impl Fn(usize) -> ItemHash) -> Range<usize> {
    let first = partition_point(0..rows, |at| hash_of(at) < hash);
    // Most ids have one row, so the end is usually near.
    let near = first..rows.min(first + NARROW_ROWS_MAX);
    let end = near.clone().find(|at| hash_of(*at) != hash);
    first..end.unwrap_or_else(|| partition_point(near.end..rows, |at| hash_of(at) == hash))
}

/// The first of `rows` that does not satisfy `is_before`, or their end.
fn partition_point(mut rows: Range<usize>, is_before: impl Fn(usize) -> bool) -> usize {
    while !rows.is_empty() {
        let middle = rows.start.midpoint(rows.end);
        if is_before(middle) {
            rows.start = middle + 1;
        } else {
            rows.end = middle;
        }
    }
    rows.start
}
