//! The on-disk encoding of a chunk.
//!
//! Invariant: no input causes a panic, and what is allocated is bounded by the input's length. The
//! run's version and the checksums of its blocks cover these bytes.
//!
//! Single numbers are LEB128. Columns consist of [numbers] or of [texts](super::texts):
//!
//! | part | content |
//! |---|---|
//! | head | a byte 0, with which no legacy chunk begins; the number of rows |
//! | shapes | their number, their texts, and for each row an index of them |
//! | times | a unit (1 or 1,000 ms), then each row's time in that unit. Lines and summaries |
//! | | have the first time, then each row's difference from the previous time, unless a 0 |
//! | | precedes the unit, as it does if tenants share the chunk and its times do not ascend |
//! | revisions | for each row |
//! | counts | for each row, zigzag-encoded. A line that is a first version has 0, and counts 1 |
//! | amounts | their length in bytes, then each row's [amounts](headcount_model::amounts) |
//! | dimensions | a [column](super::dimensions) for each name: its length in bytes, the number of |
//! | | its texts, the texts, and an index of them for each row that has the dimension. |
//! | | Values that rarely repeat have one text per row instead, and no indexes |
//! | ids | for each row its id, or an empty text |
//! | hashes | 12 bytes for each row without an id; other hashes are recomputed |
//!
//! Summaries have neither ids nor hashes.

use std::ops::Range;

use super::ChunkKind;
use super::dimensions::{Column, SplitChunk};
use super::numbers::{self, Short, filled, length, put_bytes};
use super::texts::{TextEncoder, Texts};
use crate::util::bytes::ByteCursor;
use headcount_model::{
    Chunk, DIMENSION_BYTES_MAX, STORED_DIMENSIONS_MAX, Slot, VERSION_BYTES_MAX, meter_count,
    names_of, put_varint,
};

const MARKER: u8 = 0;
/// A row takes at least one byte, except in summaries without sums. A chunk has fewer such rows.
const EMPTY_ROWS_MAX: usize = 1 << 10;
const SECOND_MS: u64 = 1_000;
/// The stored count of a line that is a first version. No other line has it.
const FIRST_VERSION: i64 = 0;
/// Precedes the unit if lines have their times instead of differences.
const UNSORTED: u64 = 0;

/// Decodes stored chunks into the form that a reader needs.
pub(crate) trait Decoder {
    type Output;

    /// Decodes a chunk, which has at least one row; `None` if the bytes are malformed.
    fn decode(&self, bytes: &[u8], kind: ChunkKind) -> Option<Self::Output>;

    /// Converts a chunk that is decoded already.
    fn convert(&self, chunk: Chunk, kind: ChunkKind) -> Self::Output;
}

/// A decoded chunk from which a reader can copy one tenant's rows.
pub(crate) trait DecodedChunk {
    fn part(&self, rows: Range<usize>) -> Self;
}

impl DecodedChunk for Chunk {
    fn part(&self, rows: Range<usize>) -> Self {
        let mut part = Self::default();
        rows.for_each(|at| part.push(&self.row(at)));
        part
    }
}

/// Which columns of whole rows to decode. Each variant includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Columns {
    /// All but ids and hashes.
    Versions,
    /// What digests need: ids, and the hashes of rows without one.
    Ids,
    /// What merges need: all hashes.
    Hashes,
}

pub(super) fn is_legacy(bytes: &[u8]) -> bool {
    bytes.first() != Some(&MARKER)
}

/// The number of rows of an encoded chunk; `None` if it is a legacy chunk or malformed.
pub(super) fn rows_in(bytes: &[u8]) -> Option<usize> {
    length(&mut ByteCursor::new(bytes.strip_prefix(&[MARKER])?))
}

/// The coarsest unit in which all these times are whole numbers, in milliseconds.
pub(super) fn unit_of(mut times_ms: impl Iterator<Item = u64>) -> u64 {
    if times_ms.all(|time_ms| time_ms % SECOND_MS == 0) {
        SECOND_MS
    } else {
        1
    }
}

/// Encodes chunks, and keeps its buffers between them.
#[derive(Default)]
pub(crate) struct Encoder {
    pub(super) texts: TextEncoder,
    numbers: Vec<u64>,
    column: Vec<u8>,
}

impl Encoder {
    /// Appends a chunk to `out`.
    pub(crate) fn encode(&mut self, split: &SplitChunk<'_>, kind: ChunkKind, out: &mut Vec<u8>) {
        let chunk = split.chunk;
        let slots = split.chunk.slots();
        out.push(MARKER);
        put_varint(out, slots.len() as u64);
        put_varint(out, chunk.shapes().len() as u64);
        self.texts.put(out, chunk.shapes());
        self.put_numbers(out, slots.iter().map(|slot| slot.shape.into()));
        self.put_times(out, slots, kind);
        self.put_numbers(out, slots.iter().map(|slot| slot.revision));
        let count = |slot: &Slot| {
            if slot.is_first && kind == ChunkKind::Line {
                FIRST_VERSION
            } else {
                slot.count
            }
        };
        let zigzag = |count: i64| (count << 1 ^ count >> 63).cast_unsigned();
        self.put_numbers(out, slots.iter().map(count).map(zigzag));
        let amounts = slots.iter().map(|slot| chunk.amounts_of(slot).len() as u64);
        put_varint(out, amounts.sum());
        for slot in slots {
            out.extend_from_slice(chunk.amounts_of(slot));
        }
        for column in &split.columns {
            self.put_dimension(out, column);
        }
        if kind != ChunkKind::Summary {
            let ids = slots.iter().map(|slot| chunk.id_of(slot));
            self.texts.put(out, ids);
            for slot in slots.iter().filter(|slot| chunk.id_of(slot).is_empty()) {
                out.extend_from_slice(&slot.hash.0);
            }
        }
    }

    pub(super) fn put_numbers(&mut self, out: &mut Vec<u8>, column: impl Iterator<Item = u64>) {
        self.numbers.clear();
        self.numbers.extend(column);
        numbers::put(out, &self.numbers);
    }

    fn put_times(&mut self, out: &mut Vec<u8>, slots: &[Slot], kind: ChunkKind) {
        let in_seconds = unit_of(slots.iter().map(|slot| slot.time_ms)) == SECOND_MS;
        let time = |slot: &Slot| {
            if in_seconds {
                slot.time_ms / SECOND_MS
            } else {
                slot.time_ms
            }
        };
        let is_unsorted = kind != ChunkKind::Record && !slots.is_sorted_by_key(|slot| slot.time_ms);
        if is_unsorted {
            put_varint(out, UNSORTED);
        }
        put_varint(out, if in_seconds { SECOND_MS } else { 1 });
        if kind == ChunkKind::Record || is_unsorted {
            return self.put_numbers(out, slots.iter().map(time));
        }
        let mut previous = slots.first().map_or(0, time);
        put_varint(out, previous);
        let difference = |time: u64| time.wrapping_sub(std::mem::replace(&mut previous, time));
        self.put_numbers(out, slots.iter().map(time).map(difference));
    }

    fn put_dimension(&mut self, out: &mut Vec<u8>, column: &Column<'_>) {
        let dictionary = &column.dictionary.texts[..];
        let codes = &column.codes[..];
        self.column.clear();
        if 4 * dictionary.len() >= 3 * codes.len() {
            let texts = codes.iter().map(|code| dictionary[*code as usize]);
            put_varint(&mut self.column, texts.len() as u64);
            self.texts.put(&mut self.column, texts);
        } else {
            put_varint(&mut self.column, dictionary.len() as u64);
            self.texts.put(&mut self.column, dictionary.iter().copied());
            numbers::put(&mut self.column, codes);
        }
        put_bytes(out, &self.column);
    }
}

/// The columns before the amounts, which every reader decodes.
pub(super) struct FixedColumns {
    pub(super) shapes: Texts,
    /// For each row, a valid index of `shapes`.
    pub(super) shape_of: Short<usize>,
    pub(super) times_ms: Short<u64>,
    pub(super) revisions: Short<u64>,
    pub(super) counts: Short<i64>,
    pub(super) are_first: Short<bool>,
}

impl FixedColumns {
    pub(super) fn take(cursor: &mut ByteCursor<'_>, kind: ChunkKind) -> Option<Self> {
        let rows_max = cursor.remaining() + EMPTY_ROWS_MAX;
        let _marker = cursor.u8()?;
        let rows = length(cursor).filter(|rows| (1..=rows_max).contains(rows))?;
        let shapes = length(cursor).filter(|shapes| *shapes <= rows)?;
        let signed = |zigzag: u64| (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
        let are_valid = |shapes: &Texts| {
            shapes
                .iter()
                .all(|shape| names_of(shape).count() <= STORED_DIMENSIONS_MAX)
        };
        let mut fixed = Self {
            shapes: Texts::take(cursor, shapes, VERSION_BYTES_MAX).filter(are_valid)?,
            shape_of: numbers::take_below(cursor, rows, shapes)?,
            times_ms: take_times(cursor, rows, kind)?,
            revisions: numbers::take(cursor, rows)?,
            counts: numbers::take_as(cursor, rows, signed)?,
            are_first: filled(false, rows),
        };
        if kind == ChunkKind::Line {
            for (count, is_first) in fixed.counts.iter_mut().zip(&mut fixed.are_first) {
                *is_first = *count == FIRST_VERSION;
                *count += i64::from(*is_first);
            }
        }
        Some(fixed)
    }

    /// For each shape, the number of amounts in a row.
    pub(super) fn amounts_per_row(&self, kind: ChunkKind) -> Short<usize> {
        let amounts = |shape| meter_count(shape) * kind.amounts_per_meter();
        self.shapes.iter().map(amounts).collect()
    }
}

fn take_times(cursor: &mut ByteCursor<'_>, rows: usize, kind: ChunkKind) -> Option<Short<u64>> {
    let (unit, are_differences) = match cursor.varint()? {
        UNSORTED => (cursor.varint()?, false),
        unit => (unit, kind != ChunkKind::Record),
    };
    let mut last = if are_differences { cursor.varint()? } else { 0 };
    let mut times = numbers::take(cursor, rows)?;
    for time in &mut times {
        last = if are_differences {
            last.wrapping_add(*time)
        } else {
            *time
        };
        *time = last.wrapping_mul(unit);
    }
    Some(times)
}

/// Decodes the column of a dimension that `rows` rows have: its texts, and an index for each row.
pub(super) fn decode_dimension(bytes: &[u8], rows: usize) -> Option<(Texts, Short<usize>)> {
    let cursor = &mut ByteCursor::new(bytes);
    let count = length(cursor).filter(|count| *count <= rows)?;
    let texts = Texts::take(cursor, count, DIMENSION_BYTES_MAX)?;
    let codes = if count == rows {
        (0..rows).collect()
    } else {
        numbers::take_below(cursor, rows, count)?
    };
    Some((texts, codes))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::disk::chunk::projection::{Projection, WantedColumns};
    use crate::disk::chunk::record::ReadingRecord;
    use crate::disk::chunk::rows::ForLookups;
    use crate::disk::chunk::stored_record::StoredRecord;
    use crate::disk::chunk::summary::Field;
    use headcount_model::ChunkRow;
    use headcount_model::{Decimal, ItemHash, Version};

    fn version() -> impl Strategy<Value = Version> {
        let values = prop::collection::btree_map("[a-c]", any::<i64>(), 1..3);
        let dimensions = prop::collection::btree_map("[de]", "[éè/\u{1}]{0,3}|x{500}", 0..3);
        let numbers = (
            prop_oneof![Just(0), 0..1_u64 << 63],
            prop_oneof![0..1_u64 << 42, Just(7_000)],
        );
        let version = (numbers, values, dimensions).prop_map(|(numbers, values, dimensions)| {
            let amount = |units| Decimal::value(&format!("{units}e-9")).expect("valid");
            let mut values =
                Vec::from_iter(values.into_iter().map(|pair| (pair.0, amount(pair.1))));
            Version::new(numbers, &mut values, &mut Vec::from_iter(dimensions)).expect("valid")
        });
        prop_oneof![9 => version, 1 => Just(Version::void())]
    }

    type ProjectedRow = (u64, i64, [bool; 2], Decimal, Vec<String>);

    fn rows_of(rows: &Projection) -> Vec<ProjectedRow> {
        let row = |at| {
            let texts = rows
                .dimensions
                .iter()
                .map(|column| column.text(at).to_owned())
                .collect();
            (
                rows.times_ms[at],
                rows.counts[at],
                [rows.has_meter[at], rows.matches[at]],
                rows.values.get(at).copied().unwrap_or_default(),
                texts,
            )
        };
        (0..rows.len()).map(row).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn a_lookup_finds_all_rows_of_its_id_and_damage_causes_no_panic(
            rows in prop::collection::vec((version(), "[a-p]", any::<bool>()), 1..40),
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let mut chunk = Chunk::default();
            let mut buffer = Vec::new();
            let mut bytes = Vec::new();
            for (version, id, has_text) in &rows {
                let text = if *has_text { id } else { "" };
                chunk.push(&ChunkRow::new(ItemHash::of_id(id), text, version, &mut buffer));
            }
            ChunkKind::Record.sort(&mut chunk);
            Encoder::default().encode(&SplitChunk::of(&chunk), ChunkKind::Record, &mut bytes);
            let intact = Arc::new(ForLookups.decode(&bytes, ChunkKind::Record).expect("decoded"));
            *at.get_mut(&mut bytes) = byte;
            let damaged = ForLookups.decode(&bytes, ChunkKind::Record).map(Arc::new);
            for hash in ('a'..='q').map(|id| ItemHash::of_id(&id.to_string())) {
                let mut found = StoredRecord::default();
                let mut expected = ReadingRecord::default();
                chunk.rows().filter(|row| row.hash == hash).for_each(|row| expected.add_row(&row));
                found.add_chunk(Arc::clone(&intact), None, hash).expect("intact");
                prop_assert_eq!(found.clone().into_whole(), expected);
                damaged.clone().and_then(|damaged| found.add_chunk(damaged, None, hash));
                found.into_whole();
            }
        }

        #[test]
        fn a_chunk_survives_the_round_trip_and_damage_causes_no_panic(
            rows in prop::collection::vec((version(), "|[0-9a-f]{32}|é{1,300}", -1..2_i64), 1..40),
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let mut chunk = Chunk::default();
            let mut buffer = Vec::new();
            let mut bytes = Vec::new();
            for (version, id, count) in &rows {
                let row = ChunkRow::new(ItemHash::of_id(id), id, version, &mut buffer);
                let is_first = *count == 0;
                let count = if *count < 0 { -1 } else { 1 };
                chunk.push(&ChunkRow { count, is_first, ..row });
            }
            Encoder::default().encode(&SplitChunk::of(&chunk), ChunkKind::Line, &mut bytes);
            let decoded = Columns::Hashes.decode(&bytes, ChunkKind::Line).expect("decoded");
            prop_assert!(decoded.rows().eq(chunk.rows()));
            let versions = decoded.rows().map(|row| row.version());
            prop_assert!(versions.eq(rows.into_iter().map(|row| row.0)));
            let lacks_e = vec![(0, [""].into())];
            let value = Some(Field::Value);
            let digest = Some(Field::Digest);
            for (field, filter) in [(value, vec![]), (value, lacks_e), (digest, vec![])] {
                let names = vec!["e", "f", "d"];
                let rest = WantedColumns::default();
                let wanted = WantedColumns { meter: "b", names, filter, field, ..rest };
                let projected = wanted.decode(&bytes, ChunkKind::Line).expect("decoded");
                let expected = wanted.project(&chunk, ChunkKind::Line);
                prop_assert_eq!(rows_of(&projected), rows_of(&expected));
                let part = at.index(chunk.len())..chunk.len();
                let of_part = wanted.project(&chunk.part(part.clone()), ChunkKind::Line);
                prop_assert_eq!(rows_of(&projected.part(part)), rows_of(&of_part));
                let mut damaged = bytes.clone();
                *at.get_mut(&mut damaged) = byte;
                wanted.decode(&damaged, ChunkKind::Line).as_ref().map(rows_of);
            }
            let cut = &bytes[..at.index(bytes.len())];
            prop_assert!(Columns::Ids.decode(cut, ChunkKind::Line).is_none());
            *at.get_mut(&mut bytes) = byte;
            let damaged = Columns::Hashes.decode(&bytes, ChunkKind::Line);
            damaged.iter().flat_map(Chunk::rows).for_each(|row| _ = row.version().parts());
        }
    }
}
